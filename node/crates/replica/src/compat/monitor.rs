//! The monitor's methods for a driver that has its own policy for a lack of space.

use crate::health::{Actions, Cause, Monitor, Scope};
use crate::{AlarmAction, AlarmType, Consensus, Machine, Now, RaftCommand};

#[derive(Debug, Default)]
pub(crate) struct Timers {
    recheck_at: Now,
    /// The start of the shortage when its alarm was last taken.
    alarm_taken: Option<Now>,
}

#[doc(hidden)]
impl Monitor {
    /// Reports that the iteration has ended, and acts on the member's health.
    #[deprecated(note = "the event loop does this")]
    pub fn end_iteration(
        &mut self,
        consensus: &mut Consensus,
        machine: &Machine,
        has_calls: bool,
        now: Now,
    ) -> Actions {
        if !consensus.has_space(0) && self.can_do_without_me() && self.space.shortage.is_none() {
            self.ran_short(Cause::DiskFull, now);
        }
        let mut actions = self.finish_iteration(consensus, machine, has_calls, now);
        let (action, alarm) = (AlarmAction::Deactivate, AlarmType::NoSpace);
        actions.cleared_alarm = actions.cleared_alarm.filter(|owner| {
            consensus.submit_internal(RaftCommand::Alarm { action, member: owner.0, alarm }).is_ok()
        });
        actions.has_output |= actions.cleared_alarm.is_some();
        actions
    }

    /// Reports that a write was rejected or has stalled.
    #[deprecated(note = "the event loop does this")]
    pub fn ran_short(&mut self, cause: Cause, now: Now) {
        if self.space.shortage.is_none() {
            self.released.recheck_at = now.plus(self.options.election_timeout / 4);
        }
        self.released.alarm_taken = None;
        self.set_shortage(Some(cause), now);
    }

    /// Returns the cause of the shortage, if it is time to check whether it has ended.
    #[deprecated(note = "the event loop does this")]
    pub fn shortage_to_recheck(&mut self, now: Now) -> Option<Cause> {
        let (cause, _) = self.space.shortage.filter(|_| self.released.recheck_at <= now)?;
        self.released.recheck_at = now.plus(self.options.election_timeout / 4);
        Some(cause)
    }

    /// Reports that the member has ample space again.
    #[deprecated(note = "the event loop does this")]
    pub fn end_shortage(&mut self) {
        self.space.shortage = None;
    }

    /// Whether the member must raise its NOSPACE alarm (`Some(true)`), or must stop trying to.
    #[deprecated(note = "the event loop does this")]
    pub fn take_alarm(&mut self, now: Now) -> Option<bool> {
        let (_, since) = self.space.shortage?;
        match self.scope(now) {
            Scope::Member => Some(false),
            Scope::Cluster => {
                (self.released.alarm_taken.replace(since) != Some(since)).then_some(true)
            }
        }
    }
}
