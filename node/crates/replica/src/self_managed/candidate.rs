//! A process without data, which founds a cluster or waits until the leader has added it.
//!
//! Nothing here is stored. A process that restarts before it has created its member draws a new id,
//! and its peers treat that like a lost data directory.

use super::report::{MemberView, Process, Report, State, cluster_id};
use super::survey::{Reason, Survey, list_ordinals};
use crate::planted::{Bug, planted};
use crate::raft_log::vote::Identity;
use crate::state::members::Member;

/// What a process without data does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CandidateStep {
    /// Send the next round of requests.
    Wait(Reason),
    /// Create an initial member. The view's members are the founders.
    Found(MemberView),
    /// Create a member that receives its log from the view's members.
    Join(MemberView),
}

/// The state of a process without data.
#[derive(Clone, Debug)]
pub struct Candidate {
    id: u64,
    /// The cluster that this id has agreed to found.
    accepted: Option<MemberView>,
}

impl Candidate {
    /// A candidate whose id is a random number.
    #[must_use]
    pub fn new(random: u64) -> Self {
        Self { id: random.max(1), accepted: None }
    }

    /// The report to send, and to respond with.
    #[must_use]
    pub fn report(&self, process: &Process) -> Report {
        let accepted = self.accepted.as_ref().map(|view| view.identity.cluster);
        Report::of_empty(process, self.id, accepted)
    }

    /// Handles the responses to one round of requests. They must all have been sent after the
    /// previous call. `random` is the next id, in case this one must be given up.
    pub fn step(&mut self, process: &Process, responses: &[Report], random: u64) -> CandidateStep {
        let own = self.report(process);
        let survey = Survey::new(&own, responses);
        if let Some(step) = self.start_if_listed(&survey) {
            return step;
        }
        if survey.others.iter().any(|report| report.cluster().is_some()) {
            // The leader may have added and removed this id unnoticed. It cannot be added again.
            if self.accepted.is_some() || survey.others.iter().any(|it| it.has_removed_caller()) {
                *self = Self::new(random);
            }
            return CandidateStep::Wait(wait_for_leader(&survey).unwrap_or_else(|reason| reason));
        }
        match self.found(&survey, random) {
            Ok(view) => CandidateStep::Found(view),
            Err(reason) => CandidateStep::Wait(reason),
        }
    }

    fn start_if_listed(&self, survey: &Survey<'_>) -> Option<CandidateStep> {
        let is_own = |member: &&Member| {
            member.id == self.id
                || (planted(Bug::ReuseId) && member.name == survey.own.process.name)
        };
        survey.others.iter().find_map(|report| {
            let State::Member { cluster, members, .. } = &report.state else { return None };
            let identity = Identity { cluster: *cluster, member: members.iter().find(is_own)?.id };
            // A founder whose snapshot has changed meanwhile gets its data from the others.
            let snapshot = survey.own.process.snapshot;
            let is_same = |it: &&MemberView| it.identity == identity && it.is_founded_on(snapshot);
            if let Some(view) = self.accepted.as_ref().filter(is_same) {
                return Some(CandidateStep::Found(view.clone()));
            }
            let view = MemberView::new(identity, members.clone());
            Some(CandidateStep::Join(MemberView { generation: report.generation, ..view }))
        })
    }

    /// Returns the new cluster once all founders have accepted it.
    fn found(&mut self, survey: &Survey<'_>, random: u64) -> Result<MemberView, Reason> {
        check_founders(survey)?;
        if !survey.own.process.is_to_vote() {
            return Err(Reason::waiting("waiting for the voters to found a cluster".to_owned()));
        }
        let mut founders = Vec::from_iter(survey.all().filter(|it| it.process.is_to_vote()));
        founders.sort_by_key(|report| report.process.ordinal());
        // Founders need equal data. Otherwise one of them starts alone, and the others join it.
        let newest = newest_backup(&founders)?;
        let snapshot = newest.map_or(survey.own.process.snapshot, |it| {
            Some(it.process.snapshot.unwrap_or_default() ^ it.id)
        });
        let cluster = cluster_id(founders.iter().map(|report| report.id), snapshot);
        let accepted = |report: &Report| match report.state {
            State::Empty { accepted } => accepted,
            _ => unreachable!("no founder has data"),
        };
        match accepted(survey.own) {
            // A peer may yet found the accepted cluster, and count on this id.
            Some(earlier) if earlier != cluster => *self = Self::new(random),
            // A peer that has accepted another list is about to change its id.
            None if founders.iter().all(|it| accepted(it).is_none_or(|it| it == cluster)) => {
                let first = founders.iter().filter(|it| newest.is_none_or(|one| one.id == it.id));
                let members = first.map(|report| record(report, false)).collect();
                let identity = Identity { cluster, member: self.id };
                self.accepted = Some(MemberView::new(identity, members));
            }
            _ => {}
        }
        let undecided =
            founders.iter().filter(|it| it.id != survey.own.id && accepted(it) != Some(cluster));
        let undecided: Vec<u32> = undecided.map(|report| report.process.ordinal()).collect();
        if let Some(other) = newest.filter(|it| it.id != survey.own.id) {
            let name = &other.process.name;
            return Err(Reason::waiting(format!(
                "waiting for {name} to restore the newest backup"
            )));
        }
        match &self.accepted {
            Some(view) if undecided.is_empty() || planted(Bug::FoundWithoutAgreement) => {
                Ok(view.clone())
            }
            _ => Err(Reason::waiting(format!(
                "waiting for {} to agree on founding a cluster",
                list_ordinals(&undecided)
            ))),
        }
    }
}

/// The member list entry for a process.
pub(super) fn record(report: &Report, is_learner: bool) -> Member {
    let Process { name, peer_urls, .. } = report.process.clone();
    let is_read_replica = !report.process.is_to_vote();
    Member { id: report.id, name, peer_urls, is_read_replica, is_learner, client_urls: Vec::new() }
}

/// Checks that exactly the configured processes have responded, with the same size.
fn check_founders(survey: &Survey<'_>) -> Result<(), Reason> {
    survey.check_settings()?;
    survey.check_place()?;
    let (silent, own) = (survey.silent(), &survey.own.process);
    let has_majority = 2 * silent.len() < own.size as usize;
    if !(silent.is_empty() || (has_majority && planted(Bug::FoundOnSilence))) {
        return Err(Reason::waiting(format!(
            "waiting for {} to respond; a cluster is founded only if all {} members are empty",
            list_ordinals(&silent),
            own.size
        )));
    }
    Ok(())
}

/// The founder with the newest backup, or `None` if all have the same.
fn newest_backup<'a>(founders: &[&'a Report]) -> Result<Option<&'a Report>, Reason> {
    let first = &founders[0].process;
    let Some(other) = founders.iter().find(|it| it.process.snapshot != first.snapshot) else {
        return Ok(None);
    };
    if founders.iter().any(|it| it.process.snapshot_rank.is_none()) {
        return Err(Reason::blocked(format!(
            "{} and {} would not restore the same snapshot; give all members the same \
             --cluster-restore-from, and see in their /readyz whether they can read it",
            first.name, other.process.name
        )));
    }
    let rank =
        |it: &&Report| it.process.snapshot_rank.filter(|_| !planted(Bug::RestoreFirstBackup));
    Ok(founders.iter().copied().rev().max_by_key(rank))
}

/// Why the existing cluster has not added this process yet.
fn wait_for_leader(survey: &Survey<'_>) -> Result<Reason, Reason> {
    survey.check_settings()?;
    survey.check_one_cluster()?;
    survey.check_place()?;
    let with_data = survey.others.iter().filter(|report| report.cluster().is_some());
    let ordinals: Vec<u32> = with_data.map(|report| report.process.ordinal()).collect();
    Ok(Reason::waiting(match survey.others.iter().find(|report| report.has_leader()) {
        Some(_) => "waiting for the leader to add this member; the leader's log and \
                    /readyz?verbose say what it waits for"
            .to_owned(),
        None => format!(
            "waiting for the existing cluster to elect a leader; its data is on {}, whose \
             /readyz says more",
            list_ordinals(&ordinals)
        ),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founder_whose_snapshot_has_changed_joins_instead() {
        let process = |n: u64, snapshot| Process {
            snapshot: Some(snapshot),
            ..Process::new(format!("m{n}"), n, vec![format!("u{n}")], 2)
        };
        let (mut first, mut second) = (Candidate::new(9), Candidate::new(8));
        let reports = [first.report(&process(0, 1)), second.report(&process(1, 1))];
        second.step(&process(1, 1), &reports, 0);
        let reports = [first.report(&process(0, 1)), second.report(&process(1, 1))];
        let CandidateStep::Found(view) = first.step(&process(0, 1), &reports, 0) else {
            panic!("both have accepted")
        };
        assert!(view.is_founded_on(Some(1)) && !view.is_founded_on(None));
        let founded = [Report::of_member(&process(0, 1), &view, None)];
        let step = |snapshot| second.clone().step(&process(1, snapshot), &founded, 0);
        assert!(matches!(step(1), CandidateStep::Found(_)));
        assert!(matches!(step(2), CandidateStep::Join(_)));
    }
}
