//! Benchmarks of revd-mvcc: durable puts through `Db`; puts into a `Store`, including the step that
//! makes them visible to readers; and single-key reads.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use criterion::Criterion;
use revd_disk::Real;
use revd_mvcc::db::{self, Retention, WriteBatch};
use revd_mvcc::{Db, Options, Put, Range, Store};

use crate::Bench;
use crate::harness::{CHECKPOINT_RECORDS, Durability, Growing, WriteGroup, scratch, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[durable_puts, durable_batches, puts];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[gets, db_gets];

pub(crate) fn new_store(dir: &Path) -> Store {
    Store::create(Arc::new(Real::new()), &dir.join("tree"), Options::new([1; 16]), b"note")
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

fn new_db() -> (Db, tempfile::TempDir) {
    let dir = scratch();
    (Db::open(dir.path()).expect("a store"), dir)
}

fn durable_puts(c: &mut Criterion) {
    let description = "Db: threads put to 10,000 random keys, with maintenance in the background";
    let mut group = WriteGroup::new(c, "mvcc/durable put", Durability::Synced, description);
    for threads in [1, 16, 64] {
        group.bench(&format!("272 B by {threads}"), 1, 272, new_db, |(db, _), puts| {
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
    let write = |db: &Db, random: &mut u64, puts| {
        let mut batch = WriteBatch::new();
        for _ in 0..puts {
            *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            batch.put(scattered_key((*random >> 33) % KEYS), [0x5a; 256]);
        }
        db.write(batch).expect("a batch");
    };
    let aged = || {
        let (dir, options) =
            (scratch(), db::Options::default().retention(Retention::Revisions(10)));
        let (db, mut random) = (Db::open_with(dir.path(), options).expect("a store"), 0);
        (0..3 * KEYS / 1_000).for_each(|_| write(&db, &mut random, 1_000));
        (db, random, dir)
    };
    for puts in [100, 1_000] {
        group.bench(&format!("{puts} x 272 B"), puts, 272, aged, |(db, random, _), batches| {
            timed(batches, || write(db, random, puts))
        });
    }
}

fn db_gets(c: &mut Criterion) {
    let (db, _dir) = new_db();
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
