//! [`View`]: snapshot-isolated reads, on any thread, of the latest state that the writer has made
//! visible to readers.
//!
//! Each call uses one [`Snapshot`] of the in-memory state, and a *pin*, which keeps the matching
//! B+tree pages from being reused. The call obtains both under one short lock, which
//! [`publish`](crate::Store::publish) also takes, so the index, the revision, the compact revision
//! and the pages are always consistent. While the call runs, no write, compaction or checkpoint
//! removes or changes anything that it can see.

mod compare;
mod cursor;
mod deferred;
mod events;
mod get;
mod group;
mod hash;
mod long;
mod prefetch;
mod published;
mod range;
mod scan;
mod txn;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use revd_btree::{ColdReads, Pin, Reader};

pub(crate) use compare::holds;
pub use cursor::ReadCost;
pub(crate) use cursor::Scope;
pub use deferred::DeferredReads;
pub(crate) use deferred::{PinSlot, Read, Source, complete};
use get::is_get;
pub use hash::KvHash;
pub(crate) use hash::{
    COMPACTION_HASHES_MAX, HashState, hash_record, hashed_len, push_compaction_hash,
};
pub use long::RemainingRecords;
pub use prefetch::{Prefetch, PrefetchResult};
use published::Published;
pub(crate) use published::{SharedKeys, Snapshot};
pub(crate) use range::ReadContext;
pub(crate) use txn::{Branch, branch, check_range, revision_of};

use crate::error::{Fatal, ReadError, Rejected};
use crate::key_value::{LeaseId, Revision};
use crate::leases::{Lease, LeaseTable};
use crate::planted::{Bug, planted};
use crate::record::Records;
use crate::request::{Range, Txn};
use crate::response::{RangeResponse, TxnResponse};
use crate::work::WorkLimit;

/// A handle to read the published state. Cheap to clone. [`store`](crate::store) has an example.
#[derive(Clone, Debug)]
pub struct View {
    shared: Arc<Published>,
    /// Set when the caller has cancelled this handle's reads.
    cancelled: Option<Arc<AtomicBool>>,
    may_wait: bool,
    limit: WorkLimit,
}

impl View {
    pub(crate) fn new(latest: Snapshot<()>, keys: SharedKeys, reader: Reader) -> Self {
        Self {
            shared: Arc::new(Published::new(latest, keys, reader)),
            cancelled: None,
            may_wait: true,
            limit: WorkLimit::NONE,
        }
    }

    /// Returns a handle to the same store whose reads can be cancelled. When `cancelled` becomes
    /// true, its ranges, transactions and hashes promptly fail with [`ReadError::Abandoned`],
    /// however much is left to read. `cancelled` must then stay true.
    #[must_use]
    pub fn cancellable(&self, cancelled: Arc<AtomicBool>) -> Self {
        Self { shared: Arc::clone(&self.shared), cancelled: Some(cancelled), ..*self }
    }

    /// Returns a handle to the same store whose reads never wait for the disk. They fail instead,
    /// with an error for which [`Fatal::is_not_cached`] is true. An event loop can thus serve
    /// cached reads itself, and repeat only the others on another thread.
    ///
    /// This does not extend to the [`RemainingRecords`] and [`DeferredReads`] that a read returns.
    #[must_use]
    pub fn cached_only(&self) -> Self {
        Self { may_wait: false, ..self.clone() }
    }

    /// Makes this handle's ranges, transactions, prefetches and reads of a lease's keys fail with
    /// [`Fatal::WorkLimit`] at the first key beyond `limit`. A range that has too many keys fails
    /// before it visits any. An event loop can thus serve short reads itself, and repeat only the
    /// others on another thread. A read of one key always completes.
    ///
    /// This does not extend to the [`RemainingRecords`] and [`DeferredReads`] that a read returns.
    #[must_use]
    pub fn limited(self, limit: WorkLimit) -> Self {
        Self { limit, ..self }
    }

    /// Counts the reads that have missed the page cache since the store was opened or replaced.
    #[must_use]
    pub fn cold_reads(&self) -> ColdReads {
        self.shared.read(|state| state.reader.cold_reads())
    }

    /// Replaces the published state. `publish_tree` runs under the same lock.
    pub(crate) fn publish(&self, latest: Snapshot<()>, publish_tree: impl FnOnce()) {
        self.shared.publish(latest, publish_tree);
    }

    /// Drops the copy of the key index that is kept for further readers.
    pub(crate) fn release_keys(&self) {
        self.shared.release_keys();
    }

    /// Switches this view to the state of another store's view.
    pub(crate) fn switch_to(&self, other: &Self) {
        self.shared.switch_to(&other.shared);
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.shared.pinned().0
    }

    pub(crate) fn pinned(&self) -> (Arc<Snapshot>, Pin<'static>) {
        let (snapshot, pin) = self.shared.pinned();
        (snapshot, pin.may_wait(self.may_wait))
    }

    fn leases(&self) -> LeaseTable {
        self.shared.read(|state| state.latest.leases.clone())
    }

    /// A pin that does not depend on this handle.
    pub(crate) fn pin_owned(&self) -> Pin<'static> {
        self.shared.read(|state| state.reader.pin_owned())
    }

    pub(crate) fn pin(&self) -> Pin<'_> {
        self.pin_owned()
    }

    /// The store's revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.shared.read(|state| state.latest.revision))
    }

    /// The oldest revision that can be read; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.shared.read(|state| state.latest.compacted)
    }

    /// Whether [`Store::skip_revisions`](crate::Store::skip_revisions) has skipped this revision.
    #[must_use]
    pub fn is_skipped(&self, revision: i64) -> bool {
        self.shared.read(|state| state.latest.gaps.contains(revision))
    }

    /// The number of existing keys.
    #[must_use]
    pub fn key_count(&self) -> i64 {
        self.shared.read(|state| state.latest.key_count) as i64
    }

    /// Reads a range of keys at one revision.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`], then [`Rejected::Compacted`]; [`Fatal`] if storage fails;
    /// [`ReadError::Abandoned`] for a handle of [`View::cancellable`]; [`Fatal::WorkLimit`] for one
    /// of [`View::limited`].
    pub fn range(&self, range: &Range) -> Result<RangeResponse, ReadError> {
        if is_get(range) {
            return self.unless_cancelled(self.range_of_key(range));
        }
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let done = self.read_context(&snapshot, pin).range(range, at);
        self.unless_cancelled(done.map_err(|fatal| self.to_read_error(fatal, at)))
    }

    /// Reads the start of a range. Like [`View::range`], but stops when the encoded records reach
    /// `bytes_max`, after at least one record. If it stops early, `more` is true. `count` is
    /// computed only if `is_counted` is true, and is 0 otherwise; when reading a range in several
    /// chunks at one revision, counting once is enough.
    ///
    /// Use this only for ranges in ascending key order. With any other order, the records are
    /// sorted only after the limit has been applied.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn range_chunk(
        &self,
        range: &Range,
        bytes_max: usize,
        is_counted: bool,
    ) -> Result<RangeResponse, ReadError> {
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let done = self.read_context(&snapshot, pin).range_chunk(range, at, bytes_max, is_counted);
        self.unless_cancelled(done.map_err(|fatal| self.to_read_error(fatal, at)))
    }

    /// Runs a read-only transaction ([`Txn::is_read_only`]) against a single state.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`] or [`Rejected::Compacted`] for a range in the branch that runs;
    /// [`Fatal`] if storage fails; [`ReadError::Abandoned`] for a handle of [`View::cancellable`].
    ///
    /// # Panics
    /// If the transaction writes. Use [`Store::txn`](crate::Store::txn) for those.
    pub fn txn(&self, txn: &Txn) -> Result<TxnResponse, ReadError> {
        assert!(txn.is_read_only(), "a `View` can only run read-only transactions");
        let (snapshot, pin) = self.pinned();
        let oldest = txn::oldest_revision(txn, snapshot.revision);
        let done = txn::read_only(&self.read_context(&snapshot, pin), &snapshot, txn);
        self.unless_cancelled(done.map_err(|error| match error {
            ReadError::Fatal(fatal) => self.to_read_error(fatal, oldest),
            error => error,
        }))
    }

    /// The lease with this id, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases().get(id)
    }

    /// The keys attached to a lease, in ascending order; empty if the lease does not exist.
    ///
    /// # Errors
    /// [`ReadError::Abandoned`] for a handle of [`View::cancellable`]; [`Fatal::WorkLimit`] for one
    /// of [`View::limited`].
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
        self.unless_cancelled(self.leases().keys(id, self.limit).map_err(ReadError::from))
    }

    /// As [`Store::visit_lease_keys`](crate::Store::visit_lease_keys), in the published state.
    ///
    /// # Errors
    /// As [`View::lease_keys`].
    pub fn visit_lease_keys(
        &self,
        id: LeaseId,
        from: (u64, u64),
        each: impl FnMut((u64, u64), &[u8]) -> bool,
    ) -> Result<(), ReadError> {
        let visited = self.leases().visit(id, from, self.limit, each);
        self.unless_cancelled(visited.map_err(ReadError::from))
    }

    /// The number of leases.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.leases().count()
    }

    /// The ids of all leases in ascending order.
    #[must_use]
    pub fn lease_ids(&self) -> Vec<LeaseId> {
        self.leases().iter().map(|(id, _)| id).collect()
    }

    fn read_context<'a>(&'a self, snapshot: &'a Snapshot, pin: Pin<'a>) -> ReadContext<'a> {
        let context = snapshot.read_context(Records::new(pin, &[]));
        ReadContext { cancelled: self.cancelled.as_deref(), limit: self.limit, ..context }
    }

    /// A read that was cancelled may have stopped anywhere, so an error replaces its result.
    fn unless_cancelled<T>(&self, done: Result<T, ReadError>) -> Result<T, ReadError> {
        match &self.cancelled {
            Some(cancelled) if cancelled.load(Ordering::Relaxed) => Err(ReadError::Abandoned),
            _ => done,
        }
    }

    /// Reports a missing record as `Compacted` if compaction has passed the read's revision, since
    /// a sweep must have removed it. The call's pin should make this impossible; this is a second
    /// line of defence.
    fn to_read_error(&self, fatal: Fatal, at: u64) -> ReadError {
        match fatal {
            Fatal::MissingRecord { .. } if (at as i64) < self.compacted() => {
                Rejected::Compacted.into()
            }
            fatal => fatal.into(),
        }
    }
}

impl<K> Snapshot<K> {
    /// Resolves the revision of a request outside a transaction. 0 or less means the newest.
    fn resolve(&self, revision: i64) -> Result<u64, Rejected> {
        if revision > self.revision {
            return Err(Rejected::FutureRevision);
        }
        if revision <= 0 {
            return Ok(self.revision as u64);
        }
        let is_below_floor = revision < self.compacted && !planted(Bug::ReadBelowFloor);
        if is_below_floor || self.gaps.contains(revision) {
            return Err(Rejected::Compacted);
        }
        Ok(revision as u64)
    }
}
