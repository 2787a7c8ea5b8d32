//! All durable votes and all elected leaders, as recorded by the safety checker (the *oracle*).

use std::collections::BTreeMap;

use revd_raft::Term;
use revd_sim::{Checked, ensure};

#[derive(Clone, Default, Hash)]
pub(crate) struct Votes {
    /// The candidate chosen by each voter in each term. Votes are never removed.
    given: BTreeMap<(Term, usize), usize>,
    /// The leader of each term.
    leaders: Vec<Option<usize>>,
}

impl Votes {
    /// Records a vote, and checks that it is the voter's only one in this term.
    pub(crate) fn give(&mut self, term: Term, voter: usize, candidate: usize) -> Checked {
        let earlier = *self.given.entry((term, voter)).or_insert(candidate);
        ensure!(
            earlier == candidate,
            "votes for {} in term {term}, after {}",
            candidate + 1,
            earlier + 1
        );
        Ok(())
    }

    /// The candidate that a member has voted for durably.
    pub(crate) fn durable(&self, term: Term, voter: usize) -> Option<usize> {
        self.given.get(&(term, voter)).copied()
    }

    /// All votes in a term, as ids (voter, candidate).
    pub(crate) fn of(&self, term: Term) -> Vec<(usize, usize)> {
        let votes = self.given.range((term, 0)..=(term, usize::MAX));
        votes.map(|(&(_, voter), &candidate)| (voter + 1, candidate + 1)).collect()
    }

    /// Records a leader, and checks that the term has had no other. A restarted leader must not
    /// lead the same term again.
    pub(crate) fn elected(&mut self, term: Term, slot: usize) -> Checked {
        let number = term.0 as usize;
        if self.leaders.len() <= number {
            self.leaders.resize(number + 1, None);
        }
        let earlier = self.leaders[number].replace(slot);
        ensure!(
            earlier.is_none(),
            "leads in term {term}, which member {} led already",
            earlier.unwrap_or_default() + 1
        );
        Ok(())
    }

    pub(crate) fn leader(&self, term: Term) -> Option<usize> {
        self.leaders.get(term.0 as usize).copied().flatten()
    }
}
