//! A run-length encoded map from log index to term.
//!
//! Terms never decrease along a log, and change only with elections. Storing the first index of
//! each term is therefore enough, however many entries are no longer in memory.

use crate::number::{Index, Position, Term};
use crate::planted::invariant;

/// The first position of each term in the known suffix of the log.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Terms {
    /// Strictly increasing in both index and term. The known suffix starts at the first element.
    /// Never empty.
    runs: Vec<Position>,
}

impl Terms {
    /// Creates a map whose known suffix starts at `position`.
    pub(crate) fn from(position: Position) -> Terms {
        Terms { runs: vec![position] }
    }

    /// The term at `index`, which must not be past the end of the log. `None` before the known
    /// suffix.
    pub(crate) fn at(&self, index: Index) -> Option<Term> {
        let end = self.runs.partition_point(|run| run.index <= index);
        end.checked_sub(1).map(|run| self.runs[run].term)
    }

    /// The index before the known suffix; 0 if all terms are known.
    pub(crate) fn last_unknown_term_index(&self) -> Index {
        self.runs[0].index.previous()
    }

    /// Records the next log entry.
    pub(crate) fn append(&mut self, position: Position) {
        let last = self.runs[self.runs.len() - 1];
        invariant!(last.term <= position.term, "term decreased from {last} to {position}");
        if last.term != position.term {
            self.runs.push(position);
        }
    }

    /// Removes the entries from `index` on, which must be after the first known position.
    pub(crate) fn truncate(&mut self, index: Index) {
        let kept = self.runs.partition_point(|run| run.index < index);
        self.runs.truncate(kept.max(1));
    }

    /// The last position whose index and term do not exceed those of `position`. `None` if it is
    /// before the known suffix. The log must reach `position.index`.
    pub(crate) fn last_at_most(&self, position: Position) -> Option<Position> {
        let mut index = position.index;
        let end = self.runs.partition_point(|run| run.index <= index);
        for run in self.runs[..end].iter().rev() {
            if run.term <= position.term {
                return Some(Position::new(index, run.term));
            }
            index = run.index.previous();
        }
        None
    }

    /// Forgets everything before `index`.
    pub(crate) fn forget_before(&mut self, index: Index) {
        let Some(term) = self.at(index) else { return };
        let end = self.runs.partition_point(|run| run.index <= index);
        self.runs.drain(..end - 1);
        self.runs[0] = Position::new(index, term);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(index: u64, term: u64) -> Position {
        Position::new(Index(index), Term(term))
    }

    #[test]
    fn terms_are_those_appended_until_forgotten() {
        let mut terms = Terms::from(position(4, 1));
        let log = [(5, 1), (6, 3), (7, 3), (8, 7), (9, 7)];
        for (index, term) in log {
            terms.append(position(index, term));
        }
        assert_eq!(terms.runs.len(), 3);
        assert_eq!(terms.at(Index(3)), None);
        assert_eq!(terms.at(Index(4)), Some(Term(1)));
        for (index, term) in log {
            assert_eq!(terms.at(Index(index)), Some(Term(term)), "at {index}");
        }
        terms.forget_before(Index(7));
        assert_eq!(terms.at(Index(6)), None);
        assert_eq!(terms.at(Index(7)), Some(Term(3)));
        assert_eq!(terms.at(Index(9)), Some(Term(7)));
        terms.forget_before(Index(2));
        assert_eq!(terms.at(Index(7)), Some(Term(3)), "forgetting again changes nothing");
        terms.forget_before(Index(9));
        assert_eq!(terms.runs, [position(9, 7)]);
    }

    #[test]
    fn the_search_for_a_conflict_skips_whole_terms() {
        let mut terms = Terms::from(position(4, 1));
        for (index, term) in [(5, 1), (6, 3), (7, 3), (8, 7), (9, 7)] {
            terms.append(position(index, term));
        }
        let at_most = |index, term| terms.last_at_most(position(index, term));
        assert_eq!(at_most(9, 9), Some(position(9, 7)));
        assert_eq!(at_most(9, 6), Some(position(7, 3)));
        assert_eq!(at_most(6, 6), Some(position(6, 3)));
        assert_eq!(at_most(9, 2), Some(position(5, 1)));
        assert_eq!(at_most(9, 0), None, "before what is known");
        assert_eq!(at_most(3, 9), None);
        terms.truncate(Index(7));
        assert_eq!(terms.runs, [position(4, 1), position(6, 3)]);
        terms.truncate(Index(6));
        assert_eq!(terms.runs, [position(4, 1)]);
        terms.append(position(6, 4));
        assert_eq!(terms.at(Index(6)), Some(Term(4)));
    }
}
