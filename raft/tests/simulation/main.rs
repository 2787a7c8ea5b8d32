//! Deterministic simulation of whole clusters with fault injection. A seed determines each run, and
//! an independent checker (the *oracle*) verifies Raft's invariants after every step.
//!
//! - `cargo test -p revd-raft --all-features --test simulation` runs a subset of the seeds;
//!   `REVD_LONG=1` runs all.
//! - `REVD_SOAK_SECONDS=n` tries new seeds for n seconds, as `cargo xtask soak` does.
//! - `SEED=n` reproduces one run. A failing run is shrunk to the requests and faults that it needs
//!   in order to fail. Those are printed as `ONLY=…`; set that variable to replay only those.
//! - `planted` injects known bugs into the Raft implementation, and checks that the oracle detects
//!   them.
//!
//! Start reading at `world`. Its event queue drives members (`member`), each with a disk (`disk`)
//! and a state machine (`machine`), over a simulated network. `plan` holds the parameters of a run,
//! `client` sends requests, `faults` injects faults, `heal` checks recovery, and `oracle` checks
//! safety. `walk` takes the same events in a random order instead of by their times, and `search`
//! takes them in every order. `single_voter` is a separate simulation of a single-member cluster.

// Shared test code may unwrap, like the tests themselves.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod client;
mod disk;
mod event;
mod faults;
mod heal;
mod machine;
mod member;
mod oracle;
mod plan;
mod planted;
mod search;
mod shortcuts;
mod single_voter;
#[cfg(feature = "storage")]
mod storage;
mod totals;
mod walk;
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

/// Checks that each kind of event occurred often enough for its checks to be meaningful.
///
/// The minimums are about half of the observed counts. The planted bugs show how high they must be.
/// The rarest, which counts the response to an old heartbeat towards a new round, appears in 1 of
/// 75 runs, and every run has at least one event of each kind below. A similarly rare bug that
/// depends on one of these events is therefore expected to appear more than 25 times.
fn check_minima(totals: &Totals, one_in: u64) {
    let minima = [
        (totals.steps, 10_000_000, "steps"),
        (totals.messages, 10_000_000, "messages"),
        (totals.campaigns, 50_000, "campaigns"),
        (totals.leaders, 15_000, "leaders"),
        (totals.rivals, 800, "leaders elected next to a stale leader"),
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
        (totals.damaged, 800, "corrupt logs"),
        (totals.recovered, 500, "corrupt logs recovered"),
        (totals.truncations, 3_500, "truncations of durable logs"),
        (totals.cuts, 18_000, "partitions"),
        (totals.pauses, 25_000, "pauses"),
        (totals.reads, 500_000, "reads checked"),
        (totals.reads_by_followers, 90_000, "reads checked on followers"),
        (totals.short_reads, 10_000, "short reads"),
        (totals.early_campaigns, 2_000, "early campaigns"),
        (totals.deferrals, 20_000, "ticks with deferred work"),
        (totals.transfers, 20_000, "transfers"),
        (totals.transfers_done, 3_000, "transfers completed"),
        (totals.fetches, 600_000, "fetches"),
        (totals.fetches_gone, 1_000, "fetches of compacted entries"),
        (totals.rejected_full, 1_000_000, "requests rejected by a limit"),
        (totals.healed + totals.stalled, RUNS, "runs completed"),
        (totals.healed, RUNS * 99 / 100, "runs healed"),
    ];
    revd_sim::check_minima(&minima.map(|(count, least, what)| (count, least / one_in, what)));
}

/// A digest of all outputs of a run.
fn digest(seed: u64) -> u64 {
    let mut world = World::new(seed, World::LENGTH / 4, None).expect("the simulation starts");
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
