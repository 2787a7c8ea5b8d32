//! The liveness check while faults last. After the chaotic phase only a random majority is healed.
//! The other members keep their faults, or get new ones, and the majority must serve regardless.

use std::collections::BTreeMap;

use revd_raft::NodeId;
use revd_replica::{Command, Membership, Now};
use revd_sim::{Checked, Time, Violation, ensure};

use crate::client::Operation;
use crate::event::{MS, SECOND};
use crate::lasting::Lasting;
use crate::member::{id, idx_of};
use crate::plan::MEMBERS_MAX;
use crate::world::{World, member_record, note};

/// For how much longer the chaotic phase may run until a majority can be chosen.
const CHOICE_DEADLINE: Time = 20 * SECOND;

/// The deadline for each step. It allows for the backoffs that the chaotic phase has caused.
const STEP_DEADLINE: Time = 60 * SECOND;

/// For how long a member keeps a NOSPACE alarm from before its restart.
const ALARM_DELAY: Time = 60 * SECOND;

/// For how many election timeouts interruptions are measured, and the longest one allowed. The
/// simulated network and disks are slower than the election timeout is meant for.
const STEADY_TIMEOUTS: u64 = 10;
const INTERRUPTION_TIMEOUTS_MAX: u64 = 6;

/// The documented backoff for a voter with bad links: its first length in election timeouts, and
/// its growth with each repetition.
const BAD_LINKS_TIMEOUTS: u64 = 60;
const BAD_LINKS_FACTOR: u64 = 4;

impl World {
    /// Heals a majority, and checks that it serves every operation and frees its space.
    pub(crate) fn degrade(&mut self) -> Checked {
        self.plan.changes = 0;
        let deadline = self.time + CHOICE_DEADLINE;
        let healthy = loop {
            match self.choose_majority() {
                Some(healthy) => break healthy,
                None if self.time < deadline => self.pass(100 * MS)?,
                None => return Ok(()),
            }
        };
        let may_be_alarmed =
            self.plan.config.limits.quota.is_some() || !self.oracle.model.alarms.is_empty();
        let alarm_end = self.time + if may_be_alarmed { ALARM_DELAY } else { 0 };
        self.heal_only(&healthy);
        self.check_operations(alarm_end)
            .and_then(|()| self.check_steady())
            .and_then(|()| self.check_compaction())
            .and_then(|()| self.check_membership())
            .or_else(|violation| if self.has_majority() { Err(violation) } else { Ok(()) })?;
        self.totals.degraded_runs += u64::from(self.has_majority());
        Ok(())
    }

    /// A majority of the voters that have all their data, usually without the leader. `None` while
    /// a membership change may still need other members.
    fn choose_majority(&mut self) -> Option<Vec<usize>> {
        let voters = self.oracle.model.configuration.voters().to_vec();
        let leader = self.leader();
        let mut able: Vec<usize> = voters.iter().map(|id| idx_of(*id)).collect();
        able.retain(|idx| self.members.get(*idx).is_some_and(|member| member.has_all_data()));
        let quorum = voters.len() / 2 + 1;
        if !self.oracle.is_sealed() || self.operator.is_busy || able.len() < quorum {
            return None;
        }
        while able.len() > quorum {
            let at = able.iter().position(|idx| Some(*idx) == leader);
            let at = at.filter(|_| self.rng.permille(700));
            able.swap_remove(at.unwrap_or_else(|| self.rng.place(able.len())));
        }
        Some(able)
    }

    fn heal_only(&mut self, healthy: &[usize]) {
        note!(self, "only {:?} are healed", healthy.iter().map(|idx| idx + 1).collect::<Vec<_>>());
        let timeout = self.plan.config.lessor.election_timeout;
        let sick: Vec<_> = (0..self.members.len()).filter(|idx| !healthy.contains(idx)).collect();
        let faults: Vec<_> = sick.iter().map(|idx| self.current_fault(*idx, timeout)).collect();
        self.end_faults();
        for (idx, current) in sick.into_iter().zip(faults) {
            let other = healthy[self.rng.place(healthy.len())];
            let new = self.rng.pick(&Lasting::all(other, timeout));
            let wanted = self.bug.and_then(|bug| bug.lasting_fault(other, timeout));
            self.begin_lasting(idx, current.or(wanted).unwrap_or(new));
        }
    }

    fn current_fault(&self, idx: usize, timeout: Time) -> Option<Lasting> {
        let member = &self.members[idx];
        let reaches = |from, to| self.network.reaches(from, to);
        let others = || (0..self.members.len()).filter(|other| *other != idx);
        let (is_mute, is_deaf) =
            (others().all(|it| !reaches(idx, it)), others().all(|it| !reaches(it, idx)));
        match () {
            () if !member.is_up() || !member.has_all_data() => Some(Lasting::Down),
            () if member.paused_until > self.time => Some(Lasting::Paused),
            () if member.is_faulty => Some(Lasting::FullDisk),
            () if member.slow_until > self.time => Some(Lasting::SlowDisk(timeout / 2)),
            () if is_mute && is_deaf => Some(Lasting::Isolated),
            () if is_mute => Some(Lasting::Mute),
            () => is_deaf.then_some(Lasting::Deaf),
        }
    }

    pub(crate) fn is_healthy(&self, idx: usize) -> bool {
        self.members.get(idx).is_some_and(|member| member.lasting.is_none())
    }

    /// A change of voters from the chaotic phase may commit late, and leave no healthy majority.
    fn has_majority(&self) -> bool {
        let voters = self.oracle.model.configuration.voters();
        2 * voters.iter().filter(|id| self.is_healthy(idx_of(**id))).count() > voters.len()
    }

    /// The healthy voters that must serve. In a larger cluster, a leader with one broken link may
    /// reach more voters than any healthy member does, and then stays.
    pub(crate) fn serving(&self) -> Vec<usize> {
        let voters = self.oracle.model.configuration.voters();
        let leader = self.leader().and_then(|idx| self.members[idx].lasting);
        let is_excused = |idx| voters.len() > 3 && leader == Some(Lasting::CutFrom(idx));
        let all = voters.iter().map(|id| idx_of(*id));
        all.filter(|idx| self.is_healthy(*idx) && !is_excused(*idx)).collect()
    }

    /// Waits until each healthy voter has served a put, a linearizable read, a renewal and a watch.
    fn check_operations(&mut self, alarm_end: Time) -> Checked {
        let replay_end = self.time + self.replay_time(self.serving().into_iter());
        self.clients.completed.clear();
        self.clients.awaited = Some(Operation::Put);
        while self.time < alarm_end
            && !self.clients.completed.iter().any(|it| it.1 == Operation::Put)
        {
            self.pass(100 * MS)?;
        }
        for operation in [Operation::Put, Operation::Read, Operation::Renew] {
            self.clients.awaited = Some(operation);
            let deadline = STEP_DEADLINE.max(replay_end.saturating_sub(self.time));
            self.require_within(&format!("each serves {operation:?}"), deadline, |world| {
                world
                    .serving()
                    .iter()
                    .all(|idx| world.clients.completed.contains(&(*idx, operation)))
            })?;
        }
        self.clients.awaited = None;
        let revision = self.oracle.model.revision;
        self.require("their watches have all events", |world| {
            let serving = world.serving();
            world.watchers.iter().all(|watcher| {
                let is_there = watcher.member_idx().is_some_and(|idx| serving.contains(&idx));
                !is_there || watcher.has_seen(revision, &world.oracle.model)
            })
        })
    }

    pub(crate) fn check_steady(&mut self) -> Checked {
        let timeout = self.plan.config.lessor.election_timeout;
        // Longer than the longest interruption that is allowed, whatever the timeout is.
        let time = STEADY_TIMEOUTS * timeout + SECOND;
        let longest = self.longest_interruption_unless(time, Self::awaits_third_leader)?;
        ensure!(
            longest <= self.interruption_max(),
            "a healthy member has served nothing for {} ms; members {:#?}",
            longest / MS,
            self.diagnostics()
        );
        Ok(())
    }

    fn interruption_max(&self) -> Time {
        INTERRUPTION_TIMEOUTS_MAX * self.plan.config.lessor.election_timeout + SECOND
    }

    /// Runs for `time`. Returns the longest time for which calls have waited at a healthy voter
    /// while it completed no write, or no linearizable read.
    pub(crate) fn longest_interruption(&mut self, time: Time) -> Checked<Time> {
        self.longest_interruption_unless(time, |_, _, _| false)
    }

    /// A wait counts from the end of its excuse. The measurement continues until every wait that
    /// was excused within `time` has ended, or is too long.
    fn longest_interruption_unless(
        &mut self,
        time: Time,
        is_excused: fn(&Self, usize, Time) -> bool,
    ) -> Checked<Time> {
        let (end, mut longest) = (self.time + time, 0);
        let (mut excused_at, mut awaits_recovery) = (BTreeMap::new(), false);
        self.clients.waiting_since.clear();
        // A read fails when the leader changes, and counts as waiting until one is retried.
        self.clients.awaited = Some(Operation::Read);
        while self.time < end || awaits_recovery {
            self.pass(10 * MS)?;
            let serving = self.serving();
            self.clients.waiting_since.retain(|(idx, _), _| serving.contains(idx));
            awaits_recovery = false;
            for (&(idx, _), &since) in &self.clients.waiting_since {
                if is_excused(self, idx, since) {
                    excused_at.insert((idx, since), self.time);
                }
                let excused = excused_at.get(&(idx, since));
                let wait = self.time - excused.unwrap_or(&since);
                longest = longest.max(wait);
                awaits_recovery |=
                    excused.is_some() && since < end && wait <= self.interruption_max();
            }
        }
        self.clients.awaited = None;
        Ok(longest)
    }

    /// A member that was cut off from two leaders gets a third one only after a backoff.
    /// [`Self::check_operations`] waits for that, unless the leader loses only some packets.
    fn awaits_third_leader(&self, idx: usize, waiting_since: Time) -> bool {
        let member = &self.members[idx];
        let fault = self.leader().and_then(|leader| self.members[leader].lasting);
        matches!(fault, Some(Lasting::SmallMtu | Lasting::PacketLoss(_)))
            && member.is_up()
            && self.time < self.latest_backoff_end(idx, waiting_since)
            // The member's report can end the excuse early, but never extend it.
            && member.report().has_bad_links
    }

    /// When a backoff for bad links that has begun by `begun` ends at the latest. Each backoff of a
    /// process needs another leader, and begins only after the previous one has ended.
    fn latest_backoff_end(&self, idx: usize, begun: Time) -> Time {
        let member = &self.members[idx];
        let begun = member.clock(begun.max(member.started_at));
        let mut uptime = begun.0 - member.clock(member.started_at).0;
        let first = BAD_LINKS_TIMEOUTS * self.plan.config.lessor.election_timeout;
        let mut backoff = 0;
        for _ in 1..member.tasks.leaders.len() {
            let Some(left) = uptime.checked_sub(backoff) else { break };
            (uptime, backoff) = (left, first.max(backoff * BAD_LINKS_FACTOR));
        }
        member.time_of(Now(begun.0 + backoff))
    }

    /// Compacts, and waits until the history and the WAL before it are gone. A member whose only
    /// fault is a slow disk must get there too.
    fn check_compaction(&mut self) -> Checked {
        let revision = self.oracle.model.revision;
        let compact = Command::Compact { revision, physical: false };
        let store = |world: &World, idx: usize| {
            let process = world.members[idx].process.as_ref();
            process.map(|it| {
                (it.machine.store().compacted(), it.machine.store().finished_compaction())
            })
        };
        self.require_call(compact, |world| {
            world.serving().iter().all(|idx| store(world, *idx).is_some_and(|it| it.0 >= revision))
        })?;
        let index = self.oracle.committed();
        self.require("the space is freed", |world| {
            let is_freed = |idx: &usize| {
                let checkpointed = world.members[*idx].process().machine.checkpointed().0;
                checkpointed >= index && store(world, *idx).unwrap().1 >= revision
            };
            world.serving().iter().all(is_freed)
        })?;
        self.require("a member with a slow disk checkpoints", |world| {
            world.members.iter().all(|member| {
                let is_slow =
                    matches!(member.lasting, Some(Lasting::SlowDisk(time)) if time < SECOND / 2);
                let Some(process) = member.process.as_ref().filter(|_| is_slow) else {
                    return true;
                };
                process.machine.applied().index.0 < index
                    || process.machine.checkpointed().0 >= index
            })
        })
    }

    /// Adds a learner, and removes a member with a fault unless that would leave two voters.
    fn check_membership(&mut self) -> Checked {
        if self.members.len() < MEMBERS_MAX {
            let new =
                revd_replica::Member { is_learner: true, ..member_record(self.members.len()) };
            let added = NodeId(new.id);
            self.require_call(Command::Membership(Membership::Add(new)), |world| {
                world.oracle.model.configuration.contains(added)
            })?;
        }
        let configuration = &self.oracle.model.configuration;
        let can_remove = |idx: &usize| {
            let is_learner = configuration.is_learner(id(*idx));
            let is_spare = configuration.is_voter(id(*idx)) && configuration.voters().len() > 3;
            is_learner || (is_spare && !self.is_healthy(*idx))
        };
        let Some(removed) = (0..self.members.len()).find(can_remove).map(id) else { return Ok(()) };
        self.require_call(Command::Membership(Membership::Remove(removed.0)), |world| {
            !world.oracle.model.configuration.contains(removed) && world.oracle.is_sealed()
        })
    }

    /// Has the operator send a command to healthy members until it has its effect.
    pub(crate) fn require_call(
        &mut self,
        command: Command,
        is_done: impl Fn(&World) -> bool,
    ) -> Checked {
        let deadline = self.time + STEP_DEADLINE;
        while !is_done(self) {
            ensure!(
                self.time < deadline,
                "a healthy majority does not complete {command:?}; members {:#?}",
                self.diagnostics()
            );
            let serving = self.serving();
            if !self.operator.is_busy && !serving.is_empty() {
                let idx = serving[self.rng.place(serving.len())];
                self.operator.is_busy = self.operator_call_at(idx, command.clone());
            }
            self.pass(50 * MS)?;
        }
        Ok(())
    }

    fn require(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Checked {
        self.require_within(what, STEP_DEADLINE, holds)
    }

    fn require_within(
        &mut self,
        what: &str,
        most: Time,
        holds: impl Fn(&World) -> bool,
    ) -> Checked {
        self.until(what, most, holds).map_err(|Violation(what)| {
            match what.strip_prefix("no progress: ") {
                Some(what) => Violation(format!("a healthy majority has {what}")),
                None => Violation(what),
            }
        })
    }
}
