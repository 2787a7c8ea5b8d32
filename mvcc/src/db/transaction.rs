//! Read-modify-write transactions. Their writes are collected, and applied when the body returns.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;

use super::copy;
use super::error::{Error, Result};
use super::iter::Iter;
use super::leases::whole_seconds;
use super::overlay::Overlay;
use super::snapshot::Snapshot;
use super::writer::{Writer, check};
use crate::{Interval, KeyValue, LeaseId, Store};

thread_local! {
    /// The state before each transaction whose body runs on this thread, one for each store.
    static BASES: RefCell<Vec<Snapshot>> = const { RefCell::new(Vec::new()) };
}

/// What a read of the store at `path` must see, if this thread is in the body of its transaction.
/// The published state may lack the earlier writes of the group.
pub(super) fn base(path: &Path) -> Option<Snapshot> {
    let is_same = |base: &&Snapshot| std::ptr::eq(base.path(), path);
    BASES.try_with(|bases| bases.borrow().iter().find(is_same).cloned()).ok()?
}

/// The version that a put of the running transaction will create.
fn next_version(store: &Store, key: &Bytes, put: &(Bytes, LeaseId)) -> KeyValue {
    let (mod_revision, (value, LeaseId(lease))) = (store.revision().0 + 1, put.clone());
    let (create_revision, version) = store.generation(key).unwrap_or((mod_revision, 0));
    KeyValue { key: key.clone(), create_revision, mod_revision, version: version + 1, value, lease }
}

/// The argument of [`Db::transact`](super::Db::transact). Its reads see its own writes. Watchers
/// get one event for each key that it has changed, in the order of the keys.
pub struct Transaction<'a> {
    store: &'a Store,
    base: Snapshot,
    effects: Effects,
    /// Created for the first iterator.
    overlay: OnceLock<Overlay>,
    /// The keys that were put with each lease.
    leased: BTreeMap<LeaseId, Vec<Bytes>>,
    last_lease: i64,
}

#[derive(Default)]
struct Effects {
    /// The last write of each key; `None` for the deletion of a stored key.
    writes: BTreeMap<Bytes, Option<(Bytes, LeaseId)>>,
    /// The TTL of each new lease.
    granted: Vec<i64>,
    revoked: BTreeSet<LeaseId>,
}

/// Runs a transaction. A panic is returned, because other writes may be waiting for this thread to
/// commit them.
pub(super) fn run<T, E>(
    writer: &mut Writer,
    body: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
) -> Result<std::thread::Result<Result<T, E>>> {
    // After a failure, the store may hold writes that are not durable.
    writer.run(|_| Ok(()))?;
    let (path, last_lease) = (Arc::clone(&writer.path), writer.progress.last_lease);
    let (outcome, effects) = writer.store.with_unpublished(|store, state, changes| {
        let base = Snapshot::new(Arc::new(state), store.view().pin_owned(), Some(changes), path);
        // This fails only in the destructor of another thread-local value.
        let _ = BASES.try_with(|bases| bases.borrow_mut().push(base.clone()));
        let (effects, overlay, leased) = Default::default();
        let mut txn = Transaction { store, base, effects, overlay, leased, last_lease };
        let outcome = catch_unwind(AssertUnwindSafe(|| body(&mut txn)));
        let _ = BASES.try_with(|bases| bases.borrow_mut().pop());
        (outcome, txn.effects)
    });
    if let Ok(Ok(_)) = outcome {
        writer.write_with_leases(Vec::from_iter(effects.writes), &effects.granted)?;
        effects.revoked.into_iter().try_for_each(|lease| writer.revoke(lease))?;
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
        Ok(self.get_key_value(key)?.map(|kv| kv.value))
    }

    /// As [`Db::get_key_value`](super::Db::get_key_value).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        if let Some((key, put)) = self.effects.writes.get_key_value(key.as_ref()) {
            return Ok(put.as_ref().map(|put| next_version(self.store, key, put)));
        }
        self.base.get_key_value(key)
    }

    /// As [`Db::contains_key`](super::Db::contains_key).
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
        let written = self.effects.writes.get(key.as_ref());
        written.map_or_else(|| self.base.contains_key(&key), Option::is_some)
    }

    /// As [`Db::iter`](super::Db::iter). You can write while you iterate.
    #[doc(alias("first", "last"))]
    pub fn iter(&self) -> Iter<'a> {
        self.range(..)
    }

    /// As [`Db::range`](super::Db::range). You can write while you iterate.
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'a> {
        let new = || {
            let mut overlay = Overlay::new(self.base.state.keys.clone());
            for (key, put) in &self.effects.writes {
                overlay.write(key, put.as_ref().map(|put| next_version(self.store, key, put)));
            }
            overlay
        };
        let has_writes = !self.effects.writes.is_empty();
        let overlay = has_writes.then(|| self.overlay.get_or_init(new).clone());
        Iter::new(self.base.clone(), overlay, &keys.into())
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
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.put_with_lease(key, value, LeaseId(0))
    }

    /// Sets a key, and attaches it to a lease.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`], and as [`Transaction::put`].
    pub fn put_with_lease(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: LeaseId,
    ) -> Result<()> {
        check(key.as_ref(), value.as_ref())?;
        let (key, put) = (copy(key), (copy(value), lease));
        if lease != LeaseId(0) {
            self.check_lease(lease)?;
            self.leased.entry(lease).or_default().push(key.clone());
        }
        if let Some(overlay) = self.overlay.get_mut() {
            overlay.write(&key, Some(next_version(self.store, &key, &put)));
        }
        self.effects.writes.insert(key, Some(put));
        Ok(())
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key.
    #[doc(alias("remove"))]
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<bool> {
        let (key, writes) = (key.as_ref(), &mut self.effects.writes);
        check(key, b"")?;
        self.overlay.get_mut().into_iter().for_each(|overlay| overlay.write(key, None));
        let was_stored = self.store.generation(key).is_some();
        let written = if was_stored { writes.insert(copy(key), None) } else { writes.remove(key) };
        Ok(written.map_or(was_stored, |kv| kv.is_some()))
    }

    /// Deletes a range of keys. Returns their number.
    ///
    /// # Errors
    /// As [`Transaction::delete`].
    pub fn delete_range(&mut self, keys: impl Into<Interval>) -> Result<u64> {
        self.range(keys).keys().map(|key| self.delete(key).map(u64::from)).sum()
    }

    /// Deletes the keys that start with `prefix`. Returns their number.
    ///
    /// # Errors
    /// As [`Transaction::delete`].
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> Result<u64> {
        self.delete_range(Interval::prefix(copy(prefix)))
    }

    /// Creates a lease. If the transaction fails, another lease may get its ID.
    ///
    /// # Errors
    /// As [`Db::grant_lease`](super::Db::grant_lease).
    pub fn grant_lease(&mut self, ttl: Duration) -> Result<LeaseId> {
        self.effects.granted.push(whole_seconds(ttl)?);
        Ok(LeaseId(self.last_lease + self.effects.granted.len() as i64))
    }

    /// Removes a lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub fn revoke_lease(&mut self, lease: LeaseId) -> Result<()> {
        self.check_lease(lease)?;
        let stored =
            self.store.lease_keys(lease).map_err(|it| Error::of_store(it, self.base.path()))?;
        for key in stored.into_iter().chain(self.leased.remove(&lease).unwrap_or_default()) {
            let written = self.effects.writes.get(&key).and_then(Option::as_ref);
            if written.is_none_or(|put| put.1 == lease) {
                self.delete(key)?;
            }
        }
        self.effects.revoked.insert(lease);
        Ok(())
    }

    fn check_lease(&self, lease: LeaseId) -> Result<()> {
        let Effects { granted, revoked, .. } = &self.effects;
        let is_new =
            (self.last_lease + 1..=self.last_lease + granted.len() as i64).contains(&lease.0);
        let exists = (is_new || self.store.lease(lease).is_some()) && !revoked.contains(&lease);
        if exists { Ok(()) } else { Err(Error::LeaseNotFound(lease)) }
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("revision", &self.revision()).finish_non_exhaustive()
    }
}
