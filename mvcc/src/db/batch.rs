//! Writes that are collected without the store, and applied together.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::error::Result;
use super::scope::{Layout, MARK, Scope, split_new};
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
    /// Each key in `bytes`, as a new store has it, and the end of the value that follows it.
    writes: Vec<(Range<usize>, Option<usize>)>,
    /// The leases of some of the `writes`, by position.
    leases: BTreeMap<usize, LeaseId>,
    /// Each deleted range, with the number of `writes` before it and its table.
    ranges: Vec<(usize, Option<Arc<str>>, Interval)>,
}

/// A batch as the writer needs it.
pub(super) enum Writes {
    /// The last write of each key, in the order of the keys.
    Sorted(Vec<KeyWrite>),
    /// Ranges depend on the state, so the batch runs as a transaction.
    InOrder(Box<(WriteBatch, Scope)>),
}

impl Writes {
    /// Returns the store's revision.
    pub(super) fn apply(self, writer: &mut Writer) -> Result<i64> {
        match self {
            Self::Sorted(mut writes) => writer.write_all(&mut writes),
            Self::InOrder(batch) => {
                transaction::run_contained(writer, &batch.1, |txn| batch.0.replay(txn))??;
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
        self.put_with_lease(key, value, LeaseId(0));
    }

    /// Sets a key, and attaches it to a lease.
    pub fn put_with_lease(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) {
        self.add(None, key.as_ref(), Some((value.as_ref(), lease.into())));
    }

    /// Deletes a key, if it exists.
    #[doc(alias("remove"))]
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.add(None, key.as_ref(), None);
    }

    /// Deletes a range of keys, including those that this batch has set so far.
    pub fn delete_range(&mut self, keys: impl Into<Interval>) {
        self.add_range(None, keys.into());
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

    pub(super) fn add(&mut self, table: Option<&str>, key: &[u8], put: Option<(&[u8], LeaseId)>) {
        match table.filter(|_| !key.is_empty()) {
            Some(name) => self.push(&[&[MARK], name.as_bytes(), &[MARK], key], put),
            None => self.push(&[&Layout::NEW.plain_key(key)], put),
        }
    }

    pub(super) fn add_range(&mut self, table: Option<Arc<str>>, keys: Interval) {
        self.ranges.push((self.writes.len(), table, keys));
    }

    fn push(&mut self, key_parts: &[&[u8]], put: Option<(&[u8], LeaseId)>) {
        let start = self.bytes.len();
        key_parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        let key = start..self.bytes.len();
        if let Some((value, lease)) = put {
            self.bytes.extend_from_slice(value);
            self.leases.extend((lease != LeaseId(0)).then_some((self.writes.len(), lease)));
        }
        self.writes.push((key, put.map(|_| self.bytes.len())));
    }

    /// The key at a position, and its value and lease unless it is deleted.
    fn write(&self, at: usize) -> (&[u8], Option<(&[u8], LeaseId)>) {
        let (key, end) = self.writes[at].clone();
        let lease = self.leases.get(&at).copied().unwrap_or_default();
        (&self.bytes[key.clone()], end.map(|end| (&self.bytes[key.end..end], lease)))
    }

    /// The same batch, with the keys as `scope` stores them.
    fn stored_in(self, scope: &Scope) -> Self {
        let (mut stored, mut tables) = (Self::new(), BTreeMap::new());
        for (key, put) in (0..self.writes.len()).map(|at| self.write(at)) {
            let key = match split_new(key) {
                (Some(name), key) => {
                    tables.entry(name).or_insert_with(|| scope.table(name)).key(key)
                }
                (None, key) => scope.key(key),
            };
            stored.push(&[&key], put);
        }
        Self { ranges: self.ranges, ..stored }
    }

    fn replay(&self, txn: &Transaction<'_>) -> Result<()> {
        let mut ranges = self.ranges.iter().peekable();
        for at in 0..=self.writes.len() {
            while let Some((_, table, keys)) = ranges.next_if(|(position, ..)| *position == at) {
                match table {
                    Some(name) => txn.table(name).delete_range(keys.clone())?,
                    None => txn.delete_range(keys.clone())?,
                };
            }
            if at < self.writes.len() {
                let (key, put) = self.write(at);
                txn.write_stored(key, put)?;
            }
        }
        Ok(())
    }

    pub(super) fn into_writes(mut self, scope: &Scope) -> Result<Writes> {
        if !scope.is_as_in_batches() {
            self = self.stored_in(scope);
        }
        if !self.ranges.is_empty() {
            return Ok(Writes::InOrder(Box::new((self, scope.clone()))));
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
            let lease = self.leases.get(&at).copied().unwrap_or_default();
            Ok((bytes.slice(key.clone()), end.map(|end| (bytes.slice(key.end..end), lease))))
        };
        order.into_iter().map(write).collect::<Result<_>>().map(Writes::Sorted)
    }
}

impl fmt::Debug for WriteBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBatch").field("len", &self.len()).finish_non_exhaustive()
    }
}
