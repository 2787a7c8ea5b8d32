//! A running member. The leader makes the member list match the processes that respond, one change
//! at a time. Every member checks whether it was removed, or whether its founding has failed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::candidate::record;
use super::report::{MemberView, Process, Report, State, ordinal};
use super::standing::Comparison;
use super::survey::{Reason, Survey, duplicate, list_ordinals};
use crate::command::Membership;
use crate::planted::{Bug, planted};
use crate::state::members::Member;
use crate::time::Now;

/// What a member does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing: the member list is as configured, as far as this member is responsible for it.
    None,
    /// Nothing, for this reason.
    Wait(Reason),
    /// Propose this change. The text says why.
    Change(Membership, String),
    /// Transfer leadership to the member with this id.
    Transfer(u64),
    /// Stop, and continue with [`after_removal`](super::after_removal).
    Leave,
    /// Stop. If the member is then still unused, set its data aside and start over.
    Abandon,
    /// Stop, for this reason, and continue with [`before_opening`](super::before_opening).
    Hold(Reason),
}

/// The state of a running member.
#[derive(Clone, Debug)]
pub struct Planner {
    /// How long a member must be silent before it is replaced, and the minimum time between the
    /// replacements of two voters, in nanoseconds.
    silence: u64,
    /// When this leader last heard from each member.
    heard_at: BTreeMap<u64, Now>,
    /// The leader that this member follows, and when it last heard from it.
    leader: (u64, Now),
    /// The id of the empty process that waits for a member's place, and since when.
    successor: Option<(u64, Now)>,
    replaced_at: Option<Now>,
}

impl Planner {
    /// `silence` is how long a member must be silent before it is replaced, in nanoseconds.
    #[must_use]
    pub const fn new(silence: u64) -> Self {
        let leader = (0, Now(0));
        Self { silence, heard_at: BTreeMap::new(), leader, successor: None, replaced_at: None }
    }

    /// The leader as of [`Planner::observe`], or 0 if that is silent. A member that is
    /// recovering never campaigns, and so never gives up a leader by itself.
    #[must_use]
    pub const fn live_leader(&self, now: Now) -> u64 {
        if now.0 < self.leader.1.0 + self.silence { self.leader.0 } else { 0 }
    }

    /// Records which members have sent Raft messages since the previous call. Returns whether the
    /// cluster looks complete, so that requests can be rare.
    pub fn observe(
        &mut self,
        now: Now,
        process: &Process,
        view: &MemberView,
        heard: &[u64],
    ) -> bool {
        let is_leader = view.leader == view.identity.member;
        let before = std::mem::take(&mut self.heard_at);
        self.successor = self.successor.filter(|_| is_leader);
        if is_leader || self.leader.0 != view.leader || heard.contains(&view.leader) {
            self.leader = (view.leader, now);
        }
        // Followers send messages only to the leader.
        let others = view.members.iter().filter(|it| is_leader && it.id != view.leader);
        for Member { id, .. } in others {
            let earlier = before.get(id).filter(|_| !heard.contains(id));
            self.heard_at.insert(*id, earlier.copied().unwrap_or(now));
        }
        let has_role =
            |it: &Member, n| if n < process.voters() { !it.is_learner } else { it.is_read_replica };
        let is_filled = |n| view.members.iter().any(|it| place(it) == Some(n) && has_role(it, n));
        self.live_leader(now) != 0
            && view.members.len() == process.size as usize
            && (0..process.size).all(is_filled)
            && self.heard_at.values().all(|at| *at == now)
    }

    /// Handles the responses to one round of requests. Call [`Planner::observe`] first.
    pub fn step(
        &mut self,
        now: Now,
        process: &Process,
        view: &MemberView,
        responses: &[Report],
    ) -> Action {
        let own = Report::of_member(process, view, None);
        let survey = Survey::new(&own, responses);
        let comparison = Comparison { view, survey: &survey };
        if comparison.was_removed() {
            return Action::Leave;
        }
        let lost = lost_quorum(view, &survey);
        if lost.is_some() && (view.is_unused || planted(Bug::AbandonUsedMember)) {
            return Action::Abandon;
        }
        if let Err(reason) = comparison.check() {
            return Action::Hold(reason);
        }
        let checked = survey.check_one_cluster().and_then(|()| survey.check_settings());
        let checked = checked.and_then(|()| comparison.check_no_rival());
        let action = checked.and_then(|()| match view.leader {
            0 => {
                let mut reason = lost.unwrap_or_else(|| wait_for_election(view, &survey));
                reason.text.extend(newest_data(&survey));
                Err(reason)
            }
            leader if leader == own.id => self.lead(now, view, &survey),
            _ => Ok(Action::None),
        });
        action.unwrap_or_else(Action::Wait)
    }

    /// Finishes adding one member before it starts with the next, and shrinks last.
    fn lead(&mut self, now: Now, view: &MemberView, survey: &Survey<'_>) -> Result<Action, Reason> {
        let size = survey.own.process.size;
        let wanted = || (0..size).filter_map(|ordinal| survey.at(ordinal));
        let member = |report: &Report| view.members.iter().find(|member| member.id == report.id);
        let mut to_vote = wanted().filter(|it| it.process.is_to_vote()).filter_map(member);
        if let Some(learner) = to_vote.find(|member| member.is_learner) {
            let why = format!("{} has caught up", learner.name);
            return Ok(Action::Change(Membership::Promote(learner.id), why));
        }
        if let Some(silent) = view.members.iter().find(|member| self.is_silent(now, member))
            && planted(Bug::RemoveOnSilence)
        {
            return Ok(Action::Change(Membership::Remove(silent.id), String::new()));
        }
        let is_empty = |report: &&Report| report.state == State::Empty { accepted: None };
        let is_new = |report: &&Report| member(report).is_none() && !view.has_removed(report);
        let empty = || wanted().filter(is_empty).filter(is_new);
        let mut replacements = empty().filter_map(|new| Some((new, predecessor(view, new)?)));
        if let Some(new) = empty().find(|new| predecessor(view, new).is_none()) {
            // It may have got the IP address of another member that is lost.
            return match replacements.find(|(_, old)| shares_url(old, new)) {
                Some((new, old)) => self.replace(now, old, new),
                None => add(view, new),
            };
        }
        if let Some((new, old)) = replacements.next() {
            return self.replace(now, old, new);
        }
        let missing = (0..size).filter(|ordinal| survey.at(*ordinal).and_then(member).is_none());
        let missing: Vec<u32> = missing.collect();
        let has_voters = missing.iter().all(|ordinal| *ordinal >= survey.own.process.voters());
        let action = if has_voters { self.shrink(now, view, survey)? } else { Action::None };
        if matches!(action, Action::None) && !missing.is_empty() {
            return Err(Reason::waiting(format!("waiting for {}", list_ordinals(&missing))));
        }
        Ok(action)
    }

    /// Removes a member beyond the size, or one that is to join again as a read replica. All
    /// voters that stay have responded.
    fn shrink(&self, now: Now, view: &MemberView, survey: &Survey<'_>) -> Result<Action, Reason> {
        let (size, voters) = (survey.own.process.size, survey.own.process.voters());
        let limit = |member: &Member| if member.is_read_replica { size } else { voters };
        let surplus = view.members.iter().filter(|member| place(member) >= Some(limit(member)));
        // A member that runs, but has not responded, may have another size.
        let is_absent = |member: &Member| survey.all().all(|report| report.id != member.id);
        let is_undecided = |member: &&Member| is_absent(member) && !self.is_silent(now, member);
        if let Some(Member { name, .. }) = surplus.clone().find(is_undecided) {
            let text = format!("waiting for {name} to confirm the size of {size}, or to stop");
            return Err(Reason::waiting(text));
        }
        // Members that are down go first, because the others may be needed for the quorum.
        Ok(match (surplus.max_by_key(|member| (is_absent(member), place(member))), survey.at(0)) {
            (Some(_), Some(first)) if !survey.own.process.is_to_vote() => {
                Action::Transfer(first.id)
            }
            (Some(last), _) => {
                let why = match place(last) < Some(size) {
                    true => format!("{} is to be a read replica", last.name),
                    false => format!("{} is beyond the cluster size of {size}", last.name),
                };
                Action::Change(Membership::Remove(last.id), why)
            }
            (None, _) => return check_voters(view).map(|()| Action::None),
        })
    }

    fn is_silent(&self, now: Now, member: &Member) -> bool {
        self.heard_at.get(&member.id).is_some_and(|at| now.0 >= at.0 + self.silence)
    }

    /// Removes a member whose place an empty process has taken. The removal comes first, because
    /// the two have the same URL.
    fn replace(&mut self, now: Now, old: &Member, new: &Report) -> Result<Action, Reason> {
        let name = &new.process.name;
        let since = self.successor.filter(|(id, _)| *id == new.id).map_or(now, |(_, at)| at);
        self.successor = Some((new.id, since));
        if !self.is_silent(now, old) && !planted(Bug::ReplaceActiveMember) {
            return Err(match self.heard_at.get(&old.id).is_some_and(|at| at.0 > since.0) {
                true => duplicate(name),
                false => Reason::waiting(format!(
                    "{name} has no data; waiting until its former member stays silent"
                )),
            });
        }
        if !old.is_learner {
            if self.replaced_at.is_some_and(|at| now.0 < at.0 + self.silence) {
                let text = format!("{name} has no data; waiting after the previous replacement");
                return Err(Reason::waiting(text));
            }
            self.replaced_at = Some(now);
        }
        let why = format!("{name} has lost the data of this member");
        Ok(Action::Change(Membership::Remove(old.id), why))
    }
}

/// A member has no name until it has started.
fn name(member: &Member) -> String {
    if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() }
}

/// The ordinal of a member.
fn place(member: &Member) -> Option<u32> {
    ordinal(&member.name)
}

/// Reports a voter that an operator has added, and that takes no ordinal's place. It raises the
/// quorum, but is never removed automatically.
fn check_voters(view: &MemberView) -> Result<(), Reason> {
    match view.members.iter().find(|member| !member.is_learner && place(member).is_none()) {
        None => Ok(()),
        Some(Member { id, .. }) => Err(Reason::blocked(format!(
            "the voter {id:x} has no name with an ordinal, and counts towards the quorum; remove \
             it with `revctl member remove {id:x}`, and add members by raising the cluster size"
        ))),
    }
}

fn shares_url(member: &Member, report: &Report) -> bool {
    member.peer_urls.iter().any(|url| report.process.peer_urls.contains(url))
}

/// Whether a process runs in the place of a member. A member that an operator has added has no name
/// until it starts. Otherwise the URL proves nothing, because addresses are reused.
fn is_in_place_of(member: &Member, report: &Report) -> bool {
    place(member) == Some(report.process.ordinal())
        || (member.name.is_empty() && shares_url(member, report))
}

fn predecessor<'a>(view: &'a MemberView, new: &Report) -> Option<&'a Member> {
    view.members.iter().find(|member| is_in_place_of(member, new))
}

fn add(view: &MemberView, new: &Report) -> Result<Action, Reason> {
    let name = &new.process.name;
    match view.members.iter().find(|member| shares_url(member, new)) {
        None => Ok(Action::Change(Membership::Add(record(new, true)), format!("{name} is new"))),
        Some(other) => Err(Reason::blocked(format!(
            "{name} advertises the peer URL of {}; start that member, or remove it with \
             `revctl member remove {:x}`",
            other.name, other.id
        ))),
    }
}

/// Reports if so many voters have lost their data that the others are not a quorum.
fn lost_quorum(view: &MemberView, survey: &Survey<'_>) -> Option<Reason> {
    let voters = || view.members.iter().filter(|member| !member.is_learner);
    let is_lost = |voter: &&Member| {
        survey.all().all(|report| report.id != voter.id)
            && survey.others.iter().any(|report| is_in_place_of(voter, report))
    };
    let lost: Vec<String> = voters().filter(is_lost).map(name).collect();
    (!lost.is_empty() && 2 * lost.len() >= voters().count()).then(|| {
        Reason::blocked(format!(
            "the cluster has lost its quorum, because the data of {} is gone; bring that data \
             back, or run `revd force-new-cluster` for the member with the newest data",
            lost.join(", ")
        ))
    })
}

/// Tells the operator for which member to force a new cluster. Without a quorum no client can log
/// in to ask.
fn newest_data(survey: &Survey<'_>) -> Option<String> {
    let members = || survey.all().filter(|it| it.lists(it.id));
    let newest = members().max_by_key(|it| (it.last, Reverse(it.process.ordinal())))?;
    let name = &newest.process.name;
    let text = format!(". Of the members that respond, {name} has the newest data");
    members().all(|it| it.last != (0, 0)).then_some(text)
}

fn wait_for_election(view: &MemberView, survey: &Survey<'_>) -> Reason {
    let is_absent = |voter: &&Member| {
        !voter.is_learner && survey.all().all(|it| it.id != voter.id || it.cluster().is_none())
    };
    let absent: Vec<String> = view.members.iter().filter(is_absent).map(name).collect();
    Reason::waiting(match absent.is_empty() {
        true => "waiting for the election of a leader".to_owned(),
        false => format!("there is no leader; waiting for {}", absent.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;
    use crate::self_managed::Candidate;

    #[test]
    fn a_leader_that_stays_silent_is_no_longer_reported() {
        let mut view = MemberView::new(Identity { cluster: 7, member: 1 }, Vec::new());
        view.leader = 2;
        let mut planner = Planner::new(10);
        let mut leader = |now, heard: &[u64]| {
            planner.observe(Now(now), &Process::new("m0".into(), 1, Vec::new(), 2), &view, heard);
            planner.live_leader(Now(now))
        };
        assert_eq!(
            [leader(5, &[]), leader(14, &[3]), leader(15, &[]), leader(16, &[2])],
            [2, 2, 0, 2]
        );
    }

    #[test]
    fn a_member_that_is_heard_after_its_successor_has_appeared_is_a_duplicate() {
        let process = |n: u64| Process::new(format!("m{n}"), n, vec![format!("u{n}")], 2);
        let empty = |id, n| Candidate::new(id).report(&process(n));
        let members = vec![record(&empty(1, 0), false), record(&empty(2, 1), false)];
        let mut view = MemberView::new(Identity { cluster: 7, member: 1 }, members);
        view.leader = 1;
        let mut planner = Planner::new(10);
        let mut step = |now, heard: &[u64]| {
            planner.observe(Now(now), &Process::new("m0".into(), 1, Vec::new(), 2), &view, heard);
            match planner.step(Now(now), &process(0), &view, &[empty(3, 1)]) {
                Action::Wait(reason) => Some(reason.needs_operator),
                Action::Change(Membership::Remove(2), _) => None,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!([step(0, &[2]), step(1, &[])], [Some(false); 2]);
        assert_eq!([step(2, &[2]), step(3, &[])], [Some(true); 2]);
        assert_eq!(step(12, &[]), None);
    }
}
