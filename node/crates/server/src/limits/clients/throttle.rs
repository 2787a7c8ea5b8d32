//! Limits a rate by delay: a token bucket that may go into debt, with a queue in front of it.
//!
//! The cost of a read is known only afterwards. So a call starts whenever there is no debt, and the
//! following calls wait until what it has cost is paid.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// How soon a waiting call notices another rate.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The resolution of timers.
const SPACING_MIN: Duration = Duration::from_millis(1);

/// A bucket that holds at most one second's worth of its rate.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Units per second; 0 for no limit.
    rate: AtomicU64,
    bucket: Mutex<Bucket>,
    /// Its holder is the first call in the queue. tokio grants it in the order of arrival.
    first: tokio::sync::Mutex<()>,
    waiting: AtomicUsize,
}

#[derive(Debug)]
struct Bucket {
    balance: f64,
    refilled: Instant,
    /// What a call has recently cost afterwards. The queue releases calls that far apart, or all
    /// of them would start before the first one is charged.
    recent_cost: f64,
    next_release: Instant,
}

impl Default for Bucket {
    fn default() -> Self {
        let now = Instant::now();
        Self { balance: 0.0, refilled: now, recent_cost: 0.0, next_release: now }
    }
}

/// How long `units` take, up to [`RECHECK_INTERVAL`].
fn time_for(units: f64, rate: f64) -> Duration {
    Duration::from_secs_f64((units / rate).min(RECHECK_INTERVAL.as_secs_f64()))
}

impl Throttle {
    /// A new rate cancels all debt.
    pub(crate) fn set_rate(&self, rate: u64) {
        if self.rate.load(Relaxed) != rate {
            *self.bucket.lock() = Bucket { balance: rate as f64, ..Bucket::default() };
            self.rate.store(rate, Relaxed);
        }
    }

    /// Runs `use_it` with the refilled bucket and the rate, unless there is no limit.
    fn with<T>(&self, use_it: impl FnOnce(&mut Bucket, f64) -> T) -> Option<T> {
        let rate = Some(self.rate.load(Relaxed)).filter(|rate| *rate > 0)? as f64;
        let bucket = &mut *self.bucket.lock();
        let before = std::mem::replace(&mut bucket.refilled, Instant::now());
        bucket.balance = rate.min(bucket.balance + rate * (bucket.refilled - before).as_secs_f64());
        Some(use_it(bucket, rate))
    }

    /// Charges what a call has cost since it started.
    pub(super) fn charge(&self, units: u64) {
        self.with(|bucket, _| {
            bucket.balance -= units as f64;
            bucket.recent_cost = bucket.recent_cost.max(units as f64);
        });
    }

    /// Charges a call that starts now, unless it has to wait.
    pub(crate) fn try_take(&self, units: u64) -> bool {
        let take = |bucket: &mut Bucket, _| {
            let may_start = bucket.balance >= 0.0 && self.waiting.load(Relaxed) == 0;
            bucket.balance -= if may_start { units as f64 } else { 0.0 };
            may_start
        };
        self.with(take).unwrap_or(true)
    }

    /// Charges a call that starts although it had to wait. That leaves a second's debt at most.
    pub(crate) fn take_anyway(&self, units: u64) {
        self.with(|bucket, rate| bucket.balance = (bucket.balance - units as f64).max(-rate));
    }

    /// Cancels all but a second's debt.
    pub(crate) fn limit_debt(&self) {
        self.take_anyway(0);
    }

    /// Waits for the call's turn, and charges it. `rate` returns the current limit.
    pub(crate) async fn take(&self, units: u64, rate: impl Fn() -> u64) {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Relaxed);
            }
        }
        self.waiting.fetch_add(1, Relaxed);
        let _waiting = Waiting(&self.waiting);
        let _first = self.first.lock().await;
        loop {
            self.set_rate(rate());
            match self.with(|bucket, rate| bucket.release(units as f64, rate)).flatten() {
                Some(delay) => sleep(delay).await,
                None => return,
            }
        }
    }
}

impl Bucket {
    /// Charges the first call of the queue, or returns how long it must still wait.
    fn release(&mut self, units: f64, rate: f64) -> Option<Duration> {
        let spacing = self.next_release.saturating_duration_since(self.refilled);
        if self.balance < 0.0 || spacing >= SPACING_MIN {
            return Some(time_for(-self.balance.min(0.0), rate).max(spacing).max(SPACING_MIN));
        }
        self.balance -= units;
        self.next_release = self.refilled + time_for(self.recent_cost, rate);
        self.recent_cost /= 2.0;
        None
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    const RATE: u64 = 1_000;

    /// Makes a call that takes 5 ms and then costs `units`. Returns when it has started.
    async fn call(throttle: &Throttle, units: u64) -> Instant {
        throttle.set_rate(RATE);
        if !throttle.try_take(1) {
            throttle.take(1, || RATE).await;
        }
        let started = Instant::now();
        sleep(Duration::from_millis(5)).await;
        throttle.charge(units);
        started
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_start_in_order_and_at_the_rate() {
        let (throttle, began) = (Throttle::default(), Instant::now());
        call(&throttle, 2 * RATE).await;
        let starts = join_all((0..10).map(|_| call(&throttle, RATE / 2 - 1))).await;
        for (number, start) in starts.into_iter().enumerate() {
            let late = (start - began).as_secs_f64() - 1.0 - number as f64 / 2.0;
            assert!((0.0..0.05).contains(&late), "call {number} is {late} s late");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_removed_limit_releases_the_queue_and_a_cancelled_call_costs_nothing() {
        let (throttle, began) = (Throttle::default(), Instant::now());
        call(&throttle, 3 * RATE).await;
        let cancelled = throttle.take(1_000 * RATE, || RATE);
        tokio::time::timeout(Duration::from_secs(1), cancelled).await.unwrap_err();
        assert_eq!((call(&throttle, 1_000 * RATE).await - began).as_secs(), 2);
        throttle.take(1, || if began.elapsed().as_secs() < 5 { RATE } else { 0 }).await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }
}
