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
use crate::{Interval, KeyValue, KeyValueRef, Store};

/// An iterator reads one key first, and then this multiple each time, up to the limits.
const CHUNK_GROWTH: usize = 10;
const CHUNK_KEYS_MAX: usize = 128;
const CHUNK_BYTES_MAX: usize = 32 << 10;

/// The keys of a range, in ascending order, as they were when the iterator was created. `rev()` is
/// as fast. After an error it ends.
///
/// Like a [`Snapshot`], it keeps the disk space of its own state until it is dropped.
///
/// Up to 128 consecutive keys share one allocation, and so do their values, up to about 32 KiB.
/// Copy them if you keep only a few for long.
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
        let (bounds, mut wanted) =
            ((&start[..], end.as_deref()), Vec::with_capacity(self.chunk_keys));
        let has_all = context.keys.visit(bounds, is_reverse, at as u64, &mut |key, entry| {
            wanted.extend(entry.visible_at(at as u64).map(|version| (key, version.pos)));
            wanted.len() < self.chunk_keys
        });
        let loaded = context.records.load_all(&wanted, CHUNK_BYTES_MAX);
        let loaded = loaded.map_err(|fatal| Error::of_store(fatal, path))?;
        let is_complete = has_all && loaded.len() == wanted.len();
        self.chunk_keys = (CHUNK_GROWTH * loaded.len()).clamp(1, CHUNK_KEYS_MAX);
        let chunk = &mut self.read[usize::from(is_reverse)];
        chunk.extend(to_owned(&loaded));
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

/// Keys and values get separate buffers, so that a caller who keeps the keys frees the values.
fn to_owned(loaded: &[KeyValueRef<'_>]) -> impl Iterator<Item = KeyValue> {
    let join = |part: for<'k> fn(&KeyValueRef<'k>) -> &'k [u8]| {
        let mut all = Vec::with_capacity(loaded.iter().map(|kv| part(kv).len()).sum());
        loaded.iter().for_each(|kv| all.extend_from_slice(part(kv)));
        Bytes::from(all)
    };
    let (mut keys, mut values) = (join(|kv| kv.key), join(|kv| kv.value));
    loaded.iter().map(move |kv| {
        let KeyValueRef { key, create_revision, mod_revision, version, value, lease } = *kv;
        let (key, value) = (keys.split_to(key.len()), values.split_to(value.len()));
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    })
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
