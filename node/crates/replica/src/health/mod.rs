//! Member health: a member finds out whether it makes progress, and whether the others do.
//!
//! A member times its own work (`work`), and makes a linearizable read from time to time (`check`).
//! While anything is late, it *surveys* its peers, which respond with a [`Report`] (`peers`). It
//! has a [`Fault`] only if the others are clearly better off, so a cluster that is slow as a whole
//! stays as it is. A member with a fault
//!
//! - gives up leadership, and lets the others campaign first (`leadership`);
//! - raises no alarm for its own disk (`space`);
//! - reports itself unavailable, if its calls are delayed.
//!
//! The [`Monitor`] works from timestamps, so that another thread gets current results while the
//! event loop is blocked. A wrong report or decision costs time or an election, never data.
//!
//! All times are multiples of the election timeout.

mod check;
mod leadership;
mod links;
mod peers;
mod report;
mod scope;
mod timing;
mod work;

use revd_mvcc::Quota;
use revd_raft::{Index, NodeId, ReadReady, Role, RoleChange};

pub use self::leadership::{Reason, Transfer};
pub use self::report::{Cause, Fault, Report};
pub use self::scope::Scope;

use self::check::ReadCheck;
use self::leadership::Leadership;
use self::links::Links;
use self::peers::Peers;
use self::scope::Space;
use self::timing::Sustained;
use self::work::{Delay, STALLED, Work};
use crate::consensus::Consensus;
use crate::state::machine::Machine;
use crate::time::Now;

/// In election timeouts: how long a member that starts may make no progress until it counts as cut
/// off. The leader must first notice it.
const STARTUP_TIMEOUTS: u64 = 2;

/// The settings of a [`Monitor`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The election timeout in nanoseconds.
    pub election_timeout: u64,
    /// Leadership goes to a healthy voter with the highest priority.
    pub priority: i32,
    /// Whether a leader gives up leadership because of a fault.
    pub resigns: bool,
    /// The storage quota in bytes.
    pub quota: Option<u64>,
    /// Whether the member is to be a read replica, even if the member list does not say so.
    pub is_read_replica: bool,
}

impl Options {
    /// The default settings for this election timeout.
    #[must_use]
    pub fn new(election_timeout: u64) -> Self {
        Self { election_timeout, priority: 0, resigns: true, quota: None, is_read_replica: false }
    }
}

/// How often a member asks its peers for their reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The time between two requests to a peer, in nanoseconds.
    pub interval: u64,
    /// Whether the peers are to survey theirs; see [`Monitor::surveyed`].
    pub is_urgent: bool,
}

/// What the monitor has done or decided at the end of an iteration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Actions {
    /// It has passed inputs to Raft, so there is output to take.
    pub has_output: bool,
    /// It has started to give up leadership.
    pub transfer: Option<Transfer>,
    /// The NOSPACE alarm of this member gets cleared, because the quorum does not need it.
    pub cleared_alarm: Option<NodeId>,
    /// A peer may lack space, and then raises no alarm while this member reports no shortage. So
    /// check this member's disk: equal disks fill up together.
    pub checks_space: bool,
    /// A snapshot is arriving, which makes the old entries useless and may need their space. Call
    /// `Consensus::shrink_log`.
    pub shrinks_log: bool,
}

/// One member's view of its own health and of its peers'.
#[derive(Debug)]
pub struct Monitor {
    pub(crate) options: Options,
    work: Work,
    check: ReadCheck,
    peers: Peers,
    links: Links,
    pub(crate) space: Space,
    leadership: Leadership,
    role: RoleChange,
    commit: Index,
    is_catching_up: bool,
    is_read_replica: bool,
    damaged_since: Option<Now>,
    /// Until when a large message counts as arriving.
    receiving_until: Now,
    /// The same for a snapshot.
    receiving_snapshot_until: Now,
    /// Until when this member surveys its peers for another member's sake.
    surveys_until: Now,
    /// See [`Monitor::proposals_lost`].
    cut_off_until: Now,
    updated_at: Now,
    /// Until when a fault stays, although there is no current evidence for it.
    awaits_reports_until: Now,
    is_degraded: Sustained,
    is_unavailable: Sustained,
    fault: Option<Fault>,
    /// Whether a quorum may be running out of reach. That makes the member unavailable, but delays
    /// no campaign, because all members may be isolated.
    is_isolated: bool,
}

impl Monitor {
    /// Creates the monitor of a member that starts at `now`.
    #[must_use]
    pub fn new(options: Options, consensus: &Consensus, now: Now) -> Self {
        let timeout = options.election_timeout;
        Self {
            options,
            work: Work::new(timeout / 2),
            check: ReadCheck::new(timeout, now),
            peers: Peers::new(consensus, timeout / 2),
            links: Links::new(timeout),
            space: Space::default(),
            leadership: Leadership::new(timeout, now),
            role: RoleChange::default(),
            commit: Index(0),
            is_catching_up: false,
            is_read_replica: false,
            damaged_since: None,
            receiving_until: Now(0),
            receiving_snapshot_until: Now(0),
            surveys_until: Now(0),
            cut_off_until: Now(0),
            updated_at: now,
            awaits_reports_until: now,
            is_degraded: Sustained::default(),
            is_unavailable: Sustained::default(),
            fault: None,
            is_isolated: false,
        }
    }

    /// Reports that an iteration of the event loop starts, `late` nanoseconds after it was due.
    pub(crate) fn begin_iteration(&mut self, late: u64, now: Now) {
        self.work.begin_iteration(late, now);
        self.notice_pause(now);
    }

    /// Reports that the iteration has ended, and acts on the member's health. `has_calls` says
    /// whether clients are waiting.
    pub(crate) fn finish_iteration(
        &mut self,
        consensus: &mut Consensus,
        machine: &Machine,
        has_calls: bool,
        now: Now,
    ) -> Actions {
        self.work.end_iteration(consensus, machine, now);
        self.observe_raft(consensus, now);
        self.is_read_replica =
            machine.members().is_read_replica(self.peers.me.0, self.options.is_read_replica);
        let quota = self.options.quota.map_or(Quota::UNLIMITED, Quota::new);
        self.space.has_ample_quota = quota.is_ample(machine.store().quota_bytes());
        let timeout = self.options.election_timeout;
        let is_surveying = !consensus.is_lone() && self.is_surveying(now);
        self.keep_entries_for_peers(consensus, is_surveying, now);
        if consensus.is_lone() {
            self.check.skip(now);
            (self.fault, self.leadership) = (None, Leadership::new(timeout, now));
            return Actions::default();
        }
        let interval = timeout / if has_calls || is_surveying { 4 } else { 1 };
        let has_output = self.check.step(consensus, interval, now);
        let mut actions = Actions { has_output, ..Actions::default() };
        self.update(now);
        self.step_leadership(consensus, &mut actions, now);
        self.schedule_space_checks(&mut actions, now);
        actions.cleared_alarm = self.take_needless_alarm(consensus, machine, now);
        actions
    }

    /// Gives up leadership, if that is due, during an iteration that takes long.
    pub(crate) fn while_blocked(
        &mut self,
        consensus: &mut Consensus,
        now: Now,
    ) -> Option<Transfer> {
        let mut actions = Actions::default();
        self.observe_raft(consensus, now);
        self.update(now);
        if self.fault.is_some() {
            self.step_leadership(consensus, &mut actions, now);
        }
        actions.transfer
    }

    fn observe_raft(&mut self, consensus: &Consensus, now: Now) {
        let status = consensus.status();
        self.peers.set_configuration(consensus.configuration());
        self.commit = status.commit;
        self.is_catching_up = status.recovering || status.installing.is_some();
        let role = RoleChange { term: status.term, role: status.role, leader: status.leader };
        if std::mem::replace(&mut self.role, role) != role {
            self.check.retry();
            self.cut_off_until = Now(0);
            self.links.leader_changed(role.leader, now);
            self.leadership.role_changed(now);
            if role.role == Role::Leader {
                // A member with a higher priority takes over without waiting for the next survey.
                self.surveyed(now);
            }
        }
    }

    /// Reports a read index. It may be the one that the monitor has requested.
    pub(crate) fn read_known(&mut self, read: ReadReady) {
        self.check.read_known(read);
    }

    /// Reports that part of a message has arrived: the link is slow, but works.
    pub fn receiving(&mut self, now: Now) {
        self.receiving_until = now.plus(self.options.election_timeout / 2);
        self.check.receiving(now);
    }

    /// Reports that a part of a snapshot has arrived.
    pub fn receiving_snapshot(&mut self, now: Now) {
        self.receiving_snapshot_until = now.plus(2 * self.options.election_timeout);
        self.check.receiving(now);
    }

    /// Reports that proposals for the leader may have been lost with a connection. Only a new
    /// leader makes it safe to retry them, so this member counts as cut off for a while.
    pub(crate) fn proposals_lost(&mut self, now: Now) {
        self.cut_off_until = now.plus(self.options.election_timeout);
    }

    pub(crate) fn set_damaged(&mut self, is_damaged: bool, now: Now) {
        self.damaged_since = is_damaged.then(|| self.damaged_since.unwrap_or(now));
    }

    /// Whether this damaged member may discard its files, because intact peers form a quorum.
    pub(crate) fn may_leave(&self, now: Now) -> bool {
        let Some(since) = self.damaged_since else { return false };
        // By then each current report was made after this member began to report its damage. So of
        // two damaged members, at least one knows of the other.
        let is_announced = |timeouts| now.since(since) >= timeouts * self.options.election_timeout;
        // A member that cannot apply an entry does not learn of new voters, so it asks its leader.
        // That report rests on earlier ones, so it counts later.
        let leader = self.leader_report(now);
        (is_announced(2) && self.peers.others_are_quorum(now, Report::is_intact))
            || (is_announced(6) && leader.is_some_and(|it| it.is_intact() && it.has_intact_quorum))
    }

    /// How to ask the peers for their reports now, if at all. Call it at least four times per
    /// election timeout, on a thread that the disk cannot block.
    #[must_use]
    pub fn survey(&self, now: Now) -> Option<Survey> {
        let (timeout, is_urgent) = (self.options.election_timeout, self.needs_reports(now));
        if is_urgent || now < self.surveys_until {
            return Some(Survey { interval: timeout / 8, is_urgent });
        }
        (self.role.role == Role::Leader).then_some(Survey { interval: 2 * timeout, is_urgent })
    }

    fn is_surveying(&self, now: Now) -> bool {
        now < self.surveys_until || self.needs_reports(now)
    }

    /// Surveys start at half of each limit, so that the reports are there when it is reached.
    fn needs_reports(&self, now: Now) -> bool {
        self.own_delay(now).delay >= STALLED / 2
            || self.check.overdue(now) >= self.options.election_timeout / 4
            || self.is_cut_off(now)
            || self.peers.stranded(now).next().is_some()
            || self.leadership.needs_reports(self.check.allowance(), now)
            || self.space.has_foreign_alarm()
            || self.damaged_since.is_some()
    }

    /// Reports an urgent survey by a peer, which needs to know whom this member reaches.
    pub fn surveyed(&mut self, now: Now) {
        self.surveys_until = now.plus(self.options.election_timeout);
    }

    /// Records a peer's report. `None` means that the peer is down.
    pub fn record(&mut self, from: NodeId, report: Option<Report>, now: Now) {
        self.peers.record(from, report, self.role.leader, now);
    }

    /// Records that a peer has neither responded nor rejected the connection.
    pub fn record_timeout(&mut self, from: NodeId) {
        self.peers.record_timeout(from);
    }

    /// This member's response to a survey.
    #[must_use]
    pub fn report(&self, now: Now) -> Report {
        let half_timeout = self.options.election_timeout / 2;
        // Otherwise the leader would blame its links for the time that this member's WAL has taken.
        let last_write = if self.is_cut_off(now) { self.work.previous_wal_write(now) } else { 0 };
        // A leader with bad links explains why others are cut off, even if theirs count as bad.
        let leader = self.leader_report(now);
        let blames_leader = leader.is_some_and(|it| it.has_bad_links);
        let counts = |it: &&Report| blames_leader || !it.has_bad_links;
        Report {
            priority: self.options.priority,
            delay: self.work.reported(now).max(self.own_delay(now).delay).max(last_write),
            is_degraded: self.fault.is_some(),
            is_served: self.check.passed().is_some_and(|at| now.since(at) <= half_timeout),
            is_cut_off: self.is_cut_off(now),
            has_bad_links: self.links.are_bad(now),
            is_catching_up: self.is_catching_up,
            is_damaged: self.damaged_since.is_some(),
            has_intact_quorum: self.role.role == Role::Leader
                && self.peers.is_quorum(|id| {
                    id == self.peers.me
                        || self.peers.current(id, now).is_some_and(Report::is_intact)
                }),
            is_receiving: now < self.receiving_until,
            is_receiving_snapshot: now < self.receiving_snapshot_until,
            has_ample_quota: self.space.has_ample_quota,
            is_backing_off: self.leadership.is_backing_off(now),
            is_settled: self.leadership.is_settled(now) && self.check.passed().is_some(),
            suspends_priorities: self.leadership.suspends_priorities(now),
            // The leader must not promote a learner that has yet to apply its own addition.
            is_read_replica: self.is_read_replica || self.options.is_read_replica,
            misses_leader: self.misses_leader(now),
            reached: self.peers.voters(now).count() as u32,
            stranded: self.peers.stranded(now).filter(counts).count() as u32,
            commit: self.commit.0,
        }
    }

    /// Whether this is a read replica whose clients should leave: it misses the leader, and reaches
    /// no voter, or one that serves. If the voters have no leader either, moving would not help.
    #[must_use]
    pub fn is_detached(&self, now: Now) -> bool {
        let mut voters = self.peers.voters(now).peekable();
        self.is_read_replica
            && self.misses_leader(now)
            && (voters.peek().is_none() || voters.any(|report| report.is_served))
    }

    /// For how long the member has been unable to confirm that it has all committed entries, in
    /// nanoseconds.
    #[must_use]
    pub fn lag(&self, now: Now) -> u64 {
        self.check.pending(now)
    }

    /// Whether a peer had a fault when it last reported.
    #[must_use]
    pub fn is_degraded(&self, peer: NodeId) -> bool {
        self.peers.last(peer).is_some_and(|report| report.is_degraded)
    }

    /// Whether a learner has reported, and is no read replica.
    pub(crate) fn may_promote(&self, learner: NodeId) -> bool {
        self.peers.last(learner).is_some_and(|report| !report.is_read_replica)
    }

    /// The member's own work that has stalled, whether or not the others share the problem.
    #[must_use]
    pub fn stall(&self, now: Now) -> Option<Cause> {
        self.stalled_work(now).map(|work| work.cause)
    }

    /// The member's fault, as of the last iteration or [`Monitor::update`].
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        let isolation = Fault { cause: Cause::Network, is_unavailable: true };
        match self.fault {
            Some(fault) if self.is_isolated => Some(Fault { is_unavailable: true, ..fault }),
            fault => fault.or(self.is_isolated.then_some(isolation)),
        }
    }

    /// Decides whether this member has a fault. Call it after [`Monitor::record`], and with each
    /// [`Monitor::survey`].
    pub fn update(&mut self, now: Now) {
        let timeout = self.options.election_timeout;
        self.notice_pause(now);
        self.is_isolated = self.role.leader.is_none()
            && self.check.overdue(now) >= timeout
            && self.peers.is_quorum_silent();
        let stalled = self.stalled_work(now);
        // A member without room for its first snapshot knows no others, and they do without it.
        let is_new = self.space.is_short() && self.peers.knows_no_voter();
        let is_dispensable = is_new || self.does_leader_do_without_me(now);
        let own = stalled.filter(|work| is_dispensable || self.are_others_healthier(*work, now));
        let are_others_served = self.peers.voters(now).any(|report| report.is_served);
        let is_left_out = self.check.overdue(now) >= timeout && are_others_served;
        if self.is_cut_off(now) && are_others_served && stalled.is_none() {
            self.links.cut_off(now);
        }
        let is_degraded = own.is_some() || is_left_out || self.is_replication_stalled(now);
        if !is_degraded && now < self.awaits_reports_until {
            return;
        }
        // Such a member may still serve for a moment, but soon gets no more entries.
        let is_stuck = |work: Delay| work.is_hung && work.cause == Cause::WalWrite;
        let was_unavailable = self.fault.is_some_and(|fault| fault.is_unavailable);
        let is_unavailable = is_left_out
            || own.is_some_and(|work| is_stuck(work) || self.space.is_short() || was_unavailable);
        let is_unavailable = self.is_unavailable.update(is_unavailable, timeout / 4, now);
        self.fault = self.is_degraded.update(is_degraded, timeout / 4, now).then(|| Fault {
            cause: stalled.map_or(Cause::Network, |work| work.cause),
            is_unavailable,
        });
        self.space.update(own.is_some(), now);
        if own.is_some() && self.fault.is_some() {
            self.work.blame();
        }
        if stalled.is_some() || self.fault.is_some() {
            self.leadership.unsettle(now);
        }
    }

    /// After a pause of this process all reports are old, which says nothing about the peers.
    fn notice_pause(&mut self, now: Now) {
        let timeout = self.options.election_timeout;
        let gap = now.since(std::mem::replace(&mut self.updated_at, now));
        if gap > timeout / 3 {
            self.awaits_reports_until = now.plus(timeout / 8);
            self.space.paused(gap, now);
        }
    }

    fn is_cut_off(&self, now: Now) -> bool {
        let timeout = self.options.election_timeout;
        let is_overdue = self.check.overdue(now) >= timeout / 2
            || self.check.idle_at_startup(now) >= STARTUP_TIMEOUTS * timeout;
        (is_overdue && self.is_leader_established(now)) || now < self.cut_off_until
    }

    fn misses_leader(&self, now: Now) -> bool {
        self.role.role != Role::Leader && self.is_cut_off(now) && self.leader_report(now).is_none()
    }

    /// Whether the delays that the last election has caused are over, and their reports too.
    fn is_leader_established(&self, now: Now) -> bool {
        self.links.leader_age(now) >= self.options.election_timeout / 2 + self.check.allowance()
    }

    fn leader_report(&self, now: Now) -> Option<&Report> {
        self.role.leader.and_then(|id| self.peers.current(id, now))
    }

    fn own_delay(&self, now: Now) -> Delay {
        self.space.delay().unwrap_or_else(|| self.work.worst(now))
    }

    fn stalled_work(&self, now: Now) -> Option<Delay> {
        Some(self.own_delay(now)).filter(|work| work.delay >= STALLED)
    }

    fn are_others_healthier(&self, work: Delay, now: Now) -> bool {
        self.peers.others_are_quorum(now, |report| is_healthier(report, work))
    }
}

fn is_healthier(report: &Report, work: Delay) -> bool {
    match work.cause {
        Cause::DiskFull => report.has_space(),
        Cause::Compaction => report.has_space() && report.has_ample_quota,
        _ => report.is_healthier_than(work.delay),
    }
}
