//! Tests in which the disk becomes full. They try this at each write, and for various disk
//! capacities. No data may be lost. Reads, deletions, compaction and checkpoints must still work,
//! and writes must succeed again when there is space.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Effect, Fault, Operation, Sim};
use revd_mvcc::DeleteRange;
use revd_mvcc::store::Fatal;

use crate::storage::workload::{self, Workload};

fn disk(seed: u64) -> Sim {
    let disk = Sim::new(seed);
    disk.create_dir(Path::new("/data")).unwrap();
    disk
}

fn is_full(error: &Fatal) -> bool {
    format!("{error:?}").contains("Full")
}

/// How often each kind of operation failed for lack of space.
#[derive(Debug, Default)]
struct Rejections {
    writes: u64,
    checkpoints: u64,
    opens: u64,
    /// How often the store had to be reopened after such a failure.
    reopened: u64,
}

/// A store that works on a full disk.
struct FullStore {
    disk: Sim,
    workload: Workload,
    rejected: Rejections,
}

impl FullStore {
    fn new(disk: Sim, seed: u64) -> Self {
        let store = workload::create(Arc::new(disk.clone())).unwrap();
        Self { disk, workload: Workload::new(store, seed), rejected: Rejections::default() }
    }

    /// Handles the result of a step that may have hit a full disk. The store either continues as if
    /// the request had not been made, or is reopened at its last checkpoint. Returns true if the
    /// step succeeded.
    fn tolerate_full(self, done: Result<&'static str, Fatal>) -> (Self, bool) {
        let Err(error) = done else { return (self, true) };
        assert!(is_full(&error), "{error:?}");
        if let Fatal::Full { free_bytes, needed_bytes } = error {
            assert!(free_bytes < needed_bytes, "{error:?}");
        }
        (self.continue_workload(), false)
    }

    fn continue_workload(mut self) -> Self {
        let is_written = self.workload.in_flight.is_some();
        if is_written {
            self.rejected.checkpoints += 1;
        } else {
            self.rejected.writes += 1;
        }
        // This request is always rejected, unless the store has failed.
        let is_alive = self.workload.store.compact(i64::MIN).is_ok();
        if is_alive && !is_written {
            return self;
        }
        self.reopen()
    }

    fn reopen(self) -> Self {
        let Self { disk, workload, mut rejected } = self;
        let Workload { store, model, durable, in_flight, mut random, .. } = workload;
        drop(store);
        disk.kill();
        let opened = workload::open(Arc::new(disk.clone())).or_else(|error| {
            assert!(format!("{error:?}").contains("Full"), "{error:?}");
            rejected.opens += 1;
            disk.heal();
            workload::open(Arc::new(disk.clone()))
        });
        let (store, _) = opened.unwrap();
        rejected.reopened += 1;
        let metadata = workload::metadata(&store);
        let found = in_flight.filter(|state| state.0 == metadata).unwrap_or(durable);
        assert_eq!(found.0, metadata, "a checkpoint is lost");
        let mut workload = Workload::resume(store, model, found, random.below(1 << 31));
        workload.compare();
        Self { disk, workload, rejected }
    }
}

/// Makes one kind of disk operation fail for lack of space, at different points in each run.
fn fill_at_each(fault: impl Fn() -> Fault, runs: u64, steps: u64) {
    let mut sum = Rejections::default();
    for at in 0..runs {
        let disk = disk(at);
        let mut full = FullStore::new(disk.clone(), 7);
        disk.inject(fault().after(at));
        for step in 0..steps {
            let workload = &mut full.workload;
            let done = match step % 7 {
                6 => workload.checkpoint(),
                4 => workload.put_large(),
                _ => workload.work(),
            };
            (full, _) = full.tolerate_full(done);
        }
        let Rejections { writes, checkpoints, opens, reopened } = full.rejected;
        disk.heal();
        full.workload.compare();
        full = grow(full, 1);
        sum.writes += writes;
        sum.checkpoints += checkpoints;
        sum.opens += opens;
        sum.reopened += reopened;
    }
    println!("{:?}: {runs} runs, {sum:?}", fault());
    assert!(sum.writes + sum.checkpoints >= runs / 2, "{sum:?}");
}

/// Writes after space has been freed. The store may first have to recheck the free space.
fn grow(mut full: FullStore, puts: u64) -> FullStore {
    let (mut done, mut rejected) = (0, 0);
    while done < puts {
        let put = full.workload.put_large();
        let is_done;
        (full, is_done) = full.tolerate_full(put);
        *(if is_done { &mut done } else { &mut rejected }) += 1;
        assert!(rejected < 100, "there is space, but {rejected} puts were rejected");
    }
    full.workload.checkpoint().unwrap();
    full.workload.compare();
    full
}

#[test]
fn the_disk_is_full_at_each_write() {
    fill_at_each(|| Fault::new(Operation::Write, Effect::Full), 40, 60);
    fill_at_each(|| Fault::new(Operation::Write, Effect::Short(4096)), 40, 60);
}

#[test]
fn the_disk_is_full_from_any_growth_on() {
    fill_at_each(|| Fault::new(Operation::Allocate, Effect::Full).forever(), 6, 900);
}

/// Fills a disk of this capacity with puts. Then deletes and compacts everything while it is full,
/// and fills it again.
fn fill_and_empty(capacity: u64, seed: u64) -> Rejections {
    let disk = disk(seed);
    disk.set_capacity(capacity);
    let mut full = FullStore::new(disk.clone(), seed);
    for round in 0..2 {
        let (mut consecutive_rejections, mut puts) = (0, 0u64);
        while consecutive_rejections < 3 {
            let done = full.workload.put_large();
            let is_done;
            (full, is_done) = full.tolerate_full(done);
            consecutive_rejections = if is_done { 0 } else { consecutive_rejections + 1 };
            puts += u64::from(is_done);
            if puts.is_multiple_of(50) {
                let done = full.workload.checkpoint();
                (full, _) = full.tolerate_full(done);
            }
            assert!(puts < 1 << 20, "{capacity} bytes were never full");
        }
        assert!(puts > 20, "{capacity} bytes, round {round}: full after {puts} puts");
        // Reads still work.
        full.workload.compare();
        empty(&mut full.workload);
    }
    disk.set_capacity(4 * capacity);
    grow(full, 200).rejected
}

/// Deletes all keys and sweeps them away. No step may fail for lack of space.
fn empty(workload: &mut Workload) {
    let delete = DeleteRange { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    workload.store.delete_range(&delete).unwrap().unwrap();
    workload.model.delete_range(&delete.interval());
    let revision = workload.model.now.revision;
    if workload.store.compact(revision).unwrap().is_ok() {
        workload.model.now.floor = revision;
    }
    workload.checkpoint().unwrap();
    while workload.store.is_compacting() {
        workload.sweep().unwrap();
        workload.checkpoint().unwrap();
    }
    workload.checkpoint().unwrap();
    workload.compare();
}

#[test]
fn a_disk_of_any_size_is_filled_and_emptied() {
    let mut sum = Rejections::default();
    for seed in 0..12 {
        let capacity = (5 << 20) + seed * 333 * 4096;
        let rejected = fill_and_empty(capacity, seed);
        sum.writes += rejected.writes;
        sum.checkpoints += rejected.checkpoints;
        sum.reopened += rejected.reopened;
    }
    println!("12 sizes: {sum:?}");
    assert!(sum.writes >= 12 * 2 * 3, "{sum:?}");
}
