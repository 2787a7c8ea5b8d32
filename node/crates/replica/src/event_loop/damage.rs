//! The one policy for damaged files, whether a call, a job or a scrub finds the damage.
//!
//! A call or a job that needs unreadable data fails by itself, and an entry that needs it waits.
//! The tree counts such reads, and each new one starts a *scrub*, a scan of all checksums that
//! otherwise runs once a day. Only the scrub's findings have consequences:
//!
//! | damaged | consequence |
//! |---|---|
//! | one byte of a node, or data that the page cache still has | the tree repairs it |
//! | compacted values and leaves, or WAL entries that the tree has | they are removed |
//! | anything else | it is reported until it is gone, and the member keeps serving |
//!
//! In the last case the member leaves to recover from its peers, but only once these report that
//! they have a quorum without it.

use std::sync::Arc;
use std::time::Duration;

use revd_btree::ReadFaults;
use revd_mvcc::internal::{DamageReport, KnownDamage};
use revd_mvcc::store::ScrubPosition;

use super::{Context, Effect, Event, Host};
use crate::job::Scrubbed;
use crate::planted::{Bug, planted};
use crate::{Fatal, Now};

/// The scrub reads this many bytes per step. With the delay, that is at most 8 MiB/s.
const STEP_BYTES: u64 = 2 << 20;
const STEP_DELAY: Duration = Duration::from_millis(250);

/// Known damage is read again after this time, or after this multiple of the time that that takes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECHECK_PAUSE_FACTOR: u32 = 20;

pub(super) struct Damage {
    known: KnownDamage,
    report: Option<Arc<DamageReport>>,
    /// Damage that no checksum of the tree shows, so that a scrub cannot tell when it is gone.
    lasting: Option<DamageReport>,
    faults: ReadFaults,
    /// Saves a lock in each iteration of an intact member.
    has_failed_fetch: bool,
    position: ScrubPosition,
    /// The number of passes, including the current one, that run without delays.
    urgent_passes: u8,
    step_at: Now,
    recheck_at: Option<Now>,
    /// When the running job started, and whether it is a recheck.
    job: Option<(Now, bool)>,
}

impl Damage {
    pub(super) fn new(first_step_at: Now) -> Self {
        Self {
            known: KnownDamage::default(),
            report: None,
            lasting: None,
            faults: ReadFaults::default(),
            has_failed_fetch: false,
            position: ScrubPosition::default(),
            urgent_passes: 0,
            step_at: first_step_at,
            recheck_at: None,
            job: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Now> {
        self.job.is_none().then(|| self.recheck_at.map_or(self.step_at, |at| at.min(self.step_at)))
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        let is_reported = cx.monitor(|monitor, now| monitor.report(now).is_damaged);
        assert_eq!(self.report.is_some(), is_reported, "peers would count on a damaged member");
        assert!(self.job.is_some() || !cx.machine.is_scrubbing(), "a scrub has no owner");
    }

    pub(super) fn is_known(&self) -> bool {
        !self.known.is_empty()
    }

    /// Takes the error of a read or a job, and returns it if the member cannot continue.
    pub(super) fn found(&mut self, error: Fatal, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        match &error {
            // The tree has counted it.
            Fatal::KeySpace(revd_mvcc::store::Fatal::Tree(cause)) if cause.is_unreadable() => {
                return Ok(());
            }
            Fatal::KeySpace(cause) if cause.is_corruption() => {}
            Fatal::Log(revd_wal::Error::Corrupt(_)) => {
                self.has_failed_fetch = true;
                let applied = cx.machine.applied().index;
                // Only fetches read entries. Those of this one may have been dropped already.
                if cx.consensus.last_failed_fetch().is_none_or(|first| first <= applied) {
                    cx.emit(Event::OldEntriesDamaged(&error));
                    return Ok(());
                }
                if cx.consensus.is_lone() {
                    return Err(error);
                }
            }
            _ => return Err(error),
        }
        let report = DamageReport { cause: error.to_string(), ..DamageReport::default() };
        self.lasting.get_or_insert(report);
        self.recheck_soon(cx.now);
        Ok(())
    }

    /// An entry that waits for unreadable data is retried after each job.
    pub(super) fn recheck_soon(&mut self, now: Now) {
        self.recheck_at.get_or_insert(now + RECHECK_INTERVAL);
    }

    /// Starts the job that is due. Fails if the member is to recover from its peers now.
    pub(super) fn poll(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        if let Some(report) = &self.report
            && (cx.monitor(|it, now| it.may_leave(now)) || planted(Bug::LeaveWithoutQuorum))
        {
            return Err(Fatal::Damaged(report.cause.clone()));
        }
        self.count_faults(cx);
        // The older checkpoint must have the entries too, before the WAL can drop them.
        if self.has_failed_fetch
            && cx.consensus.drop_unreadable_entries(cx.machine.applied().index)?
            && !cx.space.is_stalled()
        {
            cx.machine.renew_checkpoint()?;
            cx.checkpoints.make_prompt(cx.now);
        }
        if self.deadline().is_none_or(|at| cx.now < at) {
            return Ok(());
        }
        let is_recheck = self.recheck_at.take_if(|at| *at <= cx.now).is_some();
        let from = (!is_recheck).then_some((self.position, STEP_BYTES));
        match cx.machine.scrub_job(self.known.clone(), from) {
            Some(job) => {
                self.job = Some((cx.now, is_recheck));
                cx.host.start_job(job);
            }
            // A snapshot is about to replace the tree.
            None => self.step_at = self.step_at.max(cx.now + STEP_DELAY),
        }
        Ok(())
    }

    fn count_faults(&mut self, cx: &mut Context<impl Host>) {
        let before = std::mem::replace(&mut self.faults, cx.machine.store().read_faults());
        if self.faults == before {
            return;
        }
        let repaired = self.faults.repaired - before.repaired;
        let unreadable = self.faults.unreadable - before.unreadable;
        cx.emit(Event::ReadFaults { repaired, unreadable });
        if unreadable > 0 && !self.known.is_full() {
            self.scrub_now(cx.now);
        }
    }

    pub(super) fn scrub_now(&mut self, now: Now) {
        // The current pass may be past the damage.
        let is_in_pass = self.position != ScrubPosition::default() || self.job.is_some();
        (self.urgent_passes, self.step_at) = (1 + u8::from(is_in_pass), now);
    }

    pub(super) fn scrubbed(&mut self, done: Scrubbed, cx: &mut Context<impl Host>) {
        let (start, is_recheck) = self.job.take().expect("a job was running");
        if !is_recheck {
            let is_complete = done.next.is_none();
            cx.emit(Event::Scrubbed { bytes: done.bytes, is_complete });
            if is_complete {
                // What was stored before a restart is now confirmed or outdated.
                cx.perform(Effect::StoreDamage(self.report.is_some()));
            }
            self.position = done.next.unwrap_or_default();
            self.urgent_passes = self.urgent_passes.saturating_sub(is_complete.into());
            let usual = if is_complete { cx.config.scrub_interval } else { STEP_DELAY };
            self.step_at = if self.urgent_passes > 0 { cx.now } else { cx.now + usual };
        }
        let Some((report, known)) = done.damage.map(|found| *found) else { return };
        if std::mem::replace(&mut self.known, known).is_full() && !self.known.is_full() {
            self.scrub_now(cx.now);
        }
        if self.is_known() {
            let pause = RECHECK_INTERVAL.max((cx.now - start) * RECHECK_PAUSE_FACTOR);
            self.recheck_at.get_or_insert(cx.now + pause);
        }
        self.set_report(report.or_else(|| self.lasting.clone()), cx);
    }

    /// A snapshot has replaced the tree and the log.
    pub(super) fn installed(&mut self, cx: &mut Context<impl Host>) {
        self.set_report(None, cx);
        *self = Self::new(self.step_at);
    }

    fn set_report(&mut self, report: Option<DamageReport>, cx: &mut Context<impl Host>) {
        if report.as_ref() != self.report.as_deref() {
            self.report = report.map(Arc::new);
            cx.monitor(|monitor, now| monitor.set_damaged(self.report.is_some(), now));
            cx.perform(Effect::StoreDamage(self.report.is_some()));
            cx.emit(Event::Damage(self.report.as_ref()));
        }
    }
}
