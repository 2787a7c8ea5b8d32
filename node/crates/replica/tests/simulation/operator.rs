//! The simulated operator, who transfers leadership and adds, promotes and removes members.

use revd_replica::{Command, Membership};
use revd_sim::Checked;

use crate::event::{Event, SECOND};
use crate::member::{Member, id};
use crate::plan::MEMBERS_MAX;
use crate::world::{Actor, World, member_record, note};

/// The maximum numbers of voters and learners.
const VOTERS_MAX: usize = 7;
const LEARNERS_MAX: usize = 2;

/// The operator's operations in flight.
#[derive(Default)]
pub(crate) struct Operator {
    /// The target of the leadership transfer.
    transfer: Option<usize>,
    /// True while a membership change is in flight.
    pub(crate) is_busy: bool,
}

impl World {
    /// One step of the operator. Membership changes continue after all faults have ended.
    pub(crate) fn operate(&mut self) -> Checked {
        let is_settled = self.clients.settled.is_some();
        if self.clients.quiet || (self.healing && !is_settled) {
            return Ok(());
        }
        let pace = if is_settled { SECOND / 10 } else { self.plan.operations };
        let wait = 1 + self.rng.below(2 * pace);
        self.queue.push(self.time + wait, Event::Operate);
        if !self.happens(Actor::Operator) {
            return Ok(());
        }
        if !is_settled && !self.rng.permille(self.plan.changes) {
            self.transfer();
        } else if !self.operator.is_busy
            && let Some(change) = self.next_change()
        {
            self.operator.is_busy = self.operator_call(Command::Membership(change));
        }
        Ok(())
    }

    fn transfer(&mut self) {
        let Some(leader) = self.leader() else { return };
        let to = self.rng.place(self.members.len());
        note!(self, "{}: transfers leadership to {}", leader + 1, to + 1);
        self.totals.transfers += 1;
        self.operator.transfer = Some(to).filter(|&to| to != leader);
        self.members[leader].process_mut().transfer(id(to));
        self.drive_later(leader);
    }

    /// Reports that a member has become leader.
    pub(crate) fn transferred(&mut self, idx: usize) {
        self.totals.transfers_done += u64::from(self.operator.transfer.take() == Some(idx));
    }

    /// A random change that leaves at least three voters.
    fn next_change(&mut self) -> Option<Membership> {
        let configuration = &self.oracle.model.configuration;
        let (voters, learners) = (configuration.voters(), configuration.learners());
        match self.rng.below(3) {
            0 if self.members.len() < MEMBERS_MAX => {
                // Several new voters in a row, all with empty logs, would break the quorum until
                // they have caught up.
                let is_learner = self.clients.settled.is_some() || self.rng.permille(500);
                let fits = if is_learner {
                    learners.len() < LEARNERS_MAX
                } else {
                    voters.len() < VOTERS_MAX
                };
                let member = member_record(self.members.len());
                fits.then_some(Membership::Add(revd_replica::Member { is_learner, ..member }))
            }
            1 if !learners.is_empty() && voters.len() < VOTERS_MAX => {
                Some(Membership::Promote(self.rng.pick(learners).0))
            }
            _ if voters.len() > 3 => {
                let removed = self.rng.pick(&configuration.members());
                // A command that was forwarded to a leader may be lost when the leader is removed.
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
            let idx = self.members.len();
            note!(self, "{}: joins", idx + 1);
            self.totals.added += 1;
            let member = Member::new(idx, Vec::new(), &self.plan, &mut self.rng);
            self.members.push(member);
            self.queue.push(self.time + 1, Event::Start(idx));
        }
        for idx in 0..self.members.len() {
            self.leave_if_removed(idx);
        }
    }

    /// A removed member stops immediately, even if others still need its vote. A removed leader
    /// stays until its removal is sealed (the next empty configuration entry is committed). So does
    /// any member while another has lost data or has a lasting fault: a cluster of four does not
    /// survive the loss of two.
    pub(crate) fn leave_if_removed(&mut self, idx: usize) {
        let is_removed = self.oracle.model.removed.contains(&id(idx).0);
        let is_intact = |member: &Member| member.has_all_data() && member.lasting.is_none();
        let stays = self.members[idx].leads() || !self.members.iter().all(is_intact);
        let is_needed = stays && !self.oracle.is_sealed();
        if !is_removed || is_needed || self.members[idx].retired {
            return;
        }
        note!(self, "{}: stops because it was removed", idx + 1);
        self.totals.retired += 1;
        let member = &mut self.members[idx];
        member.forget();
        member.retired = true;
        member.is_corrupt = false;
        member.is_recovering = false;
        member.needs = None;
    }
}
