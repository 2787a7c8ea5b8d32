//! Keepalive settings, and a limit on how often a client may ping. The caller supplies the clock.

use std::ops::Sub;
use std::time::Duration;

/// The number of early pings that are tolerated.
const STRIKES_MAX: u32 = 2;

/// The minimum time between pings on a connection without open streams.
const IDLE_INTERVAL_MIN: Duration = Duration::from_secs(2 * 3600);

/// Keepalive settings, for detecting a peer that has disappeared without closing its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// How long a connection may be idle before the peer is pinged.
    pub interval: Duration,
    /// How long the peer has to respond before the connection is closed.
    pub timeout: Duration,
}

/// Counts the pings that a client sends too early. This is the keepalive enforcement policy of
/// grpc-go, which gRPC clients expect.
///
/// `Instant` is the caller's type for a point in time.
#[derive(Debug)]
pub struct PingPolicy<Instant> {
    interval_min: Duration,
    last_ping: Option<Instant>,
    strikes: u32,
}

impl<Instant: Copy + Sub<Output = Duration>> PingPolicy<Instant> {
    /// Requires `interval_min` between pings while streams are open, and 2 hours otherwise.
    #[must_use]
    pub const fn new(interval_min: Duration) -> Self {
        Self { interval_min, last_ping: None, strikes: 0 }
    }

    /// Records a ping. Returns false from the third early one; the server should then close the
    /// connection with `ENHANCE_YOUR_CALM`.
    ///
    /// `has_responded` resets the count. Pass the result of
    /// [`Connection::take_has_responded`](crate::Connection::take_has_responded).
    pub fn allows(&mut self, now: Instant, has_streams: bool, has_responded: bool) -> bool {
        let interval_min = if has_streams { self.interval_min } else { IDLE_INTERVAL_MIN };
        let last_ping = self.last_ping.replace(now);
        if has_responded {
            self.strikes = 0;
        } else if last_ping.is_some_and(|last| now - last < interval_min) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES_MAX
    }
}
