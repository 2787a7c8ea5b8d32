//! Ends the leases that are not renewed, although each new leader restarts their countdowns.
//!
//! A leader *marks* the leases that were not renewed in its term, with a lease checkpoint. The
//! next renewal of such a lease clears the mark through the log. So while a mark stays, every
//! member knows that the lease is not renewed, and counts down on its own clock. Only the time in
//! which there is a leader counts, and a mark allows for twice the TTL, so a client that is
//! delayed by the failures themselves keeps its lease.
//!
//! The first *pass* over the leases comes after half the length of the previous term. In a stable
//! cluster every lease has been renewed or has expired by then, and nothing is written. Further
//! passes double the time, and record what is left for the members that restart.

use crate::time::Now;

/// A marked lease ends after this many TTLs.
pub(super) const MARK_TTLS: u64 = 2;

/// The time to the first pass, if this process has seen no earlier term, in nanoseconds.
const FIRST_PASS_DEFAULT: u64 = 1_000_000_000;

/// The shortest time before a step of a pass, which proposes at most one entry.
const STEP_INTERVAL: u64 = 50_000_000;

/// A clock that runs while this member knows a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LedTime {
    earlier: u64,
    since: Option<Now>,
    previous_term: Option<u64>,
}

impl LedTime {
    pub(super) fn at(&self, now: Now) -> u64 {
        self.earlier + self.since.map_or(0, |since| now.since(since))
    }

    pub(super) fn role_changed(&mut self, has_leader: bool, now: Now) {
        self.earlier = self.at(now);
        self.previous_term = self.since.map(|since| now.since(since)).or(self.previous_term);
        self.since = has_leader.then_some(now);
    }
}

/// The schedule of a leader's passes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passes {
    pub(super) term_start: Now,
    /// When the next step is due, and its first lease.
    pub(super) due: Now,
    pub(super) from: i64,
    /// Whether this pass has found a lease that was not renewed in this term.
    has_found: bool,
}

impl Passes {
    pub(super) fn new(led: &LedTime, now: Now) -> Self {
        let delay = led.previous_term.map_or(FIRST_PASS_DEFAULT, |length| length / 2);
        let due = now.plus(delay.max(STEP_INTERVAL));
        Self { term_start: now, due, from: i64::MIN, has_found: false }
    }

    /// The schedule after a step that has stopped at the lease `next`, or has ended its pass.
    pub(super) fn after_step(self, next: Option<i64>, has_found: bool, now: Now) -> Option<Self> {
        let has_found = self.has_found || has_found;
        let (from, delay) = match next {
            Some(next) => (next, STEP_INTERVAL),
            None if has_found => (i64::MIN, now.since(self.term_start)),
            None => return None,
        };
        Some(Self { due: now.plus(delay), from, has_found: has_found && next.is_some(), ..self })
    }

    pub(super) fn postpone(&mut self, now: Now) {
        if self.due <= now {
            self.due = now.plus(FIRST_PASS_DEFAULT);
        }
    }
}
