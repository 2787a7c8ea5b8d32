//! The end of a run: there are no more faults, and the cluster must recover.

use revd_sim::{Checked, Time, Violation, ensure};

use crate::driver::Driver;
use crate::event::{Event, MS, SECOND};
use crate::member::Member;
use crate::watcher::Watcher;
use crate::world::{World, note};

/// The time in which a cluster without faults must answer every call and deliver every event.
const SETTLED: Time = 3 * SECOND;
const TOLD: Time = 5 * SECOND;

/// The time in which a healed cluster must serve calls at every member, and then come to rest: all
/// calls answered, all leases expired, all entries applied and all events delivered on every
/// member. This is many times what it normally takes.
const SERVES: Time = 60 * SECOND;
const RESTS: Time = 90 * SECOND;

impl World {
    /// Ends all faults, waits until every member serves calls and then until no events are left,
    /// and compares everything.
    pub(crate) fn heal(&mut self) -> Checked {
        note!(self, "everything is healed");
        self.healing = true;
        self.network.heal();
        // A late message could still depose a leader, and a slow disk could still hold one up.
        self.queue.hasten(self.time + 1, Event::may_be_held_up);
        for place in 0..self.members.len() {
            let member = &mut self.members[place];
            member.paused_until = 0;
            member.slow_until = 0;
            member.is_faulty = false;
            member.will_crash = false;
            member.disk.crash_at(u64::MAX);
            member.disk.heal();
            self.queue.push(self.time + 1, Event::Start(place));
            // A member that starts reads all its files again, and finds the damage.
            if self.members[place].is_rotten && self.members[place].is_up() {
                self.kill(place);
            }
        }
        let begun = self.time;
        // A transfer that is under way may still begin an election.
        self.pass(2 * self.plan.pace.lessor.election_timeout)?;
        self.clients.served.clear();
        self.until("every member serves", SERVES, World::is_served)?;
        self.totals.heal_milliseconds += (self.time - begun) / MS;
        self.serve()?;
        self.clients.quiet = true;
        self.until("everything is done", RESTS, World::is_at_rest)?;
        for place in 0..self.members.len() {
            if self.is_member(place) {
                self.compare_member(place)?;
                self.compare_hash(place)?;
            }
        }
        Ok(())
    }

    /// Checks that without faults every call is answered and every event delivered, even while
    /// members come and go. A client that gives up reports a violation.
    fn serve(&mut self) -> Checked {
        self.clients.settled = Some(self.time);
        self.queue.push(self.time + 1, Event::Operate);
        self.pass(SETTLED)?;
        let revision = self.oracle.model.revision;
        self.until("every watch has all events", TOLD, |world| world.is_told(revision))
            .map_err(|Violation(what)| Violation(format!("a watch is silent: {what}")))
    }

    /// Whether every watch has all events up to a revision, as far as its member has them. One that
    /// has joined late is still catching up.
    fn is_told(&self, revision: i64) -> bool {
        self.watchers.iter().all(|watcher| {
            let driver = watcher.place().and_then(|place| self.members[place].driver.as_ref());
            let there = driver.map_or(revision, |driver| driver.machine.view().revision().0);
            watcher.has_seen(revision.min(there), &self.oracle.model)
        })
    }

    fn until(&mut self, what: &str, most: Time, is_so: impl Fn(&World) -> bool) -> Checked {
        let begun = self.time;
        while self.time < begun + most {
            self.pass(50 * MS)?;
            if is_so(self) {
                return Ok(());
            }
        }
        ensure!(
            false,
            "no progress: waited in vain until {what}; calls {:?}, leases {:?}, alarms {:?}, \
             committed {}, watchers {:?}, members {:#?}",
            self.clients.calls,
            self.oracle.model.leases.keys(),
            self.oracle.model.alarms,
            self.oracle.committed(),
            self.watchers.iter().map(Watcher::standing).collect::<Vec<_>>(),
            self.standing()
        );
        Ok(())
    }

    /// What the running members know, for the report of a failure.
    pub(crate) fn standing(&self) -> Vec<String> {
        let running = self.members.iter().filter(|member| member.is_up());
        let standing = running.map(|member| {
            let Driver { consensus, machine, .. } = member.driver();
            let (stalled, applied) = (machine.is_stalled(), machine.applied());
            let peers: Vec<_> = consensus.peers().collect();
            format!("{:?} {applied} {stalled} {peers:?}", consensus.status())
        });
        standing.collect()
    }

    /// Whether the member in this place belongs to the cluster now.
    pub(crate) fn is_member(&self, place: usize) -> bool {
        self.oracle.model.configuration.contains(crate::member::id(place))
    }

    /// Whether every member has answered calls since the faults ended, no alarm stands, and no
    /// earlier change of members will take the leader away.
    fn is_served(&self) -> bool {
        let all = 0..self.members.len();
        self.oracle.model.alarms.is_empty()
            && self.oracle.model.source.is_none()
            && self.members.iter().all(Member::is_whole)
            && !self.operator.is_busy
            && self.leader().is_some_and(|leader| self.is_member(leader))
            && all
                .filter(|&place| self.is_member(place))
                .all(|place| self.clients.served.get(&place).is_some_and(|&served| served >= 3))
    }

    /// Whether no work is left anywhere.
    fn is_at_rest(&self) -> bool {
        let committed = self.oracle.committed();
        let has_applied = |place: usize| {
            let driver = self.members[place].driver.as_ref();
            driver.is_some_and(|driver| driver.machine.applied().index.0 == committed)
        };
        self.clients.calls.is_empty()
            && self.oracle.model.leases.is_empty()
            && !self.oracle.model.v2.is_expiring()
            && (0..self.members.len()).filter(|&place| self.is_member(place)).all(has_applied)
            && self.is_told(self.oracle.model.revision)
    }
}
