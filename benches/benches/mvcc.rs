//! Benchmarks of revd-mvcc: durable puts through `Db`; puts into a `Store`, including the step that
//! makes them visible to readers; and single-key reads.

use std::cell::Cell;
use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use criterion::Criterion;
use revd_disk::Real;
use revd_measure::space::SpaceMeter;
use revd_mvcc::db::{self, Retention, WriteBatch};
use revd_mvcc::store::StoreOptions;
use revd_mvcc::{Db, Put, Range, Store};
use tempfile::TempDir;

use crate::Bench;
use crate::harness::{CHECKPOINT_RECORDS, Durability, Growing, WriteGroup, scratch, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[durable_puts, durable_batches, puts];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[gets, db_gets];

pub(crate) fn new_store(dir: &Path) -> Store {
    Store::create(Arc::new(Real::new()), &dir.join("tree"), StoreOptions::new([1; 16]), b"note")
        .expect("a store")
}

pub(crate) fn put_of(n: u64) -> Put {
    Put { key: n.to_be_bytes().to_vec().into(), value: vec![0x5a; 256].into(), ..Put::default() }
}

pub(crate) fn put(store: &mut Store, put: &Put) {
    store.put(black_box(put)).expect("storage").expect("a put without a lease");
}

pub(crate) fn checkpoint(store: &mut Store) {
    if let Some(frozen) = store.checkpoint(b"note").expect("a frozen state") {
        store.finish_checkpoint(frozen.write().expect("a written checkpoint"));
    }
}

/// One of 10,000 keys, in random order.
fn random_key(n: u64) -> [u8; 16] {
    scattered_key(n % 10_000)
}

fn scattered_key(n: u64) -> [u8; 16] {
    u128::from(n).wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).to_be_bytes()
}

/// A store in which `round` has been repeated until the space was level, and the meter of that.
fn aged_db(
    options: db::Options,
    mut round: impl FnMut(&Db),
) -> ((Db, TempDir), Option<SpaceMeter>) {
    let dir = scratch();
    let db = Db::open_with(dir.path(), options).expect("a store");
    let mut meter = SpaceMeter::start(dir.path()).expect("the store's directory");
    let round = || {
        round(&db);
        std::io::Result::Ok(())
    };
    meter.warm_up(round).expect("the store's directory");
    ((db, dir), Some(meter))
}

fn durable_puts(c: &mut Criterion) {
    // As many revisions as the default retention keeps. Asynchronous puts make them fastest.
    let round = |db: &Db| {
        for first in (0..100_000).step_by(1_000) {
            let puts = (first..first + 1_000).map(|n| db.put_async(random_key(n), [0x5a; 256]));
            Vec::from_iter(puts).into_iter().for_each(|put| _ = put.wait().expect("a put"));
        }
    };
    let aged = || aged_db(db::Options::default(), round);
    let description = "Db: threads put to 10,000 random keys, in an aged store that compacts";
    let mut group = WriteGroup::new(c, "mvcc/durable put", Durability::Synced, description);
    for threads in [1, 16, 64] {
        group.bench_with_space(&format!("272 B by {threads}"), 1, 272, aged, |(db, _), puts| {
            let (first, started) = (db.revision().unsigned_abs(), AtomicU64::new(0));
            let write = || {
                let numbers = std::iter::repeat_with(|| started.fetch_add(1, Ordering::Relaxed));
                for n in numbers.take_while(|n| *n < puts) {
                    db.put(random_key(first + n), [0x5a; 256]).expect("a put");
                }
            };
            timed(1, || thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(write)))))
        });
    }
}

fn durable_batches(c: &mut Criterion) {
    const KEYS: u64 = 200_000;
    let description = "Db: batches of puts to 200,000 random keys, in an aged store that compacts";
    let mut group = WriteGroup::new(c, "mvcc/durable batch", Durability::Synced, description);
    let random = Cell::new(0_u64);
    let write = |db: &Db, puts| {
        let mut batch = WriteBatch::new();
        for _ in 0..puts {
            random.update(|it| it.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
            batch.put(scattered_key((random.get() >> 33) % KEYS), [0x5a; 256]);
        }
        db.write(batch).expect("a batch");
    };
    let aged = || {
        let options = db::Options::default().retention(Retention::Revisions(10));
        aged_db(options, |db| (0..KEYS / 1_000).for_each(|_| write(db, 1_000)))
    };
    for puts in [100, 1_000] {
        group.bench_with_space(&format!("{puts} x 272 B"), puts, 272, aged, |(db, _), batches| {
            timed(batches, || write(db, puts))
        });
    }
}

fn db_gets(c: &mut Criterion) {
    let dir = scratch();
    let db = Db::open(dir.path()).expect("a store");
    db.transact(|txn| Ok((0..10_000).try_for_each(|n| txn.put(random_key(n), [0x5a; 256]))?))
        .expect("a transaction");
    let mut next = 0_u64;
    c.bench_function("mvcc/Db get of 10,000 keys", |b| {
        b.iter(|| {
            next = next.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            black_box(db.get(random_key(next >> 33)).expect("a read"))
        });
    });
}

fn puts(c: &mut Criterion) {
    let description = "MVCC store: batches of puts to 10,000 keys; later checkpoints are not timed";
    let mut group = WriteGroup::new(c, "mvcc/put and publish", Durability::Deferred, description);
    let requests: Vec<Put> = (0..10_000).map(put_of).collect();
    let bytes = (requests[0].key.len() + requests[0].value.len()) as u64;
    for puts in [1, 100] {
        let create = || Growing::new(new_store);
        group.bench(&format!("{puts} x {bytes} B"), puts, bytes, create, |growing, batches| {
            let write = |_| {
                let (store, count) = growing.get();
                let batch = &requests[*count as usize % requests.len()..][..puts as usize];
                let took = timed(1, || {
                    batch.iter().for_each(|request| put(store, request));
                    store.publish();
                });
                *count += puts;
                if count.is_multiple_of(CHECKPOINT_RECORDS) {
                    checkpoint(store);
                }
                took
            };
            (0..batches).map(write).sum()
        });
    }
}

fn gets(c: &mut Criterion) {
    let dir = scratch();
    let mut store = new_store(dir.path());
    for n in 0..10_000 {
        put(&mut store, &put_of(n));
    }
    store.publish();
    checkpoint(&mut store);
    let view = store.view();
    let mut next = 0_u64;
    c.bench_function("mvcc/get of 10,000 keys", |b| {
        b.iter(|| {
            next = next.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = ((next >> 33) % 10_000).to_be_bytes().to_vec();
            let range = Range { key: key.into(), ..Range::default() };
            black_box(view.range(&range).expect("a read"))
        });
    });
}
