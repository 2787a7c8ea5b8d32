//! What the other members mean for a lack of space: whether they can continue without this one,
//! which entries they still need, and whether the leader may clear the alarm of a member that is
//! unable to.

use revd_raft::{Index, NodeId, Role};

use super::report::{Cause, Report};
use super::timing::Sustained;
use super::work::{Delay, STALLED};
use super::{Actions, Monitor};
use crate::command::AlarmType;
use crate::consensus::Consensus;
use crate::planted::{Bug, planted};
use crate::state::machine::Machine;
use crate::time::Now;

/// A member without space compares as if its work had this delay. Waiting does not end a shortage,
/// so every member with a smaller delay is healthier, even a slow one.
const SHORTAGE_DELAY: u64 = 8 * STALLED;

/// For how many election timeouts the owner of an alarm must be silent. It may be restarting.
const SILENT_TIMEOUTS: u64 = 10;

/// Whom a member's lack of space concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only this member, or that is not known yet. Writes wait, until the member has space again or
    /// has become unavailable.
    Member,
    /// The cluster, which needs this member. Writes are rejected.
    Cluster,
}

#[derive(Debug, Default)]
pub(crate) struct Space {
    /// The policy's shortage, and when that began or the others last formed a healthy quorum.
    pub(crate) shortage: Option<(Cause, Now)>,
    short_since: Now,
    pub(super) has_ample_quota: bool,
    /// On the leader, another member that has a NOSPACE alarm.
    alarm_owner: Option<NodeId>,
    is_alarm_needless: Sustained,
    next_check: Now,
    /// While this member surveys its peers, by when the first reports are due.
    reports_due: Option<Now>,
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
        self.shortage.map(|(cause, _)| Delay { cause, delay: SHORTAGE_DELAY, is_hung: true })
    }

    /// A pause does not count as time without a healthy quorum.
    pub(super) fn paused(&mut self, time: u64, now: Now) {
        self.shortage.iter_mut().for_each(|(_, since)| *since = since.plus(time).min(now));
    }

    pub(super) fn update(&mut self, are_others_healthy: bool, now: Now) {
        if let Some((_, since)) = self.shortage.as_mut().filter(|_| are_others_healthy) {
            *since = now;
        }
    }
}

impl Monitor {
    /// Sets the shortage that this member reports: [`Cause::DiskFull`] or [`Cause::Compaction`].
    pub(crate) fn set_shortage(&mut self, cause: Option<Cause>, now: Now) {
        if !self.space.is_short() {
            self.space.short_since = now;
        }
        let since = self.space.shortage.map_or(now, |(_, since)| since);
        self.space.shortage = cause.map(|cause| (cause, since));
    }

    pub(crate) fn can_do_without_me(&self) -> bool {
        self.peers.can_do_without_me()
    }

    /// Whether the leader has a quorum without this member, which is short. Without space, a member
    /// may be unable to apply changes of the membership, and then knows the wrong voters.
    pub(super) fn does_leader_do_without_me(&self, now: Now) -> bool {
        // Until it has learned of the shortage, the leader counts this member.
        let is_known = now.since(self.space.short_since) >= self.options.election_timeout / 2;
        let leader = self.leader_report(now);
        let has_quorum = leader.is_some_and(|it| it.has_intact_quorum && it.has_space());
        self.space.is_short() && is_known && has_quorum
    }

    /// Whom the shortage concerns, or would if one started now.
    #[must_use]
    pub fn scope(&self, now: Now) -> Scope {
        let is_needed = |(_, since)| now.since(since) >= self.options.election_timeout;
        // Until the alarm, a peer with space admits writes that the others may be unable to apply.
        let is_short =
            |id| self.peers.current(id, now).is_some_and(|it| it.delay >= SHORTAGE_DELAY);
        let is_shared = !self.peers.is_quorum(|id| id != self.peers.me && !is_short(id))
            || self.space.shortage.is_some_and(is_needed);
        let is_shared = is_shared && !self.does_leader_do_without_me(now);
        if is_shared || planted(Bug::AlarmForOwnDisk) { Scope::Cluster } else { Scope::Member }
    }

    /// Whether a shortage has just started the surveys, and a peer has yet to say what it needs.
    pub(crate) fn awaits_peers(&self, now: Now) -> bool {
        self.space.is_short()
            && self.space.reports_due.is_some_and(|due| now < due)
            && self.peers.others().any(|id| self.peers.current(id, now).is_none())
    }

    /// Any member's shortage makes all survey their peers, so reports are there when they matter.
    pub(super) fn keep_entries_for_peers(
        &mut self,
        consensus: &mut Consensus,
        is_surveying: bool,
        now: Now,
    ) {
        if !is_surveying {
            self.space.reports_due = None;
            return consensus.keep_for_peers([]);
        }
        self.space.reports_due.get_or_insert(now.plus(self.options.election_timeout / 2));
        let reports = self.peers.others().filter_map(|id| self.peers.last(id));
        // A peer will need the entries after its snapshot, wherever that ends.
        let awaits_snapshot = |it: &Report| it.is_receiving_snapshot || it.is_catching_up;
        let commits = reports.map(|it| (!awaits_snapshot(it)).then_some(Index(it.commit)));
        consensus.keep_for_peers(commits.chain(self.awaits_peers(now).then_some(None)));
    }

    pub(super) fn schedule_space_checks(&mut self, actions: &mut Actions, now: Now) {
        if now >= self.space.next_check && !self.space.is_short() {
            self.space.next_check = now.plus(self.options.election_timeout / 8);
            actions.checks_space = self.peers.voters(now).any(|it| it.delay >= SHORTAGE_DELAY);
            actions.shrinks_log = now < self.receiving_snapshot_until;
        }
    }

    /// On the leader, returns the owner of an alarm that the quorum has not needed for a while.
    pub(super) fn take_needless_alarm(
        &mut self,
        consensus: &Consensus,
        machine: &Machine,
        now: Now,
    ) -> Option<NodeId> {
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
        if !self.space.is_alarm_needless.update(is_needless, time, now) {
            return None;
        }
        self.space.is_alarm_needless = Sustained::default();
        absent
    }
}
