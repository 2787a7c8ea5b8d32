//! Bulk loading of a new store from records with given revisions, as when migrating or restoring.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Table};
use revd_disk::Disk;

use super::cell::tables;
use super::error::ImportError;
use super::staging::StagingTree;
use crate::StoreOptions;
use crate::index::RecordPos;
use crate::key_value::{KeyValueRef, LeaseId};
use crate::leases::Lease;
use crate::record::{self, PUT, TOMBSTONE};
use crate::store::{LEASES, write_meta_rows};

/// A store's compaction progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionProgress {
    /// The last scheduled compaction; `None` if there was none.
    pub scheduled: Option<i64>,
    /// The last finished compaction. If it is older than `scheduled`, the store resumes that one.
    pub finished: Option<i64>,
}

/// Builds a store from another store's history, preserving its revisions.
///
/// Like an [`Import`](crate::Import), it writes to a staging file next to the store's file.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// use revd_mvcc::store::{BulkLoader, CompactionProgress, KeyValueRef, StoreOptions};
/// use revd_mvcc::{Store};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let disk = Arc::new(revd_disk::Sim::new(1));
/// let options = StoreOptions::new([7; 16]);
/// let mut loader = BulkLoader::begin(disk.clone(), Path::new("store"), &options)?;
/// let mut pear = KeyValueRef { key: b"pear", value: b"green", ..KeyValueRef::default() };
/// (pear.create_revision, pear.mod_revision, pear.version) = (7, 9, 3);
/// loader.put(0, pear)?;
/// loader.deletion((12, 0), b"apple")?;
/// loader.finish(CompactionProgress::default(), b"")?;
///
/// let (store, _) = Store::open(disk, Path::new("store"), options)?;
/// assert_eq!(store.revision().0, 12);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct BulkLoader {
    staging: StagingTree,
    /// The revision of the last record, main and sub.
    last: (u64, u64),
    head: Vec<u8>,
}

impl BulkLoader {
    /// Starts writing a store that will be installed at `path`.
    ///
    /// # Errors
    /// [`ImportError::Create`] or [`ImportError::Disk`] if the file cannot be created.
    pub fn begin(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: &StoreOptions,
    ) -> Result<Self, ImportError> {
        let path = &*disk.absolute(path)?;
        let staging = StagingTree::create(disk, path, options)?;
        Ok(Self::resume_after(staging, (0, 0)))
    }

    /// Continues after the record `last`.
    pub(super) fn resume_after(staging: StagingTree, last: (u64, u64)) -> Self {
        Self { staging, last, head: Vec::new() }
    }

    /// The revision of the last record; 0 if there is none.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.last.0 as i64
    }

    /// Adds a lease. A key whose lease is never added is not attached to any lease.
    ///
    /// # Errors
    /// [`ImportError::Write`]; the load cannot continue.
    pub fn lease(&mut self, id: LeaseId, lease: Lease) -> Result<(), ImportError> {
        let key = Key { main: id.0 as u64, sub: 0, kind: 0 };
        Ok(self.staging.tree.put_row(LEASES, key, &lease.encode())?)
    }

    /// Adds a row to one of the application's tables.
    ///
    /// # Errors
    /// [`ImportError::Write`]; the load cannot continue.
    ///
    /// # Panics
    /// If `table` is not one of the application's.
    pub fn row(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), ImportError> {
        assert!(
            table != LEASES && tables().any(|owned| owned == table),
            "the table must be one of the application's tables (8 to 15)"
        );
        Ok(self.staging.tree.put_row(table, key, value)?)
    }

    /// Adds a version of a key, at its `mod_revision` and sub-revision `sub`. Revisions must
    /// increase from call to call.
    ///
    /// # Errors
    /// [`ImportError::Record`] if the record is invalid; nothing was added. After any other error
    /// the load cannot continue.
    pub fn put(&mut self, sub: u64, kv: KeyValueRef<'_>) -> Result<(), ImportError> {
        self.record(sub, true, kv)
    }

    /// Adds a tombstone for `key` at `revision`, given as (main, sub).
    ///
    /// # Errors
    /// As [`BulkLoader::put`].
    pub fn deletion(&mut self, revision: (u64, u64), key: &[u8]) -> Result<(), ImportError> {
        let (main, sub) = revision;
        let mod_revision = main as i64;
        self.record(sub, false, KeyValueRef { key, mod_revision, ..KeyValueRef::default() })
    }

    fn record(&mut self, sub: u64, is_put: bool, kv: KeyValueRef<'_>) -> Result<(), ImportError> {
        let bad = |what| ImportError::Record { main: kv.mod_revision as u64, sub, what };
        let (main, sub) = record::check_external(self.last, is_put, sub, kv).map_err(bad)?;
        let stored = record::encode(is_put, kv, &mut self.head);
        let key = Key { main, sub, kind: if is_put { PUT } else { TOMBSTONE } };
        self.staging.tree.append(key, &self.head, &stored)?;
        self.last = (main, sub);
        self.staging.record_write(self.head.len() + stored.len(), Vec::new)
    }

    /// Makes the store durable and installs it, with `metadata` as its checkpoint metadata.
    ///
    /// # Errors
    /// [`ImportError`]. After a crash the store is either complete or absent.
    pub fn finish(
        mut self,
        compactions: CompactionProgress,
        metadata: &[u8],
    ) -> Result<(), ImportError> {
        let [scheduled, finished] =
            [compactions.scheduled, compactions.finished].map(|at| at.unwrap_or(-1));
        let main = scheduled.max(finished).max(0) as u64;
        if main >= RecordPos::MAIN_END {
            return Err(ImportError::Record {
                main,
                sub: 0,
                what: "the compact revision must be below 2^56",
            });
        }
        write_meta_rows(&mut self.staging.tree, scheduled.max(finished), finished)?;
        self.staging.save(metadata)?;
        self.staging.close().install()
    }
}
