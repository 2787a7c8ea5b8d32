//! Paces the removal of compacted records, and responds to the calls that wait for it.
//!
//! The job thread runs each step, and the core thread only plans it and applies its result. A pause
//! after each step leaves most of the time of both to requests. The pause shrinks when compactions
//! queue up. There is none while a call waits, space is short, or the writes are ahead of the
//! steps. If they get far ahead regardless, this member proposes only what the steps earn.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use revd_mvcc::Store;
use revd_mvcc::store::SweepJobResult;

use super::{Calls, Context, Event, Host, Responder};
use crate::space::policy::Reclaimable;
use crate::{Fatal, Now, TreeDone};

/// How many more checkpoints it takes until compacted space is reusable, or returned to the file
/// system.
const CHECKPOINTS_UNTIL_FREE: u32 = 2;

/// The pause is this multiple of a step's whole duration, or the second one of its time on the core
/// thread. That limits compaction to 25% of one CPU or of the disk's time, and 5% of that thread.
const PAUSE_PER_STEP_TIME: u32 = 3;
const PAUSE_PER_CORE_TIME: u32 = 19;

/// The longest adaptive pause, and the retry interval while no step can start.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The retry interval for a step that needs a damaged leaf.
const FAILED_STEP_DELAY: Duration = Duration::from_secs(10);

/// The longest pause that an operator can configure.
const CONFIGURED_PAUSE_MAX: Duration = Duration::from_secs(86_400);

/// From this [debt](revd_mvcc::Store::sweep_debt) on, writes wait for the steps.
const DEBT_BYTES_MAX: u64 = 16 << 20;

/// Applying never waits for the steps until the database exceeds the quota by this much.
const OVERRUN_BYTES_MIN: u64 = 1 << 20;

/// The bytes that this member may propose before the running step ends, if they are limited.
#[derive(Debug, Default)]
pub(super) struct WriteCredit(Option<i64>);

impl WriteCredit {
    /// Returns whether a write of this cost may be proposed. It must not pass one that waits.
    pub(super) fn take(&mut self, cost: u64, is_first: bool) -> bool {
        let Some(credit) = self.0.as_mut().filter(|_| cost > 0) else { return true };
        let is_allowed = is_first && *credit > 0;
        *credit -= if is_allowed { cost as i64 } else { 0 };
        is_allowed
    }
}

pub(super) struct Sweeps<C: Calls> {
    /// When the current compaction started.
    since: Option<Now>,
    /// When the running step started, and how long it took to plan.
    step: Option<(Now, Duration)>,
    /// When the last step ended, and the pause after it if nothing is urgent.
    pause: Option<(Now, Duration)>,
    retry_at: Option<Now>,
    /// The checkpoints that are still needed to free the space of the last step.
    checkpoints_left: u32,
    waiters: Vec<Waiter<C>>,
}

/// A call that waits until the records up to `floor` are removed from the disk.
struct Waiter<C: Calls> {
    responder: Responder<C, ()>,
    floor: i64,
    is_defragmentation: bool,
    /// A defragmentation repacks the leaves once, after those records are removed.
    needs_repack: bool,
    /// The checkpoints that have started since that compaction finished.
    checkpoints: u32,
}

impl<C: Calls> Waiter<C> {
    fn is_swept(&self, store: &Store) -> bool {
        let awaits_repack = self.needs_repack || (self.is_defragmentation && store.is_repacking());
        store.has_swept(self.floor) && !awaits_repack
    }
}

impl<C: Calls> Sweeps<C> {
    pub(super) fn new() -> Self {
        let waiters = Vec::new();
        Self { since: None, step: None, pause: None, retry_at: None, checkpoints_left: 0, waiters }
    }

    /// Returns when the next step is due, if one is waiting.
    pub(super) fn deadline(&self, cx: &Context<impl Host>) -> Option<Now> {
        if !cx.machine.is_compacting() || self.step.is_some() {
            return None;
        }
        let is_behind = cx.machine.store().sweep_debt() > 0;
        // The calls that wait often have the default timeout of 5 s.
        let is_urgent = is_behind || is_short_of_space(cx) || !self.waiters.is_empty();
        let unfinished = cx.machine.store().unfinished_compactions();
        let end = |(since, pause)| match shorten(pause, unfinished, is_urgent) {
            // The last step has ended after `cx.now`. The next one starts in the same iteration.
            Duration::ZERO => cx.now,
            pause => since + pause,
        };
        self.retry_at.or(self.pause.map(end))
    }

    /// The size from which applying waits for the steps. Those that fail must not stop it.
    pub(super) fn overrun_bytes_max(&self, cx: &Context<impl Host>) -> Option<u64> {
        let quota = cx.config.limits.quota.filter(|_| self.retry_at.is_none())?;
        // Members that admit writes at the same time exceed the quota a little.
        Some(quota.saturating_add((quota / 8).max(OVERRUN_BYTES_MIN)))
    }

    pub(super) fn start(
        &mut self,
        is_damaged: bool,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        self.start_step(is_damaged, cx)?;
        // Steps that fail or cannot start must not stop the writes.
        let is_limited =
            self.retry_at.is_none() && cx.machine.store().sweep_debt() > DEBT_BYTES_MAX;
        cx.write_credit.0 = is_limited.then_some(cx.write_credit.0.unwrap_or(0));
        Ok(())
    }

    fn start_step(&mut self, is_damaged: bool, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let has_space = cx.host.volumes().is_far_from_full() && !is_short_of_space(cx);
        cx.machine.store.postpone_sweeps(has_space && !is_damaged && self.waiters.is_empty());
        self.start_repack(cx);
        let is_compacting = cx.machine.is_compacting();
        cx.shared.is_compacting.store(is_compacting, Relaxed);
        if !is_compacting {
            (self.since, self.pause, self.retry_at) = (None, None, None);
            return Ok(());
        }
        if self.step.is_some() || self.deadline(cx).is_some_and(|at| cx.now < at) {
            return Ok(());
        }
        let start = cx.host.now();
        let sweep = cx.machine.sweep()?;
        // A snapshot is being installed, or a full disk needs a checkpoint first.
        self.retry_at = sweep.is_none().then_some(cx.now + PAUSE_MAX);
        match sweep {
            Some(sweep) => {
                self.step = Some((start, cx.host.now() - start));
                self.since.get_or_insert(cx.now);
                cx.host.start_job(sweep);
            }
            None => cx.checkpoints.no_later_than(cx.now),
        }
        Ok(())
    }

    /// Repacks for a defragmentation, or if padding may take half of what the quota has left.
    fn start_repack(&mut self, cx: &mut Context<impl Host>) {
        let store = &mut cx.machine.store;
        if store.is_repacking() {
            return;
        }
        let (quota, used) = (cx.config.limits.quota, store.quota_bytes());
        let mut allowed = quota.map_or(u64::MAX, |quota| quota.saturating_sub(used) / 2);
        for waiter in &mut self.waiters {
            if store.has_swept(waiter.floor) && std::mem::take(&mut waiter.needs_repack) {
                allowed = 0;
            }
        }
        store.repack(allowed);
    }

    pub(super) fn done(
        &mut self,
        done: SweepJobResult,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        let (removed, bytes_read) = (done.removed(), done.bytes_read());
        let (start, finished) = (cx.host.now(), cx.machine.store().finished_compaction());
        let debt = cx.machine.store().sweep_debt();
        cx.machine.done(TreeDone::Swept(done))?;
        let earned = debt.saturating_sub(cx.machine.store().sweep_debt());
        cx.write_credit.0 = cx.write_credit.0.map(|credit| credit.min(0) + earned as i64);
        let (end, (planned_at, planning)) =
            (cx.host.now(), self.step.take().expect("a step was running"));
        let core_time = planning + (end - start);
        cx.emit(Event::Swept { removed, bytes_read, core_time });
        let configured =
            if bytes_read > 0 { cx.config.limits.compaction_pause } else { Duration::ZERO };
        self.pause = Some((end, pause_after(end - planned_at, core_time, configured)));
        self.checkpoints_left = CHECKPOINTS_UNTIL_FREE;
        cx.checkpoints.make_prompt(cx.now);
        if !cx.machine.is_compacting() {
            cx.checkpoints.reclaim(cx.now);
        }
        if let Some(since) =
            self.since.take_if(|_| cx.machine.store().finished_compaction() > finished)
        {
            cx.publish_sizes();
            cx.emit(Event::Compacted { took: end - since });
        }
        Ok(())
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        // The store forgets a step as soon as that has failed, which is before its result arrives.
        assert!(self.step.is_some() || !cx.machine.is_sweeping(), "a step has no owner");
        assert!(cx.write_credit.0.is_none() || cx.machine.is_compacting(), "writes wait in vain");
        assert!(self.waiters.is_sorted_by_key(|it| it.floor), "only the first waiter is polled");
    }

    /// Called when any job has failed. If that was the running step, it is repeated later.
    pub(super) fn job_failed(&mut self, cx: &Context<impl Host>) {
        if self.step.take_if(|_| !cx.machine.is_sweeping()).is_some() {
            self.retry_at = Some(cx.now + FAILED_STEP_DELAY);
        }
    }

    /// A higher compact revision may let a failed step remove its damaged leaf.
    pub(super) fn compacted(&mut self) {
        self.retry_at = None;
    }

    pub(super) fn wait(
        &mut self,
        responder: Responder<C, ()>,
        is_defragmentation: bool,
        cx: &Context<impl Host>,
    ) {
        self.drop_cancelled_calls();
        let floor = cx.machine.store().compacted();
        // A physical compaction does not wait for the archive.
        if is_defragmentation && let Some(journal) = &cx.journal {
            journal.hasten(floor);
        }
        let needs_repack = is_defragmentation;
        let waiter = Waiter { responder, floor, is_defragmentation, needs_repack, checkpoints: 0 };
        self.waiters.push(waiter);
    }

    /// Takes a defragmentation whose records are removed, and whose repack has ended.
    pub(super) fn take_defragmentation(
        &mut self,
        cx: &Context<impl Host>,
    ) -> Option<Responder<C, ()>> {
        let store = cx.machine.store();
        // The archive must have the compacted records first.
        let is_swept = |it: &Waiter<C>| {
            it.is_defragmentation && store.retained_after() >= it.floor && it.is_swept(store)
        };
        self.waiters.iter().position(is_swept).map(|at| self.waiters.remove(at).responder)
    }

    pub(super) fn is_defragmenting(&self) -> bool {
        self.waiters.iter().any(|waiter| waiter.is_defragmentation)
    }

    pub(super) fn drop_cancelled_calls(&mut self) {
        self.waiters.retain(|waiter| !C::is_cancelled(&waiter.responder));
    }

    /// Returns whether a call waits for nothing but checkpoints.
    pub(super) fn is_checkpoint_awaited(&self, cx: &Context<impl Host>) -> bool {
        let first = self.waiters.iter().find(|it| !it.is_defragmentation);
        first.is_some_and(|it| it.is_swept(cx.machine.store()))
    }

    /// Called when a checkpoint starts, or has nothing to write. Calls wait for a fixed number of
    /// checkpoints, because those never cease while clients write.
    pub(super) fn count_checkpoint(&mut self, has_started: bool, cx: &mut Context<impl Host>) {
        if has_started && self.checkpoints_left > 0 {
            self.checkpoints_left -= 1;
            cx.checkpoints.make_prompt(cx.now);
        }
        let is_done = |waiter: &mut Waiter<C>| {
            let is_swept = waiter.is_swept(cx.machine.store());
            waiter.checkpoints += u32::from(is_swept && !waiter.is_defragmentation);
            waiter.checkpoints > if has_started { CHECKPOINTS_UNTIL_FREE } else { 0 }
        };
        self.waiters.extract_if(.., is_done).for_each(|waiter| C::send(waiter.responder, Ok(())));
    }
}

fn is_short_of_space(cx: &Context<impl Host>) -> bool {
    let with_postponed = cx.machine.store().bytes_in_use();
    is_near_quota(with_postponed, cx) || cx.space.gives_up(Reclaimable::Garbage)
}

pub(super) fn is_near_quota(bytes: u64, cx: &Context<impl Host>) -> bool {
    cx.config.limits.quota.is_some_and(|quota| bytes > quota / 4 * 3)
}

/// The pause after a step. A non-zero `configured` pause takes precedence.
fn pause_after(step_time: Duration, core_time: Duration, configured: Duration) -> Duration {
    if !configured.is_zero() {
        return configured.min(CONFIGURED_PAUSE_MAX);
    }
    (step_time * PAUSE_PER_STEP_TIME).max(core_time * PAUSE_PER_CORE_TIME).min(PAUSE_MAX)
}

/// Each compaction that waits for the running one divides the pause by four.
fn shorten(pause: Duration, unfinished: usize, is_urgent: bool) -> Duration {
    match is_urgent {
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
