//! Rate limiting for periodic requests to the source cluster of a live migration: the longer a
//! request took, the longer the pause before the next one.

use std::time::{Duration, Instant};

/// The minimum pause between two runs of a periodic task.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    /// The shortest pause.
    pub(super) interval: Duration,
    /// The pause is at least this multiple of the last run's duration, so the load on the source
    /// does not grow with its data.
    pub(super) factor: u32,
}

/// When a periodic task last finished, and how long it took.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throttle {
    ended: Option<Instant>,
    pub(super) took: Duration,
}

impl Throttle {
    /// Records a run that finishes now.
    pub(super) fn after(took: Duration) -> Self {
        Self { ended: Some(Instant::now()), took }
    }

    pub(super) fn is_due(&self, rate: Rate, now: Instant) -> bool {
        let pause = rate.interval.max(self.took * rate.factor);
        self.ended.is_none_or(|ended| now >= ended + pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_work_is_repeated_less_often() {
        let rate = Rate { interval: Duration::from_secs(30), factor: 1_000 };
        assert!(Throttle::default().is_due(rate, Instant::now()));
        for (took_ms, pause_s) in [(1, 30), (2_000, 2_000)] {
            let throttle = Throttle::after(Duration::from_millis(took_ms));
            let due = throttle.ended.unwrap() + Duration::from_secs(pause_s);
            assert!(throttle.is_due(rate, due));
            assert!(!throttle.is_due(rate, due - Duration::from_millis(1)));
        }
    }
}
