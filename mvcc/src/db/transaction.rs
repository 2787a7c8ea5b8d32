//! Read-modify-write transactions. Their writes are collected, and applied when the body returns.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::copy;
use super::error::{Error, Result};
use super::iter::Iter;
use super::leases::whole_seconds;
use super::overlay::Writes;
use super::scope::Scope;
use super::snapshot::Snapshot;
use super::writer::{Writer, check};
use crate::{Interval, KeyValue, KeyValueRef, LeaseId, Store};

thread_local! {
    /// The state of each transaction whose body runs on this thread, one for each store.
    static STATES: RefCell<Vec<Snapshot>> = const { RefCell::new(Vec::new()) };
}

/// What a read in `scope` must see, if this thread is in the body of a transaction of its store.
/// The published state lacks the writes of that, and may lack the earlier writes of the group.
pub(super) fn state(scope: &Scope) -> Option<Snapshot> {
    let is_same = |state: &&Snapshot| std::ptr::eq(state.path(), scope.path());
    let find = |states: &RefCell<Vec<Snapshot>>| {
        states.borrow().iter().find(is_same).map(|state| state.within(scope.clone()))
    };
    STATES.try_with(find).ok()?
}

/// The argument of [`Db::transact`](super::Db::transact). Its reads see its own writes. Watchers
/// get one event for each key that it has changed, in the order of the keys.
pub struct Transaction<'a> {
    store: &'a Store,
    state: Snapshot,
    leases: &'a Mutex<Leases>,
}

#[derive(Default)]
struct Leases {
    /// The highest ID before the transaction.
    last: i64,
    /// The TTL of each new lease.
    granted: Vec<i64>,
    revoked: BTreeSet<LeaseId>,
    /// The stored keys that were put with each lease.
    keys: BTreeMap<LeaseId, Vec<Bytes>>,
}

/// As [`run`], but a panic is an error.
pub(super) fn run_contained<T, E>(
    writer: &mut Writer,
    scope: &Scope,
    body: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
) -> Result<Result<T, E>> {
    run(writer, scope, body)?.map_err(|panic| Error::of_panic(&*panic))
}

/// Runs a transaction. A panic is returned, because other writes may be waiting for this thread to
/// commit them.
pub(super) fn run<T, E>(
    writer: &mut Writer,
    scope: &Scope,
    body: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
) -> Result<std::thread::Result<Result<T, E>>> {
    // After a failure, the store may hold writes that are not durable.
    writer.run(|_| Ok(()))?;
    writer.skip_lost_revisions()?;
    let leases = Mutex::new(Leases { last: writer.progress.last_lease, ..Leases::default() });
    let (outcome, writes) = writer.store.with_unpublished(|store, state, changes| {
        let pin = store.view().pin_owned();
        let mut state = Snapshot::new(Arc::new(state), pin, Some(changes), scope.clone());
        state.writes = Some(Arc::default());
        // This fails only in the destructor of another thread-local value.
        let _ = STATES.try_with(|states| states.borrow_mut().push(state.clone()));
        let mut txn = Transaction { store, state, leases: &leases };
        let outcome = catch_unwind(AssertUnwindSafe(|| body(&mut txn)));
        let _ = STATES.try_with(|states| states.borrow_mut().pop());
        (outcome, std::mem::take(&mut *txn.writes()).last)
    });
    if let Ok(Ok(_)) = outcome {
        let Leases { granted, revoked, .. } = leases.into_inner();
        writer.write_with_leases(Vec::from_iter(writes), &granted)?;
        revoked.into_iter().try_for_each(|lease| writer.revoke(lease))?;
    }
    Ok(outcome)
}

impl<'a> Transaction<'a> {
    /// The revision that the writes get. It is unique, unless the transaction changes nothing.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.store.revision().0 + 1
    }

    /// As [`Db::get`](super::Db::get).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.state.get(key)
    }

    /// As [`Db::get_key_value`](super::Db::get_key_value).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.state.get_key_value(key)
    }

    /// As [`Db::get_with`](super::Db::get_with).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_with<T>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(KeyValueRef<'_>) -> T,
    ) -> Result<Option<T>> {
        self.state.get_with(key, read)
    }

    /// As [`Db::key_count`](super::Db::key_count).
    #[doc(alias("len", "is_empty"))]
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.state.key_count()
    }

    /// As [`Db::contains_key`](super::Db::contains_key).
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.state.contains_key(key)
    }

    /// As [`Db::iter`](super::Db::iter). You can write while you iterate.
    #[doc(alias("first", "last"))]
    pub fn iter(&self) -> Iter<'a> {
        self.range(..)
    }

    /// As [`Db::range`](super::Db::range). You can write while you iterate.
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'a> {
        self.state.range(keys)
    }

    /// As [`Db::prefix`](super::Db::prefix). You can write while you iterate.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<'a> {
        self.range(Interval::prefix(copy(prefix)))
    }

    /// Sets a key. It no longer has a lease.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key, or a value over 64 MiB.
    #[doc(alias("insert"))]
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.put_with_lease(key, value, LeaseId(0))
    }

    /// Sets a key, and attaches it to a lease.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`], and as [`Transaction::put`].
    pub fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) -> Result<()> {
        let put = Some((value.as_ref(), lease.into()));
        self.write_stored(&self.scope().key(key.as_ref()), put).map(drop)
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key.
    #[doc(alias("remove"))]
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.write_stored(&self.scope().key(key.as_ref()), None)
    }

    /// As [`Db::compare_and_swap`](super::Db::compare_and_swap).
    ///
    /// # Errors
    /// As [`Transaction::put`].
    pub fn compare_and_swap<V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<V>,
        new: Option<V>,
    ) -> Result<bool> {
        let [expected, new] = [&expected, &new].map(|value| value.as_ref().map(V::as_ref));
        check(key.as_ref(), new.unwrap_or_default())?;
        let found = self.get_with(&key, |kv| (Some(kv.value) == expected, kv.lease))?;
        let (is_expected, lease) = found.unwrap_or((expected.is_none(), 0));
        if is_expected {
            let put = new.map(|value| (value, LeaseId(lease)));
            self.write_stored(&self.scope().key(key.as_ref()), put)?;
        }
        Ok(is_expected)
    }

    /// Deletes a range of keys. Returns their number.
    ///
    /// # Errors
    /// As [`Transaction::delete`].
    pub fn delete_range(&self, keys: impl Into<Interval>) -> Result<u64> {
        let keys = self.range(keys).stored_keys();
        keys.map(|key| self.write_stored(&key, None).map(u64::from)).sum()
    }

    /// Deletes the keys that start with `prefix`. Returns their number.
    ///
    /// # Errors
    /// As [`Transaction::delete`].
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
        self.delete_range(Interval::prefix(copy(prefix)))
    }

    /// Creates a lease. If the transaction fails, another lease may get its ID.
    ///
    /// # Errors
    /// As [`Db::grant_lease`](super::Db::grant_lease).
    pub fn grant_lease(&self, ttl: Duration) -> Result<LeaseId> {
        let mut leases = self.leases.lock();
        leases.granted.push(whole_seconds(ttl)?);
        Ok(LeaseId(leases.last + leases.granted.len() as i64))
    }

    /// Removes a lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub fn revoke_lease(&self, lease: impl Into<LeaseId>) -> Result<()> {
        let lease = lease.into();
        let mut leases = self.existing(lease)?;
        let stored =
            self.store.lease_keys(lease).map_err(|it| Error::of_store(it, self.state.path()))?;
        let mut writes = self.writes();
        for key in stored.into_iter().chain(leases.keys.remove(&lease).unwrap_or_default()) {
            if writes.last.get(&key).and_then(Option::as_ref).is_none_or(|put| put.1 == lease) {
                writes.delete(&self.state.state, &key);
            }
        }
        leases.revoked.insert(lease);
        Ok(())
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.state.scope
    }

    pub(super) fn within(&self, scope: Scope) -> Self {
        Self { state: self.state.within(scope), ..*self }
    }

    /// Sets or deletes a stored key. Returns whether it has deleted one.
    pub(super) fn write_stored(&self, key: &[u8], put: Option<(&[u8], LeaseId)>) -> Result<bool> {
        check(key, put.unwrap_or_default().0)?;
        let Some((value, lease)) = put else {
            return Ok(self.writes().delete(&self.state.state, key));
        };
        let key = copy(key);
        if lease != LeaseId(0) {
            self.existing(lease)?.keys.entry(lease).or_default().push(key.clone());
        }
        self.writes().put(&self.state.state, key, (copy(value), lease));
        Ok(false)
    }

    fn writes(&self) -> MutexGuard<'_, Writes> {
        self.state.writes.as_ref().expect("the state of a transaction has its writes").lock()
    }

    /// Fails unless the lease exists.
    fn existing(&self, lease: LeaseId) -> Result<MutexGuard<'a, Leases>> {
        let leases = self.leases.lock();
        let is_new =
            (leases.last + 1..=leases.last + leases.granted.len() as i64).contains(&lease.0);
        let exists =
            (is_new || self.store.lease(lease).is_some()) && !leases.revoked.contains(&lease);
        if exists { Ok(leases) } else { Err(Error::LeaseNotFound(lease)) }
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("revision", &self.revision()).finish_non_exhaustive()
    }
}
