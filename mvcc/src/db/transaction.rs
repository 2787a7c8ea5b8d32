//! Read-modify-write transactions. Their writes are collected, and applied when the body returns.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::copy;
use super::error::{BoxError, Error, Result};
use super::iter::{Iter, Source};
use super::writer::{Writer, check, check_put};
use crate::{Interval, KeyValue, LeaseId, Put, Store};

/// The last write of each key; `None` for the deletion of a stored key.
pub(super) type Writes = BTreeMap<Bytes, Option<(Bytes, LeaseId)>>;

/// The version that a put of the running transaction will create.
pub(super) fn next_version(store: &Store, key: &Bytes, put: &(Bytes, LeaseId)) -> KeyValue {
    let (mod_revision, (value, LeaseId(lease))) = (store.revision().0 + 1, put.clone());
    let (create_revision, version) = store.generation(key).unwrap_or((mod_revision, 0));
    KeyValue { key: key.clone(), create_revision, mod_revision, version: version + 1, value, lease }
}

/// The argument of [`Db::transact`](super::Db::transact). Its reads see its own writes. Watchers
/// get one event for each key that it has changed, in the order of the keys.
pub struct Transaction<'a> {
    store: &'a Store,
    path: &'a Path,
    /// Shared with iterators, which do not see later writes.
    writes: Arc<Writes>,
}

/// Runs a transaction. A panic is returned, because other writes may be waiting for this thread to
/// commit them.
pub(super) fn run<T>(
    writer: &mut Writer,
    body: impl FnOnce(&mut Transaction<'_>) -> Result<T, BoxError>,
) -> Result<std::thread::Result<T>> {
    // After a failure, the store may hold writes that are not durable.
    writer.run(|_| Ok(()))?;
    let mut txn = Transaction { store: &writer.store, path: writer.path(), writes: Arc::default() };
    let output = match catch_unwind(AssertUnwindSafe(|| body(&mut txn))) {
        Ok(output) => output.map_err(Error::of_body)?,
        Err(panic) => return Ok(Err(panic)),
    };
    let writes: Vec<_> = Arc::unwrap_or_clone(txn.writes).into_iter().collect();
    writer.write_all(writes).map(|_| Ok(output))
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
        if let Some((key, put)) = self.writes.get_key_value(key.as_ref()) {
            return Ok(put.as_ref().map(|put| next_version(self.store, key, put)));
        }
        let context = self.store.read_context();
        let found = context.get(key.as_ref(), self.revision() as u64);
        Ok(found.map_err(|fatal| Error::of_store(fatal, self.path))?.map(|kv| kv.to_owned()))
    }

    /// As [`Db::range`](super::Db::range). You can write while you iterate. Each new iterator takes
    /// time for the transaction's earlier writes, so do not create one per key.
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'a> {
        let source = Source::Transaction(self.store, self.path, Arc::clone(&self.writes));
        Iter::new(source, &keys.into())
    }

    /// As [`Db::prefix`](super::Db::prefix). You can write while you iterate.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<'a> {
        self.range(Interval::prefix(copy(prefix)))
    }

    /// Sets a key. It no longer has a lease.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key, or a value over 64 MiB.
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
        let put = Put { lease: lease.0, ..Put::new(copy(key), copy(value)) };
        check_put(self.store, &put)?;
        Arc::make_mut(&mut self.writes).insert(put.key, Some((put.value, lease)));
        Ok(())
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<bool> {
        let (key, writes) = (key.as_ref(), Arc::make_mut(&mut self.writes));
        check(key, b"")?;
        let was_stored = self.store.generation(key).is_some();
        let written = if was_stored { writes.insert(copy(key), None) } else { writes.remove(key) };
        Ok(written.map_or(was_stored, |kv| kv.is_some()))
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("revision", &self.revision()).finish_non_exhaustive()
    }
}
