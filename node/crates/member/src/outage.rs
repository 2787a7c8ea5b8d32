//! Rate-limited warnings about a lasting failure, such as an unreachable peer.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a member may take to start or restart before its peers log a warning.
pub(crate) const START_GRACE: Duration = Duration::from_secs(15);

/// An ongoing failure: when it started, and when it was last logged.
#[derive(Debug)]
pub(crate) struct Outage {
    since: Instant,
    warned_at: Option<Instant>,
}

impl Outage {
    pub(crate) const fn new(since: Instant) -> Self {
        Self { since, warned_at: None }
    }

    /// Returns whether a warning is due: first after `grace`, and then once per `interval`.
    pub(crate) fn should_warn(
        &mut self,
        now: Instant,
        grace: Duration,
        interval: Duration,
    ) -> bool {
        let is_due = now >= self.warned_at.map_or(self.since + grace, |at| at + interval);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }

    pub(crate) const fn has_warned(&self) -> bool {
        self.warned_at.is_some()
    }

    /// Formats the duration of the failure, in whole seconds, as a log field.
    pub(crate) fn duration(&self, now: Instant) -> String {
        revd_net::fields::took(Duration::from_secs((now - self.since).as_secs()))
    }
}

/// Limits a warning that concerns the whole process to one per interval.
pub(crate) struct WarningLimit(Mutex<Option<Outage>>, Duration);

impl WarningLimit {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self(Mutex::new(None), interval)
    }

    pub(crate) fn should_warn(&self, now: Instant) -> bool {
        self.0.lock().get_or_insert(Outage::new(now)).should_warn(now, Duration::ZERO, self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_after_the_grace_period_and_repeat() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let mut outage = Outage::new(start);
        let should_warn =
            |at: &u64| outage.should_warn(start + seconds(*at), seconds(5), seconds(10));
        assert_eq!((0..30).filter(should_warn).collect::<Vec<_>>(), [5, 15, 25]);
        assert_eq!(outage.duration(start + Duration::from_millis(61_500)), "1m1s");
    }
}
