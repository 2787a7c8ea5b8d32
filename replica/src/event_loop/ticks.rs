//! Converts time into Raft ticks, without waking up for each of them.

use std::time::{Duration, Instant};

/// The duration of one Raft tick.
pub(super) const TICK: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Ticks {
    /// The time up to which ticks have been counted.
    counted: Instant,
    /// The number of ticks after which the event loop must wake up.
    planned: u32,
}

impl Ticks {
    pub(super) fn new(now: Instant) -> Self {
        Self { counted: now, planned: 1 }
    }

    pub(super) fn plan(&mut self, ticks: u32) {
        self.planned = ticks;
    }

    pub(super) fn deadline(&self) -> Instant {
        self.counted + TICK * self.planned
    }

    /// Returns the number of ticks since the last call. Ticks after the deadline are dropped: a
    /// member that was suspended must not start an election because of that.
    pub(super) fn take(&mut self, now: Instant) -> u32 {
        let elapsed = now.saturating_duration_since(self.counted).as_millis() / TICK.as_millis();
        let elapsed = u32::try_from(elapsed).unwrap_or(u32::MAX);
        self.counted += TICK * elapsed;
        elapsed.min(self.planned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planned_sleep_counts_and_a_pause_does_not() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut ticks = Ticks::new(start);
        ticks.plan(10);
        assert_eq!([5, 35, 41, 5_000, 5_001].map(|ms| ticks.take(at(ms))), [0, 3, 1, 10, 0]);
        assert_eq!(ticks.deadline(), at(5_100));
    }
}
