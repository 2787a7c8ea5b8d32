//! Decides whether a member may serve, given the data of the other processes in its deployment.
//!
//! A *rival* has data that cannot be in one cluster with this member's. Whichever side is smaller
//! stops, and keeps its data for the operator.

use std::collections::BTreeSet;

use super::planner::Action;
use super::report::{MemberView, Process, Report, Standing, State};
use super::survey::{Reason, Survey, list_ordinals};
use crate::planted::{Bug, planted};

/// Handles the responses to one round of requests, for a member that is not open because it is
/// [new here](Standing::New), or after [`Action::Hold`]. [`Action::None`] means that it may open.
#[must_use]
pub fn before_opening(process: &Process, view: &MemberView, responses: &[Report]) -> Action {
    let own = Report::of_member(process, view, None);
    let comparison = Comparison { view, survey: &Survey::new(&own, responses) };
    match comparison.check() {
        _ if planted(Bug::OpenWithoutSurvey) => Action::None,
        _ if comparison.was_removed() => Action::Leave,
        checked => checked.map_or_else(Action::Hold, |()| Action::None),
    }
}

/// A member, and the processes that have responded to it.
pub(super) struct Comparison<'a> {
    pub(super) view: &'a MemberView,
    pub(super) survey: &'a Survey<'a>,
}

impl Comparison<'_> {
    pub(super) fn was_removed(&self) -> bool {
        self.survey.others.iter().any(|it| it.has_removed_caller() && self.conflict(it).is_none())
    }

    /// Checks that the member may serve.
    pub(super) fn check(&self) -> Result<(), Reason> {
        let (rivals, peers): (Vec<&Report>, Vec<&Report>) =
            self.members().partition(|other| self.conflict(other).is_some());
        // A directory that is new here has no claim to the deployment, and a removed one has none.
        let counts = |it: &&&Report| it.standing != Standing::New && it.lists(it.id);
        let is_serving = |it: &Report| it.standing == Standing::Serving;
        let own = 1 + peers.iter().filter(counts).count();
        let is_ahead = |rival: &&&Report| {
            let side = rivals.iter().filter(counts).filter(|it| it.cluster() == rival.cluster());
            let (all, serving) = (side.clone().count(), side.filter(|it| is_serving(it)).count());
            let is_led = is_serving(rival) && rival.has_leader();
            match self.view.standing {
                Standing::Serving => all > own || serving >= own,
                Standing::Waiting => all >= own || is_led,
                Standing::New => is_led || rival.id == self.survey.own.id,
            }
        };
        match rivals.iter().find(is_ahead) {
            Some(rival) => {
                Err(Reason { is_outnumbered: true, ..self.describe(rival, self.survey.own) })
            }
            None if self.view.standing == Standing::New => self.check_new(&rivals, &peers),
            None => Ok(()),
        }
    }

    /// Checks that no other process has a rival's data.
    pub(super) fn check_no_rival(&self) -> Result<(), Reason> {
        let rival = self.members().find(|other| self.conflict(other).is_some());
        rival.map_or(Ok(()), |rival| Err(self.describe(rival, rival)))
    }

    /// A directory that is new here may open with a majority that has come with it, or if all other
    /// processes have come with it or are empty.
    fn check_new(&self, rivals: &[&Report], peers: &[&Report]) -> Result<(), Reason> {
        let own = self.survey.own;
        let (natives, arrivals): (Vec<&Report>, Vec<&Report>) =
            peers.iter().partition(|it| it.incarnation == Some(0));
        let ordinals = arrivals.iter().chain([&own]).map(|it| it.process.ordinal());
        let ordinals: BTreeSet<u32> = ordinals.filter(|it| *it < own.process.voters()).collect();
        if 2 * ordinals.len() > own.process.voters() as usize {
            return Ok(());
        }
        if let Some(rival) = rivals.first() {
            return Err(self.describe(rival, own));
        }
        self.survey.check_settings()?;
        self.survey.check_place()?;
        match (&self.survey.silent()[..], natives.first()) {
            ([], None) => Ok(()),
            ([], Some(native)) => Err(Reason::blocked(moved_without(own, native, own))),
            (silent, _) => Err(Reason::waiting(format!(
                "the data directory was restored, moved or copied; waiting for {} to respond, or \
                 for a majority of the members with the same data",
                list_ordinals(silent)
            ))),
        }
    }

    /// The other processes that have the data of a member.
    fn members(&self) -> impl Iterator<Item = &Report> {
        self.survey.others.iter().copied().filter(|it| matches!(it.state, State::Member { .. }))
    }

    fn conflict(&self, other: &Report) -> Option<Conflict> {
        let own = self.survey.own;
        let is_unknown = own.standing == Standing::New
            && other.lists(other.id)
            && !(other.lists(own.id) || other.has_removed_caller());
        if other.cluster() != own.cluster() {
            Some(Conflict::Cluster)
        } else if other.id == own.id {
            Some(Conflict::Member)
        } else if other.rejects_caller || is_unknown {
            Some(Conflict::OwnIncarnation)
        } else if self.view.rejects(other) {
            Some(Conflict::OtherIncarnation)
        } else {
            (other.has_removed_caller() && self.view.has_removed(other)).then_some(Conflict::Forced)
        }
    }

    /// `waiting` is the one of the two that does not serve.
    fn describe(&self, rival: &Report, waiting: &Report) -> Reason {
        let own = self.survey.own;
        let (name, other) = (&own.process.name, &rival.process.name);
        let text = match self.conflict(rival).expect("a rival has a conflict") {
            Conflict::Cluster => self.survey.check_one_cluster().expect_err("there are two").text,
            Conflict::Member => format!(
                "{name} and {other} have the data of the same member; keep one of the data \
                 directories, and empty the others"
            ),
            Conflict::OwnIncarnation => moved_without(own, rival, waiting),
            Conflict::OtherIncarnation => moved_without(rival, own, waiting),
            Conflict::Forced => format!(
                "{name} and {other} have removed each other, because a new cluster was forced on \
                 both; empty the data directory of one of them"
            ),
        };
        let is_restore = [own, rival].iter().all(|it| it.standing == Standing::New);
        Reason::blocked(if is_restore { text + RESTORE_ADVICE } else { text })
    }
}

const RESTORE_ADVICE: &str = ". To restore a backup, empty all data directories, and then set \
    --cluster-restore-from, or run `revd restore` with the server flags of each member";

/// Why another process is a rival.
enum Conflict {
    /// It has another cluster id.
    Cluster,
    /// It has this member's id.
    Member,
    /// It knows this member with another data directory, or not at all.
    OwnIncarnation,
    /// This member knows it with another data directory.
    OtherIncarnation,
    /// Each has removed the other.
    Forced,
}

fn moved_without(moved: &Report, other: &Report, waiting: &Report) -> String {
    let kept = if waiting.process == moved.process { other } else { moved };
    let [moved, other, kept, waiting] = [moved, other, kept, waiting].map(|it| &it.process.name);
    format!(
        "the data directory of {moved} was copied, moved or restored without that of {other}; \
         check their volumes. To keep the data of {kept}, empty the data directory of {waiting}"
    )
}
