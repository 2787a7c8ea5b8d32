//! The slow disk detector of earlier releases, which [`crate::health`] replaces. It decides when a
//! leader should transfer leadership, from the time and the progress of the log.
//!
//! A leader's own disk does not delay writes while a quorum of other members is faster, since
//! entries commit without the leader's copy. But entries stay in memory until they are durable
//! locally, and a disk that takes seconds per write slows down the rest of the process, too. The
//! metric is therefore not write latency, but the delay between an entry's commit and its becoming
//! durable locally:
//!
//! * If all disks are slow, or this one is needed for a quorum, commits are slow as well. No other
//!   member could do better, so the leader stays.
//! * Leadership goes to a follower that has already stored the committed entries, so that
//!   follower's disk was faster. If that disk also becomes slow, the new leader transfers
//!   leadership only if another quorum is faster still. Leadership therefore does not flap, and no
//!   member transfers leadership twice within the cooldown period [`Options::rest`].
//!
//! The detector samples one entry at a time: it picks the last entry in the log, and follows it
//! until it is durable locally. The delays of consecutive late entries are added up, and leadership
//! is transferred when the sum reaches [`Options::patience`]. An entry that is not late resets the
//! sum.

use revd_raft::{Index, NodeId, Role, Status};

use crate::time::Now;

const SECOND: u64 = 1_000_000_000;

/// Thresholds for slow disk detection, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// An entry is late if it becomes durable locally at least this long after its commit, and this
    /// delay is also at least twice its commit latency.
    pub late: u64,
    /// The leader transfers leadership once consecutive late entries add up to this delay.
    pub patience: u64,
    /// The cooldown between two transfers.
    pub rest: u64,
}

impl Default for Options {
    /// `late` is 500 ms, `patience` 10 s, and `rest` 60 s.
    fn default() -> Self {
        Self { late: SECOND / 2, patience: 10 * SECOND, rest: 60 * SECOND }
    }
}

/// A decision to transfer leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slow {
    /// The transfer target.
    pub to: NodeId,
    /// The accumulated delay of late entries, in nanoseconds.
    pub waited: u64,
    /// The number of entries that are committed but not yet durable locally.
    pub entries: u64,
}

/// An entry that is not yet durable locally.
#[derive(Clone, Copy, Debug)]
struct TrackedEntry {
    index: Index,
    since: Now,
    committed: Option<Now>,
}

/// Tracks how far the leader's disk lags behind the commit index.
#[deprecated(note = "use `health::Monitor`")]
#[derive(Clone, Debug)]
pub struct SlowDisk {
    options: Options,
    tracked: Option<TrackedEntry>,
    /// The accumulated delay of late entries since the last fast one.
    waited: u64,
    /// The last log index when the previous tracked entry became durable.
    seen: Index,
    /// No transfer is recommended before this time.
    cooldown_until: Now,
}

impl SlowDisk {
    /// Creates a detector without any observations.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self { options, tracked: None, waited: 0, seen: Index(0), cooldown_until: Now(0) }
    }

    /// Samples Raft's progress. Call this several times per [`Options::late`]. Returns `Some` if
    /// leadership should be transferred to `successor`, and never without a successor.
    pub fn look(&mut self, now: Now, status: &Status, successor: Option<NodeId>) -> Option<Slow> {
        if status.role != Role::Leader {
            self.tracked = None;
            self.waited = 0;
            return None;
        }
        let mut late = self.late(now, status);
        if self.tracked.is_some_and(|tracked| status.persisted >= tracked.index) {
            self.tracked = None;
            self.waited = if late == 0 { 0 } else { self.waited + late };
            (self.seen, late) = (status.last.index, 0);
        }
        if self.tracked.is_some() {
            // Only one entry is tracked at a time.
        } else if status.persisted >= status.last.index {
            if status.last.index > self.seen {
                // The new entries became durable between two checks, so the disk is fast.
                self.waited = 0;
            }
        } else {
            let committed = (status.commit >= status.last.index).then_some(now);
            self.tracked = Some(TrackedEntry { index: status.last.index, since: now, committed });
        }
        let waited = self.waited + late;
        if waited < self.options.patience || now < self.cooldown_until {
            return None;
        }
        let to = successor?;
        self.cooldown_until = Now(now.0 + self.options.rest);
        let entries = status.commit.0.saturating_sub(status.persisted.0);
        Some(Slow { to, waited, entries })
    }

    /// The time since the tracked entry was committed, if it is late; otherwise 0.
    fn late(&mut self, now: Now, status: &Status) -> u64 {
        let Some(tracked) = &mut self.tracked else { return 0 };
        if tracked.committed.is_none() && status.commit >= tracked.index {
            tracked.committed = Some(now);
        }
        let Some(committed) = tracked.committed else { return 0 };
        let (took, waited) = (committed.0 - tracked.since.0, now.0 - committed.0);
        if waited >= self.options.late && waited >= 2 * took { waited } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use revd_raft::{Config, Configuration, HardState, InitialState, Position, Raft};

    use super::*;

    const MS: u64 = 1_000_000;

    const OTHER: Option<NodeId> = Some(NodeId(2));

    fn status(role: Role, commit: u64, persisted: u64) -> Status {
        let config = Config::new(NodeId(1));
        let members = Configuration::single_voter(NodeId(1));
        let restart =
            InitialState::new(&config, HardState::default(), Position::default(), members);
        let mut status = Raft::new(config, restart, 1).unwrap().status();
        (status.role, status.commit, status.persisted) = (role, Index(commit), Index(persisted));
        status.last.index = Index(commit.max(persisted));
        status
    }

    /// Runs a leader that commits an entry every 10 ms. `delay` gives the time from an entry's
    /// commit until it is durable locally. Returns the times of the transfers, in milliseconds.
    fn run(disk: &mut SlowDisk, length: u64, delay: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut durable = 0;
        let mut transfers = Vec::new();
        for step in 1..=length / 10 {
            let ms = step * 10;
            while durable < step && (durable + 1) * 10 + delay((durable + 1) * 10) <= ms {
                durable += 1;
            }
            let status = status(Role::Leader, step, durable);
            transfers.extend(disk.look(Now(ms * MS), &status, OTHER).map(|_| ms));
        }
        transfers
    }

    #[test]
    fn a_disk_that_keeps_lagging_behind_the_commits_is_slow() {
        let mut disk = SlowDisk::new(Options::default());
        assert_eq!(run(&mut disk, 30_000, |_| 0), [0; 0]);
        assert_eq!(run(&mut disk, 30_000, |_| 490), [0; 0]);
        let transfers = run(&mut SlowDisk::new(Options::default()), 30_000, |_| 1_000);
        assert_eq!(transfers, [10_010], "after ten late ones in a row, and once in a minute");
    }

    #[test]
    fn a_hung_disk_is_detected_before_its_write_completes() {
        let hangs = |at| if at < 5_000 { 0 } else { 1_000_000 };
        let mut disk = SlowDisk::new(Options::default());
        assert_eq!(run(&mut disk, 140_000, hangs), [15_000, 75_000, 135_000]);
    }

    #[test]
    fn fast_entries_reset_the_accumulated_delay() {
        let mut disk = SlowDisk::new(Options::default());
        let hiccups = |at: u64| 8_000_u64.saturating_sub(at % 20_000);
        assert_eq!(run(&mut disk, 300_000, hiccups), [0; 0]);
    }

    #[test]
    fn a_leader_stays_if_commits_are_as_slow() {
        let mut disk = SlowDisk::new(Options::default());
        for second in 0..200 {
            // Entry n arrives at second n, commits 3 s later, and is durable locally 5 s after
            // that.
            let (commit, persisted) = (second - second.min(3), second - second.min(8));
            let mut status = status(Role::Leader, commit, persisted);
            status.last.index = Index(second);
            assert_eq!(disk.look(Now(second * SECOND), &status, OTHER), None, "{second}");
        }
    }

    #[test]
    fn an_idle_leader_accumulates_no_delay() {
        let mut disk = SlowDisk::new(Options::default());
        for second in 0..1_000 {
            assert_eq!(disk.look(Now(second * SECOND), &status(Role::Leader, 5, 5), OTHER), None);
        }
    }

    #[test]
    fn a_follower_never_transfers_leadership() {
        let mut disk = SlowDisk::new(Options::default());
        let mut look =
            |second, role| disk.look(Now(second * SECOND), &status(role, 5, 4), OTHER).is_some();
        for second in 0..9 {
            assert!(!look(second, Role::Leader));
        }
        assert!(!look(20, Role::Follower));
        assert!(!look(21, Role::Leader));
    }

    #[test]
    fn without_a_successor_leadership_stays_until_there_is_one() {
        let mut disk = SlowDisk::new(Options::default());
        let slow = status(Role::Leader, 5, 4);
        for second in 0..30 {
            assert_eq!(disk.look(Now(second * SECOND), &slow, None), None);
        }
        let transfer = disk.look(Now(30 * SECOND), &slow, OTHER);
        assert_eq!(transfer, Some(Slow { to: NodeId(2), waited: 30 * SECOND, entries: 1 }));
    }
}
