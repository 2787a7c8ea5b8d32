//! Fault injection: power loss, process kills and pauses, disk failures and network partitions.

use revd_disk::{Effect, Fault, Operation};
use revd_raft::NodeId;
use revd_sim::{Checked, Cut, Time};

use crate::event::{Event, MS};
use crate::member::id;
use crate::support::{CallId, Request};
use crate::world::{Actor, World, note};

impl World {
    /// Causes one random fault.
    pub(crate) fn fault(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        let wait = 1 + self.rng.below(2 * self.plan.faults);
        self.queue.push(self.time + wait, Event::Fault);
        if !self.happens(Actor::Faults) {
            return Ok(());
        }
        let weights = &self.plan.weights;
        let weights = [
            weights.crashes,
            weights.power_cuts,
            weights.failed_writes,
            weights.full_disks,
            weights.slow_disks,
            weights.cuts,
            weights.pauses,
            weights.broken_connections,
            weights.long_applies,
            weights.corruption,
        ];
        let mut drawn = self.rng.below(weights.iter().sum());
        let which = weights.iter().position(|&weight| {
            let hit = drawn < weight;
            drawn = drawn.saturating_sub(weight);
            hit
        });
        // Half of these faults hit the leader.
        let random_member = self.rng.place(self.members.len());
        let idx = self.leader().filter(|_| self.rng.permille(500)).unwrap_or(random_member);
        match which {
            Some(0) => self.stop_member(idx),
            Some(1) => {
                let share = self.rng.pick(&[400, 700, 1_000]);
                for idx in 0..self.members.len() {
                    if self.members[idx].is_up() && self.rng.permille(share) {
                        self.totals.crashes += 1;
                        self.crash(idx);
                    }
                }
            }
            Some(2) => self.fail_a_write(idx),
            Some(3) => self.fill_disks(idx),
            Some(4) => {
                self.totals.slow_disks += 1;
                let outage = 2 * self.outage();
                self.members[idx].slow_until = self.time + outage;
            }
            Some(5) => self.cut(idx),
            Some(6) => self.pause(idx),
            Some(7) => self.break_connection(random_member),
            Some(8) => self.block(idx),
            _ => self.corrupt(idx),
        }
        Ok(())
    }

    /// Always kills the same member, which restarts immediately, so that messages for one
    /// incarnation arrive at the next.
    pub(crate) fn restart(&mut self) {
        if self.healing {
            return;
        }
        let wait = 1 + self.rng.below(2 * self.plan.restarts);
        self.queue.push(self.time + wait, Event::Restart);
        let member = &self.members[0];
        if member.is_up() && !member.will_crash {
            self.totals.restarts += 1;
            self.end(0, 2 * MS);
        }
    }

    /// The duration of a fault.
    fn outage(&mut self) -> Time {
        self.rng.between(self.plan.outage / 4, self.plan.outage)
    }

    /// Stops one member in a random way. Rarely stops more than half of the members.
    fn stop_member(&mut self, idx: usize) {
        let down = self.members.iter().filter(|member| !member.is_up() && !member.retired).count();
        let all = self.members.iter().filter(|member| !member.retired).count();
        let most = 2 * (down + 1) >= all;
        if !self.members[idx].is_up() || (most && self.rng.permille(800)) {
            return;
        }
        let leads = self.members[idx].leads();
        match self.rng.below(5) {
            4 => {
                note!(self, "{}: shuts down", idx + 1);
                let process = self.members[idx].process_mut();
                process.call(CallId::MAX, Request::TransferToBestVoter);
                process.inbox.push(Request::Stop);
                self.drive_later(idx);
            }
            0 => {
                self.totals.kills += 1;
                note!(self, "{}: is killed", idx + 1);
                self.kill(idx);
            }
            1 => {
                self.totals.crashes += 1;
                note!(self, "{}: loses power", idx + 1);
                self.crash(idx);
            }
            _ => {
                // The power fails during one of the next operations. `World::after` notices it.
                let member = &mut self.members[idx];
                let moment = member.disk.operations() + self.rng.below(60);
                member.disk.crash_at(moment);
                member.will_crash = true;
            }
        }
        if leads && self.rng.permille(300) {
            self.tell_leader_lost(id(idx));
        }
    }

    /// The power fails. An arbitrary part of the unsynced writes survives.
    pub(crate) fn crash(&mut self, idx: usize) {
        let seed = self.rng.next();
        let member = &mut self.members[idx];
        member.disk.cut_power();
        member.forget();
        member.disk.recover(seed);
        member.will_crash = false;
        self.comes_back(idx, self.plan.outage);
    }

    /// Kills the process while the machine keeps running.
    pub(crate) fn kill(&mut self, idx: usize) {
        self.end(idx, self.plan.outage);
    }

    /// Kills a process, and restarts it after at most `within`.
    fn end(&mut self, idx: usize, within: Time) {
        let member = &mut self.members[idx];
        member.forget();
        member.disk.kill();
        if member.is_faulty {
            // The disk is repaired before the member starts again.
            member.repair_disk();
            member.is_faulty = false;
        }
        self.comes_back(idx, within);
    }

    fn comes_back(&mut self, idx: usize, within: Time) {
        let down = 1 + self.rng.below(if self.healing { MS } else { within });
        self.queue.push(self.time + down, Event::Start(idx));
        let member = &mut self.members[idx];
        // A new process has the same disk, so the disk's limits remain.
        member.is_faulty &= member.is_up();
        member.repair_disk();
    }

    /// The next write or sync of a random file fails, and the member must stop.
    fn fail_a_write(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        if !member.is_up() || member.is_faulty || member.will_crash {
            return;
        }
        let file = self.rng.pick(&["wal", "tree", "vote", ""]);
        let (operation, effect) = match self.rng.below(5) {
            0 => (Operation::Sync, Effect::Io),
            1 => (Operation::Write, Effect::Io),
            2 => (Operation::Write, Effect::Full),
            3 => (Operation::Allocate, Effect::Full),
            _ => (Operation::Write, Effect::Torn),
        };
        note!(self, "{}: {operation:?} of {file:?} will fail: {effect:?}", idx + 1);
        let member = &mut self.members[idx];
        member.disk.inject(Fault::new(operation, effect).on(file).after(self.rng.below(3)));
        member.is_faulty = true;
    }

    /// Another process fills the disk for a while.
    fn fill_disk(&mut self, idx: usize, outage: Time) {
        let member = &mut self.members[idx];
        if !member.is_up() || member.is_faulty || member.will_crash {
            return;
        }
        self.totals.full_disks += 1;
        let left = self.rng.below(300 << 10);
        member.fill_disk(left);
        note!(self, "{}: has {left} bytes free", idx + 1);
        self.queue.push(self.time + outage, Event::FreeSpace(idx));
    }

    /// Fills one disk or all. Only a shortage that a quorum has for some time raises an alarm.
    fn fill_disks(&mut self, idx: usize) {
        let outage = 2 * self.outage();
        if self.rng.permille(600) {
            return self.fill_disk(idx, outage);
        }
        let outage = outage + 2 * self.plan.config.lessor.election_timeout;
        (0..self.members.len()).for_each(|idx| self.fill_disk(idx, outage));
    }

    /// The disk has space and works again.
    pub(crate) fn free_space(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        member.repair_disk();
        member.is_faulty = false;
        note!(self, "{}: has space", idx + 1);
    }

    pub(crate) fn cut(&mut self, idx: usize) {
        if self.network.is_cut() {
            return;
        }
        self.totals.cuts += 1;
        let cut = match self.rng.below(8) {
            0 | 1 => Cut::Full,
            2 => Cut::OneWay,
            3 => Cut::Partial,
            4 => Cut::Deaf(idx),
            5 => Cut::Mute(idx),
            _ => Cut::Alone(idx),
        };
        note!(self, "links are cut: {cut:?}");
        self.network.cut(cut, self.members.len(), &mut self.rng);
        let time = self.time + self.outage();
        self.queue.push(time, Event::Reconnect);
    }

    fn pause(&mut self, idx: usize) {
        if self.members[idx].paused_until > self.time || !self.members[idx].is_up() {
            return;
        }
        self.totals.pauses += 1;
        note!(self, "{}: is paused", idx + 1);
        let outage = self.outage();
        self.members[idx].paused_until = self.time + outage;
    }

    /// The next apply takes long. Sometimes the member loses its links meanwhile.
    fn block(&mut self, idx: usize) {
        note!(self, "{}: will apply for long", idx + 1);
        self.members[idx].blocked_until = self.time + self.outage();
        if self.rng.permille(400) {
            let time = self.time + self.rng.below(200 * MS);
            self.queue.push(time, Event::Cut(idx));
        }
    }

    /// A connection breaks, and the follower assumes that the leader has stopped.
    fn break_connection(&mut self, idx: usize) {
        let Some(leader) = self.leader().filter(|&leader| leader != idx) else { return };
        self.totals.broken += 1;
        let life = self.members[idx].life;
        self.queue.push(self.time + 1, Event::LeaderLost(life, id(leader)));
    }

    /// The other members see that their connections to a stopped leader break.
    fn tell_leader_lost(&mut self, leader: NodeId) {
        for other in 0..self.members.len() {
            let time = self.time + 1 + self.rng.below(5 * MS);
            let life = self.members[other].life;
            self.queue.push(time, Event::LeaderLost(life, leader));
        }
    }
}
