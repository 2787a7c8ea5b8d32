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
//! Near the quota, it compacts as far as the retention allows without waiting for that schedule.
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

/// The interval between compactions while the store stays near the quota.
const URGENT_INTERVAL_NANOS: u64 = SECOND;

/// The history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    /// Keep the history of this many nanoseconds.
    Period(u64),
    /// Keep this many revisions.
    Revisions(i64),
}

impl Retain {
    fn at_least_minimum(self) -> Self {
        match self {
            Self::Period(period) => Self::Period(period.max(SAMPLES_PER_PERIOD)),
            Self::Revisions(revisions) => Self::Revisions(revisions.max(1)),
        }
    }
}

/// Decides when to compact, and to which revision.
#[derive(Clone, Debug)]
pub struct AutoCompaction {
    retain: Retain,
    /// When the next step is due.
    next: Now,
    /// The sampled revisions with their times, oldest first. At most one is older than the period.
    samples: VecDeque<(Now, i64)>,
    /// No scheduled compaction happens before this time, and no urgent one before the other.
    not_before: Now,
    urgent_at: Now,
    /// The last revision that was compacted to.
    compacted: i64,
    /// The revision that [`AutoCompaction::due`] returned last, until its result is reported.
    proposed: Option<i64>,
}

impl AutoCompaction {
    /// Starts the schedule at `now`. The retention is raised to at least 10 ns or one revision.
    #[must_use]
    pub fn new(retain: Retain, now: Now) -> Self {
        let retain = retain.at_least_minimum();
        let mut this = Self {
            retain,
            next: now,
            samples: VecDeque::new(),
            not_before: now,
            urgent_at: now,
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

    /// Changes the retention, and makes a compaction due. The samples remain valid.
    pub fn set_retention(&mut self, retain: Retain, now: Now) {
        (self.retain, self.next, self.not_before) = (retain.at_least_minimum(), now, now);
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
        match self.retain {
            Retain::Period(period) => self.sample(now, revision, period),
            Retain::Revisions(_) => self.next = Now(now.0 + REVISION_INTERVAL_NANOS),
        }
        (is_leader && now >= self.not_before).then(|| self.propose(now, revision))?
    }

    /// As [`AutoCompaction::due`] for a leader, regardless of the schedule. `is_needed` says
    /// whether the store is near its quota.
    pub fn urgent(&mut self, now: Now, revision: i64, is_needed: bool) -> Option<i64> {
        if !is_needed {
            self.urgent_at = now;
        }
        let target =
            (is_needed && now >= self.urgent_at).then(|| self.propose(now, revision))??;
        self.urgent_at = Now(now.0 + URGENT_INTERVAL_NANOS);
        Some(target)
    }

    /// The newest revision that the retention lets go, unless it is compacted already.
    fn propose(&mut self, now: Now, revision: i64) -> Option<i64> {
        let target = match self.retain {
            Retain::Period(period) => self.samples[self.expired(now, period).checked_sub(1)?].1,
            Retain::Revisions(kept) => revision.saturating_sub(kept),
        };
        (target > self.compacted && self.proposed.is_none()).then(|| *self.proposed.insert(target))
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

    /// The number of samples that are at least `period` old.
    fn expired(&self, now: Now, period: u64) -> usize {
        self.samples.partition_point(|(at, _)| at.0.saturating_add(period) <= now.0)
    }

    fn sample(&mut self, now: Now, revision: i64, period: u64) {
        let interval = period.min(HOUR) / SAMPLES_PER_PERIOD;
        // A timer that is a little late keeps the schedule. Samples missed during a pause are not
        // backfilled, because their revisions are unknown.
        let at = if now.0 - self.next.0 <= interval / 2 { self.next } else { now };
        self.next = Now(at.0 + interval);
        self.samples.push_back((at, revision));
        self.samples.drain(..self.expired(now, period).saturating_sub(1));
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
        // Revision 6 may be a minute old.
        assert_eq!(auto.due(at(1440), 6, true), Some(5));
        assert!(auto.deadline() > at(1440));
    }

    #[test]
    fn a_shortened_retention_takes_effect_at_once() {
        let mut auto = AutoCompaction::new(Retain::Period(24 * HOUR), at(0));
        for minute in (0..=300).step_by(6) {
            assert_eq!(auto.due(at(minute), minute as i64, true), None);
        }
        auto.set_retention(Retain::Period(HOUR), at(301));
        assert_eq!(auto.due(at(301), 301, true), Some(240));
        auto.done(at(301), true);
        auto.set_retention(Retain::Revisions(10), at(302));
        assert_eq!(auto.due(at(302), 302, true), Some(292));
    }

    #[test]
    fn near_the_quota_it_compacts_at_once_but_keeps_the_retention() {
        let mut auto = AutoCompaction::new(Retain::Revisions(10), Now(0));
        let mut urgent = |nanos, revision, is_needed| {
            let target = auto.urgent(Now(nanos), revision, is_needed);
            auto.done(Now(nanos), true);
            target
        };
        assert_eq!([urgent(0, 50, false), urgent(1, 50, true)], [None, Some(40)]);
        assert_eq!([urgent(2, 60, true), urgent(SECOND + 1, 60, true)], [None, Some(50)]);
        assert_eq!([urgent(SECOND + 2, 70, false), urgent(SECOND + 3, 70, true)], [None, Some(60)]);

        let mut auto = AutoCompaction::new(Retain::Period(HOUR), at(0));
        for minute in (0..=72).step_by(6) {
            auto.due(at(minute), minute as i64 + 1, true);
            auto.done(at(minute), true);
        }
        assert_eq!(auto.urgent(at(73), 74, true), Some(13));
    }
}
