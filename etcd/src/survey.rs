//! What the log of an etcd member says as a whole.
//!
//! The WAL only grows, so some of its entries are obsolete. An entry replaces all earlier records
//! with the same or a higher index, and a snapshot from the leader replaces all earlier entries.

use std::ops::RangeInclusive;

use revd_raft::{HardState, Position};
use revd_replica::Identity;

use crate::wal::{Entry, Log, Record};
use crate::{Error, position, v2};

/// A first look at a log.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    identity: Option<Identity>,
    state: HardState,
    commit: u64,
    /// Where snapshots were taken or received, in ascending order.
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

impl Survey {
    pub(crate) fn of(log: &Log) -> Result<Self, Error> {
        let mut survey = Self::default();
        log.read(&mut |record| {
            match record {
                Record::Identity(identity) => survey.identity = Some(identity),
                Record::State(state, commit) => (survey.state, survey.commit) = (state, commit),
                Record::Snapshot(at) => survey.add_snapshot(at),
                Record::Entry(entry) => survey.add_entry(&entry)?,
            }
            if let Some(at) = survey.received.take_if(|at| at.index.0 <= survey.commit) {
                survey.restart_after(at);
            }
            Ok(())
        })?;
        let commit = survey.commit;
        survey.snapshots.retain(|at| at.index.0 <= commit);
        // etcd up to 3.5 saves its own snapshots in the background, so a later one can overtake.
        survey.snapshots.sort_by_key(|at| at.index);
        Ok(survey)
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
        // The first file may begin anywhere. Whether a gap matters depends on the database.
        if !(self.start + 1..=self.last.index.0 + 1).contains(&entry.index) {
            self.restart_after(position(entry.index - 1, 0));
        }
        // Only `--force-new-cluster` writes an entry again within its term.
        if let Some(run) = self.runs.last()
            && (run.first.index > at.index && run.first.term == at.term)
            && entry.kind != Entry::CHANGE
        {
            let what = "the entry before it was replaced".to_owned();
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
        self.changes.extend((entry.kind == Entry::CHANGE).then_some(entry.index));
        self.has_v2_keys |= v2::is_about_keys(entry);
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

    /// Whether the log has changes of keys of the v2 API.
    pub(crate) const fn has_v2_keys(&self) -> bool {
        self.has_v2_keys
    }

    /// The last entry at which a snapshot was taken.
    pub(crate) fn snapshot(&self) -> Position {
        self.snapshots().next().unwrap_or_default()
    }

    /// All such entries, the last one first.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = Position> {
        self.snapshots.iter().rev().copied()
    }

    /// The last of the entries at the beginning of a cluster that add its first members; 0 if the
    /// log does not reach back so far.
    pub(crate) fn founded(&self) -> u64 {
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

    /// Gives the entries with these indexes to `take`, each once and in order.
    pub(crate) fn read(
        &self,
        log: &Log,
        indexes: RangeInclusive<u64>,
        take: &mut dyn FnMut(&Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if indexes.is_empty() {
            return Ok(());
        }
        let mut records = 0;
        log.read(&mut |record| {
            let Record::Entry(entry) = record else { return Ok(()) };
            let is_current = self.run_of(entry.index).is_some_and(|run| run.record <= records);
            records += 1;
            if is_current && indexes.contains(&entry.index) { take(&entry) } else { Ok(()) }
        })
    }

    /// Checks that the log goes on behind entry `applied`.
    pub(crate) fn check_reaches(&self, applied: u64) -> Result<(), Error> {
        if self.start > applied {
            return Err(Error::Gap { found: self.start, needed: applied });
        }
        Ok(())
    }
}
