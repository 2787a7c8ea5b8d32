//! Tests of the reads that run on other threads so that they do not delay the writer: reading the
//! data for a response, and reading the events of a large revision for watchers.

use std::cell::Cell;
use std::task::{Poll, Waker};

use revd_mvcc::store::{
    OpResponse, RangeResponse, ReadCost, ReadError, SortOrder, SortTarget, WatchOptions,
    WatchStream,
};
use revd_mvcc::{DeleteRange, Interval, Put, Range, Txn, Watch};

use crate::rules::key_space::KeySpace;

fn filled() -> KeySpace {
    let mut keys = KeySpace::new();
    for key in ["a", "b", "c", "d"] {
        keys.put(key, &format!("old {key}"));
    }
    keys
}

fn all() -> Range {
    Range::new(Interval::all())
}

fn values(done: &OpResponse) -> Vec<String> {
    let records: Vec<_> = match done {
        OpResponse::Range(done) => done.records().collect(),
        OpResponse::Put(done) => done.prev_kv.clone().into_iter().collect(),
        OpResponse::Deleted(done) => done.prev_kvs.clone(),
        OpResponse::Txn(done) => {
            return done.responses.iter().map(|op| values(op).join(",")).collect();
        }
    };
    records.iter().map(|kv| String::from_utf8(kv.value.to_vec()).unwrap()).collect()
}

#[test]
fn each_read_sees_the_writes_before_it_whatever_happens_later() {
    let mut keys = filled();
    let txn = Txn::new()
        .then(all())
        .then(Put { prev_kv: true, ..Put::new("c", "new c") })
        .then(Range { sort_order: SortOrder::Descend, limit: 2, ..all() })
        .then(DeleteRange { prev_kv: true, ..DeleteRange::new(Interval::starting_at("c")) })
        .then(Range::new("c"))
        .then(Range { revision: 3, ..all() })
        .then(all())
        .then(Put::new("a", "new a"))
        .then(all());
    let (done, reads) = keys.store.txn_deferred(&txn).unwrap().unwrap();
    // The same batch overwrites the keys, and drops their history from the index.
    for _ in 0..2 {
        keys.store.compact(keys.store.revision().0).unwrap().unwrap();
        for key in ["a", "b", "c", "d"] {
            keys.store.put(&Put::new(key, "later")).unwrap().unwrap();
        }
    }
    keys.store.publish();
    while let Some(job) = keys.store.plan_sweep() {
        keys.store.apply_sweep(job.run().unwrap()).unwrap();
        keys.store.publish();
    }
    let mut done = OpResponse::Txn(done);
    assert!(values(&done).iter().all(String::is_empty), "nothing was read so far");
    reads.unwrap().complete(&mut done).unwrap();
    let expected = [
        "old a,old b,old c,old d",
        "old c",
        "old d,new c",
        "new c,old d",
        "",
        "old a,old b",
        "old a,old b",
        "",
        "new a,old b",
    ];
    assert_eq!(values(&done), expected);
}

#[test]
fn the_chunks_of_a_deferred_range_equal_the_range() {
    let keys = filled();
    for range in [
        all(),
        Range { limit: 3, min_mod_revision: 3, ..all() },
        Range { limit: 2, revision: 4, ..all() },
        Range { count_only: true, ..all() },
        Range { sort_order: SortOrder::Descend, keys_only: true, ..all() },
        Range { sort_order: SortOrder::Descend, sort_target: SortTarget::Value, limit: 3, ..all() },
        Range::new("b"),
    ] {
        let (RangeResponse { revision, .. }, reads) = keys.view.range_deferred(&range).unwrap();
        let (done, mut rest) = reads.measure(0, &|_| true).unwrap().unwrap();
        let pieces: Vec<_> = (0..done.returned).map(|_| rest.next(1).unwrap()).collect();
        assert_eq!(rest.bytes(), 0);
        let found = RangeResponse { kvs: pieces.concat().into(), revision, ..done };
        assert_eq!(found, keys.view.range(&range).unwrap(), "{range:?}");
    }
}

#[test]
fn a_read_that_is_stopped_at_any_step_has_no_result() {
    let keys = filled();
    let sorted = Range { sort_target: SortTarget::Mod, sort_order: SortOrder::Ascend, ..all() };
    let (_, reads) = keys.view.range_deferred(&sorted).unwrap();
    let (steps, sort_bytes) = (Cell::new(0), Cell::new(0));
    let count = |cost| {
        if let ReadCost::SortMemory(bytes) = cost {
            sort_bytes.set(bytes);
        }
        steps.update(|steps| steps + 1);
        true
    };
    reads.measure(0, &count).unwrap();
    assert!(sort_bytes.get() > 0 && steps.get() > 8);
    for stop_at in 0..steps.get() {
        let step = Cell::new(0);
        let measured = reads.measure(0, &|_| step.replace(step.get() + 1) != stop_at);
        assert!(matches!(measured, Err(ReadError::Abandoned)), "at step {stop_at}");
    }
}

#[test]
fn overlapping_deletions_need_disk_space_for_each_key_once() {
    let mut keys = KeySpace::new();
    for n in 0..500 {
        keys.store.put(&Put::new(format!("{n:0500}"), "")).unwrap().unwrap();
    }
    keys.disk.set_capacity(32 << 20);
    let deletions = (0..500).map(|n| DeleteRange::new(Interval::starting_at(format!("{n:0500}"))));
    keys.store.txn(&deletions.fold(Txn::new(), Txn::then)).unwrap().unwrap();
    assert_eq!(keys.store.stats().keys, 0);
}

/// The watcher id and event count of each response that is ready.
fn event_counts(stream: &WatchStream) -> Vec<(i64, usize)> {
    let polls = std::iter::repeat_with(|| stream.poll_next(Waker::noop())).take(2_000);
    let responses = polls.filter_map(|poll| match poll {
        Poll::Ready(response) => Some(response.unwrap()),
        Poll::Pending => None,
    });
    let with_events = responses.filter(|response| !response.events.is_empty());
    with_events.map(|response| (response.watch_id, response.events.len())).collect()
}

#[test]
fn watchers_read_a_revision_that_is_too_large_for_the_writer_from_the_history() {
    // Many keys for many watchers, and large keys for one.
    for (keys, key_bytes, watchers) in [(1_000, 4, 300), (20, 512 << 10, 1)] {
        let mut space = KeySpace::new();
        for n in 0..keys {
            let key = format!("{}{n:03}", "k".repeat(key_bytes));
            space.store.put(&Put::new(key, "")).unwrap().unwrap();
        }
        space.store.publish();
        let stream = space.store.hub().stream(WatchOptions::default());
        (0..watchers).for_each(|_| stream.create(Watch::new(Interval::prefix("k"))));
        stream.create(Watch { no_delete: true, ..Watch::new(Interval::all()) });
        stream.create(Watch::new(Interval::prefix("j")));
        stream.create(Watch::new("k"));
        space.delete_range(&DeleteRange::new(Interval::all()));
        let stats = space.store.hub().stats();
        assert_eq!((stats.waiting, stats.behind), (0, watchers as usize));
        let mut counts = event_counts(&stream);
        counts.sort_unstable();
        assert!(counts.into_iter().eq((0..watchers).map(|id| (id, keys))));
        assert_eq!(space.store.hub().stats().behind, 0);
    }
}

#[test]
fn previous_versions_count_for_the_size_of_a_read_of_the_history() {
    let mut keys = KeySpace::new();
    let value = "v".repeat(1 << 20);
    for key in ["a", "b", "c", "d"] {
        keys.put(key, &value);
    }
    for key in ["a", "b", "c", "d"] {
        keys.delete_range(&DeleteRange::new(key));
    }
    let watch = Watch { prev_kv: true, start_revision: 6, ..Watch::new(Interval::all()) };
    assert_eq!(event_counts(&keys.store.hub().watch(watch)), [(0, 2), (0, 2)]);
}
