//! Reading the last published state, on any thread.
//!
//! A [`View`] is a handle. Each of its calls uses one [`Snapshot`], and a pin on the tree. It takes
//! both under one short lock, which [`publish`](crate::Store::publish) takes, too. So index,
//! revision, compaction floor and pages always belong together. While the call runs, nothing that
//! it can see is removed or changed, whatever the writer, a compaction or a checkpoint does.

mod compare;
mod cursor;
mod deferred;
mod events;
mod hash;
mod long;
mod range;
mod txn;
mod values;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use revd_btree::{Pin, Reader};

pub(crate) use compare::holds;
pub use cursor::ReadCost;
pub(crate) use cursor::Scope;
pub use deferred::DeferredReads;
pub(crate) use deferred::{PinSlot, Read, Source, complete};
pub use hash::Hashed;
pub(crate) use hash::{HashBound, Hashing, remember};
pub use long::Rest;
pub(crate) use range::Reading;
pub(crate) use txn::{Branch, branch, check_ranges, revision_of};

use crate::answer::{Ranged, TxnDone};
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::{Entries, Map, Recent};
use crate::key_value::{LeaseId, Revision};
use crate::leases::{Lease, LeaseTable};
use crate::lock::RwLock;
use crate::planted::{Bug, planted};
use crate::record::Records;
use crate::request::{Range, Txn};

/// A state of the key space that never changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) keys: Map<Entries>,
    /// Describes recent changes of `keys`.
    pub(crate) recent: Recent,
    pub(crate) leases: LeaseTable,
    /// The store's revision, at least 1.
    pub(crate) revision: i64,
    /// The compaction floor; -1 if the store was never compacted.
    pub(crate) compacted: i64,
    /// The hashes of the newest finished compactions, in ascending order (rule 7.19).
    pub(crate) hashes: Arc<[Hashed]>,
}

/// The published state: an index, and the tree in the state that belongs to it.
#[derive(Debug)]
struct Published {
    snapshot: Arc<Snapshot>,
    reader: Reader,
}

#[derive(Debug)]
struct Shared {
    /// Readers hold this lock while they copy two pointers, and the writer while it swaps them.
    published: RwLock<Published>,
}

/// A handle to read the published state. Cheap to clone; see the [crate] for an example.
#[derive(Clone, Debug)]
pub struct View {
    shared: Arc<Shared>,
    /// True when nobody wants the answers of this handle any more.
    abandoned: Option<Arc<AtomicBool>>,
}

impl View {
    pub(crate) fn new(snapshot: Snapshot, reader: Reader) -> Self {
        let published = Published { snapshot: Arc::new(snapshot), reader };
        Self { shared: Arc::new(Shared { published: RwLock::new(published) }), abandoned: None }
    }

    /// A handle to the same state, whose reads can be abandoned. When `abandoned` becomes true, its
    /// ranges and transactions soon end without an answer, however much they still have to read.
    /// `abandoned` must stay true then.
    #[must_use]
    pub fn until(&self, abandoned: Arc<AtomicBool>) -> Self {
        Self { shared: Arc::clone(&self.shared), abandoned: Some(abandoned) }
    }

    /// Replaces the published state. `publish_tree` runs under the same lock.
    pub(crate) fn publish(&self, snapshot: Snapshot, publish_tree: impl FnOnce()) {
        let snapshot = Arc::new(snapshot);
        let before = {
            let mut published = self.shared.published.write();
            publish_tree();
            std::mem::replace(&mut published.snapshot, snapshot)
        };
        // It takes longer to free the nodes of the old state than to swap the pointers, so do it
        // without the lock.
        drop(before);
    }

    /// Shows the state of another store's view from now on.
    pub(crate) fn turn_to(&self, other: &Self) {
        let (snapshot, reader) = {
            let other = other.shared.published.read();
            (Arc::clone(&other.snapshot), other.reader.clone())
        };
        let mut published = self.shared.published.write();
        let before = std::mem::replace(&mut *published, Published { snapshot, reader });
        drop(published);
        drop(before);
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.shared.published.read().snapshot)
    }

    pub(crate) fn pinned(&self) -> (Arc<Snapshot>, Pin<'static>) {
        let published = self.shared.published.read();
        (Arc::clone(&published.snapshot), published.reader.hold())
    }

    /// A pin that does not depend on this handle.
    pub(crate) fn hold(&self) -> Pin<'static> {
        self.shared.published.read().reader.hold()
    }

    pub(crate) fn pin(&self) -> Pin<'_> {
        self.hold()
    }

    /// The store's revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.shared.published.read().snapshot.revision)
    }

    /// The oldest revision that can be read; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.shared.published.read().snapshot.compacted
    }

    /// The number of existing keys.
    #[must_use]
    pub fn key_count(&self) -> i64 {
        self.shared.published.read().snapshot.keys.weight().live as i64
    }

    /// Reads a range of keys at one revision.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`], then [`Rejected::Compacted`]; [`Fatal`] if storage fails;
    /// [`ReadError::Abandoned`] for a handle of [`View::until`].
    pub fn range(&self, range: &Range) -> Result<Ranged, ReadError> {
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let done = self.reading(&snapshot, pin).range(range, at);
        self.complete(done.map_err(|fatal| self.explain(fatal, at)))
    }

    /// Reads the beginning of a range. This is [`View::range`] with a limit: it stops when the
    /// encoded records have `bytes_max` bytes, but returns at least one record. If it stops early,
    /// `more` is true. The keys are counted only if `is_counted` is true; otherwise `count` is
    /// zero. If a range is read in several pieces at one revision, one count is enough.
    ///
    /// Use this only for ranges in ascending order of keys. With another order, the records are
    /// sorted after the limit has cut them.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn piece(
        &self,
        range: &Range,
        bytes_max: usize,
        is_counted: bool,
    ) -> Result<Ranged, ReadError> {
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let done = self.reading(&snapshot, pin).piece(range, at, bytes_max, is_counted);
        self.complete(done.map_err(|fatal| self.explain(fatal, at)))
    }

    /// Runs a transaction that only reads ([`Txn::is_read_only`]), in a single state.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`] or [`Rejected::Compacted`] for a range in the branch that runs;
    /// [`Fatal`] if storage fails; [`ReadError::Abandoned`] for a handle of [`View::until`].
    ///
    /// # Panics
    /// If the transaction writes. Use [`Store::txn`](crate::Store::txn) for those.
    pub fn txn(&self, txn: &Txn) -> Result<TxnDone, ReadError> {
        assert!(txn.is_read_only(), "a view was given a transaction that writes");
        let (snapshot, pin) = self.pinned();
        let oldest = txn::oldest_revision(txn, snapshot.revision);
        let done = txn::read_only(&self.reading(&snapshot, pin), snapshot.compacted, txn);
        self.complete(done.map_err(|error| match error {
            ReadError::Fatal(fatal) => self.explain(fatal, oldest),
            refused => refused,
        }))
    }

    /// The lease with this id, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.snapshot().leases.get(id)
    }

    /// The keys of a lease in ascending order; none if the lease does not exist.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails, where the keys are; [`ReadError::Abandoned`] for a handle of
    /// [`View::until`].
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
        let (snapshot, pin) = self.pinned();
        let keys = leased_keys(&snapshot.leases, &Records::new(pin, &[]), id);
        self.complete(keys.map_err(ReadError::from))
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
        let (snapshot, pin) = self.pinned();
        let done = visit_leased(&snapshot.leases, &Records::new(pin, &[]), id, from, each);
        self.complete(done.map_err(ReadError::from))
    }

    /// The ids of all leases in ascending order.
    #[must_use]
    pub fn lease_ids(&self) -> Vec<LeaseId> {
        self.snapshot().leases.iter().map(|(id, _)| id).collect()
    }

    fn reading<'a>(&'a self, snapshot: &'a Snapshot, pin: Pin<'a>) -> Reading<'a> {
        let Snapshot { keys, recent, revision, .. } = snapshot;
        let reading = Reading::new(keys, recent, Records::new(pin, &[]), *revision);
        Reading { abandoned: self.abandoned.as_deref(), ..reading }
    }

    /// An abandoned read may have stopped anywhere, so its result is replaced by an error.
    fn complete<T>(&self, done: Result<T, ReadError>) -> Result<T, ReadError> {
        match &self.abandoned {
            Some(abandoned) if abandoned.load(Ordering::Relaxed) => Err(ReadError::Abandoned),
            _ => done,
        }
    }

    /// A record is missing, although the index has it. If compaction has passed the revision of the
    /// read, a sweep has removed the record. The pin of the call should make this impossible, so
    /// this is a second precaution.
    fn explain(&self, fatal: Fatal, at: u64) -> ReadError {
        match fatal {
            Fatal::MissingRecord { .. } if (at as i64) < self.compacted() => {
                Rejected::Compacted.into()
            }
            fatal => fatal.into(),
        }
    }
}

/// The keys of a lease in ascending order.
pub(crate) fn leased_keys(
    leases: &LeaseTable,
    records: &Records<'_>,
    id: LeaseId,
) -> Result<Vec<Bytes>, Fatal> {
    let keys = leases.attached_to(id).map(|place| records.load_key(place));
    let mut keys = keys.collect::<Result<Vec<_>, _>>()?;
    keys.sort_unstable();
    Ok(keys)
}

pub(crate) fn visit_leased(
    leases: &LeaseTable,
    records: &Records<'_>,
    id: LeaseId,
    from: (u64, u64),
    mut each: impl FnMut((u64, u64), &[u8]) -> bool,
) -> Result<(), Fatal> {
    for place in leases.attached_from(id, from) {
        if !each((place.main, place.sub()), &records.load_key(place)?) {
            break;
        }
    }
    Ok(())
}

impl Snapshot {
    /// The revision that a request outside transactions means. 0 and less mean the newest.
    fn resolve(&self, revision: i64) -> Result<u64, Rejected> {
        if revision > self.revision {
            return Err(Rejected::FutureRevision);
        }
        if revision <= 0 {
            return Ok(self.revision as u64);
        }
        if revision < self.compacted && !planted(Bug::ReadBelowFloor) {
            return Err(Rejected::Compacted);
        }
        Ok(revision as u64)
    }
}
