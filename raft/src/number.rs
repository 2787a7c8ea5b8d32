//! Newtypes for terms, indexes and ids, so that they cannot be confused with each other.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A Raft term. At most one leader is elected per term. Elections start at term 1; term 0
    /// precedes all others.
    Term
}
number! {
    /// A log index, starting at 1. Index 0 precedes the first entry.
    Index
}
number! {
    /// The id of a member. It is never reused for another member.
    NodeId
}
number! {
    /// The driver's id for a read index request. It must not be reused while the request is
    /// pending. Ids may be reused after a restart, because members identify reads to each other by
    /// a separate nonce. One id may stand for any number of client reads.
    ReadId
}
number! {
    /// The sequence number of a [`Persist`](crate::Persist).
    PersistNumber
}
number! {
    /// The sequence number of a [`Fetch`](crate::Fetch).
    FetchNumber
}

/// The highest index and term that the core accepts from outside. Sums of accepted numbers cannot
/// overflow, however hostile a message is.
pub(crate) const NUMBER_MAX: u64 = u64::MAX / 4;

impl Index {
    /// The index after this one.
    #[must_use]
    pub const fn next(self) -> Index {
        Index(self.0.saturating_add(1))
    }

    /// The index before this one, saturating at 0.
    #[must_use]
    pub const fn previous(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl Term {
    /// The term after this one.
    #[must_use]
    pub const fn next(self) -> Term {
        Term(self.0.saturating_add(1))
    }
}

/// The index and term of an entry. If two logs share a position, they are identical up to it (Log
/// Matching Property, section 5.3 of the paper).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The index of the entry.
    pub index: Index,
    /// The term of the leader that created the entry.
    pub term: Term,
}

impl Position {
    /// The position of the entry of `term` at `index`.
    #[must_use]
    pub const fn new(index: Index, term: Term) -> Position {
        Position { index, term }
    }

    /// Whether a log that ends here is at least as up to date as a log that ends at `other`. The
    /// later term wins, then the longer log (section 5.4.1).
    #[must_use]
    pub fn is_up_to_date_with(self, other: Position) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}
