//! Benchmarks of revd-mvcc: puts, including the step that makes them visible to readers, and
//! single-key reads from memory and from the B+tree.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use criterion::Criterion;
use revd_disk::Real;
use revd_mvcc::{Options, Put, Range, Store};

use crate::Bench;
use crate::harness::{CHECKPOINT_RECORDS, Durability, Growing, WriteGroup, scratch, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[puts];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[gets];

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
