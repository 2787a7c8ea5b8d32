//! Decides when the next checkpoint is due.
//!
//! The WAL provides durability. A checkpoint only shortens the replay after a crash, and frees
//! memory and disk space, while each one rewrites inner pages and syncs the tree. So checkpoints
//! are paced by the amount of work to replay, and only loosely by time.

use std::time::Duration;

use crate::Now;

/// The bytes of the WAL to replay that make a checkpoint due. `Config::checkpoint_entries`
/// limits the number of entries.
const REPLAY_BYTES_MAX: usize = 16 << 20;

/// The bytes that the tree holds only in memory that make a checkpoint due.
const DIRTY_BYTES_MAX: u64 = 4 << 20;

/// From this size on, a checkpoint's fixed cost is small, so an idle member writes it.
const IDLE_DIRTY_BYTES: u64 = 256 << 10;

/// The limits on bytes cause at most one checkpoint per this interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A member that needs checkpoints more often than this has no CPU time to spare.
const SATURATED_INTERVAL: Duration = Duration::from_millis(400);

/// The longest time for which an applied entry is only in the WAL.
const AGE_MAX: Duration = Duration::from_secs(300);

/// A prompt checkpoint is due after the first of these times without an entry, and at the latest
/// after the second.
const PROMPT_IDLE: Duration = Duration::from_secs(1);
const PROMPT_AGE_MAX: Duration = Duration::from_secs(5);

/// The delay of a checkpoint that frees space, unless entries arrive meanwhile.
const RECLAIM_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct CheckpointSchedule {
    previous: Now,
    due: Option<Now>,
    /// Entries postpone the checkpoint no further than this.
    latest: Option<Now>,
    bytes: usize,
    is_prompt: bool,
    /// When the member counts as idle, unless another entry arrives.
    idle_at: Now,
}

impl CheckpointSchedule {
    /// Starts after a checkpoint at `previous`, with none due.
    pub(super) fn new(previous: Now) -> Self {
        Self {
            previous,
            due: None,
            latest: None,
            bytes: 0,
            is_prompt: false,
            idle_at: previous + PROMPT_IDLE,
        }
    }

    pub(super) fn is_saturated(&self, now: Now) -> bool {
        now < self.previous + SATURATED_INTERVAL
    }

    pub(super) fn due(&self) -> Option<Now> {
        self.due
    }

    pub(super) fn applied(&mut self, bytes: usize, now: Now) {
        // A WAL write takes at least one block.
        self.bytes += bytes.max(revd_disk::BLOCK);
        self.idle_at = now + PROMPT_IDLE;
        let latest = *self.latest.get_or_insert(now + AGE_MAX);
        self.due = Some(if self.is_prompt { latest.min(self.idle_at) } else { latest });
        if self.bytes >= REPLAY_BYTES_MAX {
            self.no_later_than(self.previous + INTERVAL_MIN);
        }
    }

    /// Makes the next checkpoint start within seconds, however little is written.
    pub(super) fn make_prompt(&mut self, now: Now) {
        self.is_prompt = true;
        self.no_later_than(now + PROMPT_AGE_MAX);
    }

    pub(super) fn set_dirty_bytes(&mut self, bytes: u64) {
        if bytes >= IDLE_DIRTY_BYTES {
            self.due = self.due.map(|due| due.min(self.idle_at));
        }
        if bytes >= DIRTY_BYTES_MAX {
            self.no_later_than(self.previous + INTERVAL_MIN);
        }
    }

    /// Records that a checkpoint would free space.
    pub(super) fn reclaim(&mut self, now: Now) {
        let soon = now + RECLAIM_DELAY;
        self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
    }

    pub(super) fn no_later_than(&mut self, at: Now) {
        for time in [&mut self.due, &mut self.latest] {
            *time = Some(time.map_or(at, |time| time.min(at)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_postpone_a_checkpoint_up_to_an_age_and_a_size() {
        let start = Now(0);
        let mut schedule = CheckpointSchedule::new(start);
        schedule.reclaim(start);
        assert_eq!(schedule.due(), Some(start + RECLAIM_DELAY));
        schedule.applied(1, start);
        assert_eq!(schedule.due(), Some(start + AGE_MAX));
        schedule.set_dirty_bytes(IDLE_DIRTY_BYTES);
        assert_eq!(schedule.due(), Some(start + PROMPT_IDLE));
        schedule.make_prompt(start);
        schedule.applied(1, start);
        assert_eq!(schedule.due(), Some(start + PROMPT_IDLE));
        let later = start + (PROMPT_AGE_MAX - RECLAIM_DELAY);
        schedule.applied(1, later);
        assert_eq!(schedule.due(), Some(start + PROMPT_AGE_MAX));
        schedule.applied(REPLAY_BYTES_MAX, later);
        assert_eq!(schedule.due(), Some(start + INTERVAL_MIN));
        let mut schedule = CheckpointSchedule::new(later);
        schedule.set_dirty_bytes(DIRTY_BYTES_MAX - 1);
        assert_eq!(schedule.due(), None);
        schedule.set_dirty_bytes(DIRTY_BYTES_MAX);
        assert_eq!(schedule.due(), Some(later + INTERVAL_MIN));
    }
}
