//! Faults, and the regular upkeep: checkpoints, and the end of removed members.

use revd_raft::*;
use revd_sim::{Checked, Cut, Time, ensure};

use crate::disk::{Damage, Job};
use crate::event::Event;
use crate::oracle::has_quorum;
use crate::world::{Actor, World, note};

impl World {
    /// Causes one fault.
    pub(crate) fn fault(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        let wait = 1 + self.chance.below(2 * self.plan.faults);
        self.queue.push(self.time + wait, Event::Fault);
        if !self.happens(Actor::Faults) {
            return Ok(());
        }
        let (crashes, power_cuts) = (self.plan.crashes, self.plan.power_cuts);
        let (cuts, pauses) = (self.plan.cuts, self.plan.pauses);
        let weights = [crashes, power_cuts, cuts, pauses, self.plan.slow_disks, 1];
        let mut drawn = self.chance.below(weights.iter().sum());
        let which = weights.iter().position(|&weight| {
            let hit = drawn < weight;
            drawn = drawn.saturating_sub(weight);
            hit
        });
        // Half of the faults hit the leader.
        let anybody = self.chance.below(self.members.len() as u64) as usize;
        let leader = self.leader().filter(|_| self.chance.permille(500));
        let place = leader.unwrap_or(anybody);
        match which {
            Some(0) => {
                // Rarely are more than half of the members down.
                let up = self.members.iter().filter(|member| member.is_up()).count();
                let retired = self.members.iter().filter(|member| member.retired).count();
                if 2 * up <= self.members.len() - retired && self.chance.permille(800) {
                    return Ok(());
                }
                self.crash(place)
            }
            Some(1) => {
                let share = self.chance.pick(&[400, 700, 1_000]);
                (0..self.members.len()).try_for_each(|place| {
                    if self.chance.permille(share) { self.crash(place) } else { Ok(()) }
                })
            }
            Some(2) => {
                self.cut(place);
                Ok(())
            }
            Some(3) if self.members[place].paused_until > self.time => Ok(()),
            Some(3) => {
                self.totals.pauses += 1;
                note!(self, "{}: stands still", place + 1);
                let outage = self.outage();
                self.members[place].paused_until = self.time + outage;
                Ok(())
            }
            Some(4) => {
                self.totals.slow_disks += 1;
                let outage = 2 * self.outage();
                self.members[place].slow_until = self.time + outage;
                Ok(())
            }
            _ => {
                // A member takes a closed connection for the end of the leader.
                let life = self.members[anybody].life;
                if let Some(leader) = self.leader().filter(|&leader| leader != anybody) {
                    let leader = NodeId(leader as u64 + 1);
                    self.queue.push(self.time + 1, Event::LeaderLost(life, leader));
                }
                Ok(())
            }
        }
    }

    /// Kills the first member and starts it at once, hundreds of times in a run.
    pub(crate) fn restart(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        let wait = 1 + self.chance.below(2 * self.plan.restless);
        self.queue.push(self.time + wait, Event::Restart);
        self.totals.restless += 1;
        self.crash(0)?;
        self.queue.push(self.time + 1, Event::Start(0));
        Ok(())
    }

    /// The length of a fault.
    fn outage(&mut self) -> Time {
        self.chance.between(self.plan.outage / 4, self.plan.outage)
    }

    fn cut(&mut self, place: usize) {
        if self.network.is_cut() {
            return;
        }
        self.totals.cuts += 1;
        let cut = match self.chance.below(6) {
            0 | 1 => Cut::Full,
            2 => Cut::OneWay,
            3 => Cut::Partial,
            _ => Cut::Alone(place),
        };
        note!(self, "links are cut: {cut:?}");
        self.network.cut(cut, self.members.len(), &mut self.chance);
        let time = self.time + self.outage();
        self.queue.push(time, Event::Reconnect);
    }

    /// A power cut. A first part of the current write survives.
    pub(crate) fn crash(&mut self, place: usize) -> Checked {
        let member = &mut self.members[place];
        let Some(raft) = &member.raft else { return Ok(()) };
        let status = raft.status();
        self.totals.campaigns += raft.stats().campaigns;
        self.totals.crashes += 1;
        note!(self, "{}: crashes", place + 1);
        self.lose_writes(place)?;
        if self.plan.damage > 0 && self.chance.permille(self.plan.damage) {
            self.damage(place);
        }
        self.members[place].forget();
        let down = 1 + self.chance.below(self.plan.outage);
        self.queue.push(self.time + down, Event::Start(place));
        if status.role == Role::Leader && self.chance.permille(500) {
            // The other members see their connections close.
            for other in 0..self.members.len() {
                let time = self.time + 1 + self.chance.below(2_000);
                let life = self.members[other].life;
                self.queue.push(time, Event::LeaderLost(life, status.id));
            }
        }
        Ok(())
    }

    fn lose_writes(&mut self, place: usize) -> Checked {
        let jobs = std::mem::take(&mut self.members[place].disk.jobs);
        for (turn, job) in jobs.into_iter().enumerate() {
            match job {
                Job::Persist(persist, applied) if turn == 0 => {
                    let parts = persist.entries.len() + 2;
                    let written = self.chance.size(0, parts);
                    self.totals.losses += u64::from(written < parts);
                    self.make_durable(place, persist, applied, written)?;
                }
                Job::Install(state) if turn == 0 => {
                    if self.chance.permille(500) {
                        self.members[place].disk.install(state);
                    }
                }
                _ => self.totals.losses += 1,
            }
        }
        Ok(())
    }

    /// Damages the end of a log. The members with whole logs must still be a quorum, because no
    /// cluster recovers from more damage.
    fn damage(&mut self, place: usize) {
        let committed = self.oracle.committed_position();
        let whole = |other: usize| other != place && self.members[other].disk.damage.is_none();
        let disk = &self.members[place].disk;
        let (from, last) = (disk.checkpoint.position.index.next(), disk.last().index);
        if !has_quorum(self.oracle.configuration().1, whole) || last < from {
            return;
        }
        let index = Index(self.chance.between(from.0, last.0));
        note!(self, "{}: loses its log from {index} on", place + 1);
        self.totals.damaged += 1;
        self.members[place].disk.take_damage(index, Damage { committed });
    }

    /// Writes checkpoints, releases logs, and shuts removed members down.
    pub(crate) fn upkeep(&mut self) -> Checked {
        if !self.healing {
            let wait = 1 + self.chance.below(2 * self.plan.upkeep);
            self.queue.push(self.time + wait, Event::Upkeep);
        }
        let place = self.chance.below(self.members.len() as u64) as usize;
        if self.members[place].is_up() {
            self.checkpoint(place)?;
        }
        if self.chance.permille(300) {
            self.tell_removed();
        }
        Ok(())
    }

    /// Writes a checkpoint of a state that the durable log covers, and often releases the log up to
    /// there.
    pub(crate) fn checkpoint(&mut self, place: usize) -> Checked {
        let keep = if self.chance.permille(500) { 0 } else { self.chance.below(60) };
        let member = &mut self.members[place];
        let position = member.state.position;
        let installing = member.disk.jobs.iter().any(|job| matches!(job, Job::Install(_)));
        // The disk is no guide: a persist under way may cut off entries that it holds.
        if position.index > member.status().persisted || installing {
            return Ok(());
        }
        ensure!(member.disk.holds(position), "member {} calls {position} durable", place + 1);
        if position.index > member.disk.checkpoint.position.index {
            member.disk.checkpoint = member.state.clone();
        }
        let sent = member.sending.iter().map(|(_, position)| position.index).min();
        let checkpoint = member.disk.checkpoint.position.index;
        let release = Index(checkpoint.0.saturating_sub(keep)).min(sent.unwrap_or(checkpoint));
        let reported = self.members[place].status().applied;
        if release < self.members[place].disk.first() || release > reported {
            return Ok(());
        }
        self.members[place].disk.release(release);
        self.report(place, Input::Checkpointed(release))
    }

    /// Shuts down removed members when another member knows that their removal is sealed. A leader
    /// stays until it has sealed its removal.
    pub(crate) fn tell_removed(&mut self) {
        for place in 0..self.members.len() {
            let node = NodeId(place as u64 + 1);
            let told = (0..self.members.len()).any(|other| {
                let member = &self.members[other];
                let knows = member.is_up() && member.status().sealed;
                let removed = knows && member.state.was_removed(node);
                other != place && removed && self.network.reaches(other, place)
            });
            if told && !self.members[place].is_leader() {
                self.retire(place);
            }
        }
    }

    /// Shuts a member down when it has applied its own removal and the seal, as a real process
    /// would. A leader stays as long as it leads.
    pub(crate) fn leave_if_removed(&mut self, place: usize) {
        let member = &self.members[place];
        let sealed = member.is_up() && member.status().sealed && !member.is_leader();
        if sealed && member.state.was_removed(NodeId(place as u64 + 1)) {
            self.retire(place);
        }
    }

    fn retire(&mut self, place: usize) {
        if self.members[place].retired {
            return;
        }
        note!(self, "{}: ends, removed", place + 1);
        self.totals.retired += 1;
        self.stop(place);
    }

    /// Shuts a member down for good.
    pub(crate) fn stop(&mut self, place: usize) {
        let member = &mut self.members[place];
        member.disk.jobs.clear();
        member.forget();
        member.retired = true;
    }
}
