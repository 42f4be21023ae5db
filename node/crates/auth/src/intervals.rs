//! A set of key intervals, for permissions.
//!
//! This is an interval tree: a red-black tree ordered by the begin of the intervals, where each node
//! has the largest end in its subtree. Members of a cluster must decide identically about each
//! request. For a range whose end is not after its begin, etcd's decision depends on the shape of
//! the tree, so nodes are inserted and searched here in the same order as in etcd's `pkg/adt`.
//!
//! An empty key as the end of an interval is after all other keys.

use std::cmp::Ordering;

use bytes::Bytes;

/// The index of a node; [`NONE`] for no node.
type Index = usize;

const NONE: Index = usize::MAX;

#[derive(Debug, Clone)]
struct Node {
    begin: Bytes,
    end: Bytes,
    /// The largest end in this subtree.
    max: Bytes,
    parent: Index,
    left: Index,
    right: Index,
    red: bool,
}

/// The intervals for which a user has a permission.
#[derive(Debug, Clone)]
pub(crate) struct Intervals {
    nodes: Vec<Node>,
    root: Index,
}

impl Default for Intervals {
    fn default() -> Intervals {
        Intervals { nodes: Vec::new(), root: NONE }
    }
}

/// Compares two bounds; the empty one is the largest.
fn order(a: &[u8], b: &[u8]) -> Ordering {
    match (a.is_empty(), b.is_empty()) {
        (false, false) => a.cmp(b),
        (a, b) => a.cmp(&b),
    }
}

/// The position of the interval `a` relative to `b`; `Equal` if they overlap.
fn position(a: (&[u8], &[u8]), b: (&[u8], &[u8])) -> Ordering {
    if order(a.0, b.0).is_lt() && order(a.1, b.0).is_le() {
        Ordering::Less
    } else if order(a.0, b.1).is_ge() {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

/// The coverage of an interval by those visited so far.
struct Coverage<'a> {
    begin: &'a [u8],
    end: &'a [u8],
}

impl Intervals {
    /// Adds the interval from `begin` up to `end`, without `end`.
    pub(crate) fn insert(&mut self, begin: Bytes, end: Bytes) {
        let mut parent = NONE;
        let mut next = self.root;
        let mut is_left = false;
        while next != NONE {
            let node = &self.nodes[next];
            is_left = match order(&begin, &node.begin) {
                Ordering::Less => true,
                Ordering::Equal => order(&end, &node.end).is_lt(),
                Ordering::Greater => false,
            };
            parent = next;
            next = if is_left { node.left } else { node.right };
        }
        let index = self.nodes.len();
        self.nodes.push(Node {
            begin,
            max: end.clone(),
            end,
            parent,
            left: NONE,
            right: NONE,
            red: true,
        });
        if parent == NONE {
            self.root = index;
        } else {
            self.set_child(parent, is_left, index);
            self.update_max(parent);
        }
        self.rebalance(index);
    }

    /// Whether an interval contains `key`.
    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        let mut index = self.root;
        while index != NONE {
            let node = &self.nodes[index];
            if order(key, &node.begin).is_ge() && order(key, &node.end).is_lt() {
                return true;
            }
            let goes_left = node.left != NONE && order(&self.nodes[node.left].max, key).is_gt();
            index = if goes_left { node.left } else { node.right };
        }
        false
    }

    /// Whether the intervals together contain all keys from `begin` up to `end`, without `end`.
    pub(crate) fn contains_range(&self, begin: &[u8], end: &[u8]) -> bool {
        let mut coverage = None;
        self.visit(self.root, (begin, end), &mut coverage)
            && coverage.is_some_and(|covered| {
                order(covered.end, end).is_ge() && order(covered.begin, begin).is_le()
            })
    }

    /// Adds the intervals of a subtree that overlap `range` to the coverage, in ascending order.
    /// Returns false if there is a gap. The depth is logarithmic.
    fn visit<'a>(
        &'a self,
        index: Index,
        range: (&[u8], &[u8]),
        coverage: &mut Option<Coverage<'a>>,
    ) -> bool {
        if index == NONE {
            return true;
        }
        let node = &self.nodes[index];
        match position(range, (&node.begin, &node.end)) {
            Ordering::Less => self.visit(node.left, range, coverage),
            Ordering::Greater => {
                position((&node.begin, &node.max), range).is_ne()
                    || self.visit(node.left, range, coverage)
                        && self.visit(node.right, range, coverage)
            }
            Ordering::Equal => {
                self.visit(node.left, range, coverage)
                    && extend(coverage, node)
                    && self.visit(node.right, range, coverage)
            }
        }
    }

    /// Restores the red-black rules after `node` was inserted.
    fn rebalance(&mut self, mut node: Index) {
        while self.is_red(self.nodes[node].parent) {
            let mut parent = self.nodes[node].parent;
            // The root is black, so a red node has a parent.
            let grandparent = self.nodes[parent].parent;
            let parent_is_left = self.nodes[grandparent].left == parent;
            let uncle = self.child(grandparent, !parent_is_left);
            if self.is_red(uncle) {
                self.nodes[uncle].red = false;
                self.nodes[parent].red = false;
                self.nodes[grandparent].red = true;
                node = grandparent;
                continue;
            }
            if self.child(parent, !parent_is_left) == node {
                node = parent;
                self.rotate(node, parent_is_left);
                parent = self.nodes[node].parent;
            }
            self.nodes[parent].red = false;
            self.nodes[grandparent].red = true;
            self.rotate(grandparent, !parent_is_left);
        }
        let root = self.root;
        self.nodes[root].red = false;
    }

    fn is_red(&self, index: Index) -> bool {
        index != NONE && self.nodes[index].red
    }

    fn child(&self, index: Index, left: bool) -> Index {
        let node = &self.nodes[index];
        if left { node.left } else { node.right }
    }

    fn set_child(&mut self, index: Index, left: bool, child: Index) {
        let node = &mut self.nodes[index];
        if left {
            node.left = child;
        } else {
            node.right = child;
        }
    }

    /// Moves a node to the left (or right) below its child on the other side.
    fn rotate(&mut self, index: Index, to_left: bool) {
        let child = self.child(index, !to_left);
        if child == NONE {
            return;
        }
        let moved = self.child(child, to_left);
        self.set_child(index, !to_left, moved);
        if moved != NONE {
            self.nodes[moved].parent = index;
        }
        self.update_max(index);

        let parent = self.nodes[index].parent;
        self.nodes[child].parent = parent;
        if parent == NONE {
            self.root = child;
        } else {
            let was_left = self.nodes[parent].left == index;
            self.set_child(parent, was_left, child);
            self.update_max(parent);
        }
        self.nodes[index].parent = child;
        self.set_child(child, to_left, index);
        self.update_max(child);
    }

    /// Computes the largest end of a node and its ancestors, up to the first that does not change.
    fn update_max(&mut self, mut index: Index) {
        while index != NONE {
            let node = &self.nodes[index];
            let mut max = &node.end;
            for child in [node.left, node.right] {
                if child != NONE && order(&self.nodes[child].max, max).is_gt() {
                    max = &self.nodes[child].max;
                }
            }
            if order(&node.max, max).is_eq() {
                return;
            }
            let max = max.clone();
            let parent = node.parent;
            self.nodes[index].max = max;
            index = parent;
        }
    }
}

/// Returns false if there is a gap between the coverage and the next interval.
fn extend<'a>(coverage: &mut Option<Coverage<'a>>, node: &'a Node) -> bool {
    match coverage {
        None => {
            *coverage = Some(Coverage { begin: &node.begin, end: &node.end });
            true
        }
        Some(covered) => {
            if order(covered.end, &node.begin).is_lt() {
                return false;
            }
            if order(&node.end, covered.end).is_gt() {
                covered.end = &node.end;
            }
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::{Rng, SeededRng};

    /// Keys of one byte, so that all keys of a range can be listed. 0 is the end after all keys.
    fn key(byte: u8) -> Bytes {
        match byte {
            0 => Bytes::new(),
            byte => Bytes::copy_from_slice(&[byte]),
        }
    }

    #[test]
    fn a_key_or_range_is_contained_if_the_intervals_cover_all_of_it() {
        let mut rng = SeededRng::new(3);
        for round in 0..2000 {
            let mut intervals = Intervals::default();
            let mut covered = [false; 64];
            for _ in 0..rng.below(14) {
                let begin = 1 + rng.below(62) as u8;
                let end = begin + 1 + rng.below(u64::from(63 - begin)) as u8;
                let is_open = end == 63;
                intervals.insert(key(begin), key(if is_open { 0 } else { end }));
                covered[usize::from(begin)..usize::from(end)].fill(true);
            }
            for begin in 1..63 {
                let is_covered = covered[usize::from(begin)];
                assert_eq!(intervals.contains_key(&key(begin)), is_covered, "round {round}");
                for end in begin + 1..=63 {
                    let expected = covered[usize::from(begin)..usize::from(end)]
                        .iter()
                        .all(|is_covered| *is_covered);
                    let end = if end == 63 { 0 } else { end };
                    assert_eq!(
                        intervals.contains_range(&key(begin), &key(end)),
                        expected,
                        "round {round}: {begin}..{end} in {intervals:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_tree_is_balanced_and_has_the_largest_end_of_each_subtree() {
        let mut rng = SeededRng::new(4);
        let mut intervals = Intervals::default();
        for _ in 0..1000 {
            let begin = 1 + rng.below(200) as u8;
            intervals.insert(key(begin), key(begin + 1 + rng.below(50) as u8));
        }
        assert!(depth(&intervals, intervals.root) <= 20);
    }

    /// Checks a subtree and returns its depth.
    fn depth(intervals: &Intervals, index: Index) -> usize {
        if index == NONE {
            return 0;
        }
        let node = &intervals.nodes[index];
        assert!(!node.red || !intervals.is_red(node.left) && !intervals.is_red(node.right));
        let children = [node.left, node.right]
            .into_iter()
            .filter(|child| *child != NONE)
            .map(|child| &intervals.nodes[child].max);
        let max = children.chain([&node.end]).max_by(|a, b| order(a, b));
        assert_eq!(max, Some(&node.max));
        1 + depth(intervals, node.left).max(depth(intervals, node.right))
    }
}
