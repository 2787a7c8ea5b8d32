//! Timers that keep decisions from flapping.

use crate::time::Now;

const BACKOFF_FACTOR: u64 = 4;

/// Each new leader restarts all leases, so even hourly transfers would keep long ones alive.
const BACKOFF_MAX: u64 = 86_400_000_000_000;

/// A condition that counts only once it has held for some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sustained {
    since: Option<Now>,
}

impl Sustained {
    /// Returns whether the condition has held for `time`.
    pub(super) fn update(&mut self, holds: bool, time: u64, now: Now) -> bool {
        self.since = holds.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| now.since(since) >= time)
    }
}

/// An exponential backoff that starts over after a quiet period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    until: Now,
    duration: u64,
    attempts: u32,
}

impl Backoff {
    pub(super) fn start(&mut self, least: u64, now: Now) {
        self.attempts = self.attempts(now) + 1;
        let grown = if self.attempts > 1 { self.duration * BACKOFF_FACTOR } else { least };
        self.duration = grown.min(BACKOFF_MAX);
        self.until = now.plus(self.duration);
    }

    pub(super) fn is_active(&self, now: Now) -> bool {
        now < self.until
    }

    /// How often the backoff was started since the last quiet period.
    pub(super) fn attempts(&self, now: Now) -> u32 {
        let is_quiet = now.since(self.until) > self.duration * BACKOFF_FACTOR * BACKOFF_FACTOR;
        if is_quiet { 0 } else { self.attempts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interruption_restarts_a_sustained_condition() {
        let mut sustained = Sustained::default();
        let mut update = |holds, at| sustained.update(holds, 10, Now(at));
        let seen = [update(true, 0), update(true, 10), update(false, 11), update(true, 20)];
        assert_eq!(seen, [false, true, false, false]);
    }

    #[test]
    fn a_backoff_grows_to_its_limit_and_starts_over_after_a_quiet_period() {
        let mut backoff = Backoff::default();
        backoff.start(10, Now(100));
        assert!(backoff.is_active(Now(109)) && !backoff.is_active(Now(110)));
        backoff.start(10, Now(110));
        assert!(backoff.is_active(Now(149)) && !backoff.is_active(Now(150)));
        assert_eq!((backoff.attempts(Now(790)), backoff.attempts(Now(791))), (2, 0));
        backoff.start(10, Now(791));
        assert_eq!(backoff.until, Now(801));
        (0..100).for_each(|_| backoff.start(10, Now(791)));
        assert_eq!(backoff.duration, BACKOFF_MAX);
    }
}
