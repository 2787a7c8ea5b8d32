//! Raft log entries.

use bytes::Bytes;

use crate::number::{Index, Position, Term};

/// The type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A proposal from the application. Its data is opaque to the core.
    Normal,
    /// A configuration change. Its data is opaque to the core. The driver must report it as applied
    /// or rejected before any later entry is returned. If the data is empty, the leader proposed it
    /// to leave a joint configuration ([`Entry::is_leave`]).
    Configuration,
    /// The no-op entry that starts a leader's term. Committing it commits the entries of earlier
    /// terms (section 5.4.2). It has no data and does not change the state machine.
    Empty,
}

/// One entry of the replicated log. Clones share the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct Entry {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The index of the entry in the log.
    pub index: Index,
    /// The type of the entry.
    pub kind: EntryKind,
    /// The payload, opaque to this crate.
    pub data: Bytes,
}

impl Entry {
    /// Bytes that every limit charges per entry in addition to its data. This approximates the
    /// entry's size in memory, so even a flood of empty proposals is bounded.
    pub const OVERHEAD: usize = 64;

    /// Index and term of the entry.
    #[must_use]
    pub const fn position(&self) -> Position {
        Position::new(self.index, self.term)
    }

    /// The size of this entry as charged against byte limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        Entry::OVERHEAD + self.data.len()
    }

    /// Whether this is a leave-joint entry. The leader proposes these automatically, either to
    /// leave a joint configuration or to seal a change of voters (a committed second change proves
    /// that the first is committed). A seal changes nothing, and the driver must reject it because
    /// the configuration is not joint. In both cases, calling
    /// [`Configuration::apply`](crate::Configuration::apply) with
    /// [`ConfChange::Leave`](crate::ConfChange::Leave) gives the correct result.
    #[must_use]
    pub fn is_leave(&self) -> bool {
        self.kind == EntryKind::Configuration && self.data.is_empty()
    }
}
