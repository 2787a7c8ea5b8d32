//! `--grpc-keepalive-min-time`: the keepalive enforcement policy of grpc-go, which clients know.

use std::time::Duration;

use tokio::time::Instant;

/// How many pings may come too early.
const STRIKES_MAX: u32 = 2;

/// The minimum time between pings on a connection without calls.
const IDLE_INTERVAL_MIN: Duration = Duration::from_secs(2 * 3600);

/// Counts the early pings of one client.
pub(super) struct PingPolicy {
    interval_min: Duration,
    last: Option<Instant>,
    strikes: u32,
}

impl PingPolicy {
    pub(super) const fn new(interval_min: Duration) -> Self {
        Self { interval_min, last: None, strikes: 0 }
    }

    /// Records a ping, and returns false if there were too many. Sending a response resets the
    /// count.
    pub(super) fn allows(&mut self, has_calls: bool, has_responded: bool) -> bool {
        let interval_min = if has_calls { self.interval_min } else { IDLE_INTERVAL_MIN };
        let last = self.last.replace(Instant::now());
        if has_responded {
            self.strikes = 0;
        } else if last.is_some_and(|last| last.elapsed() < interval_min) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES_MAX
    }
}
