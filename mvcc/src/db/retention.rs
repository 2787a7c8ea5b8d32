//! Applies the retention policy, and limits the history and the garbage to the space that is left.
//!
//! That takes no I/O, so each commit does it, and no writer can get ahead of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::Disk;

use super::error::{Error, Result};
use super::leases::now;
use super::options::{Options, Retention};
use super::settings::unless_full;
use super::writer::Writer;
use crate::compaction::Allowance;

/// The limits of [`Retention::Automatic`]. That many writes of one key each leave fewer versions.
pub(super) const AUTOMATIC_REVISIONS: u64 = 100_000;
const AUTOMATIC_VERSIONS: u64 = 250_000;
const AUTOMATIC_BYTES_MIN: u64 = 64 << 20;

/// The history may take as much of the disk as is still free, and at least this.
const SHARED_DISK_BYTES_MIN: u64 = 16 << 20;

/// The free space is measured again when the store has grown by an eighth of it, and at least this.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

pub(super) struct Limits {
    pub(super) retention: Retention,
    /// Whether commits apply these limits, and writes pay for compaction.
    pub(super) is_automatic: bool,
    /// Whether writes continue, for which sweeps are postponed further.
    pub(super) is_busy: bool,
    /// The revision at the opening, if no retention was ever set. An earlier release may have had
    /// one, so the default applies only once this run has written.
    pub(super) unchanged: Option<i64>,
    disk: Arc<dyn Disk>,
    /// The bytes in use and the free bytes on the disk, when those were last measured.
    measured: Option<(u64, u64)>,
    /// When the next revisions outlive their retention period.
    pub(super) next_expiry: Option<Instant>,
}

impl Limits {
    pub(super) fn new(options: &Options, retention: Retention) -> Self {
        Self {
            retention,
            is_automatic: options.maintains_in_background,
            is_busy: options.maintains_in_background,
            disk: Arc::clone(&options.disk),
            unchanged: None,
            measured: None,
            next_expiry: None,
        }
    }
}

impl Writer {
    /// The revision that was the latest one `period` ago, or `oldest`.
    fn expired(&mut self, period: Duration, oldest: i64, latest: i64) -> Result<i64> {
        let (now, step, samples) = (now(), period / 8, &mut self.settings.samples);
        samples.retain(|(_, revision)| *revision > oldest);
        // The clock may have been set back.
        samples.iter_mut().for_each(|(at, _)| *at = now.min(*at));
        let last = samples.back().copied();
        let is_unsampled = latest > last.map_or(oldest, |(_, revision)| revision);
        let next_sample = last.map_or(Some(now), |(at, _)| at.checked_add(step));
        let is_sampled = is_unsampled && next_sample.is_some_and(|at| at <= now);
        samples.extend(is_sampled.then_some((now, latest)));
        let expiries = samples.iter().filter_map(|(at, _)| at.checked_add(period));
        let next =
            expiries.chain(next_sample.filter(|_| is_unsampled)).filter(|at| *at > now).min();
        self.limits.next_expiry = next.and_then(|at| Instant::now().checked_add(at - now));
        let expired = samples.iter().rev().find(|(at, _)| now - *at >= period);
        let expired = expired.map_or(oldest, |(_, revision)| *revision);
        if is_sampled {
            unless_full(self.put_settings().map(drop))?;
        }
        Ok(expired)
    }

    /// Records that all revisions so far exist now, so that their period passes while the store is
    /// closed. That replaces the last sample, unless it is a step after the one before it.
    pub(super) fn sample_for_closing(&mut self) {
        let (latest, samples) = (self.store.revision().0, &mut self.settings.samples);
        if let Retention::Period(period) = self.limits.retention
            && samples.back().is_none_or(|(_, revision)| *revision < latest)
        {
            let mut times = samples.iter().rev().map(|(at, _)| *at);
            if times
                .next()
                .zip(times.next())
                .is_some_and(|(last, before)| last < before + period / 8)
            {
                samples.pop_back();
            }
            samples.push_back((now(), latest));
        }
    }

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
        let floor = self.floor(latest, true)?;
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

    /// The oldest revision that the retention keeps. With `has_slack`, it does not move before a
    /// quarter more has collected.
    pub(super) fn floor(&mut self, latest: i64, has_slack: bool) -> Result<i64> {
        let oldest = self.store.compacted().max(1);
        let by_count = |kept: u64| {
            let (kept, gaps) = (kept.min(i64::MAX as u64 / 2) as i64, self.store.gaps());
            let slack = if has_slack { kept / 4 } else { 0 };
            if gaps.before(latest, kept + slack) > oldest { gaps.before(latest, kept) } else { 0 }
        };
        Ok(match self.limits.retention {
            Retention::Automatic if self.limits.unchanged == Some(self.store.revision().0) => 0,
            Retention::Automatic => {
                let floor = by_count(AUTOMATIC_REVISIONS).max(self.floor_by_amount());
                floor.max(self.floor_by_space())
            }
            Retention::Revisions(kept) => by_count(kept),
            Retention::Period(period) => self.expired(period, oldest, latest)?,
            Retention::Bytes(bytes) => self.floor_by_bytes(bytes),
            Retention::Manual => 0,
        })
    }

    /// The floor that the disk or the quota requires, or 0.
    fn floor_by_space(&mut self) -> i64 {
        let history = self.store.sizes().history().bytes;
        let needed = self.store.bytes_in_use().saturating_sub(self.store.garbage_bytes());
        let in_quota = if self.quota.is_ample(needed) { u64::MAX } else { history / 2 };
        let limit = in_quota.min(self.share_of_disk());
        self.floor_by_bytes(limit)
    }

    fn floor_by_bytes(&self, limit: u64) -> i64 {
        // The sizes are rounded down by up to a ninth, so this keeps at most a quarter more.
        if self.store.sizes().history().bytes <= limit.saturating_add(limit / 10) {
            return 0;
        }
        let mut floors = self.store.sizes().floors();
        floors.find(|(_, left)| left.bytes <= limit).map_or(i64::MAX, |(floor, _)| floor)
    }

    /// The floor that leaves at least the default number of old versions or bytes, or 0. So a large
    /// deletion stays until as many have followed it, and a watcher has time to read it.
    fn floor_by_amount(&self) -> i64 {
        let sizes = self.store.sizes();
        let (history, bytes) = (sizes.history(), sizes.live().bytes.max(AUTOMATIC_BYTES_MIN));
        if history.records <= AUTOMATIC_VERSIONS / 4 * 5 && history.bytes <= bytes + bytes / 10 {
            return 0;
        }
        let floors = sizes.floors();
        let floors = floors
            .take_while(|(_, left)| left.records >= AUTOMATIC_VERSIONS || left.bytes >= bytes);
        floors.last().map_or(0, |(floor, _)| floor)
    }
}
