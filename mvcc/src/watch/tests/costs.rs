//! Tests of what catching up costs, with a real store and its key index. They count work.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_sim::Chance;

use super::*;
use crate::planted::{Bug, with_bug};
use crate::{DeleteRange, Fatal, Interval, Op, Put, Store, StoreOptions, Txn, WorkLimit, work};

fn store() -> Store {
    let mut options = StoreOptions::new([5; 16]);
    options.map_bytes = 1 << 30;
    Store::create(Arc::new(Sim::new(1)), Path::new("tree"), options, b"").unwrap()
}

/// Puts `keys`, up to 100 in a revision.
fn fill(store: &mut Store, keys: impl Iterator<Item = String>) {
    for keys in Vec::from_iter(keys).chunks(100) {
        let success = keys.iter().map(|key| Op::Put(Put::new(key.clone(), "v"))).collect();
        store.txn(&Txn { success, ..Txn::default() }).unwrap().unwrap();
    }
    store.publish();
}

fn prefix(prefix: String) -> Watch {
    Watch::new(Interval::prefix(prefix))
}

fn cost(run: impl FnOnce()) -> u64 {
    let before = work::done();
    run();
    work::done() - before
}

/// Polls the streams in turn until all are idle. Checks that each gets `events`, and that no poll
/// is long.
fn catch_up(store: &Store, streams: &[WatchStream], events: usize) {
    let mut counts = vec![0; streams.len()];
    let is_idle = || store.hub().stats().behind + store.hub().stats().waiting == 0;
    let mut is_quiet = false;
    while !(is_quiet && is_idle()) {
        is_quiet = true;
        for (stream, count) in streams.iter().zip(&mut counts) {
            let units = cost(|| {
                if let Poll::Ready(response) = stream.poll_next(Waker::noop()) {
                    *count += response.unwrap().events.len();
                    is_quiet = false;
                }
            });
            assert!(units < 10_000, "a poll has taken {units} units");
        }
    }
    assert!(counts.iter().all(|count| *count == events), "{counts:?}");
}

/// Checks that four times both sizes take at most about four times the work, and not sixteen.
fn assert_linear(cost_at: impl Fn(usize) -> u64) {
    let (small, large) = (cost_at(1), cost_at(4));
    assert!(small > 0 && large <= 5 * small, "{small} and {large} units");
}

#[test]
fn quiet_watchers_do_not_pay_for_the_history() {
    assert_linear(|scale| {
        let (mut store, watchers) = (store(), 100 * scale);
        fill(&mut store, (0..10_000 * scale).map(|n| format!("busy/{}", n % 3000)));
        fill(&mut store, (0..watchers).map(|n| format!("quiet/{n}/key")));
        let watch = |n| store.hub().watch(from(2, prefix(format!("quiet/{n}/"))));
        let streams = Vec::from_iter((0..watchers).map(watch));
        let units = cost(|| catch_up(&store, &streams, 1));
        assert!(units < 30 * watchers as u64, "{units} units");
        units
    });
}

#[test]
fn watchers_of_a_small_share_of_many_events_do_not_scan_the_history() {
    assert_linear(|scale| {
        let (mut store, watchers) = (store(), 20 * scale);
        fill(&mut store, (0..3000 * watchers).map(|n| format!("{}/{}", n % watchers, n % 7919)));
        let watch = |n| store.hub().watch(from(2, prefix(format!("{n}/"))));
        let streams = Vec::from_iter((0..watchers).map(watch));
        cost(|| catch_up(&store, &streams, 3000))
    });
}

#[test]
fn watchers_with_a_filter_share_one_walk_even_if_they_come_one_after_another() {
    assert_linear(|scale| {
        let mut store = store();
        fill(&mut store, (0..20_000 * scale).map(|n| format!("busy/{n}")));
        store.delete_range(&DeleteRange::new("busy/7")).unwrap().unwrap();
        store.publish();
        let watch = Watch { no_put: true, ..from(2, prefix("busy/".into())) };
        cost(|| {
            (0..50 * scale).for_each(|_| catch_up(&store, &[store.hub().watch(watch.clone())], 1))
        })
    });
}

#[test]
fn each_watcher_reads_only_its_part_of_a_large_revision() {
    assert_linear(|scale| {
        let (mut store, watchers) = (store(), 400 * scale);
        fill(&mut store, (0..100 * watchers).map(|n| format!("jobs/{}/{n}", n / 100)));
        let watch = |n| store.hub().watch(prefix(format!("jobs/{n}/")));
        let streams = Vec::from_iter((0..watchers).map(watch));
        // These want nothing of it.
        let filtered = Watch { no_delete: true, ..prefix("jobs/".into()) };
        let _others = Vec::from_iter((0..watchers).map(|_| store.hub().watch(filtered.clone())));
        store.delete_range(&DeleteRange::new(Interval::prefix("jobs/"))).unwrap().unwrap();
        cost(|| {
            store.publish();
            assert_eq!(store.hub().stats().behind, watchers);
            catch_up(&store, &streams, 100);
        })
    });
}

#[test]
fn a_large_revision_exceeds_a_limit_of_work_and_arrives_whole_without_it() {
    // The writer distributes the first, and skips the second.
    for keys in [10_000, 40_000] {
        let mut store = store();
        fill(&mut store, (0..keys).map(|n| format!("jobs/{n}")));
        let stream = store.hub().stream(WatchOptions::default());
        for _ in 0..2 {
            created(&stream, Watch { prev_kv: true, ..prefix("jobs/".into()) });
        }
        store.delete_range(&DeleteRange::new(Interval::all())).unwrap().unwrap();
        store.publish();
        for _ in 0..2 {
            let (waker, limit) = (Waker::noop(), WorkLimit::new(8000));
            let limited =
                || stream.poll_limited(waker, 0, &mut Vec::new(), &mut |_| true, true, limit);
            let units = cost(|| assert!(matches!(limited(), Poll::Ready(Err(Fatal::WorkLimit)))));
            assert!(units < 8100, "{units} units");
            let events = Vec::from_iter(next(&stream).changes());
            assert!(events.len() == keys && events.iter().all(|event| event.prev_kv.is_some()));
        }
        assert_silent(&stream);
    }
}

#[test]
fn watchers_that_are_behind_cost_the_writer_nothing() {
    let mut store = store();
    let write =
        |store: &mut Store| cost(|| (0..200).for_each(|_| fill(store, ["a".into()].into_iter())));
    let alone = write(&mut store);
    let _stalled = Vec::from_iter((0..500).map(|_| store.hub().watch(key("a"))));
    assert!(write(&mut store) > 500 * 100);
    assert_eq!((write(&mut store), store.hub().stats().behind), (alone, 500));
}

#[test]
fn the_writer_leaves_a_batch_with_too_many_deliveries_to_the_streams() {
    let mut store = store();
    let streams = Vec::from_iter((0..2000).map(|_| store.hub().watch(key("a"))));
    (0..100).for_each(|_| _ = store.put(&Put::new("a", "v")).unwrap().unwrap());
    let units = cost(|| store.publish());
    assert!(units < 50_000, "{units} units for 200,000 deliveries");
    catch_up(&store, &streams, 100);
}

#[test]
fn progress_takes_short_steps_on_a_stream_with_many_watchers() {
    let store = store();
    let stream = store.hub().stream(WatchOptions::default());
    for n in 0..5000 {
        created(&stream, Watch { progress_notify: true, ..key(&n.to_string()) });
    }
    assert_eq!(cost(|| stream.request_progress()), 0);
    assert_eq!(next(&stream).watch_id, NO_WATCHER);
    assert!(cost(|| stream.notify_progress()) < 1100);
    assert!(drain(&stream).iter().map(|response| response.watch_id).eq(0..5000));
}

/// Compares watchers that catch up with one that was synced throughout, in an index of several
/// levels, and with limits that make them change between all sources.
fn compare_with_a_synced_watcher(seed: u64) {
    let (mut store, mut chance) = (store(), Chance::new(seed));
    let (synced, mut all) = (store.hub().watch(Watch::new(Interval::all())), Vec::new());
    for _ in 0..300 {
        let (first, step) = (chance.below(2000), 1 + chance.below(40));
        match chance.below(10) {
            0 => {
                let keys = Interval::prefix(format!("{:02}", first / 100));
                store.delete_range(&DeleteRange::new(keys)).unwrap().unwrap();
            }
            n => fill(&mut store, (0..n * n).map(|at| format!("{:04}", first + at * step))),
        }
        store.publish();
        all.extend(drain(&synced).iter().flat_map(|it| Vec::from_iter(it.changes())));
    }
    for _ in 0..60 {
        let options = WatchOptions {
            chunk_records: 1 + chance.below(300) as usize,
            chunk_bytes: 1 << chance.below(16),
            ..WatchOptions::default()
        };
        let start = format!("{:04}", chance.below(2000))[..1 + chance.below(3) as usize].to_owned();
        let first = all[chance.below(all.len() as u64) as usize].kv.mod_revision;
        let (stream, no_put) = (store.hub().stream(options), chance.below(3) == 0);
        created(&stream, Watch { no_put, ..from(first, prefix(start.clone())) });
        let found =
            Vec::from_iter(drain(&stream).iter().flat_map(|it| Vec::from_iter(it.changes())));
        let wanted = all.iter().filter(|it| it.kv.mod_revision >= first && !(no_put && it.is_put));
        let wanted = wanted.filter(|it| it.kv.key.starts_with(start.as_bytes()));
        assert!(found.iter().eq(wanted), "seed {seed}: {start} from {first}");
    }
}

#[test]
fn the_key_index_yields_the_same_events_as_the_writer() {
    (1..=5).for_each(compare_with_a_synced_watcher);
    for bug in [Bug::SkipFirstChanges, Bug::ShareLaterListing] {
        let planted = |seed| with_bug(bug, || compare_with_a_synced_watcher(seed));
        assert!((1..=5).any(|seed| std::panic::catch_unwind(|| planted(seed)).is_err()), "{bug:?}");
    }
}
