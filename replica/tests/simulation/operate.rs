//! The operator hands the leadership over, and adds, promotes and removes members.

use revd_raft::Input;
use revd_replica::{Command, Membership};
use revd_sim::Checked;

use crate::event::{Event, SECOND};
use crate::member::{Member, id};
use crate::plan::MEMBERS_MAX;
use crate::world::{Actor, World, member_record, note};

/// The greatest number of voters and learners.
const VOTERS_MAX: usize = 7;
const LEARNERS_MAX: usize = 2;

/// Operations that are under way.
#[derive(Default)]
pub(crate) struct Operator {
    /// The member that is to take over the leadership.
    transfer: Option<usize>,
    /// True while a change of members is under way.
    pub(crate) is_busy: bool,
}

impl World {
    /// One step of the operator. After all faults have ended, members still come and go.
    pub(crate) fn operate(&mut self) -> Checked {
        let is_settled = self.clients.settled.is_some();
        if self.clients.quiet || (self.healing && !is_settled) {
            return Ok(());
        }
        let pace = if is_settled { SECOND / 10 } else { self.plan.operations };
        let wait = 1 + self.chance.below(2 * pace);
        self.queue.push(self.time + wait, Event::Operate);
        if !self.happens(Actor::Operator) {
            return Ok(());
        }
        if !is_settled && !self.chance.permille(self.plan.changes) {
            self.transfer();
        } else if !self.operator.is_busy
            && let Some(change) = self.next_change()
        {
            self.operator.is_busy = self.call_of_operator(Command::Membership(change));
        }
        Ok(())
    }

    fn transfer(&mut self) {
        let Some(leader) = self.leader() else { return };
        let to = self.chance.place(self.members.len());
        note!(self, "{}: is to hand over to {}", leader + 1, to + 1);
        self.totals.transfers += 1;
        self.operator.transfer = Some(to).filter(|&to| to != leader);
        self.members[leader].driver_mut().input(Input::Transfer(id(to)));
        self.turn_later(leader);
    }

    /// Reports that a member has become leader.
    pub(crate) fn transferred(&mut self, place: usize) {
        self.totals.transfers_done += u64::from(self.operator.transfer.take() == Some(place));
    }

    /// A random change that leaves at least three voters.
    fn next_change(&mut self) -> Option<Membership> {
        let configuration = &self.oracle.model.configuration;
        let (voters, learners) = (configuration.voters(), configuration.learners());
        match self.chance.below(3) {
            0 if self.members.len() < MEMBERS_MAX => {
                // Several new voters in a row, all without entries, would take the quorum away
                // until they have caught up.
                let is_learner = self.clients.settled.is_some() || self.chance.permille(500);
                let fits = if is_learner {
                    learners.len() < LEARNERS_MAX
                } else {
                    voters.len() < VOTERS_MAX
                };
                let member = member_record(self.members.len());
                fits.then_some(Membership::Add(revd_replica::Member { is_learner, ..member }))
            }
            1 if !learners.is_empty() && voters.len() < VOTERS_MAX => {
                Some(Membership::Promote(self.chance.pick(learners).0))
            }
            _ if voters.len() > 3 => {
                let removed = self.chance.pick(&configuration.members());
                // A command that was handed to a leader may be lost when the leader is removed.
                let is_missed = self.clients.settled.is_some()
                    && self.leader().is_none_or(|leader| id(leader) == removed);
                (!is_missed).then_some(Membership::Remove(removed.0))
            }
            _ => None,
        }
    }

    /// Starts members that were added, and stops removed members that have not heard of their
    /// removal.
    pub(crate) fn bring_up_and_down(&mut self) {
        let next = id(self.members.len()).0;
        let model = &self.oracle.model;
        if model.members.contains_key(&next) || model.removed.contains(&next) {
            let place = self.members.len();
            note!(self, "{}: joins", place + 1);
            self.totals.added += 1;
            let member = Member::new(place, Vec::new(), &self.plan, &mut self.chance);
            self.members.push(member);
            self.queue.push(self.time + 1, Event::Start(place));
        }
        for place in 0..self.members.len() {
            self.leave_if_removed(place);
        }
    }

    /// A removed member stops at once, even if others still need its vote. A removed leader stays
    /// until its removal is sealed. So does any member while another one has lost data: no cluster
    /// of four survives the loss of two.
    pub(crate) fn leave_if_removed(&mut self, place: usize) {
        let is_removed = self.oracle.model.removed.contains(&id(place).0);
        let stays = self.members[place].leads() || !self.members.iter().all(Member::is_whole);
        let is_needed = stays && !self.oracle.is_sealed();
        if !is_removed || is_needed || self.members[place].retired {
            return;
        }
        note!(self, "{}: ends, because it was removed", place + 1);
        self.totals.retired += 1;
        let member = &mut self.members[place];
        member.forget();
        member.retired = true;
        member.is_rotten = false;
        member.is_refilled = false;
        member.needs = None;
    }
}
