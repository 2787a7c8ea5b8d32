//! Tests that the store stays usable after an oversized request, or after a maintenance job is
//! dropped unfinished. They also check that watch streams close cleanly when the store is dropped
//! or replaced.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use revd_disk::{Disk, Real, Sim};
use revd_mvcc::store::{
    Fatal, Import, Invalid, Key, Op, RECORD_BYTES_MAX, StoreOptions, Table, WatchOptions,
    WatchResponse, WatchStream,
};
use revd_mvcc::{Put, Range, Store, Txn, Watch};

const PATH: &str = "tree";

fn store() -> Store {
    Store::create(Arc::new(Sim::new(1)), Path::new(PATH), StoreOptions::new([7; 16]), b"").unwrap()
}

fn put(key: impl Into<Bytes>, len: usize) -> Put {
    Put { key: key.into(), value: vec![b'v'; len].into(), ..Put::default() }
}

fn checkpoint(store: &mut Store) {
    if let Some(checkpoint) = store.checkpoint(b"").unwrap() {
        store.finish_checkpoint(checkpoint.write().unwrap());
    }
}

#[test]
fn oversized_data_is_rejected_and_changes_nothing() {
    let mut store = store();
    store.put(&put("a", 1)).unwrap().unwrap();
    let too_large = |result: Result<(), Fatal>| {
        assert!(matches!(result, Err(Fatal::TooLarge { .. })), "{result:?}");
    };
    let long_key = vec![b'k'; 1 << 20];
    for long in [put("b", RECORD_BYTES_MAX + 1), put(long_key, RECORD_BYTES_MAX - (1 << 20) + 1)] {
        assert_eq!(long.check(), Err(Invalid::TooLarge));
        too_large(store.put(&long).map(drop));
        let txn = Txn { success: vec![Op::Put(put("c", 1)), Op::Put(long)], ..Txn::default() };
        assert_eq!(txn.check(128), Err(Invalid::TooLarge));
        too_large(store.txn(&txn).map(drop));
    }
    too_large(store.put_row(Table(8), Key::MIN, &vec![0; (16 << 20) + 1]));
    too_large(store.checkpoint(&vec![0; (64 << 10) + 1]).map(drop));
    assert_eq!((store.revision().0, store.stats().keys), (2, 1));
    store.put(&put("a", 2)).unwrap().unwrap();
    checkpoint(&mut store);
    store.verify().unwrap();
}

/// The longest key and the longest value, in reads, events and snapshots.
#[test]
fn everything_that_passes_the_checks_is_stored_and_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, path) = (Arc::new(Real::new()), folder.path().join(PATH));
    let options = StoreOptions::new([7; 16]);
    let mut store = Store::create(disk.clone(), &path, options.clone(), b"").unwrap();
    let stream = store.hub().stream(WatchOptions::default());
    stream.create(Watch { key: "\0".into(), range_end: "\0".into(), ..Watch::default() });
    let puts = [
        put("a", RECORD_BYTES_MAX),
        put(vec![b'k'; 8 << 10], RECORD_BYTES_MAX),
        put(vec![b'l'; RECORD_BYTES_MAX - 9], 9),
    ];
    for put in &puts {
        put.check().unwrap();
        store.put(put).unwrap().unwrap();
        store.publish();
        checkpoint(&mut store);
    }
    let (responses, end) = drain(&stream);
    let lens: Vec<usize> =
        responses.iter().flat_map(|response| &response.events).map(Bytes::len).collect();
    assert!(end.is_none() && lens.iter().sum::<usize>() > 3 * RECORD_BYTES_MAX, "{lens:?} {end:?}");
    let mut export = store.export(b"").unwrap();
    let mut import =
        Import::begin(disk.clone(), &path.with_extension("copy"), options.clone()).unwrap();
    while let Some(chunk) = export.next_chunk(1 << 20).unwrap() {
        import.push(&chunk).unwrap();
    }
    import.finish(b"").unwrap().install().unwrap();
    drop((export, store));
    for path in [path.clone(), path.with_extension("copy")] {
        let (store, _) = Store::open(disk.clone(), &path, options.clone()).unwrap();
        for put in &puts {
            let range = Range { key: put.key.clone(), ..Range::default() };
            let found = store.view().range(&range).unwrap();
            assert!(found.kvs.len() > put.key.len() + put.value.len());
        }
    }
}

#[test]
fn a_checkpoint_is_rejected_while_another_is_pending() {
    let mut store = store();
    store.put(&put("a", 1)).unwrap().unwrap();
    let first = store.checkpoint(b"first").unwrap().unwrap();
    store.put(&put("b", 1)).unwrap().unwrap();
    assert!(matches!(store.checkpoint(b"early"), Err(Fatal::CheckpointPending)));
    let later = store.maintain(Duration::from_secs(1), 1 << 20, b"early").unwrap();
    assert!(later > Some(Duration::from_secs(1)));
    store.finish_checkpoint(first.write().unwrap());
    assert_eq!(store.checkpoint_metadata(), b"first");
    let second = store.checkpoint(b"second").unwrap().unwrap();
    // This checkpoint is never written.
    drop(second);
    store.put(&put("c", 1)).unwrap().unwrap();
    let third = store.checkpoint(b"third").unwrap().unwrap();
    store.finish_checkpoint(third.write().unwrap());
    assert_eq!(store.checkpoint_metadata(), b"third");
    store.verify().unwrap();
}

#[test]
fn a_dropped_step_of_compaction_is_offered_again() {
    let [mut store, mut other] = [store(), store()];
    for store in [&mut store, &mut other] {
        for _ in 0..3_000 {
            store.put(&put("k", 1_000)).unwrap().unwrap();
        }
        store.compact(store.revision().0).unwrap().unwrap();
        store.publish();
    }
    let mut dropped = 0;
    while let Some(job) = store.plan_sweep() {
        assert!(store.plan_sweep().is_none(), "only one job at a time");
        drop(job);
        let done = store.plan_sweep().expect("the same step again").run().unwrap();
        assert!(store.plan_sweep().is_none(), "only one job at a time");
        drop(done);
        let done = store.plan_sweep().expect("the same step again").run().unwrap();
        store.apply_sweep(done).unwrap();
        store.publish();
        dropped += 2;
    }
    assert!(dropped > 4 && !store.is_compacting(), "{dropped}");
    while let Some(job) = other.plan_sweep() {
        other.apply_sweep(job.run().unwrap()).unwrap();
        other.publish();
    }
    // The dropped jobs have not changed the hash either.
    let revision = store.revision().0;
    assert_eq!(store.view().hash_kv(revision).unwrap(), other.view().hash_kv(revision).unwrap());
    (0..3).for_each(|_| checkpoint(&mut store));
    store.verify().unwrap();
    assert!(store.stats().tree.records < 100);
}

#[test]
fn a_step_of_maintenance_that_finds_corruption_poisons_the_store() {
    let (disk, path) = (Arc::new(Sim::new(1)), Path::new(PATH));
    let mut store = Store::create(disk.clone(), path, StoreOptions::new([7; 16]), b"").unwrap();
    for n in 0..3_000 {
        // Each leaf keeps a record, so compaction must read it.
        let key = if n % 8 == 0 { n.to_string() } else { "k".to_owned() };
        store.put(&put(key, 1_000)).unwrap().unwrap();
    }
    store.compact(store.revision().0).unwrap().unwrap();
    store.publish();
    // Time does not advance, so only this step writes a checkpoint.
    store.maintain(Duration::ZERO, 64 << 10, b"").unwrap();
    let damaged = (3..).take_while(|block| disk.damage(path, block * 4096, 0xff).is_ok());
    assert!(damaged.count() > 700);
    assert!((0..1_000).any(|_| store.maintain(Duration::ZERO, 64 << 10, b"").is_err()));
    assert!(matches!(store.put(&put("k", 1)), Err(Fatal::Poisoned)));
}

/// Returns a stream's remaining responses, and the error that closed it, if any.
fn drain(stream: &WatchStream) -> (Vec<WatchResponse>, Option<Fatal>) {
    let (mut responses, mut waits) = (Vec::new(), 0);
    // A stream that reads the history yields between batches.
    while waits < 3 {
        match stream.poll_next(Waker::noop()) {
            Poll::Ready(Ok(response)) => responses.push(response),
            Poll::Ready(Err(fatal)) => return (responses, Some(fatal)),
            Poll::Pending => waits += 1,
        }
    }
    (responses, None)
}

#[derive(Default)]
struct CountingWaker(AtomicU32);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_waker_may_poll_the_stream_that_yields() {
    struct PollingWaker(WatchStream, AtomicU32);

    impl Wake for PollingWaker {
        fn wake(self: Arc<Self>) {
            let _ = self.0.poll_next(Waker::noop());
            self.1.fetch_add(1, Ordering::Relaxed);
        }
    }

    let mut store = store();
    (0..100).for_each(|_| _ = store.put(&put("other", 1)).unwrap().unwrap());
    store.publish();
    let stream = store.hub().stream(WatchOptions { chunk_records: 1, ..WatchOptions::default() });
    let (key, range_end) = ("a".into(), "b".into());
    stream.create(Watch { key, range_end, start_revision: 1, ..Watch::default() });
    let polling = Arc::new(PollingWaker(stream, AtomicU32::new(0)));
    while polling.0.poll_next(&Waker::from(polling.clone())).is_ready() {}
    assert_eq!(polling.1.load(Ordering::Relaxed), 1);
}

#[test]
fn streams_end_with_their_store_after_their_last_responses() {
    let mut store = store();
    let hub = store.hub();
    let [waiting, unread] = [(); 2].map(|()| hub.stream(WatchOptions::default()));
    for stream in [&waiting, &unread] {
        stream.create(Watch { key: "k".into(), ..Watch::default() });
    }
    let count = Arc::new(CountingWaker::default());
    let waker = Waker::from(count.clone());
    while waiting.poll_next(&waker).is_ready() {}
    store.put(&put("k", 1)).unwrap().unwrap();
    store.publish();
    while waiting.poll_next(&waker).is_ready() {}
    let woken = count.0.load(Ordering::Relaxed);
    let view = store.view();
    drop(store);
    assert_eq!(count.0.load(Ordering::Relaxed), woken + 1, "the waiting task is woken");
    assert!(matches!(drain(&waiting), (responses, Some(Fatal::Closed)) if responses.is_empty()));
    assert!(matches!(drain(&unread), (responses, Some(Fatal::Closed)) if responses.len() == 2));
    // A stream that is opened later can still read the history.
    let late = hub.stream(WatchOptions::default());
    late.create(Watch { key: "k".into(), start_revision: 1, ..Watch::default() });
    assert!(matches!(drain(&late), (responses, Some(Fatal::Closed)) if responses.len() == 2));
    assert_eq!(view.range(&Range { key: "k".into(), ..Range::default() }).unwrap().count, 1);
}

#[test]
fn streams_continue_with_the_store_that_replaces_theirs() {
    let disk: Arc<dyn Disk> = Arc::new(Sim::new(1));
    let create = |path: &str| {
        Store::create(disk.clone(), Path::new(path), StoreOptions::new([7; 16]), b"").unwrap()
    };
    let (mut store, mut other) = (create("one"), create("other"));
    let stream = store.hub().stream(WatchOptions::default());
    stream.create(Watch { key: "k".into(), ..Watch::default() });
    other.put(&put("k", 1)).unwrap().unwrap();
    other.publish();
    drop(store.replace(other));
    store.put(&put("k", 2)).unwrap().unwrap();
    store.publish();
    let (responses, end) = drain(&stream);
    assert!(end.is_none() && responses.len() >= 2, "{responses:?}, {end:?}");
}
