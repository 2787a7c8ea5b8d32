//! A lack of space on one member, and the NOSPACE alarm, which stops writes on all.
//!
//! A member whose disk is full raises the alarm only if the others cannot form a healthy quorum.
//! The same holds for a member that reaches the quota only because its compaction lags. If such a
//! quorum exists later, the leader clears the alarm, since its owner may be unable to.

use revd_raft::{NodeId, Role};

use super::report::{Cause, Report};
use super::timing::Sustained;
use super::work::{Delay, STALLED};
use super::{Actions, Monitor};
use crate::command::{AlarmAction, AlarmType, RaftCommand};
use crate::consensus::Consensus;
use crate::lease::lessor::Now;
use crate::planted::{Bug, planted};
use crate::state::machine::Machine;

/// A member without space compares as if its work had this delay. Waiting does not end a shortage,
/// so every member with a smaller delay is healthier, even a slow one.
const SHORTAGE_DELAY: u64 = 8 * STALLED;

/// For how many election timeouts the owner of an alarm must be silent. It may be restarting.
const SILENT_TIMEOUTS: u64 = 10;

/// Whom a member's lack of space concerns.
///
/// Exhaustive, because a driver must handle each case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only this member, or that is not known yet. Writes wait, until the member has space again or
    /// has become unavailable.
    Member,
    /// The cluster, which needs this member. Writes are rejected.
    Cluster,
}

#[derive(Debug)]
struct Shortage {
    cause: Cause,
    /// When it started, or when the others last formed a healthy quorum.
    since: Now,
    is_alarm_due: bool,
    recheck_at: Now,
}

#[derive(Debug, Default)]
pub(super) struct Space {
    shortage: Option<Shortage>,
    pub(super) has_ample_quota: bool,
    /// On the leader, another member that has a NOSPACE alarm.
    alarm_owner: Option<NodeId>,
    is_alarm_needless: Sustained,
    next_check: Now,
}

impl Report {
    /// Whether the member can stand in for one that has no space.
    pub(super) fn has_space(&self) -> bool {
        self.delay < SHORTAGE_DELAY && !self.is_catching_up
    }
}

impl Space {
    pub(super) fn is_short(&self) -> bool {
        self.shortage.is_some()
    }

    pub(super) fn has_foreign_alarm(&self) -> bool {
        self.alarm_owner.is_some()
    }

    pub(super) fn delay(&self) -> Option<Delay> {
        let delay = |it: &Shortage| Delay { cause: it.cause, delay: SHORTAGE_DELAY, is_hung: true };
        self.shortage.as_ref().map(delay)
    }

    /// A pause does not count as time without a healthy quorum.
    pub(super) fn paused(&mut self, time: u64, now: Now) {
        self.shortage.iter_mut().for_each(|it| it.since = it.since.plus(time).min(now));
    }

    pub(super) fn update(&mut self, are_others_healthy: bool, now: Now) {
        if let Some(shortage) = self.shortage.as_mut().filter(|_| are_others_healthy) {
            (shortage.since, shortage.is_alarm_due) = (now, true);
        }
    }
}

impl Monitor {
    /// Reports that a write was rejected or has stalled, for [`Cause::DiskFull`] or
    /// [`Cause::Compaction`]. The shortage lasts until [`Monitor::end_shortage`].
    pub fn ran_short(&mut self, cause: Cause, now: Now) {
        let recheck_at = now.plus(self.options.election_timeout / 4);
        let new = Shortage { cause, since: now, is_alarm_due: true, recheck_at };
        let shortage = self.space.shortage.get_or_insert(new);
        (shortage.cause, shortage.is_alarm_due) = (cause, true);
    }

    /// Returns the cause of the shortage, if it is time to check whether it has ended.
    pub fn shortage_to_recheck(&mut self, now: Now) -> Option<Cause> {
        let shortage = self.space.shortage.as_mut().filter(|it| it.recheck_at <= now)?;
        shortage.recheck_at = now.plus(self.options.election_timeout / 4);
        Some(shortage.cause)
    }

    /// Reports that the member has ample space again.
    pub fn end_shortage(&mut self) {
        self.space.shortage = None;
    }

    /// Whom the shortage concerns, or would if one started now.
    #[must_use]
    pub fn scope(&self, now: Now) -> Scope {
        let is_needed = |it: &Shortage| now.since(it.since) >= self.options.election_timeout;
        // Until the alarm, a peer with space admits writes that the others may be unable to apply.
        let is_short =
            |id| self.peers.current(id, now).is_some_and(|it| it.delay >= SHORTAGE_DELAY);
        let is_shared = !self.peers.is_quorum(|id| id != self.peers.me && !is_short(id))
            || self.space.shortage.as_ref().is_some_and(is_needed)
            || planted(Bug::AlarmForOwnDisk);
        if is_shared { Scope::Cluster } else { Scope::Member }
    }

    /// Whether the member must raise its NOSPACE alarm (`Some(true)`), or must stop trying to
    /// (`Some(false)`).
    pub fn take_alarm(&mut self, now: Now) -> Option<bool> {
        let scope = self.scope(now);
        let shortage = self.space.shortage.as_mut()?;
        match scope {
            Scope::Member => Some(false),
            Scope::Cluster => std::mem::take(&mut shortage.is_alarm_due).then_some(true),
        }
    }

    pub(super) fn observe_space(&mut self, consensus: &Consensus, machine: &Machine, now: Now) {
        let is_ample = |quota| revd_mvcc::Quota::new(quota).is_ample(machine.store().quota_bytes());
        self.space.has_ample_quota = self.options.quota.is_none_or(is_ample);
        // If this member is needed, the alarm must commit while the WAL still has its reserve.
        if !consensus.has_space(0) && self.peers.can_do_without_me() && !self.space.is_short() {
            self.ran_short(Cause::DiskFull, now);
        }
    }

    pub(super) fn schedule_space_checks(&mut self, actions: &mut Actions, now: Now) {
        if now >= self.space.next_check && !self.space.is_short() {
            self.space.next_check = now.plus(self.options.election_timeout / 8);
            actions.checks_space = self.peers.voters(now).any(|it| it.delay >= SHORTAGE_DELAY);
            actions.shrinks_log = now < self.receiving_snapshot_until;
        }
    }

    pub(super) fn clear_needless_alarm(
        &mut self,
        consensus: &mut Consensus,
        machine: &Machine,
        actions: &mut Actions,
        now: Now,
    ) {
        let (me, peers) = (self.peers.me, &self.peers);
        let can_clear =
            self.role.role == Role::Leader && self.space.has_ample_quota && !self.space.is_short();
        let alarms = machine.alarms().filter(|it| can_clear && it.alarm == AlarmType::NoSpace);
        let mut owners = alarms
            .map(|alarm| NodeId(alarm.member))
            .filter(|id| *id != me && consensus.configuration().contains(*id))
            .peekable();
        let first = owners.peek().copied();
        let absent = owners.find(|id| peers.current(*id, now).is_none_or(|it| it.is_degraded));
        let is_healthy = |id| id == me || peers.current(id, now).is_some_and(Report::has_space);
        let is_needless = absent.is_some_and(|owner| {
            peers.is_quorum(|id| id != owner && is_healthy(id)) && !planted(Bug::AlarmForOwnDisk)
        });
        let timeout = self.options.election_timeout;
        let is_silent = absent.is_some_and(|owner| peers.current(owner, now).is_none());
        let time = if is_silent { SILENT_TIMEOUTS * timeout } else { timeout / 4 };
        self.space.alarm_owner = first;
        if self.space.is_alarm_needless.update(is_needless, time, now)
            && let Some(NodeId(member)) = absent
        {
            self.space.is_alarm_needless = Sustained::default();
            let (action, alarm) = (AlarmAction::Deactivate, AlarmType::NoSpace);
            if consensus.submit_internal(RaftCommand::Alarm { action, member, alarm }).is_ok() {
                (actions.has_output, actions.cleared_alarm) = (true, absent);
            }
        }
    }
}
