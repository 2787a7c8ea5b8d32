//! Random walks without a clock.
//!
//! With a clock, faults last long, and few runs interrupt several elections in a row, which most
//! bugs of Raft need. A walk lets only some members run for a few steps, and then others. Any timer
//! may expire at any step, and any pending message, write or entry may be the next to complete.
//! The driver, the oracle and the final check of liveness are those of the simulation.

mod rare;
mod steps;

use std::time::Instant;

use revd_sim::runs::{Seeds, run_all};

pub(crate) use steps::Walk;

/// The number of walks in the long tier.
const WALKS: u64 = 40_000;

#[test]
fn every_rule_holds_in_any_order_of_events() {
    let one_in = revd_sim::sample(16);
    let (seeds, started) = (Seeds::wanted(WALKS / one_in), Instant::now());
    let all = run_all::<Walk>(seeds);
    println!("{} walks in {:.1} s\n{}", all.runs, started.elapsed().as_secs_f64(), all.totals);
    if seeds.are_fixed() {
        let minima: Vec<_> = rare::names().map(|name| (all.totals.of(name), 1, name)).collect();
        revd_sim::check_minima(&minima);
        assert!(all.totals.of(rare::STALLED) <= all.runs / 20, "too many walks have stalled");
    }
}
