//! How much free disk space the file keeps.
//! This *spare* space is kept for reuse, and returned when the disk is nearly full.

use std::time::Duration;

/// The file grows in steps of 1/32 of its used blocks, within these bounds (1 MiB and 8 MiB).
pub(super) const STEP_BLOCKS: (u64, u64) = (256, 2048);

/// The minimum reserve (4 MiB), unless the options set a lower limit.
const RESERVE_BLOCKS_MIN: u64 = 1024;

/// The interval at which Kubernetes compacts. The space that one compaction frees is written again
/// before the next.
const WINDOW: Duration = Duration::from_secs(300);

/// A tree that fills no leaf for this long keeps no spare space.
const IDLE_AFTER: Duration = Duration::from_secs(5);

pub(super) fn step(used: u64) -> u64 {
    (used / 32).clamp(STEP_BLOCKS.0, STEP_BLOCKS.1)
}

/// The free blocks that ordinary appends and puts may not use.
#[derive(Debug)]
pub(crate) struct ReserveSize {
    pub(super) max: u64,
    /// The blocks that the application wants in addition to the usual ones.
    pub(crate) wanted: u64,
}

impl ReserveSize {
    /// Always reserving the maximum would add 10% or more to a store of a few hundred MB.
    pub(super) fn usual(&self, used: u64) -> u64 {
        (used / 32).max(RESERVE_BLOCKS_MIN).min(self.max)
    }

    pub(super) fn whole(&self, used: u64) -> u64 {
        (self.usual(used) + self.wanted).min(self.max)
    }
}

/// The free blocks that keep their disk space because they will probably be written again soon.
#[derive(Debug, Default)]
pub(crate) struct Spare {
    pub(super) blocks: u64,
    /// The blocks that were claimed since the last update.
    pub(super) claimed: u64,
    /// Those of the window of `busy_at`, and of the one before.
    windows: [u64; 2],
    busy_at: Duration,
}

impl Spare {
    /// See [`Tree::keep_spare`](crate::Tree::keep_spare).
    pub(crate) fn update(&mut self, now: Duration, blocks_max: u64) -> Option<Duration> {
        let now = now.max(self.busy_at);
        if self.claimed > 0 {
            let window = |time: Duration| time.as_secs() / WINDOW.as_secs();
            for _ in (window(self.busy_at)..window(now)).take(2) {
                self.windows = [0, self.windows[0]];
            }
            self.windows[0] += std::mem::take(&mut self.claimed);
            self.busy_at = now;
        }
        let idle_at = self.busy_at.saturating_add(IDLE_AFTER);
        let recent = if now < idle_at { self.windows.iter().sum() } else { 0 };
        self.blocks = blocks_max.min(recent);
        (recent > 0).then_some(idle_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_space_follows_the_recent_writes() {
        let mut spare = Spare::default();
        let mut kept = |seconds, claimed| {
            spare.claimed = claimed;
            spare.update(Duration::from_secs(seconds), 1_000);
            spare.blocks
        };
        assert_eq!([kept(1, 700), kept(5, 0), kept(6, 0)], [700, 700, 0]);
        assert_eq!([kept(301, 400), kept(601, 1), kept(1_201, 1)], [1_000, 401, 1]);
    }

    #[test]
    fn a_tree_that_may_keep_nothing_is_still_busy() {
        let mut spare = Spare { claimed: 1, ..Spare::default() };
        assert_eq!(spare.update(Duration::ZERO, 0), Some(IDLE_AFTER));
        assert_eq!(spare.update(IDLE_AFTER, 0), None);
    }
}
