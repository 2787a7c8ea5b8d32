//! The read check: a member makes a linearizable read of its own from time to time. It completes
//! only if the member reaches the leader, the leader reaches a quorum, and entries arrive and are
//! applied, so it is overdue whenever the member's clients are not served.
//! The member is then *cut off*, and also *stranded* if its other work is on time.

use revd_raft::{Index, RaftInput, ReadId, ReadReady};

use crate::consensus::Consensus;
use crate::time::Now;

/// The ids of [`crate::Reads`] start at 1, and those of [`crate::Leases`] at 2^62.
const FIRST_ID: u64 = 1 << 63;

/// While the member is catching up, only this fraction of the time counts as overdue.
const CATCHING_UP_DIVISOR: u64 = 4;

#[derive(Debug)]
pub(super) struct ReadCheck {
    last_id: u64,
    /// When the last check completed.
    passed: Option<Now>,
    /// When the running check started, or the next one is due.
    due: Now,
    running: Option<Running>,
    /// How long the last checks took, each capped at `duration_max`.
    durations: [u64; 4],
    duration_max: u64,
}

#[derive(Debug)]
struct Running {
    /// The response to any request from this one on serves the check.
    first_id: u64,
    retry_at: Now,
    index: Option<Index>,
    /// The applied index, and when the member last got closer to `index`.
    advanced: (Index, Now),
}

impl ReadCheck {
    pub(super) fn new(duration_max: u64, now: Now) -> Self {
        let durations = [duration_max; 4];
        Self { last_id: FIRST_ID, passed: None, due: now, running: None, durations, duration_max }
    }

    pub(super) fn read_known(&mut self, read: ReadReady) {
        if let Some(running) = self.running.as_mut().filter(|it| read.id.0 >= it.first_id) {
            running.index.get_or_insert(read.index);
        }
    }

    /// Repeats the request without delay, because the leader has changed.
    pub(super) fn retry(&mut self) {
        self.running.iter_mut().for_each(|running| running.retry_at = Now(0));
    }

    /// Reports that part of a large message has arrived.
    pub(super) fn receiving(&mut self, now: Now) {
        self.running.iter_mut().for_each(|running| running.advanced.1 = now);
    }

    /// Completes, starts or retries a check. Returns whether it has passed a request to Raft.
    pub(super) fn step(&mut self, consensus: &mut Consensus, interval: u64, now: Now) -> bool {
        let applied = consensus.status().applied;
        let is_done = |running: &mut Running| running.index.is_some_and(|index| index <= applied);
        if self.running.take_if(is_done).is_some() {
            self.durations.rotate_right(1);
            self.durations[0] = now.since(self.due).min(self.duration_max);
            (self.passed, self.due) = (Some(now), now.plus(interval));
        }
        if self.running.is_none() {
            self.due = self.due.min(self.passed.map_or(now, |passed| passed.plus(interval)));
            if now < self.due {
                return false;
            }
            self.due = now;
        }
        let (first_id, advanced) = (self.last_id + 1, (applied, now));
        let running =
            self.running.get_or_insert(Running { first_id, retry_at: now, index: None, advanced });
        if (running.index.is_some() || self.passed.is_none()) && applied > running.advanced.0 {
            running.advanced = (applied, now);
        }
        if running.index.is_some() || now < running.retry_at {
            return false;
        }
        running.retry_at = now.plus(interval);
        self.last_id += 1;
        consensus.handle(RaftInput::Read(ReadId(self.last_id))).is_ok()
    }

    /// Counts as a completed check, for a member that depends on no other.
    pub(super) fn skip(&mut self, now: Now) {
        (self.passed, self.due, self.running) = (Some(now), Now(u64::MAX), None);
        self.durations = [0; 4];
    }

    /// For how long the check has made no progress. That includes a check that a blocked event loop
    /// has not started. It is 0 until the first one has completed, because the member is starting.
    pub(super) fn overdue(&self, now: Now) -> u64 {
        let total = if self.passed.is_some() { now.since(self.due) } else { 0 };
        let idle = self.running.as_ref().map_or(total, |running| now.since(running.advanced.1));
        idle.clamp(total / CATCHING_UP_DIVISOR, total).saturating_sub(self.allowance())
    }

    /// For how long the current check has been due.
    pub(super) fn pending(&self, now: Now) -> u64 {
        now.since(self.due)
    }

    /// For how long the first check has made no progress. It is 0 once that check has completed.
    pub(super) fn idle_at_startup(&self, now: Now) -> u64 {
        let first = self.running.as_ref().filter(|_| self.passed.is_none());
        first.map_or(0, |running| now.since(running.advanced.1))
    }

    /// The delay that the distance between the members explains.
    pub(super) fn allowance(&self) -> u64 {
        2 * self.durations.into_iter().min().unwrap_or(0)
    }

    pub(super) fn passed(&self) -> Option<Now> {
        self.passed
    }
}
