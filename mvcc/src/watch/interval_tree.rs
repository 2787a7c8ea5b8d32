//! An interval tree that finds the half-open key ranges containing a key.
//!
//! It is an AVL tree ordered by (start, end). Each node stores `max_end`, the largest end in its
//! subtree. A search visits nodes whose start is not above the key, and skips every subtree whose
//! `max_end` is not above the key. In practice it takes O(log n + hits). Balancing is
//! deterministic, so no sequence of client requests can make the tree deep.
//!
//! Equal ranges share a node, so 1,000 watchers of one prefix cost one comparison.

use std::cmp::Ordering;

use bytes::Bytes;

use super::slots::{Serial, Slots};

/// The exclusive upper bound of a range. Ordered like keys, with `Unbounded` last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// These bytes are the first key after the range.
    Before(Bytes),
    /// The range has no upper end.
    Unbounded,
}

impl End {
    pub(super) fn is_above(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < end.as_ref(),
            End::Unbounded => true,
        }
    }
}

/// The index of a node in `nodes`; `NONE` stands for an empty subtree.
type NodeIndex = u32;
const NONE: NodeIndex = NodeIndex::MAX;

#[derive(Debug)]
struct Node<T> {
    start: Bytes,
    end: End,
    /// The largest `end` in this subtree.
    max_end: End,
    /// The height of this subtree; 1 for a leaf.
    height: u8,
    left: NodeIndex,
    right: NodeIndex,
    /// Only a free node has no values.
    values: Slots<T>,
}

/// A collection of values, each with a half-open key range.
///
/// Invariants, which [`IntervalTree::verify`] checks: the nodes are ordered by (start, end), and no
/// two are equal; the heights of two siblings differ by at most one; a node's `max_end` is the
/// maximum of its own end and its children's `max_end`; every node has a value.
#[derive(Debug)]
pub(super) struct IntervalTree<T> {
    nodes: Vec<Node<T>>,
    free: Vec<NodeIndex>,
    root: NodeIndex,
}

impl<T: Serial> IntervalTree<T> {
    pub(super) fn new() -> Self {
        IntervalTree { nodes: Vec::new(), free: Vec::new(), root: NONE }
    }

    /// Calls `visit` with every value whose range contains `key`.
    pub(super) fn visit_containing<'a>(&'a self, key: &[u8], visit: &mut dyn FnMut(&'a T)) {
        self.stab_below(self.root, key, visit);
    }

    pub(super) fn insert(&mut self, start: Bytes, end: End, value: T) {
        self.root = self.insert_below(self.root, start, end, value);
    }

    /// Removes the value of the range (`start`, `end`) with this serial number.
    pub(super) fn remove(&mut self, start: &[u8], end: &End, serial: u64) {
        self.root = self.remove_below(self.root, start, end, serial);
    }

    fn node(&self, at: NodeIndex) -> &Node<T> {
        &self.nodes[at as usize]
    }

    fn node_mut(&mut self, at: NodeIndex) -> &mut Node<T> {
        &mut self.nodes[at as usize]
    }

    fn height(&self, at: NodeIndex) -> u8 {
        if at == NONE { 0 } else { self.node(at).height }
    }

    fn stab_below<'a>(&'a self, at: NodeIndex, key: &[u8], visit: &mut dyn FnMut(&'a T)) {
        if at == NONE || !self.node(at).max_end.is_above(key) {
            return;
        }
        let node = self.node(at);
        self.stab_below(node.left, key, visit);
        if node.start.as_ref() <= key {
            if node.end.is_above(key) {
                node.values.iter().for_each(&mut *visit);
            }
            self.stab_below(node.right, key, visit);
        }
    }

    fn insert_below(&mut self, at: NodeIndex, start: Bytes, end: End, value: T) -> NodeIndex {
        if at == NONE {
            return self.allocate(start, end, value);
        }
        match (&start, &end).cmp(&(&self.node(at).start, &self.node(at).end)) {
            Ordering::Equal => self.node_mut(at).values.insert(value),
            Ordering::Less => {
                let child = self.insert_below(self.node(at).left, start, end, value);
                self.node_mut(at).left = child;
            }
            Ordering::Greater => {
                let child = self.insert_below(self.node(at).right, start, end, value);
                self.node_mut(at).right = child;
            }
        }
        self.balance(at)
    }

    fn remove_below(&mut self, at: NodeIndex, start: &[u8], end: &End, serial: u64) -> NodeIndex {
        if at == NONE {
            return NONE;
        }
        match (start, end).cmp(&(self.node(at).start.as_ref(), &self.node(at).end)) {
            Ordering::Less => {
                let child = self.remove_below(self.node(at).left, start, end, serial);
                self.node_mut(at).left = child;
            }
            Ordering::Greater => {
                let child = self.remove_below(self.node(at).right, start, end, serial);
                self.node_mut(at).right = child;
            }
            Ordering::Equal => {
                self.node_mut(at).values.remove(serial);
                if self.node(at).values.is_empty() {
                    return self.unlink(at);
                }
            }
        }
        self.balance(at)
    }

    fn allocate(&mut self, start: Bytes, end: End, value: T) -> NodeIndex {
        let max_end = end.clone();
        let values = Slots::of(value);
        let node = Node { start, end, max_end, height: 1, left: NONE, right: NONE, values };
        match self.free.pop() {
            Some(slot) => {
                *self.node_mut(slot) = node;
                slot
            }
            None => {
                self.nodes.push(node);
                NodeIndex::try_from(self.nodes.len() - 1)
                    .expect("fewer than 2^32 ranges fit in memory")
            }
        }
    }

    /// Removes a node from the tree, and returns the node that replaces it.
    fn unlink(&mut self, at: NodeIndex) -> NodeIndex {
        let (left, right) = (self.node(at).left, self.node(at).right);
        let node = self.node_mut(at);
        node.start = Bytes::new();
        node.end = End::Unbounded;
        node.max_end = End::Unbounded;
        self.free.push(at);
        if left == NONE {
            return right;
        }
        if right == NONE {
            return left;
        }
        let (min, rest) = self.remove_min(right);
        self.node_mut(min).left = left;
        self.node_mut(min).right = rest;
        self.balance(min)
    }

    /// Removes the first node of a subtree. Returns it, and the rest of the subtree.
    fn remove_min(&mut self, at: NodeIndex) -> (NodeIndex, NodeIndex) {
        let left = self.node(at).left;
        if left == NONE {
            return (at, self.node(at).right);
        }
        let (min, rest) = self.remove_min(left);
        self.node_mut(at).left = rest;
        (min, self.balance(at))
    }

    /// Restores the height, `max_end` and balance of a node whose children are valid.
    fn balance(&mut self, at: NodeIndex) -> NodeIndex {
        let (left, right) = (self.node(at).left, self.node(at).right);
        if self.height(left) > self.height(right) + 1 {
            if self.height(self.node(left).right) > self.height(self.node(left).left) {
                self.node_mut(at).left = self.rotate_left(left);
            }
            return self.rotate_right(at);
        }
        if self.height(right) > self.height(left) + 1 {
            if self.height(self.node(right).left) > self.height(self.node(right).right) {
                self.node_mut(at).right = self.rotate_right(right);
            }
            return self.rotate_left(at);
        }
        self.refresh(at);
        at
    }

    fn rotate_left(&mut self, at: NodeIndex) -> NodeIndex {
        let up = self.node(at).right;
        self.node_mut(at).right = self.node(up).left;
        self.node_mut(up).left = at;
        self.refresh(at);
        self.refresh(up);
        up
    }

    fn rotate_right(&mut self, at: NodeIndex) -> NodeIndex {
        let up = self.node(at).left;
        self.node_mut(at).left = self.node(up).right;
        self.node_mut(up).right = at;
        self.refresh(at);
        self.refresh(up);
        up
    }

    fn refresh(&mut self, at: NodeIndex) {
        let (left, right) = (self.node(at).left, self.node(at).right);
        let mut max_end = &self.node(at).end;
        for child in [left, right] {
            if child != NONE {
                max_end = max_end.max(&self.node(child).max_end);
            }
        }
        let max_end = max_end.clone();
        let height = 1 + self.height(left).max(self.height(right));
        let node = self.node_mut(at);
        node.max_end = max_end;
        node.height = height;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Serial for u64 {
        fn serial(&self) -> u64 {
            *self
        }
    }

    impl<T: Serial> IntervalTree<T> {
        /// Panics if an invariant is broken. Returns the number of nodes.
        pub(crate) fn verify(&self) -> usize {
            let mut before = None;
            let count = self.verify_below(self.root, &mut before);
            assert_eq!(count + self.free.len(), self.nodes.len(), "a node was lost");
            count
        }

        fn verify_below<'a>(
            &'a self,
            at: NodeIndex,
            before: &mut Option<(&'a Bytes, &'a End)>,
        ) -> usize {
            if at == NONE {
                return 0;
            }
            let node = self.node(at);
            let left = self.verify_below(node.left, before);
            assert!(before.is_none_or(|before| before < (&node.start, &node.end)));
            *before = Some((&node.start, &node.end));
            let right = self.verify_below(node.right, before);
            let (l, r) = (self.height(node.left), self.height(node.right));
            assert!(l.abs_diff(r) <= 1, "heights {l} and {r}");
            assert_eq!(node.height, 1 + l.max(r));
            let children = [node.left, node.right].into_iter().filter(|child| *child != NONE);
            let max_end = children.map(|child| &self.node(child).max_end).max();
            assert_eq!(Some(&node.max_end), max_end.max(Some(&node.end)));
            assert!(!node.values.is_empty());
            1 + left + right
        }
    }

    /// A small random generator (xorshift), which is enough to vary the operations.
    fn next(state: &mut u64) -> u64 {
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        *state
    }

    fn key(number: u64) -> Bytes {
        Bytes::from(format!("{number:02}"))
    }

    #[test]
    fn a_search_finds_the_same_ranges_as_a_list() {
        let mut state = 0x9e37_79b9_7f4a_7c15;
        let mut tree = IntervalTree::new();
        let mut model: Vec<(Bytes, End, u64)> = Vec::new();
        for serial in 0..4_000 {
            if next(&mut state) % 5 < 3 || model.is_empty() {
                let start = next(&mut state) % 100;
                let end = match next(&mut state) % 8 {
                    0 => End::Unbounded,
                    width => End::Before(key((start + width * 3).min(99).max(start + 1))),
                };
                tree.insert(key(start), end.clone(), serial);
                model.push((key(start), end, serial));
            } else {
                let index = next(&mut state) as usize % model.len();
                let (start, end, gone) = model.swap_remove(index);
                tree.remove(&start, &end, gone);
            }
            let probe = key(next(&mut state) % 100);
            let mut found = Vec::new();
            tree.visit_containing(&probe, &mut |value| found.push(*value));
            found.sort_unstable();
            let mut expected: Vec<u64> = model
                .iter()
                .filter(|(start, end, _)| *start <= probe && end.is_above(&probe))
                .map(|(_, _, serial)| *serial)
                .collect();
            expected.sort_unstable();
            assert_eq!(found, expected);
            if serial % 64 == 0 {
                tree.verify();
            }
        }
    }

    #[test]
    fn ascending_starts_keep_the_tree_shallow_and_leave_no_node_behind() {
        let mut tree = IntervalTree::new();
        for number in 0..10_000_u32 {
            let start = Bytes::copy_from_slice(&number.to_be_bytes());
            tree.insert(start, End::Unbounded, u64::from(number));
        }
        assert!(tree.height(tree.root) <= 20, "height {}", tree.height(tree.root));
        for number in 0..10_000_u32 {
            tree.remove(&number.to_be_bytes(), &End::Unbounded, number.into());
        }
        assert_eq!(tree.verify(), 0);
    }
}
