//! Applies the retention policy, and limits the history and the garbage to the space that is left.
//!
//! That takes no I/O, so each commit does it, and no writer can get ahead of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::Disk;

use super::error::{Error, Result};
use super::options::{Options, Retention};
use super::writer::Writer;
use crate::compaction::Allowance;

/// The history may take as much of the disk as is still free, and at least this.
const SHARED_DISK_BYTES_MIN: u64 = 16 << 20;

/// The free space is measured again when the store has grown by an eighth of it, and at least this.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

pub(super) struct Limits {
    pub(super) retention: Retention,
    versions: u64,
    /// Whether commits apply these limits, and writes pay for compaction.
    pub(super) is_automatic: bool,
    /// Whether writes continue, for which sweeps are postponed further.
    pub(super) is_busy: bool,
    disk: Arc<dyn Disk>,
    /// The bytes in use and the free bytes on the disk, when those were last measured.
    measured: Option<(u64, u64)>,
    /// The latest revision at earlier times, oldest first, for [`Retention::Period`].
    samples: VecDeque<(Instant, i64)>,
    /// When the next revisions outlive their retention period.
    pub(super) next_expiry: Option<Instant>,
}

impl Limits {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            retention: options.retention,
            versions: options.versions,
            is_automatic: options.maintains_in_background,
            is_busy: options.maintains_in_background,
            disk: Arc::clone(&options.disk),
            measured: None,
            samples: VecDeque::new(),
            next_expiry: None,
        }
    }

    /// The revision that was the latest one `period` ago, or `oldest`.
    fn expired(&mut self, period: Duration, oldest: i64, latest: i64) -> i64 {
        let (now, step) = (Instant::now(), period / 8);
        self.samples.retain(|(_, revision)| *revision > oldest);
        let last = self.samples.back().copied();
        let is_unsampled = latest > last.map_or(oldest, |(_, revision)| revision);
        let next_sample = last.map_or(Some(now), |(at, _)| at.checked_add(step));
        if is_unsampled && next_sample.is_some_and(|at| at <= now) {
            self.samples.push_back((now, latest));
        }
        let expiries = self.samples.iter().filter_map(|(at, _)| at.checked_add(period));
        let times = expiries.chain(next_sample.filter(|_| is_unsampled));
        self.next_expiry = times.filter(|at| *at > now).min();
        let expired = self.samples.iter().rev().find(|(at, _)| now - *at >= period);
        expired.map_or(oldest, |(_, revision)| *revision)
    }
}

impl Writer {
    pub(super) fn measure_disk(&mut self) -> u64 {
        let (used, free) = (self.store.bytes_in_use(), self.limits.disk.free_bytes(&self.path));
        // A backup that fills the disk fails, and returns its space.
        let free = free.filter(|_| !self.backups.is_locked()).unwrap_or(u64::MAX);
        self.limits.measured = Some((used, free));
        free
    }

    pub(super) fn free_bytes(&mut self) -> u64 {
        let used = self.store.bytes_in_use();
        match self.limits.measured.map(|(before, free)| (used.saturating_sub(before), free)) {
            Some((grown, free)) if grown < GROWTH_BYTES_MIN.max(free / 8) => {
                free.saturating_sub(grown)
            }
            _ => self.measure_disk(),
        }
    }

    /// The most of the disk that the history may take.
    pub(super) fn share_of_disk(&mut self) -> u64 {
        self.free_bytes().max(SHARED_DISK_BYTES_MIN)
    }

    /// Compacts up to `latest` at most, and decides how much garbage may stay.
    pub(super) fn apply_limits(&mut self, latest: i64) -> Result<()> {
        let oldest = self.store.compacted().max(1);
        let by_age = match self.limits.retention {
            Retention::Revisions(kept) => {
                let kept = kept.min(i64::MAX as u64 / 2) as i64;
                if latest - oldest > kept + kept / 4 { latest - kept } else { oldest }
            }
            Retention::Period(period) => self.limits.expired(period, oldest, latest),
            Retention::Bytes(_) | Retention::Manual => oldest,
        };
        let floor = by_age.max(self.floor_by_bytes()).max(self.floor_by_versions());
        match self.discard_history(floor.min(latest)) {
            Err(Error::DiskFull(_)) => _ = self.store.remove_compacted(),
            done => done?,
        }
        // Writes continue during a pass, and its old leaves stay until later checkpoints.
        let in_quota = self.quota.bytes().saturating_sub(self.store.bytes_in_use());
        let room = in_quota.min(self.free_bytes() / 2) + self.store.garbage_bytes();
        let allowance = if self.limits.is_busy { Allowance::LARGE } else { Allowance::SMALL };
        self.store.allow_garbage(allowance.at_most(room / 2));
        Ok(())
    }

    /// The floor that the retention, the disk or the quota requires, or 0.
    fn floor_by_bytes(&mut self) -> i64 {
        let history = self.store.sizes().history().bytes;
        let needed = self.store.bytes_in_use().saturating_sub(self.store.garbage_bytes());
        let in_quota = if self.quota.is_ample(needed) { u64::MAX } else { history / 2 };
        let limit = match self.limits.retention {
            Retention::Manual => return 0,
            Retention::Bytes(bytes) => bytes.min(in_quota),
            _ => in_quota,
        };
        // The sizes are rounded down by up to a ninth, so this keeps at most a quarter more.
        let limit = limit.min(self.share_of_disk());
        if history <= limit.saturating_add(limit / 10) {
            return 0;
        }
        let mut floors = self.store.sizes().floors();
        floors.find(|(_, left)| left.bytes <= limit).map_or(i64::MAX, |(floor, _)| floor)
    }

    /// The floor that leaves at least the default number of old versions, or 0. So a large deletion
    /// stays until as many have followed it, and a watcher has time to read it.
    fn floor_by_versions(&self) -> i64 {
        let (sizes, kept) = (self.store.sizes(), self.limits.versions);
        if sizes.history().records <= kept.saturating_add(kept / 4) {
            return 0;
        }
        let floors = sizes.floors().take_while(|(_, left)| left.records >= kept);
        floors.last().map_or(0, |(floor, _)| floor)
    }
}
