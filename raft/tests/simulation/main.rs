//! Whole clusters under faults of every kind. Each run follows from one seed, and an oracle outside
//! the core judges every step.
//!
//! - `cargo test -p revd-raft --test simulation` runs a sample, and with `REVD_LONG=1` all runs.
//! - `REVD_SOAK_SECONDS=n` runs new seeds for that time, as `cargo xtask soak` does.
//! - `SEED=n` repeats one run. A failed run is reduced to the calls and faults that it needs to
//!   fail. It prints them as `ONLY=…`, which repeats the run with these alone.
//! - `planted` plants bugs into the core, which the oracle must find.
//!
//! Start to read at `world`: its queue of events drives members (`member`) with disks (`disk`) and
//! state machines (`machine`) over a network. `plan` has the settings of a run. `client` makes
//! calls, `faults` causes faults, `heal` ends them, and `oracle` checks the rules.
//! `lone_voter` is a separate simulation, of a cluster of one.

// Functions that the tests share may unwrap, like the tests.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod client;
mod disk;
mod event;
mod faults;
mod heal;
mod lone_voter;
mod machine;
mod member;
mod oracle;
mod plan;
mod planted;
mod totals;
mod world;

use std::time::Instant;

use revd_sim::runs::{Seeds, World as _, run_all};

use totals::Totals;
use world::World;

/// The number of runs in the long tier. One run has about 20,000 steps.
const RUNS: u64 = 2_000;

#[test]
fn every_rule_holds_under_every_fault() {
    let one_in = revd_sim::sample(8);
    let (seeds, started) = (Seeds::wanted(RUNS / one_in), Instant::now());
    let all = run_all::<World>(seeds);
    let seconds = started.elapsed().as_secs_f64();
    let rate = all.totals.steps as f64 / seconds;
    println!("{} runs in {seconds:.1} s, {rate:.0} steps a second", all.runs);
    println!("{}", all.totals);
    if seeds.are_fixed() {
        check_minima(&all.totals, one_in);
    }
}

/// Checks that each kind of event has happened often enough for its checks to mean something.
///
/// The minima are about half of what these seeds gave when the test was written. The planted bugs
/// show how high they must be. The rarest one, which counts the answer to an old heartbeat for a
/// new round, shows in one of 75 runs, and every run has at least one event of each kind below. So
/// a bug that any such event could show has more than 25 chances of that size.
fn check_minima(totals: &Totals, one_in: u64) {
    let minima = [
        (totals.steps, 10_000_000, "steps"),
        (totals.messages, 10_000_000, "messages"),
        (totals.campaigns, 50_000, "elections stood for"),
        (totals.leaders, 15_000, "leaders"),
        (totals.rivals, 800, "leaders with a rival in office"),
        (totals.changes_simple, 5_000, "simple changes"),
        (totals.changes_joint, 3_000, "joint changes"),
        (totals.changes_left, 3_000, "joint configurations left"),
        (totals.changes_rejected, 3_000, "changes rejected by the state machine"),
        (totals.promotions, 700, "promotions"),
        (totals.retired, 1_800, "members retired"),
        (totals.snapshots_installed, 10_000, "snapshots installed"),
        (totals.snapshots_failed, 2_500, "snapshots failed"),
        (totals.crashes, 50_000, "crashes"),
        (totals.losses, 7_000, "losses of un-synced state"),
        (totals.damaged, 800, "damaged logs"),
        (totals.recovered, 500, "damaged logs recovered"),
        (totals.truncations, 3_500, "truncations of durable logs"),
        (totals.cuts, 18_000, "partitions"),
        (totals.pauses, 25_000, "pauses"),
        (totals.reads, 500_000, "reads checked"),
        (totals.reads_by_followers, 90_000, "reads checked on followers"),
        (totals.transfers, 20_000, "transfers"),
        (totals.transfers_done, 3_000, "transfers completed"),
        (totals.fetches, 600_000, "fetches"),
        (totals.fetches_gone, 1_000, "fetches of what is gone"),
        (totals.refused_full, 1_000_000, "refusals by a bound"),
        (totals.healed + totals.stood_still, RUNS, "runs brought to an end"),
        (totals.healed, RUNS * 99 / 100, "runs healed"),
    ];
    revd_sim::check_minima(&minima.map(|(count, least, what)| (count, least / one_in, what)));
}

/// A digest of all outputs of a run.
fn digest(seed: u64) -> u64 {
    let mut world = World::new(seed, World::LENGTH / 4, None).expect("a world begins");
    world.digest = Some(0);
    world.run().expect("a run succeeds");
    world.digest.unwrap_or_default()
}

#[test]
fn a_seed_gives_the_same_outputs_each_time() {
    for seed in [3, 4, 5] {
        let first = digest(seed);
        assert_eq!(first, digest(seed), "seed {seed}");
        assert_ne!(first, digest(seed + 10), "seeds {seed} and {} give the same run", seed + 10);
    }
}
