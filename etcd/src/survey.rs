//! What the log of an etcd member says as a whole.

use revd_raft::{HardState, Position};
use revd_replica::{Command, Identity, Membership};

use crate::wal::{Entry, Log, Record};
use crate::{Error, entry, position, v2};

/// A first look at a log.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    identity: Option<Identity>,
    state: HardState,
    commit: u64,
    /// Where snapshots were taken, the last one last.
    snapshots: Vec<Position>,
    /// The first entry of each term.
    terms: Vec<Position>,
    first: u64,
    last: Position,
    /// The entries about members, with their indexes.
    changes: Vec<(u64, Command)>,
    has_v2_keys: bool,
}

impl Survey {
    pub(crate) fn of(log: &Log) -> Result<Self, Error> {
        let mut survey = Self::default();
        log.read(&mut |record| {
            match record {
                Record::Identity(identity) => survey.identity = Some(identity),
                Record::State(state, commit) => (survey.state, survey.commit) = (state, commit),
                Record::Snapshot(at) => survey.snapshots.push(at),
                Record::Entry(entry) => survey.entry(&entry)?,
            }
            Ok(())
        })?;
        let commit = survey.commit;
        survey.snapshots.retain(|at| at.index.0 <= commit);
        Ok(survey)
    }

    /// Takes an entry. It replaces those of the same index or a later one.
    fn entry(&mut self, entry: &Entry) -> Result<(), Error> {
        let at = entry.position();
        if self.first == 0 {
            self.first = entry.index;
        } else if entry.index > self.last.index.0 + 1 {
            return Err(Error::Gap { found: entry.index - 1, needed: self.last.index.0 });
        }
        self.terms.retain(|first| first.index < at.index);
        if self.terms.last().is_some_and(|previous| previous.term > at.term) {
            let what = "it has a lower term than the entry before it".to_owned();
            return Err(Error::Entry { index: entry.index, what });
        }
        if self.terms.last().is_none_or(|first| first.term != at.term) {
            self.terms.push(at);
        }
        self.last = at;
        self.changes.retain(|(index, _)| *index < entry.index);
        self.has_v2_keys |= v2::is_about_keys(entry);
        let command = entry::about_members(entry)?;
        self.changes.extend(command.map(|command| (entry.index, command)));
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
        let additions = self.changes.iter().zip(1..).take_while(|((index, command), expected)| {
            index == expected && matches!(command, Command::Membership(Membership::Add(_)))
        });
        additions.count() as u64
    }

    /// The position of an entry, if the log knows its term.
    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        let of_snapshot = self.snapshots().find(|at| at.index.0 == index);
        let is_there = self.first <= index && index <= self.last.index.0;
        let terms = self.terms.iter().rev().filter(|_| is_there);
        let of_entry = terms.copied().find(|first| first.index.0 <= index);
        of_entry.map(|first| position(index, first.term.0)).or(of_snapshot)
    }

    /// Whether no later entry has taken the place of this one.
    pub(crate) fn keeps(&self, entry: &Entry) -> bool {
        self.position(entry.index) == Some(entry.position())
    }

    /// The commands about members behind entry `after`, up to entry `until`.
    pub(crate) fn changes(&self, after: u64, until: u64) -> impl Iterator<Item = Command> {
        let wanted = self.changes.iter().filter(move |(at, _)| (after + 1..=until).contains(at));
        wanted.map(|(_, command)| command.clone())
    }

    /// Checks that the log goes on behind entry `applied`.
    pub(crate) fn check_reaches(&self, applied: u64) -> Result<(), Error> {
        if self.first > applied + 1 {
            return Err(Error::Gap { found: self.first - 1, needed: applied });
        }
        Ok(())
    }
}
