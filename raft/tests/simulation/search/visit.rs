//! Takes every step in one group, also from the states that these steps add to it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use revd_sim::Checked;

use super::cache::{Cache, InputId, StateId, Step};
use super::past::{Key, Past};
use super::sets::Sets;

/// The steps of one member that lead to the same other group.
pub(super) struct Exit {
    pub(super) past: Past,
    /// The input of the first such step.
    pub(super) input: InputId,
    pub(super) states: BTreeSet<StateId>,
    pub(super) sent: BTreeSet<InputId>,
}

pub(super) struct Visit<'a> {
    cache: &'a mut Cache,
    past: &'a Past,
    key: Key,
    examples: Vec<StateId>,
    pub(super) sets: Sets,
    /// By the slot of the member, and the group that it leads to.
    pub(super) exits: BTreeMap<(usize, Key), Exit>,
    pairs: Vec<Pairs>,
    /// The group that a step leads to, by all that the oracle sees of the step.
    targets: HashMap<u64, Key>,
}

impl<'a> Visit<'a> {
    pub(super) fn new(cache: &'a mut Cache, past: &'a Past, sets: Sets) -> Visit<'a> {
        let examples = sets.examples();
        cache.set_context(&examples);
        let of_member = |(slot, states)| Pairs::new(states, past.local_inputs(cache, slot));
        let mut pairs: Vec<_> = sets.members.iter().enumerate().map(of_member).collect();
        sets.messages.iter().for_each(|&message| pairs[cache.receiver(message)].add_input(message));
        let (key, (exits, targets)) = (past.key(cache, &examples), Default::default());
        Visit { cache, past, key, examples, sets, exits, pairs, targets }
    }

    /// A slot, a state of that member and an input that it has not had yet.
    pub(super) fn next_step(&mut self) -> Option<(usize, StateId, InputId)> {
        let mut members = self.pairs.iter_mut().enumerate();
        members.find_map(|(slot, pairs)| pairs.next().map(|(state, input)| (slot, state, input)))
    }

    pub(super) fn take(&mut self, slot: usize, state: StateId, input: InputId) -> Checked {
        let Some(step) = self.cache.step(state, input, &self.past.oracle)? else { return Ok(()) };
        let target = self.target(slot, state, input, &step)?;
        if let Some(exit) = self.exits.get_mut(&(slot, target)) {
            exit.states.insert(step.next);
            exit.sent.extend(&step.sent);
            return Ok(());
        }
        if self.sets.members[slot].insert(step.next) {
            self.pairs[slot].states.push((step.next, 0));
        }
        for &message in step.sent.iter().filter(|&&message| self.sets.messages.insert(message)) {
            self.pairs[self.cache.receiver(message)].add_input(message);
        }
        Ok(())
    }

    /// The group that a step leads to. The oracle checks the step, unless it has checked one that
    /// looks the same.
    fn target(&mut self, slot: usize, state: StateId, input: InputId, step: &Step) -> Checked<Key> {
        let Some(visible) = step.visible else { return Ok(self.key) };
        if let Some(&target) = self.targets.get(&visible) {
            return Ok(target);
        }
        let past = self.past.after(self.cache, state, input)?;
        let mut members = self.examples.clone();
        members[slot] = step.next;
        let target = past.key(self.cache, &members);
        if target != self.key {
            let (states, sent) = Default::default();
            self.exits.entry((slot, target)).or_insert(Exit { past, input, states, sent });
        }
        self.targets.insert(visible, target);
        Ok(target)
    }
}

/// Yields each pair of a member's states and inputs once, while both lists grow.
struct Pairs {
    /// Each state, and the number of inputs that it has had.
    states: Vec<(StateId, usize)>,
    inputs: Vec<InputId>,
    /// The states before this one have had all inputs.
    current: usize,
}

impl Pairs {
    fn new(states: &BTreeSet<StateId>, inputs: Vec<InputId>) -> Pairs {
        let states = states.iter().map(|&state| (state, 0)).collect();
        Pairs { states, inputs, current: 0 }
    }

    fn add_input(&mut self, input: InputId) {
        self.inputs.push(input);
        self.current = 0;
    }

    fn next(&mut self) -> Option<(StateId, InputId)> {
        loop {
            let (state, done) = self.states.get_mut(self.current)?;
            if let Some(&input) = self.inputs.get(*done) {
                *done += 1;
                return Some((*state, input));
            }
            self.current += 1;
        }
    }
}
