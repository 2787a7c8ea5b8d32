//! Where the terms of a cluster's history begin. This outlasts the log, and is in each snapshot, so
//! it tells whether the data of another member or directory is a prefix of this history.
//!
//! It may lack terms: old ones, and those that an earlier release has applied. It then knows only
//! bounds for the term of an entry.

use revd_btree::{Key, Table};
use revd_raft::{Index, Position, Term};

use crate::planted::{Bug, planted};

/// The row: for each term its first index, the term, and the previous entry's term, as u64.
pub const ROW: (Table, Key) = (Table(10), Key { main: 0, sub: 0, kind: 5 });

/// The row then fits in a page.
const TERMS_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TermStart {
    first: Position,
    previous: Term,
}

/// The first entries of the latest terms, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TermHistory(Vec<TermStart>);

/// How a log that ends with some entry relates to a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// The history has that entry, and therefore all before it.
    Prefix,
    /// The history has another entry at that index.
    Diverged,
    /// The history is shorter, or lacks the term.
    Unknown,
}

impl TermHistory {
    /// Adds a leader's first entry, which follows one of the term `previous`.
    pub(crate) fn push(&mut self, first: Position, previous: Term) {
        if self.0.len() >= TERMS_MAX {
            // Histories part at an election after a restart, where the term takes a large step.
            let step = |it: &TermStart| it.first.term.0.saturating_sub(it.previous.0);
            let older = &self.0[..TERMS_MAX / 2];
            let smallest = (0..older.len()).min_by_key(|at| step(&older[*at]));
            self.0.remove(smallest.unwrap_or(0));
        }
        self.0.push(TermStart { first, previous });
    }

    /// Compares an `entry` with the history, which ends with `last`.
    #[must_use]
    pub fn lineage(&self, last: Position, entry: Position) -> Lineage {
        let next = self.0.partition_point(|it| it.first.index <= entry.index);
        let lowest = next.checked_sub(1).map_or(Term(0), |at| self.0[at].first.term);
        let highest = self.0.get(next).map_or(last.term, |it| it.previous);
        match (lowest..=highest).contains(&entry.term) {
            _ if planted(Bug::TakeAnyForPrefix) => Lineage::Prefix,
            _ if entry.index > last.index => Lineage::Unknown,
            false => Lineage::Diverged,
            true if lowest == highest => Lineage::Prefix,
            true => Lineage::Unknown,
        }
    }

    /// The numbers of the row.
    pub fn numbers(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().flat_map(|it| [it.first.index.0, it.first.term.0, it.previous.0])
    }

    /// Reverses [`TermHistory::numbers`].
    #[must_use]
    pub fn from_numbers(numbers: &[u64]) -> Self {
        let start = |&[index, term, previous]: &[u64; 3]| TermStart {
            first: Position::new(Index(index), Term(term)),
            previous: Term(previous),
        };
        Self(numbers.as_chunks().0.iter().take(TERMS_MAX).map(start).collect())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.numbers().flat_map(u64::to_le_bytes).collect()
    }

    pub(crate) fn decode(row: Option<Vec<u8>>) -> Self {
        let row = row.unwrap_or_default();
        let numbers = row.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        Self::from_numbers(&Vec::from_iter(numbers))
    }
}

#[cfg(test)]
mod tests {
    use super::Lineage::{Diverged, Prefix, Unknown};
    use super::*;

    fn at(index: u64, term: u64) -> Position {
        Position::new(Index(index), Term(term))
    }

    #[test]
    fn an_entry_is_part_of_a_prefix_only_if_its_term_is_certain() {
        let mut history = TermHistory::default();
        // An earlier release has applied the terms up to 3, and 5 to 7.
        for (first, previous) in [(at(10, 4), 3), (at(30, 8), 7), (at(40, 900), 8)] {
            history.push(first, Term(previous));
        }
        assert_eq!(TermHistory::decode(Some(history.encode())), history);
        for (entry, expected) in [
            (at(0, 0), Unknown),
            (at(9, 3), Unknown),
            (at(9, 4), Diverged),
            (at(20, 3), Diverged),
            (at(20, 6), Unknown),
            (at(39, 8), Prefix),
            (at(40, 8), Diverged),
            (at(50, 900), Prefix),
            (at(50, 901), Diverged),
            (at(51, 900), Unknown),
        ] {
            assert_eq!(history.lineage(at(50, 900), entry), expected, "{entry}");
        }
    }

    #[test]
    fn many_elections_do_not_hide_where_two_histories_part() {
        let mut history = TermHistory::default();
        history.push(at(10, 5_000), Term(2));
        (1..1_000).for_each(|n| history.push(at(10 + 10 * n, 5_000 + n), Term(4_999 + n)));
        assert_eq!(history.0.len(), TERMS_MAX);
        assert_eq!(history.lineage(at(20_000, 5_999), at(500, 3)), Diverged);
        assert_eq!(history.lineage(at(20_000, 5_999), at(500, 5_049)), Unknown);
    }
}
