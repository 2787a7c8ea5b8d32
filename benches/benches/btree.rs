//! Benchmarks of revd-btree: appending records and making them visible to readers, checkpoints,
//! reads, removing compacted records, and opening a file.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput};
use revd_btree::{Key, Options, Reader, Tree};
use revd_disk::Real;

use crate::Bench;
use crate::harness::{CHECKPOINT_RECORDS, Durability, Growing, WriteGroup, scratch, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[append, durable_batches];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[gets, sweep, open];

const HEAD: [u8; 24] = [0x11; 24];
const VALUE: [u8; 256] = [0x5a; 256];
const RECORD_BYTES: u64 = (HEAD.len() + VALUE.len()) as u64;

fn new_tree(dir: &Path) -> Tree {
    Tree::create(Arc::new(Real::new()), &dir.join("tree"), Options::new([1; 16])).expect("a tree")
}

fn fill(tree: &mut Tree, main: &mut u64, records: u64) {
    for _ in 0..records {
        *main += 1;
        tree.append(Key::new(*main, 0, 0), &HEAD, &VALUE).expect("an append");
    }
    tree.publish();
}

fn append(c: &mut Criterion) {
    let description = "B+tree: batches become visible to readers; later checkpoints are not timed";
    let group = WriteGroup::new(c, "btree/append and publish", Durability::Deferred, description);
    each_case(group, &[1, 100], |tree, main, records| {
        let took = timed(1, || fill(tree, main, records));
        if main.is_multiple_of(CHECKPOINT_RECORDS) {
            checkpoint(tree);
        }
        took
    });
}

fn each_case(
    mut group: WriteGroup<'_>,
    sizes: &[u64],
    write_batch: fn(&mut Tree, &mut u64, u64) -> Duration,
) {
    for &records in sizes {
        let (case, create) = (format!("{records} x {RECORD_BYTES} B"), || Growing::new(new_tree));
        group.bench(&case, records, RECORD_BYTES, create, |growing, batches| {
            let write = |_| {
                let (tree, main) = growing.get();
                write_batch(tree, main, records)
            };
            (0..batches).map(write).sum()
        });
    }
}

fn checkpoint(tree: &mut Tree) {
    if let Some(frozen) = tree.checkpoint(b"note").expect("a frozen state") {
        tree.finish_checkpoint(frozen.write().expect("a written checkpoint"));
    }
}

fn durable_batches(c: &mut Criterion) {
    let description = "B+tree: each batch ends with a checkpoint";
    let group = WriteGroup::new(c, "btree/batch and checkpoint", Durability::Synced, description);
    each_case(group, &[1, 10, 100, 1_000, 10_000], |tree, main, records| {
        timed(1, || {
            fill(tree, main, records);
            checkpoint(tree);
        })
    });
}

/// A tree with 500,000 records, each of which was read once.
fn filled(dir: &Path) -> Tree {
    let (mut tree, mut main) = (new_tree(dir), 0);
    while main < POPULATION {
        fill(&mut tree, &mut main, 10_000);
        checkpoint(&mut tree);
    }
    let reader = tree.reader();
    assert_eq!(reader.pin().history(Key::MIN).count() as u64, POPULATION);
    tree
}

const POPULATION: u64 = 500_000;

fn next_random(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

fn get_some(reader: &Reader, seed: u64, count: u64) {
    let pin = reader.pin();
    let mut state = seed + 1;
    for _ in 0..count {
        let key = Key::new(next_random(&mut state) % POPULATION + 1, 0, 0);
        let record = pin.record(key).expect("a readable tree").expect("a record");
        black_box(record.value().expect("a value")[VALUE.len() - 1]);
    }
}

fn gets(c: &mut Criterion) {
    let dir = scratch();
    let tree = filled(dir.path());
    let reader = tree.reader();
    let mut group = c.benchmark_group("btree/random gets");
    for threads in [1, 2] {
        group.throughput(Throughput::Elements(threads * 1_000));
        group.bench_function(BenchmarkId::new("threads", threads), |b| {
            b.iter_custom(|iterations| {
                let start = std::time::Instant::now();
                std::thread::scope(|scope| {
                    for thread in 0..threads {
                        let reader = &reader;
                        scope.spawn(move || get_some(reader, thread, iterations * 1_000));
                    }
                });
                start.elapsed()
            });
        });
    }
    group.finish();
    let mut group = c.benchmark_group("btree/scan of records");
    for records in [100, 10_000] {
        let mut state = 1;
        group.throughput(Throughput::Elements(records));
        group.bench_function(BenchmarkId::from_parameter(records), |b| {
            b.iter(|| {
                let from = next_random(&mut state) % (POPULATION - records) + 1;
                let pin = reader.pin();
                for record in pin.history(Key::new(from, 0, 0)).take(records as usize) {
                    let record = record.expect("a readable tree");
                    black_box(record.value().expect("a value")[0]);
                }
            });
        });
    }
    group.finish();
}

/// Removes 90% of the records, 1 MiB of leaves at a time, and writes a checkpoint at the end.
fn sweep(c: &mut Criterion) {
    let mut group = c.benchmark_group("btree/sweep");
    group.sample_size(10);
    group.throughput(Throughput::Elements(100_000));
    group.bench_function("remove 90% of 100,000 records", |b| {
        b.iter_batched(
            || {
                let dir = scratch();
                let (mut tree, mut main) = (new_tree(dir.path()), 0);
                fill(&mut tree, &mut main, 100_000);
                checkpoint(&mut tree);
                (dir, tree)
            },
            |(dir, mut tree)| {
                let mut next = Some(Key::MIN);
                while let Some(from) = next {
                    let Some(sweep) = tree.plan_sweep(from, 1 << 20) else { break };
                    let keep = &mut |key: Key, _: &[u8]| key.main.is_multiple_of(10);
                    let swept = sweep.run(keep).expect("swept leaves");
                    next = swept.next();
                    tree.apply_sweep(swept).expect("adopted leaves");
                }
                checkpoint(&mut tree);
                (dir, tree)
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

fn open(c: &mut Criterion) {
    let dir = scratch();
    drop(filled(dir.path()));
    let path = dir.path().join("tree");
    c.bench_function("btree/open", |b| {
        b.iter(|| {
            let disk = Arc::new(Real::new());
            Tree::open(disk, &path, Options::new([1; 16])).expect("an intact tree")
        });
    });
}
