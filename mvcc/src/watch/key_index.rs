//! An index from keys to their watchers: a map for single keys, and an interval tree for ranges.
//!
//! The map is a `BTreeMap`, because clients choose the keys. This crate is deterministic and cannot
//! seed a hash function randomly, so clients could force collisions in a hash map.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::interval_tree::IntervalTree;
use super::slots::{Serial, Slots};
use super::topic::Span;

/// A collection of values, each registered for a span of keys.
#[derive(Debug)]
pub(super) struct KeyIndex<T> {
    exact: BTreeMap<Bytes, Slots<T>>,
    ranges: IntervalTree<T>,
    len: usize,
}

impl<T: Serial> KeyIndex<T> {
    pub(super) fn new() -> Self {
        KeyIndex { exact: BTreeMap::new(), ranges: IntervalTree::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Calls `visit` with every value whose span contains `key`, in no particular order.
    pub(super) fn visit<'a>(&'a self, key: &[u8], visit: &mut dyn FnMut(&'a T)) {
        if let Some(values) = self.exact.get(key) {
            values.iter().for_each(&mut *visit);
        }
        self.ranges.visit_containing(key, visit);
    }

    pub(super) fn insert(&mut self, span: &Span, value: T) {
        self.len += 1;
        match span {
            Span::Key(key) => self.exact.entry(key.clone()).or_default().insert(value),
            Span::Range(start, end) => self.ranges.insert(start.clone(), end.clone(), value),
        }
    }

    /// Removes the value of `span` with this serial number.
    pub(super) fn remove(&mut self, span: &Span, serial: u64) {
        self.len -= 1;
        match span {
            Span::Range(start, end) => self.ranges.remove(start, end, serial),
            Span::Key(key) => {
                let values = self.exact.get_mut(key).expect("the watcher's key is in the index");
                values.remove(serial);
                if values.is_empty() {
                    self.exact.remove(key);
                }
            }
        }
    }
}
