//! A store whose pages were evicted from the page cache.

use std::path::Path;
use std::sync::Arc;
use std::task::{Poll, Waker};

use revd_disk::{Disk, Effect, Fault, Open, Operation, Sim};
use revd_mvcc::store::{Fatal, Prefetch, ReadError, StoreOptions, WorkLimit};
use revd_mvcc::{Compare, Interval, LeaseId, Put, Range, Store, Txn, Watch};

const KEYS: usize = 2_000;
const LEAF_BYTES: u64 = 16 << 10;
const LEASE: LeaseId = LeaseId(7);

fn key(n: usize) -> String {
    format!("key {n:04}")
}

/// Every tenth value fills its blocks, and so is stored outside its leaf.
fn value(n: usize) -> String {
    format!("value {n:04}").repeat(if n.is_multiple_of(10) { 819 } else { 100 })
}

fn evict(disk: &Sim) {
    disk.evict(Path::new("tree")).unwrap();
}

/// All pages were verified once before they were evicted.
fn evicted() -> (Sim, Store) {
    let disk = Sim::new(1);
    let options = StoreOptions::new([7; 16]);
    let mut store = Store::create(Arc::new(disk.clone()), Path::new("tree"), options, b"").unwrap();
    store.grant(LEASE, 60).unwrap().unwrap();
    for n in (0..KEYS).map(|n| n * 737 % KEYS) {
        store.put(&Put { lease: LEASE.0, ..Put::new(key(n), value(n)) }).unwrap().unwrap();
    }
    store.save(b"").unwrap();
    store.view().range(&Range::new(Interval::all())).unwrap();
    evict(&disk);
    (disk, store)
}

fn fatal<T: std::fmt::Debug>(read: Result<T, ReadError>) -> Fatal {
    match read {
        Err(ReadError::Fatal(fatal)) => fatal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_point_read_fetches_one_leaf_and_only_if_it_may_wait() {
    let view = evicted().1.view();
    view.get(key(0)).unwrap();
    let before = view.cold_reads();
    assert!(fatal(view.cached_only().get(key(5))).is_not_cached());
    assert_eq!(view.cold_reads(), before);
    for view in [view.clone(), view.cached_only()] {
        assert_eq!(view.get(key(5)).unwrap().unwrap().value, value(5));
        assert_eq!(view.cold_reads().bytes - before.bytes, LEAF_BYTES);
    }
}

#[test]
fn scans_read_ahead_and_read_nothing_twice() {
    let (disk, store) = evicted();
    let view = store.view();
    let scans: [&dyn Fn(); 2] =
        [&|| assert_eq!(view.range(&Range::new(Interval::all())).unwrap().returned, KEYS), &|| {
            assert_eq!(view.hash_kv(0).unwrap().hash_revision, 1 + KEYS as i64)
        }];
    for scan in scans {
        evict(&disk);
        let before = view.cold_reads().bytes;
        scan();
        let bytes = view.cold_reads().bytes - before;
        assert!((store.bytes_in_use() * 3 / 4..=store.bytes_in_use()).contains(&bytes), "{bytes}");
    }
    evict(&disk);
    assert_eq!(view.range_chunk(&Range::new(Interval::all()), 1, false).unwrap().returned, 1);
    assert!((0..200).all(|n| view.cached_only().get(key(n)).is_ok()));
}

#[test]
fn a_page_that_is_read_again_is_verified_again() {
    let (disk, store) = evicted();
    let file = disk.open(Path::new("tree"), Open::read()).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    for n in [5, 30] {
        let start = &value(n).into_bytes()[..10];
        let at = bytes.windows(10).position(|window| window == start).unwrap();
        // One wrong byte would be repaired.
        for at in [at as u64, at as u64 + 1] {
            disk.damage(Path::new("tree"), at, 1).unwrap();
        }
        evict(&disk);
        // Readahead loads the page first.
        assert!(fatal(store.view().range(&Range::new(Interval::all()))).is_corruption());
        assert!(fatal(store.view().get(key(n))).is_corruption());
    }
}

#[test]
fn a_read_error_in_an_evicted_page_is_returned() {
    let (disk, store) = evicted();
    disk.inject(Fault::new(Operation::Read, Effect::Io));
    assert!(fatal(store.view().get(key(5))).is_unreadable());
}

#[test]
fn a_write_reads_nothing_after_its_prefetch() {
    let (disk, mut store) = evicted();
    let keep = Put { ignore_value: true, ..Put::new(key(30), "") };
    let nested = Txn::new().when(Compare::lease(key(6), LEASE));
    let view = store.view();
    for txn in [
        Txn::new().when(Compare::value(key(5), value(5))),
        Txn::new().then(nested),
        Txn::new().then(keep),
    ] {
        evict(&disk);
        let prefetch = Prefetch::txn(&txn).unwrap();
        assert!(!store.is_cached(&prefetch));
        assert!(fatal(view.cached_only().prefetch(&prefetch)).is_not_cached());
        assert!(view.prefetch(&prefetch).is_ok() && store.is_cached(&prefetch));
        let before = view.cold_reads();
        assert!(store.txn(&txn).unwrap().unwrap().succeeded);
        assert_eq!(view.cold_reads(), before);
    }
    assert!(Prefetch::txn(&Txn::new().when(Compare::mod_revision(key(5), 2))).is_none());
}

#[test]
fn prefetched_conditions_serve_only_the_same_transaction_at_the_same_revision() {
    let (disk, mut store) = evicted();
    let none_is =
        |value: &'static str| Txn::new().when(Compare::value(Interval::all(), value).not_equal());
    let txn = none_is("new").then(Txn::new().when(Compare::value(key(1), "other")));
    let view = store.view();
    let prefetched = || view.prefetch(&Prefetch::txn(&txn).unwrap()).unwrap();
    let expected = store.txn(&txn).unwrap().unwrap();
    store.apply_prefetch(prefetched());
    evict(&disk);
    let before = view.cold_reads();
    assert_eq!(store.txn(&txn).unwrap().unwrap(), expected);
    assert!(expected.succeeded && view.cold_reads() == before);

    store.apply_prefetch(prefetched());
    store.put(&Put::new(key(9), "new")).unwrap().unwrap();
    assert!(!store.txn(&txn).unwrap().unwrap().succeeded);
    store.publish();
    store.apply_prefetch(prefetched());
    assert!(store.txn(&none_is("other")).unwrap().unwrap().succeeded);
}

#[test]
fn a_cancelled_hash_stops_reading() {
    let view = evicted().1.view().cancellable(Arc::new(true.into()));
    assert!(matches!(view.hash_kv(0), Err(ReadError::Abandoned)));
    assert!(view.cold_reads().bytes <= 4 * LEAF_BYTES);
}

#[test]
fn a_revocation_reads_only_the_row_of_its_lease() {
    let mut store = evicted().1;
    store.view().prefetch(&Prefetch::leases([LEASE])).unwrap();
    assert_eq!(store.view().lease_keys(LEASE).unwrap().len(), KEYS);
    store.revoke(LEASE).unwrap().unwrap();
    store.publish();
    assert_eq!((store.view().key_count(), store.view().cold_reads().bytes), (0, 4096));
}

#[test]
fn a_read_stops_at_the_limit_of_its_view() {
    let (_disk, store) = evicted();
    let (view, all) = (store.view(), Range::new(Interval::all()));
    let limited = |units| view.clone().limited(WorkLimit::new(units));
    let is_exceeded = |fatal: Fatal| matches!(fatal, Fatal::WorkLimit) && fatal.is_recoverable();
    let txn = Txn { success: vec![revd_mvcc::store::Op::Range(all.clone())], ..Txn::default() };
    assert!(is_exceeded(fatal(limited(100).range(&all))));
    assert!(is_exceeded(fatal(limited(100).range_streamed(&all, 1))));
    assert!(is_exceeded(fatal(limited(100).range_chunk(&all, usize::MAX, false))));
    assert!(is_exceeded(fatal(limited(100).txn(&txn))));
    assert!(is_exceeded(fatal(limited(100).lease_keys(LEASE))));
    assert!(is_exceeded(fatal(limited(100).visit_lease_keys(LEASE, (0, 0), |_, _| true))));
    let (_, reads) = view.range_deferred(&all).unwrap();
    assert!(is_exceeded(fatal(reads.measure_limited(0, true, WorkLimit::new(100), &|_| true))));

    // The reads of a handle share its limit, which concerns neither a get nor another handle.
    let shared = limited(KEYS * 3 / 2);
    assert_eq!(shared.lease_keys(LEASE).unwrap().len(), KEYS);
    assert!(is_exceeded(fatal(shared.lease_keys(LEASE))));
    assert!(shared.get(key(10)).unwrap().is_some());
    assert_eq!(view.range(&all).unwrap().count, KEYS as i64);
}

#[test]
fn a_watcher_loses_no_event_to_a_page_cache_miss() {
    let (disk, mut store) = evicted();
    let watch = Watch { start_revision: 2, prev_kv: true, ..Watch::new(Interval::all()) };
    let (stream, waker) = (store.hub().watch(watch), Waker::noop());
    let read = |count: usize| {
        let (mut events, mut misses) = (Vec::new(), 0);
        while events.len() < count {
            evict(&disk);
            let mut polled = stream.poll_cached(waker, 0, &mut Vec::new(), &mut |_| true);
            if matches!(&polled, Poll::Ready(Err(why)) if why.is_not_cached()) {
                misses += 1;
                polled = stream.poll_next(waker);
            }
            let Poll::Ready(response) = polled else { panic!("only {} events", events.len()) };
            events.extend(response.unwrap().changes());
        }
        assert!(misses > 0);
        events
    };
    assert!(read(KEYS).iter().map(|event| event.kv.mod_revision).eq(2..2 + KEYS as i64));
    for n in 0..20 {
        store.put(&Put::new(key(n), "new")).unwrap().unwrap();
    }
    store.publish();
    assert!(read(20).into_iter().map(|event| event.prev_kv.unwrap().value).eq((0..20).map(value)));
}

#[test]
fn compactions_after_a_restart_read_the_large_values_a_part_at_a_time() {
    let (disk, path, options) = (Sim::new(1), Path::new("tree"), StoreOptions::new([7; 16]));
    let mut running = Store::create(Arc::new(disk.clone()), path, options.clone(), b"").unwrap();
    for n in 0..50 {
        running.put(&Put::new(key(n), vec![n as u8; 1 << 20])).unwrap().unwrap();
    }
    running.save(b"").unwrap();
    let mut restarted = Store::open(Arc::new(disk.fork()), path, options).unwrap().0;
    let compact = |store: &mut Store| {
        let revision = store.put(&Put::new(key(49), "small")).unwrap().unwrap().revision.0;
        store.compact(revision).unwrap().unwrap();
        store.publish();
        let mut bytes = 0;
        while let Some(job) = store.plan_sweep() {
            let done = job.run().unwrap();
            bytes += done.bytes_read();
            store.apply_sweep(done).unwrap();
        }
        store.publish();
        (bytes >> 20, store.view().hash_kv(revision).unwrap())
    };
    let (read_mib, hashed) = compact(&mut restarted);
    assert_eq!(read_mib, 32 + 1, "the limit, and the removed value");
    assert_eq!(hashed.compact_revision, hashed.hash_revision, "no hash was recorded");
    compact(&mut running);
    for read_mib in [17, 0] {
        assert_eq!(compact(&mut restarted), (read_mib, compact(&mut running).1));
    }
}
