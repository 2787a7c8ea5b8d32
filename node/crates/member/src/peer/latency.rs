//! Round-trip time statistics for a peer, as reported by the v2 API.

use std::time::Duration;

/// A summary of all round-trip times to one peer, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Latency {
    /// The latest sample.
    pub current: f64,
    /// The smallest sample.
    pub minimum: f64,
    /// The largest sample.
    pub maximum: f64,
    /// The number of samples.
    pub count: u64,
    sum: f64,
    squares: f64,
}

impl Latency {
    pub(super) fn record(&mut self, took: Duration) {
        let took = took.as_secs_f64() * 1e3;
        self.minimum = if self.count == 0 { took } else { self.minimum.min(took) };
        self.maximum = self.maximum.max(took);
        self.current = took;
        self.count += 1;
        self.sum += took;
        self.squares += took * took;
    }

    /// Returns the mean, or 0 if there are no samples.
    #[must_use]
    pub fn average(&self) -> f64 {
        self.sum / self.count.max(1) as f64
    }

    /// Returns the standard deviation.
    #[must_use]
    pub fn deviation(&self) -> f64 {
        let variance = self.squares / self.count.max(1) as f64 - self.average().powi(2);
        variance.max(0.0).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summarized() {
        let mut latency = Latency::default();
        assert_eq!((latency.average(), latency.deviation()), (0.0, 0.0));
        for ms in [2, 4, 6, 4] {
            latency.record(Duration::from_millis(ms));
        }
        let Latency { current, minimum, maximum, count, .. } = latency;
        assert_eq!((current, minimum, maximum, count), (4.0, 2.0, 6.0, 4));
        assert_eq!((latency.average(), latency.deviation()), (4.0, 2.0_f64.sqrt()));
    }
}
