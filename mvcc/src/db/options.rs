//! The settings of a [`Db`](super::Db).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::{Disk, Real};

use super::error::{Error, Result};
use crate::Quota;

/// The store ID in the tree and in the WAL, which keeps other users of these crates from opening
/// them.
const STORE_ID: [u8; 16] = *b"revd-mvcc Db\0\0\0\0";

/// Half of what the file can have, which leaves room for snapshots and checkpoints.
const QUOTA_MAX: u64 = 32 << 30;

/// The settings of a [`Db`](super::Db).
///
/// ```
/// use revd_mvcc::db::{Options, Retention};
///
/// let options = Options::default().quota(100 << 20).retention(Retention::Revisions(1_000));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    quota: u64,
    pub(super) creates: bool,
    pub(super) stores_deadlines: bool,
    pub(super) retention: Retention,
    /// The old versions and tombstones that suffice as the history.
    pub(super) versions: u64,
    pub(super) maintains_in_background: bool,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) store: crate::StoreOptions,
}

/// How much history a store keeps, for watches and for reads of earlier revisions. Compaction runs
/// in steps, so up to a quarter more is kept. Older history is *garbage*, whose space is freed when
/// it reaches 1.25 times that of the data and its history, or half of it once writes pause. Writers
/// help with that if they get ahead. [`Db::compact`](super::Db::compact) frees all of it.
///
/// Current data comes first: the store keeps less history if less than 10% of the quota is free,
/// if that makes a write fit, or if the history exceeds both 16 MiB and the free disk space. Only
/// [`Retention::Manual`] prevents that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// This many revisions before the latest one.
    Revisions(u64),
    /// The revisions of this period. Those from before the store was opened count as written then.
    Period(Duration),
    /// Everything, until you call [`Db::compact`](super::Db::compact).
    Manual,
    /// Overwritten and deleted versions of this total size, counting their keys and values.
    Bytes(u64),
}

impl Default for Options {
    fn default() -> Self {
        Self {
            quota: Quota::DEFAULT.bytes(),
            creates: true,
            stores_deadlines: false,
            retention: Retention::Revisions(100_000),
            // More than that many writes of one key each can leave.
            versions: 250_000,
            maintains_in_background: true,
            disk: Arc::new(Real::new()),
            store: for_store(),
        }
    }
}

impl Options {
    /// Limits the size of the keys, their values and their history, in bytes. At the limit, puts
    /// fail until there is space again; reads, deletions and compaction still work. The files take
    /// more space than this. Default: 2 GiB. The most is 32 GiB; see [`Options::check`].
    pub fn quota(self, bytes: u64) -> Self {
        Self { quota: bytes, ..self }
    }

    /// Sets how much history is kept. Default: 100,000 revisions, or as many as have left the
    /// latest 250,000 old versions and tombstones, if those are fewer.
    pub fn retention(self, retention: Retention) -> Self {
        Self { retention, versions: u64::MAX, ..self }
    }

    /// With `false`, opening fails with [`Error::NotFound`] if there is no store. Default: `true`.
    pub fn create(self, creates: bool) -> Self {
        Self { creates, ..self }
    }

    /// With `true`, a lease's time also passes while the store is closed, by the system's clock.
    /// Each renewal is then a write. Default: `false`, which restarts each lease at its full TTL.
    pub fn leases_expire_while_closed(self, stores_deadlines: bool) -> Self {
        Self { stores_deadlines, ..self }
    }

    /// Returns these options if all are within their limits. Opening accepts others too, and uses
    /// the limit instead, which [`Db::quota`](super::Db::quota) shows.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the option and its limit.
    pub fn check(self) -> Result<Self> {
        let invalid = |name, bytes, limit| {
            Err(Error::Invalid(format!(
                "a {name} of {bytes} bytes is too large; set at most {limit}"
            )))
        };
        match self.retention {
            _ if self.quota > QUOTA_MAX => invalid("quota", self.quota, QUOTA_MAX),
            Retention::Bytes(bytes) if bytes > self.quota => {
                invalid("retention", bytes, self.quota)
            }
            _ => Ok(self),
        }
    }

    pub(super) fn effective_quota(&self) -> Quota {
        Quota::new(self.quota.min(QUOTA_MAX))
    }

    /// With `false`, maintenance happens only in [`Db::maintain`](super::Db::maintain), so that a
    /// test is deterministic. Default: `true`.
    pub fn background_maintenance(self, is_enabled: bool) -> Self {
        Self { maintains_in_background: is_enabled, ..self }
    }

    /// Sets the file system, such as a [`Sim`](revd_disk::Sim) in a test. Default: the real one.
    pub fn disk(self, disk: impl Disk + 'static) -> Self {
        Self { disk: Arc::new(disk), ..self }
    }

    /// For revd's tests; see the field of this name in [`crate::StoreOptions`].
    #[doc(hidden)]
    pub fn tests_images(self) -> Self {
        Self { store: crate::StoreOptions { tests_images: true, ..self.store }, ..self }
    }
}

pub(super) fn for_store() -> crate::StoreOptions {
    crate::StoreOptions {
        // Each step of compaction waits for a commit, so small ones would not keep up.
        sweep_keys: 8192,
        records_hashes: false,
        counts_recent_revisions: false,
        cancels_readers: false,
        ..crate::StoreOptions::new(STORE_ID)
    }
}

/// The WAL keeps several segments, which must leave a small disk to the data.
pub(super) fn for_wal_in(disk: &dyn Disk, dir: &Path) -> revd_wal::Options {
    let mut options = for_wal();
    if let Some(free) = dir.ancestors().find_map(|dir| disk.free_bytes(dir)) {
        options.segment_bytes = options.segment_bytes.min((free / 32) >> 20 << 20).max(1 << 20);
    }
    options
}

pub(super) fn for_wal() -> revd_wal::Options {
    let mut options = revd_wal::Options::default();
    (options.owner, options.segment_bytes) = (STORE_ID, 16 << 20);
    options.fill_ahead_bytes = 4 << 20;
    options
}
