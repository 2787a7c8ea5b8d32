//! An exhaustive search of the real [`Raft`](revd_raft::Raft) in small scopes.
//!
//! A scope limits the requests: timeouts, proposals, crashes and so on. They may occur at any
//! member and at any step. A message stays in the network for good, so it may be lost, duplicated,
//! or delivered after any later one. The simulation's driver runs each step, and its oracle checks
//! it.
//!
//! Most steps change only what is private to one member, such as a leader's progress, and so they
//! are independent of the other members' steps. Their interleavings are not enumerated. Instead,
//! all states with the same disks, leaders and record of the oracle form a *group*. A group has one
//! set of states for each member, and one set of messages, and stands for all their combinations. A
//! step either adds to these sets, or leads to another group.
//!
//! The groups thus contain every reachable state, and may contain unreachable ones. A scope that
//! passes has no violation. One that fails prints the steps between groups, which show whether the
//! violation is reachable. If it is not, `Local::shared` or `Past` must tell more states apart.
//! States are compared by digests of 64 bits.
//!
//! `SEED=n` runs only the scope with that number.

mod cache;
mod cases;
mod groups;
mod past;
mod scope;
mod sets;
mod step;
mod ungrouped;
mod visit;

use std::time::Instant;

use revd_raft::without_asserts;
use revd_sim::Violation;
use revd_sim::runs::{Seeds, each};

use cases::Case;
use groups::Search;

/// Runs `test` for each case, on all cores.
fn for_each(cases: &[Case], test: impl Fn(u64, &Case) + Sync) {
    each(Seeds::wanted(cases.len() as u64), |number| {
        cases.get(number as usize).inspect(|case| test(number, case));
        1
    });
}

#[test]
fn every_rule_holds_in_every_state_of_each_scope() {
    for_each(&cases::all(), |number, Case { name, scope, subject, .. }| {
        let started = Instant::now();
        let search = Search::run(scope, None);
        let search = search.unwrap_or_else(|Violation(fault)| panic!("{name}:\n{fault}"));
        let groups = search.groups.values();
        println!(
            "{number:>2} {name}: {} states in {} groups, depth {}, {:.1} s",
            groups.clone().map(|group| group.sets.combinations()).sum::<u64>(),
            groups.len(),
            groups.map(|group| group.depth).max().unwrap(),
            started.elapsed().as_secs_f64(),
        );
        assert!(subject(&search.cache.world.totals) > 0, "{name} does not reach its subject");
    });
}

#[test]
fn planted_bugs_are_found() {
    for_each(&cases::all(), |_, Case { name, scope, bugs, .. }| {
        for &bug in *bugs {
            let found = without_asserts(|| Search::run(scope, Some(bug))).err();
            let Violation(fault) = found.unwrap_or_else(|| panic!("{name} misses {bug:?}"));
            println!("{bug:?}, in {name}: {}", fault.lines().last().unwrap());
        }
    });
}
