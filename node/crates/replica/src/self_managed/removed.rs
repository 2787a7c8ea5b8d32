//! A process whose member was removed. It keeps its data until it is certain that a working cluster
//! has all of it, and until then prevents the founding of a new cluster.

use super::report::{MemberView, Process, Report};
use super::survey::{Reason, Survey};

/// What the process of a removed member does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemovedStep {
    /// Send the next round of requests.
    Wait(Reason),
    /// Set the data aside, and continue as a [`Candidate`](super::Candidate).
    SetAside,
    /// Open the member again: the peer that reported its removal was lagging.
    Resume,
}

/// Handles the responses to one round of requests. `view` is the member's last view.
#[must_use]
pub fn after_removal(process: &Process, view: &MemberView, responses: &[Report]) -> RemovedStep {
    let own = Report::of_removed(process, view);
    let survey = Survey::new(&own, responses);
    let checks = || {
        survey.check_settings()?;
        survey.check_one_cluster()?;
        survey.check_place()
    };
    if let Err(reason) = checks() {
        return RemovedStep::Wait(reason);
    }
    let mut working = survey.others.iter().filter(|report| report.has_leader());
    if working.clone().any(|report| report.has_removed_caller()) {
        RemovedStep::SetAside
    } else if working.any(|report| report.lists(own.id)) {
        RemovedStep::Resume
    } else {
        RemovedStep::Wait(Reason::waiting(format!(
            "this member was removed from cluster {:x}, and keeps its data until that cluster has \
             a leader; to found a new cluster instead, empty its data directory",
            view.identity.cluster
        )))
    }
}
