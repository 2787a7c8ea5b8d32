//! The sets of states and messages of one group.

use std::collections::BTreeSet;

use super::cache::{InputId, StateId};

/// Stands for each combination of one state of each member, with any of the messages in flight.
#[derive(Clone, Default, Hash)]
pub(super) struct Sets {
    pub(super) members: Vec<BTreeSet<StateId>>,
    pub(super) messages: BTreeSet<InputId>,
}

impl Sets {
    /// One state of each member.
    pub(super) fn examples(&self) -> Vec<StateId> {
        self.members.iter().map(|states| *states.first().unwrap()).collect()
    }

    /// The number of combinations of the members' states.
    pub(super) fn combinations(&self) -> u64 {
        self.members.iter().map(|states| states.len() as u64).product()
    }

    /// Adds all of `other`, and returns whether any of it was new.
    pub(super) fn absorb(&mut self, other: Sets) -> bool {
        let before = self.size();
        self.messages.extend(other.messages);
        self.members.iter_mut().zip(other.members).for_each(|(own, other)| own.extend(other));
        self.size() > before
    }

    fn size(&self) -> usize {
        self.messages.len() + self.members.iter().map(BTreeSet::len).sum::<usize>()
    }
}
