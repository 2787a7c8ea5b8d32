//! Decides when a long transfer or compaction logs its progress.

use std::time::{Duration, Instant};

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the bytes that are done.
#[derive(Debug)]
pub(crate) struct Progress {
    bytes: u64,
    logged_at: Instant,
}

impl Progress {
    pub(crate) fn start() -> Self {
        Self { bytes: 0, logged_at: Instant::now() }
    }

    /// Returns the bytes so far, if it is time to log them.
    pub(crate) fn add(&mut self, bytes: usize, now: Instant) -> Option<u64> {
        self.bytes += bytes as u64;
        (now >= self.logged_at + LOG_INTERVAL).then(|| {
            self.logged_at = now;
            self.bytes
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_logged_once_per_interval() {
        let mut progress = Progress::start();
        let start = progress.logged_at;
        let logged = [9, 10, 19, 20].map(|at| progress.add(5, start + Duration::from_secs(at)));
        assert_eq!(logged, [None, Some(10), None, Some(20)]);
    }
}
