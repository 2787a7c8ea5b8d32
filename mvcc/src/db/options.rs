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

/// Less than an empty store needs.
const QUOTA_MIN: u64 = 16 << 10;

/// The settings of a [`Db`](super::Db). A store remembers its [quota](Options::quota), its
/// [retention](Options::retention) and how [leases expire](Options::leases_expire_while_closed),
/// and keeps each that you do not set.
///
/// ```
/// use revd_mvcc::db::{Options, Retention};
///
/// let options = Options::default().quota(100 << 20).retention(Retention::Revisions(1_000));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    pub(super) remembered: Remembered,
    pub(super) creates: bool,
    pub(super) syncs: bool,
    pub(super) maintains_in_background: bool,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) store: crate::StoreOptions,
}

/// The options that a store remembers, as far as they are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Remembered {
    pub(super) quota: Option<u64>,
    pub(super) retention: Option<Retention>,
    pub(super) stores_renewals: Option<bool>,
}

impl Remembered {
    pub(super) fn or(self, stored: Self) -> Self {
        Self {
            quota: self.quota.or(stored.quota),
            retention: self.retention.or(stored.retention),
            stores_renewals: self.stores_renewals.or(stored.stores_renewals),
        }
    }

    pub(super) fn quota(self) -> Quota {
        self.quota.map_or(Quota::DEFAULT, Quota::new)
    }

    pub(super) fn check(self) -> Result<()> {
        let quota = self.quota().bytes();
        Err(Error::Invalid(match self.retention {
            _ if !(QUOTA_MIN..=QUOTA_MAX).contains(&quota) => {
                let limits = format!("at least {QUOTA_MIN}, and at most {QUOTA_MAX}");
                format!("a quota of {quota} bytes is impossible; set {limits}")
            }
            Some(Retention::Bytes(bytes)) if bytes > quota => {
                format!("a retention of {bytes} bytes is too large; set at most the quota, {quota}")
            }
            _ => return Ok(()),
        }))
    }
}

/// How much history a store keeps, for watches and for reads of earlier revisions. Compaction runs
/// in steps, so up to a quarter more is kept. Older history is *garbage*, whose space is freed when
/// it reaches 1.25 times that of the data and its history, or half of it once writes pause. Writers
/// help with that if they get ahead. [`Db::compact`](super::Db::compact) frees all of it.
///
/// Only the default gives way to current data. With any other, a write that does not fit beside
/// the history fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// The least of 100,000 revisions, 250,000 old versions and tombstones, and the size of the
    /// current data or 64 MiB if that is more. It keeps less if under 10% of the quota is free, if
    /// that makes a write fit, or if the history exceeds both 16 MiB and the free disk space.
    #[default]
    Automatic,
    /// This many revisions before the latest one.
    Revisions(u64),
    /// The revisions of this period, by the system's clock. It passes while the store is closed.
    Period(Duration),
    /// Everything, until you call [`Db::compact`](super::Db::compact).
    Manual,
    /// Overwritten and deleted versions of this total size, counting their keys and values.
    Bytes(u64),
}

impl Default for Options {
    fn default() -> Self {
        Self {
            remembered: Remembered::default(),
            creates: true,
            syncs: true,
            maintains_in_background: true,
            disk: Arc::new(Real::new()),
            store: for_store(),
        }
    }
}

impl Options {
    /// Limits the size of the keys, their values and their history, in bytes. At the limit, puts
    /// fail until there is space again; reads, deletions and compaction still work. The files take
    /// more space than this. Default: 2 GiB. The most is 32 GiB.
    pub fn quota(mut self, bytes: u64) -> Self {
        self.remembered.quota = Some(bytes);
        self
    }

    /// Sets how much history is kept. Default: [`Retention::Automatic`].
    pub fn retention(mut self, retention: Retention) -> Self {
        self.remembered.retention = Some(retention);
        self
    }

    /// With `false`, a write returns before it is durable, which is within about a second, or at
    /// [`Db::sync`](super::Db::sync). A crash, also of the process alone, then loses the last
    /// writes, but never one before another that stays. It is not remembered. Default: `true`.
    pub fn sync_each_write(self, syncs: bool) -> Self {
        Self { syncs, ..self }
    }

    /// With `false`, opening fails with [`Error::NotFound`] if there is no store. Default: `true`.
    pub fn create(self, creates: bool) -> Self {
        Self { creates, ..self }
    }

    /// By default, a lease's time passes while the store is closed, by the system's clock.
    /// Renewals are not written, so after a crash, each lease that was granted or renewed in that
    /// run gets its full TTL once more.
    ///
    /// With `true`, each renewal is a write, and a crash extends no lease. With `false`, each
    /// opening restarts all leases at their full TTL.
    pub fn leases_expire_while_closed(mut self, stores_renewals: bool) -> Self {
        self.remembered.stores_renewals = Some(stores_renewals);
        self
    }

    /// Returns these options if all are possible. Opening checks that too.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the option and its limit.
    pub fn check(self) -> Result<Self> {
        self.remembered.check().map(|()| self)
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
        // Each step of compaction waits for the writer, so small ones would not keep up.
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
