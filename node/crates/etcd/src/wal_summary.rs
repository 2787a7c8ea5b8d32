//! Scans an etcd WAL to find its current entries, hard state and snapshots.
//!
//! The WAL is append-only, so some of its entries are obsolete. An entry replaces all earlier
//! records with the same or a higher index, and a snapshot from the leader replaces all earlier
//! entries.

use std::ops::RangeInclusive;

use revd_raft::{HardState, Position};
use revd_replica::Identity;

use crate::wal::{Entry, Record, Wal};
use crate::{Error, position, v2};

/// The result of a first pass over a WAL.
#[derive(Debug, Default)]
pub(crate) struct WalSummary {
    identity: Option<Identity>,
    state: HardState,
    commit: u64,
    /// The positions at which snapshots were taken or received, in ascending order.
    snapshots: Vec<Position>,
    /// A snapshot from the leader. It only counts once the member continues from it: etcd ignores
    /// it if it crashed before that.
    received: Option<Position>,
    /// The entries that are not obsolete, in ascending order.
    runs: Vec<Run>,
    /// The number of entry records so far.
    records: u64,
    /// The index before the first entry, and the last entry.
    start: u64,
    last: Position,
    /// The indexes of configuration changes.
    changes: Vec<u64>,
    has_v2_keys: bool,
}

/// Consecutive entries of one term. They end where the next run begins.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: Position,
    /// The number of entry records before the first one.
    record: u64,
}

impl WalSummary {
    pub(crate) fn of(wal: &Wal) -> Result<Self, Error> {
        let mut summary = Self::default();
        wal.read(&mut |record| {
            match record {
                Record::Identity(identity) => summary.identity = Some(identity),
                Record::State(state, commit) => (summary.state, summary.commit) = (state, commit),
                Record::Snapshot(at) => summary.add_snapshot(at),
                Record::Entry(entry) => summary.add_entry(&entry)?,
            }
            if let Some(at) = summary.received.take_if(|at| at.index.0 <= summary.commit) {
                summary.restart_after(at);
            }
            Ok(())
        })?;
        let commit = summary.commit;
        summary.snapshots.retain(|at| at.index.0 <= commit);
        // etcd up to 3.5 saves its own snapshots in the background, so they can be out of order.
        summary.snapshots.sort_by_key(|at| at.index);
        Ok(summary)
    }

    fn add_snapshot(&mut self, at: Position) {
        self.snapshots.push(at);
        if at.index.0 > self.start && self.entry_at(at.index.0) != Some(at) {
            self.received = Some(at);
        }
    }

    /// Drops all entries.
    fn restart_after(&mut self, at: Position) {
        (self.start, self.last) = (at.index.0, at);
        self.runs.clear();
        self.changes.clear();
    }

    fn add_entry(&mut self, entry: &Entry) -> Result<(), Error> {
        let at = entry.position();
        let continues = |from: &Position| from.index.next() == at.index && from.term <= at.term;
        if let Some(snapshot) = self.received.take().filter(continues) {
            self.restart_after(snapshot);
        }
        // The first file may start at any index. Whether a gap matters depends on the database.
        if !(self.start + 1..=self.last.index.0 + 1).contains(&entry.index) {
            self.restart_after(position(entry.index - 1, 0));
        }
        // Only `--force-new-cluster` writes an entry again within its term.
        if let Some(run) = self.runs.last()
            && (run.first.index > at.index && run.first.term == at.term)
            && entry.kind != Entry::CONF_CHANGE
        {
            let what = "an earlier entry of the same term was replaced".to_owned();
            return Err(Error::Entry { index: run.first.index.0, what });
        }
        let kept = self.runs.partition_point(|run| run.first.index < at.index);
        self.runs.truncate(kept);
        if self.runs.last().is_some_and(|previous| previous.first.term > at.term) {
            let what = "it has a lower term than the entry before it".to_owned();
            return Err(Error::Entry { index: entry.index, what });
        }
        if self.runs.is_empty() || at.index <= self.last.index || at.term != self.last.term {
            self.runs.push(Run { first: at, record: self.records });
        }
        (self.last, self.records) = (at, self.records + 1);
        self.changes.truncate(self.changes.partition_point(|index| *index < entry.index));
        self.changes.extend((entry.kind == Entry::CONF_CHANGE).then_some(entry.index));
        self.has_v2_keys |= v2::changes_keys(entry);
        Ok(())
    }

    pub(crate) const fn identity(&self) -> Option<Identity> {
        self.identity
    }

    pub(crate) const fn state(&self) -> HardState {
        self.state
    }

    /// The last entry.
    pub(crate) const fn last(&self) -> Position {
        self.last
    }

    /// Whether the WAL has changes to v2 keys.
    pub(crate) const fn has_v2_keys(&self) -> bool {
        self.has_v2_keys
    }

    /// The position of the newest snapshot.
    pub(crate) fn snapshot(&self) -> Position {
        self.snapshots().next().unwrap_or_default()
    }

    /// The positions of all snapshots, newest first.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = Position> {
        self.snapshots.iter().rev().copied()
    }

    /// The index of the last bootstrap entry, which adds an initial member. 0 if the WAL does not
    /// reach back that far.
    pub(crate) fn last_bootstrap_index(&self) -> u64 {
        // Later changes have a higher term.
        let is_initial = |(index, expected): &(&u64, u64)| {
            self.entry_at(**index) == Some(position(*expected, 1))
        };
        self.changes.iter().zip(1..).take_while(is_initial).count() as u64
    }

    /// The index of the last configuration change that etcd knew to be committed; 0 if none.
    pub(crate) fn last_committed_change(&self) -> u64 {
        self.changes.iter().copied().rfind(|index| *index <= self.commit).unwrap_or(0)
    }

    fn run_of(&self, index: u64) -> Option<Run> {
        let runs = &self.runs[..self.runs.partition_point(|run| run.first.index.0 <= index)];
        runs.last().copied().filter(|_| index <= self.last.index.0)
    }

    fn entry_at(&self, index: u64) -> Option<Position> {
        self.run_of(index).map(|run| position(index, run.first.term.0))
    }

    /// The position of an entry, if the log knows its term.
    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        self.entry_at(index).or_else(|| self.snapshots().find(|at| at.index.0 == index))
    }

    /// Calls `visit` for the current entries with these indexes, each once and in order.
    pub(crate) fn read(
        &self,
        wal: &Wal,
        indexes: RangeInclusive<u64>,
        visit: &mut dyn FnMut(&Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if indexes.is_empty() {
            return Ok(());
        }
        let mut records = 0;
        wal.read(&mut |record| {
            let Record::Entry(entry) = record else { return Ok(()) };
            let is_current = self.run_of(entry.index).is_some_and(|run| run.record <= records);
            records += 1;
            if is_current && indexes.contains(&entry.index) { visit(&entry) } else { Ok(()) }
        })
    }

    /// Checks that there is no gap between entry `applied` and the start of the WAL.
    pub(crate) fn check_continues_after(&self, applied: u64) -> Result<(), Error> {
        if self.start > applied {
            return Err(Error::Gap { found: self.start, needed: applied });
        }
        Ok(())
    }
}
