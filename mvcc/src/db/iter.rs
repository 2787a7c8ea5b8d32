//! A lazy iterator over a range of keys, from both ends.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::iter::FusedIterator;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::error::{Error, Result};
use super::snapshot::Snapshot;
use super::transaction::{Writes, next_version};
use crate::{Interval, KeyValue, Store};

/// An iterator reads one key first, and then twice as many each time, up to these limits.
const CHUNK_KEYS_MAX: usize = 128;
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// The keys of a range, in ascending order, as they were when the iterator was created. `rev()` is
/// as fast. After an error it ends.
///
/// Like a [`Snapshot`], it keeps the store from reusing disk space until it is dropped.
#[must_use = "an iterator reads nothing until it is consumed"]
pub struct Iter<'a> {
    source: Source<'a>,
    /// The keys that were not read yet: from the first bound on, and below the second one.
    unread: Option<(Bytes, Option<Bytes>)>,
    /// What was read at each end, in the order in which that end returns it.
    read: [VecDeque<KeyValue>; 2],
    chunk_keys: usize,
}

pub(super) enum Source<'a> {
    Snapshot(Snapshot),
    /// The latest state, and a transaction's own writes.
    Transaction(&'a Store, &'a Path, Arc<Writes>),
}

impl<'a> Iter<'a> {
    pub(super) fn new(source: Source<'a>, keys: &Interval) -> Self {
        let end = if keys.is_single() { Some(after(keys.start())) } else { keys.end().cloned() };
        let unread = (!keys.is_empty()).then(|| (keys.start().clone(), end));
        Self { source, unread, read: Default::default(), chunk_keys: 1 }
    }

    fn step(&mut self, is_reverse: bool) -> Option<Result<KeyValue>> {
        let near = usize::from(is_reverse);
        while self.read[near].is_empty()
            && let Some((start, end)) = self.unread.take()
        {
            if let Err(error) = self.read_chunk(start, end, is_reverse) {
                self.read = Default::default();
                return Some(Err(error));
            }
        }
        self.read[near].pop_front().or_else(|| self.read[1 - near].pop_back()).map(Ok)
    }

    fn read_chunk(&mut self, start: Bytes, end: Option<Bytes>, is_reverse: bool) -> Result<()> {
        let (context, at, path) = match &self.source {
            Source::Snapshot(it) => (it.context(), it.revision(), it.path()),
            Source::Transaction(store, path, _) => {
                (store.read_context(), store.revision().0, *path)
            }
        };
        let (chunk, mut bytes) = (&mut self.read[usize::from(is_reverse)], 0);
        let is_complete = context.visit_values(&start, end.as_deref(), at, is_reverse, &mut |kv| {
            bytes += kv.value.len();
            chunk.push_back(kv.to_owned());
            chunk.len() < self.chunk_keys && bytes < CHUNK_BYTES_MAX
        });
        let is_complete = is_complete.map_err(|fatal| Error::of_store(fatal, path))?;
        self.chunk_keys = CHUNK_KEYS_MAX.min(2 * self.chunk_keys);
        let covered;
        (covered, self.unread) = match chunk.back().filter(|_| !is_complete).map(|kv| &kv.key) {
            None => ((start, end), None),
            Some(last) if is_reverse => ((last.clone(), end), Some((start, Some(last.clone())))),
            Some(last) => ((start, Some(after(last))), Some((after(last), end))),
        };
        if let Source::Transaction(store, _, writes) = &self.source {
            overlay(chunk, store, writes, covered, is_reverse);
        }
        Ok(())
    }
}

/// Applies the writes in the range that `chunk` covers.
fn overlay(
    chunk: &mut VecDeque<KeyValue>,
    store: &Store,
    writes: &Writes,
    (start, end): (Bytes, Option<Bytes>),
    is_reverse: bool,
) {
    let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
    let mut merged: BTreeMap<_, _> = chunk.drain(..).map(|kv| (kv.key.clone(), Some(kv))).collect();
    for (key, put) in writes.range(range) {
        merged.insert(key.clone(), put.as_ref().map(|put| next_version(store, key, put)));
    }
    let merged = merged.into_values().flatten();
    if is_reverse { chunk.extend(merged.rev()) } else { chunk.extend(merged) }
}

/// The first key after `key`.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl Iterator for Iter<'_> {
    type Item = Result<KeyValue>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(false)
    }

    fn last(mut self) -> Option<Self::Item> {
        self.next_back()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(true)
    }
}

impl FusedIterator for Iter<'_> {}

impl fmt::Debug for Iter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Iter").field("unread", &self.unread).finish_non_exhaustive()
    }
}
