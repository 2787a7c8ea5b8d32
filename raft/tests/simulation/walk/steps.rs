//! One walk: takes the simulation's events in a random order, instead of the order of their times.

use revd_raft::*;
use revd_sim::{Chance, Checked, Choices, Counts, Trace, runs};

use super::rare::{self, Seen};
use crate::event::{Event, TICK};
use crate::plan::Plan;
use crate::world::{Actor, World, note};

/// The messages in flight beyond which old ones are lost.
const PENDING_MAX: usize = 80;

/// An input that does not follow from earlier ones.
#[derive(Clone, Copy, Debug)]
enum Request {
    /// A member's timer expires: it sends heartbeats if it leads, and campaigns otherwise.
    Timeout,
    Heartbeat,
    Put,
    Read,
    Change,
    Transfer,
    Resign,
    Crash,
    Suspect,
    LeaderLost,
    DelayCampaigns,
    Checkpoint,
}

/// The usual weight of each request. A walk leaves some out, and triples others.
const WEIGHTS: [(Request, usize); 12] = [
    (Request::Timeout, 3),
    (Request::Heartbeat, 8),
    (Request::Put, 5),
    (Request::Read, 4),
    (Request::Change, 4),
    (Request::Transfer, 1),
    (Request::Resign, 1),
    (Request::Crash, 2),
    (Request::Suspect, 2),
    (Request::LeaderLost, 1),
    (Request::DelayCampaigns, 1),
    (Request::Checkpoint, 2),
];

pub(crate) struct Walk {
    world: World,
    /// The events that may happen next, the oldest first.
    pending: Vec<Event>,
    /// Each request, as often as its weight.
    requests: Vec<Request>,
    /// Steps per 1,000 that are requests, and events per 1,000 that need not be recent.
    request_share: u64,
    late_share: u64,
    /// The members that run in this phase. All events of the others wait, as do their messages.
    running: Vec<usize>,
    /// The steps that are left of this phase, and the most that a phase has.
    phase_left: u64,
    phase_max: u64,
    counts: Counts,
}

fn plan(chance: &mut Chance, steps: u64) -> Plan {
    let mut plan = Plan {
        voters: chance.pick(&[2, 3, 3, 3, 4, 5, 5, 5]),
        learners: chance.pick(&[0, 0, 1]),
        loss: chance.pick(&[0, 0, 30]),
        in_order: false,
        delay: (5, 40),
        take_delay: chance.pick(&[0, 0, 100]),
        damage: chance.pick(&[0, 300, 700]),
        suspicions: 0,
        ..Plan::new(chance, steps)
    };
    // The check of liveness waits this long for what the walk has begun, such as a transfer.
    plan.outage = 2 * u64::from(plan.config.election_ticks) * TICK;
    plan.config.pre_vote = chance.permille(700);
    plan.config.check_quorum = chance.permille(400);
    plan.config.resigns_without_quorum = chance.permille(500);
    // With one entry in each append, a commit can pass the end of a follower's log.
    plan.config.max_append_bytes = chance.pick(&[1, 1, 1_000]);
    plan
}

impl runs::World for Walk {
    type Bug = Bug;
    type Totals = Counts;
    const LENGTH: u64 = 2_000;
    const TRACED: usize = 150;

    fn new(seed: u64, steps: u64, bug: Option<Bug>) -> Checked<Walk> {
        let mut chance = Chance::new(seed);
        let mut plan = plan(&mut chance, steps);
        let mut requests = Vec::new();
        for (request, weight) in WEIGHTS {
            let is_needed = matches!(request, Request::Timeout | Request::Heartbeat);
            let factor = if is_needed { 1 } else { chance.pick(&[0, 1, 1, 3]) };
            requests.extend(std::iter::repeat_n(request, factor * weight));
            if let Request::Change = request {
                plan.changes = factor as u64;
            }
        }
        Ok(Walk {
            pending: Vec::new(),
            requests,
            request_share: chance.pick(&[50, 100, 250]),
            late_share: chance.pick(&[50, 300, 1_000]),
            running: Vec::new(),
            phase_left: 0,
            phase_max: chance.pick(&[25, 60, 150]),
            counts: Counts::default(),
            world: World::with(plan, seed, chance, bug)?,
        })
    }

    fn run(&mut self) -> Checked {
        for time in 1..=self.world.plan.steps {
            self.world.time = time;
            self.world.chance = self.world.choices.at(time);
            self.collect_events();
            self.step()?;
        }
        rare::count_totals(&self.world, &mut self.counts);
        self.start_clocks();
        self.world.heal()?;
        self.counts.add(rare::STALLED, self.world.totals.stalled);
        Ok(())
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.world.trace
    }

    fn choices(&mut self) -> &mut Choices {
        &mut self.world.choices
    }

    fn age(&self) -> String {
        format!("{} steps", self.world.time.min(self.world.plan.steps))
    }

    fn into_totals(self) -> Counts {
        self.counts
    }
}

impl Walk {
    /// Moves the new events out of the queue. No clock ticks by itself.
    fn collect_events(&mut self) {
        while let Some((_, event)) = self.world.queue.pop() {
            if !matches!(event, Event::Tick(_)) {
                self.pending.push(event);
            }
        }
        while self.pending.len() > PENDING_MAX {
            let from = self.world.chance.place(PENDING_MAX / 2);
            let mut rest = self.pending[from..].iter();
            let Some(at) = rest.position(|event| matches!(event, Event::Deliver(_))) else { break };
            self.pending.remove(from + at);
        }
    }

    fn step(&mut self) -> Checked {
        if self.phase_left == 0 {
            self.begin_phase();
            if self.running_leaders().is_empty() {
                return self.request(Request::Timeout);
            }
        }
        self.phase_left -= 1;
        let can_happen = |at: &usize| {
            let (cause, subject) = self.pending[*at].members();
            self.running.contains(&cause) && self.running.contains(&subject)
        };
        let possible: Vec<usize> = (0..self.pending.len()).filter(can_happen).collect();
        let chance = &mut self.world.chance;
        if possible.is_empty() || chance.permille(self.request_share) {
            let request = chance.pick(&self.requests);
            return self.request(request);
        }
        let old =
            if chance.permille(self.late_share) { 0 } else { possible.len().saturating_sub(3) };
        let event = self.pending.remove(chance.pick(&possible[old..]));
        let cause = rare::Cause::of(&event);
        self.observe(event.members().1, cause, |world| world.handle(event))
    }

    /// Chooses who runs next: usually a bare majority, which shares few members with the last one.
    fn begin_phase(&mut self) {
        let World { chance, oracle, members, .. } = &mut self.world;
        let slots = oracle.configuration().1.voters().iter().map(|id| id.0 as usize - 1);
        let mut voters: Vec<usize> = slots.collect();
        let others = (0..members.len()).filter(|slot| !voters.contains(slot));
        let mut next: Vec<usize> = others.filter(|_| chance.permille(700)).collect();
        let majority = voters.len() / 2 + 1;
        let count = chance.pick(&[majority, majority, majority, voters.len(), 2.min(majority)]);
        let prefers_others = chance.permille(600);
        voters.sort_by_cached_key(|slot| {
            (prefers_others && self.running.contains(slot), chance.next())
        });
        next.extend(&voters[..count]);
        self.running = next;
        self.phase_left = chance.between(2, self.phase_max);
        note!(self.world, "these slots run: {:?}", self.running);
    }

    fn running_leaders(&self) -> Vec<usize> {
        self.running.iter().copied().filter(|&slot| self.world.members[slot].is_leader()).collect()
    }

    fn request(&mut self, request: Request) -> Checked {
        use Request::*;
        if !self.world.happens(Actor::Faults) {
            return Ok(());
        }
        let (leaders, chance) = (self.running_leaders(), &mut self.world.chance);
        let prefers_leader = matches!(request, Heartbeat | Put | Change | Transfer | Resign);
        let is_led = prefers_leader && !leaders.is_empty() && chance.permille(900);
        let slot = chance.pick(if is_led { &leaders } else { &self.running });
        if !self.world.members[slot].is_up() {
            return Ok(());
        }
        note!(self.world, "{}: {request:?}", slot + 1);
        let cause =
            if let Resign = request { rare::Cause::Resignation } else { rare::Cause::Other };
        self.observe(slot, cause, |world| {
            carry_out(world, slot, request)?;
            world.leave_if_removed(slot);
            Ok(())
        })
    }

    /// Runs a step of one member, and counts the rare states that it reaches.
    fn observe(
        &mut self,
        slot: usize,
        cause: rare::Cause,
        step: impl FnOnce(&mut World) -> Checked,
    ) -> Checked {
        let before = Seen::of(&self.world, slot);
        step(&mut self.world)?;
        if let (Some(before), Some(after)) = (before, Seen::of(&self.world, slot)) {
            rare::count_step(&rare::Step { before, cause, after }, &mut self.counts);
        }
        Ok(())
    }

    /// Returns to the simulation with a clock, for its check of liveness.
    fn start_clocks(&mut self) {
        self.collect_events();
        let World { queue, members, chance, time, .. } = &mut self.world;
        for member in members.iter_mut().filter(|member| member.is_up()) {
            member.core_mut().delay_campaigns(false);
            self.pending.push(Event::Tick(member.life));
        }
        self.pending.drain(..).for_each(|event| queue.push(*time + chance.below(TICK), event));
    }
}

fn carry_out(world: &mut World, slot: usize, request: Request) -> Checked {
    let member = &world.members[slot];
    match request {
        Request::Heartbeat if !member.is_leader() => Ok(()),
        Request::Timeout | Request::Heartbeat => {
            (0..member.core().ticks_until_due()).try_for_each(|_| world.tick(slot))
        }
        Request::Put => world.put(slot).map(drop),
        Request::Read => world.read(slot).map(drop),
        Request::Change => world.change(slot),
        Request::Transfer => world.transfer(slot),
        Request::Resign => {
            let successor = NodeId(world.chance.between(1, world.members.len() as u64));
            let result = world.members[slot].core_mut().resign(successor);
            world.after(slot)?;
            world.check_result(slot, result)
        }
        Request::Crash => world.crash(slot),
        Request::Suspect => world.act(slot, Raft::suspect_leader),
        Request::LeaderLost => match member.status().leader {
            Some(leader) => world.report(slot, RaftInput::LeaderLost(leader)),
            None => Ok(()),
        },
        Request::DelayCampaigns => {
            let is_enabled = world.chance.permille(400);
            world.act(slot, |raft| raft.delay_campaigns(is_enabled))
        }
        Request::Checkpoint => {
            world.checkpoint(slot)?;
            world.retire_removed();
            Ok(())
        }
    }
}
