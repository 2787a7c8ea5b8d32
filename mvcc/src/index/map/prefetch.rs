//! Loads the paths to several keys of a [`Map`] into the CPU cache.
//!
//! One search in a large map waits for about six cache misses, each of which depends on the one
//! before. Searches that descend together, one level at a time, wait for theirs in parallel.

use std::sync::Arc;

use revd_disk::internal::{prefetch_line, prefetch_lines};

use super::super::weight::Weighted;
use super::{Map, Node};

/// The leaves of this many keys fit in the CPU's first cache.
pub const PREFETCH_KEYS: usize = 16;

/// A smaller map is in the cache anyway.
const ENTRIES_MIN: u64 = 10_000;

impl<E: Weighted> Map<E> {
    /// Prepares lookups or changes of the first [`PREFETCH_KEYS`] of `keys`.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.weight.live + self.weight.deleted < ENTRIES_MIN {
            return;
        }
        let mut searches = [(&[][..], &self.root); PREFETCH_KEYS];
        let count = searches.iter_mut().zip(keys).map(|(search, key)| search.0 = key).count();
        let searches = &mut searches[..count];
        while count > 1 && matches!(**searches[0].1, Node::Inner(_)) {
            for (key, node) in searches.iter_mut() {
                let Node::Inner(inner) = &***node else { return };
                *node = &inner.children[inner.separators.not_above(key)].node;
                prefetch_line(*node);
            }
            searches.iter().for_each(|(_, node)| prefetch_lines(&***node));
            for (_, node) in searches.iter() {
                // A change starts with the reference count, which precedes the node.
                std::hint::black_box(Arc::strong_count(node));
                match &***node {
                    Node::Inner(inner) => inner.separators.prefetch_prefix(),
                    Node::Leaf(leaf) => {
                        leaf.keys.prefetch_prefix();
                        leaf.keys.prefetch_bounds();
                    }
                }
            }
        }
        for (key, node) in searches {
            let Node::Leaf(leaf) = &***node else { return };
            // An insertion moves all later keys and entries.
            let found = leaf.keys.candidates(key);
            let end = if found.is_empty() { leaf.entries.len() } else { found.end };
            leaf.prefetch(found.start..end);
        }
    }
}
