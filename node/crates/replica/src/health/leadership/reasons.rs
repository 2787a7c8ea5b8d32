//! Why a leader gives up leadership, and to whom. The first reason that applies counts.
//!
//! | reason | successor | if the transfer fails |
//! |---|---|---|
//! | a fault | the healthy voter with the longest log | it resigns |
//! | a stall, while the quorum needs it | a healthier voter | it retries later |
//! | damage, which lets it send no snapshot | an intact voter | it retries later |
//! | a healthy voter or read replica is cut off from it | one that reaches both | it resigns |
//! | priority | a settled voter with a higher one | it retries later |
//!
//! It is safe to resign, because a healthy majority has every committed entry, and can elect one of
//! its own. The last two reasons wait while the leader sends a snapshot.

use revd_raft::{NodeId, PeerStatus, ProgressState};

use super::{INCOMPLETE_TIMEOUTS, Reason, Replication, Transfer};
use crate::consensus::Consensus;
use crate::health::{Monitor, Report, is_healthier};
use crate::planted::{Bug, planted};
use crate::time::Now;

impl Monitor {
    /// The reasons after the first, which must last for a while.
    pub(super) fn wanted_transfer(&self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        if let Some(transfer) = self.transfer_for_stall(consensus, now) {
            Some(transfer)
        } else if self.damaged_since.is_some() {
            Some(Transfer { to: self.best(consensus, now, is_fit)?, reason: Reason::Damage })
        } else if self.sends_snapshot(now) {
            None
        } else {
            self.transfer_for_connectivity(consensus, now)
                .or_else(|| self.transfer_for_priority(consensus, now))
        }
    }

    /// Whether an earlier report suggests a better leader, so that current ones are needed.
    pub(super) fn has_candidate(&self, consensus: &Consensus, now: Now) -> bool {
        let is_better = |it: &Report| self.is_preferred(it, now) || self.reaches_more(it, now);
        consensus.successors().any(|it| it.active && self.peers.last(it.id).is_some_and(is_better))
    }

    /// The successor must win an election, so it has the longest log.
    pub(super) fn transfer_for_fault(&self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        let cause = self.fault.filter(|_| self.options.resigns)?.cause;
        let work = self.stalled_work(now);
        let is_dispensable = match work {
            Some(work) => self.are_others_healthier(work, now) && !planted(Bug::LeadWhileStalled),
            None => self.is_replication_stalled(now),
        };
        let is_able = |report: &Report| match work {
            Some(work) => is_healthier(report, work),
            None => !report.is_catching_up,
        };
        let rank = |(peer, report): &(PeerStatus, Report)| {
            (report.is_healthy(), peer.matched, !report.is_backing_off, report.priority)
        };
        let able =
            self.candidates(consensus, now).filter(|(_, report)| is_dispensable && is_able(report));
        let to = able.max_by_key(rank)?.0.id;
        Some(Transfer { to, reason: Reason::Stalled(cause) })
    }

    /// A leader whose WAL is slow stays: it is needed for every commit anyway,
    /// and might take long to store its vote for the successor.
    fn transfer_for_stall(&self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        let work = self.stalled_work(now).filter(|_| self.options.resigns)?;
        if self.work.is_wal_slow(now) || planted(Bug::LeadWhileStalled) {
            return None;
        }
        let to = self.best(consensus, now, |report| is_healthier(report, work))?;
        Some(Transfer { to, reason: Reason::Stalled(work.cause) })
    }

    fn transfer_for_connectivity(&self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        let reached = self.peers.voters(now).count() as u32;
        // With a small MTU, the leader gets the reports of voters to which it cannot replicate.
        let served = self.peers.voters(now).filter(|it| !it.is_stranded()).count() as u32;
        let overrides = !self.leadership.overrides.is_active(now)
            && self.peers.voters(now).any(|it| it.is_stranded() && it.is_degraded);
        let serves_stranded = |it: &Report| {
            is_fit(&Report { is_backing_off: it.is_backing_off && !overrides, ..*it })
                && it.reached >= reached.min(served + 1)
                && it.stranded > 0
                && self.is_leader_established(now)
        };
        let connects = |it: &Report| {
            serves_stranded(it) || (it.reached > reached && self.reaches_more(it, now))
        };
        let to = self.best(consensus, now, connects).filter(|_| !planted(Bug::IgnoreStranded))?;
        Some(Transfer { to, reason: Reason::Connectivity })
    }

    fn transfer_for_priority(&self, consensus: &Consensus, now: Now) -> Option<Transfer> {
        let reached = self.peers.voters(now).count() as u32;
        let is_better =
            |it: &Report| it.reached >= reached && it.is_served && self.is_preferred(it, now);
        Some(Transfer { to: self.best(consensus, now, is_better)?, reason: Reason::Priority })
    }

    /// Whether a member reaches more voters than this leader has for a while. Such a transfer needs
    /// no backoff, because it cannot be undone for the same reason.
    fn reaches_more(&self, report: &Report, now: Now) -> bool {
        let Replication { active, incomplete_since, .. } = self.leadership.replication;
        let time = INCOMPLETE_TIMEOUTS * self.options.election_timeout;
        incomplete_since.is_some_and(|since| now.since(since) >= time)
            && report.reached > active
            && report.is_healthy()
            && !(report.is_cut_off || report.is_damaged)
    }

    fn is_preferred(&self, report: &Report, now: Now) -> bool {
        report.priority > self.options.priority
            && report.is_settled
            && is_fit(report)
            && !self.leadership.suspends_priorities(now)
            && !self.peers.any_last(|it| it.suspends_priorities)
    }

    /// The best of the voters that receive entries normally, and whose report passes `test`.
    fn best(
        &self,
        consensus: &Consensus,
        now: Now,
        test: impl Fn(&Report) -> bool,
    ) -> Option<NodeId> {
        let failed = self.leadership.failed.map(|(id, _)| id);
        let able = self.candidates(consensus, now).filter(|(peer, report)| {
            peer.active && peer.state == ProgressState::Replicate && test(report)
        });
        let rank = |(peer, report): &(PeerStatus, Report)| {
            (Some(peer.id) != failed, !report.is_backing_off, report.priority, peer.matched)
        };
        able.max_by_key(rank).map(|(peer, _)| peer.id)
    }

    fn candidates(
        &self,
        consensus: &Consensus,
        now: Now,
    ) -> impl Iterator<Item = (PeerStatus, Report)> {
        let with_report = move |peer: PeerStatus| Some((peer, *self.peers.current(peer.id, now)?));
        consensus.successors().filter_map(with_report)
    }
}

/// Whether a member may take over from a leader that has no fault.
fn is_fit(report: &Report) -> bool {
    report.is_healthy()
        && !report.is_degraded
        && !report.is_cut_off
        && !report.is_backing_off
        && !report.is_damaged
}
