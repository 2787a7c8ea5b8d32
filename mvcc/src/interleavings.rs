//! Concurrency tests of the guarantees to readers, watchers and snapshot exports, under many thread
//! interleavings.
//!
//! The `shuttle` crate runs the threads of a small store as coroutines, and chooses the next one at
//! each lock and wakeup. A lost wakeup fails the test as a deadlock. Schedules derive from a seed:
//! `SEED=n` chooses different schedules, and `SCHEDULES=n` sets how many are run. A failure prints
//! its schedule.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use revd_api::mvccpb;
use revd_disk::Sim;
use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, Runner, future, thread};

use crate::lock::exploring;
use crate::planted::{Bug, with_bug};
use crate::watch::LiveLimits;
use crate::{
    Export, ExportError, Import, Op, Put, Range, ReadError, Rejected, Store, StoreOptions, Txn,
    View, Watch, WatchOptions, WatchResponse, WatchStream,
};

const SCHEDULES: u64 = 2_000;
/// The number of priority changes per PCT schedule.
const CHANGES: usize = 3;
/// The size of a value. Four values fill a leaf, and only full leaves are swept.
const WIDTH: usize = 4_000;
/// Coroutines that read or write a tree need more than the default of 32 KiB.
const STACK_BYTES: usize = 512 << 10;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Runs `threads` under many schedules.
fn explore(threads: impl Fn() + Send + Sync + 'static) {
    let schedules = number("SCHEDULES").unwrap_or(SCHEDULES / revd_sim::sample(4)) as usize;
    let seed = number("SEED").unwrap_or(1);
    println!("SEED={seed}, {schedules} schedules");
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    let threads = Arc::new(threads);
    let (even, uneven) = (Arc::clone(&threads), threads);
    let random = RandomScheduler::new_from_seed(seed, schedules / 2);
    // PCT runs the highest-priority thread until it blocks. This starves other threads, which
    // random schedules rarely do.
    let by_rank = PctScheduler::new_from_seed(seed, CHANGES, schedules / 2);
    exploring(|| {
        Runner::new(random, config.clone()).run(move || even());
        Runner::new(by_rank, config).run(move || uneven());
    });
}

fn store() -> Store {
    let mut options = StoreOptions::new([5; 16]);
    options.map_bytes = 64 << 20;
    options.reserve_bytes = 1 << 20;
    options.sweep_bytes = 200;
    options.sweep_keys = 1;
    Store::create(Arc::new(Sim::new(1)), Path::new("tree"), options, b"").unwrap()
}

fn put(key: &'static str, number: i64) -> Put {
    Put { key: key.into(), value: format!("{number:>WIDTH$}").into(), ..Put::default() }
}

/// Writes the same number to both keys, in one revision.
fn put_both(store: &mut Store, number: i64) {
    let success = ["a", "b"].map(|key| Op::Put(put(key, number))).into();
    store.txn(&Txn { success, ..Txn::default() }).unwrap().unwrap();
    store.publish();
}

fn checkpoint(store: &mut Store) {
    if let Some(checkpoint) = store.checkpoint(b"").unwrap() {
        store.finish_checkpoint(checkpoint.write().unwrap());
    }
}

/// Runs all sweeps, and returns the number of removed records.
fn sweep_all(store: &mut Store) -> u64 {
    let mut removed = 0;
    while let Some(job) = store.plan_sweep() {
        let done = job.run().unwrap();
        removed += done.removed();
        store.apply_sweep(done).unwrap();
        store.publish();
    }
    removed
}

fn all(revision: i64) -> Range {
    let zero = Bytes::from_static(b"\0");
    Range { key: zero.clone(), range_end: zero, revision, ..Range::default() }
}

/// The values in a range response.
fn values(encoded: &[u8]) -> Vec<Bytes> {
    let response = revd_api::etcdserverpb::RangeResponse::decode(encoded).unwrap();
    response.kvs.into_iter().map(|kv| kv.unwrap().value).collect()
}

/// Reads twice at the newest revision, while the writer continues and compacts that revision.
fn read(view: &View) {
    let mut last = 0;
    for _ in 0..3 {
        let first = view.range(&all(0)).unwrap();
        let revision = first.revision.0;
        assert!(revision >= last, "revision {revision} after {last}");
        last = revision;
        let found = values(&first.kvs);
        assert!(found.iter().all(|value| value == &found[0]), "a part of {revision}: {found:?}");
        match view.range(&all(revision)) {
            Ok(second) => assert_eq!(second.kvs, first.kvs, "{revision} has changed"),
            Err(ReadError::Rejected(Rejected::Compacted)) => assert!(view.compacted() > revision),
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn readers_see_complete_revisions_that_never_change() {
    explore(|| {
        let mut store = store();
        put_both(&mut store, 0);
        let readers = [store.view(), store.view()].map(|view| thread::spawn(move || read(&view)));
        let mut removed = 0;
        for number in 1..7 {
            put_both(&mut store, number);
            if number % 2 == 0 {
                store.compact(store.revision().0).unwrap().unwrap();
                store.publish();
                checkpoint(&mut store);
                removed += sweep_all(&mut store);
            }
        }
        assert!(removed > 0, "nothing was swept");
        readers.into_iter().for_each(|reader| reader.join().unwrap());
        store.verify().unwrap();
    });
}

/// Waits for the next response of a stream.
fn next(stream: &WatchStream) -> WatchResponse {
    future::block_on(poll_fn(|context| stream.poll_next(context.waker()))).unwrap()
}

/// The revisions of the events in a response.
fn revisions(response: &WatchResponse) -> Vec<i64> {
    let revision = |event: &Bytes| {
        let event = mvccpb::Event::decode(&event[..]).unwrap();
        event.kv.unwrap().mod_revision
    };
    response.events.iter().map(revision).collect()
}

/// Watches "a", which every revision writes, up to revision `last`. The queue holds one response,
/// so the watcher falls behind and catches up many times.
fn watch(stream: &WatchStream, start_revision: i64, last: i64) {
    stream.create(Watch { key: "a".into(), start_revision, ..Watch::default() });
    let created = next(stream);
    assert!(created.created, "{created:?}");
    let mut due = if start_revision > 0 { start_revision } else { created.revision + 1 };
    while due <= last {
        let response = next(stream);
        if response.canceled {
            assert!(response.compact_revision > due, "{response:?} with {due} due");
            return;
        }
        for revision in revisions(&response) {
            assert_eq!(revision, due, "a revision is missing or repeated");
            due += 1;
        }
    }
}

fn narrow() -> WatchOptions {
    WatchOptions { queue_responses: 1, chunk_revisions: 1, ..WatchOptions::default() }
}

#[test]
fn a_watcher_gets_each_revision_once_and_is_woken() {
    explore(|| {
        let mut store = store();
        put_both(&mut store, 0);
        let watchers = [0, 2, 4].map(|start| {
            let stream = store.hub().stream(narrow());
            thread::spawn(move || watch(&stream, start, 7))
        });
        for number in 3..=7 {
            put_both(&mut store, number);
            if number == 5 {
                store.compact(4).unwrap().unwrap();
                store.publish();
                sweep_all(&mut store);
            }
        }
        watchers.into_iter().for_each(|watcher| watcher.join().unwrap());
        assert_eq!(store.hub().stats().watchers, 0, "a dropped stream has left its watcher");
    });
}

/// Creates watchers while the writer skips each revision, one change at a time.
fn watch_skipped_revisions() {
    explore(|| {
        let mut store = store();
        let limits = LiveLimits { hits: 1, skipped_changes: 1, ..LiveLimits::default() };
        store.hub().set_limits(limits);
        // Without a synced watcher, the writer would not visit the changes.
        let _other = store.hub().watch(Watch::new("other"));
        let watchers = [0, 2].map(|start| {
            let stream = store.hub().stream(narrow());
            thread::spawn(move || watch(&stream, start, 4))
        });
        (2..=4).for_each(|number| put_both(&mut store, number));
        watchers.into_iter().for_each(|watcher| watcher.join().unwrap());
    });
}

#[test]
fn a_watcher_misses_no_revision_that_the_writer_skips() {
    watch_skipped_revisions();
}

#[test]
#[should_panic]
fn planted_sync_before_a_skipped_revision_is_detected() {
    with_bug(Bug::SyncBeforeSkippedRevision, watch_skipped_revisions);
}

#[test]
fn watchers_are_created_and_cancelled_while_their_stream_is_polled() {
    explore(|| {
        let mut store = store();
        let stream = Arc::new(store.hub().stream(narrow()));
        let requests = Arc::clone(&stream);
        let requester = thread::spawn(move || {
            for watch_id in 1..=3 {
                future::block_on(poll_fn(|context| requests.poll_ready(context.waker())));
                let key = Bytes::from_static(b"a");
                requests.create(Watch { key, watch_id, start_revision: 1, ..Watch::default() });
                requests.cancel(watch_id);
            }
        });
        let reader = thread::spawn(move || {
            let mut open = None;
            for _ in 0..3 {
                loop {
                    let response = next(&stream);
                    if response.created {
                        assert_eq!(open.replace(response.watch_id), None);
                    } else if response.canceled {
                        assert_eq!(open.take(), Some(response.watch_id));
                        break;
                    } else {
                        assert_eq!(open, Some(response.watch_id), "events without a watcher");
                    }
                }
            }
        });
        (0..3).for_each(|number| put_both(&mut store, number));
        requester.join().unwrap();
        reader.join().unwrap();
    });
}

/// Copies an export into another store, which must then hold `expected`. The export may also be
/// released earlier.
fn copy(mut export: Export, expected: &Bytes) {
    let disk = Arc::new(Sim::new(2));
    let (path, options) = (Path::new("copy"), StoreOptions::new([6; 16]));
    let mut import = Import::begin(disk.clone(), path, options.clone()).unwrap();
    loop {
        match export.next_chunk(1) {
            Ok(Some(chunk)) => import.push(&chunk).unwrap(),
            Ok(None) => break,
            Err(ExportError::Released) => return,
            Err(error) => panic!("{error}"),
        }
    }
    import.finish(b"").unwrap().install().unwrap();
    let (copy, _) = Store::open(disk, path, options).unwrap();
    assert_eq!(copy.view().range(&all(0)).unwrap().kvs, *expected);
    copy.verify().unwrap();
}

#[test]
fn an_export_during_sweeps_is_complete_or_released() {
    explore(|| {
        let mut store = store();
        (0..4).for_each(|number| put_both(&mut store, number));
        let expected = store.view().range(&all(0)).unwrap().kvs;
        let export = store.export(b"").unwrap();
        let copier = thread::spawn(move || copy(export, &expected));
        put_both(&mut store, 4);
        store.compact(store.revision().0).unwrap().unwrap();
        store.publish();
        checkpoint(&mut store);
        let mut removed = sweep_all(&mut store);
        store.release_exports();
        removed += sweep_all(&mut store);
        put_both(&mut store, 5);
        copier.join().unwrap();
        assert!(removed + sweep_all(&mut store) > 0, "nothing was swept");
        assert!(!store.is_compacting());
        store.verify().unwrap();
    });
}
