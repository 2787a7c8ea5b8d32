//! Power cuts at every change of the disk: during random work, while a store is created, and while
//! it is opened after such a power cut. Each time the whole state, with its note, must be that of
//! the last acknowledged checkpoint or of the one that was being written. And the store must go on
//! from there.
//!
//! A *point* is a different combination of workload, change and surviving writes. `SEED=7` repeats
//! a workload.

use std::collections::HashSet;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Operation, Sim};
use revd_sim::Counts;
use revd_sim::runs::{self, All, Seeds};

use crate::storage::load::{self, Durable, Load};
use crate::storage::watched::{Moment, Watched};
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

/// The tested points, by the work that was interrupted and by the kind of change.
#[derive(Default)]
struct Points {
    seed: u64,
    changes: u64,
    seen: HashSet<u64>,
    counts: Counts,
    went_on: u64,
    fell_back: u64,
}

impl AddAssign for Points {
    fn add_assign(&mut self, other: Points) {
        self.counts += other.counts;
        self.went_on += other.went_on;
        self.fell_back += other.fell_back;
    }
}

impl Points {
    /// Tests several subsets of the pending writes at each moment, and also the end of the process
    /// without a power cut.
    fn explore(&mut self, moments: Vec<Moment>, what: &str, expected: &Expected<'_>) {
        for moment in moments {
            self.changes += 1;
            for subset in 0..=SUBSETS {
                let mut random = Random::new(mix(mix(self.seed, self.changes), subset));
                let disk = moment.disk.fork();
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
                let place = format!("SEED={} {what} {:?}", self.seed, moment.operation);
                let outcome = catch_unwind(AssertUnwindSafe(|| {
                    self.reopen(disk, is_killed, expected, &mut random);
                }));
                assert!(outcome.is_ok(), "{place}, change {}, subset {subset}", self.changes);
                self.counts.add(format!("{what} {:?}", moment.operation), 1);
            }
        }
    }

    /// Opens the remaining files and compares the state. Sometimes works on with the store, or cuts
    /// the power again during the opening.
    fn reopen(&mut self, disk: Sim, is_killed: bool, expected: &Expected<'_>, random: &mut Random) {
        let is_watched = random.one_in(12);
        let watched = Watched::new(disk.clone());
        let files: Arc<dyn Disk> =
            if is_watched { Arc::new(watched.clone()) } else { Arc::new(disk.clone()) };
        let (store, opened) = load::open(files).unwrap();
        self.fell_back += u64::from(opened.fell_back);
        let note = load::note(&store);
        let found = expected.states.iter().find(|state| state.0 == note);
        let found = *found.expect("the note of the last checkpoint or of the one in flight");
        let some = [0; 3].map(|_| random.revision(found.1.revision));
        verify::compare(&store, expected.model, &found.1, some);
        if is_watched {
            drop(store);
            for moment in watched.take() {
                moment.disk.recover(random.below(1 << 31));
                let (store, _) = load::open(Arc::new(moment.disk)).unwrap();
                let note = load::note(&store);
                let again = expected.states.iter().find(|state| state.0 == note).unwrap();
                // After the end of the process, the state may be only in the page cache until it is
                // opened.
                assert!(is_killed || again.0 == found.0, "the second opening finds another state");
                verify::compare(&store, expected.model, &again.1, []);
                self.counts.add(format!("opening {:?}", moment.operation), 1);
            }
        } else if random.one_in(8) {
            self.went_on += 1;
            go_on(store, expected.model, found, random, &disk);
        }
    }
}

/// Works on with the opened store, including another power cut.
fn go_on(store: revd_mvcc::Store, model: &Model, found: &Durable, random: &mut Random, disk: &Sim) {
    let mut load = Load::resume(store, model.clone(), found.clone(), random.below(1 << 31));
    for _ in 0..15 {
        load.work().unwrap();
    }
    load.checkpoint().unwrap();
    load.compare();
    load.put().unwrap();
    let Load { model, durable, store, .. } = load;
    drop(store);
    disk.crash(random.below(1 << 31));
    let (store, _) = load::open(Arc::new(disk.clone())).unwrap();
    assert_eq!(load::note(&store), durable.0);
    verify::compare(&store, &model, &durable.1, []);
}

fn mix(a: u64, b: u64) -> u64 {
    let mixed = (a.rotate_left(23) ^ b).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ mixed >> 29
}

/// Runs one workload, and cuts the power at each change of the disk.
fn run(seed: u64) -> Points {
    let mut points = Points { seed, ..Points::default() };
    let sim = Sim::new(seed);
    sim.create_dir(Path::new("/data")).unwrap();
    let disk = Watched::new(sim);
    let store = load::create(Arc::new(disk.clone())).unwrap();
    disk.take();
    let mut load = Load::new(store, seed);
    for _ in 0..STEPS {
        if load.random.below(5) > 0 {
            let what = load.work().unwrap();
            let expected = Expected { model: &load.model, states: vec![&load.durable] };
            points.explore(disk.take(), what, &expected);
            continue;
        }
        let Some(checkpoint) = load.begin_checkpoint().unwrap() else { continue };
        // The writer works on during the checkpoint.
        load.put().unwrap();
        let in_flight = load.in_flight.take().unwrap();
        let written = checkpoint.write().unwrap();
        let states = vec![&load.durable, &in_flight];
        points.explore(disk.take(), "checkpoint", &Expected { model: &load.model, states });
        load.durable = in_flight;
        load.store.checkpointed(written);
        let expected = Expected { model: &load.model, states: vec![&load.durable] };
        points.explore(disk.take(), "taking a checkpoint", &expected);
    }
    load.compare();
    points
}

#[test]
fn power_fails_at_every_change_of_a_workload() {
    let one_in = revd_sim::sample(4);
    let seeds = Seeds::wanted(SEEDS / one_in);
    let All { totals: Points { counts, went_on, fell_back, .. }, .. } = runs::each(seeds, run);
    let total = counts.sum();
    println!("{total} points; fell back {fell_back}, went on {went_on}\n{counts}");
    if seeds.are_fixed() {
        assert!(total >= 20_000 / one_in, "{total} points");
        assert!(fell_back >= 500 / one_in && went_on >= 500 / one_in);
        for kind in ["checkpoint Write", "checkpoint Sync", "opening Write", "opening Sync"] {
            let count = counts.of(kind);
            assert!(count >= 500 / one_in, "{count} points: {kind}");
        }
    }
}

#[test]
fn power_fails_while_a_store_is_created() {
    let (mut whole, mut unfinished) = (0, 0);
    for seed in 0..8 {
        let sim = Sim::new(seed);
        sim.create_dir(Path::new("/data")).unwrap();
        let disk = Watched::new(sim);
        drop(load::create(Arc::new(disk.clone())).unwrap());
        let model = Model::new();
        for moment in disk.take() {
            for subset in 0..12 {
                let disk = moment.disk.fork();
                disk.recover(mix(seed, subset));
                if let Ok((store, _)) = load::open(Arc::new(disk.clone())) {
                    verify::compare(&store, &model, &model.now, []);
                    whole += 1;
                    continue;
                }
                // The files of an unfinished attempt do no harm.
                let store = load::create(Arc::new(disk)).unwrap();
                verify::compare(&store, &model, &model.now, []);
                unfinished += 1;
            }
        }
    }
    println!("{whole} whole, {unfinished} unfinished");
    assert!(whole > 0 && unfinished > 300);
}

/// All kinds of changes that a store makes on a disk.
#[test]
fn a_watched_disk_records_every_change() {
    let sim = Sim::new(1);
    sim.create_dir(Path::new("/data")).unwrap();
    let disk = Watched::new(sim.clone());
    let before = sim.operations();
    drop(load::create(Arc::new(disk.clone())).unwrap());
    let moments = disk.take();
    assert_eq!(moments.len() as u64, sim.operations() - before);
    assert!(moments.iter().any(|moment| moment.operation == Operation::Sync));
}
