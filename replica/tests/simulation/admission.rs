//! Disk space handling in a simulated member: admits a write only if there is space for it, and
//! retries pending work after the disk was full.

use std::collections::VecDeque;

use revd_replica::health::Cause;
use revd_replica::job::PersistJob;
use revd_replica::{
    Alarm, AlarmAction, AlarmType, Demand, Fatal, Now, RaftCommand, SpaceAlarm, Verdict,
};

use crate::driver::Driver;
use crate::event::MS;

/// The retry interval after the disk was full.
const RETRY: u64 = 100 * MS;

#[derive(Default)]
pub(crate) struct Admission {
    /// The demand of all proposals that are admitted but not applied.
    admitted: Demand,
    alarm: SpaceAlarm,
    /// Pending persist jobs, in order. The first one may have found the disk full.
    pub(crate) unwritten: VecDeque<PersistJob>,
    /// When to retry after the disk was full.
    retry_at: Option<Now>,
    /// True if the log waits for `retry_at`.
    pub(crate) is_waiting: bool,
}

impl Admission {
    /// Releases the demand of a proposal that was applied or has timed out.
    pub(crate) fn release(&mut self, demand: Demand) {
        self.admitted.subtract(demand);
    }
}

impl Driver {
    /// Whether a proposal with this demand may be admitted. If not, this member will raise its
    /// NOSPACE alarm, or become unavailable.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn admit(&mut self, demand: Demand) -> Result<bool, Fatal> {
        if demand.cost == 0 {
            return Ok(true);
        }
        let mut sum = self.admission.admitted;
        sum.add(demand);
        let has_space = self.admission.retry_at.is_none()
            && self.consensus.has_space(sum.cost)
            && self.machine.has_space(sum, None)?;
        if has_space {
            self.admission.admitted = sum;
        } else {
            self.report_no_space();
        }
        Ok(has_space)
    }

    fn report_no_space(&mut self) {
        self.monitor.ran_short(Cause::DiskFull, self.ran_at);
    }

    fn review_shortage(&mut self, now: Now) -> Result<(), Fatal> {
        match self.monitor.take_alarm(now) {
            Some(true) if !self.has_space_alarm() => self.admission.alarm.refused(),
            Some(false) => self.admission.alarm.withdraw(),
            Some(true) | None => {}
        }
        if self.monitor.shortage_to_recheck(now).is_some() {
            self.consensus.shrink_log()?;
            if self.has_ample_space()? {
                self.monitor.end_shortage();
                if !self.consensus.is_lone() {
                    self.admission.alarm.clear_soon(self.has_space_alarm());
                }
            }
        }
        Ok(())
    }

    /// Runs the first pending persist job. If the disk is full, all jobs keep waiting.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn write(&mut self, now: Now) -> Result<(), Fatal> {
        let Some(job) = self.next_write() else { return Ok(()) };
        match job.run() {
            Ok(done) => self.consensus.done(done),
            Err(fatal) if fatal.is_full() => {
                self.admission.unwritten.push_front(job);
                self.admission.is_waiting = true;
                self.found_full(now);
                Ok(())
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// Reports that necessary work has found the disk full.
    pub(crate) fn found_full(&mut self, now: Now) {
        self.out.waits += 1;
        self.admission.retry_at = Some(Now(now.0 + RETRY));
        self.report_no_space();
    }

    /// Retries stalled work, and proposes raising or clearing this member's alarm.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn check_space(&mut self, now: Now) -> Result<(), Fatal> {
        if self.admission.retry_at.is_some_and(|at| at <= now) {
            self.retry(now)?;
        }
        self.review_shortage(now)?;
        let stands = self.has_space_alarm();
        if !self.admission.alarm.is_due(now, stands) {
            return Ok(());
        }
        let is_ample = stands && self.has_ample_space()?;
        let action = match self.admission.alarm.look(now, stands, is_ample) {
            Verdict::Nothing => return Ok(()),
            Verdict::Raise => AlarmAction::Activate,
            Verdict::Clear => AlarmAction::Deactivate,
        };
        let Alarm { member, alarm } = self.space_alarm();
        self.propose_internal(RaftCommand::Alarm { action, member, alarm });
        self.drive(now)
    }

    fn retry(&mut self, now: Now) -> Result<(), Fatal> {
        self.admission.retry_at = None;
        self.machine.recheck_space();
        self.consensus.prepare();
        if self.admission.is_waiting {
            self.admission.is_waiting = false;
            // The log gets space when no checkpoint needs its older segments any more.
            self.consensus.give_up_spare()?;
            match self.machine.renew_checkpoint() {
                Err(fatal) if fatal.is_full() => self.found_full(now),
                done => done?,
            }
        }
        if self.machine.is_stalled() {
            self.apply(Vec::new(), now)?;
        }
        self.checkpoint_at = Some(now);
        Ok(())
    }

    fn has_ample_space(&mut self) -> Result<bool, Fatal> {
        self.consensus.prepare();
        let is_served = self.admission.retry_at.is_none() && self.consensus.has_space(0);
        Ok(is_served && self.machine.has_ample_space(None)?)
    }

    fn space_alarm(&self) -> Alarm {
        Alarm { member: self.consensus.status().id.0, alarm: AlarmType::NoSpace }
    }

    fn has_space_alarm(&self) -> bool {
        let own = self.space_alarm();
        self.machine.alarms().any(|standing| standing == own)
    }
}
