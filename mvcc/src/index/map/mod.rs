//! A persistent (copy-on-write) B+tree map keyed by byte strings, with cheap clones and range
//! counts.
//!
//! A clone copies only the root pointer. A write copies the nodes on its path that are still shared
//! with a clone, which takes a few hundred nanoseconds; other nodes are changed in place. A
//! reader's clone is therefore immutable, needs no lock, and does not delay the writer.
//!
//! Each inner node stores the [`Weight`] of each child, which summarizes the entries in that
//! child's subtree. Counting a range therefore takes logarithmic time, and a search for deleted
//! keys skips subtrees that have none.
//!
//! The fan-out of inner nodes is deliberately low. Copying a node increments the reference count of
//! each child, and in a large map those counts are not in the CPU cache.

mod prefetch;
mod walk;

use std::ops::Range;
use std::sync::Arc;

use revd_disk::internal::prefetch_lines;

use super::heads::NodeKeys;
use super::keys::{Keys, common_len};
use super::weight::{LEAF_MAX, Weight, Weighted};
pub use prefetch::PREFETCH_KEYS;
pub(super) use walk::Bounds;

/// The maximum size of the keys in a leaf with several entries. This keeps copies cheap when keys
/// are long.
pub(super) const LEAF_BYTES_MAX: usize = 8 * 1024;
const INNER_CHILDREN_MAX: usize = 16;
/// Loading leaves room for the first splits.
const LOADED_CHILDREN: usize = INNER_CHILDREN_MAX - 2;

/// A persistent ordered map with entries of type `E`.
#[derive(Clone, Debug)]
pub(crate) struct Map<E> {
    root: Arc<Node<E>>,
    weight: Weight,
}

#[derive(Clone, Debug)]
enum Node<E> {
    Leaf(Leaf<E>),
    Inner(Inner<E>),
}

#[derive(Clone, Debug)]
pub(super) struct Leaf<E> {
    pub(super) keys: NodeKeys<LEAF_MAX>,
    pub(super) entries: Vec<E>,
    /// Opening has allocated its buffers, so a split keeps them. The allocator would return them to
    /// the arena of the opening thread, where the writer cannot reuse them.
    pub(super) is_loaded: bool,
}

#[derive(Clone, Debug)]
struct Inner<E> {
    /// One fewer than `children`. `separators[i]` is greater than all keys of child `i`, and less
    /// than or equal to all keys of child `i + 1`.
    separators: NodeKeys<INNER_CHILDREN_MAX>,
    children: Vec<Subtree<E>>,
}

#[derive(Clone, Debug)]
struct Subtree<E> {
    node: Arc<Node<E>>,
    weight: Weight,
}

/// A node that will become the child of an inner node.
struct Child<E> {
    /// Greater than all keys before the node, and less than or equal to all keys in it. Unused for
    /// the first child.
    separator: Vec<u8>,
    subtree: Subtree<E>,
}

fn total<E>(children: &[Subtree<E>]) -> Weight {
    children.iter().fold(Weight::default(), |sum, child| sum + child.weight)
}

impl<E: Clone> Child<E> {
    /// Makes an inner node with these children.
    fn from_sorted(children: &[Self]) -> Self {
        let mut separators = Keys::default();
        children[1..].iter().for_each(|child| separators.push(&child.separator));
        separators.shrink_to_fit();
        let subtrees: Vec<_> = children.iter().map(|child| child.subtree.clone()).collect();
        let weight = total(&subtrees);
        let node =
            Arc::new(Node::Inner(Inner { separators: separators.into(), children: subtrees }));
        Self { separator: children[0].separator.clone(), subtree: Subtree { node, weight } }
    }
}

/// The effect of a write on a subtree.
struct Effect<E, R> {
    before: Weight,
    after: Weight,
    /// The right part of the subtree, if it has become too large.
    split: Option<Child<E>>,
    result: R,
}

fn sum<E: Weighted>(entries: &[E]) -> Weight {
    entries.iter().fold(Weight::default(), |sum, entry| sum + entry.weight())
}

/// Inserts without doubling the capacity as `Vec` does, because most nodes are filled once, copied,
/// and then kept for a long time.
fn insert_tight<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(4);
    }
    items.insert(at, item);
}

impl<E: Weighted> Default for Map<E> {
    fn default() -> Self {
        let leaf = Leaf { keys: NodeKeys::default(), entries: Vec::new(), is_loaded: false };
        Self { root: Arc::new(Node::Leaf(leaf)), weight: Weight::default() }
    }
}

impl<E: Weighted> Map<E> {
    /// Builds a map from non-empty leaves in key order.
    pub(super) fn from_sorted(leaves: Vec<Leaf<E>>) -> Self {
        let mut row: Vec<Child<E>> = Vec::with_capacity(leaves.len());
        let mut last: Option<Vec<u8>> = None;
        for leaf in leaves {
            let first = leaf.keys.get(0);
            let separator = last.map_or_else(Vec::new, |last| separator(&last, first).to_vec());
            last = Some(leaf.last_key().to_vec());
            let weight = sum(&leaf.entries);
            let node = Arc::new(Node::Leaf(leaf));
            row.push(Child { separator, subtree: Subtree { node, weight } });
        }
        while row.len() > 1 {
            row = row.chunks(LOADED_CHILDREN).map(Child::from_sorted).collect();
        }
        let root = row.pop().map(|root| root.subtree);
        root.map_or_else(Self::default, |root| Self { root: root.node, weight: root.weight })
    }

    /// The total weight of all entries.
    pub(crate) fn weight(&self) -> Weight {
        self.weight
    }

    /// The entry of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&E> {
        crate::work::add(1);
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|at| &leaf.entries[at]),
                Node::Inner(inner) => node = &inner.children[inner.position(key)].node,
            }
            prefetch_lines(node);
        }
    }

    /// Calls `change` with the entry of `key`, if any. If there is none, inserts the entry that
    /// `change` returns, if any. Returns the second result of `change`.
    pub(crate) fn modify<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(Option<&mut E>) -> (Option<E>, R),
    ) -> R {
        let written = modify_in(&mut self.root, key, true, change);
        let total = self.weight - written.before + written.after;
        self.weight = total;
        if let Some(split) = written.split {
            let mut separators = NodeKeys::default();
            separators.insert(0, &split.separator);
            let left =
                Subtree { node: Arc::clone(&self.root), weight: total - split.subtree.weight };
            let children = vec![left, split.subtree];
            self.root = Arc::new(Node::Inner(Inner { separators, children }));
        }
        written.result
    }

    /// Inserts or replaces the entry of `key`. True if there was none.
    pub(crate) fn insert(&mut self, key: &[u8], entry: E) -> bool {
        self.modify(key, |present| match present {
            Some(present) => {
                *present = entry;
                (None, false)
            }
            None => (Some(entry), true),
        })
    }

    /// Removes the entry of `key`. False if there was none.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        if self.get(key).is_none() {
            return false;
        }
        self.shrink_leaf(key, |leaf| leaf.remove(leaf.keys.below(key)));
        true
    }

    /// Finds the first leaf with deleted keys from `from` on, and removes those of them for which
    /// `keep` returns false. Returns where to continue, or `None` if there is no such leaf.
    pub(super) fn retain_deleted(
        &mut self,
        from: &[u8],
        mut keep: impl FnMut(&E) -> bool,
    ) -> Option<Vec<u8>> {
        let (first, mut next) = (self.first_deleted(from)?.to_vec(), Vec::new());
        self.shrink_leaf(&first, |leaf| {
            next = [leaf.last_key(), &[0]].concat();
            let mut removed = Weight::default();
            for at in (leaf.keys.below(&first)..leaf.entries.len()).rev() {
                if leaf.entries[at].weight().deleted > 0 && !keep(&leaf.entries[at]) {
                    removed = removed + leaf.remove(at);
                }
            }
            removed
        });
        Some(next)
    }

    /// `shrink` gets the leaf of `key`, and returns the weight that it has removed.
    fn shrink_leaf(&mut self, key: &[u8], shrink: impl FnOnce(&mut Leaf<E>) -> Weight) {
        self.weight = self.weight - shrink_in(&mut self.root, key, shrink);
        while let Node::Inner(inner) = &*self.root
            && inner.children.len() == 1
        {
            self.root = Arc::clone(&inner.children[0].node);
        }
    }

    /// Checks the order, size and weight of every node.
    ///
    /// # Panics
    /// If a check fails. Only a bug in this crate can cause that.
    pub(crate) fn assert_invariants(&self) {
        let found = assert_invariants_in(&self.root, None, None);
        assert!(self.weight.describes(found), "the map's cached counts are not {found:?}");
    }
}

fn modify_in<E: Weighted, R>(
    node: &mut Arc<Node<E>>,
    key: &[u8],
    is_rightmost: bool,
    change: impl FnOnce(Option<&mut E>) -> (Option<E>, R),
) -> Effect<E, R> {
    match Arc::make_mut(node) {
        Node::Leaf(leaf) => leaf.modify(key, is_rightmost, change),
        Node::Inner(inner) => {
            let at = inner.position(key);
            let is_rightmost = is_rightmost && at + 1 == inner.children.len();
            let mut written = modify_in(&mut inner.children[at].node, key, is_rightmost, change);
            inner.children[at].weight = inner.children[at].weight - written.before + written.after;
            if let Some(split) = written.split.take() {
                inner.children[at].weight = inner.children[at].weight - split.subtree.weight;
                written.split = inner.insert(at, split, is_rightmost);
            }
            written
        }
    }
}

impl<E: Weighted> Leaf<E> {
    pub(super) fn last_key(&self) -> &[u8] {
        self.keys.get(self.keys.len() - 1)
    }

    /// Starts to load these keys and their entries into the CPU cache.
    #[inline]
    fn prefetch(&self, entries: Range<usize>) {
        prefetch_lines(&self.entries[entries.clone()]);
        self.keys.prefetch(entries);
    }

    /// The index of `key`, or `Err` with its insertion point.
    #[inline]
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let candidates = self.keys.candidates(key);
        prefetch_lines(&self.entries[candidates.clone()]);
        self.keys.find(candidates, key)
    }

    /// Returns the entry's weight.
    fn remove(&mut self, at: usize) -> Weight {
        self.keys.remove(at);
        self.entries.remove(at).weight()
    }

    fn modify<R>(
        &mut self,
        key: &[u8],
        is_rightmost: bool,
        change: impl FnOnce(Option<&mut E>) -> (Option<E>, R),
    ) -> Effect<E, R> {
        let none = Weight::default();
        match self.find(key) {
            Ok(at) => {
                let before = self.entries[at].weight();
                let (_, result) = change(Some(&mut self.entries[at]));
                Effect { before, after: self.entries[at].weight(), split: None, result }
            }
            Err(at) => {
                let (entry, result) = change(None);
                let Some(entry) = entry else {
                    return Effect { before: none, after: none, split: None, result };
                };
                self.keys.insert(at, key);
                insert_tight(&mut self.entries, at, entry);
                let after = self.entries[at].weight();
                let is_appended = is_rightmost && at + 1 == self.entries.len();
                Effect { before: none, after, split: self.split_if_full(is_appended), result }
            }
        }
    }

    /// Splits a leaf that is too large. If the new key is the last of the map, only that key moves
    /// to the new leaf. So keys that are written in order fill their leaves completely.
    fn split_if_full(&mut self, is_appended: bool) -> Option<Child<E>> {
        let len = self.entries.len();
        let at = if len > E::LEAF_MAX {
            if is_appended { len - 1 } else { len / 2 }
        } else if self.keys.bytes_len() > LEAF_BYTES_MAX && len > 1 {
            if is_appended { len - 1 } else { self.keys.middle_by_bytes() }
        } else {
            return None;
        };
        let keys = self.keys.split_off(at);
        let entries = self.entries.split_off(at);
        if !self.is_loaded {
            self.keys.shrink_to_fit();
            self.entries.shrink_to_fit();
        }
        let separator = separator(self.last_key(), keys.get(0)).to_vec();
        let weight = sum(&entries);
        let node = Arc::new(Node::Leaf(Self { keys, entries, is_loaded: false }));
        Some(Child { separator, subtree: Subtree { node, weight } })
    }
}

/// The shortest string that is greater than `left` and less than or equal to `right`.
fn separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    &right[..common_len(left, right) + 1]
}

impl<E: Weighted> Inner<E> {
    /// The index of the child for `key`.
    #[inline]
    fn position(&self, key: &[u8]) -> usize {
        self.separators.not_above(key)
    }

    /// Adds the right part of child `at`, which was split. Splits this node if it then has too many
    /// children.
    fn insert(&mut self, at: usize, split: Child<E>, is_rightmost: bool) -> Option<Child<E>> {
        self.separators.insert(at, &split.separator);
        insert_tight(&mut self.children, at + 1, split.subtree);
        let len = self.children.len();
        if len <= INNER_CHILDREN_MAX {
            return None;
        }
        let cut = if is_rightmost { len - 1 } else { len / 2 };
        let separators = self.separators.split_off(cut);
        let separator = self.separators.get(cut - 1).to_vec();
        self.separators.remove(cut - 1);
        self.separators.shrink_to_fit();
        let children = self.children.split_off(cut);
        let weight = total(&children);
        let node = Arc::new(Node::Inner(Self { separators, children }));
        Some(Child { separator, subtree: Subtree { node, weight } })
    }

    /// Removes child `at` if it is empty, or merges it with a neighbour if both are small.
    fn rebalance(&mut self, at: usize) {
        if self.children[at].node.len() == 0 {
            self.remove_child(at);
            return;
        }
        if self.children[at].node.is_small() {
            let left = if at + 1 < self.children.len() { Some(at) } else { at.checked_sub(1) };
            if let Some(left) = left
                && self.children[left].node.fits_with(&self.children[left + 1].node)
            {
                self.join(left);
            }
        }
    }

    fn remove_child(&mut self, at: usize) {
        self.children.remove(at);
        if self.separators.len() > 0 {
            self.separators.remove(at.saturating_sub(1));
        }
    }

    /// Merges child `left` with the next one.
    fn join(&mut self, left: usize) {
        let separator = self.separators.get(left).to_vec();
        self.separators.remove(left);
        let right = self.children.remove(left + 1);
        let left = &mut self.children[left];
        left.weight = left.weight + right.weight;
        match (Arc::make_mut(&mut left.node), &*right.node) {
            (Node::Leaf(into), Node::Leaf(from)) => {
                into.keys.append(&from.keys);
                into.entries.extend_from_slice(&from.entries);
            }
            (Node::Inner(into), Node::Inner(from)) => {
                into.separators.insert(into.separators.len(), &separator);
                into.separators.append(&from.separators);
                into.children.extend_from_slice(&from.children);
            }
            _ => unreachable!("all leaves of a map are at the same depth"),
        }
    }
}

impl<E: Weighted> Node<E> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    fn is_small(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.entries.len() < E::LEAF_MAX / 4,
            Self::Inner(inner) => inner.children.len() < INNER_CHILDREN_MAX / 4,
        }
    }

    /// Whether two nodes can merge and still leave slack, so that the next insert does not split
    /// the result again.
    fn fits_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Leaf(a), Self::Leaf(b)) => {
                a.entries.len() + b.entries.len() <= E::LEAF_MAX * 3 / 4
                    && a.keys.bytes_len() + b.keys.bytes_len() <= LEAF_BYTES_MAX
            }
            _ => self.len() + other.len() <= INNER_CHILDREN_MAX * 3 / 4,
        }
    }
}

fn shrink_in<E: Weighted>(
    node: &mut Arc<Node<E>>,
    key: &[u8],
    shrink: impl FnOnce(&mut Leaf<E>) -> Weight,
) -> Weight {
    match Arc::make_mut(node) {
        Node::Leaf(leaf) => shrink(leaf),
        Node::Inner(inner) => {
            let at = inner.position(key);
            let removed = shrink_in(&mut inner.children[at].node, key, shrink);
            inner.children[at].weight = inner.children[at].weight - removed;
            inner.rebalance(at);
            removed
        }
    }
}

fn assert_invariants_in<E: Weighted>(
    node: &Node<E>,
    from: Option<&[u8]>,
    to: Option<&[u8]>,
) -> Weight {
    let keys: &Keys = match node {
        Node::Leaf(leaf) => &leaf.keys,
        Node::Inner(inner) => &inner.separators,
    };
    for at in 0..keys.len() {
        let key = keys.get(at);
        assert!(at == 0 || keys.get(at - 1) < key, "keys out of order at {at}: {key:?}");
        assert!(from.is_none_or(|from| from <= key), "key {key:?} is below its subtree's range");
        assert!(to.is_none_or(|to| key < to), "key {key:?} is above its subtree's range");
    }
    match node {
        Node::Leaf(leaf) => {
            assert_eq!(keys.len(), leaf.entries.len(), "a leaf must have one entry per key");
            sum(&leaf.entries)
        }
        Node::Inner(inner) => {
            assert_eq!(
                keys.len() + 1,
                inner.children.len(),
                "a node must have one more child than keys"
            );
            let mut total = Weight::default();
            for (at, child) in inner.children.iter().enumerate() {
                let from = if at == 0 { from } else { Some(keys.get(at - 1)) };
                let to = if at == keys.len() { to } else { Some(keys.get(at)) };
                let weight = assert_invariants_in(&child.node, from, to);
                assert!(
                    child.weight.describes(weight),
                    "the cached counts of child {at} are wrong"
                );
                total = total + weight;
            }
            total
        }
    }
}

#[cfg(test)]
mod tests;
