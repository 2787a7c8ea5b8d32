//! Converts time into Raft ticks, without waking up for each of them.

use std::time::Duration;

use revd_raft::{NodeId, RaftInput};

use super::{Context, Effect, Event, Host};
use crate::Now;

#[derive(Debug)]
pub(super) struct Ticks {
    tick: Duration,
    started_at: Now,
    /// The time up to which ticks have been counted.
    counted: Now,
    /// The number of ticks after which the event loop must wake up.
    planned: u32,
    /// Until there is a leader, the first election timeout may be shortened once.
    pub(super) may_advance_election: bool,
}

impl Ticks {
    pub(super) fn new(tick: Duration, now: Now) -> Self {
        Self { tick, started_at: now, counted: now, planned: 1, may_advance_election: true }
    }

    pub(super) fn deadline(&self) -> Now {
        self.counted + self.tick * self.planned
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        assert!(self.counted <= cx.now && self.planned > 0);
        assert!(cx.role.leader.is_some() || self.planned == 1, "an election would be late");
    }

    /// Decides for how many ticks the event loop may sleep.
    pub(super) fn plan_sleep(&mut self, has_queued_writes: bool, cx: &Context<impl Host>) {
        // A pause of the process counts as this many ticks at most. The next heartbeat normally
        // arrives before they are over.
        let heartbeat = self.count(cx.config.options.heartbeat_interval);
        self.planned = match cx.role.leader.is_none() || has_queued_writes {
            true => 1,
            false => cx.consensus.ticks_until_due().min(heartbeat + heartbeat / 2).max(1),
        };
    }

    /// Passes the elapsed ticks to Raft. Returns whether there were any.
    pub(super) fn advance(&mut self, cx: &mut Context<impl Host>) -> bool {
        let (late, ticks) = (cx.now - self.deadline(), self.take(cx.now));
        if ticks == 0 || cx.is_sole_leader() {
            return false;
        }
        let expected = 2 * cx.config.options.heartbeat_interval;
        if cx.leads() && late > expected {
            cx.emit(Event::HeartbeatLate { expected, exceeded: late - expected });
        }
        if late >= self.tick {
            cx.shared.leases.lock().ticks_dropped();
        }
        (0..ticks).for_each(|_| cx.input(RaftInput::Tick));
        if self.may_advance_election && cx.config.options.initial_election_tick_advance {
            self.advance_first_election(cx);
        }
        cx.emit(Event::Ticked);
        cx.perform(Effect::ReviewPeers);
        true
    }

    /// Returns the number of ticks since the last call. Ticks after the deadline are dropped: a
    /// member that was suspended must not start an election because of that.
    fn take(&mut self, now: Now) -> u32 {
        let elapsed = self.count(now - self.counted);
        self.counted = self.counted + self.tick * elapsed;
        elapsed.min(self.planned)
    }

    fn count(&self, time: Duration) -> u32 {
        u32::try_from(time.as_millis() / self.tick.as_millis()).unwrap_or(u32::MAX)
    }

    /// Shortens the first election timeout once a quorum is connected.
    fn advance_first_election(&mut self, cx: &mut Context<impl Host>) {
        let waited = 2 * cx.config.options.heartbeat_interval + (cx.now - self.started_at);
        let ticks = self.count(cx.config.options.election_timeout.saturating_sub(waited));
        if ticks > 0 {
            let voters = cx.machine.configuration().voters();
            let is_connected = |id: &&NodeId| **id == cx.id || cx.host.is_connected(**id);
            if 2 * voters.iter().filter(is_connected).count() <= voters.len() {
                return;
            }
            cx.emit(Event::ElectionAdvanced(self.tick * ticks));
            (0..ticks).for_each(|_| cx.input(RaftInput::Tick));
        }
        self.may_advance_election = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planned_sleep_counts_and_a_pause_does_not() {
        let start = Now(0);
        let at = |ms| start + Duration::from_millis(ms);
        let mut ticks = Ticks::new(Duration::from_millis(10), start);
        ticks.planned = 10;
        assert_eq!([5, 35, 41, 5_000, 5_001].map(|ms| ticks.take(at(ms))), [0, 3, 1, 10, 0]);
        assert_eq!(ticks.deadline(), at(5_100));
    }
}
