//! One step of one member. The simulation's driver runs it, and the simulation's oracle checks it.

use std::collections::VecDeque;

use revd_raft::*;
use revd_sim::{Chance, Checked};

use super::scope::{Budget, Request, Scope, Slow};
use crate::disk::{Damage, Job};
use crate::event::Event;
use crate::machine::{self, State, fingerprint};
use crate::member::Member;
use crate::totals::Totals;
use crate::world::World;

#[derive(Clone, Debug, Hash)]
pub(super) enum Input {
    /// A message, and the state of the snapshot that it carries.
    Deliver(RaftMessage, Option<Box<State>>),
    /// The driver completes the next write, or applies the next entry.
    Complete(Slow),
    /// A sender learns whether its oldest snapshot has arrived.
    Report {
        has_arrived: bool,
    },
    Timeout,
    Heartbeat,
    Propose,
    Forward,
    Read,
    /// A restart after this many parts of the pending write.
    Crash(usize),
    /// A restart without the entries from this index on.
    Damage(Index, Damage),
    Change(ConfChange),
    Suspect,
    Transfer(NodeId),
    Resign(NodeId),
    Compact,
    Defer(bool),
    Delay,
}

impl Input {
    /// The slot of a message's receiver.
    pub(super) fn receiver(&self) -> Option<usize> {
        let Input::Deliver(message, _) = self else { return None };
        Some(message.to.0 as usize - 1)
    }

    /// The kind that this input counts against.
    pub(super) fn request(&self) -> Option<Request> {
        Some(match self {
            Input::Deliver(..) | Input::Complete(_) | Input::Report { .. } => return None,
            Input::Timeout => Request::Timeout,
            Input::Heartbeat => Request::Heartbeat,
            Input::Propose => Request::Proposal,
            Input::Forward => Request::Forward,
            Input::Read => Request::Read,
            Input::Crash(_) => Request::Crash,
            Input::Damage(..) => Request::Damage,
            Input::Change(_) => Request::Change,
            Input::Suspect => Request::Suspicion,
            Input::Transfer(_) => Request::Transfer,
            Input::Resign(_) => Request::Resignation,
            Input::Compact => Request::Compaction,
            Input::Defer(_) => Request::Deferral,
            Input::Delay => Request::Delay,
        })
    }

    /// All inputs but messages that `budget` allows. `committed` is the cluster's last commit.
    pub(super) fn local(scope: &Scope, budget: Budget, committed: Position) -> Vec<Input> {
        use self::Input::*;
        let mut all = vec![Timeout, Heartbeat, Propose, Forward, Read, Suspect, Compact, Delay];
        all.extend([true, false].map(Defer));
        all.extend(scope.slow.iter().copied().map(Complete));
        if scope.budget.of(Request::Compaction) > 0 {
            all.extend([true, false].map(|has_arrived| Report { has_arrived }));
        }
        all.extend((0..=ENTRIES_MAX + 2).map(Crash));
        all.extend(
            (1..=ENTRIES_MAX as u64).map(|from| Damage(Index(from), self::Damage { committed })),
        );
        all.extend(scope.changes.iter().cloned().map(Change));
        let ids = (1..=scope.voters + scope.learners).map(NodeId);
        all.extend(ids.flat_map(|id| [Transfer(id), Resign(id)]));
        all.retain(|input| input.request().is_none_or(|request| budget.of(request) > 0));
        all
    }

    /// Whether the input can occur at this member, and may have an effect.
    pub(super) fn is_possible(&self, member: &Member) -> bool {
        let (status, disk) = (member.status(), &member.disk);
        assert!(status.last.index.0 <= ENTRIES_MAX as u64, "the scope's log is too long");
        let leads = status.role == Role::Leader;
        let is_voter = |id| member.configuration().is_voter(id);
        match self {
            Input::Deliver(..) | Input::Defer(_) | Input::Delay => true,
            Input::Complete(Slow::Disk) => !disk.jobs.is_empty(),
            Input::Complete(Slow::Apply) => !member.to_apply.is_empty(),
            Input::Report { .. } => !member.sending.is_empty(),
            Input::Timeout => !leads && is_voter(status.id),
            Input::Heartbeat | Input::Propose | Input::Change(_) => leads,
            Input::Forward | Input::Suspect => !leads && status.leader.is_some(),
            Input::Read => status.leader.is_some(),
            Input::Crash(parts) => match disk.jobs.front() {
                Some(Job::Persist(persist, _)) => *parts <= persist.entries.len() + 2,
                Some(Job::Install(_)) => *parts <= 1,
                None => *parts == 0,
            },
            Input::Damage(from, _) => {
                disk.checkpoint.position.index < *from && *from <= disk.last().index
            }
            Input::Transfer(to) | Input::Resign(to) => leads && *to != status.id && is_voter(*to),
            Input::Compact => status.first <= status.applied && status.applied <= status.persisted,
        }
    }
}

/// The longest log, which bounds the places for a crash and for damage.
const ENTRIES_MAX: usize = 8;

/// What a step has produced.
pub(super) struct Outcome {
    pub(super) sent: Vec<Input>,
    /// A digest of all outputs; 0 if there were none.
    pub(super) outputs: u64,
}

/// Distinguishes the nonces of all members, starts and reads.
fn seed(member: &Member) -> u64 {
    fingerprint((member.life, member.last_read))
}

impl World {
    /// The state in which a search starts.
    pub(super) fn initial(scope: &Scope, bug: Option<Bug>) -> Checked<World> {
        let mut world = World::with(scope.plan(), 0, Chance::new(0), bug)?;
        let prompt = scope.clone().slow(&[]);
        for slot in 0..world.members.len() {
            world.end_step(&prompt, slot)?;
        }
        let mut inputs = VecDeque::from_iter(scope.has_leader.then_some(Input::Timeout));
        while let Some(input) = inputs.pop_front() {
            inputs.extend(world.step(&prompt, input.receiver().unwrap_or(0), &input)?.sent);
        }
        world.totals = Totals::default();
        Ok(world)
    }

    /// Passes `input` to a member. The result depends on nothing but these two.
    pub(super) fn step(&mut self, scope: &Scope, slot: usize, input: &Input) -> Checked<Outcome> {
        self.chance = Chance::new(seed(&self.members[slot]));
        self.digest = Some(0);
        self.oracle.resume(&self.members[slot]);
        self.begin_step(slot, input)?;
        self.end_step(scope, slot)
    }

    fn begin_step(&mut self, slot: usize, input: &Input) -> Checked {
        let member = &mut self.members[slot];
        let request = (slot as u64 + 1) << 48;
        match input.clone() {
            Input::Deliver(message, state) => {
                member.snapshots.extend(state.map(|state| (state.position.index, *state)));
                self.deliver(message)
            }
            Input::Complete(Slow::Disk) => self.disk_done(slot),
            Input::Complete(Slow::Apply) => self.apply_at_most(slot, 1),
            Input::Report { has_arrived } => {
                let (to, position) = member.sending[0];
                let arrived = SnapshotOutcome::Delivered(position);
                let outcome = if has_arrived { arrived } else { SnapshotOutcome::Failed };
                self.report_snapshot(slot, to, outcome)
            }
            Input::Timeout | Input::Heartbeat => (0..member.core().ticks_until_due())
                .try_for_each(|_| self.report(slot, RaftInput::Tick)),
            Input::Propose | Input::Forward => {
                self.call(slot, RaftInput::Propose(machine::write(request, 0, 0)))
            }
            Input::Read => self.read(slot).map(drop),
            Input::Crash(parts) => self.restart_now(slot, parts),
            Input::Damage(from, damage) => {
                member.disk.corrupt_from(from, damage);
                self.restart_now(slot, 0)
            }
            Input::Change(change) => {
                let data = machine::change_data(&change, request, false);
                self.call(slot, RaftInput::ProposeConfiguration { change, data })
            }
            Input::Suspect => self.act(slot, Raft::suspect_leader),
            Input::Transfer(to) => self.report(slot, RaftInput::Transfer(to)),
            Input::Resign(to) => self.act(slot, |raft| raft.resign(to).unwrap()),
            Input::Compact => self.checkpoint_keeping(slot, 0),
            Input::Defer(is_enabled) => self.act(slot, |raft| raft.defer(is_enabled)),
            Input::Delay => self.act(slot, |raft| raft.delay_campaigns(true)),
        }
    }

    fn restart_now(&mut self, slot: usize, parts: usize) -> Checked {
        self.interrupt_writes(slot, parts)?;
        self.members[slot].lose_volatile_state();
        self.start(slot)
    }

    /// Completes the work that is not slow, and collects the messages.
    fn end_step(&mut self, scope: &Scope, slot: usize) -> Checked<Outcome> {
        loop {
            let member = &self.members[slot];
            if let Some(fetch) = member.fetches.first() {
                self.fetch_done(slot, fetch.number)?;
            } else if !member.disk.jobs.is_empty() && !scope.slow.contains(&Slow::Disk) {
                self.disk_done(slot)?;
            } else if !member.to_apply.is_empty() && !scope.slow.contains(&Slow::Apply) {
                self.apply_at_most(slot, 1)?;
            } else {
                break;
            }
        }
        let member = &mut self.members[slot];
        self.totals.deferrals += u64::from(member.core().has_deferred());
        let seed = seed(member);
        member.core_mut().normalize(seed);
        let mut sent = Vec::new();
        while let Some((_, event)) = self.queue.pop() {
            match event {
                Event::Deliver(message) => sent.push(Input::Deliver(message, None)),
                Event::Snapshot(_, message, state) => {
                    sent.push(Input::Deliver(message, Some(state)))
                }
                _ => {}
            }
        }
        Ok(Outcome { sent, outputs: self.digest.unwrap_or_default() })
    }
}
