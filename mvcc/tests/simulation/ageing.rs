//! Ages a store through many compactions, and holds it to the bounds in the crate's README: bytes
//! read and written per compaction, disk space and memory. None of them may drift upward either.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_mvcc::store::StoreOptions;
use revd_mvcc::{DeleteRange, Put, Range, Store};
use revd_sim::Chance;
use revd_sim::runs::{self, Seeds};

const KIB: u64 = 1024;

/// What a record takes besides its value: the key, and the metadata.
const RECORD_BYTES: u64 = 32;

/// The live data of each run, which is far more than a compaction may read.
const LIVE_BYTES: usize = 8 << 20;

/// Long-lived readers and mass deletions recur after this many compactions.
const PERIOD: u64 = 50;

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Most data is never written again.
    HotKeys,
    Scattered,
    /// Adds new keys, and deletes the oldest.
    Queue,
    /// Once in each period, deletes all but a few scattered keys, and later puts them again.
    MassDeletion,
}

/// The smallest and largest value: equal, just above a block, mixed, and large ones.
const SIZES: [(usize, usize); 4] = [(1_000, 1_000), (4_100, 4_100), (20, 6_000), (4_100, 60_000)];

struct Run {
    disk: Sim,
    store: Store,
    rng: Chance,
    sizes: (usize, usize),
    /// The revision and size of each live record, by key.
    live: BTreeMap<u64, (i64, u64)>,
    /// The size of each record that the next compaction removes, by revision.
    garbage: BTreeMap<i64, u64>,
    /// The first compaction after a restart may read everything, if there are large values.
    has_unread_values: bool,
    /// Creations and deletions since the restart. The store remembers up to 65,536 of them.
    key_events: u64,
    swept_bytes: u64,
}

fn options() -> StoreOptions {
    let mut options = StoreOptions::new([7; 16]);
    (options.map_bytes, options.reserve_bytes) = (1 << 28, 1 << 20);
    options
}

impl Run {
    fn put(&mut self, key: u64) {
        let len = self.rng.size(self.sizes.0, self.sizes.1);
        self.put_value(key, len);
        self.save_if_large();
    }

    fn put_value(&mut self, key: u64, len: usize) {
        self.key_events += u64::from(!self.live.contains_key(&key));
        let value = vec![key as u8; len];
        let bytes = value.len() as u64 + RECORD_BYTES;
        let done = self.store.put(&Put::new(key.to_be_bytes().to_vec(), value)).unwrap().unwrap();
        self.garbage.extend(self.live.insert(key, (done.revision.0, bytes)));
    }

    fn delete(&mut self, key: u64) {
        self.key_events += 1;
        let delete = DeleteRange { key: key.to_be_bytes().to_vec().into(), ..Default::default() };
        let done = self.store.delete_range(&delete).unwrap().unwrap();
        self.garbage.extend([self.live.remove(&key).unwrap(), (done.revision.0, RECORD_BYTES)]);
    }

    fn write(&mut self, shape: Shape, round: u64, keys: u64) {
        match (shape, round % PERIOD) {
            (Shape::MassDeletion, 10) => {
                let step = self.rng.between(2, 12);
                (0..keys).filter(|key| key % step != 0).for_each(|key| self.delete(key));
            }
            (Shape::MassDeletion, 20) => (0..keys).for_each(|key| self.put(key)),
            (Shape::MassDeletion, _) => {}
            (Shape::Queue, _) => (round * 20..).take(20).for_each(|key| {
                self.delete(key);
                self.put(keys + key);
            }),
            (Shape::HotKeys | Shape::Scattered, _) => (0..20).for_each(|_| {
                let key = self.rng.below(if matches!(shape, Shape::HotKeys) { 5 } else { keys });
                self.put(key);
            }),
        }
        // A tombstone at the floor would stay until the next compaction.
        self.put(u64::MAX);
        self.save();
    }

    /// Writes checkpoints until they have no more space to return. Returns the bytes written.
    fn save(&mut self) -> u64 {
        let (mut bytes, mut allowed) = (0, 0..100);
        while let Some(checkpoint) = self.store.checkpoint(b"").unwrap() {
            assert!(allowed.next().is_some(), "an idle store keeps writing checkpoints");
            let written = checkpoint.write().unwrap();
            bytes += written.bytes();
            self.swept_bytes += written.swept_bytes();
            self.store.finish_checkpoint(written);
        }
        bytes
    }

    fn save_if_large(&mut self) -> u64 {
        if self.store.dirty_bytes() > 512 * KIB { self.save() } else { 0 }
    }

    /// Returns the bytes read and written, in thousandths of their bounds.
    fn compact(&mut self, checks_hash: bool) -> [u64; 2] {
        let (revision, view) = (self.store.revision().0, self.store.view());
        let hash = checks_hash.then(|| view.hash_kv(revision).unwrap());
        self.store.compact(revision).unwrap().unwrap();
        self.store.publish();
        let (mut read, mut written) = (0, 0);
        while let Some(job) = self.store.plan_sweep() {
            let done = job.run().unwrap();
            read += done.bytes_read();
            self.store.apply_sweep(done).unwrap();
            written += self.save_if_large();
        }
        written += self.save();
        assert!(hash.is_none_or(|hash| hash == view.hash_kv(revision).unwrap()));

        let garbage = std::mem::take(&mut self.garbage);
        let places = garbage.keys().filter(|at| !garbage.contains_key(&(**at - 1))).count() as u64;
        let bytes: u64 = garbage.values().sum();
        if std::mem::take(&mut self.has_unread_values) {
            read = read.saturating_sub(self.live_bytes());
        }
        // A checkpoint may fill 1 MiB of new blocks with zeros.
        let write_max = 64 * KIB * places + 1_280 * KIB;
        [1_000 * read / (2 * bytes + 128 * KIB * places.max(1)), 1_000 * written / write_max]
    }

    fn live_bytes(&self) -> u64 {
        self.live.values().map(|(_, bytes)| bytes).sum()
    }

    /// The bytes in use and on disk, in thousandths of their bounds.
    fn space(&self) -> [u64; 2] {
        let (live, tree) = (self.live_bytes(), self.store.stats().tree);
        let on_disk = self.disk.allocated() - tree.retired_bytes;
        let disk_max = tree.used_bytes * 9 / 8 + tree.reserve_bytes + 4_096 * KIB;
        [1_000 * tree.used_bytes / (2 * live + 128 * KIB), 1_000 * on_disk / disk_max]
    }

    /// Also returns the memory that the store had, in thousandths of its bound.
    fn restart(mut self) -> (Self, u64) {
        self.store.verify().unwrap();
        let (stats, keys) = (self.store.stats(), self.live.len() as u64);
        assert_eq!((stats.keys, stats.spare, stats.tree.records), (keys, 0, keys));
        let memory_max = 128 * keys + self.live_bytes() / 256 + 256 * KIB;
        // A huge value leaves the tree's buffers in the same state each time.
        self.put_value(u64::MAX, 3 << 20);
        self.store.save(b"").unwrap();
        let store = self.store;
        let memory = allocation_counter::measure(|| drop(store)).bytes_current.unsigned_abs();
        self.disk.crash(self.rng.next());
        self.store =
            Store::open(Arc::new(self.disk.clone()), Path::new(TREE), options()).unwrap().0;
        self.has_unread_values = self.sizes.1 > 4_096;
        let events = 48 * std::mem::take(&mut self.key_events).min(65_536);
        (self, 1_000 * memory.saturating_sub(events) / memory_max)
    }
}

const TREE: &str = "/data/tree";

/// A filled store, its load and its number of keys.
fn start(seed: u64) -> (Run, Shape, u64) {
    let shape =
        [Shape::HotKeys, Shape::Scattered, Shape::Queue, Shape::MassDeletion][seed as usize % 4];
    let (sizes, disk) = (SIZES[seed as usize / 4 % 4], Sim::new(seed));
    disk.create_dir(Path::new("/data")).unwrap();
    let store = Store::create(Arc::new(disk.clone()), Path::new(TREE), options(), b"").unwrap();
    let (live, garbage, rng) = (BTreeMap::new(), BTreeMap::new(), Chance::new(seed));
    let mut run = Run {
        disk,
        store,
        rng,
        sizes,
        live,
        garbage,
        has_unread_values: false,
        key_events: 0,
        swept_bytes: 0,
    };
    let keys = (2 * LIVE_BYTES / (sizes.0 + sizes.1)) as u64;
    (0..keys).for_each(|key| run.put(key));
    (run, shape, keys)
}

fn age(seed: u64) -> u64 {
    let (mut run, shape, keys) = start(seed);
    let sizes = run.sizes;
    // A mass deletion sets the costs of its whole period, so each third needs several of them.
    let sample = revd_sim::sample(if matches!(shape, Shape::MassDeletion) { 4 } else { 10 });
    let (rounds, mut readers) = (60 * PERIOD / sample, Vec::new());
    let mut series = BTreeMap::<&str, Vec<u64>>::new();
    let mut record = |name, share| {
        assert!(share <= 1_000, "SEED={seed} {shape:?}: {name} is {share}/1000 of its bound");
        series.entry(name).or_default().push(share);
    };
    for round in 0..rounds {
        run.write(shape, round, keys);
        match round % PERIOD {
            25 => readers.push(
                run.store
                    .view()
                    .range_deferred(&Range { key: "k".into(), ..Range::default() })
                    .unwrap(),
            ),
            40 => readers.clear(),
            _ => {}
        }
        let shares = [run.compact(round % 10 == 0), run.space()].concat();
        ["read", "written", "in use", "disk"]
            .into_iter()
            .zip(shares)
            .for_each(|(n, s)| record(n, s));
        // The process lives for ever longer, so that a leak shows as drift.
        if [1, 3, 6].map(|sixths| sixths * rounds / 6).contains(&(round + 1)) {
            let memory;
            (run, memory) = run.restart();
            record("memory", memory);
        }
    }
    for (name, shares) in series {
        let mean = |third: &[u64]| third.iter().sum::<u64>() / third.len() as u64;
        let means = Vec::from_iter(shares.chunks(shares.len() / 3).map(mean));
        let most = shares.iter().max().unwrap();
        println!("{shape:?} {sizes:?}: {name} is {means:?}, at most {most}/1000 of its bound");
        assert!(means[2] <= means[1] + means[1] / 10 + 30, "SEED={seed}: {name} drifts: {means:?}");
    }
    rounds
}

#[test]
fn the_costs_of_an_old_store_stay_within_their_bounds() {
    println!("{} compactions", runs::each(Seeds::wanted(16), age).totals);
}

fn age_with_postponed_sweeps(seed: u64) -> u64 {
    let (mut run, shape, keys) = start(seed);
    run.store.postpone_sweeps(true);
    let (mut compacted, mut postponed) = (0, 0);
    for round in 0..8 * PERIOD {
        run.write(shape, round, keys);
        if round % 10 == 5 {
            compacted += run.garbage.values().sum::<u64>();
            run.compact(true);
            assert!(run.space().iter().all(|share| *share <= 1_000), "{:?}", run.space());
            postponed = postponed.max(run.store.postponed_bytes());
        }
    }
    // The leaves at the ends of a span also have records of its neighbours.
    assert!(run.swept_bytes <= 3 * compacted, "wrote {} to free {compacted}", run.swept_bytes);
    run.store.postpone_sweeps(false);
    run.compact(true);
    run.restart();
    postponed
}

#[test]
fn postponed_sweeps_write_little_and_keep_the_hashes_and_the_space_bounds() {
    let seeds = Seeds::wanted(16 / revd_sim::sample(2));
    assert!(runs::each(seeds, age_with_postponed_sweeps).totals > 1 << 20 || !seeds.are_fixed());
}
