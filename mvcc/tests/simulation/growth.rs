//! Writes a hundred times the size limit of a store's file, and observes the file from outside.
//! The seed determines the sizes of the values, their lifetimes, the readers and the restarts.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use revd_disk::{Disk, Open, Operation, Sim};
use revd_mvcc::store::{Export, StoreOptions};
use revd_mvcc::{DeleteRange, Put, Store};
use revd_sim::Chance;
use revd_sim::disk::{Call, HookedDisk};
use revd_sim::runs::{self, Seeds};

const MIB: u64 = 1 << 20;
const BLOCK: u64 = revd_disk::BLOCK as u64;
const TREE: &str = "/tree";
const LIMIT: u64 = 64 * MIB;
const VALUE_MAX: u64 = 1_500_000;

/// The most that the replaced values take, and separately the lasting ones.
const LIVE_MAX: u64 = 5 * MIB;

/// The sizes at which the tree stores or writes a value differently, besides each half block.
const THRESHOLDS: [u64; 9] =
    [0, 4 << 10, 12 << 10, 16 << 10, 32 << 10, 63 << 10, 128 << 10, 256 << 10, MIB];

/// What the store has asked of the file system.
#[derive(Clone, Default)]
struct Observed {
    is_allocated: Vec<bool>,
    /// The calls that allocate or punch.
    space_calls: u64,
    /// The blocks that have been allocated since the last pause or restart.
    was_requested: Vec<bool>,
    /// The calls that have allocated any other block.
    first_calls: u64,
    writes: u64,
}

impl Observed {
    fn record(&mut self, call: &Call) {
        self.writes += u64::from(call.operation == Operation::Write);
        if matches!(call.operation, Operation::Allocate | Operation::PunchHole) {
            self.space_calls += 1;
            self.is_allocated.resize((LIMIT / BLOCK) as usize, false);
            let blocks =
                (call.offset / BLOCK) as usize..((call.offset + call.len) / BLOCK) as usize;
            self.is_allocated[blocks.clone()].fill(call.operation == Operation::Allocate);
            if call.operation == Operation::Allocate {
                self.was_requested.resize(self.is_allocated.len(), false);
                self.first_calls += u64::from(self.was_requested[blocks.clone()].contains(&false));
                self.was_requested[blocks].fill(true);
            }
        }
    }

    /// The fewest extents in which a file system could store the file.
    fn extents(&self) -> u64 {
        self.is_allocated.chunk_by(|a, b| a == b).filter(|run| run[0]).count() as u64
    }
}

/// The size of each key's value.
#[derive(Default)]
struct Keys {
    sizes: BTreeMap<u64, u64>,
    bytes: u64,
}

struct Run {
    seed: u64,
    rng: Chance,
    sim: Sim,
    disk: Arc<dyn Disk>,
    observed: Arc<Mutex<Observed>>,
    store: Store,
    values: Bytes,
    /// The keys that are soon replaced, and the lasting ones.
    keys: [Keys; 2],
    written: u64,
    /// A stalled reader, and the bytes that it can see.
    reader: Option<(Export, u64)>,
    /// The most that the store had to keep at any time.
    peak: u64,
}

fn options() -> StoreOptions {
    let mut options = StoreOptions::new([7; 16]);
    (options.map_bytes, options.reserve_bytes) = (LIMIT, MIB);
    options
}

impl Run {
    fn new(seed: u64) -> Self {
        let (sim, observed) = (Sim::new(seed), Arc::<Mutex<Observed>>::default());
        let log = Arc::clone(&observed);
        let disk = Arc::new(HookedDisk::before(sim.clone(), move |call| {
            log.lock().unwrap().record(call);
            Ok(())
        }));
        let store = Store::create(disk.clone(), Path::new(TREE), options(), b"").unwrap();
        let values = (0..2 * VALUE_MAX).map(|at| (at % 251) as u8).collect();
        let (rng, keys) = (Chance::new(seed), Default::default());
        Self {
            seed,
            rng,
            sim,
            disk,
            observed,
            store,
            values,
            keys,
            written: 0,
            reader: None,
            peak: 0,
        }
    }

    /// Draws the smallest and the largest of some value sizes.
    fn sizes(&mut self) -> (u64, u64) {
        let around = |size: u64| (size.saturating_sub(80), size + 20);
        match self.rng.below(3) {
            0 => around(self.rng.pick(&THRESHOLDS)),
            1 => around(self.rng.between(1, 36) * BLOCK / 2),
            _ => {
                let largest = VALUE_MAX >> self.rng.below(11);
                (self.rng.below(largest), largest)
            }
        }
    }

    /// Adds a key, and deletes random ones of its kind to stay within [`LIVE_MAX`].
    fn put(&mut self, is_lasting: bool, sizes: (u64, u64)) {
        let (key, len) = (self.rng.next(), self.rng.between(sizes.0, sizes.1));
        let value = self.values.slice((key % VALUE_MAX) as usize..).slice(..len as usize);
        let done = self.store.put(&Put::new(key.to_be_bytes().to_vec(), value));
        assert!(done.is_ok(), "SEED={}: after {} MiB: {done:?}", self.seed, self.written / MIB);
        let (keys, bytes) = (&mut self.keys[usize::from(is_lasting)], len + 64);
        keys.sizes.insert(key, bytes);
        (keys.bytes, self.written) = (keys.bytes + bytes, self.written + bytes);
        while keys.bytes > LIVE_MAX {
            let (&key, _) = keys.sizes.range(self.rng.next()..).chain(&keys.sizes).next().unwrap();
            keys.bytes -= keys.sizes.remove(&key).unwrap();
            let delete =
                DeleteRange { key: key.to_be_bytes().to_vec().into(), ..Default::default() };
            self.store.delete_range(&delete).unwrap().unwrap();
        }
    }

    fn live(&self) -> u64 {
        self.keys[0].bytes + self.keys[1].bytes
    }

    fn needed(&self) -> u64 {
        self.live() + self.reader.as_ref().map_or(0, |(_, bytes)| *bytes)
    }

    /// Writes a checkpoint as a busy server does, or as an idle one.
    fn save(&mut self, is_busy: bool) {
        let now = Duration::from_secs(self.written / MIB);
        self.store.keep_spare(now, if is_busy { u64::MAX } else { 0 });
        self.store.save(b"").unwrap();
    }

    /// Writes about [`LIMIT`] bytes of one mix, with compactions.
    fn period(&mut self) {
        let (sizes, lasting) = ([self.sizes(), self.sizes()], self.sizes());
        let (checkpoint_bytes, lasting_share) =
            (self.rng.between(MIB / 4, 4 * MIB), 1 << self.rng.between(4, 11));
        let (end, mut lasting_at) = (self.written + LIMIT, self.written);
        while self.written < end {
            let (start, needed, bytes) =
                (self.written, self.needed(), self.rng.between(MIB, 8 * MIB));
            while self.written < start + bytes {
                let sizes = self.rng.pick(&sizes);
                self.put(false, sizes);
                if self.written >= lasting_at {
                    self.put(true, lasting);
                    lasting_at = self.written + lasting_share * (lasting.1 + 64);
                }
                if self.store.dirty_bytes() >= checkpoint_bytes {
                    self.save(true);
                }
            }
            self.peak = self.peak.max(needed + self.written - start);
            self.store.compact(self.store.revision().0).unwrap().unwrap();
            self.store.publish();
            while let Some(job) = self.store.plan_sweep() {
                self.store.apply_sweep(job.run().unwrap()).unwrap();
            }
            self.save(true);
        }
    }

    /// Replaces the reader. The old one must still get all of its state.
    fn change_reader(&mut self, has_reader: bool) {
        if let Some((mut export, _)) = self.reader.take() {
            while export.next_chunk(1 << 20).unwrap().is_some() {}
        }
        self.reader = has_reader.then(|| (self.store.export(b"").unwrap(), self.live()));
    }

    /// Also returns the heap that the store had.
    fn restart(mut self) -> (Self, u64) {
        self.change_reader(false);
        self.store.verify().unwrap();
        let store = self.store;
        let heap = allocation_counter::measure(|| drop(store)).bytes_current.unsigned_abs();
        self.sim.crash(self.rng.next());
        self.store = Store::open(self.disk.clone(), Path::new(TREE), options()).unwrap().0;
        (self, heap)
    }
}

fn age(seed: u64) -> u64 {
    let (mut run, mut highest) = (Run::new(seed), BTreeMap::new());
    let mut check = |name: &'static str, found: u64, bound: u64| {
        assert!(found <= bound, "SEED={seed}: {name} is {found}, above {bound}");
        let most = highest.entry(name).or_insert(0);
        *most = (100 * found / bound).max(*most);
    };
    let (mut has_paused, mut calls_after_pause) = (true, 0);
    for period in 1..=100 {
        if has_paused {
            run.observed.lock().unwrap().was_requested.clear();
        }
        let before = run.observed.lock().unwrap().clone();
        run.period();
        let len = run.sim.open(Path::new(TREE), Open::read()).unwrap().len().unwrap();
        // Garbage stays for two more checkpoints, beside the reserve and one step of growth.
        check("the length", len, 2 * run.peak + 16 * MIB);
        let after = run.observed.lock().unwrap().clone();
        check("the number of extents", after.extents(), 500);
        // On average, a write has at least the two blocks of the smallest extent.
        check("the number of writes", after.writes - before.writes, LIMIT / (2 * BLOCK));
        // After a pause or a restart, each free run is preallocated once. A short run waits for a
        // value that fits, which may come in a later period.
        let (calls, first_calls) =
            (after.space_calls - before.space_calls, after.first_calls - before.first_calls);
        if std::mem::take(&mut has_paused) {
            calls_after_pause = calls;
        } else {
            calls_after_pause += first_calls;
            check("the number of repeated calls for space", calls - first_calls, 20);
        }
        check("the number of calls for space after a pause", calls_after_pause, 1_000);
        if run.rng.permille(200) {
            let has_reader = run.rng.permille(500);
            run.change_reader(has_reader);
        }
        if run.rng.permille(100) || period == 100 {
            (0..20).for_each(|_| run.save(false));
            check("the idle disk space", run.sim.allocated(), run.needed() * 3 / 2 + 5 * MIB);
            has_paused = true;
        }
        if run.rng.permille(20) || period == 100 {
            let heap;
            (run, heap) = run.restart();
            let keys = run.keys.iter().map(|keys| keys.sizes.len() as u64).sum();
            assert_eq!(run.store.stats().keys, keys, "SEED={seed}");
            check("the heap", heap, 128 * keys + 6 * MIB);
            has_paused = true;
        }
    }
    println!("SEED={seed}: in percent of the bounds: {highest:?}");
    run.written / MIB
}

#[test]
fn the_file_follows_its_data_at_any_age() {
    println!("{} MiB", runs::each(Seeds::wanted(16 / revd_sim::sample(8)), age).totals);
}
