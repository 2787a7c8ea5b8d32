//! Simulated clients and operators: writes, reads, configuration changes and leadership transfers.

use revd_raft::*;
use revd_sim::{Checked, Violation};

use crate::event::Event;
use crate::machine::{self, KEYS};
use crate::plan::{RUNNING_MAX, VOTERS_MAX};
use crate::world::{Actor, World, by};

/// The maximum number of members that are running but have not been added to the cluster yet.
const SPARES: usize = 2;

impl World {
    /// Sends one round of requests.
    pub(crate) fn client(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        let wait = 1 + self.chance.below(2 * self.plan.calls);
        self.queue.push(self.time + wait, Event::Client);
        // Without a leader most requests would be rejected.
        if !self.happens(Actor::Clients) || self.leader().is_none() && self.chance.permille(800) {
            return Ok(());
        }
        let Some(slot) = self.pick_target() else { return Ok(()) };
        let drawn = self.chance.below(1_000);
        let (reads, changes) = (self.plan.reads, self.plan.reads + self.plan.changes);
        let transfers = changes + self.plan.transfers;
        if drawn < reads {
            self.read(slot).map(drop)
        } else if drawn < changes {
            self.change(slot)
        } else if drawn < transfers {
            self.transfer(slot)
        } else if drawn < transfers + 2 {
            self.call(slot, RaftInput::Campaign)
        } else {
            let several = if self.chance.permille(200) { self.chance.between(2, 6) } else { 1 };
            for _ in 0..several {
                self.put(slot)?;
            }
            Ok(())
        }
    }

    /// Chooses the member to send a request to: usually the current leader or a member that
    /// believes it is the leader, otherwise any running member.
    fn pick_target(&mut self) -> Option<usize> {
        let time = self.time;
        let awake: Vec<usize> = (0..self.members.len())
            .filter(|&slot| self.members[slot].is_up() && self.members[slot].paused_until <= time)
            .collect();
        if awake.is_empty() {
            return None;
        }
        let leader = self.leader().filter(|leader| awake.contains(leader));
        let deposed: Vec<usize> = awake
            .iter()
            .copied()
            .filter(|&slot| self.members[slot].is_leader() && Some(slot) != leader)
            .collect();
        match leader {
            _ if !deposed.is_empty() && self.chance.permille(400) => {
                Some(self.chance.pick(&deposed))
            }
            Some(leader) if self.chance.permille(600) => Some(leader),
            _ => Some(self.chance.pick(&awake)),
        }
    }

    /// The leader of the latest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leaders = (0..self.members.len()).filter(|&slot| self.members[slot].is_leader());
        leaders.max_by_key(|&slot| self.members[slot].status().term)
    }

    /// Passes a client request to a member.
    pub(crate) fn call(&mut self, slot: usize, input: RaftInput) -> Checked {
        self.totals.steps += 1;
        self.totals.calls += 1;
        let result = self.input(slot, input)?;
        self.check_result(slot, result)
    }

    /// Accepts the errors that a client may legitimately get. Any other error is a violation.
    pub(crate) fn check_result(&mut self, slot: usize, result: Result<(), RaftError>) -> Checked {
        match result {
            Err(RaftError::Full { .. } | RaftError::TooManyReads { .. }) => {
                self.totals.rejected_full += 1;
            }
            Err(RaftError::ConfigurationPending { .. }) => self.totals.rejected_pending += 1,
            Ok(())
            | Err(
                RaftError::NotLeader { .. }
                | RaftError::NoLeader
                | RaftError::Transferring { .. }
                | RaftError::Change(_)
                | RaftError::NotCaughtUp { .. }
                | RaftError::NoQuorumLeft { .. }
                | RaftError::Recovering
                | RaftError::NotVoter { .. },
            ) => {}
            Err(refused) => return Err(Violation(format!("member {}: {refused:?}", slot + 1))),
        }
        Ok(())
    }

    /// Allocates a unique number for a request to this member.
    fn request(&mut self, slot: usize) -> u64 {
        self.requests += 1;
        (slot as u64 + 1) << 48 | self.requests
    }

    /// Sends a write, which a leader proposes and a follower forwards. Returns the request number.
    pub(crate) fn put(&mut self, slot: usize) -> Checked<u64> {
        let (request, key) = (self.request(slot), self.chance.below(KEYS as u64) as usize);
        let padding = self.chance.size(0, 40);
        let data = machine::write(request, key, padding);
        if !self.members[slot].is_leader() || self.chance.permille(300) {
            return self.call(slot, RaftInput::Propose(data)).map(|()| request);
        }
        self.totals.steps += 1;
        self.totals.calls += 1;
        let result = self.members[slot].core_mut().propose(data).map(drop);
        self.after(slot)?;
        self.check_result(slot, result).map(|()| request)
    }

    /// Sends a read, which a follower forwards. Returns its index in the oracle's list of reads.
    pub(crate) fn read(&mut self, slot: usize) -> Checked<usize> {
        let member = &mut self.members[slot];
        member.last_read += 1;
        let (life, id) = (member.life, ReadId(member.last_read));
        let read = self.oracle.reads.begin(life, id, self.oracle.committed());
        self.call(slot, RaftInput::Read(id))?;
        Ok(read)
    }

    pub(crate) fn transfer(&mut self, slot: usize) -> Checked {
        let voters = self.members[slot].configuration().voters().to_vec();
        if voters.is_empty() {
            return Ok(());
        }
        let to = self.chance.pick(&voters);
        if self.members[slot].is_leader() {
            self.totals.transfers += 1;
            self.transfer = Some((self.members[slot].status().term, to.0 as usize - 1));
        }
        self.call(slot, RaftInput::Transfer(to))
    }

    /// Proposes a configuration change based on this member's configuration.
    pub(crate) fn change(&mut self, slot: usize) -> Checked {
        let seen = self.members[slot].configuration().clone();
        let Some(change) = self.choose_change(&seen)? else { return Ok(()) };
        let rejected = self.chance.permille(60);
        self.propose_change(slot, change, rejected)
    }

    pub(crate) fn propose_change(
        &mut self,
        slot: usize,
        change: ConfChange,
        rejected: bool,
    ) -> Checked {
        let data = machine::change_data(&change, self.request(slot), rejected);
        if !self.members[slot].is_leader() || self.chance.permille(300) {
            return self.call(slot, RaftInput::ProposeConfiguration { change, data });
        }
        self.totals.steps += 1;
        self.totals.calls += 1;
        let seen = self.members[slot].configuration().clone();
        let core = self.members[slot].core_mut();
        let result = core.propose_conf_change(&change, data).map(drop);
        if result.is_ok() {
            self.totals.promotions += u64::from(promotes(&change, &seen));
            self.oracle.promoting(&self.members, slot, &change).map_err(by(slot))?;
            let next = seen.apply(&change).expect("the core has accepted the change");
            self.oracle.changing(&self.members[slot], &seen, &next).map_err(by(slot))?;
        }
        self.after(slot)?;
        self.check_result(slot, result)
    }

    fn choose_change(&mut self, seen: &Configuration) -> Checked<Option<ConfChange>> {
        if seen.is_joint() {
            // Sometimes choose a change that must be rejected.
            let leave = self.chance.permille(900);
            return Ok(Some(if leave { ConfChange::Leave } else { ConfChange::Noop }));
        }
        if self.chance.permille(50) {
            return Ok(Some(ConfChange::Noop));
        }
        let joint = self.chance.permille(450);
        let count = if joint { self.chance.between(1, 4) } else { 1 };
        let mut steps: Vec<ChangeStep> = Vec::new();
        let mut voters = seen.voters().len();
        for _ in 0..count {
            let step = self.choose_step(seen, &steps, &mut voters)?;
            steps.extend(step);
        }
        if steps.is_empty() {
            return Ok(None);
        }
        if !joint {
            return Ok(Some(ConfChange::Simple(steps[0])));
        }
        let auto_leave = self.chance.permille(700);
        Ok(Some(ConfChange::Joint { steps, auto_leave }))
    }

    /// Chooses a step for a member that `steps` does not affect yet.
    fn choose_step(
        &mut self,
        seen: &Configuration,
        steps: &[ChangeStep],
        voters: &mut usize,
    ) -> Checked<Option<ChangeStep>> {
        let free = |node: &NodeId| steps.iter().all(|step| step.node() != *node);
        let (old, learners): (Vec<NodeId>, Vec<NodeId>) = (
            seen.voters().iter().copied().filter(free).collect(),
            seen.learners().iter().copied().filter(free).collect(),
        );
        let step = match self.chance.below(10) {
            0..3 if *voters > 1 && !old.is_empty() => {
                *voters -= 1;
                ChangeStep::Remove(self.chance.pick(&old))
            }
            3 if *voters > 1 && !old.is_empty() => {
                *voters -= 1;
                ChangeStep::AddLearner(self.chance.pick(&old))
            }
            4..7 if *voters < VOTERS_MAX && !learners.is_empty() => {
                *voters += 1;
                ChangeStep::AddVoter(self.chance.pick(&learners))
            }
            7 if !learners.is_empty() => ChangeStep::Remove(self.chance.pick(&learners)),
            drawn => {
                let Some(node) = self.spare(steps)? else { return Ok(None) };
                if drawn < 9 || *voters >= VOTERS_MAX {
                    ChangeStep::AddLearner(node)
                } else {
                    *voters += 1;
                    ChangeStep::AddVoter(node)
                }
            }
        };
        Ok(Some(step))
    }

    /// A running member that waits to be added. Starts a new one if there is none.
    fn spare(&mut self, steps: &[ChangeStep]) -> Checked<Option<NodeId>> {
        let spares: Vec<NodeId> = (1..=self.members.len() as u64)
            .map(NodeId)
            .filter(|&node| {
                // A former member is not added again, because its id must not be used twice.
                self.members[node.0 as usize - 1].is_up() && !self.oracle.knows(node)
            })
            .collect();
        let running = self.members.iter().filter(|member| !member.retired).count();
        let room = running < RUNNING_MAX && self.members.len() < crate::plan::MEMBERS_MAX;
        if spares.len() < SPARES && room {
            let initial = self.joiner.clone();
            return self.add_member(initial).map(Some);
        }
        let free: Vec<NodeId> = spares
            .into_iter()
            .filter(|node| steps.iter().all(|step| step.node() != *node))
            .collect();
        Ok((!free.is_empty()).then(|| self.chance.pick(&free)))
    }
}

/// Whether a change promotes a learner.
fn promotes(change: &ConfChange, seen: &Configuration) -> bool {
    let promoted =
        |step: &ChangeStep| matches!(step, ChangeStep::AddVoter(node) if seen.is_learner(*node));
    match change {
        ConfChange::Simple(step) => promoted(step),
        ConfChange::Joint { steps, .. } => steps.iter().any(promoted),
        _ => false,
    }
}
