//! Writes that are collected without the store, and applied together.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use super::error::{Error, Result};
use super::transaction::{self, Transaction};
use super::writer::{Writer, check};
use crate::index::leading;
use crate::store::KeyWrite;
use crate::{Interval, LeaseId};

/// Puts and deletions for [`Db::write`](super::Db::write), which applies them atomically. The last
/// write of each key counts. Unlike a transaction, a batch holds up no other write while you fill
/// it.
#[derive(Clone, Default)]
#[must_use = "nothing is written until the batch is passed to `Db::write`"]
pub struct WriteBatch {
    bytes: Vec<u8>,
    /// Each key in `bytes`, and the end of the value that follows it.
    writes: Vec<(Range<usize>, Option<usize>)>,
    /// The leases of some of the `writes`, by position.
    leases: BTreeMap<usize, LeaseId>,
    /// Each deleted range, and the number of `writes` before it.
    ranges: Vec<(usize, Interval)>,
}

/// A batch as the writer needs it.
pub(super) enum Writes {
    /// The last write of each key, in the order of the keys.
    Sorted(Vec<KeyWrite>),
    /// Ranges and leases depend on the state, so the batch runs as a transaction.
    InOrder(WriteBatch),
}

impl Writes {
    /// Returns the store's revision.
    pub(super) fn apply(self, writer: &mut Writer) -> Result<i64> {
        match self {
            Self::Sorted(mut writes) => writer.write_all(&mut writes),
            Self::InOrder(batch) => {
                transaction::run(writer, |txn| batch.replay(txn))?
                    .map_err(|it| Error::of_panic(&*it))??;
                Ok(writer.store.revision().0)
            }
        }
    }
}

impl WriteBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key. It no longer has a lease.
    #[doc(alias("insert"))]
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let write = (self.push(key.as_ref()), Some(self.push(value.as_ref()).end));
        self.writes.push(write);
    }

    /// Sets a key, and attaches it to a lease.
    pub fn put_with_lease(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: LeaseId,
    ) {
        self.leases.insert(self.writes.len(), lease);
        self.put(key, value);
    }

    /// Deletes a key, if it exists.
    #[doc(alias("remove"))]
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        let write = (self.push(key.as_ref()), None);
        self.writes.push(write);
    }

    /// Deletes a range of keys, including those that this batch has set so far.
    pub fn delete_range(&mut self, keys: impl Into<Interval>) {
        self.ranges.push((self.writes.len(), keys.into()));
    }

    /// As [`WriteBatch::delete_range`], for the keys that start with `prefix`.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) {
        self.delete_range(Interval::prefix(super::copy(prefix)));
    }

    /// Removes all writes from the batch.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The number of puts and deletions.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.writes.len() + self.ranges.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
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

    fn replay(&self, txn: &mut Transaction<'_>) -> Result<()> {
        let mut ranges = self.ranges.iter().peekable();
        for at in 0..=self.writes.len() {
            while let Some((_, keys)) = ranges.next_if(|(position, _)| *position == at) {
                txn.delete_range(keys.clone())?;
            }
            let lease = self.leases.get(&at).copied().unwrap_or_default();
            match self.writes.get(at).cloned() {
                Some((key, Some(end))) => {
                    txn.put_with_lease(&self.bytes[key.clone()], &self.bytes[key.end..end], lease)?;
                }
                Some((key, None)) => _ = txn.delete(&self.bytes[key])?,
                None => {}
            }
        }
        Ok(())
    }

    pub(super) fn into_writes(self) -> Result<Writes> {
        if !(self.ranges.is_empty() && self.leases.is_empty()) {
            return Ok(Writes::InOrder(self));
        }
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
        order.into_iter().map(write).collect::<Result<_>>().map(Writes::Sorted)
    }
}

impl fmt::Debug for WriteBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBatch").field("len", &self.len()).finish_non_exhaustive()
    }
}
