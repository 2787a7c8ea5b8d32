//! What happens to a connection because time passes: calls whose clients wait no longer, signs of
//! life, and clients that ask for too many of them.

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use tokio::time::Sleep;

use crate::http::serve::Keepalive;

/// After so many pings that came too early, one more ends the connection.
const STRIKES: u32 = 2;

/// How far pings have to be apart while there is no call.
const APART_WITHOUT_CALLS: Duration = Duration::from_secs(2 * 3600);

/// A time that never comes within the life of a connection.
const FAR: Duration = Duration::from_secs(365 * 86_400);

/// The clock of one connection.
#[derive(Debug)]
pub(super) struct Clock {
    keepalive: Option<Keepalive>,
    pings_apart: Option<Duration>,
    sleep: Pin<Box<Sleep>>,
    /// When the sleep ends.
    due: Instant,
    /// Whether the end of the sleep will wake the task.
    wakes: bool,
    /// The deadlines of calls, some of which may be over.
    deadlines: Vec<(Instant, u32)>,
    /// When the client last sent anything.
    heard: Instant,
    /// Since when an answer to a ping is due.
    pinged: Option<Instant>,
    /// When the connection ends, whatever is under way.
    end: Option<Instant>,
    /// When to check the streams that are being drained.
    drains: Option<Instant>,
    /// The client's pings that came too early, and when the last one came.
    strikes: u32,
    ping: Option<Instant>,
}

/// What is due.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// The client stops waiting for this call.
    Deadline(u32),
    /// Streams have been drained for a whole period.
    Drains,
    /// The client was silent for long, and is to be pinged.
    Ping,
    /// The client has not answered the ping, or takes too long over its last answers.
    Dead,
}

impl Clock {
    pub(super) fn new(keepalive: Option<Keepalive>, pings_apart: Option<Duration>) -> Self {
        let now = Instant::now();
        let due = now + keepalive.map_or(FAR, |keepalive| keepalive.interval.min(FAR));
        Self {
            keepalive,
            pings_apart,
            sleep: Box::pin(tokio::time::sleep_until(due.into())),
            due,
            wakes: false,
            deadlines: Vec::new(),
            heard: now,
            pinged: None,
            end: None,
            drains: None,
            strikes: 0,
            ping: None,
        }
    }

    /// Notes that the client has sent something.
    pub(super) fn hear(&mut self) {
        (self.heard, self.pinged) = (Instant::now(), None);
    }

    /// Notes the deadline of a call.
    pub(super) fn expect(&mut self, call: u32, at: Instant) {
        self.deadlines.push((at, call));
        self.wake_at(at);
    }

    /// Forgets the deadlines of calls that are over, once they are many beside the open ones.
    pub(super) fn tidy(&mut self, open: usize, is_open: impl Fn(u32) -> bool) {
        if self.deadlines.len() > 2 * open + 64 {
            self.deadlines.retain(|(_, call)| is_open(*call));
        }
    }

    /// The connection has so much time left, unless less was said before.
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

    /// The next thing that is due; `None` if there is none now. The task is woken for the next.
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
        if let Some((place, _)) = next.filter(|(_, (at, _))| *at <= now) {
            return Some(Due::Deadline(self.deadlines.swap_remove(place).1));
        }
        if self.end.is_some_and(|end| end <= now) {
            return Some(Due::Dead);
        }
        if self.drains.take_if(|at| *at <= now).is_some() {
            return Some(Due::Drains);
        }
        let silent = self.silent(now);
        if silent.is_none() {
            self.set(now, cx);
        }
        silent
    }

    /// What the client's silence leads to.
    fn silent(&mut self, now: Instant) -> Option<Due> {
        let Keepalive { interval, timeout } = self.keepalive?;
        match self.pinged {
            Some(since) => (now >= since + timeout).then_some(Due::Dead),
            None if now < self.heard + interval => None,
            None => {
                self.pinged = Some(now);
                Some(Due::Ping)
            }
        }
    }

    /// Sets the clock to what comes next.
    fn set(&mut self, now: Instant, cx: &mut Context<'_>) {
        let sign = self.keepalive.map_or(now + FAR, |Keepalive { interval, timeout }| {
            self.pinged.map_or(self.heard + interval.min(FAR), |since| since + timeout.min(FAR))
        });
        let deadlines = self.deadlines.iter().map(|(at, _)| *at);
        self.due = deadlines.chain(self.end).chain(self.drains).fold(sign, Instant::min);
        self.sleep.as_mut().reset(self.due.into());
        // Only a sleep that was looked at wakes the task.
        if self.sleep.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Judges a ping of the client by the rules of gRPC servers in Go, which clients know. Returns
    /// false if there were too many. They are forgiven once the server has `answered` something.
    pub(super) fn allows_ping(&mut self, has_calls: bool, answered: bool) -> bool {
        let Some(pings_apart) = self.pings_apart else { return true };
        let now = Instant::now();
        let last = self.ping.replace(now);
        if answered {
            self.strikes = 0;
            return true;
        }
        let apart = if has_calls { pings_apart } else { APART_WITHOUT_CALLS };
        if last.is_some_and(|last| now < last + apart) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn next(clock: &mut Clock) -> Due {
        poll_fn(|cx| clock.poll(cx).map_or(Poll::Pending, Poll::Ready)).await
    }

    #[tokio::test]
    async fn deadlines_come_in_their_order_and_then_silence_counts() {
        let short = Duration::from_millis(20);
        let mut clock =
            Clock::new(Some(Keepalive { interval: short, timeout: short }), Some(SECOND));
        let now = Instant::now();
        clock.expect(3, now + Duration::from_millis(2));
        clock.expect(1, now + Duration::from_millis(1));
        assert_eq!(next(&mut clock).await, Due::Deadline(1));
        assert_eq!(next(&mut clock).await, Due::Deadline(3));
        assert_eq!(next(&mut clock).await, Due::Ping);
        clock.hear();
        assert_eq!(next(&mut clock).await, Due::Ping);
        assert_eq!(next(&mut clock).await, Due::Dead);
        assert!(now.elapsed() >= 3 * short);
        let mut clock = Clock::new(None, Some(SECOND));
        clock.end_in(short);
        clock.end_in(SECOND);
        assert_eq!(next(&mut clock).await, Due::Dead);
        assert!(now.elapsed() < 10 * SECOND);
    }

    #[tokio::test]
    async fn deadlines_of_calls_that_are_over_are_forgotten() {
        let (mut clock, far) = (Clock::new(None, Some(SECOND)), Instant::now() + SECOND);
        for call in 0..1000 {
            clock.expect(call, far);
            clock.tidy(1, |open| open == call);
            assert!(clock.deadlines.len() < 100);
        }
    }

    #[tokio::test]
    async fn too_many_pings_are_not_allowed() {
        let mut clock = Clock::new(None, Some(SECOND));
        let allowed = (0..9).take_while(|_| clock.allows_ping(true, false)).count();
        assert_eq!(allowed, 3);
        assert!(clock.allows_ping(true, true), "an answer forgives them");
        let mut clock = Clock::new(None, Some(Duration::ZERO));
        assert!((0..9).all(|_| clock.allows_ping(true, false)));
        assert!((0..9).any(|_| !clock.allows_ping(false, false)));
    }
}
