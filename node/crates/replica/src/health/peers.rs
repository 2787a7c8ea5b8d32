//! The reports that a member has from its peers, and what follows from them.

use std::collections::{BTreeMap, BTreeSet};

use revd_raft::{Configuration, NodeId};

use super::report::Report;
use super::work::STALLED;
use crate::time::Now;

/// A peer is healthier than this member if its delay is smaller by this factor. With a smaller
/// margin, leadership would move between members that are about equally slow.
const HEALTHIER_FACTOR: u64 = 4;

impl Report {
    /// Whether the member is clearly better off than one whose work has this delay.
    pub(super) fn is_healthier_than(&self, delay: u64) -> bool {
        self.delay.saturating_mul(HEALTHIER_FACTOR) <= delay && !self.is_catching_up
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.is_healthier_than(STALLED)
    }

    pub(super) fn is_intact(&self) -> bool {
        !self.is_damaged && self.is_healthy()
    }

    /// Whether only its link to the leader keeps the member from serving.
    pub(super) fn is_stranded(&self) -> bool {
        self.is_cut_off && self.is_healthy()
    }
}

#[derive(Debug)]
pub(super) struct Peers {
    pub(super) me: NodeId,
    configuration: Configuration,
    /// For how long a report counts as current.
    lifetime: u64,
    /// The last report of each member, and when it arrived.
    reports: BTreeMap<NodeId, (Report, Now)>,
    /// The members whose last survey has timed out.
    silent: BTreeSet<NodeId>,
}

impl Peers {
    pub(super) fn new(consensus: &crate::consensus::Consensus, lifetime: u64) -> Self {
        let (me, configuration) = (consensus.status().id, consensus.configuration().clone());
        Self { me, configuration, lifetime, reports: BTreeMap::new(), silent: BTreeSet::new() }
    }

    pub(super) fn set_configuration(&mut self, configuration: &Configuration) {
        if self.configuration != *configuration {
            self.configuration = configuration.clone();
            self.reports.retain(|id, _| configuration.contains(*id));
            self.silent.retain(|id| configuration.contains(*id));
        }
    }

    /// Keeps the leader's report even if this member has not yet applied its addition.
    pub(super) fn record(
        &mut self,
        id: NodeId,
        report: Option<Report>,
        leader: Option<NodeId>,
        now: Now,
    ) {
        self.silent.remove(&id);
        let is_kept = |id: NodeId| self.configuration.contains(id) || Some(id) == leader;
        self.reports.retain(|id, _| is_kept(*id));
        match report.filter(|_| is_kept(id)) {
            Some(report) => self.reports.insert(id, (report, now)),
            None => self.reports.remove(&id),
        };
    }

    pub(super) fn record_timeout(&mut self, id: NodeId) {
        self.reports.remove(&id);
        self.silent.extend(self.configuration.contains(id).then_some(id));
    }

    /// Whether the voters that do not respond could form a quorum by themselves.
    pub(super) fn is_quorum_silent(&self) -> bool {
        self.is_quorum(|id| self.silent.contains(&id))
    }

    /// The last report of a member, however old.
    pub(super) fn last(&self, id: NodeId) -> Option<&Report> {
        self.reports.get(&id).map(|(report, _)| report)
    }

    /// Whether the last report of any member passes `test`.
    pub(super) fn any_last(&self, test: impl Fn(&Report) -> bool) -> bool {
        self.reports.values().any(|(report, _)| test(report))
    }

    pub(super) fn current(&self, id: NodeId, now: Now) -> Option<&Report> {
        let report = self.reports.get(&id).filter(|(_, at)| now.since(*at) < self.lifetime);
        report.map(|(report, _)| report)
    }

    /// The current reports of the other voters.
    pub(super) fn voters(&self, now: Now) -> impl Iterator<Item = &Report> {
        self.configuration.voters().iter().filter_map(move |id| self.current(*id, now))
    }

    /// The current reports of the stranded members, for whose sake leadership may move. A read
    /// replica that is only slow is not among them.
    pub(super) fn stranded(&self, now: Now) -> impl Iterator<Item = &Report> {
        let learners = self.configuration.learners().iter();
        let learners = learners.filter_map(move |id| self.current(*id, now));
        let replicas = learners.filter(|report| report.is_read_replica && report.misses_leader);
        self.voters(now).chain(replicas).filter(|report| report.is_stranded())
    }

    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.configuration.members().into_iter().filter(|id| *id != self.me)
    }

    pub(super) fn knows_no_voter(&self) -> bool {
        self.configuration.voters().is_empty()
    }

    /// Whether the other voters could form a quorum, if all of them were healthy.
    pub(super) fn can_do_without_me(&self) -> bool {
        self.is_quorum(|id| id != self.me)
    }

    /// Whether the other voters whose current report passes `test` form a quorum.
    pub(super) fn others_are_quorum(&self, now: Now, test: impl Fn(&Report) -> bool) -> bool {
        self.is_quorum(|id| self.current(id, now).is_some_and(&test))
    }

    pub(super) fn is_quorum(&self, includes: impl Fn(NodeId) -> bool) -> bool {
        let is_majority = |voters: &[NodeId]| {
            2 * voters.iter().filter(|id| includes(**id)).count() > voters.len()
        };
        let outgoing = self.configuration.outgoing();
        is_majority(self.configuration.voters()) && (outgoing.is_empty() || is_majority(outgoing))
    }
}
