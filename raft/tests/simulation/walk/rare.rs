//! The rare states that the walks must reach. A check that never sees one proves nothing about it.

use revd_raft::*;
use revd_sim::Counts;

use crate::event::Event;
use crate::world::World;

/// A member and its cluster, before or after a step.
pub(super) struct Seen {
    status: Status,
    voters: usize,
    is_joint: bool,
    /// The cluster has applied this member's removal.
    is_removed: bool,
    /// The number of members that believe that they lead.
    leaders: usize,
    /// The number of members that are recovering.
    recovering: usize,
}

impl Seen {
    pub(super) fn of(world: &World, slot: usize) -> Option<Seen> {
        let raft = world.members[slot].raft.as_ref()?;
        let (status, configuration) = (raft.status(), raft.configuration());
        let is_listed = world.oracle.configuration().1.contains(status.id);
        let is_leader = status.role == Role::Leader;
        let others = if is_leader { &world.members[..] } else { &[] };
        Some(Seen {
            status,
            voters: configuration.voters().len(),
            is_joint: configuration.is_joint(),
            is_removed: world.oracle.knows(status.id) && !is_listed,
            leaders: others.iter().filter(|member| member.is_leader()).count(),
            recovering: others.iter().filter(|member| member.disk.damage.is_some()).count(),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A pre-vote or its response.
    PreVote,
    /// A vote request or its response.
    Vote,
    TimeoutNow,
    Resignation,
    Other,
}

impl Cause {
    pub(super) fn of(event: &Event) -> Cause {
        let Event::Deliver(message) = event else { return Cause::Other };
        match message.body {
            Rpc::PreVote { .. } | Rpc::PreVoteResponse { .. } => Cause::PreVote,
            Rpc::Vote { .. } | Rpc::VoteResponse { .. } => Cause::Vote,
            Rpc::TimeoutNow => Cause::TimeoutNow,
            _ => Cause::Other,
        }
    }
}

pub(super) struct Step {
    pub(super) before: Seen,
    pub(super) cause: Cause,
    pub(super) after: Seen,
}

impl Step {
    fn is_elected(&self) -> bool {
        self.before.status.role != Role::Leader && self.after.status.role == Role::Leader
    }

    fn steps_down(&self) -> bool {
        self.before.status.role == Role::Leader && self.after.status.role != Role::Leader
    }

    fn commits(&self) -> bool {
        self.after.status.commit > self.before.status.commit
    }

    fn changes_term(&self) -> bool {
        self.after.status.term > self.before.status.term
    }

    fn recovers(&self) -> bool {
        self.before.status.recovering && !self.after.status.recovering
    }
}

type Reached<T, R> = (&'static str, fn(&T) -> R);

const IN_STEPS: [Reached<Step, bool>; 17] = [
    ("elections among five or more voters", |step| step.is_elected() && step.after.voters >= 5),
    ("elections in a joint configuration", |step| step.is_elected() && step.after.is_joint),
    ("elections of a removed member", |step| step.is_elected() && step.after.is_removed),
    ("elections beside two stale leaders", |step| step.is_elected() && step.after.leaders > 2),
    ("elections while a member recovers", |step| step.is_elected() && step.after.recovering > 0),
    ("commits while two members recover", |step| step.commits() && step.after.recovering > 1),
    ("commits learned from a vote", |step| step.commits() && step.cause == Cause::Vote),
    ("commits learned from a pre-vote", |step| step.commits() && step.cause == Cause::PreVote),
    ("commits learned from a pre-vote of a later term", |step| {
        step.commits() && step.cause == Cause::PreVote && step.changes_term()
    }),
    ("leaders that step down before a seal", |step| {
        step.steps_down() && !step.before.status.sealed
    }),
    ("removed leaders that step down before the seal", |step| {
        step.steps_down() && step.before.is_removed && !step.after.status.sealed
    }),
    ("resignations", |step| step.steps_down() && step.cause == Cause::Resignation),
    ("resignations in a joint configuration", |step| {
        step.steps_down() && step.cause == Cause::Resignation && step.before.is_joint
    }),
    ("campaigns that a leader has asked for", |step| {
        step.changes_term() && step.cause == Cause::TimeoutNow
    }),
    ("recoveries", Step::recovers),
    ("recoveries in a joint configuration", |step| step.recovers() && step.after.is_joint),
    ("recoveries before a seal", |step| step.recovers() && !step.after.status.sealed),
];

const IN_TOTALS: [Reached<World, u64>; 7] = [
    ("entries committed over one of a later term (figure 8)", |world| world.oracle.overruled()),
    ("durable entries truncated", |world| world.totals.entries_truncated),
    ("joint configurations left", |world| world.totals.changes_left),
    ("members shut down after their removal", |world| world.totals.retired),
    ("snapshots installed", |world| world.totals.snapshots_installed),
    ("short reads", |world| world.totals.short_reads),
    ("campaigns against a suspected leader", |world| world.totals.early_campaigns),
];

/// Walks that end without a leader, because members need the vote of one that is recovering.
pub(super) const STALLED: &str = "walks that legitimately stalled";

pub(super) fn count_step(step: &Step, counts: &mut Counts) {
    if step.before.status != step.after.status {
        let reached = IN_STEPS.iter().filter(|(_, is_reached)| is_reached(step));
        reached.for_each(|(name, _)| counts.add(*name, 1));
    }
}

pub(super) fn count_totals(world: &World, counts: &mut Counts) {
    for (name, count) in IN_TOTALS {
        counts.add(name, count(world));
    }
}

/// The names of all rare states.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    IN_STEPS.iter().map(|state| state.0).chain(IN_TOTALS.iter().map(|state| state.0))
}
