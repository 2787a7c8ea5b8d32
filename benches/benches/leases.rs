//! Benchmarks of leases: the memory that a million leases use, and the time of each lease
//! operation.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use criterion::Criterion;
use revd_disk::Real;
use revd_loadtest::servers::process::anonymous_memory;
use revd_mvcc::store::{Lease, StoreOptions};
use revd_mvcc::{LeaseId, Put, Store};
use revd_replica::lease::lessor::{self, Lessor, Now};

use crate::Bench;
use crate::harness::scratch;

/// The benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[memories, countdowns, records];

const LEASES: i64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;
const TTL: i64 = 3600;

fn options() -> lessor::Options {
    lessor::Options {
        election_timeout: SECOND,
        longest_gap: u64::MAX,
        retry: 7 * SECOND,
        checkpoint_interval: None,
    }
}

/// Prints how much the process's memory grows per lease during `make`.
fn memory<T>(of: &str, make: impl FnOnce() -> T) -> T {
    let own = || anonymous_memory(std::process::id()).expect("Linux has it") as f64;
    let before = own();
    let made = make();
    println!("memory of {of}: {:.0} bytes per lease", (own() - before) / LEASES as f64);
    made
}

/// Numbers in a random order, which is the same in each run.
fn scattered(n: i64) -> i64 {
    1 + (n.wrapping_mul(0x9e37_79b9_7f4a_7c15_u64 as i64) as u64 % LEASES as u64) as i64
}

/// Both stay alive until the end, because reused memory would not be counted.
fn memories(_: &mut Criterion) {
    let dir = scratch();
    let lessor = memory("countdowns", a_million_countdowns);
    let records = || a_million_records(&dir.path().join("tree"));
    let store = memory("records, unwritten pages of the tree included", records);
    drop((lessor, store));
}

fn a_million_countdowns() -> Lessor {
    let mut lessor = Lessor::new(options(), []);
    lessor.lead(2, Now(0));
    for id in 1..=LEASES {
        lessor.granted(id, TTL, Now(id as u64));
    }
    lessor
}

fn grant(store: &mut Store, id: i64) {
    store.grant(LeaseId(id), TTL).expect("storage").expect("a new lease");
}

fn a_million_records(path: &Path) -> Store {
    let disk = Arc::new(Real::new());
    let mut store =
        Store::create(disk, path, StoreOptions::new([1; 16]), b"note").expect("a store");
    (1..=LEASES).for_each(|id| grant(&mut store, id));
    store.publish();
    store
}

fn countdowns(c: &mut Criterion) {
    let mut lessor = a_million_countdowns();
    let mut group = c.benchmark_group("leases/in memory");
    let mut n = 0;
    group.bench_function("renew one of a million", |b| {
        b.iter(|| {
            n += 1;
            black_box(lessor.renew(scattered(n), Now(SECOND + n as u64)))
        });
    });
    group.bench_function("revoke and grant one of a million", |b| {
        b.iter(|| {
            n += 1;
            let id = scattered(n);
            lessor.revoked(id);
            lessor.granted(id, TTL, Now(SECOND + n as u64));
        });
    });
    group.bench_function("check a million for expiry", |b| {
        b.iter(|| black_box(lessor.due(Now(SECOND))));
    });
    group.sample_size(10);
    group.bench_function("become leader with a million", |b| {
        b.iter_batched_ref(
            || Lessor::new(options(), (1..=LEASES).map(|id| (id, Lease::new(TTL)))),
            |lessor| lessor.lead(2, Now(0)),
            criterion::BatchSize::PerIteration,
        );
    });
    group.finish();
}

fn records(c: &mut Criterion) {
    let dir = scratch();
    let path = dir.path().join("tree");
    let mut store = a_million_records(&path);
    let frozen = store.checkpoint(b"note").expect("a frozen state").expect("something new");
    store.finish_checkpoint(frozen.write().expect("a written checkpoint"));
    let mut group = c.benchmark_group("leases/in the store");
    let mut n = 0;
    for keys in [0, 1, 10] {
        group.bench_function(format!("revoke with {keys} keys and grant, of a million"), |b| {
            b.iter(|| {
                n += 1;
                let id = scattered(n);
                for key in 0..keys {
                    let key = format!("{id}/{key}").into();
                    let put = Put { key, lease: id, ..Put::default() };
                    store.put(&put).expect("storage").expect("the lease exists");
                }
                store.revoke(LeaseId(id)).expect("storage").expect("the lease exists");
                grant(&mut store, id);
                store.publish();
            });
        });
    }
    group.finish();
}
