//! Numbers the states and inputs of single members, and computes each of their steps only once.

use std::collections::HashMap;
use std::rc::Rc;

use revd_raft::Role;
use revd_sim::Checked;

use super::scope::Scope;
use super::step::{Input, Outcome};
use crate::machine::fingerprint;
use crate::member::Member;
use crate::oracle::Oracle;
use crate::world::World;

pub(super) type StateId = u32;
pub(super) type InputId = u32;

/// One state of one member.
pub(super) struct Local {
    pub(super) member: Member,
    /// A digest of the part that matters to other members and to the checks of their steps: the
    /// disk, and a leader's term, log and heartbeat round.
    pub(super) shared: u64,
    /// A digest of all that the oracle sees of it, which is all but the core's private fields.
    visible: u64,
    /// The steps that are known so far, in the order of their inputs. `None` has no effect.
    steps: Vec<(InputId, Option<Rc<Step>>)>,
}

pub(super) struct Step {
    pub(super) next: StateId,
    pub(super) sent: Vec<InputId>,
    /// A digest of all that the oracle sees of the step, or `None` if it sees no change and the
    /// step is no request.
    pub(super) visible: Option<u64>,
}

pub(super) struct Cache {
    pub(super) scope: Scope,
    pub(super) world: World,
    states: Vec<Local>,
    inputs: Vec<Input>,
    state_ids: HashMap<u64, StateId>,
    input_ids: HashMap<u64, InputId>,
}

impl Cache {
    pub(super) fn new(scope: Scope, world: World) -> Cache {
        let (state_ids, input_ids) = Default::default();
        Cache { scope, world, states: Vec::new(), inputs: Vec::new(), state_ids, input_ids }
    }

    pub(super) fn state(&self, id: StateId) -> &Local {
        &self.states[id as usize]
    }

    pub(super) fn input(&self, id: InputId) -> &Input {
        &self.inputs[id as usize]
    }

    pub(super) fn receiver(&self, message: InputId) -> usize {
        self.input(message).receiver().expect("only messages are sent")
    }

    /// Sets the members that the oracle sees beside the one that takes a step.
    pub(super) fn set_context(&mut self, members: &[StateId]) {
        self.world.members = members.iter().map(|&id| self.state(id).member.clone()).collect();
    }

    pub(super) fn input_id(&mut self, input: Input) -> InputId {
        *self.input_ids.entry(fingerprint(&input)).or_insert_with(|| {
            self.inputs.push(input);
            self.inputs.len() as InputId - 1
        })
    }

    pub(super) fn state_id(&mut self, member: Member) -> StateId {
        let (raft, status) = (member.core(), member.status());
        let round = raft.heartbeat_rounds().map(|(latest, _)| latest);
        let leader = (status.role == Role::Leader).then_some((status.term, status.last, round));
        let shared = fingerprint((member.life, member.last_read, member.disk.contents(), leader));
        let visible = fingerprint((shared, member.driver_state(), status, raft.configuration()));
        *self.state_ids.entry(fingerprint((visible, raft))).or_insert_with(|| {
            self.states.push(Local { member, shared, visible, steps: Vec::new() });
            self.states.len() as StateId - 1
        })
    }

    /// The step of a member, unless it is impossible, leaves the scope, or has no effect.
    pub(super) fn step(
        &mut self,
        state: StateId,
        input: InputId,
        oracle: &Oracle,
    ) -> Checked<Option<Rc<Step>>> {
        let steps = &self.states[state as usize].steps;
        let place = match steps.binary_search_by_key(&input, |known| known.0) {
            Ok(place) => return Ok(steps[place].1.clone()),
            Err(place) => place,
        };
        let step = self.compute(state, input, oracle)?.map(Rc::new);
        self.states[state as usize].steps.insert(place, (input, step.clone()));
        Ok(step)
    }

    fn compute(
        &mut self,
        state: StateId,
        input: InputId,
        oracle: &Oracle,
    ) -> Checked<Option<Step>> {
        if !self.input(input).is_possible(&self.state(state).member) {
            return Ok(None);
        }
        let (member, outcome) = self.run(state, input, oracle)?;
        if !self.scope.contains(member.core()) {
            return Ok(None);
        }
        let next = self.state_id(member);
        let sent: Vec<_> = outcome.sent.into_iter().map(|input| self.input_id(input)).collect();
        let [before, after] = [state, next].map(|id| self.state(id).visible);
        let has_output = outcome.outputs != 0;
        let is_visible = before != after || has_output || self.input(input).request().is_some();
        let visible = is_visible.then(|| fingerprint((before, input, after, outcome.outputs)));
        Ok((next != state || has_output).then_some(Step { next, sent, visible }))
    }

    /// Runs and checks a step. Afterwards the world's oracle is `oracle` after the step.
    pub(super) fn run(
        &mut self,
        state: StateId,
        input: InputId,
        oracle: &Oracle,
    ) -> Checked<(Member, Outcome)> {
        let member = self.state(state).member.clone();
        let slot = member.life.member;
        let context = std::mem::replace(&mut self.world.members[slot], member);
        self.world.oracle.clone_from(oracle);
        let outcome = self.world.step(&self.scope, slot, &self.inputs[input as usize])?;
        Ok((std::mem::replace(&mut self.world.members[slot], context), outcome))
    }
}
