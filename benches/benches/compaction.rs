//! Benchmarks of revd-mvcc's compaction, and of writes into an aged store.

use std::cell::LazyCell;

use criterion::{Criterion, SamplingMode, Throughput};
use revd_mvcc::Store;
use tempfile::TempDir;

use crate::Bench;
use crate::harness::{scratch, timed};
use crate::mvcc::{checkpoint, new_store, put, put_of};

pub(crate) const BENCHES: &[Bench] = &[compactions, aged_writes];

/// About 55 MB of live data.
const KEYS: u64 = 200_000;

struct Filled {
    store: Store,
    random: u64,
    _dir: TempDir,
}

impl Filled {
    fn new() -> Self {
        let dir = scratch();
        let mut store = new_store(dir.path());
        (0..KEYS).for_each(|key| put(&mut store, &put_of(key)));
        checkpoint(&mut store);
        Self { store, random: 0, _dir: dir }
    }

    /// Makes `puts` puts to random ones of the first `keys` keys.
    fn overwrite(&mut self, puts: u64, keys: u64) {
        for _ in 0..puts {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            put(&mut self.store, &put_of((self.random >> 33) % keys));
        }
        checkpoint(&mut self.store);
    }

    fn compact(&mut self) {
        let store = &mut self.store;
        store.compact(store.revision().0).expect("storage").expect("a new revision");
        store.publish();
        while store.is_compacting() {
            while let Some(job) = store.plan_sweep() {
                store.apply_sweep(job.run().expect("storage")).expect("storage");
            }
            checkpoint(store);
        }
    }
}

fn compactions(c: &mut Criterion) {
    let mut group = c.benchmark_group("compaction/of 200,000 keys, with its checkpoint");
    group.sampling_mode(SamplingMode::Flat).sample_size(10);
    for (name, puts, keys) in
        [("10 records", 10, 10), ("50,000 records", 50_000, 100), ("500 scattered", 500, KEYS)]
    {
        let mut filled = LazyCell::new(Filled::new);
        group.throughput(Throughput::Elements(puts)).bench_function(name, |b| {
            let filled = &mut *filled;
            b.iter_custom(|rounds| {
                let round = |_| {
                    filled.overwrite(puts, keys);
                    timed(1, || filled.compact())
                };
                (0..rounds).map(round).sum()
            });
        });
    }
}

fn aged_writes(c: &mut Criterion) {
    const PUTS: u64 = 10_000;
    let mut group = c.benchmark_group("compaction/10,000 random puts, checkpoint and compaction");
    group.sampling_mode(SamplingMode::Flat).sample_size(10).throughput(Throughput::Elements(PUTS));
    let round = |filled: &mut Filled| {
        filled.overwrite(PUTS, KEYS);
        filled.compact();
    };
    for (name, age) in [("new store", 0), ("after 60 rounds", 60)] {
        let mut filled = LazyCell::new(|| {
            let mut filled = Filled::new();
            (0..age).for_each(|_| round(&mut filled));
            filled
        });
        group.bench_function(name, |b| {
            let filled = &mut *filled;
            b.iter(|| round(filled));
        });
    }
}
