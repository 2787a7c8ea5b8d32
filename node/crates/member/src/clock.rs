//! A member's monotonic clock, and the wall clock for the v2 API.

use std::time::{Duration, Instant, SystemTime};

use revd_replica::Now;
use revd_replica::v2::Moment;

const NANOS_PER_DAY: u64 = 86_400_000_000_000;

/// Converts between [`Instant`] and [`Now`], the time type of the sans-I/O `revd_replica`.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) const fn new(start: Instant) -> Self {
        Self { start }
    }

    pub(crate) fn now(self) -> Now {
        self.at(Instant::now())
    }

    pub(crate) fn at(self, now: Instant) -> Now {
        Now(now.duration_since(self.start).as_nanos() as u64)
    }

    pub(crate) fn instant(self, now: Now) -> Instant {
        // A lease can last for centuries. Cap the deadline at one day from now.
        self.start
            + Duration::from_nanos(
                now.0.min(self.start.elapsed().as_nanos() as u64 + NANOS_PER_DAY),
            )
    }
}

/// Returns the current wall-clock time.
#[must_use]
pub fn moment() -> Moment {
    // An unset clock may be earlier than the Unix epoch.
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Moment(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}
