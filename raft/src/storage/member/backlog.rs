//! The committed entries that wait for the state, and how many of them one run may apply.

use std::collections::VecDeque;

use crate::{Config, Entry, Index};

/// A run may always apply this many commands. That takes an election timeout of 1 s only if each
/// takes more than 100 ms.
const COMMANDS_MIN: u64 = 8;

/// The limit grows to at most this multiple of a run's commands, which may have been cheap ones.
const GROWTH_MAX: u64 = 4;

/// A run should take one of this many parts of the election timeout. A follower's read waits for
/// four runs in turn, and must end within that timeout.
const RUNS_PER_TIMEOUT: u32 = 5;

/// Limits the commands of a run. There is no clock, but the ticks that the caller passes in after a
/// run tell how long it has taken at most.
pub(super) struct Pace {
    /// The ticks that a run should take.
    target: u64,
    /// The most ticks that count after a busy run. They make a leader's heartbeat due.
    ticks_max: u64,
    limit: u64,
    /// The commands of the current or the last run.
    pub(super) commands: u64,
    /// Whether that run has waited for the disk or the state.
    pub(super) was_busy: bool,
    /// The ticks since that run.
    ticks: u64,
}

impl Pace {
    pub(super) fn new(config: &Config) -> Self {
        let target = u64::from(config.election_ticks / RUNS_PER_TIMEOUT).max(GROWTH_MAX);
        let ticks_max = target.max(config.heartbeat_ticks.into());
        Self { target, ticks_max, limit: COMMANDS_MIN, commands: 0, was_busy: false, ticks: 0 }
    }

    /// Returns whether the tick counts. While a member is busy, it neither reads its peers'
    /// messages nor sends any that they could respond to, so their silence says nothing.
    pub(super) const fn tick(&mut self) -> bool {
        self.ticks += 1;
        !self.was_busy || self.ticks <= self.ticks_max
    }

    pub(super) fn begin_run(&mut self) {
        let fitting = self.commands * self.target / (self.ticks + 1);
        // An earlier measurement fades, because the next commands may be of another kind.
        let earlier = self.limit * self.target.saturating_sub(self.ticks) / self.target;
        self.limit = fitting.min(self.commands * GROWTH_MAX).max(earlier).max(COMMANDS_MIN);
        (self.commands, self.was_busy, self.ticks) = (0, false, 0);
    }

    /// The commands that this run may still apply.
    pub(super) const fn remaining(&self) -> u64 {
        self.limit.saturating_sub(self.commands)
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// At most [`Config::max_committed_bytes`]. Later entries wait in the log.
    entries: VecDeque<Entry>,
    pub(super) bytes: usize,
    /// The commit indexes that are not applied yet, each with the tick at which a run has first
    /// left it so. At most one for each tick.
    commits: VecDeque<(u64, Index)>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn append(&mut self, entries: &mut Vec<Entry>) {
        self.bytes += entries.iter().map(Entry::bytes).sum::<usize>();
        self.entries.extend(entries.drain(..));
    }

    pub(super) fn take_while(&mut self, mut is_due: impl FnMut(&Entry) -> bool) -> Vec<Entry> {
        let count = self.entries.iter().take_while(|it| is_due(it)).count();
        let taken = Vec::from_iter(self.entries.drain(..count));
        self.bytes -= taken.iter().map(Entry::bytes).sum::<usize>();
        taken
    }

    pub(super) fn record(&mut self, now: u64, applied: Index, commit: Index) {
        self.commits.drain(..self.commits.partition_point(|it| it.1 <= applied));
        match self.commits.back_mut() {
            Some(last) if last.0 == now || last.1 == commit => last.1 = commit,
            _ => self.commits.extend((commit > applied).then_some((now, commit))),
        }
    }

    /// The ticks for which the oldest entry has waited.
    pub(super) fn age(&self, now: u64) -> u64 {
        self.commits.front().map_or(0, |it| now - it.0)
    }
}
