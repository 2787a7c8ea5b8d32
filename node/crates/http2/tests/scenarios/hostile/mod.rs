//! Randomized tests with hostile clients: no input causes a panic, the result does not depend on
//! how the input is split, and memory stays within the limits.
//!
//! The fuzz target in `fuzz/` runs the same checks. `SEED=n` repeats the run with that seed, and
//! `REVD_SOAK_SECONDS=n` tries new seeds for n seconds.

mod frames;

use revd_sim::runs::{self, Seeds};
use revd_sim::{Chance, check_minima};

revd_sim::totals! {
    events: "events",
    failed: "connections that broke a rule",
    survived: "connections that did not",
}

#[test]
fn no_client_gets_more_than_its_share_of_memory_or_a_panic() {
    let seeds = Seeds::wanted(6_000);
    let all = runs::each(seeds, |seed| {
        let mut rng = Chance::new(seed);
        let data: Vec<u8> = (0..rng.size(0, 250)).map(|_| rng.next() as u8).collect();
        let outcome = frames::attack(&data);
        let failed = u64::from(outcome.fatal.is_some());
        Totals { events: outcome.events.len() as u64, failed, survived: 1 - failed }
    });
    println!("{}", all.totals);
    if seeds.are_fixed() {
        let Totals { events, failed, survived } = all.totals;
        check_minima(&[
            (events, 22_000, "events"),
            (failed, 3_000, "connections that broke a rule"),
            (survived, 800, "connections that did not"),
        ]);
    }
}
