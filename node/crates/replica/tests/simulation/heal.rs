//! The liveness check at the end of a run: faults stop, and the cluster must recover.

use revd_replica::event_loop::Context;
use revd_sim::{Checked, Time, Violation, ensure};

use crate::event::{Event, MS, SECOND};
use crate::lasting::Lasting;
use crate::member::Member;
use crate::plan::TICK;
use crate::watcher::Watcher;
use crate::world::{World, note};

/// How long the fault-free cluster must serve every call, and its deadline to deliver every event.
const SETTLED_DURATION: Time = 3 * SECOND;
const WATCH_DEADLINE: Time = 5 * SECOND;

/// The deadlines for a healed cluster to serve calls at every member, and then to become idle: all
/// calls completed, all leases expired, all entries applied and all events delivered. Both are many
/// times what it normally takes.
const SERVE_DEADLINE: Time = 60 * SECOND;
const IDLE_DEADLINE: Time = 90 * SECOND;

impl World {
    pub(crate) fn end_faults(&mut self) {
        note!(self, "all faults end");
        self.healing = true;
        self.network.heal();
        // The operator removes the quota, which needs a restart.
        let had_quota = self.plan.config.limits.quota.take().is_some();
        // A late message could still depose a leader, and a slow disk could still delay one.
        self.queue.hasten(self.time + 1, Event::may_be_held_up);
        for idx in 0..self.members.len() {
            let member = &mut self.members[idx];
            member.paused_until = 0;
            member.slow_until = 0;
            member.blocked_until = 0;
            member.lasting = None;
            member.is_faulty = false;
            member.will_crash = false;
            member.disk.crash_at(u64::MAX);
            member.repair_disk();
            self.queue.push(self.time + 1, Event::Start(idx));
            // A restarted member reads all its files again, and finds the corruption.
            if (had_quota || self.members[idx].is_corrupt) && self.members[idx].is_up() {
                self.kill(idx);
            }
        }
    }

    /// Ends all faults, waits until every member serves calls and then until no events are left,
    /// and compares everything.
    pub(crate) fn heal(&mut self) -> Checked {
        self.end_faults();
        let begun = self.time;
        // A leadership transfer in flight may still start an election.
        self.pass(2 * self.plan.config.lessor.election_timeout)?;
        self.clients.served.clear();
        let members = (0..self.members.len()).filter(|idx| self.is_member(*idx));
        let deadline = SERVE_DEADLINE.max(self.replay_time(members));
        self.until("every member serves", deadline, World::is_served)?;
        self.totals.heal_milliseconds += (self.time - begun) / MS;
        self.serve()?;
        self.clients.quiet = true;
        self.until("everything is done", IDLE_DEADLINE, World::is_idle)?;
        for idx in 0..self.members.len() {
            if self.is_member(idx) {
                self.compare_member(idx)?;
                self.compare_hash(idx)?;
            }
        }
        Ok(())
    }

    /// How long the plan lets the leader take to send these members the entries that they lack.
    /// That exceeds the fixed deadlines only with small appends or a throttled leader.
    pub(crate) fn replay_time(&self, members: impl Iterator<Item = usize>) -> Time {
        let applied = members.map(|idx| {
            self.members[idx].process.as_ref().map_or(0, |it| it.machine.applied().index.0)
        });
        let Some(applied) = applied.min() else { return 0 };
        let appends = self.oracle.appends_after(applied, self.plan.raft.max_append_bytes);
        let timeout = self.plan.config.lessor.election_timeout;
        let periods = self.members.iter().filter_map(|member| match member.lasting {
            // With longer pauses, a leader must give up leadership.
            Some(Lasting::Throttled(period)) if period < timeout / 4 => Some(period),
            _ => None,
        });
        // Clients keep writing, which may take up to half of the appends.
        2 * appends * self.plan.append_time(periods.fold(TICK, Time::max))
    }

    /// Checks that without faults every call gets a response and every event is delivered, even
    /// during membership changes. A timeout is a violation.
    fn serve(&mut self) -> Checked {
        self.clients.settled = Some(self.time);
        self.queue.push(self.time + 1, Event::Operate);
        self.pass(SETTLED_DURATION)?;
        let revision = self.oracle.model.revision;
        self.until("every watch has all events", WATCH_DEADLINE, |world| {
            world.are_watches_synced(revision)
        })
        .map_err(|Violation(what)| Violation(format!("a watch is silent: {what}")))
    }

    /// Whether every watch has all events up to a revision, as far as its member has them. One that
    /// has joined late is still catching up.
    fn are_watches_synced(&self, revision: i64) -> bool {
        self.watchers.iter().all(|watcher| {
            let process = watcher.member_idx().and_then(|idx| self.members[idx].process.as_ref());
            let there = process.map_or(revision, |process| process.machine.view().revision().0);
            watcher.has_seen(revision.min(there), &self.oracle.model)
        })
    }

    pub(crate) fn until(
        &mut self,
        what: &str,
        most: Time,
        holds: impl Fn(&World) -> bool,
    ) -> Checked {
        let begun = self.time;
        while self.time < begun + most {
            self.pass(50 * MS)?;
            if holds(self) {
                return Ok(());
            }
        }
        ensure!(
            false,
            "no progress: timed out waiting until {what}; calls {:?}, leases {:?}, alarms {:?}, \
             committed {}, watchers {:?}, members {:#?}",
            self.clients.calls,
            self.oracle.model.leases.keys(),
            self.oracle.model.alarms,
            self.oracle.committed(),
            self.watchers.iter().map(Watcher::diagnostics).collect::<Vec<_>>(),
            self.diagnostics()
        );
        Ok(())
    }

    /// The status of the running members, for a failure report.
    pub(crate) fn diagnostics(&self) -> Vec<String> {
        let running = self.members.iter().filter(|member| member.is_up());
        let standing = running.map(|member| {
            let Context { consensus, machine, host, .. } = &**member.process();
            let (stalled, applied) = (machine.is_stalled(), machine.applied());
            let peers: Vec<_> = consensus.peers().collect();
            let lasting = member.lasting;
            let health = host.monitor(|monitor, now| (monitor.fault(), monitor.report(now)));
            format!("{lasting:?} {:?} {applied} {stalled} {health:?} {peers:?}", consensus.status())
        });
        standing.collect()
    }

    /// Whether the member at this index currently belongs to the cluster.
    pub(crate) fn is_member(&self, idx: usize) -> bool {
        self.oracle.model.configuration.contains(crate::member::id(idx))
    }

    /// Whether every member has served calls since the faults ended, no alarm is active, and no
    /// earlier membership change will remove the leader.
    fn is_served(&self) -> bool {
        let all = 0..self.members.len();
        self.oracle.model.alarms.is_empty()
            && self.oracle.model.source.is_none()
            && self.members.iter().all(Member::has_all_data)
            && !self.operator.is_busy
            && self.leader().is_some_and(|leader| self.is_member(leader))
            && all
                .filter(|&idx| self.is_member(idx))
                .all(|idx| self.clients.served.get(&idx).is_some_and(|&served| served >= 3))
    }

    /// Whether no work is left anywhere.
    fn is_idle(&self) -> bool {
        let committed = self.oracle.committed();
        let has_applied = |idx: usize| {
            let process = self.members[idx].process.as_ref();
            process.is_some_and(|process| process.machine.applied().index.0 == committed)
        };
        self.clients.calls.is_empty()
            && self.oracle.model.leases.is_empty()
            && !self.oracle.model.v2.is_expiring()
            && (0..self.members.len()).filter(|&idx| self.is_member(idx)).all(has_applied)
            && self.are_watches_synced(self.oracle.model.revision)
    }
}
