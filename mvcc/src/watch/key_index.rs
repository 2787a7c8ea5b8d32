//! Finds the watchers of a key. Single keys are in a map, ranges are in an interval tree.
//!
//! The map is a `BTreeMap`, because clients choose the keys. With a hash map they could choose keys
//! that collide, since this crate allows no hash with a random seed.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::interval_tree::{End, IntervalTree};
use super::slots::{Serial, Slots};
use crate::interval::Interval;

/// The keys that a watcher watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Span {
    /// One key.
    Key(Bytes),
    /// All keys from the start up to the end, which is excluded.
    Range(Bytes, End),
}

impl Span {
    /// Reads the `key` and `range_end` of a request. `None` if the range can contain no key (5.12).
    ///
    /// An empty key means the one-byte key `\0` (5.9). The end has the same meaning as in other
    /// requests (5.10).
    pub(super) fn new(key: Bytes, range_end: &Bytes) -> Option<Span> {
        let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
        let interval = Interval::new(&key, range_end);
        if interval.is_empty() {
            None
        } else if interval.is_single() {
            Some(Span::Key(key))
        } else {
            let end = interval.end().map_or(End::Unbounded, |end| End::Before(end.clone()));
            Some(Span::Range(key, end))
        }
    }

    /// Whether one of the keys, which are in ascending order, is in this span.
    pub(super) fn contains_any(&self, sorted: &[&Bytes]) -> bool {
        let (Span::Key(start) | Span::Range(start, _)) = self;
        sorted.get(sorted.partition_point(|key| *key < start)).is_some_and(|first| match self {
            Span::Key(key) => *first == key,
            Span::Range(_, End::Before(end)) => *first < end,
            Span::Range(_, End::Unbounded) => true,
        })
    }
}

/// A collection of values, each with the keys that it wants.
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

    /// Calls `visit` with every value that wants `key`, in no particular order.
    pub(super) fn visit<'a>(&'a self, key: &[u8], visit: &mut dyn FnMut(&'a T)) {
        if let Some(values) = self.exact.get(key) {
            values.iter().for_each(&mut *visit);
        }
        self.ranges.stab(key, visit);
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
                let values = self.exact.get_mut(key).expect("a watcher is filed under its key");
                values.remove(serial);
                if values.is_empty() {
                    self.exact.remove(key);
                }
            }
        }
    }
}
