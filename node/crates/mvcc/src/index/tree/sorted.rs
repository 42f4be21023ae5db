//! Builds a tree from entries in key order.

use std::mem::take;

use super::{CHILDREN_MAX, Child, Inner, LEAF_ENTRIES_MAX, Leaf, Node, live, separator};
use crate::index::entry::Entry;
use crate::index::keys::KeyList;

/// Nodes are built with room for this many more items, so that the first inserts do not split them.
const SPARE: usize = 8;

/// A node with the separator before it.
type Built = (Box<[u8]>, Child);

#[derive(Default)]
pub(in crate::index) struct Builder {
    leaves: Vec<Built>,
    leaf: Leaf,
    /// The separator before `leaf`.
    separator: Box<[u8]>,
}

impl Builder {
    /// Returns false and adds nothing if the key is not above the previous one.
    #[must_use]
    pub(in crate::index) fn push(&mut self, key: &[u8], entry: Entry) -> bool {
        if let Some(last) = self.leaf.keys.len().checked_sub(1) {
            let previous = self.leaf.keys.get(last);
            if previous >= key {
                return false;
            }
            if last + 1 == LEAF_ENTRIES_MAX - SPARE {
                let next = separator(previous, key);
                self.end_leaf();
                self.separator = next;
                self.leaf.entries.reserve_exact(LEAF_ENTRIES_MAX - SPARE);
            }
        }
        self.leaf.keys.insert(self.leaf.entries.len(), key);
        self.leaf.entries.push(entry);
        true
    }

    pub(in crate::index) fn finish(mut self) -> Node {
        self.end_leaf();
        let mut level = self.leaves;
        while level.len() > 1 {
            let parents = level.len().div_ceil(CHILDREN_MAX - SPARE);
            let mut children = level.into_iter();
            let next = |parents_left: usize| {
                let count = children.len() / parents_left;
                parent(children.by_ref().take(count))
            };
            level = (1..=parents).rev().map(next).collect();
        }
        level.pop().map_or_else(Node::new, |(_, root)| root.node)
    }

    fn end_leaf(&mut self) {
        let mut leaf = take(&mut self.leaf);
        leaf.keys.shrink();
        leaf.entries.shrink_to_fit();
        let live = live(&leaf.entries);
        let node = Node::Leaf(leaf);
        self.leaves.push((take(&mut self.separator), Child { live, node }));
    }
}

fn parent(built: impl Iterator<Item = Built>) -> Built {
    let (mut keys, children): (Vec<_>, Vec<_>) = built.unzip();
    let mut separators = KeyList::default();
    for key in &keys[1..] {
        separators.insert(separators.len(), key);
    }
    let node = Node::Inner(Box::new(Inner { separators, children }));
    let live = node.live();
    (keys.swap_remove(0), Child { live, node })
}
