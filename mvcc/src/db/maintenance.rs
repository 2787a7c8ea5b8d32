//! Checkpoints, compaction by the retention policy, and the preparation of the WAL's files.
//!
//! The work happens in bounded rounds, and writes wait only for its short steps in memory. An idle
//! store has no timer, unless revisions are waiting to outlive their retention period, or space is
//! waiting to be returned.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::error::{Error, Result};
use super::history::HistorySize;
use super::options::Retention;
use super::shared::Shared;
use super::space::CHECKPOINTS_TO_FREE;
use super::writer::Writer;
use crate::Fatal;
use crate::store::PINNED_BYTES_MIN;

/// The pause after each round.
const PAUSE: Duration = Duration::from_millis(10);

/// A checkpoint is due after this many bytes of changes, or of WAL. They bound a recovery.
const CHECKPOINT_DIRTY_BYTES: u64 = 4 << 20;
const CHECKPOINT_WAL_BYTES: u64 = 16 << 20;

/// How often an idle store looks whether snapshots still keep space.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

/// The history may take as much of the disk as is still free, and at least this.
const SHARED_DISK_BYTES_MIN: u64 = 16 << 20;

/// Between two rounds, writes may take an eighth of the free space, and at least this.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

const SWEEPS_PER_ROUND: usize = 32;

/// Concurrent appends can keep adding to the WAL's maintenance, which must not delay a checkpoint.
const WAL_STEPS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Maintenance {
    /// Locked during a round. Taken before the writer's lock.
    schedule: Mutex<Schedule>,
    /// Whether there was a write since the last round began.
    is_due: AtomicBool,
    /// The size of the store beyond which a writer waits for the next round.
    bytes_max: AtomicU64,
    is_closed: Mutex<bool>,
    woken: Condvar,
}

#[derive(Default)]
struct Schedule {
    history: HistorySize,
    /// The latest revision at earlier times, oldest first, for [`Retention::Period`].
    samples: VecDeque<(Instant, i64)>,
    /// The bytes that the WAL had written at the last checkpoint.
    logged_bytes: u64,
    /// The checkpoints that are due even without changes.
    checkpoints_due: u32,
    /// When the next revisions outlive their retention period.
    next_expiry: Option<Instant>,
    /// The compact revision whose garbage was last estimated.
    examined: i64,
    /// When the store becomes idle, unless it is already.
    idle_at: Option<Duration>,
}

impl Maintenance {
    pub(super) fn wake(&self) {
        if !self.is_due.load(SeqCst) && !self.is_due.swap(true, SeqCst) {
            let _closed = self.is_closed.lock();
            self.woken.notify_one();
        }
    }

    pub(super) fn close(&self) {
        *self.is_closed.lock() = true;
        self.woken.notify_one();
    }

    /// Pauses, and then waits for a write or until `deadline`.
    fn wait(&self, deadline: Option<Instant>) {
        let mut is_closed = self.is_closed.lock();
        self.woken.wait_while_for(&mut is_closed, |is_closed| !*is_closed, PAUSE);
        let is_idle = |is_closed: &mut bool| !*is_closed && !self.is_due.load(SeqCst);
        match deadline {
            Some(deadline) => drop(self.woken.wait_while_until(&mut is_closed, is_idle, deadline)),
            None => self.woken.wait_while(&mut is_closed, is_idle),
        }
    }
}

/// The maintenance thread.
pub(super) fn run(shared: &Shared) {
    let (maintenance, start) = (&shared.maintenance, Instant::now());
    while !*maintenance.is_closed.lock() && shared.failure.get().is_none() {
        maintenance.is_due.store(false, SeqCst);
        let mut schedule = maintenance.schedule.lock();
        // Writes report a failure, and the next one causes a retry on a full disk.
        let deadline = match schedule.round(shared, start.elapsed(), u64::MAX).unwrap_or(false) {
            true => Some(Instant::now()),
            false => (schedule.idle_at.map(|at| start + at))
                .or_else(|| on_idle(shared).ok()?)
                .into_iter()
                .chain(schedule.next_expiry)
                .min(),
        };
        drop(schedule);
        maintenance.wait(deadline);
    }
}

/// Wakes the thread. On a small disk, a fast writer could take all space before that thread has
/// compacted, so it then runs a round itself.
pub(super) fn after_write(shared: &Shared) {
    let maintenance = &shared.maintenance;
    maintenance.wake();
    let is_behind = || shared.bytes_in_use.load(SeqCst) > maintenance.bytes_max.load(SeqCst);
    if shared.options.maintains_in_background && is_behind() {
        let mut schedule = maintenance.schedule.lock();
        // The write has succeeded, and the next one reports a failure.
        let _ = is_behind().then(|| schedule.round(shared, Duration::ZERO, 0));
    }
}

/// Returns freed memory to the system. Returns when to look for dropped snapshots.
fn on_idle(shared: &Shared) -> Result<Option<Instant>> {
    let (has_freed, stats) = shared
        .between_writes(|writer| Ok((writer.store.take_freed_memory(), writer.store.stats())))?;
    if has_freed {
        revd_disk::release_free_memory();
    }
    Ok((stats.tree.retired_bytes >= PINNED_BYTES_MIN).then(|| Instant::now() + SNAPSHOT_INTERVAL))
}

/// Runs rounds on this thread until nothing is left, or until writes have added new work.
pub(super) fn catch_up(shared: &Shared) -> Result<()> {
    shared.wait_for_earlier()?;
    let (mut schedule, revision) = (shared.maintenance.schedule.lock(), shared.view.revision().0);
    while schedule.round(shared, Duration::ZERO, 0)? && shared.view.compacted() <= revision {}
    Ok(())
}

impl Schedule {
    /// Returns whether it has made progress that another round can continue.
    /// `now` and `spare_max` are for [`Store::keep_spare`](crate::Store::keep_spare).
    fn round(&mut self, shared: &Shared, now: Duration, spare_max: u64) -> Result<bool> {
        let free = shared.options.disk.free_bytes(&shared.tree_path).unwrap_or(u64::MAX);
        let used = shared.bytes_in_use.load(SeqCst);
        shared.maintenance.bytes_max.store(used + GROWTH_BYTES_MIN.max(free / 8), SeqCst);
        // A backup that fills the disk fails, and returns its space.
        let is_copying =
            free < used && shared.between_writes(|writer| Ok(writer.backups.is_locked()))?;
        let share = if is_copying { u64::MAX } else { free.max(SHARED_DISK_BYTES_MIN) };
        let floor = self.floor_by_bytes(shared, share);
        let (wal, has_compacted, is_compacting, has_surplus) = shared.between_writes(|writer| {
            self.idle_at = writer.store.keep_spare(now, spare_max.min(share));
            let (has_compacted, store) = (self.compact(writer, floor, share)?, &mut writer.store);
            Ok((Arc::clone(&writer.wal), has_compacted, store.is_compacting(), store.has_surplus()))
        })?;
        // This only makes appends faster, and they report a failure of their file.
        let prepare_wal = || _ = (0..WAL_STEPS_MAX).all(|_| wal.maintain().unwrap_or(false));
        prepare_wal();
        let sweeps = if is_compacting { sweep(shared, prepare_wal)? } else { 0 };
        // While sweeps continue, the bytes that they have rewritten make checkpoints due.
        if sweeps > 0 {
            self.checkpoints_due = CHECKPOINTS_TO_FREE;
        } else if has_surplus {
            self.checkpoints_due = self.checkpoints_due.max(1);
        }
        let is_wanted = sweeps < SWEEPS_PER_ROUND && self.checkpoints_due > 0;
        let logged_bytes = wal.bytes_written().batches;
        let is_due = is_wanted || logged_bytes - self.logged_bytes >= CHECKPOINT_WAL_BYTES;
        let first_needed = checkpoint(shared, is_due)?;
        if let Some(first_needed) = first_needed {
            self.logged_bytes = logged_bytes;
            // The entries are released regardless, and `maintain` retries the rest.
            let _ = wal.release_segments_before(first_needed);
        }
        self.checkpoints_due -= u32::from(is_wanted);
        Ok(has_compacted || sweeps > 0 || is_wanted)
    }

    /// The floor that the retention or the history's `share` of the disk requires, or 0.
    fn floor_by_bytes(&mut self, shared: &Shared, share: u64) -> i64 {
        let limit = match shared.options.retention {
            Retention::Manual => u64::MAX,
            Retention::Bytes(bytes) => bytes.min(share),
            _ => share,
        };
        if shared.bytes_in_use.load(SeqCst) <= limit {
            return 0;
        }
        // Reads report damage. Here it must not keep a checkpoint from being written.
        self.history.floor_for(&shared.view, limit).unwrap_or(0)
    }

    /// Applies `floor` and the retention policy. Returns whether there are now records to remove.
    fn compact(&mut self, writer: &mut Writer, floor: i64, share: u64) -> Result<bool> {
        let (oldest, latest) = (writer.store.compacted().max(1), writer.store.revision().0);
        let wanted = match writer.retention {
            Retention::Revisions(kept) => {
                let kept = kept.min(i64::MAX as u64 / 2) as i64;
                if latest - oldest > kept + kept / 4 { latest - kept } else { oldest }
            }
            Retention::Period(period) => self.expired(period, oldest, latest),
            Retention::Bytes(_) | Retention::Manual => oldest,
        };
        let is_urgent = floor > oldest && writer.store.bytes_in_use() > share;
        match writer.discard_history(wanted.max(floor)) {
            Ok(()) if is_urgent => return Ok(writer.store.remove_compacted()),
            Err(Error::DiskFull(_)) => _ = writer.store.remove_compacted(),
            done => done?,
        }
        if writer.store.is_compacting() {
            // On a full disk, it continues only after a checkpoint.
            let may_wait = writer.store.dirty_bytes() > 0;
            self.checkpoints_due = self.checkpoints_due.max(may_wait.into());
            return Ok(false);
        }
        let compacted = writer.store.compacted();
        if std::mem::replace(&mut self.examined, compacted) < compacted
            && writer.store.has_much_compacted()
        {
            return Ok(writer.store.remove_compacted());
        }
        Ok(!writer.quota.is_ample(writer.store.bytes_in_use()) && writer.shrink_history()?)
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

/// Runs a round's steps of compaction, and returns their number.
fn sweep(shared: &Shared, after_each: impl Fn()) -> Result<usize> {
    let slot = shared.between_writes(|writer| Ok(Arc::clone(&writer.sweep)))?;
    for steps in 0..SWEEPS_PER_ROUND {
        let (job, mut result) = shared.between_writes(|writer| {
            writer.finish_sweep()?;
            Ok((writer.run(|store| Ok(store.plan_sweep()))?, slot.lock()))
        })?;
        let Some(job) = job else { return Ok(steps) };
        *result = Some(job.run());
        drop(result);
        after_each();
    }
    shared.between_writes(Writer::finish_sweep).map(|_| SWEEPS_PER_ROUND)
}

/// Writes a checkpoint if `is_due`, or if the store has enough changes. Returns the first WAL entry
/// that is then still needed.
fn checkpoint(shared: &Shared, is_due: bool) -> Result<Option<u64>> {
    let slot = shared.between_writes(|writer| {
        let is_due = is_due || writer.store.dirty_bytes() >= CHECKPOINT_DIRTY_BYTES;
        Ok(is_due.then(|| Arc::clone(&writer.checkpoint)))
    })?;
    let Some(slot) = slot else { return Ok(None) };
    let (checkpoint, mut result) = shared.between_writes(|writer| {
        let metadata = writer.progress.encode();
        Ok((writer.run(|store| store.checkpoint(&metadata))?, slot.lock()))
    })?;
    let written = checkpoint.map(|mut checkpoint| {
        checkpoint.keep_cached();
        checkpoint.write().map(|written| *result = Some(written))
    });
    drop(result);
    shared.between_writes(|writer| {
        writer.run(|_| written.transpose().map_err(Fatal::before_change))?;
        writer.finish_checkpoint();
        Ok(Some(writer.first_needed()))
    })
}
