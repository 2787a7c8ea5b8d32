//! Nonces that identify read index requests between members.
//!
//! A response may arrive after the requester has restarted. If requests were numbered from 1 after
//! each start, the requester could mistake the response to an old request for the response to a new
//! one. So this crate chooses the ids that are sent between members, and applications may number
//! their reads as they like.
//!
//! This crate has no clock and no persistent counter, so the random seed is what distinguishes two
//! starts of a member. An application might pass the same seed at every start. So the nonces also
//! depend on the term, vote and log position that the member starts with, and on the round number
//! of every heartbeat received, which a leader never repeats.

use crate::initial_state::InitialState;
use crate::number::ReadId;
use crate::rng::Rng;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Nonces(pub(crate) Rng);

impl Nonces {
    pub(crate) fn new(seed: u64, restart: &InitialState) -> Nonces {
        let mut nonces = Nonces(Rng::new(seed));
        let (last, applied) = (restart.log.last(), restart.applied);
        let vote = restart.hard_state.vote.map_or(0, |node| node.0);
        let recovering = u64::from(restart.recovering.is_some());
        let term = restart.hard_state.term.0;
        let found = [term, vote, last.term.0, last.index.0, applied.index.0, recovering];
        found.into_iter().for_each(|number| nonces.mix(number));
        nonces
    }

    /// Mixes in a number that is likely to differ between starts.
    pub(crate) fn mix(&mut self, number: u64) {
        self.0 = Rng::new(self.0.next() ^ number);
    }

    pub(crate) fn next(&mut self) -> ReadId {
        ReadId(self.0.next())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Config, Configuration, HardState, NodeId, Position, Term};

    fn nonces_after_start(seed: u64, term: u64, heard: &[u64]) -> Nonces {
        let hard_state = HardState { term: Term(term), vote: None };
        let members = Configuration::single_voter(NodeId(1));
        let config = Config::new(NodeId(1));
        let restart = InitialState::new(&config, hard_state, Position::default(), members);
        let mut nonces = Nonces::new(seed, &restart);
        heard.iter().for_each(|&round| nonces.mix(round));
        nonces
    }

    #[test]
    fn different_starts_share_no_nonce() {
        let starts = [
            nonces_after_start(1, 1, &[]),
            nonces_after_start(2, 1, &[]),
            nonces_after_start(1, 2, &[]),
            nonces_after_start(1, 1, &[7]),
        ];
        let mut seen = BTreeSet::new();
        for mut nonces in starts {
            (0..1_000).for_each(|_| assert!(seen.insert(nonces.next()), "duplicate nonce"));
        }
    }
}
