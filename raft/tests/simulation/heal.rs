//! The end of a run: all faults end, and the cluster must recover.
//!
//! After that nothing excuses a failure. Every member must answer every call soon. When all members
//! crash at once, any majority that restarts must go on without the others.

use revd_raft::*;
use revd_sim::{Checked, ensure};

use crate::event::{Event, TICK};
use crate::member::Member;
use crate::world::{World, note};

/// How long a cluster may take to heal, in units of the longest election timeout. One unit passes
/// before a member campaigns. A few more may go to split votes, and to voters that must first learn
/// of a change. Then come a snapshot for a member that lags far, the end of a joint configuration,
/// and a read at each member; each takes one or two heartbeats. The worst of 600 seeds took 6
/// units, half of them took 0.5.
const TIMEOUTS: u64 = 20;

/// How long a healed cluster may take to answer a call, in the same units. A leader that is new or
/// hands over may take one or two.
const ANSWER: u64 = 4;

/// The calls since the cluster was healed.
#[derive(Default)]
struct Asked {
    /// The index of a write that was committed since.
    committed: Option<Index>,
    /// The reads of each member. Some may fail, so there can be several.
    reads: Vec<Vec<usize>>,
}

/// With the smallest settings, members copy and apply a long log one entry at a time. So the ticks
/// in which they get on with it do not count for a limit.
struct CatchUp {
    /// The end of the longest log at the beginning. Later entries excuse nothing.
    last: Index,
    /// The highest sum so far of all acknowledged and applied indexes.
    reached: u64,
}

impl CatchUp {
    fn begin(world: &World) -> CatchUp {
        let last = world.members.iter().map(|member| member.disk.last().index).max();
        let mut catch_up = CatchUp { last: last.unwrap_or_default(), reached: 0 };
        catch_up.goes_on(world);
        catch_up
    }

    /// Whether an entry was acknowledged or applied somewhere since the last call.
    fn goes_on(&mut self, world: &World) -> bool {
        let leader = world.leader().map(|place| world.members[place].core());
        let matched = leader.into_iter().flat_map(Raft::peers).map(|peer| peer.matched);
        let applied = world.members.iter().map(|member| member.state.position.index);
        let now: u64 = matched.chain(applied).map(|index| index.min(self.last).0).sum();
        let has_grown = now > self.reached;
        self.reached = self.reached.max(now);
        has_grown
    }
}

impl World {
    /// Ends all faults. Then waits until there is a leader, and every member of the newest
    /// configuration has applied a new write and served a read.
    pub(crate) fn heal(&mut self) -> Checked {
        note!(self, "everything is healed");
        self.healing = true;
        self.network.heal();
        for place in 0..self.members.len() {
            let member = &mut self.members[place];
            member.paused_until = 0;
            member.slow_until = 0;
            member.tick = TICK;
            self.queue.push(self.time + 1, Event::Start(place));
        }
        let begun = self.time;
        let timeout = 2 * u64::from(self.plan.config.election_ticks);
        let mut asked = Asked::default();
        let (mut end, mut catch_up) = (TIMEOUTS * timeout, CatchUp::begin(self));
        for tick in 0.. {
            end += u64::from(catch_up.goes_on(self));
            if tick == end {
                break;
            }
            while self.queue.next_time().is_some_and(|time| time <= begun + tick * TICK) {
                self.next()?;
            }
            if self.is_healed(&asked) {
                self.totals.healed += 1;
                self.totals.heal_ticks = tick;
                return self.go_on();
            }
            if tick.is_multiple_of(timeout / 2) {
                self.ask(&mut asked)?;
            }
        }
        let damaged = self.members.iter().any(|member| member.disk.damage.is_some());
        if damaged && self.plan.changes > 0 {
            self.totals.stood_still += 1;
            return Ok(());
        }
        let up = self.members.iter().filter(|member| member.is_up());
        let standing: Vec<String> = up
            .map(|member| format!("{:?} {:?}", member.status(), member.configuration()))
            .collect();
        ensure!(false, "no progress after {end} ticks: {standing:#?}");
        Ok(())
    }

    /// The calls of operator and clients: leave a joint configuration, write, and read at each
    /// member.
    fn ask(&mut self, asked: &mut Asked) -> Checked {
        self.tell_removed();
        for place in 0..self.members.len() {
            if self.members[place].is_up() && self.chance.permille(300) {
                self.checkpoint(place)?;
            }
        }
        let Some(leader) = self.leader() else { return Ok(()) };
        if self.members[leader].configuration().is_joint() {
            self.propose_change(leader, Change::Leave, false)?;
        }
        if asked.committed.is_none() {
            asked.committed = Some(self.oracle.committed().next());
        }
        self.put(leader)?;
        asked.reads.resize(self.members.len(), Vec::new());
        for place in 0..self.members.len() {
            if self.members[place].is_up() && !self.is_served(&asked.reads[place]) {
                let id = self.read(place)?;
                asked.reads[place].push(id);
            }
        }
        Ok(())
    }

    fn is_served(&self, reads: &[usize]) -> bool {
        reads.iter().any(|&read| self.oracle.reads.is_served(read))
    }

    /// Whether every member of the newest configuration has caught up and has served a read.
    fn is_healed(&self, asked: &Asked) -> bool {
        let (Some(committed), Some(leader)) = (asked.committed, self.leader()) else {
            return false;
        };
        let configuration = self.members[leader].configuration();
        !configuration.is_joint()
            && configuration == self.oracle.configuration().1
            && configuration.members().iter().all(|node| {
                let place = node.0 as usize - 1;
                let applied = self.members[place].state.position.index;
                let reads = asked.reads.get(place);
                applied >= committed && reads.is_some_and(|reads| self.is_served(reads))
            })
    }

    /// Tests what a healed cluster must be able to do.
    fn go_on(&mut self) -> Checked {
        if self.members.iter().any(|member| member.disk.damage.is_some()) {
            // A damaged log is not whole yet.
            return Ok(());
        }
        self.plan.damage = 0;
        // Messages from before the end of the faults may still depose a leader.
        let quiet = self.time + self.plan.outage + 8 * self.plan.delay.1;
        while self.time < quiet {
            self.next()?;
        }
        self.settle()?;
        self.stop_removed();
        self.answer_all()?;
        self.hand_over_once()?;
        if self.chance.permille(500) {
            self.crash_within_a_removal()?;
        }
        self.come_back_as_majority()?;
        self.answer_all()?;
        self.remove_one()
    }

    /// Waits until the last change of members is applied and sealed.
    fn settle(&mut self) -> Checked {
        self.wait_long(TIMEOUTS, "a leader", |world| {
            world.leader().is_some_and(|leader| world.follow(leader))
        })?;
        let Some(leader) = self.leader() else { return Ok(()) };
        if self.members[leader].configuration().is_joint() {
            self.propose_change(leader, Change::Leave, false)?;
        }
        self.wait_for("a change of members", |world| {
            world.leader().is_some_and(|place| {
                let leader = &world.members[place];
                let done = leader.status().sealed && !leader.configuration().is_joint();
                done && world.follow(place)
            })
        })
    }

    /// Ends removed members, as the others do when one of them knocks. In a run without pre-votes
    /// they would depose leaders for ever.
    fn stop_removed(&mut self) {
        let configuration = self.oracle.configuration().1.clone();
        for place in 0..self.members.len() {
            let is_removed = !configuration.contains(NodeId(place as u64 + 1));
            if is_removed && self.members[place].is_up() && self.leader() != Some(place) {
                self.stop(place);
            }
        }
    }

    /// Runs on until `holds` is true. Fails if that takes too long.
    fn wait_for(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Checked {
        self.wait_long(ANSWER, what, holds)
    }

    /// As [`World::wait_for`], but with a limit in units of the longest election timeout.
    fn wait_long(&mut self, timeouts: u64, what: &str, holds: impl Fn(&World) -> bool) -> Checked {
        let mut end = self.time + timeouts * 2 * u64::from(self.plan.config.election_ticks) * TICK;
        let (mut tick, mut catch_up) = (self.time / TICK, CatchUp::begin(self));
        while !holds(self) {
            if self.time / TICK > tick {
                tick = self.time / TICK;
                end += TICK * u64::from(catch_up.goes_on(self));
            }
            let standing: Vec<Status> =
                self.members.iter().filter(|m| m.is_up()).map(Member::status).collect();
            ensure!(self.time < end, "silence: {what}: {standing:?}");
            self.next()?;
        }
        self.totals.calls_answered += 1;
        Ok(())
    }

    /// The places of the running members of the cluster.
    fn serving(&self) -> Vec<usize> {
        let members = self.oracle.configuration().1.members();
        let places = members.into_iter().map(|node| node.0 as usize - 1);
        places.filter(|&place| self.members[place].is_up()).collect()
    }

    /// Makes one write and one read at each member. No call may need a second attempt.
    fn answer_all(&mut self) -> Checked {
        for place in self.serving() {
            let request = self.put(place)?;
            let what = format!("a write at member {}", place + 1);
            self.wait_for(&what, |world| world.acknowledged.contains(&request))?;
            let read = self.read(place)?;
            let what = format!("a read at member {}", place + 1);
            self.wait_for(&what, |world| world.oracle.reads.is_served(read))?;
        }
        Ok(())
    }

    /// Hands leadership over, and expects the chosen member to lead.
    fn hand_over_once(&mut self) -> Checked {
        let Some(leader) = self.leader() else { return Ok(()) };
        let voters = self.oracle.configuration().1.voters().to_vec();
        let to = self.chance.pick(&voters);
        self.report(leader, Input::Transfer(to))?;
        let to = to.0 as usize - 1;
        self.wait_for("a transfer", |world| world.leader() == Some(to))?;
        self.wait_for("the successor's term", |world| world.follow(to))
    }

    /// Whether all running members know this leader, in its present term.
    fn follow(&self, leader: usize) -> bool {
        let known = |place: usize| {
            let Status { leader, term, .. } = self.members[place].status();
            (leader, term)
        };
        let (_, term) = known(leader);
        let node = Some(NodeId(leader as u64 + 1));
        self.serving().into_iter().all(|place| known(place) == (node, term))
    }

    /// Removes a voter, and crashes all members once the leader has applied that. Faults at random
    /// times hardly ever meet this moment. The next leader must seal the removal.
    fn crash_within_a_removal(&mut self) -> Checked {
        let voters = self.oracle.configuration().1.voters().to_vec();
        let Some(leader) = self.leader().filter(|_| voters.len() > 2) else { return Ok(()) };
        let node = self.chance.pick(&voters);
        self.remove(leader, node)?;
        self.wait_for("a removal", |world| !world.members[leader].configuration().contains(node))?;
        self.checkpoint(leader)?;
        // The seal is on its way already. A member that is back at once would still get it.
        let back = self.time + self.plan.delay.1 + TICK;
        for place in 0..self.members.len() {
            self.crash(place)?;
            self.queue.push(back, Event::Start(place));
        }
        self.wait_long(TIMEOUTS, "a seal after a crash", |world| world.oracle.is_sealed())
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
        self.propose_change(leader, Change::Simple(ChangeStep::Remove(node)), false)
    }

    /// Crashes all members and restarts only a majority. The others never come back, and the
    /// restarted members may have applied less than before.
    fn come_back_as_majority(&mut self) -> Checked {
        let mut voters = self.oracle.configuration().1.voters().to_vec();
        let majority = voters.len() / 2 + 1;
        while voters.len() > majority {
            voters.swap_remove(self.chance.place(voters.len()));
        }
        note!(self, "all crash, {voters:?} come back");
        for place in 0..self.members.len() {
            self.crash(place)?;
            if !voters.contains(&NodeId(place as u64 + 1)) {
                self.stop(place);
            }
        }
        for voter in voters {
            self.queue.push(self.time + 1, Event::Start(voter.0 as usize - 1));
        }
        self.totals.majorities += 1;
        self.wait_long(TIMEOUTS, "a majority that has come back", |world| {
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
