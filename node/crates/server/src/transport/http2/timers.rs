//! The timers of an HTTP/2 connection: call deadlines, keepalive pings, close and drain timeouts,
//! and the limit on client pings. They share one tokio timer.

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use revd_http2::{Keepalive, PingPolicy};
use tokio::time::Sleep;

/// A duration longer than any connection lives.
const FAR_FUTURE: Duration = Duration::from_secs(365 * 86_400);

/// The timers of one connection.
#[derive(Debug)]
pub(super) struct Timers {
    keepalive: Option<Keepalive>,
    ping_policy: Option<PingPolicy<Instant>>,
    sleep: Pin<Box<Sleep>>,
    /// The deadline of `sleep`.
    due: Instant,
    /// Whether `sleep` has been polled, so that it will wake the task.
    wakes: bool,
    /// Call deadlines with their stream IDs. Some of the calls may have finished.
    deadlines: Vec<(Instant, u32)>,
    /// When the client last sent anything.
    last_received: Instant,
    /// When the unacknowledged keepalive ping was sent.
    ping_sent_at: Option<Instant>,
    /// When the connection is dropped, regardless of unsent output.
    end: Option<Instant>,
    /// When to check the streams that are being drained.
    drains: Option<Instant>,
}

/// A timer that has expired.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// The deadline of this call has passed.
    Deadline(u32),
    /// Streams have been drained for a whole period.
    Drains,
    /// The connection has been idle for the keepalive interval: send a ping.
    Ping,
    /// The keepalive ping or the final flush has timed out: drop the connection.
    Dead,
}

impl Timers {
    pub(super) fn new(keepalive: Option<Keepalive>, ping_interval_min: Option<Duration>) -> Self {
        let now = Instant::now();
        let due =
            now + keepalive.map_or(FAR_FUTURE, |keepalive| keepalive.interval.min(FAR_FUTURE));
        Self {
            keepalive,
            ping_policy: ping_interval_min.map(PingPolicy::new),
            sleep: Box::pin(tokio::time::sleep_until(due.into())),
            due,
            wakes: false,
            deadlines: Vec::new(),
            last_received: now,
            ping_sent_at: None,
            end: None,
            drains: None,
        }
    }

    /// Records that the client has sent something.
    pub(super) fn record_activity(&mut self) {
        (self.last_received, self.ping_sent_at) = (Instant::now(), None);
    }

    /// Schedules [`Due::Deadline`] for a call.
    pub(super) fn add_deadline(&mut self, call: u32, at: Instant) {
        self.deadlines.push((at, call));
        self.wake_at(at);
    }

    /// Removes the deadlines of finished calls, once they clearly outnumber the `open` calls.
    pub(super) fn prune_deadlines(&mut self, open: usize, is_open: impl Fn(u32) -> bool) {
        if self.deadlines.len() > 2 * open + 64 {
            self.deadlines.retain(|(_, call)| is_open(*call));
        }
    }

    /// Schedules [`Due::Dead`]. Only the first call has an effect.
    pub(super) fn end_in(&mut self, time: Duration) {
        let at = *self.end.get_or_insert_with(|| Instant::now() + time);
        self.wake_at(at);
    }

    /// Schedules [`Due::Drains`]. Returns false if it is scheduled already.
    pub(super) fn expire_drains_in(&mut self, time: Duration) -> bool {
        if self.drains.is_some() {
            return false;
        }
        let at = *self.drains.insert(Instant::now() + time);
        self.wake_at(at);
        true
    }

    fn wake_at(&mut self, at: Instant) {
        if at < self.due {
            (self.due, self.wakes) = (at, false);
            self.sleep.as_mut().reset(at.into());
        }
    }

    /// Returns the next expired timer. If there is none, the task is woken when one expires.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Due> {
        if self.wakes && !self.sleep.is_elapsed() {
            return None;
        }
        self.wakes = true;
        if self.sleep.as_mut().poll(cx).is_pending() {
            return None;
        }
        let now = Instant::now();
        let next = self.deadlines.iter().enumerate().min_by_key(|(_, (at, _))| *at);
        if let Some((index, _)) = next.filter(|(_, (at, _))| *at <= now) {
            return Some(Due::Deadline(self.deadlines.swap_remove(index).1));
        }
        if self.end.is_some_and(|end| end <= now) {
            return Some(Due::Dead);
        }
        if self.drains.take_if(|at| *at <= now).is_some() {
            return Some(Due::Drains);
        }
        let keepalive_action = self.keepalive_action(now);
        if keepalive_action.is_none() {
            self.set(now, cx);
        }
        keepalive_action
    }

    /// The keepalive timer that has expired, if any.
    fn keepalive_action(&mut self, now: Instant) -> Option<Due> {
        let Keepalive { interval, timeout } = self.keepalive?;
        match self.ping_sent_at {
            Some(since) => (now >= since + timeout).then_some(Due::Dead),
            None if now < self.last_received + interval => None,
            None => {
                self.ping_sent_at = Some(now);
                Some(Due::Ping)
            }
        }
    }

    /// Resets `sleep` to the earliest timer.
    fn set(&mut self, now: Instant, cx: &mut Context<'_>) {
        let keepalive_due =
            self.keepalive.map_or(now + FAR_FUTURE, |Keepalive { interval, timeout }| {
                self.ping_sent_at.map_or(self.last_received + interval.min(FAR_FUTURE), |since| {
                    since + timeout.min(FAR_FUTURE)
                })
            });
        let deadlines = self.deadlines.iter().map(|(at, _)| *at);
        self.due = deadlines.chain(self.end).chain(self.drains).fold(keepalive_due, Instant::min);
        self.sleep.as_mut().reset(self.due.into());
        // A `Sleep` wakes the task only after it has been polled.
        if self.sleep.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Applies grpc-go's keepalive enforcement policy to a client ping. Returns false after too
    /// many early pings. `has_responded` resets the count.
    pub(super) fn allows_ping(&mut self, has_calls: bool, has_responded: bool) -> bool {
        let Some(policy) = &mut self.ping_policy else { return true };
        policy.allows(Instant::now(), has_calls, has_responded)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn next(timers: &mut Timers) -> Due {
        poll_fn(|cx| timers.poll(cx).map_or(Poll::Pending, Poll::Ready)).await
    }

    #[tokio::test]
    async fn deadlines_fire_in_order_and_then_keepalive_times_out() {
        let short = Duration::from_millis(20);
        let mut timers =
            Timers::new(Some(Keepalive { interval: short, timeout: short }), Some(SECOND));
        let now = Instant::now();
        timers.add_deadline(3, now + Duration::from_millis(2));
        timers.add_deadline(1, now + Duration::from_millis(1));
        assert_eq!(next(&mut timers).await, Due::Deadline(1));
        assert_eq!(next(&mut timers).await, Due::Deadline(3));
        assert_eq!(next(&mut timers).await, Due::Ping);
        timers.record_activity();
        assert_eq!(next(&mut timers).await, Due::Ping);
        assert_eq!(next(&mut timers).await, Due::Dead);
        assert!(now.elapsed() >= 3 * short);
        let mut timers = Timers::new(None, Some(SECOND));
        timers.end_in(short);
        timers.end_in(SECOND);
        assert_eq!(next(&mut timers).await, Due::Dead);
        assert!(now.elapsed() < 10 * SECOND);
    }

    #[tokio::test]
    async fn deadlines_of_finished_calls_are_pruned() {
        let (mut timers, far) = (Timers::new(None, Some(SECOND)), Instant::now() + SECOND);
        for call in 0..1000 {
            timers.add_deadline(call, far);
            timers.prune_deadlines(1, |open| open == call);
            assert!(timers.deadlines.len() < 100);
        }
    }

    #[tokio::test]
    async fn too_many_pings_are_not_allowed() {
        let mut timers = Timers::new(None, Some(SECOND));
        let allowed = (0..9).take_while(|_| timers.allows_ping(true, false)).count();
        assert_eq!(allowed, 3);
        assert!(timers.allows_ping(true, true), "a response resets the count");
        let mut timers = Timers::new(None, Some(Duration::ZERO));
        assert!((0..9).all(|_| timers.allows_ping(true, false)));
        assert!((0..9).any(|_| !timers.allows_ping(false, false)));
    }
}
