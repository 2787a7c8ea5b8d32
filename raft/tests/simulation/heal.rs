//! The liveness check at the end of a run: fault injection stops, and the cluster must recover.
//!
//! From then on, every member must serve every request within a time limit. If all members crash at
//! once, any majority that restarts must make progress without the others.

use revd_raft::*;
use revd_sim::{Checked, ensure};

use crate::event::{Event, TICK};
use crate::member::Member;
use crate::world::{World, note};

/// The time limit for recovery, in maximum election timeouts. One passes before a member campaigns.
/// A few more may be spent on split votes, and on voters that must first learn of a configuration
/// change. Sending a snapshot to a lagging member, leaving a joint configuration and reading at
/// each member then take one or two heartbeats each. Of 600 seeds, the slowest needed 6 timeouts
/// and the median 0.5.
const HEAL_TIMEOUTS: u64 = 20;

/// The time limit for a request to a recovered cluster, in maximum election timeouts. A new leader,
/// or one that is transferring leadership, may need one or two.
const RESPONSE_TIMEOUTS: u64 = 4;

/// The requests sent since fault injection stopped.
#[derive(Default)]
struct Probes {
    /// The index of a write that has been committed since then.
    committed: Option<Index>,
    /// The reads of each member. Some may fail, so there can be several.
    reads: Vec<Vec<usize>>,
}

/// Tracks catch-up progress. With the smallest settings, members replicate and apply a long log one
/// entry at a time, so ticks in which they advance do not count towards a time limit.
struct CatchUp {
    /// The end of the longest log when tracking started. Later entries do not extend the limit.
    last: Index,
    /// The highest sum so far of all acknowledged and applied indexes.
    reached: u64,
}

impl CatchUp {
    fn begin(world: &World) -> CatchUp {
        let last = world.members.iter().map(|member| member.disk.last().index).max();
        let mut catch_up = CatchUp { last: last.unwrap_or_default(), reached: 0 };
        catch_up.progressed(world);
        catch_up
    }

    /// Whether any member has acknowledged or applied an entry since the last call.
    fn progressed(&mut self, world: &World) -> bool {
        let leader = world.leader().map(|slot| world.members[slot].core());
        let matched = leader.into_iter().flat_map(Raft::peers).map(|peer| peer.matched);
        let applied = world.members.iter().map(|member| member.state.position.index);
        let now: u64 = matched.chain(applied).map(|index| index.min(self.last).0).sum();
        let has_grown = now > self.reached;
        self.reached = self.reached.max(now);
        has_grown
    }
}

impl World {
    /// Stops all faults. Then waits until there is a leader, and every member of the newest
    /// configuration has applied a new write and served a read.
    pub(crate) fn heal(&mut self) -> Checked {
        note!(self, "everything is healed");
        self.healing = true;
        self.network.heal();
        for slot in 0..self.members.len() {
            let member = &mut self.members[slot];
            member.paused_until = 0;
            member.slow_until = 0;
            member.tick = TICK;
            self.queue.push(self.time + 1, Event::Start(slot));
        }
        let begun = self.time;
        let timeout = 2 * u64::from(self.plan.config.election_ticks);
        let mut probes = Probes::default();
        let (mut end, mut catch_up) = (HEAL_TIMEOUTS * timeout, CatchUp::begin(self));
        for tick in 0.. {
            end += u64::from(catch_up.progressed(self));
            if tick == end {
                break;
            }
            while self.queue.next_time().is_some_and(|time| time <= begun + tick * TICK) {
                self.next()?;
            }
            if self.is_healed(&probes) {
                self.totals.healed += 1;
                self.totals.heal_ticks = tick;
                return self.check_liveness();
            }
            if tick.is_multiple_of(timeout / 2) {
                self.send_probes(&mut probes)?;
            }
        }
        let damaged = self.members.iter().any(|member| member.disk.damage.is_some());
        if damaged && self.plan.changes > 0 {
            self.totals.stalled += 1;
            return Ok(());
        }
        let up = self.members.iter().filter(|member| member.is_up());
        let statuses: Vec<String> = up
            .map(|member| format!("{:?} {:?}", member.status(), member.configuration()))
            .collect();
        ensure!(false, "no progress after {end} ticks: {statuses:#?}");
        Ok(())
    }

    /// Leaves a joint configuration, sends a write, and sends a read to each member.
    fn send_probes(&mut self, probes: &mut Probes) -> Checked {
        self.retire_removed();
        for slot in 0..self.members.len() {
            if self.members[slot].is_up() && self.chance.permille(300) {
                self.checkpoint(slot)?;
            }
        }
        let Some(leader) = self.leader() else { return Ok(()) };
        if self.members[leader].configuration().is_joint() {
            self.propose_change(leader, ConfChange::Leave, false)?;
        }
        if probes.committed.is_none() {
            probes.committed = Some(self.oracle.committed().next());
        }
        self.put(leader)?;
        probes.reads.resize(self.members.len(), Vec::new());
        for slot in 0..self.members.len() {
            if self.members[slot].is_up() && !self.is_served(&probes.reads[slot]) {
                let id = self.read(slot)?;
                probes.reads[slot].push(id);
            }
        }
        Ok(())
    }

    fn is_served(&self, reads: &[usize]) -> bool {
        reads.iter().any(|&read| self.oracle.reads.is_served(read))
    }

    /// Whether every member of the newest configuration has caught up and has served a read.
    fn is_healed(&self, probes: &Probes) -> bool {
        let (Some(committed), Some(leader)) = (probes.committed, self.leader()) else {
            return false;
        };
        let configuration = self.members[leader].configuration();
        !configuration.is_joint()
            && configuration == self.oracle.configuration().1
            && configuration.members().iter().all(|node| {
                let slot = node.0 as usize - 1;
                let applied = self.members[slot].state.position.index;
                let reads = probes.reads.get(slot);
                applied >= committed && reads.is_some_and(|reads| self.is_served(reads))
            })
    }

    /// Checks that the recovered cluster makes progress.
    fn check_liveness(&mut self) -> Checked {
        if self.members.iter().any(|member| member.disk.damage.is_some()) {
            // A corrupt log has not been recovered yet.
            return Ok(());
        }
        self.plan.damage = 0;
        // Messages sent before the faults stopped may still depose a leader, or change the members.
        let quiet = self.last_duplicate.max(self.time + self.plan.outage) + 8 * self.plan.delay.1;
        while self.time < quiet {
            self.next()?;
        }
        self.settle()?;
        self.stop_removed();
        self.write_and_read_everywhere()?;
        self.transfer_once()?;
        if self.chance.permille(500) {
            self.crash_within_a_removal()?;
        }
        self.restart_majority_only()?;
        self.write_and_read_everywhere()?;
        self.remove_one()
    }

    /// Waits until the last membership change is applied and sealed.
    fn settle(&mut self) -> Checked {
        self.wait_long(HEAL_TIMEOUTS, "a leader", |world| {
            world.leader().is_some_and(|leader| world.follow(leader))
        })?;
        let Some(leader) = self.leader() else { return Ok(()) };
        if self.members[leader].configuration().is_joint() {
            self.propose_change(leader, ConfChange::Leave, false)?;
        }
        self.wait_for("a change of members", |world| {
            world.leader().is_some_and(|slot| {
                let leader = &world.members[slot];
                let done = leader.status().sealed && !leader.configuration().is_joint();
                done && world.follow(slot)
            })
        })
    }

    /// Stops removed members, as a real cluster does when one contacts it. Without pre-vote they
    /// would keep deposing leaders.
    fn stop_removed(&mut self) {
        let configuration = self.oracle.configuration().1.clone();
        for slot in 0..self.members.len() {
            let is_removed = !configuration.contains(NodeId(slot as u64 + 1));
            if is_removed && self.members[slot].is_up() && self.leader() != Some(slot) {
                self.stop(slot);
            }
        }
    }

    /// Runs until `holds` returns true. Fails if that takes too long.
    fn wait_for(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Checked {
        self.wait_long(RESPONSE_TIMEOUTS, what, holds)
    }

    /// Like [`World::wait_for`], with an explicit limit in maximum election timeouts.
    fn wait_long(&mut self, timeouts: u64, what: &str, holds: impl Fn(&World) -> bool) -> Checked {
        let mut end = self.time + timeouts * 2 * u64::from(self.plan.config.election_ticks) * TICK;
        let (mut tick, mut catch_up) = (self.time / TICK, CatchUp::begin(self));
        while !holds(self) {
            if self.time / TICK > tick {
                tick = self.time / TICK;
                end += TICK * u64::from(catch_up.progressed(self));
            }
            let statuses: Vec<Status> =
                self.members.iter().filter(|m| m.is_up()).map(Member::status).collect();
            ensure!(self.time < end, "timed out waiting for {what}: {statuses:?}");
            self.next()?;
        }
        self.totals.calls_served += 1;
        Ok(())
    }

    /// The slots of the cluster's running members.
    fn serving(&self) -> Vec<usize> {
        let members = self.oracle.configuration().1.members();
        let places = members.into_iter().map(|node| node.0 as usize - 1);
        places.filter(|&slot| self.members[slot].is_up()).collect()
    }

    /// Sends one write and one read to each member. Each must succeed without a retry.
    fn write_and_read_everywhere(&mut self) -> Checked {
        for slot in self.serving() {
            let request = self.put(slot)?;
            let what = format!("a write at member {}", slot + 1);
            self.wait_for(&what, |world| world.acknowledged.contains(&request))?;
            let read = self.read(slot)?;
            let what = format!("a read at member {}", slot + 1);
            self.wait_for(&what, |world| world.oracle.reads.is_served(read))?;
        }
        Ok(())
    }

    /// Transfers leadership, and checks that the target becomes the leader.
    fn transfer_once(&mut self) -> Checked {
        let Some(leader) = self.leader() else { return Ok(()) };
        let voters = self.oracle.configuration().1.voters().to_vec();
        let to = self.chance.pick(&voters);
        self.report(leader, RaftInput::Transfer(to))?;
        let to = to.0 as usize - 1;
        self.wait_for("a transfer", |world| world.leader() == Some(to))?;
        self.wait_for("the successor's term", |world| world.follow(to))
    }

    /// Whether all running members follow this leader in its current term.
    fn follow(&self, leader: usize) -> bool {
        let known = |slot: usize| {
            let Status { leader, term, .. } = self.members[slot].status();
            (leader, term)
        };
        let (_, term) = known(leader);
        let node = Some(NodeId(leader as u64 + 1));
        self.serving().into_iter().all(|slot| known(slot) == (node, term))
    }

    /// Removes a voter, and crashes all members as soon as the leader has applied the removal.
    /// Random faults rarely hit this window. The next leader must seal the removal.
    fn crash_within_a_removal(&mut self) -> Checked {
        let voters = self.oracle.configuration().1.voters().to_vec();
        let Some(leader) = self.leader().filter(|_| voters.len() > 2) else { return Ok(()) };
        let node = self.chance.pick(&voters);
        self.remove(leader, node)?;
        self.wait_for("a removal", |world| !world.members[leader].configuration().contains(node))?;
        self.checkpoint(leader)?;
        // The seal is already in flight, so a member that restarted immediately would still receive
        // it.
        let back = self.time + self.plan.delay.1 + TICK;
        for slot in 0..self.members.len() {
            self.crash(slot)?;
            self.queue.push(back, Event::Start(slot));
        }
        self.wait_long(HEAL_TIMEOUTS, "a seal after a crash", |world| world.oracle.is_sealed())
    }

    /// Proposes a removal once the leader has applied its log, and all running members have it.
    fn remove(&mut self, leader: usize, node: NodeId) -> Checked {
        self.wait_for("the seal before a removal", |world| {
            let Status { last, applied, .. } = world.members[leader].status();
            let serving = world.serving();
            let mut peers = world.members[leader].raft.iter().flat_map(Raft::peers);
            let is_down = |node: NodeId| !serving.contains(&(node.0 as usize - 1));
            applied == last.index && peers.all(|peer| peer.matched == applied || is_down(peer.id))
        })?;
        self.propose_change(leader, ConfChange::Simple(ChangeStep::Remove(node)), false)
    }

    /// Crashes all members and restarts only a majority. The restarted members may have applied
    /// less than before the crash.
    fn restart_majority_only(&mut self) -> Checked {
        let mut voters = self.oracle.configuration().1.voters().to_vec();
        let majority = voters.len() / 2 + 1;
        while voters.len() > majority {
            voters.swap_remove(self.chance.place(voters.len()));
        }
        note!(self, "all crash, {voters:?} come back");
        for slot in 0..self.members.len() {
            self.crash(slot)?;
            if !voters.contains(&NodeId(slot as u64 + 1)) {
                self.stop(slot);
            }
        }
        for voter in voters {
            self.queue.push(self.time + 1, Event::Start(voter.0 as usize - 1));
        }
        self.totals.majorities += 1;
        self.wait_long(HEAL_TIMEOUTS, "a majority that has come back", |world| {
            world.serving().len() == majority
                && world.leader().is_some_and(|leader| world.follow(leader))
        })
    }

    /// Removes a voter, and waits until the removal is sealed. The remaining voters must be a
    /// quorum.
    fn remove_one(&mut self) -> Checked {
        let (Some(leader), serving) = (self.leader(), self.serving()) else { return Ok(()) };
        let voters = self.oracle.configuration().1.voters().to_vec();
        let silent = voters.iter().find(|node| !serving.contains(&(node.0 as usize - 1)));
        let Some(&node) = silent else { return Ok(()) };
        self.remove(leader, node)?;
        self.wait_for("a removal", |world| {
            !world.oracle.configuration().1.contains(node) && world.oracle.is_sealed()
        })
    }
}
