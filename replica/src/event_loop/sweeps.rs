//! Paces the removal of compacted records, and responds to the calls that wait for it.
//!
//! The job thread runs each step, and the core thread only plans it and applies its result. A pause
//! after each step leaves most of the time of both to requests. The pause shrinks when compactions
//! queue up or space runs short.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_mvcc::SweepJobResult;
use revd_replica::{Fatal, TreeDone};

use super::core::{Core, respond};
use super::logging;
use crate::handle::Responder;
use crate::progress::Progress;

/// How many more checkpoints it takes until compacted space is reusable, or returned to the file
/// system.
const CHECKPOINTS_UNTIL_FREE: u32 = 2;

/// The pause is this multiple of a step's whole duration, or the second one of its time on the core
/// thread. That limits compaction to 25% of one CPU or of the disk's time, and 5% of that thread.
const PAUSE_PER_STEP_TIME: u32 = 3;
const PAUSE_PER_CORE_TIME: u32 = 19;

/// The longest adaptive pause, and the retry interval while no step can start.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The longest pause that an operator can configure.
const CONFIGURED_PAUSE_MAX: Duration = Duration::from_secs(86_400);

/// The core thread's state for compaction.
#[derive(Default)]
pub(super) struct Sweeps {
    /// When the current compaction started, and what it has read.
    since: Option<(Instant, Progress)>,
    /// When the running step started, and how long it took to plan.
    step: Option<(Instant, Duration)>,
    /// When the last step ended, and the pause after it if nothing is urgent.
    pause: Option<(Instant, Duration)>,
    retry_at: Option<Instant>,
    /// The checkpoints that are still needed to free the space of the last step.
    checkpoints_left: u32,
    waiters: Vec<Waiter>,
}

/// A call that waits until the records up to `floor` are removed from the disk.
struct Waiter {
    responder: Responder<()>,
    floor: i64,
    is_defragmentation: bool,
    /// The checkpoints that have started since that compaction finished.
    checkpoints: u32,
}

impl Sweeps {
    pub(super) fn is_defragmenting(&self) -> bool {
        self.waiters.iter().any(|waiter| waiter.is_defragmentation)
    }

    pub(super) fn drop_cancelled_calls(&mut self) {
        self.waiters.retain(|waiter| !waiter.responder.is_closed());
    }
}

impl Core {
    /// Returns when the next step is due, if one is waiting.
    pub(super) fn sweep_deadline(&self) -> Option<Instant> {
        if !self.machine.is_compacting() || self.machine.is_sweeping() {
            return None;
        }
        let (store, is_short) = (self.machine.store(), self.is_short_of_space());
        let end = |(since, pause)| since + shorten(pause, store.unfinished_compactions(), is_short);
        self.sweeps.retry_at.or(self.sweeps.pause.map(end))
    }

    fn is_short_of_space(&self) -> bool {
        self.config.quota().is_some_and(|quota| self.machine.store().bytes_in_use() > quota / 4 * 3)
            || self.shared.is_disk_full.load(Relaxed)
    }

    /// The last compaction that has left nothing on the disk.
    fn swept_floor(&self) -> i64 {
        let store = self.machine.store();
        if store.postponed_bytes() > 0 { i64::MIN } else { store.finished_compaction() }
    }

    pub(super) fn start_sweep(&mut self, now: Instant) -> Result<(), Fatal> {
        let has_space = self.jobs.volumes.is_ample() && !self.is_short_of_space();
        self.machine.postpone_sweeps(has_space && self.sweeps.waiters.is_empty());
        let store = self.machine.store();
        let backlog = store.compacted().max(0) - store.finished_compaction().max(0);
        self.shared.storage_meters.compaction_backlog.set(backlog.max(0) as u64);
        if !self.machine.is_compacting() {
            (self.sweeps.since, self.sweeps.pause, self.sweeps.retry_at) = (None, None, None);
            return Ok(());
        }
        if self.machine.is_sweeping() || self.sweep_deadline().is_some_and(|at| now < at) {
            return Ok(());
        }
        let start = Instant::now();
        let sweep = self.machine.sweep()?;
        // A snapshot is being installed, or a full disk needs a checkpoint first.
        self.sweeps.retry_at = sweep.is_none().then_some(now + PAUSE_MAX);
        match sweep {
            Some(sweep) => {
                self.sweeps.step = Some((start, start.elapsed()));
                self.sweeps.since.get_or_insert_with(|| (now, Progress::start()));
                self.jobs.start(sweep);
            }
            None => self.checkpoints.no_later_than(now),
        }
        Ok(())
    }

    pub(super) fn on_swept(&mut self, done: SweepJobResult, now: Instant) -> Result<(), Fatal> {
        self.shared.meters.compacted_records.add(done.removed());
        self.shared.storage_meters.compaction_read.add(done.bytes_read());
        if let Some((_, progress)) = &mut self.sweeps.since
            && let Some(bytes) = progress.add(done.bytes_read() as usize, now)
        {
            tracing::info!("read-bytes" = bytes, "still compacting");
        }
        let has_read = done.bytes_read() > 0;
        let (start, finished) = (Instant::now(), self.machine.store().finished_compaction());
        self.machine.done(TreeDone::Swept(done))?;
        let (planned_at, planning) = self.sweeps.step.take().expect("a step was running");
        let core_time = planning + start.elapsed();
        self.shared.meters.sweep_pause.record(core_time);
        let configured = if has_read { self.config.compaction_pause } else { Duration::ZERO };
        let pause = pause_after(planned_at.elapsed(), core_time, configured);
        self.sweeps.pause = Some((Instant::now(), pause));
        self.sweeps.checkpoints_left = CHECKPOINTS_UNTIL_FREE;
        self.checkpoints.make_prompt(now);
        if !self.machine.is_compacting() {
            self.checkpoints.reclaim(now);
        }
        if let Some((since, _)) =
            self.sweeps.since.take_if(|_| self.machine.store().finished_compaction() > finished)
        {
            self.report_compaction(since.elapsed());
        }
        Ok(())
    }

    fn report_compaction(&self, took: Duration) {
        self.publish_sizes();
        let size = self.shared.db_size.load(Relaxed);
        let in_use = self.shared.db_in_use.load(Relaxed);
        self.shared.meters.compaction.record(took);
        self.shared.meters.compacted();
        logging::compacted(self.machine.store().finished_compaction(), took, size, in_use);
    }

    pub(super) fn await_compaction(&mut self, responder: Responder<()>, is_defragmentation: bool) {
        self.sweeps.drop_cancelled_calls();
        let floor = self.machine.store().compacted();
        self.sweeps.waiters.push(Waiter { responder, floor, is_defragmentation, checkpoints: 0 });
    }

    /// Returns whether a call waits for nothing but checkpoints.
    pub(super) fn is_checkpoint_awaited(&self) -> bool {
        self.sweeps.waiters.first().is_some_and(|it| it.floor <= self.swept_floor())
    }

    /// Called when a checkpoint starts, or has nothing to write. Calls wait for a fixed number of
    /// checkpoints, because those never cease while clients write.
    pub(super) fn count_checkpoint(&mut self, has_started: bool, now: Instant) {
        if has_started && self.sweeps.checkpoints_left > 0 {
            self.sweeps.checkpoints_left -= 1;
            self.checkpoints.make_prompt(now);
        }
        let finished = self.swept_floor();
        let is_done = |waiter: &mut Waiter| {
            waiter.checkpoints += u32::from(waiter.floor <= finished);
            waiter.checkpoints > if has_started { CHECKPOINTS_UNTIL_FREE } else { 0 }
        };
        for waiter in self.sweeps.waiters.extract_if(.., is_done) {
            respond(waiter.responder, Ok(()));
        }
    }
}

/// The pause after a step. A non-zero `configured` pause takes precedence.
fn pause_after(step_time: Duration, core_time: Duration, configured: Duration) -> Duration {
    if !configured.is_zero() {
        return configured.min(CONFIGURED_PAUSE_MAX);
    }
    (step_time * PAUSE_PER_STEP_TIME).max(core_time * PAUSE_PER_CORE_TIME).min(PAUSE_MAX)
}

/// Each compaction that waits for the running one divides the pause by four.
fn shorten(pause: Duration, unfinished: usize, is_short_of_space: bool) -> Duration {
    match is_short_of_space {
        true => Duration::ZERO,
        false => pause / 4_u32.saturating_pow(unfinished.saturating_sub(1) as u32),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_scales_with_the_step_unless_configured() {
        let ms = Duration::from_millis;
        assert_eq!(pause_after(ms(10), ms(1), ms(0)), ms(30));
        assert_eq!(pause_after(ms(2), ms(1), ms(0)), ms(19));
        assert_eq!(pause_after(ms(50), ms(1), ms(0)), PAUSE_MAX);
        assert_eq!(pause_after(ms(50), ms(1), ms(1)), ms(1));
        assert_eq!(pause_after(ms(2), ms(1), ms(5_000)), ms(5_000));
        assert_eq!(pause_after(ms(2), ms(1), Duration::MAX), CONFIGURED_PAUSE_MAX);
    }

    #[test]
    fn a_backlog_or_a_lack_of_space_shortens_the_pause() {
        let pause = Duration::from_millis(64);
        let millis = [0, 1, 2, 3, 11].map(|count| shorten(pause, count, false).as_millis());
        assert_eq!(millis, [64, 64, 16, 4, 0]);
        assert_eq!(shorten(pause, 1, true), Duration::ZERO);
    }
}
