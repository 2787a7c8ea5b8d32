//! Computes all groups of states that a scope can reach.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};

use revd_raft::Bug;
use revd_sim::{Checked, Violation};

use super::cache::{Cache, InputId};
use super::past::{Key, Past};
use super::scope::Scope;
use super::sets::Sets;
use super::visit::Visit;
use crate::world::World;

pub(super) struct Group {
    pub(super) past: Past,
    pub(super) sets: Sets,
    /// The step that first led here, and the number of such steps since the start.
    origin: Option<Origin>,
    pub(super) depth: u32,
    is_queued: bool,
}

#[derive(Clone, Copy)]
struct Origin {
    group: Key,
    slot: usize,
    input: InputId,
}

pub(super) struct Search {
    pub(super) cache: Cache,
    pub(super) groups: HashMap<Key, Group>,
    /// The groups that have grown since their last visit, by rank.
    queue: BinaryHeap<Reverse<(u64, Key)>>,
}

impl Search {
    /// Visits groups until none grows any more.
    pub(super) fn run(scope: &Scope, bug: Option<Bug>) -> Checked<Search> {
        let mut cache = Cache::new(scope.clone(), World::initial(scope, bug)?);
        let (past, sets) = Search::start(&mut cache);
        let mut search = Search { cache, groups: HashMap::new(), queue: BinaryHeap::new() };
        search.join(past, sets, None);
        while let Some(Reverse((_, key))) = search.queue.pop() {
            search.visit(key)?;
        }
        Ok(search)
    }

    /// The state of the cache's world.
    pub(super) fn start(cache: &mut Cache) -> (Past, Sets) {
        let members = cache.world.members.clone().into_iter();
        let members = members.map(|member| [cache.state_id(member)].into()).collect();
        (Past::new(cache), Sets { members, messages: BTreeSet::new() })
    }

    /// Adds states and messages to their group.
    fn join(&mut self, past: Past, sets: Sets, origin: Option<Origin>) {
        let members = sets.examples();
        let (key, rank) = (past.key(&self.cache, &members), past.rank(&self.cache, &members));
        if let Some(group) = self.groups.get_mut(&key) {
            if !group.sets.absorb(sets) || std::mem::replace(&mut group.is_queued, true) {
                return;
            }
        } else {
            let depth = origin.map_or(0, |origin| self.groups[&origin.group].depth + 1);
            self.groups.insert(key, Group { past, sets, origin, depth, is_queued: true });
        }
        self.queue.push(Reverse((rank, key)));
    }

    fn visit(&mut self, key: Key) -> Checked {
        let group = self.groups.get_mut(&key).unwrap();
        group.is_queued = false;
        let mut visit = Visit::new(&mut self.cache, &group.past, std::mem::take(&mut group.sets));
        while let Some((slot, state, input)) = visit.next_step() {
            if let Err(fault) = visit.take(slot, state, input) {
                return Err(self.explain(Origin { group: key, slot, input }, &fault));
            }
        }
        let Visit { sets, exits, .. } = visit;
        group.sets = sets.clone();
        for ((slot, _), exit) in exits {
            let mut sets = sets.clone();
            sets.members[slot] = exit.states;
            sets.messages.extend(exit.sent);
            self.join(exit.past, sets, Some(Origin { group: key, slot, input: exit.input }));
        }
        Ok(())
    }

    /// Adds the steps that lead to a violation, without those that stay within a group.
    fn explain(&self, last: Origin, Violation(fault): &Violation) -> Violation {
        let path = std::iter::successors(Some(last), |step| self.groups[&step.group].origin);
        let line =
            |step: Origin| format!("{} <- {:?}\n", step.slot + 1, self.cache.input(step.input));
        let lines: Vec<String> = path.map(line).collect();
        Violation(lines.into_iter().rev().collect::<String>() + fault)
    }
}
