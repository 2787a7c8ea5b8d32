//! Lets the exhaustive search in `tests/simulation` recognize a state that it has seen before.
//!
//! `Hash` is derived, so it covers every field. The few fields that differ between states with the
//! same behaviour are reset here.

use crate::nonce::Nonces;
use crate::number::FetchNumber;
use crate::output::Role;
use crate::pool::VecPool;
use crate::protocol::persistence::Persistence;
use crate::raft::Raft;
use crate::rng::Rng;
use crate::status::Stats;

impl Raft {
    /// Resets the random numbers, counters and buffers. The next nonce depends only on `seed`. No
    /// fetch may be outstanding.
    pub fn normalize(&mut self, seed: u64) {
        (self.rng, self.nonces) = (Rng::new(0), Nonces(Rng::new(seed)));
        self.election_timeout = self.config.election_ticks;
        (self.stats, self.pool) = (Stats::default(), VecPool::default());
        self.last_fetch = FetchNumber(0);
        if self.persistence.is_idle() {
            self.persistence = Persistence::new(self.persistence.durable);
        }
        let is_campaigning = matches!(self.role, Role::PreCandidate | Role::Candidate);
        if !is_campaigning && self.suspicion.is_none() {
            self.votes.begin(false);
        }
    }
}
