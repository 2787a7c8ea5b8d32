//! Crash consistency tests. They simulate a power loss at every disk write in three situations:
//! during a random workload, while a store is created, and while it is reopened after a crash. The
//! recovered state and checkpoint metadata must be those of the last acknowledged checkpoint, or of
//! the one being written, and the store must remain usable.
//!
//! The tests count crash *points*: distinct combinations of a workload, the disk operation at which
//! power is lost, and the writes that survive. `SEED=7` reproduces one workload.

use std::collections::HashSet;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Operation, Sim};
use revd_mvcc::Put;
use revd_sim::Counts;
use revd_sim::runs::{self, All, Seeds};

use crate::storage::recording_disk::{CrashPoint, RecordingDisk};
use crate::storage::workload::{self, Durable, Workload};
use crate::support::model::Model;
use crate::support::random::Random;
use crate::support::verify;

const SEEDS: u64 = 36;
/// The steps of one workload, without its checkpoints.
const STEPS: u64 = 120;
/// How many subsets of the pending writes are tried at each change.
const SUBSETS: u64 = 6;

/// The states that may be found after a power cut.
struct Expected<'a> {
    model: &'a Model,
    states: Vec<&'a Durable>,
}

/// Counts the tested points, by interrupted activity and by disk operation.
#[derive(Default)]
struct Coverage {
    seed: u64,
    changes: u64,
    seen: HashSet<u64>,
    counts: Counts,
    continued: u64,
    fell_back: u64,
    used_image: u64,
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Coverage) {
        self.counts += other.counts;
        self.continued += other.continued;
        self.fell_back += other.fell_back;
        self.used_image += other.used_image;
    }
}

impl Coverage {
    /// At each crash point, tests several subsets of the pending writes, and a process crash
    /// without power loss.
    fn explore(&mut self, points: Vec<CrashPoint>, what: &str, expected: &Expected<'_>) {
        for point in points {
            self.changes += 1;
            for subset in 0..=SUBSETS {
                let mut random = Random::new(mix(mix(self.seed, self.changes), subset));
                let disk = point.disk.fork();
                let mut left = 0;
                let is_killed = subset == SUBSETS;
                if is_killed {
                    disk.kill();
                } else {
                    left = disk.recover(random.below(1 << 31)).digest;
                }
                if !self.seen.insert(mix(mix(self.seed, self.changes), left)) {
                    continue;
                }
                let position = format!("SEED={} {what} {:?}", self.seed, point.operation);
                let outcome = catch_unwind(AssertUnwindSafe(|| {
                    self.reopen(disk, is_killed, expected, &mut random);
                }));
                assert!(outcome.is_ok(), "{position}, change {}, subset {subset}", self.changes);
                self.counts.add(format!("{what} {:?}", point.operation), 1);
            }
        }
    }

    /// Opens the surviving files and checks the state. Sometimes continues the workload, or loses
    /// power again while opening.
    fn reopen(&mut self, disk: Sim, is_killed: bool, expected: &Expected<'_>, random: &mut Random) {
        let is_watched = random.one_in(12);
        let watched = RecordingDisk::new(disk.clone());
        let files: Arc<dyn Disk> =
            if is_watched { watched.files() } else { Arc::new(disk.clone()) };
        let (store, opened) = workload::open(files).unwrap();
        self.fell_back += u64::from(opened.fell_back);
        self.used_image += u64::from(opened.used_image);
        let metadata = workload::metadata(&store);
        let found = expected.states.iter().find(|state| state.0 == metadata);
        let found = *found.expect("the metadata of the last checkpoint or of the one in flight");
        let some = [0; 3].map(|_| random.revision(found.1.revision));
        verify::compare(&store, expected.model, &found.1, some);
        if is_watched {
            drop(store);
            for point in watched.take() {
                point.disk.recover(random.below(1 << 31));
                let (store, _) = workload::open(Arc::new(point.disk)).unwrap();
                let metadata = workload::metadata(&store);
                let again = expected.states.iter().find(|state| state.0 == metadata).unwrap();
                // After a process crash, the state may be only in the page cache until the store is
                // opened.
                assert!(is_killed || again.0 == found.0, "the second opening finds another state");
                verify::compare(&store, expected.model, &again.1, []);
                self.counts.add(format!("opening {:?}", point.operation), 1);
            }
        } else if random.one_in(8) {
            self.continued += 1;
            continue_workload(store, expected.model, found, random, &disk);
        }
    }
}

/// Continues the workload on the reopened store, including another power loss.
fn continue_workload(
    store: revd_mvcc::Store,
    model: &Model,
    found: &Durable,
    random: &mut Random,
    disk: &Sim,
) {
    let mut workload = Workload::resume(store, model.clone(), found.clone(), random.below(1 << 31));
    for _ in 0..15 {
        workload.work().unwrap();
    }
    workload.checkpoint().unwrap();
    workload.compare();
    workload.put().unwrap();
    let Workload { model, durable, store, .. } = workload;
    drop(store);
    disk.crash(random.below(1 << 31));
    let (store, _) = workload::open(Arc::new(disk.clone())).unwrap();
    assert_eq!(workload::metadata(&store), durable.0);
    verify::compare(&store, &model, &durable.1, []);
}

fn mix(a: u64, b: u64) -> u64 {
    let mixed = (a.rotate_left(23) ^ b).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ mixed >> 29
}

/// Runs one workload, with a power loss at each operation that changes the disk.
fn run(seed: u64) -> Coverage {
    let mut coverage = Coverage { seed, ..Coverage::default() };
    let sim = Sim::new(seed);
    sim.create_dir(Path::new("/data")).unwrap();
    let disk = RecordingDisk::new(sim);
    let store = workload::create(disk.files()).unwrap();
    disk.take();
    let mut workload = Workload::new(store, seed);
    for _ in 0..STEPS {
        if workload.random.below(5) > 0 {
            let what = workload.work().unwrap();
            let expected = Expected { model: &workload.model, states: vec![&workload.durable] };
            coverage.explore(disk.take(), what, &expected);
            continue;
        }
        if !seed.is_multiple_of(4) {
            let what = workload.image().unwrap();
            let expected = Expected { model: &workload.model, states: vec![&workload.durable] };
            coverage.explore(disk.take(), what, &expected);
        }
        let Some(checkpoint) = workload.begin_checkpoint().unwrap() else { continue };
        // The writer keeps writing during the checkpoint.
        workload.put().unwrap();
        let in_flight = workload.in_flight.take().unwrap();
        let written = checkpoint.write().unwrap();
        let states = vec![&workload.durable, &in_flight];
        coverage.explore(disk.take(), "checkpoint", &Expected { model: &workload.model, states });
        workload.durable = in_flight;
        workload.store.finish_checkpoint(written);
        let expected = Expected { model: &workload.model, states: vec![&workload.durable] };
        coverage.explore(disk.take(), "taking a checkpoint", &expected);
    }
    workload.compare();
    coverage
}

#[test]
fn power_fails_at_every_change_of_a_workload() {
    let one_in = revd_sim::sample(4);
    let seeds = Seeds::wanted(SEEDS / one_in);
    let All { totals, .. } = runs::each(seeds, run);
    let Coverage { counts, continued, fell_back, used_image, .. } = totals;
    let total = counts.sum();
    println!("{total} points; fell back {fell_back}, continued {continued}\n{counts}");
    if seeds.are_fixed() {
        assert!(total >= 20_000 / one_in, "{total} points");
        assert!(fell_back >= 500 / one_in && continued >= 500 / one_in);
        assert!(used_image >= 500 / one_in, "{used_image} images");
        for kind in
            ["image Write", "checkpoint Write", "checkpoint Sync", "opening Write", "opening Sync"]
        {
            let count = counts.of(kind);
            assert!(count >= 500 / one_in, "{count} points: {kind}");
        }
    }
}

#[test]
fn power_fails_at_every_change_of_a_repack() {
    let sim = Sim::new(1);
    sim.create_dir(Path::new("/data")).unwrap();
    let disk = RecordingDisk::new(sim);
    let (mut options, path) = (workload::options(), Path::new(workload::TREE));
    options.sweep_bytes = 64 << 10;
    let store = revd_mvcc::Store::create(disk.files(), path, options, &[0; 8]).unwrap();
    let mut workload = Workload::new(store, 1);
    // Every second leaf loses three of its 15 records, but none of its blocks.
    for key in (0..300).chain((0..300).filter(|key| key % 30 < 3)) {
        let put = Put::new(format!("{key:020}"), vec![key as u8; 1_010]);
        workload.store.put(&put).unwrap().unwrap();
        workload.model.put(&put).unwrap();
    }
    workload.model.now.floor = workload.model.now.revision;
    workload.store.compact(workload.model.now.floor).unwrap().unwrap();
    while workload.store.is_compacting() {
        workload.sweep().unwrap();
    }
    workload.image().unwrap();
    workload.checkpoint().unwrap();
    disk.take();

    let (mut coverage, before) = (Coverage::default(), workload.store.stats().tree.leaf_bytes);
    assert!(workload.store.repack(0));
    while workload.store.is_repacking() {
        let durable = workload.durable.clone();
        workload.sweep().and(workload.sweep()).and(workload.checkpoint()).unwrap();
        let states = vec![&durable, &workload.durable];
        coverage.explore(disk.take(), "repack", &Expected { model: &workload.model, states });
    }
    workload.compare();
    assert!(workload.store.stats().tree.leaf_bytes < before);
    assert!(coverage.counts.of("repack Write") >= 100, "{}", coverage.counts);
}

#[test]
fn power_fails_while_a_store_is_created() {
    let (mut whole, mut unfinished) = (0, 0);
    for seed in 0..8 {
        let sim = Sim::new(seed);
        sim.create_dir(Path::new("/data")).unwrap();
        let disk = RecordingDisk::new(sim);
        drop(workload::create(disk.files()).unwrap());
        let model = Model::new();
        for point in disk.take() {
            for subset in 0..12 {
                let disk = point.disk.fork();
                disk.recover(mix(seed, subset));
                if let Ok((store, _)) = workload::open(Arc::new(disk.clone())) {
                    verify::compare(&store, &model, &model.now, []);
                    whole += 1;
                    continue;
                }
                // The files of an unfinished attempt do no harm.
                let store = workload::create(Arc::new(disk)).unwrap();
                verify::compare(&store, &model, &model.now, []);
                unfinished += 1;
            }
        }
    }
    println!("{whole} whole, {unfinished} unfinished");
    assert!(whole > 0 && unfinished > 300);
}

/// The recording disk must capture every kind of change that a store makes.
#[test]
fn the_recording_disk_records_every_change() {
    let sim = Sim::new(1);
    sim.create_dir(Path::new("/data")).unwrap();
    let disk = RecordingDisk::new(sim.clone());
    let before = sim.operations();
    drop(workload::create(disk.files()).unwrap());
    let points = disk.take();
    assert_eq!(points.len() as u64, sim.operations() - before);
    assert!(points.iter().any(|point| point.operation == Operation::Sync));
}
