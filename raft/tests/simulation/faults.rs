//! Fault injection: crashes, partitions, pauses, slow disks and log corruption. Also periodic
//! maintenance: checkpoints, and shutting down removed members.

use revd_raft::*;
use revd_sim::{Checked, Cut, Time, ensure};

use crate::disk::{Damage, Job};
use crate::event::Event;
use crate::oracle::has_quorum;
use crate::world::{Actor, World, note};

impl World {
    /// Injects one random fault.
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
        let any_member = self.chance.below(self.members.len() as u64) as usize;
        let leader = self.leader().filter(|_| self.chance.permille(500));
        let slot = leader.unwrap_or(any_member);
        match which {
            Some(0) => {
                // Only rarely take down more than half of the members.
                let up = self.members.iter().filter(|member| member.is_up()).count();
                let retired = self.members.iter().filter(|member| member.retired).count();
                if 2 * up <= self.members.len() - retired && self.chance.permille(800) {
                    return Ok(());
                }
                self.crash(slot)
            }
            Some(1) => {
                let share = self.chance.pick(&[400, 700, 1_000]);
                (0..self.members.len()).try_for_each(|slot| {
                    if self.chance.permille(share) { self.crash(slot) } else { Ok(()) }
                })
            }
            Some(2) => {
                self.cut(slot);
                Ok(())
            }
            Some(3) if self.members[slot].paused_until > self.time => Ok(()),
            Some(3) => {
                self.totals.pauses += 1;
                note!(self, "{}: is paused", slot + 1);
                let outage = self.outage();
                self.members[slot].paused_until = self.time + outage;
                Ok(())
            }
            Some(4) => {
                self.totals.slow_disks += 1;
                let outage = 2 * self.outage();
                self.members[slot].slow_until = self.time + outage;
                Ok(())
            }
            _ => {
                // A false alarm: a member treats a closed connection as the loss of the leader.
                let life = self.members[any_member].life;
                if let Some(leader) = self.leader().filter(|&leader| leader != any_member) {
                    let leader = NodeId(leader as u64 + 1);
                    self.queue.push(self.time + 1, Event::LeaderLost(life, leader));
                }
                Ok(())
            }
        }
    }

    /// Kills the first member and restarts it immediately. This happens hundreds of times per run.
    pub(crate) fn restart(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        let wait = 1 + self.chance.below(2 * self.plan.crash_loop);
        self.queue.push(self.time + wait, Event::Restart);
        self.totals.crash_loop += 1;
        self.crash(0)?;
        self.queue.push(self.time + 1, Event::Start(0));
        Ok(())
    }

    /// Chooses the duration of a fault.
    fn outage(&mut self) -> Time {
        self.chance.between(self.plan.outage / 4, self.plan.outage)
    }

    fn cut(&mut self, slot: usize) {
        if self.network.is_cut() {
            return;
        }
        self.totals.cuts += 1;
        let cut = match self.chance.below(6) {
            0 | 1 => Cut::Full,
            2 => Cut::OneWay,
            3 => Cut::Partial,
            _ => Cut::Alone(slot),
        };
        note!(self, "links are cut: {cut:?}");
        self.network.cut(cut, self.members.len(), &mut self.chance);
        let time = self.time + self.outage();
        self.queue.push(time, Event::Reconnect);
    }

    /// Simulates a power loss. A prefix of the current write survives.
    pub(crate) fn crash(&mut self, slot: usize) -> Checked {
        let member = &mut self.members[slot];
        let Some(raft) = &member.raft else { return Ok(()) };
        let status = raft.status();
        self.totals.campaigns += raft.stats().campaigns;
        self.totals.crashes += 1;
        note!(self, "{}: crashes", slot + 1);
        self.lose_writes(slot)?;
        if self.plan.damage > 0 && self.chance.permille(self.plan.damage) {
            self.damage(slot);
        }
        self.members[slot].lose_volatile_state();
        let down = 1 + self.chance.below(self.plan.outage);
        self.queue.push(self.time + down, Event::Start(slot));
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

    fn lose_writes(&mut self, slot: usize) -> Checked {
        let parts = match self.members[slot].disk.jobs.front() {
            Some(Job::Persist(persist, _)) => self.chance.size(0, persist.entries.len() + 2),
            Some(Job::Install(_)) => usize::from(self.chance.permille(500)),
            None => 0,
        };
        self.interrupt_writes(slot, parts)
    }

    /// Drops the pending writes, except for this many parts of the first.
    pub(crate) fn interrupt_writes(&mut self, slot: usize, parts: usize) -> Checked {
        let mut jobs = std::mem::take(&mut self.members[slot].disk.jobs);
        match jobs.pop_front() {
            Some(Job::Persist(persist, applied)) => {
                self.totals.losses += u64::from(parts < persist.entries.len() + 2);
                self.make_durable(slot, persist, applied, parts)?;
            }
            Some(Job::Install(state)) if parts > 0 => self.members[slot].disk.install(state),
            _ => {}
        }
        self.totals.losses += jobs.len() as u64;
        Ok(())
    }

    /// Corrupts the tail of a log, provided that the members with intact logs still form a quorum.
    /// No cluster could recover otherwise.
    fn damage(&mut self, slot: usize) {
        let committed = self.oracle.committed_position();
        let whole = |other: usize| other != slot && self.members[other].disk.damage.is_none();
        let disk = &self.members[slot].disk;
        let (from, last) = (disk.checkpoint.position.index.next(), disk.last().index);
        if !has_quorum(self.oracle.configuration().1, whole) || last < from {
            return;
        }
        let index = Index(self.chance.between(from.0, last.0));
        note!(self, "{}: loses its log from {index} on", slot + 1);
        self.totals.damaged += 1;
        self.members[slot].disk.corrupt_from(index, Damage { committed });
    }

    /// Writes checkpoints, compacts logs, and shuts down removed members.
    pub(crate) fn maintain(&mut self) -> Checked {
        if !self.healing {
            let wait = 1 + self.chance.below(2 * self.plan.maintain);
            self.queue.push(self.time + wait, Event::Maintenance);
        }
        let slot = self.chance.below(self.members.len() as u64) as usize;
        if self.members[slot].is_up() {
            self.checkpoint(slot)?;
        }
        if self.chance.permille(300) {
            self.retire_removed();
        }
        Ok(())
    }

    /// Writes a checkpoint if the durable log covers the state, and often compacts the log up to
    /// it.
    pub(crate) fn checkpoint(&mut self, slot: usize) -> Checked {
        let keep = if self.chance.permille(500) { 0 } else { self.chance.below(60) };
        self.checkpoint_keeping(slot, keep)
    }

    /// Like [`World::checkpoint`], and keeps this many entries before the checkpoint.
    pub(crate) fn checkpoint_keeping(&mut self, slot: usize, keep: u64) -> Checked {
        let member = &mut self.members[slot];
        let position = member.state.position;
        let installing = member.disk.jobs.iter().any(|job| matches!(job, Job::Install(_)));
        // Go by the status, not the disk: a pending persist may truncate entries that are on the
        // disk.
        if position.index > member.status().persisted || installing {
            return Ok(());
        }
        ensure!(member.disk.holds(position), "member {} reports {position} as durable", slot + 1);
        if position.index > member.disk.checkpoint.position.index {
            member.disk.checkpoint = member.state.clone();
        }
        let sent = member.sending.iter().map(|(_, position)| position.index).min();
        let checkpoint = member.disk.checkpoint.position.index;
        let release = Index(checkpoint.0.saturating_sub(keep)).min(sent.unwrap_or(checkpoint));
        let reported = self.members[slot].status().applied;
        if release < self.members[slot].disk.first() || release > reported {
            return Ok(());
        }
        self.members[slot].disk.release(release);
        self.report(slot, RaftInput::Checkpointed(release))
    }

    /// Shuts down removed members when another member knows that their removal is sealed. A leader
    /// stays until it has sealed its removal.
    pub(crate) fn retire_removed(&mut self) {
        for slot in 0..self.members.len() {
            let node = NodeId(slot as u64 + 1);
            let told = (0..self.members.len()).any(|other| {
                let member = &self.members[other];
                let knows = member.is_up() && member.status().sealed;
                let removed = knows && member.state.was_removed(node);
                other != slot && removed && self.network.reaches(other, slot)
            });
            if told && !self.members[slot].is_leader() {
                self.retire(slot);
            }
        }
    }

    /// Shuts a member down once it has applied its own removal and the seal, as a real process
    /// would. A leader keeps running until it steps down.
    pub(crate) fn leave_if_removed(&mut self, slot: usize) {
        let member = &self.members[slot];
        let sealed = member.is_up() && member.status().sealed && !member.is_leader();
        if sealed && member.state.was_removed(NodeId(slot as u64 + 1)) {
            self.retire(slot);
        }
    }

    fn retire(&mut self, slot: usize) {
        if self.members[slot].retired {
            return;
        }
        note!(self, "{}: exits after its removal", slot + 1);
        self.totals.retired += 1;
        self.stop(slot);
    }

    /// Shuts a member down permanently.
    pub(crate) fn stop(&mut self, slot: usize) {
        let member = &mut self.members[slot];
        member.disk.jobs.clear();
        member.lose_volatile_state();
        member.retired = true;
    }
}
