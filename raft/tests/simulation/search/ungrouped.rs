//! Checks the grouping itself, against a plain search that keeps each state apart.

use std::collections::HashSet;

use super::groups::Search;
use super::scope::{Request, Scope, Slow};
use crate::machine::fingerprint;
use crate::world::World;

/// Visits each state with its own set of messages, and checks that its group contains it. Returns
/// the number of states, and the number of groups that they belong to.
fn visit_each_state(Search { mut cache, groups, .. }: Search) -> (usize, usize) {
    cache.world = World::initial(&cache.scope, None).unwrap();
    let (mut stack, mut seen, mut keys) = (Vec::new(), HashSet::new(), HashSet::new());
    stack.push(Search::start(&mut cache));
    while let Some((past, sets)) = stack.pop() {
        let members = sets.examples();
        let key = past.key(&cache, &members);
        if !seen.insert(fingerprint((key, &sets))) {
            continue;
        }
        keys.insert(key);
        let group = groups.get(&key).expect("the search has missed a group");
        assert!(!group.sets.clone().absorb(sets.clone()), "a group lacks one of its states");
        cache.set_context(&members);
        for (slot, &state) in members.iter().enumerate() {
            let mut inputs = past.local_inputs(&mut cache, slot);
            inputs.extend(sets.messages.iter().filter(|&&message| cache.receiver(message) == slot));
            for input in inputs {
                let Some(step) = cache.step(state, input, &past.oracle).unwrap() else { continue };
                let mut next = sets.clone();
                next.members[slot] = [step.next].into();
                next.messages.extend(&step.sent);
                stack.push((past.after(&mut cache, state, input).unwrap(), next));
            }
        }
    }
    (seen.len(), keys.len())
}

#[test]
fn the_groups_contain_every_reachable_state() {
    use Request::*;
    for scope in [
        Scope::new(&[(Timeout, 1), (Proposal, 1)]),
        Scope::new(&[(Timeout, 1), (Crash, 1)]).slow(&[Slow::Disk]),
        Scope::new(&[(Timeout, 2), (Read, 1)]).members(2, 0),
    ] {
        let search = Search::run(&scope, None).unwrap();
        let groups = search.groups.len();
        let (states, reached) = visit_each_state(search);
        println!("{states} states in {reached} of {groups} groups");
        assert!(states > 2 * groups, "the scope is too small to test the grouping");
    }
}
