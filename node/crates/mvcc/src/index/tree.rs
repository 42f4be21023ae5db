//! The B+tree of the index.
//!
//! ```text
//!            [ sep | sep ]            inner: children, each with its number of live keys
//!           /      |      \
//!      [k k k]  [k k k k]  [k k]      leaves: keys in order, and their entries
//! ```
//!
//! `separators[i]` is above every key of child `i`, and not above any key of child `i + 1`. With
//! the numbers of live keys, the rank of a key, and so the count of a range, takes one walk from
//! the root to a leaf. The contents of a node are behind a pointer, so that an insert never moves
//! more than one node.

mod sorted;

use std::ops::ControlFlow;

pub(super) use sorted::Builder;

use super::entry::Entry;
use super::keys::KeyList;

/// Entries of a leaf: 4.5 KiB and their keys, the most that an insert moves.
const LEAF_ENTRIES_MAX: usize = 96;
/// Children of an inner node.
const CHILDREN_MAX: usize = 64;
/// A smaller node is merged with a neighbour or refilled from it.
const NODE_MIN: usize = 16;
/// Leaves grow by this many entries at a time: a few bytes of unused capacity for each key.
const LEAF_GROWTH: usize = 8;
/// Inner nodes grow by this many children: each stands for dozens of keys.
const INNER_GROWTH: usize = 8;
/// Where a full node is split when the new item is its last (or first): keys inserted in order then
/// leave full nodes behind, and no insertion order leaves nodes nearly empty.
const SPLIT_AT_EDGE: usize = 8;

/// The decision about an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retain {
    Keep,
    Remove,
    /// Stop before this entry; the next call continues with it.
    Stop,
}

/// Small enough to be stored in the parent's list.
#[derive(Debug)]
pub(super) enum Node {
    Leaf(Leaf),
    Inner(Box<Inner>),
}

#[derive(Debug, Default)]
pub(super) struct Leaf {
    keys: KeyList,
    /// The entry of each key.
    entries: Vec<Entry>,
}

#[derive(Debug)]
pub(super) struct Inner {
    separators: KeyList,
    children: Vec<Child>,
}

#[derive(Debug)]
struct Child {
    live: usize,
    node: Node,
}

/// The right half of a node that became too large.
#[derive(Debug)]
pub(super) struct Split {
    separator: Box<[u8]>,
    right: Child,
}

impl Node {
    pub(super) fn new() -> Self {
        Node::Leaf(Leaf::default())
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        let mut node = self;
        loop {
            match node {
                Node::Inner(inner) => node = &inner.children[inner.child_of(key)].node,
                Node::Leaf(leaf) => return Some(&leaf.entries[leaf.keys.find(key).ok()?]),
            }
        }
    }

    /// Changes the entry of a key, or inserts the result of `create`. `change` returns the change
    /// in the number of live keys.
    pub(super) fn upsert(
        &mut self,
        key: &[u8],
        change: &mut dyn FnMut(&mut Entry) -> isize,
        create: &mut dyn FnMut() -> Option<Entry>,
    ) -> (isize, Option<Split>) {
        match self {
            Node::Leaf(leaf) => match leaf.keys.find(key) {
                Ok(place) => (change(&mut leaf.entries[place]), None),
                Err(place) => match create() {
                    Some(entry) => leaf.insert(place, key, entry),
                    None => (0, None),
                },
            },
            Node::Inner(inner) => {
                let place = inner.child_of(key);
                let child = &mut inner.children[place];
                let (live, split) = child.node.upsert(key, change, create);
                child.live = child.live.wrapping_add_signed(live);
                (live, split.and_then(|split| inner.insert(place, split)))
            }
        }
    }

    /// The number of live keys below `key`.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        let mut node = self;
        let mut rank = 0;
        loop {
            match node {
                Node::Inner(inner) => {
                    let place = inner.child_of(key);
                    rank += inner.children[..place].iter().map(|child| child.live).sum::<usize>();
                    node = &inner.children[place].node;
                }
                Node::Leaf(leaf) => return rank + live(&leaf.entries[..leaf.keys.below(key)]),
            }
        }
    }

    /// The number of live keys.
    pub(super) fn live(&self) -> usize {
        match self {
            Node::Inner(inner) => inner.children.iter().map(|child| child.live).sum(),
            Node::Leaf(leaf) => live(&leaf.entries),
        }
    }

    /// Visits the entries from `from` to `end` (exclusive) in key order. With `live_only`, nodes
    /// without a live key are skipped; deleted keys in other nodes are visited.
    pub(super) fn visit<'a>(
        &'a self,
        from: &[u8],
        end: Option<&[u8]>,
        live_only: bool,
        visitor: &mut dyn FnMut(&'a [u8], &'a Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self {
            Node::Leaf(Leaf { keys, entries }) => {
                let last = end.map_or(entries.len(), |end| keys.below(end));
                for (place, entry) in entries[..last].iter().enumerate().skip(keys.below(from)) {
                    visitor(keys.get(place), entry)?;
                }
                if last < entries.len() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            }
            Node::Inner(inner) => {
                let first = inner.child_of(from);
                for (place, child) in inner.children.iter().enumerate().skip(first) {
                    if place > first
                        && end.is_some_and(|end| inner.separators.get(place - 1) >= end)
                    {
                        return ControlFlow::Break(());
                    }
                    if live_only && child.live == 0 {
                        continue;
                    }
                    // Keys of later children are above `from` anyway.
                    let from = if place == first { from } else { &[] };
                    child.node.visit(from, end, live_only, visitor)?;
                }
                ControlFlow::Continue(())
            }
        }
    }

    /// Calls `decide` for the entries of one leaf, starting with `from`, until it returns `Stop`,
    /// and removes the entries for which it returns `Remove` (they must not be live). Returns the
    /// key at which to continue.
    pub(super) fn retain_in_leaf(
        &mut self,
        from: &[u8],
        decide: &mut dyn FnMut(&mut Entry) -> Retain,
    ) -> Option<Box<[u8]>> {
        match self {
            Node::Leaf(leaf) => leaf.retain(from, decide),
            Node::Inner(inner) => {
                let place = inner.child_of(from);
                let next = inner.children[place].node.retain_in_leaf(from, decide);
                let next = next.or_else(|| inner.end_of(place).map(Box::from));
                inner.refill(place);
                next
            }
        }
    }

    /// Adds a level if the root was split.
    pub(super) fn grow(&mut self, split: Option<Split>) {
        let Some(Split { separator, right }) = split else {
            return;
        };
        let left = std::mem::replace(self, Node::new());
        let left = Child { live: left.live(), node: left };
        let mut separators = KeyList::default();
        separators.insert(0, &separator);
        *self = Node::Inner(Box::new(Inner { separators, children: vec![left, right] }));
    }

    /// Removes levels with a single child.
    pub(super) fn shrink(&mut self) {
        while let Node::Inner(inner) = self
            && inner.children.len() == 1
            && let Some(child) = inner.children.pop()
        {
            *self = child.node;
        }
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.entries.len(),
            Node::Inner(inner) => inner.children.len(),
        }
    }

    /// Heap bytes as glibc counts them: a header of 8 bytes, multiples of 16, at least 32.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        let chunk = |bytes: usize| match bytes {
            0 => 0,
            bytes => (bytes + 8).next_multiple_of(16).max(32),
        };
        let of_keys = |keys: &KeyList| keys.allocations().into_iter().map(chunk).sum::<usize>();
        match self {
            Node::Leaf(Leaf { keys, entries }) => {
                let own = chunk(entries.capacity() * size_of::<Entry>());
                let older = entries.iter().map(|entry| chunk(entry.older_bytes()));
                own + of_keys(keys) + older.sum::<usize>()
            }
            Node::Inner(inner) => {
                let own = chunk(inner.children.capacity() * size_of::<Child>());
                let separators = of_keys(&inner.separators);
                let children = inner.children.iter().map(|child| child.node.heap_bytes());
                chunk(size_of::<Inner>()) + own + separators + children.sum::<usize>()
            }
        }
    }

    /// Checks all invariants of the tree and returns the number of entries and the depth.
    #[cfg(test)]
    pub(super) fn check(&self, low: &[u8], high: Option<&[u8]>, root: bool) -> (usize, usize) {
        match self {
            Node::Leaf(Leaf { keys, entries }) => {
                assert!(entries.len() <= LEAF_ENTRIES_MAX && entries.len() == keys.len());
                assert!((1..keys.len()).all(|place| keys.get(place - 1) < keys.get(place)));
                let is_inside = |key| key >= low && high.is_none_or(|high| key < high);
                assert!((0..keys.len()).all(|place| is_inside(keys.get(place))));
                (entries.len(), 1)
            }
            Node::Inner(inner) => {
                assert!(
                    inner.children.len() <= CHILDREN_MAX
                        && inner.children.len() > usize::from(root)
                );
                assert_eq!(inner.separators.len() + 1, inner.children.len());
                let mut total = (0, None);
                for (place, child) in inner.children.iter().enumerate() {
                    assert_eq!(child.live, child.node.live());
                    let low = if place == 0 { low } else { inner.separators.get(place - 1) };
                    let high = inner.end_of(place).or(high);
                    let (entries, depth) = child.node.check(low, high, false);
                    assert!(
                        total.1.is_none_or(|known| known == depth),
                        "all leaves must be at the same depth"
                    );
                    total = (total.0 + entries, Some(depth));
                }
                (total.0, total.1.unwrap_or(0) + 1)
            }
        }
    }
}

impl Inner {
    fn child_of(&self, key: &[u8]) -> usize {
        match self.separators.find(key) {
            Ok(place) => place + 1,
            Err(place) => place,
        }
    }

    /// The separator after child `place`, unless it is the last.
    fn end_of(&self, place: usize) -> Option<&[u8]> {
        (place < self.separators.len()).then(|| self.separators.get(place))
    }

    /// Inserts the right half of child `place` after a split. Splits this node if it is then full.
    fn insert(&mut self, place: usize, split: Split) -> Option<Split> {
        self.children[place].live -= split.right.live;
        if self.children.len() == self.children.capacity() {
            self.children.reserve_exact(INNER_GROWTH);
        }
        self.separators.insert(place, &split.separator);
        self.children.insert(place + 1, split.right);
        if self.children.len() <= CHILDREN_MAX {
            return None;
        }
        Some(self.split(split_point(place + 1, self.children.len())))
    }

    fn split(&mut self, at: usize) -> Split {
        let children = self.children.split_off(at);
        let separators = self.separators.split_off(at);
        let separator = self.separators.remove(at - 1);
        self.children.shrink_to_fit();
        let live = children.iter().map(|child| child.live).sum();
        Split {
            separator,
            right: Child { live, node: Node::Inner(Box::new(Inner { separators, children })) },
        }
    }

    /// Merges child `place` with a neighbour if it is too small, and splits the result if it is too
    /// large for one node.
    fn refill(&mut self, place: usize) {
        if self.children[place].node.len() >= NODE_MIN || self.children.len() == 1 {
            return;
        }
        let left = if place + 1 < self.children.len() { place } else { place - 1 };
        let right = self.children.remove(left + 1);
        let separator = self.separators.remove(left);
        let into = &mut self.children[left];
        into.live += right.live;
        let split = match (&mut into.node, right.node) {
            (Node::Leaf(into), Node::Leaf(mut leaf)) => {
                into.keys.append(leaf.keys);
                into.entries.reserve_exact(leaf.entries.len());
                into.entries.append(&mut leaf.entries);
                let len = into.entries.len();
                (len > LEAF_ENTRIES_MAX).then(|| into.split(len / 2))
            }
            (Node::Inner(into), Node::Inner(inner)) => {
                into.separators.insert(into.separators.len(), &separator);
                into.separators.append(inner.separators);
                into.children.extend(inner.children);
                (into.children.len() > CHILDREN_MAX).then(|| into.split(into.children.len() / 2))
            }
            _ => unreachable!("all leaves are at the same depth"),
        };
        if let Some(split) = split {
            into.live -= split.right.live;
            self.separators.insert(left, &split.separator);
            self.children.insert(left + 1, split.right);
        }
    }
}

impl Leaf {
    fn insert(&mut self, place: usize, key: &[u8], entry: Entry) -> (isize, Option<Split>) {
        let live = isize::from(entry.is_live());
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact(LEAF_GROWTH);
        }
        self.entries.insert(place, entry);
        self.keys.insert(place, key);
        let len = self.entries.len();
        let split = (len > LEAF_ENTRIES_MAX).then(|| self.split(split_point(place, len)));
        (live, split)
    }

    fn split(&mut self, at: usize) -> Split {
        let right = Leaf { keys: self.keys.split_off(at), entries: self.entries.split_off(at) };
        self.entries.shrink_to_fit();
        Split {
            separator: separator(self.keys.get(at - 1), right.keys.get(0)),
            right: Child { live: live(&right.entries), node: Node::Leaf(right) },
        }
    }

    /// See [`Node::retain_in_leaf`].
    fn retain(
        &mut self,
        from: &[u8],
        decide: &mut dyn FnMut(&mut Entry) -> Retain,
    ) -> Option<Box<[u8]>> {
        let before = self.entries.len();
        let mut place = self.keys.below(from);
        while let Some(entry) = self.entries.get_mut(place) {
            match decide(entry) {
                Retain::Keep => place += 1,
                Retain::Remove => {
                    assert!(!entry.is_live(), "a live key must not be removed from the index");
                    self.entries.remove(place);
                    self.keys.remove(place);
                }
                Retain::Stop => break,
            }
        }
        if self.entries.len() < before {
            self.entries.shrink_to_fit();
            self.keys.shrink();
        }
        (place < self.keys.len()).then(|| self.keys.get(place).into())
    }
}

fn live(entries: &[Entry]) -> usize {
    entries.iter().filter(|entry| entry.is_live()).count()
}

/// Where to split a node of `len` items whose item at `place` is new.
fn split_point(place: usize, len: usize) -> usize {
    match place {
        place if place + 1 == len => len - SPLIT_AT_EDGE,
        0 => SPLIT_AT_EDGE,
        _ => len / 2,
    }
}

/// The shortest key above `left` and not above `right`.
fn separator(left: &[u8], right: &[u8]) -> Box<[u8]> {
    let common = left.iter().zip(right).take_while(|(left, right)| left == right).count();
    right[..common + 1].into()
}
