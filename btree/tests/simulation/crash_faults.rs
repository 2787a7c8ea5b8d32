//! Fault injection tests: an I/O error at any operation must lead to an error, never to a panic or
//! wrong data. After a failed checkpoint the `Tree` rejects further changes, and reopening the file
//! finds the durable state. This also holds if a failed sync has discarded some writes, as an
//! operating system's page cache may do.
//!
//! `SEED=7` repeats one seed. `REVD_FAULT_SEEDS=1000` tries more seeds.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Error, Key, OpenError, Table, Tree};
use revd_disk::{Chances, Disk, Effect, Fault, Operation, Sim};
use revd_sim::Chance;

use crate::support::watch::Watched;
use crate::support::{Model, PATH, Run, options};

fn disk(seed: u64) -> Sim {
    let disk = Sim::new(seed);
    disk.create_dir(Path::new("/data")).unwrap();
    disk
}

fn seeds(few: u64) -> Vec<u64> {
    if let Ok(seed) = std::env::var("SEED") {
        return vec![seed.parse().unwrap()];
    }
    let seeds = std::env::var("REVD_FAULT_SEEDS").map_or(few, |seeds| seeds.parse().unwrap());
    (0..seeds).collect()
}

/// Counts how the runs with faults ended.
#[derive(Debug, Default)]
struct Tally {
    runs: u64,
    not_created: u64,
    errors: u64,
    poisoned: u64,
    not_opened: u64,
}

impl Tally {
    /// Runs a workload on a disk with faults: creates the file, works, and reopens it, with or
    /// without a power failure.
    fn run(&mut self, disk: &Sim, seed: u64, steps: u64) {
        self.runs += 1;
        let Some(tree) = self.create(disk) else { return };
        let mut run = Run::new(tree, seed);
        let mut failed = false;
        for _ in 0..steps {
            match run.step() {
                Ok(()) => {}
                Err(Error::Disk(_)) => {
                    self.errors += 1;
                    failed = true;
                }
                // The next checkpoint writes what found the disk full.
                Err(Error::Full { .. }) => self.errors += 1,
                Err(Error::Poisoned) if failed => {
                    self.check_poisoned(&mut run);
                    break;
                }
                Err(error) => panic!("{error}"),
            }
            let read = run.published.read_all(&run.tree.reader());
            assert!(matches!(read, Ok(()) | Err(Error::Disk(_))), "{read:?}");
        }
        let states = [Some(run.durable), run.in_flight];
        drop(run.tree);
        self.reopen(disk, states.iter().flatten().collect(), seed);
    }

    fn failures(&self) -> u64 {
        self.not_created + self.errors + self.not_opened
    }

    fn create(&mut self, disk: &Sim) -> Option<Tree> {
        match Tree::create(Arc::new(disk.clone()), Path::new(PATH), options()) {
            Ok(tree) => Some(tree),
            Err(OpenError::Disk(_)) => {
                self.not_created += 1;
                // The next attempt either finds a complete file or creates it.
                disk.heal();
                let tree = match Tree::open(Arc::new(disk.clone()), Path::new(PATH), options()) {
                    Ok((tree, _)) => tree,
                    Err(_) => {
                        Tree::create(Arc::new(disk.clone()), Path::new(PATH), options()).unwrap()
                    }
                };
                tree.verify().unwrap();
                None
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// After a failed checkpoint, the tree can be read but not changed.
    fn check_poisoned(&mut self, run: &mut Run) {
        self.poisoned += 1;
        let key = Key::new(u64::MAX, 0, 0);
        assert!(matches!(run.tree.append(key, b"", b""), Err(Error::Poisoned)));
        assert!(matches!(run.tree.put_row(Table(0), key, b""), Err(Error::Poisoned)));
        assert!(matches!(run.tree.delete_row(Table(0), key), Err(Error::Poisoned)));
        assert!(matches!(run.tree.checkpoint(b""), Err(Error::Poisoned)));
    }

    fn reopen(&mut self, disk: &Sim, states: Vec<&Model>, seed: u64) {
        if Chance::new(seed).one_in(2) {
            disk.crash(seed);
        } else {
            disk.kill();
        }
        let mut opened = Tree::open(Arc::new(disk.clone()), Path::new(PATH), options());
        if let Err(OpenError::Disk(_)) = opened {
            self.not_opened += 1;
            disk.heal();
            opened = Tree::open(Arc::new(disk.clone()), Path::new(PATH), options());
        }
        disk.heal();
        let (tree, _) = opened.unwrap();
        let found = states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
        found.expect("a state that is durable").read_all(&tree.reader()).unwrap();
        tree.verify().unwrap();
    }
}

#[test]
fn an_error_at_any_operation_loses_nothing() {
    const KINDS: [(Operation, Effect); 13] = [
        (Operation::Open, Effect::Io),
        (Operation::Exists, Effect::Io),
        (Operation::Rename, Effect::Io),
        (Operation::SyncDir, Effect::Io),
        (Operation::Length, Effect::Io),
        (Operation::Map, Effect::Io),
        (Operation::Read, Effect::Io),
        (Operation::Write, Effect::Io),
        (Operation::Write, Effect::Torn),
        (Operation::Sync, Effect::Io),
        (Operation::Allocate, Effect::Io),
        (Operation::PunchHole, Effect::Io),
        (Operation::Truncate, Effect::Io),
    ];
    let mut tally = Tally::default();
    for seed in seeds(2) {
        for (operation, effect) in KINDS {
            for nth in 0..60 {
                println!("SEED={seed} {operation:?} {effect:?} {nth}");
                let before = tally.failures();
                for times in [1, u64::MAX] {
                    let disk = disk(seed);
                    disk.inject(Fault::new(operation, effect).after(nth).times(times));
                    tally.run(&disk, seed, 60);
                }
                if tally.failures() == before {
                    // The workload has fewer operations of this kind.
                    break;
                }
            }
        }
    }
    println!("{tally:?}");
    assert!(tally.poisoned > 50 && tally.not_created > 50 && tally.errors > 100);
}

#[test]
fn random_io_errors_lose_nothing() {
    let mut tally = Tally::default();
    for seed in seeds(150) {
        println!("SEED={seed}");
        let (disk, mut rng) = (disk(seed), Chance::new(seed));
        for _ in 0..4 {
            let operation =
                [Operation::Read, Operation::Write, Operation::Sync, Operation::Allocate]
                    [rng.below(4) as usize];
            let effect = if rng.one_in(4) && operation == Operation::Write {
                Effect::Torn
            } else {
                Effect::Io
            };
            let (after, times) = (5 + rng.below(120), 1 + rng.below(3));
            disk.inject(Fault::new(operation, effect).after(after).times(times));
        }
        tally.run(&disk, seed, 120);
    }
    println!("{tally:?}");
    assert!(tally.poisoned > 20);
}

/// Any operation may fail at any time, also during the recovery after a power failure, and again
/// later.
#[test]
fn intermittent_disk_failures_lose_nothing() {
    let mut tally = Tally::default();
    for seed in seeds(200) {
        println!("SEED={seed}");
        let (disk, mut rng) = (disk(seed), Chance::new(!seed));
        // The rate is between almost never and one operation in a hundred.
        let often = 1u32 << rng.below(7);
        let rates = Chances {
            read_error: 30 * often,
            write_error: 60 * often,
            sync_error: 150 * often,
            torn_write: 60 * often,
            short_write: 60 * often,
            slow: 1_000,
            ..Chances::default()
        };
        disk.fail_by_chance(seed, rates);
        tally.run(&disk, seed, 150);
    }
    println!("{tally:?}");
    if tally.runs > 100 {
        assert!(tally.poisoned > 10 && tally.not_created > 0 && tally.not_opened > 0);
    }
}

/// A sync fails and drops a random part of its writes, but reads still show all of them. The
/// process ends and another one opens the file. Whatever state that process finds must survive.
fn after_a_failed_sync(seed: u64, checked: &mut u64) {
    let sim = disk(seed);
    let tree = Tree::create(Arc::new(sim.clone()), Path::new(PATH), options()).unwrap();
    let mut run = Run::new(tree, seed);
    while run.durable.metadata.is_empty() || run.in_flight.is_none() {
        run.step().unwrap();
    }
    sim.inject(Fault::new(Operation::Sync, Effect::Io));
    assert!(matches!(run.end_checkpoint(), Err(Error::Disk(_))));
    let states = [run.durable, run.in_flight.unwrap()];
    drop(run.tree);
    sim.kill();
    let watched = Watched::new(sim);
    let (tree, _) = Tree::open(watched.disk(), Path::new(PATH), options()).unwrap();
    let found = states.iter().find(|state| state.metadata == tree.checkpoint_metadata()).unwrap();
    // Until the open returns, either state may be found again.
    for moment in watched.take() {
        check_survivors(&moment.disk, &states.each_ref(), seed, checked);
    }
    // The same seed could repeat the metadata by which the checks identify `found`.
    let mut run = Run::resume(tree, found, run.rng.next());
    for _ in 0..60 {
        let before = run.durable.clone();
        run.step().unwrap();
        for moment in watched.take() {
            check_survivors(&moment.disk, &[&before, &run.durable], seed, checked);
        }
    }
}

fn check_survivors(disk: &Sim, states: &[&Model], seed: u64, checked: &mut u64) {
    for subset in 0..6 {
        let disk = disk.fork();
        disk.recover(seed << 8 | subset);
        let opened = Tree::open(Arc::new(disk), Path::new(PATH), options());
        let (tree, _) = opened.unwrap_or_else(|error| panic!("subset {subset}: {error}"));
        let found = states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
        found.expect("a state that was found before").read_all(&tree.reader()).unwrap();
        tree.verify().unwrap();
        *checked += 1;
    }
}

#[test]
fn data_lost_by_a_failed_sync_is_never_treated_as_durable() {
    let mut checked = 0;
    for seed in seeds(40 / revd_sim::sample(4)) {
        println!("SEED={seed}");
        after_a_failed_sync(seed, &mut checked);
    }
    println!("{checked} losses of power after failed syncs");
}

/// As above, but the sync fails while the file is created.
#[test]
fn a_failed_sync_during_creation_leaves_no_corrupt_file() {
    for seed in seeds(60) {
        for (nth, operation) in
            [(0, Operation::Sync), (1, Operation::Sync), (0, Operation::SyncDir)]
        {
            println!("SEED={seed} {operation:?} {nth}");
            let sim = disk(seed);
            sim.inject(Fault::new(operation, Effect::Io).after(nth));
            let created = Tree::create(Arc::new(sim.clone()), Path::new(PATH), options());
            let failed = created.is_err();
            drop(created);
            sim.heal();
            sim.kill();
            let opened = Tree::open(Arc::new(sim.clone()), Path::new(PATH), options());
            let was_found = opened.is_ok();
            drop(opened);
            sim.crash(seed);
            match Tree::open(Arc::new(sim), Path::new(PATH), options()) {
                Ok((tree, _)) => drop(tree.verify().unwrap()),
                // The name was never synced, so it may be lost.
                Err(OpenError::Disk(error)) if failed && error.is_not_found() => {}
                Err(error) => panic!("{error} (found before: {was_found})"),
            }
        }
    }
}
