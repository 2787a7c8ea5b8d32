//! Crash tests: cuts the power during every disk change of generated workloads. The recovered log
//! must have everything that was acknowledged, and nothing that was never appended.
//!
//! The tests count crash *points*. A point is a distinct combination of a workload, the operation
//! that the power cut interrupted, and the unsynced changes that survived. If a run has several
//! power cuts, the point includes the operation and the surviving changes of each. `SEED=n` repeats
//! a workload. `cargo test -p revd-wal --all-features --test simulation crash:: -- --nocapture`
//! prints the number of points for each phase, that is, for each thing that the WAL was doing when
//! the power failed.

mod explore;
mod phase;
mod repeated;
mod threads;
mod trace;

use std::time::Instant;

use explore::{Explorer, Plan};
use phase::{Histogram, Phase};
use revd_sim::runs::{self, Seeds};

/// The limit of workloads in a run, so that a run with too few points ends.
const WORKLOADS_MAX: u64 = 600;

/// Runs workloads until there are `total` points, and at least `each` in every required phase.
fn explore(first_seed: u64, total: u64, each: u64, refuse_direct: bool) {
    let mut histogram = Histogram::default();
    let plan = |seed: u64| Plan {
        seed,
        steps: if seed % 8 == 7 { 200 } else { 48 },
        refuse_direct,
        long: seed.is_multiple_of(16),
        outcomes: 8,
    };
    let seeds = Seeds::wanted(0);
    if !seeds.are_fixed() {
        let all = runs::each(seeds, |seed| {
            let mut histogram = Histogram::default();
            Explorer::run(plan(seed), &mut histogram);
            histogram
        });
        return println!("{} workloads\n{}", all.runs, all.totals);
    }
    let (total, each) = (total / revd_sim::sample(10), each / revd_sim::sample(10));
    let begun = Instant::now();
    for seed in first_seed..first_seed + WORKLOADS_MAX {
        if histogram.reaches(total, each) {
            println!("{} workloads, {:.1?}\n{histogram}", seed - first_seed, begun.elapsed());
            break;
        }
        Explorer::run(plan(seed), &mut histogram);
    }
    assert!(histogram.reaches(total, each), "{total} and {each} points wanted:\n{histogram}");
}

#[test]
fn power_cuts_lose_nothing_that_was_acknowledged() {
    explore(0, 50_000, 1_000, false);
}

#[test]
fn power_cuts_lose_nothing_where_each_batch_needs_a_sync() {
    explore(10_000, 50_000, 1_000, true);
}

#[test]
fn power_cuts_among_threads_lose_nothing_that_was_acknowledged() {
    let mut histogram = Histogram::default();
    for seed in 0..6 {
        threads::explore(seed, &mut histogram);
    }
    println!("{histogram}");
    assert!(histogram.of(Phase::Threads) >= 1000, "{histogram}");
}
