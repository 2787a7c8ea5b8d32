//! A copy-on-write collection of v2 nodes, sorted by path.
//!
//! The nodes are stored in chunks of bounded length. A change copies one chunk and the chunk list
//! if a reader still shares them. Readers can therefore keep a snapshot for as long as they like
//! without blocking writes.

use std::sync::Arc;

use super::{Node, Path};

/// A chunk that grows beyond this is split in two.
const CHUNK_NODES_MAX: usize = 512;

/// The nodes, which always include the root.
#[derive(Clone, Debug)]
pub(super) struct Nodes {
    /// No chunk is empty.
    chunks: Vec<Arc<Vec<Arc<Node>>>>,
}

/// A position between two nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cursor {
    chunk: usize,
    at: usize,
}

impl Default for Nodes {
    fn default() -> Self {
        let root = Node { is_dir: true, ..Node::default() };
        Self { chunks: vec![Arc::new(vec![Arc::new(root)])] }
    }
}

impl Nodes {
    /// The position after all nodes for which `is_before` is true. Those nodes must sort first.
    fn cursor(&self, is_before: impl Fn(&Path) -> bool) -> Cursor {
        let ends_before =
            |chunk: &Arc<Vec<Arc<Node>>>| chunk.last().is_some_and(|last| is_before(&last.path));
        let chunk = self.chunks.partition_point(ends_before);
        let nodes = self.chunks.get(chunk);
        let at = nodes.map_or(0, |nodes| nodes.partition_point(|node| is_before(&node.path)));
        Cursor { chunk, at }
    }

    /// The position directly after a path.
    pub(super) fn after(&self, path: &Path) -> Cursor {
        self.cursor(|other| other <= path)
    }

    /// The position after a path and all its descendants.
    pub(super) fn after_subtree(&self, path: &Path) -> Cursor {
        self.cursor(|other| other <= path || other.is_below(path))
    }

    /// The node at a cursor, and the cursor after that node.
    pub(super) fn next(&self, cursor: Cursor) -> Option<(&Arc<Node>, Cursor)> {
        let Cursor { chunk, at } = cursor;
        match self.chunks.get(chunk)?.get(at) {
            Some(node) => Some((node, Cursor { chunk, at: at + 1 })),
            None => {
                let node = self.chunks.get(chunk + 1)?.first()?;
                Some((node, Cursor { chunk: chunk + 1, at: 1 }))
            }
        }
    }

    pub(super) fn get(&self, path: &Path) -> Option<&Arc<Node>> {
        let Cursor { chunk, at } = self.cursor(|other| other < path);
        self.chunks.get(chunk)?.get(at).filter(|node| node.path == *path)
    }

    /// All descendants of a directory.
    pub(super) fn below(&self, path: &Path) -> impl Iterator<Item = &Arc<Node>> {
        let mut cursor = self.after(path);
        std::iter::from_fn(move || {
            let (node, next) = self.next(cursor)?;
            cursor = next;
            node.path.is_below(path).then_some(node)
        })
    }

    /// Inserts a node, replacing any node with the same path.
    pub(super) fn put(&mut self, node: Arc<Node>) {
        let Cursor { chunk, at } = self.cursor(|other| *other < node.path);
        // A node that sorts after all others is appended to the last chunk.
        let chunk = chunk.min(self.chunks.len() - 1);
        let nodes = Arc::make_mut(&mut self.chunks[chunk]);
        let at =
            if nodes.last().is_some_and(|last| last.path < node.path) { nodes.len() } else { at };
        match nodes.get_mut(at).filter(|there| there.path == node.path) {
            Some(there) => *there = node,
            None => nodes.insert(at, node),
        }
        if nodes.len() > CHUNK_NODES_MAX {
            let rest = nodes.split_off(CHUNK_NODES_MAX / 2);
            self.chunks.insert(chunk + 1, Arc::new(rest));
        }
    }

    /// Removes the node at a path, if there is one.
    pub(super) fn remove(&mut self, path: &Path) {
        assert!(!path.is_root(), "the root cannot be removed");
        let Cursor { chunk, at } = self.cursor(|other| other < path);
        let found = self.chunks.get_mut(chunk);
        let is_there =
            |nodes: &&mut Arc<Vec<Arc<Node>>>| nodes.get(at).is_some_and(|node| node.path == *path);
        let Some(nodes) = found.filter(is_there) else { return };
        let nodes = Arc::make_mut(nodes);
        nodes.remove(at);
        if nodes.is_empty() {
            self.chunks.remove(chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn node(path: &Path) -> Arc<Node> {
        Arc::new(Node::directory(path.clone(), 1))
    }

    #[test]
    fn nodes_stay_sorted_and_clones_are_unaffected_by_changes() {
        let (mut nodes, mut model) = (Nodes::default(), BTreeSet::from([Path::default()]));
        let mut copies = Vec::new();
        for step in 0..6_000_u32 {
            // Pseudo-random order, in which paths repeat.
            let number = step.wrapping_mul(2_654_435_761) % 2_000;
            let path = Path::read(format!("/{}/{}", number % 40, number).as_bytes());
            if step % 3 == 2 || step > 4_000 {
                nodes.remove(&path);
                model.remove(&path);
            } else {
                nodes.put(node(&path));
                model.insert(path.clone());
            }
            assert_eq!(nodes.get(&path).is_some(), model.contains(&path), "{path:?}");
            if step % 500 == 0 {
                copies.push((nodes.clone(), model.clone()));
            }
        }
        for (nodes, model) in copies.into_iter().chain([(nodes, model)]) {
            let root = Path::default();
            let found = nodes.below(&root).map(|node| &node.path);
            assert!(found.eq(model.iter().skip(1)), "all nodes but the root, in order");
            let directory = Path::read(b"/7");
            let expected = model.iter().filter(|path| path.is_below(&directory));
            assert!(nodes.below(&directory).map(|node| &node.path).eq(expected));
            let after = nodes.next(nodes.after_subtree(&directory)).map(|(node, _)| &node.path);
            let expected =
                model.iter().find(|path| **path > directory && !path.is_below(&directory));
            assert_eq!(after, expected);
        }
    }
}
