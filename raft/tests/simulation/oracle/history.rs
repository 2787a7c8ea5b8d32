//! The history that the safety checker (the *oracle*) keeps: every entry that a leader has created,
//! which entries are committed, and the state machine's state after each committed entry.

use std::collections::BTreeMap;

use revd_raft::*;
use revd_sim::{Checked, ensure};

use crate::machine::content;

#[derive(Clone, Hash)]
pub(crate) struct History {
    initial: Position,
    /// For each index after bootstrap, the entries that leaders created there. There is rarely more
    /// than one.
    made: Vec<Vec<Created>>,
    /// The terms of all entries that are known to be committed.
    committed: Vec<Term>,
    /// The digest of the state after each applied entry.
    states: Vec<u64>,
    /// The last index that the leader of each term has committed. A leader may learn that a quorum
    /// has acknowledged an entry after a later leader has committed it.
    commits: BTreeMap<Term, Index>,
}

/// An entry with its term, and the term of the entry before it.
#[derive(Clone, Hash)]
struct Created {
    term: Term,
    previous: Term,
    content: u64,
    /// The applied index of its leader when the entry first appeared.
    applied: Index,
}

impl History {
    pub(crate) fn new(initial: Position) -> History {
        History {
            initial,
            made: Vec::new(),
            committed: Vec::new(),
            states: Vec::new(),
            commits: BTreeMap::new(),
        }
    }

    fn slot(&self, index: Index) -> Option<usize> {
        index.0.checked_sub(self.initial.index.0 + 1).map(|slot| slot as usize)
    }

    fn made(&self, index: Index, term: Term) -> Option<&Created> {
        self.made.get(self.slot(index)?)?.iter().find(|made| made.term == term)
    }

    /// Checks an entry whose predecessor has term `previous`. A new entry must come from the leader
    /// that created it, and `created_by` is then that leader's applied index.
    pub(crate) fn saw(
        &mut self,
        entry: &Entry,
        previous: Term,
        created_by: Option<Index>,
    ) -> Checked {
        let (position, content) = (entry.position(), content(entry));
        if let Some(made) = self.made(entry.index, entry.term) {
            ensure!(made.content == content, "there are two entries {position}");
            ensure!(
                made.previous == previous,
                "{position} follows terms {} and {previous}",
                made.previous
            );
            return Ok(());
        }
        let Some(applied) = created_by else {
            ensure!(false, "{position} was not created by a leader");
            return Ok(());
        };
        ensure!(previous <= entry.term, "{position} follows term {previous}");
        let Some(slot) = self.slot(entry.index) else {
            ensure!(false, "{position} is older than the cluster");
            return Ok(());
        };
        if self.made.len() <= slot {
            self.made.resize_with(slot + 1, Vec::new);
        }
        self.made[slot].push(Created { term: entry.term, previous, content, applied });
        Ok(())
    }

    /// Checks that a leader had applied the previous configuration change before it proposed this
    /// one.
    pub(crate) fn check_change(&self, change: Position, earlier: Index) -> Checked {
        let made = self.made(change.index, change.term);
        ensure!(
            made.is_some_and(|made| earlier <= made.applied),
            "{change} changes the configuration, the change at {earlier} was not applied yet"
        );
        Ok(())
    }

    /// The highest index that is known to be committed.
    pub(crate) fn committed(&self) -> Index {
        Index(self.initial.index.0 + self.committed.len() as u64)
    }

    /// The number of committed entries in whose place a later leader had created another one.
    pub(crate) fn overruled(&self) -> u64 {
        let places = self.committed.iter().zip(&self.made);
        places.filter(|(term, made)| made.iter().any(|made| made.term > **term)).count() as u64
    }

    /// The term of the entry at `index`, if it is committed.
    pub(crate) fn committed_term(&self, index: Index) -> Option<Term> {
        if index == self.initial.index {
            return Some(self.initial.term);
        }
        self.committed.get(self.slot(index)?).copied()
    }

    /// The leader of `position.term` commits up to `position`.
    pub(crate) fn commit(
        &mut self,
        position: Position,
        term_at: impl Fn(Index) -> Option<Term>,
    ) -> Checked {
        while self.committed() < position.index {
            let index = self.committed().next();
            let Some(term) = term_at(index) else {
                ensure!(false, "commits {position} without {index}");
                break;
            };
            self.committed.push(term);
        }
        self.commits.insert(position.term, position.index);
        Ok(())
    }

    /// The last position that was committed in a term before `term`.
    pub(crate) fn committed_before(&self, term: Term) -> Position {
        let highest = self.commits.range(..term).map(|(_, &index)| index).max();
        let index = highest.unwrap_or(self.initial.index);
        Position::new(index, self.committed_term(index).unwrap_or_default())
    }

    /// Checks that an entry returned for applying is the one that was committed.
    pub(crate) fn check_committed(&self, entry: &Entry) -> Checked {
        let term = self.committed_term(entry.index);
        ensure!(
            term == Some(entry.term),
            "delivers {}, committed there is term {term:?}",
            entry.position()
        );
        let made = self.made(entry.index, entry.term);
        ensure!(
            made.is_some_and(|made| made.content == content(entry)),
            "delivers {} with other content",
            entry.position()
        );
        Ok(())
    }

    /// Checks the state after the entry at `index`. Returns whether it was applied for the first
    /// time.
    pub(crate) fn applied(&mut self, index: Index, state: u64) -> Checked<bool> {
        let slot = self.slot(index).unwrap_or_default();
        if slot == self.states.len() {
            self.states.push(state);
            return Ok(true);
        }
        ensure!(
            self.states.get(slot) == Some(&state),
            "has a different state than other members after {index}"
        );
        Ok(false)
    }
}
