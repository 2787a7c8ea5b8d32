//! An adaptive rate limiter for outgoing snapshots and backups.
//!
//! They compete with client writes for disk, CPU and network, and that contention shows up as
//! commit latency. The sender raises its rate in steps of 25% while the latency stays near its
//! initial value. It halves the rate when the latency has more than doubled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The minimum rate, with which a snapshot starts.
const BYTES_PER_SECOND_MIN: u64 = 48 << 20;

/// The maximum rate. It exceeds any member's disk bandwidth, and only keeps the arithmetic simple.
const BYTES_PER_SECOND_MAX: u64 = 4 << 30;

/// How often the rate is adjusted per second of sending.
const ADJUSTMENTS_PER_SECOND: u64 = 20;

/// Added to the latency threshold of twice the baseline, so that negligible increases are ignored.
const LATENCY_SLACK: Duration = Duration::from_millis(1);

/// Running totals of the time from an entry's arrival in the log to its commit.
#[derive(Debug, Default)]
pub(crate) struct CommitLatency {
    count: AtomicU64,
    nanos: AtomicU64,
}

impl CommitLatency {
    pub(crate) fn add(&self, took: Duration) {
        self.nanos.fetch_add(took.as_nanos() as u64, Relaxed);
        self.count.fetch_add(1, Relaxed);
    }

    fn total(&self) -> (u64, u64) {
        (self.count.load(Relaxed), self.nanos.load(Relaxed))
    }
}

/// The rate limiter for one transfer.
#[derive(Debug)]
pub(crate) struct Throttle {
    commit_latency: Arc<CommitLatency>,
    /// The latency totals at the last adjustment.
    before: (u64, u64),
    /// The first commit latency that was measured.
    baseline: Option<Duration>,
    /// The current rate in bytes per second.
    rate: u64,
    /// The bytes sent since the last adjustment.
    sent: u64,
    /// When the next chunk may be sent.
    due: Instant,
}

impl Throttle {
    pub(crate) fn new(commit_latency: Arc<CommitLatency>) -> Self {
        let (before, due) = (commit_latency.total(), Instant::now());
        Self { commit_latency, before, baseline: None, rate: BYTES_PER_SECOND_MIN, sent: 0, due }
    }

    pub(crate) fn starting_at(self, bytes_per_second: u64) -> Self {
        Self { rate: bytes_per_second, ..self }
    }

    /// Accounts for a chunk, and sleeps until the next one is due, or until `earliest`.
    pub(crate) async fn pace(&mut self, bytes: usize, earliest: Instant) {
        // Compensate for oversleeping, but do not send a burst after a slow chunk.
        let (time, now) = (self.time_for(bytes), Instant::now());
        self.due = (self.due + time).max(now);
        let end = self.due.max(earliest);
        // A timer would round even an expired deadline up to the next millisecond.
        if end > now {
            tokio::time::sleep_until(end.into()).await;
        }
    }

    /// Accounts for `bytes`, and returns how long sending them should take at the current rate.
    fn time_for(&mut self, bytes: usize) -> Duration {
        self.sent += bytes as u64;
        if self.sent >= self.rate / ADJUSTMENTS_PER_SECOND {
            self.sent = 0;
            self.adjust();
        }
        Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.rate)
    }

    fn adjust(&mut self) {
        let now = self.commit_latency.total();
        let (count, nanos) = (now.0 - self.before.0, now.1.saturating_sub(self.before.1));
        self.before = now;
        let took = nanos.checked_div(count).map(Duration::from_nanos);
        let slows_commits = took.is_some_and(|took| {
            let baseline = *self.baseline.get_or_insert(took);
            took > 2 * baseline + LATENCY_SLACK
        });
        let rate = if slows_commits { self.rate / 2 } else { self.rate + self.rate / 4 };
        self.rate = rate.clamp(BYTES_PER_SECOND_MIN, BYTES_PER_SECOND_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK_BYTES: usize = 256 << 10;

    /// Simulates 1 s of sending, with `took` mapping the rate to a commit latency. Returns the
    /// bytes sent.
    fn send_for_one_second(throttle: &mut Throttle, took: impl Fn(u64) -> Option<Duration>) -> u64 {
        let (mut time, mut bytes) = (Duration::ZERO, 0);
        while time < Duration::from_secs(1) {
            took(throttle.rate).into_iter().for_each(|took| throttle.commit_latency.add(took));
            time += throttle.time_for(CHUNK_BYTES);
            bytes += CHUNK_BYTES as u64;
        }
        bytes
    }

    #[test]
    fn the_rate_adapts_to_commit_latency() {
        let ms = Duration::from_millis;
        let mut throttle = Throttle::new(Arc::default());
        // No concurrent writes.
        send_for_one_second(&mut throttle, |_| None);
        assert!(send_for_one_second(&mut throttle, |_| None) > 1 << 30);
        // Writes are slow at any rate.
        let mut throttle = Throttle::new(Arc::default());
        throttle.commit_latency.add(ms(2));
        send_for_one_second(&mut throttle, |_| Some(ms(2)));
        send_for_one_second(&mut throttle, |_| Some(ms(50)));
        assert!(
            send_for_one_second(&mut throttle, |_| Some(ms(50)))
                <= BYTES_PER_SECOND_MIN + CHUNK_BYTES as u64
        );
        // Writes are slow above 200 MiB/s.
        let is_slow = |rate| Some(ms(if rate > 200 << 20 { 50 } else { 2 }));
        send_for_one_second(&mut throttle, is_slow);
        let sent = send_for_one_second(&mut throttle, is_slow) >> 20;
        assert!((100..250).contains(&sent), "{sent} MiB in a second");
    }
}
