//! Automatic compaction: decides from the time and the current revision which revision to compact
//! to.
//!
//! There are two modes, both as in etcd:
//!
//! - *Periodic* retains the history of a time period. It records the current revision 10 times per
//!   period, or 10 times per hour if the period is longer than an hour. Once the recorded revisions
//!   span the whole period, it compacts to the oldest of them.
//! - *Revision* retains a number of revisions, and compacts every 5 minutes.
//!
//! Every member records revisions, so that a new leader need not start over. Only the leader
//! compacts.

use std::collections::VecDeque;

use crate::time::Now;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// The compaction interval in revision mode.
const REVISION_INTERVAL_NANOS: u64 = 300 * SECOND;
/// The number of samples per period, or per hour if that is shorter.
const SAMPLES_PER_PERIOD: u64 = 10;

/// The history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    /// Keep the history of this many nanoseconds.
    Period(u64),
    /// Keep this many revisions.
    Revisions(i64),
}

/// Decides when to compact, and to which revision.
#[derive(Clone, Debug)]
pub struct AutoCompaction {
    retain: Retain,
    /// When the next step is due.
    next: Now,
    /// The sampled revisions, oldest first. They span at most one period.
    samples: VecDeque<i64>,
    /// No compaction happens before this time.
    not_before: Now,
    /// The last revision that was compacted to.
    compacted: i64,
    /// The revision that [`AutoCompaction::due`] returned last, until its result is reported.
    proposed: Option<i64>,
}

impl AutoCompaction {
    /// Starts the schedule at `now`. The retention is raised to at least 10 ns or one revision.
    #[must_use]
    pub fn new(retain: Retain, now: Now) -> Self {
        let retain = match retain {
            Retain::Period(period) => Retain::Period(period.max(SAMPLES_PER_PERIOD)),
            Retain::Revisions(revisions) => Retain::Revisions(revisions.max(1)),
        };
        let mut this = Self {
            retain,
            next: now,
            samples: VecDeque::new(),
            not_before: now,
            compacted: 0,
            proposed: None,
        };
        match retain {
            // The first sample is taken immediately.
            Retain::Period(period) => this.not_before = Now(now.0 + period),
            Retain::Revisions(_) => this.next = Now(now.0 + REVISION_INTERVAL_NANOS),
        }
        this
    }

    /// When to call [`AutoCompaction::due`] next.
    #[must_use]
    pub fn deadline(&self) -> Now {
        self.next
    }

    /// The revision to compact to now, if any. `revision` is the current revision. The result must
    /// be reported with [`AutoCompaction::done`] before another revision is returned.
    pub fn due(&mut self, now: Now, revision: i64, is_leader: bool) -> Option<i64> {
        if now < self.next {
            return None;
        }
        let target = match self.retain {
            Retain::Period(period) => self.sample(now, revision, period)?,
            Retain::Revisions(kept) => {
                self.next = Now(now.0 + REVISION_INTERVAL_NANOS);
                revision.saturating_sub(kept)
            }
        };
        let is_wanted = target > 0 && target != self.compacted;
        if !is_leader || !is_wanted || self.proposed.is_some() {
            return None;
        }
        self.proposed = Some(target);
        Some(target)
    }

    /// Reports whether the returned revision was compacted, by this member or another. A failure is
    /// retried in the next interval.
    pub fn done(&mut self, now: Now, is_compacted: bool) {
        let Some(target) = self.proposed.take() else { return };
        if !is_compacted {
            return;
        }
        self.compacted = target;
        if let Retain::Period(period) = self.retain {
            self.not_before = Now(now.0 + period.min(HOUR));
        }
    }

    /// Records a sample. Returns the oldest sample if a compaction is due.
    fn sample(&mut self, now: Now, revision: i64, period: u64) -> Option<i64> {
        let interval = period.min(HOUR) / SAMPLES_PER_PERIOD;
        // Samples missed during a pause are not backfilled, because their revisions are unknown.
        self.next = Now((self.next.0 + interval).max(now.0 + interval / 2));
        self.samples.push_back(revision);
        let samples_max = (period / interval) as usize + 1;
        while self.samples.len() > samples_max {
            self.samples.pop_front();
        }
        (now >= self.not_before && self.samples.len() == samples_max).then(|| self.samples[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60 * SECOND;

    fn at(minutes: u64) -> Now {
        Now(minutes * MINUTE)
    }

    /// Runs a leader for some minutes. The revision is the minute plus one. Returns the minute and
    /// the revision of each compaction.
    fn run(retain: Retain, minutes: u64) -> Vec<(u64, i64)> {
        let mut auto = AutoCompaction::new(retain, at(0));
        let mut seen = Vec::new();
        for minute in 0..=minutes {
            if let Some(target) = auto.due(at(minute), minute as i64 + 1, true) {
                auto.done(at(minute), true);
                seen.push((minute, target));
            }
        }
        seen
    }

    #[test]
    fn rule_7_12_7_13_a_retention_of_1_hour_compacts_hourly() {
        assert_eq!(run(Retain::Period(HOUR), 200), [(60, 1), (120, 61), (180, 121)]);
    }

    #[test]
    fn rule_7_13_a_retention_of_10_hours_compacts_hourly_after_10_hours() {
        let seen = run(Retain::Period(10 * HOUR), 800);
        assert_eq!(seen, [(600, 1), (660, 61), (720, 121), (780, 181)]);
    }

    #[test]
    fn rule_7_13_a_retention_of_5_seconds_samples_every_500_ms() {
        let mut auto = AutoCompaction::new(Retain::Period(5 * SECOND), Now(0));
        let half = SECOND / 2;
        let mut seen = Vec::new();
        for n in 0..=20 {
            assert_eq!(auto.deadline(), Now(n * half));
            if n > 0 {
                assert_eq!(auto.due(Now(n * half - 1), 0, true), None);
            }
            if let Some(target) = auto.due(Now(n * half), 100 + n as i64, true) {
                auto.done(Now(n * half), true);
                seen.push((n, target));
            }
        }
        assert_eq!(seen, [(10, 100), (20, 110)]);
    }

    #[test]
    fn rule_7_12_an_unchanged_revision_is_skipped_and_a_failure_is_retried() {
        let mut auto = AutoCompaction::new(Retain::Period(HOUR), at(0));
        let mut due = |minute: u64, revision, outcome| {
            let target = auto.due(at(minute), revision, true);
            if target.is_some() {
                auto.done(at(minute), outcome);
            }
            target
        };
        for minute in (0..60).step_by(6) {
            assert_eq!(due(minute, 7, true), None);
        }
        assert_eq!(due(60, 8, false), Some(7));
        assert_eq!(due(66, 8, true), Some(7));
        for minute in (72..126).step_by(6) {
            assert_eq!(due(minute, 8, true), None, "{minute}");
        }
        assert_eq!(due(126, 9, true), Some(8), "an hour after the last success");
    }

    #[test]
    fn rule_7_14_revision_mode_compacts_every_5_minutes() {
        assert_eq!(run(Retain::Revisions(3), 20), [(5, 3), (10, 8), (15, 13), (20, 18)]);
        // Revisions up to 0 are not compacted.
        assert_eq!(run(Retain::Revisions(10), 20), [(10, 1), (15, 6), (20, 11)]);
    }

    #[test]
    fn rule_7_10_a_follower_samples_but_does_not_compact() {
        let mut auto = AutoCompaction::new(Retain::Period(HOUR), at(0));
        for minute in (0..=120).step_by(6) {
            assert_eq!(auto.due(at(minute), minute as i64, false), None);
        }
        assert_eq!(auto.due(at(126), 126, true), Some(66));
    }

    #[test]
    fn samples_missed_during_a_pause_are_not_backfilled() {
        let mut auto = AutoCompaction::new(Retain::Period(HOUR), at(0));
        assert_eq!(auto.due(at(0), 5, true), None);
        // After a day's pause there is only one more sample, so no compaction is due yet.
        assert_eq!(auto.due(at(1440), 6, true), None);
        assert!(auto.deadline() > at(1440));
    }
}
