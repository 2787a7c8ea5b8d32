//! A lazy iterator over a range of keys, from both ends.

use std::collections::VecDeque;
use std::fmt;
use std::iter::FusedIterator;
use std::marker::PhantomData;

use bytes::{Buf, Bytes};

use super::error::{Error, Result};
use super::overlay::Overlay;
use super::scope::{Span, after};
use super::snapshot::Snapshot;
use crate::index::{KeyIndex, RecordPos};
use crate::{KeyValue, KeyValueRef};

/// An iterator reads one key first, then this many, and then as many as it has read so far, up
/// to the limits. So a page costs at most about twice its keys.
const CHUNK_KEYS_MIN: usize = 12;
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
    base: Snapshot,
    /// A transaction's own writes.
    overlay: Option<Overlay>,
    transaction: PhantomData<&'a ()>,
    has_values: bool,
    /// The keys that were not read yet, in order.
    unread: VecDeque<Span>,
    /// What was read at each end, in the order in which that end returns it.
    read: [VecDeque<KeyValue>; 2],
    chunk_keys: usize,
    read_keys: usize,
    /// Whether it returns the keys as they are stored.
    is_raw: bool,
}

/// The keys of an [`Iter`] without their values. They are in memory, so it cannot fail. `count`
/// takes logarithmic time, plus time for the changes since its revision.
#[derive(Debug)]
#[must_use = "an iterator reads nothing until it is consumed"]
pub struct Keys<'a>(Iter<'a>);

impl<'a> Iter<'a> {
    pub(super) fn new(base: Snapshot, unread: VecDeque<Span>) -> Self {
        let overlay = base.writes.as_ref().and_then(|writes| writes.lock().overlay(&base.state));
        Self {
            base,
            overlay,
            transaction: PhantomData,
            has_values: true,
            unread,
            read: Default::default(),
            chunk_keys: 1,
            read_keys: 0,
            is_raw: false,
        }
    }

    /// Returns only the keys, and reads nothing from the disk.
    pub fn keys(self) -> Keys<'a> {
        Keys(Self { has_values: false, ..self })
    }

    pub(super) fn stored_keys(self) -> Keys<'a> {
        Self { is_raw: true, ..self }.keys()
    }

    /// The keys, and the revision at which to read them.
    fn index(&self) -> (&KeyIndex, u64) {
        let at = self.base.revision() as u64;
        self.overlay.as_ref().map_or((&self.base.state.keys, at), |it| (&it.keys, at + 1))
    }

    fn step(&mut self, is_reverse: bool) -> Option<Result<KeyValue>> {
        let near = usize::from(is_reverse);
        while self.read[near].is_empty()
            && let Some((start, end)) =
                if is_reverse { self.unread.pop_back() } else { self.unread.pop_front() }
        {
            if let Err(error) = self.read_chunk(start, end, is_reverse) {
                (self.read, self.unread) = Default::default();
                return Some(Err(error));
            }
        }
        let mut kv = self.read[near].pop_front().or_else(|| self.read[1 - near].pop_back())?;
        kv.key.advance(if self.is_raw { 0 } else { self.base.scope.added_len(&kv.key) });
        Some(Ok(kv))
    }

    fn read_chunk(&mut self, start: Bytes, end: Option<Bytes>, is_reverse: bool) -> Result<()> {
        let mut chunk = std::mem::take(&mut self.read[usize::from(is_reverse)]);
        let ((keys, at), mut wanted) = (self.index(), Vec::with_capacity(self.chunk_keys));
        let has_all = keys.visit((&start, end.as_deref()), is_reverse, at, &mut |key, entry| {
            wanted.extend(entry.visible_at(at).map(|version| (key, version.pos)));
            wanted.len() < self.chunk_keys
        });
        self.load(&wanted, &mut chunk)?;
        let is_complete = has_all && chunk.len() == wanted.len();
        self.read_keys += chunk.len();
        self.chunk_keys = self.read_keys.min(2 * chunk.len()).clamp(CHUNK_KEYS_MIN, CHUNK_KEYS_MAX);
        match chunk.back().filter(|_| !is_complete) {
            Some(last) if is_reverse => self.unread.push_back((start, Some(last.key.clone()))),
            Some(last) => self.unread.push_front((after(&last.key), end)),
            None => {}
        }
        self.read[usize::from(is_reverse)] = chunk;
        Ok(())
    }

    /// Loads some of the first records, and at least one.
    fn load(&self, wanted: &[(&[u8], RecordPos)], chunk: &mut VecDeque<KeyValue>) -> Result<()> {
        let is_stored = |it: &&(_, RecordPos)| it.1.main <= self.base.revision() as u64;
        let stored = &wanted[..wanted.iter().take_while(is_stored).count()];
        if !self.has_values {
            let keys = wanted.iter().map(|(key, _)| KeyValueRef { key, ..KeyValueRef::default() });
            chunk.extend(to_owned(&Vec::from_iter(keys)));
        } else if let (Some(overlay), []) = (&self.overlay, stored) {
            chunk.extend(wanted.iter().take_while(|it| !is_stored(it)).map(|it| overlay.get(it.1)));
        } else {
            let context = self.base.context();
            let loaded = context.records.load_all(stored, CHUNK_BYTES_MAX);
            chunk.extend(to_owned(&loaded.map_err(|it| Error::of_store(it, self.base.path()))?));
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

impl Iterator for Keys<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        Some(self.0.next()?.expect("keys need no I/O").key)
    }

    fn last(mut self) -> Option<Bytes> {
        self.next_back()
    }

    fn count(self) -> usize {
        let ((keys, at), Iter { unread, read, .. }) = (self.0.index(), &self.0);
        let count = |(start, end): &Span| {
            let count = keys.count((start, end.as_deref()), at, crate::WorkLimit::NONE);
            count.expect("it has no limit") as usize
        };
        unread.iter().map(count).sum::<usize>() + read[0].len() + read[1].len()
    }
}

impl DoubleEndedIterator for Keys<'_> {
    fn next_back(&mut self) -> Option<Bytes> {
        Some(self.0.next_back()?.expect("keys need no I/O").key)
    }
}

impl FusedIterator for Keys<'_> {}
