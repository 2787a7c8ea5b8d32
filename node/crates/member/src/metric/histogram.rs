//! A lock-free histogram with exponential buckets.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::{Buckets, Value};

/// A histogram of durations with `BOUNDS` bounded buckets and one overflow bucket. The first bound
/// is `FIRST` nanoseconds, and each further bound is twice the previous one. The defaults are
/// etcd's buckets for disk operations: 1 ms to 8 s.
///
/// Recording takes two atomic additions.
#[derive(Debug)]
pub struct Histogram<const FIRST: u64 = 1_000_000, const BOUNDS: usize = 14> {
    buckets: Box<[AtomicU64]>,
    sum: AtomicU64,
}

impl<const FIRST: u64, const BOUNDS: usize> Default for Histogram<FIRST, BOUNDS> {
    fn default() -> Self {
        let buckets = (0..=BOUNDS).map(|_| AtomicU64::new(0)).collect();
        Self { buckets, sum: AtomicU64::new(0) }
    }
}

impl<const FIRST: u64, const BOUNDS: usize> Histogram<FIRST, BOUNDS> {
    /// Records a duration.
    pub fn record(&self, took: Duration) {
        self.add(took.as_nanos() as u64, 1);
    }

    /// Records `amount` `times` times. `amount` has the same unit as `FIRST`, normally nanoseconds.
    pub(crate) fn add(&self, amount: u64, times: u64) {
        // The bucket index: how many times the first bound must be doubled to reach the amount.
        let doublings = u64::BITS - (amount.saturating_sub(1) / FIRST).leading_zeros();
        self.buckets[BOUNDS.min(doublings as usize)].fetch_add(times, Relaxed);
        self.sum.fetch_add(amount.wrapping_mul(times), Relaxed);
    }

    /// Returns whether anything was recorded.
    pub(crate) fn is_used(&self) -> bool {
        self.buckets.iter().any(|count| count.load(Relaxed) > 0)
    }

    /// Exports the histogram, with the bounds and the sum divided by `unit`.
    pub(crate) fn value(&self, unit: f64) -> Value {
        Value::Histogram(Buckets {
            bounds: (0..BOUNDS).map(|n| (FIRST << n) as f64 / unit).collect(),
            counts: self.buckets.iter().map(|count| count.load(Relaxed)).collect(),
            sum: self.sum.load(Relaxed) as f64 / unit,
        })
    }

    /// Exports the histogram in seconds, or returns `None` if it is empty.
    pub(crate) fn seconds(&self) -> Option<Value> {
        self.is_used().then(|| self.value(1e9))
    }
}

impl Histogram {
    /// Returns the count of each bucket, with the overflow bucket last, and the sum in seconds.
    pub fn read(&self) -> ([u64; 15], f64) {
        let counts = std::array::from_fn(|n| self.buckets[n].load(Relaxed));
        (counts, self.sum.load(Relaxed) as f64 / 1e9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_fall_into_their_buckets() {
        let histogram: Histogram = Histogram::default();
        for micros in [0, 1_000, 1_001, 2_000, 8_192_000, 8_192_001, 99_000_000] {
            histogram.record(Duration::from_micros(micros));
        }
        let (counts, sum) = histogram.read();
        assert_eq!((counts[0], counts[1], counts[13], counts[14]), (2, 2, 1, 2));
        assert!((sum - 115.388_002).abs() < 1e-9, "{sum}");
    }

    #[test]
    fn bucket_bounds_match_etcd_exactly() {
        let histogram = Histogram::<100_000, 20>::default();
        assert_eq!(histogram.seconds(), None);
        histogram.record(Duration::from_micros(300));
        let Some(Value::Histogram(buckets)) = histogram.seconds() else {
            panic!("the histogram is not empty")
        };
        let bounds: Vec<String> = buckets.bounds.iter().map(ToString::to_string).collect();
        assert_eq!((bounds[0].as_str(), bounds[11].as_str()), ("0.0001", "0.2048"));
        assert_eq!((bounds.len(), bounds[19].as_str()), (20, "52.4288"));
        assert_eq!((buckets.counts.len(), buckets.counts[2]), (21, 1));
    }
}
