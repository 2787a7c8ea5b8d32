//! Measures interruptions: the time from a call until it, or a later call, succeeds.
//!
//! Unlike the gap between two successes, this also counts a cluster that responds steadily but
//! late. Unlike a call's latency, it does not depend on the timeout of a call that was lost.

use std::time::{Duration, Instant};

/// Measurements of etcd end after an interruption of this length, and reports show no longer one.
pub const CAP: Duration = Duration::from_secs(10);

/// Two default election timeouts. No test asserts this, because a busy machine adds delays.
pub const PROMISED_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub begun: Instant,
    /// `None` while the call is in flight, and if it has failed.
    pub succeeded: Option<Instant>,
}

/// The longest interruption between `from` and `now`. The calls are ordered by their start.
pub fn longest(calls: &[Call], from: Instant, now: Instant) -> Duration {
    let (mut next_success, mut longest) = (now, Duration::ZERO);
    for call in calls.iter().rev() {
        next_success = next_success.min(call.succeeded.unwrap_or(now));
        longest = longest.max(next_success.saturating_duration_since(call.begun.max(from)));
    }
    longest
}

#[test]
fn an_interruption_lasts_until_a_call_that_is_no_older_succeeds() {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let measure = |calls: &[(u64, Option<u64>)], from| {
        let call =
            |&(begun, end): &(_, Option<_>)| Call { begun: at(begun), succeeded: end.map(at) };
        longest(&Vec::from_iter(calls.iter().map(call)), at(from), at(1000)).as_millis()
    };
    assert_eq!(measure(&[(0, Some(5)), (100, None), (200, Some(900)), (300, Some(310))], 0), 210);
    assert_eq!(measure(&[(0, Some(400)), (100, Some(500)), (200, Some(600))], 0), 400);
    assert_eq!(measure(&[(0, Some(5)), (100, None), (200, None)], 0), 900);
    assert_eq!(measure(&[(0, Some(400)), (500, Some(505))], 350), 50);
}
