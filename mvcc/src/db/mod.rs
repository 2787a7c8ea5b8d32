//! [`Db`], a durable store that any number of threads share, and all types that its calls use.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "threads and a clock")]

// It adds to a `Store` what that leaves to the application: a write-ahead log (WAL), a quota, and
// two threads. One of them runs the asynchronous writes and expires leases. The other one writes
// checkpoints and compacts the history.
//
// put, delete, transact ──────────────┐
//                                     ▼
// put_async, … ──► inbox ──► thread ──► writer ──► WAL, one entry per group ──► publish
//                                     ▲                                            │
// maintenance thread ─────────────────┘              get, range, snapshot, watch ◄─┘
//
// Read `writer` and `shared` first, and then `open` and `maintenance`.

mod append;
mod asynchronous;
mod backup;
mod batch;
mod error;
mod format;
mod inbox;
mod iter;
mod leases;
mod maintenance;
mod open;
mod options;
mod overlay;
mod pending;
mod read_only;
mod retention;
mod salvage;
mod scope;
mod settings;
mod shared;
mod snapshot;
mod space;
mod table;
mod transaction;
mod verification;
mod watcher;
mod writer;

use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub use backup::Backup;
pub use batch::WriteBatch;
use bytes::Bytes;
pub use error::{BoxError, Error, FileError, Result};
pub use iter::{Iter, Keys};
pub use open::RepairReport;
pub use options::{Options, Retention};
pub use pending::Pending;
pub use read_only::ReadOnlyDb;
pub use snapshot::Snapshot;
pub use table::Table;
pub use transaction::Transaction;
pub use watcher::Watcher;
#[cfg(feature = "stream")]
pub use watcher::WatcherStream;

use crate::Put;
#[doc(no_inline)]
pub use crate::{Event, Interval, KeyValue, KeyValueRef, LeaseId, Losses};
use error::Call;
use scope::Scope;
use shared::{Shared, Threads};

/// A durable key-value store with revisions, transactions, watches and leases.
///
/// A write is durable and visible when it returns. Concurrent writes share one sync. Reads wait
/// for no sync or transaction. Clones share the store, and dropping the last one closes it.
///
/// A new store is at *revision* 1, and each write that changes a key adds one. Keys are sorted
/// bytewise, must not be empty, and must all fit in memory.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let db = revd_mvcc::Db::open(&dir)?;
/// let revision = db.put("greeting", "hello")?;
/// db.put("greeting", "goodbye")?;
/// assert_eq!(db.get("greeting")?.unwrap(), "goodbye");
/// assert_eq!(db.snapshot_at(revision)?.get("greeting")?.unwrap(), "hello");
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Any write may fail with [`Error::DiskFull`], and one that adds data with
/// [`Error::QuotaExceeded`]. Any call may fail with [`Error::Corrupt`] or [`Error::Io`].
#[derive(Clone)]
pub struct Db {
    // The order matters: the last clone drops this first, and then waits for the threads.
    shared: Arc<Shared>,
    threads: Arc<Threads>,
    scope: Scope,
    /// Counts the handles other than tables.
    owners: Option<Arc<()>>,
}

/// Opening and closing.
impl Db {
    /// Opens the store in the directory `dir` with the options that it remembers, or creates both.
    /// After a crash, it recovers every write that had returned.
    ///
    /// # Errors
    /// [`Error::Locked`] if it is open already. [`Error::Corrupt`] if durable data is damaged or
    /// missing; see [`Db::repair`].
    pub fn open(dir: impl AsRef<Path>) -> Result<Self> {
        Self::open_with(dir, Options::default())
    }

    /// Like [`Db::open`], with other options.
    ///
    /// # Errors
    /// As [`Db::open`]. [`Error::Invalid`] if an option is impossible.
    pub fn open_with(dir: impl AsRef<Path>, options: Options) -> Result<Self> {
        let mut writer = open::open(dir.as_ref(), &options)?;
        // They must be durable before any group.
        writer.save_settings()?;
        if writer.limits.is_automatic {
            // The store may be closed again before its thread runs.
            let samples = writer.settings.samples.clone();
            writer.apply_limits(writer.store.revision().0)?;
            writer.commit()?;
            writer.needs_checkpoint |= writer.settings.samples != samples;
        }
        writer.resume_leases()?;
        let scope = Scope::new(Arc::clone(&writer.path), writer.settings.layout.clone());
        let (shared, owners) = (Arc::new(Shared::new(writer, options)), Some(Arc::default()));
        Ok(Self { threads: Arc::new(Threads::start(&shared)?), shared, scope, owners })
    }

    /// Finishes the queued writes, and closes the store. So does dropping the last clone and table,
    /// but that cannot report an error. Writes through a [`Table`] then fail with
    /// [`Error::Closed`], and its reads see the last state.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a clone keeps it open. Otherwise it is closed, and the error is that
    /// which had stopped its writes, [`Error::Unobserved`], or that of its last checkpoint.
    pub fn close(self) -> Result<()> {
        // Queued transactions may own clones.
        self.shared.wait_for_earlier()?;
        let finished = self.shared.write_now(|_| Ok(()));
        let text = "the store stays open, because it has other clones; drop them first";
        self.owners.and_then(Arc::into_inner).ok_or_else(|| Error::Invalid(text.to_owned()))?;
        self.threads.stop();
        let closed = self.shared.close();
        finished.and(self.shared.inbox.unobserved.check()).and(closed)
    }

    /// The current state of the store in `dir`, as a [`ReadOnlyDb`] reads it.
    ///
    /// # Errors
    /// As [`ReadOnlyDb::open`].
    pub fn open_read_only(dir: impl AsRef<Path>) -> Result<Snapshot> {
        Self::open_read_only_with(dir, Options::default())
    }

    /// Like [`Db::open_read_only`], on the [disk](Options::disk) of `options`.
    ///
    /// # Errors
    /// As [`Db::open_read_only`].
    pub fn open_read_only_with(dir: impl AsRef<Path>, options: Options) -> Result<Snapshot> {
        Ok(ReadOnlyDb::open_with(dir, options)?.snapshot())
    }

    /// Creates a store in the new or empty directory `to`, from the bytes of a [`Backup`]. Returns
    /// its revision. [`Db::open`] opens it, as a [copy](Db::backup).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bytes are incomplete or damaged, and as [`Db::backup`].
    pub fn restore(from: impl Read, to: impl AsRef<Path>) -> Result<i64> {
        Self::restore_with(from, to, Options::default())
    }

    /// Like [`Db::restore`], on the [disk](Options::disk) of `options`.
    ///
    /// # Errors
    /// As [`Db::restore`].
    pub fn restore_with(from: impl Read, to: impl AsRef<Path>, options: Options) -> Result<i64> {
        let (disk, to) = (&options.disk, to.as_ref());
        backup::fill_new(&**disk, to, "restore", || backup::copy(disk, from, to))
    }

    /// As [`Db::verify`], for the store in `dir`. Like [`Db::open_read_only`], it changes and locks
    /// nothing.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for the first damage, and as [`Db::open_read_only`].
    pub fn verify_with(dir: impl AsRef<Path>, options: Options) -> Result<()> {
        Self::open_read_only_with(dir, options)?.verify()
    }

    /// Makes a closed store with a corrupt WAL usable again. **It drops all writes from the first
    /// corrupt one on**, but keeps the damaged files.
    ///
    /// # Errors
    /// As [`Db::open`]. [`Error::Corrupt`] if the file `tree` is damaged: use [`Db::salvage`].
    pub fn repair(dir: impl AsRef<Path>) -> Result<RepairReport> {
        Self::repair_with(dir, Options::default())
    }

    /// Like [`Db::repair`], on the [disk](Options::disk) of `options`.
    ///
    /// # Errors
    /// As [`Db::repair`].
    pub fn repair_with(dir: impl AsRef<Path>, options: Options) -> Result<RepairReport> {
        open::repair(dir.as_ref(), options).map_err(|it| it.of_call(Call::Repair))
    }

    /// Copies all that is intact in a closed, damaged store to the new or empty directory `to`, and
    /// returns what is lost. It changes nothing in `from`.
    ///
    /// # Errors
    /// As [`Db::open`] and [`Db::backup`]. [`Error::Corrupt`] if no checkpoint can be found, which
    /// may happen if the file `tree` was cut off. Only a backup helps then.
    pub fn salvage(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<Losses> {
        Self::salvage_with(from, to, Options::default())
    }

    /// Like [`Db::salvage`], on the [disk](Options::disk) of `options`.
    ///
    /// # Errors
    /// As [`Db::salvage`].
    pub fn salvage_with(
        from: impl AsRef<Path>,
        to: impl AsRef<Path>,
        options: Options,
    ) -> Result<Losses> {
        salvage::write(from.as_ref(), to.as_ref(), &options).map_err(|it| it.of_call(Call::Salvage))
    }
}

/// Reading. Each call sees one state. Use a [`Snapshot`] for several reads of the same state.
impl Db {
    /// The value of a key.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.get_with(key, |kv| Bytes::copy_from_slice(kv.value))
    }

    /// The value of a key, with its revisions, its version and its lease.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.get_with(key, |kv| kv.to_owned())
    }

    /// Passes a key to `read` without copying its value, if it exists.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let db = revd_mvcc::Db::open(&dir)?;
    /// let revision = db.put("video", vec![0; 100_000])?;
    /// let found = db.get_with("video", |kv| (kv.value.len(), kv.mod_revision))?;
    /// assert_eq!(found, Some((100_000, revision)));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_with<T>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(KeyValueRef<'_>) -> T,
    ) -> Result<Option<T>> {
        if let Some(state) = transaction::state(&self.scope) {
            return state.get_with(key, read);
        }
        let key = key.as_ref();
        let read = |kv: KeyValueRef<'_>| read(KeyValueRef { key, ..kv });
        let found = self.shared.view.get_with(&self.scope.key(key), read);
        found.map_err(|fatal| Error::of_store(fatal, self.scope.path()))
    }

    /// Whether a key exists. This reads nothing from the disk.
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
        match transaction::state(&self.scope) {
            Some(state) => state.contains_key(key),
            None => self.shared.view.contains_key(&self.scope.key(key.as_ref())),
        }
    }

    /// Iterates over all keys, from either end.
    #[doc(alias("first", "last"))]
    pub fn iter(&self) -> Iter<'static> {
        self.range(..)
    }

    /// Iterates over a range of keys, such as `"a".."b"`, `"a"..` or `..`, from either end.
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'static> {
        self.state().into_range(&keys.into())
    }

    /// Iterates over the keys that start with `prefix`, from either end.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<'static> {
        self.range(Interval::prefix(copy(prefix)))
    }

    /// The current state, which later writes and compactions do not change. In the body of a
    /// transaction, that is the state before it.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let mut state = self.state();
        state.writes = None;
        state
    }

    /// The state at a revision.
    ///
    /// # Errors
    /// [`Error::Compacted`]; [`Error::FutureRevision`].
    pub fn snapshot_at(&self, revision: i64) -> Result<Snapshot> {
        self.snapshot().at(revision)
    }

    /// The revision of the latest write.
    #[must_use]
    pub fn revision(&self) -> i64 {
        transaction::state(&self.scope)
            .map_or_else(|| self.shared.view.revision().0, |it| it.revision())
    }

    /// The oldest revision that can be read or watched.
    #[must_use]
    pub fn oldest_revision(&self) -> i64 {
        transaction::state(&self.scope)
            .map_or_else(|| self.shared.view.compacted(), |it| it.state.compacted)
            .max(1)
    }

    /// The number of keys, without those of other tables. This takes logarithmic time.
    #[doc(alias("len", "is_empty"))]
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.state().key_count()
    }

    /// The size of the keys, their values and their history, which the quota limits.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.shared.bytes_in_use.load(Relaxed)
    }

    /// The quota that is in effect, in bytes.
    #[must_use]
    pub fn quota(&self) -> u64 {
        self.shared.quota.bytes()
    }

    /// What reads see, which includes the writes of a transaction that runs on this thread.
    fn state(&self) -> Snapshot {
        transaction::state(&self.scope)
            .unwrap_or_else(|| Snapshot::of(&self.shared.view, &self.scope))
    }
}

/// Watching. A watcher gets each change from the revision `from` on, once and in order. To continue
/// after a [`Snapshot`], pass its revision plus 1. With 0, it gets all changes from now on.
impl Db {
    /// Watches a range of keys, such as `"a".."b"` or `..`.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` is too old. [`Error::FutureRevision`] if it is beyond the
    /// next revision.
    pub fn watch_range(&self, keys: impl Into<Interval>, from: i64) -> Result<Watcher> {
        Watcher::new(&self.shared, &self.scope, &keys.into(), from)
    }

    /// Watches the keys that start with `prefix`.
    ///
    /// # Errors
    /// As [`Db::watch_range`].
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>, from: i64) -> Result<Watcher> {
        self.watch_range(Interval::prefix(copy(prefix)), from)
    }

    /// Watches one key.
    ///
    /// # Errors
    /// As [`Db::watch_range`].
    pub fn watch(&self, key: impl AsRef<[u8]>, from: i64) -> Result<Watcher> {
        self.watch_range(copy(key), from)
    }
}

/// Writing. These calls block until the write is durable.
impl Db {
    /// Sets a key, and returns the revision of the write. The key no longer has a lease.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key, or a value over 64 MiB.
    #[doc(alias("insert"))]
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64> {
        self.put_with_lease(key, value, LeaseId(0))
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty key.
    #[doc(alias("remove"))]
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        Ok(self.delete_range(copy(key))? > 0)
    }

    /// Deletes a range of keys atomically. Returns their number.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if the disk is full and there are more than about a million keys.
    /// Delete smaller ranges then.
    pub fn delete_range(&self, keys: impl Into<Interval>) -> Result<u64> {
        let (scope, keys) = (self.scope.clone(), keys.into());
        self.shared.write_queued(move |writer| writer.delete(&scope, keys)).map(i64::unsigned_abs)
    }

    /// Deletes the keys that start with `prefix`, atomically. Returns their number.
    ///
    /// # Errors
    /// As [`Db::delete_range`].
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
        self.delete_range(Interval::prefix(copy(prefix)))
    }

    /// Applies a batch atomically, at one revision, and returns the store's revision. Watchers get
    /// its events in the order of the keys.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let db = revd_mvcc::Db::open(&dir)?;
    /// let mut batch = revd_mvcc::db::WriteBatch::new();
    /// batch.delete("open/17");
    /// batch.put("closed/17", "paid");
    /// assert_eq!(db.write(batch)?, 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Db::put_with_lease`]. Nothing is written then.
    pub fn write(&self, batch: WriteBatch) -> Result<i64> {
        let writes = batch.into_writes(&self.scope)?;
        self.shared.write_queued(move |writer| writes.apply(writer))
    }

    /// Sets a key to `new` if its value is `expected`, atomically, and returns whether it was.
    /// `None` stands for a key that does not exist. The key keeps its lease.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let db = revd_mvcc::Db::open(&dir)?;
    /// assert!(db.compare_and_swap("owner", None, Some("ann"))?);
    /// assert!(!db.compare_and_swap("owner", None, Some(b"bob"))?);
    /// assert!(db.compare_and_swap("owner", db.get("owner")?, Some("bob".into()))?);
    /// assert!(db.compare_and_swap("owner", Some("bob"), None)?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Db::put`].
    pub fn compare_and_swap<V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<V>,
        new: Option<V>,
    ) -> Result<bool> {
        self.try_transact(|txn| txn.compare_and_swap(key, expected, new))
    }

    /// Runs `body` once, on the latest state. If it succeeds, all its writes take effect
    /// atomically, at one revision. If it fails or panics, none does.
    ///
    /// Transactions never conflict, because other writes wait while `body` runs. So keep it short.
    /// On its thread, reads of the `Db` and of its tables also see the transaction's own writes.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let db = revd_mvcc::Db::open(&dir)?;
    /// let count = db.transact(|txn| {
    ///     let stored = txn.get("count")?.unwrap_or("0".into());
    ///     let count = str::from_utf8(&stored)?.parse::<u64>()? + 1;
    ///     txn.put("count", count.to_string())?;
    ///     Ok(count)
    /// })?;
    /// assert_eq!(count, 1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Aborted`] holds any error of your own. [`Error::Invalid`] if `body` writes through
    /// the `Db` instead of the [`Transaction`].
    pub fn transact<T>(
        &self,
        body: impl FnOnce(&mut Transaction<'_>) -> Result<T, BoxError>,
    ) -> Result<T> {
        self.try_transact(|txn| body(txn).map_err(Error::of_body))
    }

    /// Like [`Db::transact`], with an error type of your own.
    ///
    /// # Errors
    /// That of `body`, unchanged, or that of the store.
    pub fn try_transact<T, E: From<Error>>(
        &self,
        body: impl FnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let outcome = self.shared.write(|writer| transaction::run(writer, &self.scope, body))?;
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Leases. When a lease expires or is revoked, its keys are deleted at one revision. Its time to
/// live (TTL) [also passes while the store is closed](Options::leases_expire_while_closed).
impl Db {
    /// Creates a lease. The TTL is rounded up to whole seconds. IDs are never reused.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a TTL above [`LEASE_TTL_MAX`](crate::LEASE_TTL_MAX) seconds.
    pub fn grant_lease(&self, ttl: Duration) -> Result<LeaseId> {
        self.shared.write(|writer| writer.grant(ttl))
    }

    /// Like [`Db::put`], and attaches the key to a lease.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`], and as [`Db::put`].
    pub fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) -> Result<i64> {
        let put = Put { lease: lease.into().0, ..Put::new(self.scope.owned_key(key), copy(value)) };
        self.shared.write_queued(move |writer| writer.put(put))
    }

    /// Restarts a lease at its full TTL. By default, only its first renewal after an opening or a
    /// backup is a write. The others do not block. None waits for queued writes, which could let
    /// the lease expire, so it may succeed before a queued revocation.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub fn keep_alive(&self, lease: impl Into<LeaseId>) -> Result<()> {
        let lease = lease.into();
        if self.shared.inbox.renew_lease(lease)?.is_none() {
            return Ok(());
        }
        if transaction::state(&self.scope).is_some() {
            // It cannot be written before that transaction.
            drop(self.keep_alive_async(lease));
            return Ok(());
        }
        let renewal = self.shared.inbox.begin_renewal(lease)?;
        self.shared.write_now(|writer| writer.renew(renewal))
    }

    /// The time until a lease expires.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub fn time_to_live(&self, lease: impl Into<LeaseId>) -> Result<Duration> {
        self.shared.inbox.time_left(lease.into())
    }

    /// Removes a lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`].
    pub fn revoke_lease(&self, lease: impl Into<LeaseId>) -> Result<()> {
        self.shared.write(|writer| writer.revoke(lease.into()))
    }
}

/// Maintenance. None of it is needed with the default [`Options`].
impl Db {
    /// Discards the history before `revision`, unless that is done already. Its space is freed in
    /// the background.
    ///
    /// # Errors
    /// [`Error::FutureRevision`].
    pub fn compact(&self, revision: i64) -> Result<()> {
        self.shared.write(|writer| writer.compact(revision))
    }

    /// Does the maintenance that is due, and blocks until it is done: applies the [`Retention`],
    /// frees space, and writes a checkpoint if one is due.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn maintain(&self) -> Result<()> {
        maintenance::catch_up(&self.shared)
    }

    /// Waits until all earlier writes are durable: the queued ones, and those that were made
    /// [without a sync](Options::sync_each_write).
    ///
    /// # Errors
    /// [`Error::Unobserved`], and if the disk fails.
    #[doc(alias("flush", "persist"))]
    pub fn sync(&self) -> Result<()> {
        self.shared.write(|_| Ok(()))?;
        self.shared.between_writes(writer::Writer::sync)
    }

    /// Reads all stored data, and checks its checksums and that the index agrees with it. Writes
    /// continue meanwhile.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for the first damage.
    pub fn verify(&self) -> Result<()> {
        self.shared.wait_for_earlier()?;
        let (wal, state) = self.shared.between_writes(|writer| {
            writer.finish_checkpoint();
            if self.shared.options.store.tests_images {
                // This also checks the writer's own invariants.
                writer.store.verify().map_err(|fatal| Error::of_store(fatal, &writer.path))?;
            }
            Ok((Arc::clone(&writer.wal), Snapshot::of(&self.shared.view, &self.scope)))
        })?;
        state.verify()?;
        wal.verify().map(drop).map_err(|error| Error::of_wal(error, self.scope.path()))
    }

    /// Copies the store with its history to the directory `to`, which must be empty or absent,
    /// while writes continue. Returns the revision of the copy. [`Db::open`] opens it.
    ///
    /// The original itself uses the next revisions. So the first write to a copy *skips* to a
    /// revision of 16 digits, and a watcher that resumes from one in between gets an error.
    ///
    /// # Errors
    /// If `to` cannot be written. It is then left empty. After a crash, an incomplete copy cannot
    /// be opened.
    pub fn backup(&self, to: impl AsRef<Path>) -> Result<i64> {
        backup::write(&self.shared, to.as_ref())
    }

    /// Like [`Db::backup`], as a stream of bytes for [`Db::restore`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if 16 backups are running.
    pub fn backup_stream(&self) -> Result<Backup> {
        Backup::begin(&self.shared)
    }
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut db = f.debug_struct("Db");
        db.field("file", &self.shared.tree_path).field("revision", &self.revision());
        db.finish_non_exhaustive()
    }
}

fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}
