//! Writes that are collected without the store, and applied together.

use std::cmp::Reverse;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use super::error::Result;
use super::writer::check;
use crate::LeaseId;
use crate::index::leading;
use crate::store::KeyWrite;

/// Puts and deletions for [`Db::write`](super::Db::write), which applies them atomically. The last
/// write of each key counts. Unlike a transaction, a batch holds up no other write while you fill
/// it.
#[derive(Clone, Default)]
#[must_use = "nothing is written until the batch is passed to `Db::write`"]
pub struct WriteBatch {
    bytes: Vec<u8>,
    /// Each key in `bytes`, and the end of the value that follows it.
    writes: Vec<(Range<usize>, Option<usize>)>,
}

impl WriteBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key. It no longer has a lease.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let write = (self.push(key.as_ref()), Some(self.push(value.as_ref()).end));
        self.writes.push(write);
    }

    /// Deletes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        let write = (self.push(key.as_ref()), None);
        self.writes.push(write);
    }

    /// The number of puts and deletions.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.writes.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The total size of the keys and values.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn push(&mut self, bytes: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() - bytes.len()..self.bytes.len()
    }

    /// The last write of each key, in the order of the keys.
    pub(super) fn into_writes(self) -> Result<Vec<KeyWrite>> {
        let bytes = Bytes::from(self.bytes);
        let key = |at: usize| &bytes[self.writes[at].0.clone()];
        let mut order = Vec::from_iter((0..self.writes.len()).map(|at| (leading(key(at)), at)));
        order.sort_unstable();
        for alike in order.chunk_by_mut(|a, b| a.0 == b.0) {
            alike.sort_unstable_by_key(|(_, at)| (key(*at), Reverse(*at)));
        }
        order.dedup_by(|a, b| a.0 == b.0 && key(a.1) == key(b.1));
        let write = |(_, at): (u64, usize)| {
            let (key, end) = self.writes[at].clone();
            check(&bytes[key.clone()], &bytes[key.end..end.unwrap_or(key.end)])?;
            Ok((bytes.slice(key.clone()), end.map(|end| (bytes.slice(key.end..end), LeaseId(0)))))
        };
        order.into_iter().map(write).collect()
    }
}

impl fmt::Debug for WriteBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBatch").field("len", &self.len()).finish_non_exhaustive()
    }
}
