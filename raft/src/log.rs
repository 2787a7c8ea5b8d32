//! The part of the Raft log that is kept in memory: the newest entries in full, and only the terms
//! of older entries.
//!
//! ```text
//!            first         tail              sent        last
//!   ┄┄┄┄┄┄┄┄┄┄├──────────────├─────────┬────────┬───────────┤
//!    released   to be fetched  in memory, …
//!                              durable  │ being │ not yet
//!                               persisted written  handed out
//! ```
//!
//! Entries before `first` were compacted (*released*). Entries from `first` to `tail` are only on
//! disk, and the application fetches them on request. Entries after `sent` have not been handed to
//! the application for writing yet.
//!
//! Every entry that is not durable is in memory. The newest durable entries are cached too, up to a
//! byte limit.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::entry::{Entry, EntryKind};
use crate::error::StartError;
use crate::number::{Index, NUMBER_MAX, Position, Term};
use crate::planted::invariant;
use crate::terms::Terms;

#[derive(Clone, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct Log {
    /// The first entry that can be fetched. Earlier ones have been released.
    first: Index,
    /// The entries in memory: consecutive, up to the end of the log.
    tail: VecDeque<Entry>,
    /// Bytes of the entries in memory.
    tail_bytes: usize,
    /// The position of the last entry.
    last: Position,
    terms: Terms,
    /// Entries up to this index have been returned to the driver in a persist.
    sent: Index,
    /// Entries up to this index are durable.
    persisted: Index,
    /// Entries from this index on were truncated after being returned in a persist. The next
    /// persist must truncate them on disk.
    truncate_from: Option<Index>,
    /// Indexes of the unapplied configuration changes, in ascending order.
    configurations: VecDeque<Index>,
}

impl Log {
    /// An empty log that continues after `position`.
    pub(crate) fn after(position: Position) -> Log {
        Log {
            first: position.index.next(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            last: position,
            terms: Terms::from(position),
            sent: position.index,
            persisted: position.index,
            truncate_from: None,
            configurations: VecDeque::new(),
        }
    }

    /// A durable log whose first known entry is `entry`.
    fn beginning_with(entry: Entry) -> Log {
        let position = entry.position();
        let mut log = Log::after(Position::new(position.index.previous(), position.term));
        log.terms = Terms::from(position);
        log.push_durable(entry);
        log
    }

    /// The position of the last entry.
    pub(crate) fn last(&self) -> Position {
        self.last
    }

    /// The first entry that can be fetched.
    pub(crate) fn first(&self) -> Index {
        self.first
    }

    /// Entries up to this index are durable.
    pub(crate) fn persisted(&self) -> Index {
        self.persisted
    }

    /// Bytes of the entries in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Returns the size of the entries in memory if none of them is durable. Otherwise returns 0:
    /// the unwritten entries then fit within the limit of [`Log::evict`], or will after its next
    /// call.
    pub(crate) fn unwritten_bytes(&self) -> usize {
        if self.persisted < self.tail_first() { self.tail_bytes } else { 0 }
    }

    /// The term of the entry at `index`. `None` if it is past the end or its term is no longer
    /// known.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == Index(0) && self.first <= Index(1) {
            // All logs are equal before their first entry.
            return Some(Term(0));
        }
        if index > self.last.index { None } else { self.terms.at(index) }
    }

    /// The position at `index`. `None` if it is past the end or its term is no longer known.
    pub(crate) fn position(&self, index: Index) -> Option<Position> {
        self.term(index).map(|term| Position::new(index, term))
    }

    /// Returns the last position in this log that a log containing `other` may share: neither its
    /// index nor its term exceeds that of `other`. `None` if the terms there are no longer known.
    pub(crate) fn last_possible_match(&self, other: Position) -> Option<Position> {
        self.terms.last_at_most(Position::new(other.index.min(self.last.index), other.term))
    }

    /// The last index whose term is no longer known; 0 if all are known.
    pub(crate) fn last_unknown_term_index(&self) -> Index {
        self.terms.last_unknown_term_index()
    }

    /// Indexes of the unapplied configuration changes, in ascending order.
    pub(crate) fn unapplied_changes(&self) -> &VecDeque<Index> {
        &self.configurations
    }

    /// The entries from `from` on, or `None` if the entry at `from` is no longer in memory.
    pub(crate) fn in_memory(&self, from: Index) -> Option<impl Iterator<Item = &Entry>> {
        let skip = usize::try_from(from.0.checked_sub(self.tail_first().0)?).ok()?;
        (skip <= self.tail.len()).then(|| self.tail.range(skip..))
    }

    /// The index of the first entry in memory, or of the next entry if memory is empty.
    pub(crate) fn tail_first(&self) -> Index {
        Index(self.last.index.0 + 1 - self.tail.len() as u64)
    }

    /// Appends a new entry as the leader of `term`, and returns its position.
    pub(crate) fn append(&mut self, term: Term, kind: EntryKind, data: Bytes) -> Position {
        let position = Position::new(self.last.index.next(), term);
        self.push(Entry { term, index: position.index, kind, data });
        position
    }

    /// Appends `entry`, which must directly follow the last one.
    pub(crate) fn push(&mut self, entry: Entry) {
        let position = entry.position();
        if self.last.term != position.term {
            self.terms.append(position);
        }
        if entry.kind == EntryKind::Configuration {
            self.configurations.push_back(position.index);
        }
        self.last = position;
        self.tail_bytes += entry.bytes();
        self.tail.push_back(entry);
    }

    /// Removes the entries from `from` on, which are uncommitted and conflict with the leader's log
    /// (section 5.3).
    pub(crate) fn truncate(&mut self, from: Index) {
        while self.tail.back().is_some_and(|entry| entry.index >= from) {
            self.tail_bytes -= self.tail.pop_back().map_or(0, |entry| entry.bytes());
        }
        self.terms.truncate(from);
        let end = from.previous();
        self.last = Position::new(end, self.terms.at(end).unwrap_or_default());
        while self.configurations.back().is_some_and(|&index| index >= from) {
            self.configurations.pop_back();
        }
        if from <= self.sent {
            self.sent = end;
            self.truncate_from = Some(self.truncate_from.map_or(from, |cut| cut.min(from)));
        }
        self.persisted = self.persisted.min(end);
    }

    fn push_durable(&mut self, entry: Entry) {
        self.push(entry);
        self.sent = self.last.index;
        self.persisted = self.last.index;
    }

    /// Adds an entry read from the durable log at startup.
    pub(crate) fn restore(
        &mut self,
        entry: Entry,
        applied: Position,
        empty: bool,
    ) -> Result<(), StartError> {
        let found = entry.position();
        if found.index.0 > NUMBER_MAX || found.term.0 > NUMBER_MAX {
            return Err(StartError::OutOfRange(found.index.0.max(found.term.0)));
        }
        if empty && Index(0) < found.index && found.index <= applied.index {
            *self = Log::beginning_with(entry);
        } else {
            let expected = self.last.index.next();
            if found.index != expected {
                return Err(StartError::OutOfOrder { expected, found });
            }
            if found.term < self.last.term {
                return Err(StartError::TermFell { previous: self.last.term, found });
            }
            self.push_durable(entry);
        }
        if found.index == applied.index && found.term != applied.term {
            return Err(StartError::BehindApplied { applied, found: Some(found.term) });
        }
        self.forget_configurations(applied.index);
        Ok(())
    }

    /// Records that the durable log starts at `first`, before the restored entries.
    pub(crate) fn set_first(&mut self, first: Index) {
        self.first = self.first.min(first);
    }

    /// Returns the index from which the durable log must be truncated, if any, and the entries to
    /// append afterwards. `list` provides a vector with the given capacity.
    pub(crate) fn take_unsent(
        &mut self,
        list: impl FnOnce(usize) -> Vec<Entry>,
    ) -> (Option<Index>, Vec<Entry>) {
        let count = usize::try_from(self.last.index.0 - self.sent.0).unwrap_or(usize::MAX);
        let mut entries = list(count);
        let unsent = self.in_memory(self.sent.next()).expect("unwritten entries are in memory");
        entries.extend(unsent.cloned());
        self.sent = self.last.index;
        (self.truncate_from.take(), entries)
    }

    /// Whether entries wait to be made durable.
    pub(crate) fn has_unsent(&self) -> bool {
        self.sent < self.last.index || self.truncate_from.is_some()
    }

    /// Marks the entries up to `index` as durable. They must have been returned in a persist.
    pub(crate) fn persisted_to(&mut self, index: Index) {
        invariant!(
            self.persisted <= index && index <= self.sent,
            "index {index} was reported durable, but must be between {} (already durable) and {} \
             (last entry given to the disk)",
            self.persisted,
            self.sent
        );
        self.persisted = index;
    }

    /// Removes durable entries before `keep` from memory until the rest fits into `limit` bytes.
    pub(crate) fn evict(&mut self, limit: usize, keep: Index) {
        while self.tail_bytes > limit {
            let Some(entry) = self.tail.front() else { break };
            if entry.index > self.persisted || entry.index >= keep {
                break;
            }
            self.tail_bytes -= entry.bytes();
            self.tail.pop_front();
        }
    }

    /// Stops tracking the configuration changes up to `applied`.
    pub(crate) fn forget_configurations(&mut self, applied: Index) {
        while self.configurations.front().is_some_and(|&index| index <= applied) {
            self.configurations.pop_front();
        }
    }

    /// Records that the durable log has been compacted up to `index`.
    pub(crate) fn release(&mut self, index: Index) {
        if index < self.first {
            return;
        }
        self.first = index.next();
        self.terms.forget_before(index);
    }
}
