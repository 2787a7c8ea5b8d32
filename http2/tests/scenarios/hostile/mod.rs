//! Clients that are made of arbitrary bytes: no bytes lead to a panic, the same bytes mean the same
//! in whatever pieces they come, and the memory stays within what the limits promise.
//!
//! The fuzzer in `fuzz/` runs the same function. `SEED=n` repeats one client, and
//! `REVD_SOAK_SECONDS=n` looks for new ones.

mod frames;

use revd_sim::runs::{self, Seeds};
use revd_sim::{Chance, check_minima};

revd_sim::totals! {
    events: "events",
    refused: "connections that broke a rule",
    left: "connections that did not",
}

#[test]
fn no_client_gets_more_than_its_share_of_memory_or_a_panic() {
    let seeds = Seeds::wanted(6_000);
    let all = runs::each(seeds, |seed| {
        let mut chance = Chance::new(seed);
        let data: Vec<u8> = (0..chance.size(0, 250)).map(|_| chance.next() as u8).collect();
        let outcome = frames::attack(&data);
        let refused = u64::from(outcome.fatal.is_some());
        Totals { events: outcome.events.len() as u64, refused, left: 1 - refused }
    });
    println!("{}", all.totals);
    if seeds.are_fixed() {
        let Totals { events, refused, left } = all.totals;
        check_minima(&[
            (events, 22_000, "events"),
            (refused, 3_000, "connections that broke a rule"),
            (left, 800, "connections that did not"),
        ]);
    }
}
