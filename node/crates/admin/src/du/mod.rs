//! Sums up keys by prefix, in memory that does not depend on their number.
//!
//! Keys arrive in ascending order, so a prefix is complete when the first key without it arrives.
//! Its totals are then exact, and it is kept only if it is among the largest below its parent.

mod history;

use std::ops::AddAssign;

use bytes::Bytes;

pub use self::history::{Counter, History};

/// About what a lease takes in the database: 100,000 of them take 7.3 MB.
pub const LEASE_BYTES: u64 = 73;

/// With many levels, the largest entries of every level would still be too many.
const NODES_MAX: usize = 20_000;
/// Longer names are cut, because a key may have megabytes.
const NAME_BYTES_MAX: usize = 512;

/// What the keys of a prefix take up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The current keys.
    pub keys: u64,
    /// The size of their names and values.
    pub bytes: u64,
    /// All stored revisions, including current values and deletions.
    pub revisions: u64,
    /// The size of those revisions.
    pub stored_bytes: u64,
}

impl Usage {
    /// One current key, whose name and value have this size.
    pub fn of_key(bytes: u64) -> Self {
        Self { keys: 1, bytes, ..Self::default() }
    }

    /// Stored revisions of this total size.
    pub(crate) fn of_history(revisions: u64, stored_bytes: u64) -> Self {
        Self { revisions, stored_bytes, ..Self::default() }
    }

    /// What entries are ranked by. Without the history, `stored_bytes` is zero.
    pub fn weight(self) -> u64 {
        self.stored_bytes.max(self.bytes)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.revisions += other.revisions;
        self.stored_bytes += other.stored_bytes;
    }
}

/// How keys are divided into levels, and how much of the tree is shown.
pub struct Shape {
    prefix_bytes: usize,
    separator: Bytes,
    depth: usize,
    top: usize,
}

impl Shape {
    /// Shows `depth` levels below a prefix of this length, with the `top` largest entries below
    /// each. The separator must not be empty.
    pub const fn new(prefix_bytes: usize, separator: Bytes, depth: usize, top: usize) -> Self {
        Self { prefix_bytes, separator, depth, top }
    }

    /// The names of a key's levels below the prefix, each with its separator.
    fn names<'a>(&self, key: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = key.get(self.prefix_bytes..).unwrap_or_default();
        let names = std::iter::from_fn(move || {
            // A leading separator, as in `/registry/`, does not make a level of its own.
            let mut windows = rest.get(1..)?.windows(self.separator.len());
            let found = windows.position(|window| *window == self.separator);
            rest.split_off(..found.map_or(rest.len(), |at| 1 + at + self.separator.len()))
        });
        names.take(self.depth)
    }

    /// The part of a key that decides where the tree counts it.
    pub fn deepest_prefix<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        &key[..self.prefix_bytes + self.names(key).map(<[u8]>::len).sum::<usize>()]
    }
}

/// A prefix, with the largest entries below it.
#[derive(Debug, Default)]
pub struct Node {
    /// What follows the parent's prefix.
    pub name: Vec<u8>,
    /// Whether the name was too long to keep in full.
    pub is_name_cut: bool,
    /// The sum of all keys with this prefix.
    pub usage: Usage,
    /// The largest first.
    pub children: Vec<Node>,
    /// The number of children that were not kept.
    pub others: u64,
    /// The sum of those children.
    pub others_usage: Usage,
}

impl Node {
    fn descendants(&self, visit: &mut impl FnMut(&Self)) {
        for child in &self.children {
            visit(child);
            child.descendants(visit);
        }
    }

    /// Moves the smallest child to `others`. Returns the number of nodes that this frees.
    fn drop_smallest(&mut self) -> usize {
        let Some(child) = self.children.pop() else { return 0 };
        self.others += 1;
        self.others_usage += child.usage;
        let mut freed = 1;
        child.descendants(&mut |_| freed += 1);
        freed
    }

    /// Drops all descendants up to this weight. Returns their number.
    fn prune(&mut self, weight: u64) -> usize {
        let mut freed = 0;
        while self.children.last().is_some_and(|child| child.usage.weight() <= weight) {
            freed += self.drop_smallest();
        }
        self.children.shrink_to_fit();
        freed + self.children.iter_mut().map(|child| child.prune(weight)).sum::<usize>()
    }
}

/// Builds [`Node`]s from keys in ascending order.
pub struct Tree {
    shape: Shape,
    root: Node,
    /// The levels of the last key, which are not complete yet.
    open: Vec<Node>,
    /// The number of complete nodes that are kept.
    kept: usize,
    /// Nodes up to this weight were dropped to stay below [`NODES_MAX`].
    pruned_weight: u64,
}

impl Tree {
    /// An empty tree.
    pub fn new(shape: Shape) -> Self {
        Self { shape, root: Node::default(), open: Vec::new(), kept: 0, pruned_weight: 0 }
    }

    /// Counts a key. Its deepest prefix must not be below that of the previous key.
    pub fn add(&mut self, key: &[u8], usage: Usage) {
        let names = self.shape.names(key).zip(&self.open);
        let shared = names.take_while(|(name, node)| node.name == *name).count();
        self.close(shared);
        let new = self.shape.names(key).skip(shared);
        self.open.extend(new.map(|name| Node { name: name.into(), ..Node::default() }));
        self.open.iter_mut().chain([&mut self.root]).for_each(|node| node.usage += usage);
    }

    /// Completes the open nodes below this number of levels.
    fn close(&mut self, levels: usize) {
        while self.open.len() > levels {
            let Some(mut node) = self.open.pop() else { return };
            if node.name.len() > NAME_BYTES_MAX {
                (node.name, node.is_name_cut) = (node.name[..NAME_BYTES_MAX].to_vec(), true);
            }
            let parent = self.open.last_mut().unwrap_or(&mut self.root);
            let weight = node.usage.weight();
            let rank = parent.children.partition_point(|other| other.usage.weight() >= weight);
            parent.children.insert(rank, node);
            self.kept += 1;
            if parent.children.len() > self.shape.top || weight <= self.pruned_weight {
                self.kept -= parent.drop_smallest();
            }
        }
        if self.kept > NODES_MAX {
            self.drop_smaller_half();
        }
    }

    fn drop_smaller_half(&mut self) {
        let mut weights = Vec::with_capacity(self.kept);
        for node in self.open.iter().chain([&self.root]) {
            node.descendants(&mut |node| weights.push(node.usage.weight()));
        }
        self.pruned_weight = *weights.select_nth_unstable(self.kept / 2).1;
        for node in self.open.iter_mut().chain([&mut self.root]) {
            self.kept -= node.prune(self.pruned_weight);
        }
    }

    /// Returns the root.
    pub fn finish(mut self) -> Node {
        self.close(0);
        self.root
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: u64 = 200_000;

    /// Returns the tree, and the highest number of nodes that it retained.
    fn build(depth: usize, key: impl Fn(u64) -> String) -> (Node, usize) {
        let mut tree = Tree::new(Shape { prefix_bytes: 0, separator: "/".into(), depth, top: 10 });
        let mut peak = 0;
        for n in 0..KEYS {
            let bytes = if n == 123_456 { 1 << 30 } else { 1 + n * 7919 % 1000 };
            tree.add(key(n).as_bytes(), Usage { keys: 1, bytes, ..Usage::default() });
            peak = peak.max(tree.kept + tree.open.len());
            if n % 10_000 == 0 {
                let mut counted = 0;
                for node in tree.open.iter().chain([&tree.root]) {
                    node.descendants(&mut |_| counted += 1);
                }
                assert_eq!(counted, tree.kept);
            }
        }
        (tree.finish(), peak)
    }

    /// The path of the largest children. Checks that the entries of each level add up.
    fn largest(node: &Node) -> String {
        let Some(first) = node.children.first() else { return String::new() };
        let shown: u64 = node.children.iter().map(|child| child.usage.keys).sum();
        assert_eq!(shown + node.others_usage.keys, node.usage.keys);
        String::from_utf8_lossy(&first.name).into_owned() + &largest(first)
    }

    #[test]
    fn the_retained_nodes_are_bounded_whatever_the_shape_of_the_keys() {
        let check = |depth, nodes_max, key: fn(u64) -> String| {
            let (root, peak) = build(depth, key);
            assert!(peak <= nodes_max, "{peak} nodes for keys such as {}", key(0));
            assert_eq!((root.usage.keys, largest(&root)), (KEYS, key(123_456)));
        };
        check(2, 11, |n| format!("{n:06}"));
        check(2, 12, |n| format!("/siblings/{n:06}"));
        check(2, 22, |n| format!("{n:06}/child"));
        check(32, NODES_MAX + 6, |n| format!("{n:06}").chars().flat_map(|c| [c, '/']).collect());
    }

    #[test]
    fn a_long_name_is_cut() {
        let shape = Shape { prefix_bytes: 0, separator: "/".into(), depth: 1, top: 10 };
        let mut tree = Tree::new(shape);
        tree.add(&[b'k'; 100_000], Usage { keys: 1, bytes: 100_000, ..Usage::default() });
        let child = &tree.finish().children[0];
        assert!(child.is_name_cut && child.name.capacity() == NAME_BYTES_MAX);
    }
}
