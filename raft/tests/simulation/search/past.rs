//! What the states of a group have in common.

use std::rc::Rc;

use revd_sim::Checked;

use super::cache::{Cache, InputId, StateId};
use super::scope::{Budget, Request};
use super::step::Input;
use crate::machine::fingerprint;
use crate::member::Member;
use crate::oracle::Oracle;

/// Identifies a group.
pub(super) type Key = u64;

#[derive(Clone)]
pub(super) struct Past {
    pub(super) oracle: Rc<Oracle>,
    pub(super) budget: Budget,
    /// A digest of the order of reads and heartbeat rounds. The response to a round is valid only
    /// for earlier reads, so it must not be combined with a leader that has seen another order.
    rounds: u64,
}

impl Past {
    pub(super) fn new(cache: &Cache) -> Past {
        Past { oracle: Rc::new(cache.world.oracle.clone()), budget: cache.scope.budget, rounds: 0 }
    }

    /// The group of these members after this past.
    pub(super) fn key(&self, cache: &Cache, members: &[StateId]) -> Key {
        let shared: Vec<_> = members.iter().map(|&state| cache.state(state).shared).collect();
        fingerprint((self.oracle.record(), self.budget, self.rounds, shared))
    }

    /// The inputs other than messages that a member can get next.
    pub(super) fn local_inputs(&self, cache: &mut Cache, slot: usize) -> Vec<InputId> {
        let scope = &cache.scope;
        let mut inputs = Input::local(scope, self.budget, self.oracle.committed_position());
        let is_first = self.budget.of(Request::Timeout) == scope.budget.of(Request::Timeout);
        if is_first && slot > 0 && scope.is_symmetric() {
            // Whichever member times out first can be called member 1.
            inputs.retain(|input| !matches!(input, Input::Timeout));
        }
        inputs.into_iter().map(|input| cache.input_id(input)).collect()
    }

    /// Lets the oracle check a step after this past, and returns the past after the step.
    pub(super) fn after(&self, cache: &mut Cache, state: StateId, input: InputId) -> Checked<Past> {
        let (member, _) = cache.run(state, input, &self.oracle)?;
        let budget = self.budget.after(cache.input(input).request());
        let begins_round = round(&member) > round(&cache.state(state).member);
        let reads = (budget.of(Request::Read), budget.of(Request::Damage));
        let rounds = if begins_round { fingerprint((self.rounds, reads)) } else { self.rounds };
        Ok(Past { oracle: Rc::new(cache.world.oracle.clone()), budget, rounds })
    }

    /// A number that nearly every step between groups increases. Visiting the groups in this order
    /// saves visiting them again. The result is the same in any order.
    pub(super) fn rank(&self, cache: &Cache, members: &[StateId]) -> u64 {
        let of_member = |&state: &StateId| {
            let member = &cache.state(state).member;
            let (durable, last) = (member.disk.hard_state, member.disk.last());
            let led = if member.is_leader() { 1 + member.status().last.index.0 } else { 0 };
            let voted = 64 * durable.term.0 + u64::from(durable.vote.is_some());
            voted + 8 * last.term.0 + last.index.0 + led + round(member)
        };
        let spent = cache.scope.budget.sum() - self.budget.sum();
        1_000 * spent + self.oracle.committed().0 + members.iter().map(of_member).sum::<u64>()
    }
}

/// A leader's latest heartbeat round, or 0.
fn round(member: &Member) -> u64 {
    member.core().heartbeat_rounds().map_or(0, |(latest, _)| latest)
}
