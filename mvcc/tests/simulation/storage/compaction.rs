//! Interrupts a compaction at each of its writes. A checkpoint follows every step, so that every
//! intermediate state reaches the disk. No key may be lost or come back.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Effect, Fault, Operation, Sim};
use revd_mvcc::{DeleteRange, Put, Store};
use revd_sim::Chance;

use crate::storage::recording_disk::RecordingDisk;
use crate::storage::workload::{create, open};

/// A disk with a compacted store that no sweep has touched.
struct Case {
    disk: Sim,
    values: Vec<Option<Vec<u8>>>,
}

impl Case {
    /// Deletes one key in `one_in`, far from where it was put.
    fn new(seed: u64, keys: usize, one_in: usize) -> Self {
        let (disk, mut rng) = (Sim::new(seed), Chance::new(seed));
        disk.create_dir(Path::new("/data")).unwrap();
        let mut store = create(Arc::new(disk.clone())).unwrap();
        let mut values = Vec::new();
        for key in 0..keys {
            let value = vec![key as u8; rng.pick(&[30, 900, 900, 2_000, 5_000])];
            store.put(&Put::new(key.to_string(), value.clone())).unwrap().unwrap();
            values.push(Some(value));
            if key % 50 == 0 {
                store.save(b"").unwrap();
            }
        }
        for key in (0..keys).step_by(one_in) {
            let delete = DeleteRange { key: key.to_string().into(), ..DeleteRange::default() };
            store.delete_range(&delete).unwrap().unwrap();
            values[key] = None;
        }
        store.compact(store.revision().0).unwrap().unwrap();
        store.save(b"").unwrap();
        Self { disk, values }
    }

    fn check(&self, store: &Store) {
        for (key, value) in self.values.iter().enumerate() {
            let found = store.view().get(key.to_string()).unwrap().map(|kv| kv.value.to_vec());
            assert!(found.is_none() || value.is_some(), "a deleted key is back: {key}");
            assert!(found == *value, "key {key} has lost its value");
        }
    }

    /// Opens what is left, and completes the compaction.
    fn recover(&self, disk: &Sim) {
        let mut store = open(Arc::new(disk.clone())).unwrap().0;
        self.check(&store);
        while step(&mut store) {}
        store.publish();
        self.check(&store);
        // The tombstone at the floor stays.
        assert_eq!(store.stats().tree.records, self.values.iter().flatten().count() as u64 + 1);
        store.verify().unwrap();
    }
}

fn step(store: &mut Store) -> bool {
    store.plan_sweep().map(|job| store.apply_sweep(job.run().unwrap()).unwrap()).is_some()
}

#[test]
fn power_fails_at_every_write() {
    let mut points = 0;
    for seed in 0..8 / revd_sim::sample(4) {
        let case = Case::new(seed, 150, 2 + seed as usize);
        let disk = RecordingDisk::new(case.disk.clone());
        let mut store = open(disk.files()).unwrap().0;
        while step(&mut store) {
            store.save(b"").unwrap();
            for point in disk.take() {
                for _ in 0..3 {
                    let disk = point.disk.fork();
                    disk.recover(points);
                    case.recover(&disk);
                    points += 1;
                }
            }
        }
    }
    assert!(points > 200, "{points} points");
}

#[test]
fn the_disk_is_full_at_every_write() {
    let case = Case::new(1, 150, 2);
    for writes in 0.. {
        let disk = case.disk.fork();
        disk.kill();
        let mut store = open(Arc::new(disk.clone())).unwrap().0;
        disk.inject(Fault::new(Operation::Write, Effect::Full).after(writes).times(2));
        let mut failures = 0;
        while step(&mut store) {
            if let Err(error) = store.save(b"") {
                assert!(error.is_full(), "{error}");
                failures += 1;
                let copy = disk.fork();
                copy.heal();
                copy.crash(writes);
                case.recover(&copy);
            }
        }
        case.check(&store);
        if failures == 0 {
            return assert!(writes > 30, "{writes} writes");
        }
    }
}

/// The rewritten leaves are several times the free space, and the caller does not pace the steps.
#[test]
fn sweeps_wait_for_checkpoints_on_a_full_disk() {
    let case = Case::new(1, 10_000, 4);
    let mut store = open(Arc::new(case.disk.clone())).unwrap().0;
    case.disk.set_capacity(case.disk.allocated());
    let mut checkpoints = 0;
    while store.is_compacting() {
        while step(&mut store) {}
        store.save(b"").unwrap();
        checkpoints += 1;
        assert!(checkpoints < 1_000, "compaction makes no progress");
    }
    assert!(checkpoints > 2, "the disk was not full");
    case.check(&store);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "a deleted key is back")]
fn removing_a_tombstone_before_its_put_is_detected() {
    let case = Case::new(1, 150, 2);
    let mut store = open(Arc::new(case.disk.clone())).unwrap().0;
    revd_mvcc::with_bug(revd_mvcc::Bug::TombstoneBeforePut, || while step(&mut store) {});
    store.save(b"").unwrap();
    drop(store);
    case.recover(&case.disk);
}

/// The deleted keys are too few for a sweep, but their tombstones are all in one place.
fn restart_with_postponed_sweeps() {
    let case = Case::new(1, 15_000, 5);
    let mut store = open(Arc::new(case.disk.clone())).unwrap().0;
    store.postpone_sweeps(true);
    while step(&mut store) {}
    assert!(store.postponed_bytes() > 100_000 && !store.is_compacting());
    store.save(b"").unwrap();
    let copy = case.disk.fork();
    copy.crash(1);
    case.recover(&copy);

    store.postpone_sweeps(false);
    while step(&mut store) {}
    assert_eq!((store.postponed_bytes(), store.stats().tree.records), (0, 12_001));
}

#[test]
fn a_tombstone_stays_while_its_put_is_postponed() {
    restart_with_postponed_sweeps();
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "a deleted key is back")]
fn removing_a_tombstone_before_its_postponed_put_is_detected() {
    revd_mvcc::with_bug(revd_mvcc::Bug::TombstoneBeforePostponed, restart_with_postponed_sweeps);
}
