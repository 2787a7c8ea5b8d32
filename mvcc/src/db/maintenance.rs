//! Checkpoints, the steps of compaction, and the preparation of the WAL's files.
//!
//! The maintenance thread does this in bounded rounds, and writes wait only for its short steps in
//! memory. Writers that get ahead of it do a part of the work themselves. An idle store has no
//! timer, unless revisions are waiting to outlive their retention period, space is waiting to be
//! returned, or leaves are waiting to be verified.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::error::Result;
use super::shared::Shared;
use super::space::CHECKPOINTS_TO_FREE;
use super::verification::Verification;
use super::writer::Writer;
use crate::store::PINNED_BYTES_MIN;
use crate::{Fatal, ImageTime};

/// The pause after each round.
const PAUSE: Duration = Duration::from_millis(10);

/// A checkpoint is due after this many bytes of changes, or of WAL. They bound a recovery.
const CHECKPOINT_DIRTY_BYTES: u64 = 4 << 20;
const CHECKPOINT_WAL_BYTES: u64 = 16 << 20;

/// Writers wait for a checkpoint once it has this many bytes of changes.
const OVERDUE_BYTES: u64 = 32 << 20;

/// How often an idle store looks whether snapshots still keep space.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a write stays in memory only, without a sync for each write.
const SYNC_DELAY: Duration = Duration::from_millis(500);

const SWEEPS_PER_ROUND: usize = 32;

/// Concurrent appends can keep adding to the WAL's maintenance, which must not delay a checkpoint.
const WAL_STEPS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Maintenance {
    /// Locked during a round. Taken before the writer's lock.
    schedule: Mutex<Schedule>,
    /// Locked during a step of compaction. Taken after `schedule`, and before the writer's lock.
    sweeping: Mutex<()>,
    /// The same for a checkpoint. It has the bytes that the WAL had written at the last one.
    checkpointing: Mutex<u64>,
    /// Whether there was a write since the last round began.
    is_due: AtomicBool,
    is_closed: Mutex<bool>,
    woken: Condvar,
}

#[derive(Default)]
struct Schedule {
    /// The checkpoints that are due even without changes.
    checkpoints_due: u32,
    /// When the next revisions outlive their retention period, or a sync is due.
    next_expiry: Option<Instant>,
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
    let mut verification = Verification::new(shared);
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
        verification = verification.and_then(|it| it.advance(shared).ok()?);
        maintenance.wait(verification.iter().map(|it| it.step_at).chain(deadline).min());
    }
}

/// The maintenance that one write has to do, because the thread has not kept up.
pub(super) struct Debt {
    sweep_bytes: u64,
    needs_checkpoint: bool,
}

impl Debt {
    /// Runs a write. It owes only for its own bytes, however much others have written.
    pub(super) fn of<T>(writer: &mut Writer, write: impl FnOnce(&mut Writer) -> T) -> (T, Self) {
        let (before, result) = (writer.store.sweep_debt(), write(writer));
        let debt = writer.store.sweep_debt();
        let sweep_bytes = debt.saturating_sub(before).max(debt.min(1));
        (result, Self { sweep_bytes, needs_checkpoint: is_checkpoint_overdue(writer) })
    }

    pub(super) fn pay(self, shared: &Shared) -> Result<()> {
        if self.sweep_bytes > 0 {
            earn(shared, self.sweep_bytes)?;
        }
        if self.needs_checkpoint {
            checkpoint(shared, |writer, _| is_checkpoint_overdue(writer))?;
        }
        Ok(())
    }
}

/// The changes since a checkpoint are also in the WAL, and the next two keep what they replace.
fn is_checkpoint_overdue(writer: &mut Writer) -> bool {
    let dirty = writer.store.dirty_bytes();
    dirty >= CHECKPOINT_DIRTY_BYTES && dirty >= OVERDUE_BYTES.min(writer.share_of_disk() / 16)
}

/// Runs steps of compaction until they have earned this much credit, or the store has no debt.
fn earn(shared: &Shared, mut left: u64) -> Result<()> {
    while sweep(shared, |before, debt| {
        left = left.saturating_sub(before.saturating_sub(debt));
        left > 0 && debt > 0
    })? {}
    // The thread frees the space.
    shared.maintenance.wake();
    Ok(())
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
        let (wal, is_compacting, has_surplus) = shared.between_writes(|writer| {
            writer.measure_disk();
            let spare_max = spare_max.min(writer.share_of_disk());
            self.idle_at = writer.store.keep_spare(now, spare_max);
            writer.limits.is_busy = self.idle_at.is_some() && spare_max > 0;
            writer.apply_limits(writer.store.revision().0)?;
            if writer.unlogged_since.is_some_and(|since| since.elapsed() >= SYNC_DELAY) {
                writer.sync()?;
            }
            let sync_at = writer.unlogged_since.map(|since| since + SYNC_DELAY);
            self.next_expiry = writer.limits.next_expiry.into_iter().chain(sync_at).min();
            if std::mem::take(&mut writer.has_swept) {
                self.checkpoints_due = CHECKPOINTS_TO_FREE;
            }
            let store = &mut writer.store;
            // On a full disk, compaction continues only after a checkpoint.
            let may_wait = store.is_compacting() && store.dirty_bytes() > 0;
            self.checkpoints_due = self.checkpoints_due.max(may_wait.into());
            Ok((Arc::clone(&writer.wal), store.is_compacting(), store.has_surplus()))
        })?;
        // This only makes appends faster, and they report a failure of their file.
        let prepare_wal = || _ = (0..WAL_STEPS_MAX).all(|_| wal.maintain().unwrap_or(false));
        prepare_wal();
        let mut sweeps = 0;
        while is_compacting && sweep(shared, |_, _| sweeps < SWEEPS_PER_ROUND)? {
            sweeps += 1;
            prepare_wal();
        }
        let image = shared.between_writes(|writer| writer.plan_image(ImageTime::Running))?;
        // A failure only makes the next open slower. An image is valid from the next checkpoint on.
        let has_image = image.is_some_and(|image| image.run().is_ok_and(|bytes| bytes > 0));
        self.checkpoints_due = self.checkpoints_due.max((has_surplus || has_image).into());
        // While sweeps continue, the bytes that they have rewritten make checkpoints due.
        let is_wanted = sweeps < SWEEPS_PER_ROUND && self.checkpoints_due > 0;
        checkpoint(shared, |writer, logged_bytes| {
            is_wanted
                || logged_bytes >= CHECKPOINT_WAL_BYTES
                || writer.store.dirty_bytes() >= CHECKPOINT_DIRTY_BYTES
        })?;
        self.checkpoints_due -= u32::from(is_wanted);
        Ok(sweeps > 0 || is_wanted)
    }
}

/// Applies the last step of compaction, and runs the next one if there is one and `is_wanted` says
/// so. That gets the store's debt before and after the last step. Returns whether a step has run.
fn sweep(shared: &Shared, is_wanted: impl FnOnce(u64, u64) -> bool) -> Result<bool> {
    let _sweeping = shared.maintenance.sweeping.lock();
    let slot = &shared.sweep;
    let plan = |writer: &mut Writer| {
        Ok(writer.run(|store| Ok(store.plan_sweep()))?.map(|job| (job, slot.lock())))
    };
    let (planned, may_start) = shared.beside_writes(|writer| {
        let before = writer.store.sweep_debt();
        writer.finish_sweep()?;
        let is_wanted =
            is_wanted(before, writer.store.sweep_debt()) && writer.store.is_compacting();
        Ok((if is_wanted { plan(writer)? } else { None }, is_wanted))
    })?;
    // A pass starts only when its floor is published, which overlapping groups could prevent.
    let planned =
        if planned.is_none() && may_start { shared.between_writes(plan)? } else { planned };
    let Some((job, mut result)) = planned else { return Ok(false) };
    *result = Some(job.run());
    Ok(true)
}

/// Writes a checkpoint if `is_due` says so. That gets the bytes of the WAL since the last one.
fn checkpoint(shared: &Shared, is_due: impl FnOnce(&mut Writer, u64) -> bool) -> Result<()> {
    let (mut logged_before, slot) = (shared.maintenance.checkpointing.lock(), &shared.checkpoint);
    let begun = shared.between_writes(|writer| {
        let logged = writer.wal.bytes_written().batches;
        if !is_due(writer, logged - *logged_before) {
            return Ok(None);
        }
        *logged_before = logged;
        // Later entries must continue the last checkpoint too, until this one is durable.
        writer.sync()?;
        let metadata = writer.progress.encode();
        Ok(Some((writer.run(|store| store.checkpoint(&metadata))?, slot.lock())))
    })?;
    let Some((checkpoint, mut result)) = begun else { return Ok(()) };
    let written = checkpoint.map(|mut checkpoint| {
        checkpoint.keep_cached();
        checkpoint.write().map(|written| *result = Some(written))
    });
    drop(result);
    let (wal, first_needed) = shared.beside_writes(|writer| {
        writer.run(|_| written.transpose().map_err(Fatal::before_change))?;
        writer.finish_checkpoint();
        Ok((Arc::clone(&writer.wal), writer.first_needed()))
    })?;
    // The entries are released regardless, and `maintain` retries the rest.
    let _ = wal.release_segments_before(first_needed);
    Ok(())
}
