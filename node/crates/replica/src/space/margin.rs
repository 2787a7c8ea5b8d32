//! The disk space that a member of a cluster keeps free for the writes that its peers admit.
//!
//! It must apply those until the NOSPACE alarm is in the log. If a majority could not, the
//! deletions after them would wait too. So the margin is what the database has recently gained in
//! about that time. It is preallocated only if the free space seems too small for it, because the
//! WAL or a snapshot may need it.

use std::time::Duration;

use crate::time::Now;

/// The margin is the growth in the current window and in the one before.
const WINDOW: Duration = Duration::from_millis(500);

/// etcd needs this much for the next file of its WAL.
const BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Default)]
pub(crate) struct Margin {
    window_end: Option<Now>,
    /// The bytes in use at the start of the previous window, and of the current one.
    starts: [u64; 2],
    bytes: u64,
}

impl Margin {
    /// Records that puts have changed the bytes in use.
    pub(crate) fn record(&mut self, before: u64, after: u64, now: Now) {
        if self.window_end.is_none_or(|end| now >= end) {
            let is_adjacent = self.window_end.is_some_and(|end| now < end + WINDOW);
            self.starts = [if is_adjacent { self.starts[1] } else { before }, before];
            self.window_end = Some(now + WINDOW);
        }
        self.bytes = after.saturating_sub(self.starts[0].min(self.starts[1])).min(BYTES_MAX);
    }

    pub(crate) fn expire(&mut self, now: Now) {
        if self.window_end.is_some_and(|end| now >= end + WINDOW) {
            self.bytes = 0;
        }
    }

    /// Even on a tiny volume, most of the space is left to the data.
    pub(crate) fn bytes(&self, in_use: u64) -> u64 {
        self.bytes.min(in_use / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_is_the_recent_growth_within_its_limits() {
        let (mut margin, start) = (Margin::default(), Now(0));
        let mut after = |windows, before, after| {
            margin.record(before, after, start + WINDOW * windows);
            margin.bytes(after)
        };
        assert_eq!([after(0, 0, 100), after(1, 100, 110), after(2, 110, 115)], [50, 55, 15]);
        assert_eq!(
            [after(9, 115, 116), after(9, 80, 90), after(9, 90, 1 << 30)],
            [1, 0, BYTES_MAX]
        );
        for (windows, bytes) in [(10, BYTES_MAX), (11, 0)] {
            margin.expire(start + WINDOW * windows);
            assert_eq!(margin.bytes(u64::MAX), bytes);
        }
    }
}
