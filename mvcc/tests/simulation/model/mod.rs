//! Deterministic simulation against a reference model, a list of all versions ever written. The
//! simulation mixes random requests, watches, compactions, checkpoints, checksum scans, snapshots
//! and power losses.
//!
//! A full run executes over a million steps from a fixed set of seeds. `SEED=n cargo test -p
//! revd-mvcc --test simulation model::` reproduces one seed.

mod snapshot_copy;
mod watch_client;
mod world;

use revd_sim::Counts;
use revd_sim::runs::{self, All, Seeds};
use world::World;

/// Steps per seed, enough for a few thousand revisions.
const STEPS: u64 = 4_000;
const SEEDS: u64 = 260;

/// The minimum count of each kind of step in a full run. The values are about 67% of the observed
/// counts, so that changing the probabilities cannot silently drop a kind of step.
const MINIMA: [(&str, u64); 41] = [
    ("step", 1_000_000),
    ("put", 120_000),
    ("put rejected", 40_000),
    ("delete", 20_000),
    ("txn", 50_000),
    ("txn that nests", 6_000),
    ("txn rejected", 30_000),
    ("txn that reads", 12_000),
    ("range", 60_000),
    ("range of the past", 25_000),
    ("range rejected", 25_000),
    ("hash", 1_200),
    ("hash remembered", 120),
    ("grant", 3_000),
    ("revoke", 3_000),
    ("remaining time", 3_000),
    ("row", 8_000),
    ("row deleted", 4_000),
    ("compact", 5_000),
    ("compact rejected", 5_000),
    ("sweep", 10_000),
    ("swept", 8_500),
    ("scrubbed", 380),
    ("scrubbed to the end", 2_700),
    ("snapshot resumed", 120),
    ("snapshot installed", 500),
    ("checkpoint", 13_000),
    ("publish", 40_000),
    ("crash", 200),
    ("kill", 200),
    ("crash in a checkpoint", 280),
    ("reopen", 400),
    ("image used", 400),
    ("watch", 11_000),
    ("stream dropped", 3_000),
    ("created", 10_000),
    ("events", 30_000),
    ("fragment", 1_200),
    ("progress", 250),
    ("progress of all", 1_400),
    ("compacted", 2_500),
];

/// Runs one seed, and returns how often it took each kind of step.
fn run(seed: u64) -> Counts {
    let mut world = World::new(seed);
    (0..STEPS).for_each(|_| world.step());
    world.publish();
    world.verify();
    let mut counts = Counts::default();
    counts.add("step", STEPS);
    world.counts.into_iter().for_each(|(kind, count)| counts.add(kind, count));
    counts
}

#[test]
fn the_store_matches_the_reference_model() {
    let one_in = revd_sim::sample(2);
    let seeds = Seeds::wanted(SEEDS / one_in);
    let All { totals: counts, .. } = runs::each(seeds, run);
    println!("{counts}");
    if seeds.are_fixed() {
        let minima: Vec<_> =
            MINIMA.iter().map(|&(kind, least)| (counts.of(kind), least / one_in, kind)).collect();
        revd_sim::check_minima(&minima);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_of_the_queue_are_found() {
    use revd_mvcc::Bug::{KeepReplacedTombstones, TrimBeyondFloor, TrimTombstoneTwice};
    for bug in [KeepReplacedTombstones, TrimBeyondFloor, TrimTombstoneTwice] {
        let fails = |seed| std::panic::catch_unwind(|| revd_mvcc::with_bug(bug, || run(seed)));
        assert!((0..SEEDS).any(|seed| fails(seed).is_err()), "{bug:?}");
    }
}
