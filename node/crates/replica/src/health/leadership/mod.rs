//! Carries out the transfers of leadership for which there are [`reasons`], and limits their rate.
//!
//! A member that has given up leadership other than for priority backs off: for a growing time,
//! it takes over only from a degraded leader, or from one that reaches fewer voters. That
//! backoff may stem from faults that have ended, and last for hours. So a leader *overrides* it for
//! a voter that stays cut off, and has a backoff of its own for doing that again.

mod reasons;

use std::collections::BTreeMap;

use revd_raft::{Index, NodeId, PeerStatus, ProgressState, RaftInput, Role};

use super::report::{Cause, Report};
use super::timing::{Backoff, Sustained};
use super::work::STALLED;
use super::{Actions, Monitor};
use crate::consensus::Consensus;
use crate::planted::{Bug, planted};
use crate::time::Now;

/// In election timeouts: the first backoff, which is also the time before a failed transfer is
/// retried, and for which a member that has resigned delays its campaigns.
const BACKOFF_TIMEOUTS: u64 = 4;

/// In election timeouts: how long a member must be without trouble before its priority counts.
const SETTLE_TIMEOUTS: u64 = 5;

/// In election timeouts: how long no priority counts after an operator's transfer.
const REQUESTED_TRANSFER_TIMEOUTS: u64 = 60;

/// In election timeouts: for how long a voter must be silent, so that packet loss is not the cause.
const INCOMPLETE_TIMEOUTS: u64 = 2;

/// In election timeouts: how long it may take until the first part of a snapshot has arrived, and
/// its receiver has reported that.
const SNAPSHOT_START_TIMEOUTS: u64 = 3;

/// Each resignation doubles the time for which replication may stall, up to this many times. All
/// links may be equally slow, and some leader must then be patient enough.
const BACKOFF_DOUBLINGS_MAX: u32 = 5;

/// Why a leader gives up leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It makes no progress.
    Stalled(Cause),
    /// The successor reaches a voter that is cut off from this leader.
    Connectivity,
    /// The successor has a higher priority.
    Priority,
    /// Its files are damaged, and the successor's are not.
    Damage,
}

/// A decision to give up leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The successor.
    pub to: NodeId,
    /// The reason.
    pub reason: Reason,
}

#[derive(Debug)]
pub(super) struct Leadership {
    timeout: u64,
    replication: Replication,
    is_wanted: Sustained,
    /// Whether an earlier report suggests a better leader.
    has_candidate: bool,
    /// The transfer in progress, and its deadline.
    attempt: Option<(Transfer, Now)>,
    /// The target of the last transfer that failed, and when to try again.
    failed: Option<(NodeId, Now)>,
    backoff: Backoff,
    resignations: Backoff,
    /// Limits the transfers to members that are backing off.
    overrides: Backoff,
    settled_at: Now,
    /// Whether a transfer is in progress that the monitor has not started.
    has_requested_transfer: bool,
    suspends_priorities_until: Now,
    delays_campaigns_until: Now,
}

/// The leader's progress in replicating its entries.
#[derive(Debug, Default)]
struct Replication {
    /// The commit index, and how close the voters are to it.
    position: (Index, u64),
    /// Since when entries have waited without a change of `position`.
    stalled_since: Option<Now>,
    /// The voters that lack entries, and need no snapshot.
    behind: Vec<NodeId>,
    /// The voters to which a snapshot is being sent, and since when.
    snapshots: BTreeMap<NodeId, Now>,
    /// The number of other voters that respond, and since when one has not.
    active: u32,
    incomplete_since: Option<Now>,
}

impl Leadership {
    pub(super) fn new(timeout: u64, now: Now) -> Self {
        Self {
            timeout,
            replication: Replication::default(),
            is_wanted: Sustained::default(),
            has_candidate: false,
            attempt: None,
            failed: None,
            backoff: Backoff::default(),
            resignations: Backoff::default(),
            overrides: Backoff::default(),
            settled_at: now.plus(SETTLE_TIMEOUTS * timeout),
            has_requested_transfer: false,
            suspends_priorities_until: Now(0),
            delays_campaigns_until: Now(0),
        }
    }

    pub(super) fn role_changed(&mut self, now: Now) {
        if std::mem::take(&mut self.has_requested_transfer) {
            self.suspends_priorities_until = now.plus(REQUESTED_TRANSFER_TIMEOUTS * self.timeout);
        }
        self.replication = Replication::default();
        (self.is_wanted, self.has_candidate) = (Sustained::default(), false);
        (self.attempt, self.failed) = (None, None);
    }

    pub(super) fn unsettle(&mut self, now: Now) {
        self.settled_at = self.settled_at.max(now.plus(SETTLE_TIMEOUTS * self.timeout));
    }

    pub(super) fn is_settled(&self, now: Now) -> bool {
        now >= self.settled_at
    }

    pub(super) fn suspends_priorities(&self, now: Now) -> bool {
        now < self.suspends_priorities_until
    }

    pub(super) fn is_backing_off(&self, now: Now) -> bool {
        self.backoff.is_active(now)
    }

    pub(super) fn needs_reports(&self, allowance: u64, now: Now) -> bool {
        self.has_candidate || self.replication_delay(allowance, now) >= STALLED / 2
    }

    /// For how long replication has stalled beyond `allowance`, in thousandths of the limit.
    fn replication_delay(&self, allowance: u64, now: Now) -> u64 {
        let Some(since) = self.replication.stalled_since else { return 0 };
        let doublings = self.resignations.attempts(now).min(BACKOFF_DOUBLINGS_MAX);
        now.since(since.plus(allowance)).saturating_mul(STALLED) / ((self.timeout / 2) << doublings)
    }
}

impl Replication {
    fn observe(&mut self, consensus: &Consensus, now: Now) {
        let (status, mut matched) = (consensus.status(), 0_u64);
        self.behind.clear();
        self.active = 0;
        let (snapshots, mut is_incomplete) = (std::mem::take(&mut self.snapshots), false);
        for peer in consensus.peers().filter(|peer| consensus.configuration().is_voter(peer.id)) {
            matched = matched.wrapping_add(peer.matched.min(status.commit).0);
            self.active += u32::from(peer.active);
            is_incomplete |= !peer.active;
            if peer.state == ProgressState::Snapshot {
                let since = snapshots.get(&peer.id).copied().unwrap_or(now);
                self.snapshots.extend(peer.active.then_some((peer.id, since)));
            } else if peer.matched < status.last.index {
                self.behind.push(peer.id);
            }
        }
        self.incomplete_since = is_incomplete.then(|| self.incomplete_since.unwrap_or(now));
        let position = (status.commit, matched);
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        let since = self.stalled_since.filter(|_| !has_moved).unwrap_or(now);
        self.stalled_since = (status.commit < status.last.index).then_some(since);
    }
}

impl Monitor {
    /// The best successor for a leader that is about to stop, among the members for which
    /// `is_connected` is true.
    pub fn successor(
        &self,
        consensus: &Consensus,
        is_connected: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let rank = |peer: &PeerStatus| {
            let report = self.peers.last(peer.id).copied().unwrap_or_default();
            let is_replicating = peer.state == ProgressState::Replicate;
            (!report.is_degraded, is_replicating, report.priority, peer.matched)
        };
        let candidates = consensus.successors().filter(|peer| peer.active && is_connected(peer.id));
        candidates.max_by_key(rank).map(|peer| peer.id)
    }

    /// Whether this leader's links are at fault: a healthy majority gets none of its entries, or is
    /// cut off from it.
    pub(super) fn is_replication_stalled(&self, now: Now) -> bool {
        if self.role.role != Role::Leader || planted(Bug::LeadWithoutAppends) {
            return false;
        }
        let (replication, peers) = (&self.leadership.replication, &self.peers);
        let delay = self.leadership.replication_delay(self.check.allowance(), now);
        let is_ready = |report: &Report| report.is_healthier_than(delay);
        let is_waiting = |id: &NodeId| peers.current(*id, now).is_some_and(is_ready);
        let is_stalled = delay >= STALLED
            && peers.others_are_quorum(now, is_ready)
            && replication.behind.iter().any(is_waiting);
        let is_cut_off = self.is_leader_established(now)
            && !self.sends_snapshot(now)
            && !self.leadership.resignations.is_active(now)
            && peers.others_are_quorum(now, Report::is_stranded);
        (is_stalled || is_cut_off) && !peers.voters(now).any(|report| report.is_receiving)
    }

    /// Whether a voter without a stall is getting a snapshot, which a new leader would have to
    /// start over. A snapshot that does not arrive keeps no leader in place.
    fn sends_snapshot(&self, now: Now) -> bool {
        self.leadership.replication.snapshots.iter().any(|(id, since)| {
            let report = self.peers.last(*id).copied().unwrap_or_default();
            let is_new =
                now.since(*since) < SNAPSHOT_START_TIMEOUTS * self.options.election_timeout;
            report.delay < STALLED
                && (is_new || report.is_receiving_snapshot || report.is_catching_up)
        })
    }

    pub(super) fn step_leadership(
        &mut self,
        consensus: &mut Consensus,
        actions: &mut Actions,
        now: Now,
    ) {
        let is_unfit = self.fault.is_some() || now < self.leadership.delays_campaigns_until;
        consensus.delay_campaigns(is_unfit && self.options.resigns);
        if self.role.role != Role::Leader {
            return;
        }
        self.leadership.replication.observe(consensus, now);
        let timeout = self.options.election_timeout;
        if let Some((transfer, deadline)) = self.leadership.attempt {
            if now >= deadline {
                self.give_up_transfer(consensus, transfer, now);
                actions.has_output = true;
            }
            return;
        }
        // Raft counts no ticks while the event loop is blocked, so such a transfer would never end.
        self.leadership.has_requested_transfer = consensus.status().transferring.is_some()
            && self.transfer_for_fault(consensus, now).is_none();
        if self.leadership.has_requested_transfer {
            return;
        }
        let Some(transfer) = self.decide(consensus, now) else { return };
        (actions.has_output, actions.transfer) = (true, Some(transfer));
        if transfer.reason != Reason::Priority {
            self.leadership.backoff.start(BACKOFF_TIMEOUTS * timeout, now);
        }
        if matches!(transfer.reason, Reason::Connectivity | Reason::Stalled(Cause::Network)) {
            self.links.cut_off(now);
        }
        if transfer.reason == Reason::Stalled(Cause::Network) {
            self.leadership.resignations.start(BACKOFF_TIMEOUTS * timeout, now);
        }
        if transfer.reason == Reason::Connectivity
            && self.peers.last(transfer.to).is_some_and(|it| it.is_backing_off)
        {
            self.leadership.overrides.start(BACKOFF_TIMEOUTS * timeout, now);
        }
        // A transfer needs the leader's links and its event loop.
        let is_unable =
            matches!(transfer.reason, Reason::Stalled(Cause::Network | Cause::EventLoop));
        if is_unable && self.fault.is_some() {
            self.resign(consensus, transfer.to, now);
        } else if consensus.handle(RaftInput::Transfer(transfer.to)).is_ok() {
            // A leader that accepts entries again while its successor campaigns cannot vote for it.
            let deadline = now.plus(timeout / 2 + self.check.allowance());
            self.leadership.attempt = Some((transfer, deadline));
        }
    }

    /// Ends a transfer that takes too long, because the leader accepts no proposals meanwhile.
    fn give_up_transfer(&mut self, consensus: &mut Consensus, transfer: Transfer, now: Now) {
        self.leadership.attempt = None;
        if let Some(Transfer { to, .. }) = self.transfer_for_fault(consensus, now) {
            return self.resign(consensus, to, now);
        }
        // The leader's links to two voters are bad, then.
        if transfer.reason == Reason::Connectivity
            && self.peers.is_quorum(|id| self.peers.last(id).is_some_and(Report::is_healthy))
            && consensus.configuration().is_voter(transfer.to)
        {
            return self.resign(consensus, transfer.to, now);
        }
        let retry_at = now.plus(BACKOFF_TIMEOUTS * self.options.election_timeout);
        self.leadership.failed = Some((transfer.to, retry_at));
        let cancelled = consensus.handle(RaftInput::Transfer(self.peers.me));
        // A leader that is no longer a voter resigns by itself.
        debug_assert!(cancelled.is_ok() || !consensus.configuration().is_voter(self.peers.me));
    }

    fn resign(&mut self, consensus: &mut Consensus, to: NodeId, now: Now) {
        let time = BACKOFF_TIMEOUTS * self.options.election_timeout;
        self.leadership.delays_campaigns_until = now.plus(time);
        consensus.delay_campaigns(true);
        let resigned = consensus.resign(to);
        debug_assert!(resigned.is_ok(), "this member leads, and {to} is another voter");
    }

    fn decide(&mut self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        if let Some(transfer) = self.transfer_for_fault(consensus, now) {
            return Some(transfer);
        }
        let may_try = self.leadership.failed.is_none_or(|(_, retry_at)| now >= retry_at);
        self.leadership.has_candidate = may_try && self.has_candidate(consensus, now);
        let wanted = self.wanted_transfer(consensus, now);
        let time = self.options.election_timeout / 4;
        let is_due = self.leadership.is_wanted.update(may_try && wanted.is_some(), time, now);
        wanted.filter(|_| is_due)
    }
}
