//! Tests of watch backpressure and limits: a slow stream uses bounded memory and does not delay
//! other streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

use super::memory::Op;
use super::*;

/// Counts how often it is woken.
#[derive(Default)]
struct CountingWaker(AtomicUsize);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl CountingWaker {
    fn wakeups(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

#[test]
fn rule_5_36_a_full_queue_makes_its_watcher_unsynced() {
    let world = World::new();
    let stream = world.stream();
    created(&stream, key("a"));
    for value in 0..128 {
        world.put("a", &value.to_string());
    }
    assert_eq!(world.hub.stats().behind, 0);
    world.put("a", "one too many");
    assert_eq!(world.hub.stats().behind, 1);
    for value in 0..1000 {
        world.put("a", &value.to_string());
    }
    let responses = drain(&stream);
    let sizes: Vec<usize> = responses.iter().map(|r| r.events.len()).collect();
    let mut expected = vec![1; 128];
    expected.extend([1000, 1]);
    assert_eq!(sizes, expected);
    let revisions: Vec<i64> =
        responses.iter().flat_map(seen).map(|event| event.kv.mod_revision).collect();
    assert!(revisions.iter().copied().eq(2..=1130));
    assert_eq!(world.hub.stats().behind, 0);
}

#[test]
fn rule_5_37_one_read_serves_watchers_that_fell_behind_together() {
    let world = World::new();
    let options = WatchOptions { queue_responses: 1, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    for _ in 0..50 {
        created(&stream, key("a"));
    }
    for value in 0..20 {
        world.put("a", &value.to_string());
    }
    let responses = drain(&stream);
    assert_eq!(responses.iter().map(|r| r.events.len()).sum::<usize>(), 50 * 20);
    assert_eq!(responses.len(), 2 * 50, "for each watcher one live and one from the history");
    assert_eq!(world.past.state.lock().reads, 1);
    let shared = &responses[50].events[0];
    assert!(responses[50..].iter().all(|r| r.events[0].as_ptr() == shared.as_ptr()));
}

#[test]
fn rule_5_37_a_watcher_far_behind_does_not_delay_the_others() {
    let world = World::new();
    for value in 0..5000 {
        world.put("a", &value.to_string());
    }
    let stream = world.stream();
    created(&stream, from(1, key("a")));
    created(&stream, from(4900, key("a")));
    created(&stream, key("b"));
    world.put("b", "1");
    let responses = drain(&stream);
    let last_of = |id| responses.iter().rposition(|r| r.watch_id == id).unwrap();
    assert!(last_of(1) < last_of(0), "the second watcher was served in between");
    assert!(last_of(2) < last_of(0), "the live watcher was served in between");
}

#[test]
fn rule_5_38_a_blocked_watcher_continues_where_it_stopped() {
    let world = World::new();
    let options = WatchOptions { queue_responses: 3, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    created(&stream, key("a"));
    let mut got = Vec::new();
    let mut last = 1;
    for round in 1..=40_i64 {
        for _ in 0..round % 7 {
            last = world.put("a", "x");
        }
        for _ in 0..round % 3 {
            got.extend(try_next(&stream));
        }
    }
    got.extend(drain(&stream));
    let revisions: Vec<i64> =
        got.iter().flat_map(seen).map(|event| event.kv.mod_revision).collect();
    assert!(revisions.into_iter().eq(2..=last));
}

#[test]
fn rule_5_39_an_unread_stream_stays_small_and_delays_no_other() {
    let world = World::new();
    let options = WatchOptions { queue_bytes: 10_000, ..WatchOptions::default() };
    let (stopped, reading) = (world.hub.stream(options), world.stream());
    for stream in [&stopped, &reading] {
        created(stream, key("a"));
    }
    let value = "v".repeat(1000);
    for _ in 0..500 {
        world.put("a", &value);
        assert_eq!(next(&reading).events.len(), 1);
    }
    assert_eq!(world.hub.stats().behind, 1);
    let live = drain(&stopped).iter().take_while(|r| r.events.len() == 1).count();
    assert!((5..=9).contains(&live), "{live} responses of 1,000 bytes for a limit of 10,000");
}

#[test]
fn a_revision_above_the_byte_limit_is_accepted_by_an_empty_queue() {
    let world = World::new();
    let options = WatchOptions { queue_bytes: 100, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    created(&stream, key("a"));
    world.put("a", &"v".repeat(1000));
    assert_eq!(world.hub.stats().behind, 0);
    world.put("a", "1");
    assert_eq!(world.hub.stats().behind, 1);
    assert_eq!(drain(&stream).iter().flat_map(brief).collect::<Vec<_>>(), ["+a@2", "+a@3"]);
}

#[test]
fn watchers_without_events_for_a_full_queue_stay_live() {
    let world = World::new();
    let options = WatchOptions { queue_responses: 1, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    created(&stream, key("a"));
    created(&stream, key("b"));
    world.put("a", "1");
    world.put("a", "2");
    assert_eq!(world.hub.stats().behind, 1);
    drain(&stream);
    world.put("b", "1");
    assert_eq!(brief(&next(&stream)), ["+b@4"]);
    assert_eq!(world.past.state.lock().reads, 1);
}

#[test]
fn a_revision_is_queued_for_all_watchers_of_a_stream_or_for_none() {
    let world = World::new();
    let options = WatchOptions { queue_responses: 4, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    for _ in 0..10 {
        created(&stream, key("a"));
    }
    world.put("a", "1");
    assert_eq!(world.hub.stats().behind, 0);
    world.put("a", "2");
    assert_eq!(world.hub.stats().behind, 10);
}

#[test]
fn further_requests_wait_until_replies_are_read() {
    let world = World::new();
    let options = WatchOptions { pending_requests: 2, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    let counter = Arc::new(CountingWaker::default());
    let waker = Waker::from(counter.clone());
    for _ in 0..2 {
        assert_eq!(stream.poll_ready(&waker), Poll::Ready(()));
        stream.create(key("a"));
    }
    assert_eq!(stream.poll_ready(&waker), Poll::Pending);
    assert_eq!(counter.wakeups(), 0);
    next(&stream);
    assert_eq!(counter.wakeups(), 1);
    assert_eq!(stream.poll_ready(&waker), Poll::Ready(()));
}

#[test]
fn periodic_progress_does_not_fill_the_queue() {
    let world = World::new();
    let stream = world.stream();
    for _ in 0..4 {
        created(&stream, Watch { progress_notify: true, ..key("a") });
    }
    for _ in 0..1000 {
        stream.notify_progress();
    }
    assert_eq!(drain(&stream).len(), 128);
}

#[test]
fn the_reader_is_woken_once_and_only_for_its_own_events() {
    let world = World::new();
    let stream = world.stream();
    created(&stream, key("a"));
    let counter = Arc::new(CountingWaker::default());
    let waker = Waker::from(counter.clone());
    assert!(stream.poll_next(&waker).is_pending());
    world.put("b", "1");
    assert_eq!(counter.wakeups(), 0, "another key has changed");
    world.batch(&[&[Op::Put("a", "1")], &[Op::Put("a", "2")]]);
    world.put("a", "3");
    assert_eq!(counter.wakeups(), 1, "not woken again before the next poll");
    assert_eq!(drain(&stream).len(), 3);
    assert!(stream.poll_next(&waker).is_pending());
    stream.create(key("a"));
    assert_eq!(counter.wakeups(), 2);
    next(&stream);
    assert!(stream.poll_next(&waker).is_pending());
    stream.request_progress();
    assert_eq!(counter.wakeups(), 3);
}

#[test]
fn a_long_history_read_yields_and_wakes_its_task() {
    let world = World::new();
    for value in 0..100 {
        world.put("a", &value.to_string());
    }
    world.delete("a");
    let options = WatchOptions { chunk_records: 10, ..WatchOptions::default() };
    let stream = world.hub.stream(options);
    created(&stream, Watch { no_put: true, ..from(1, key("a")) });
    let counter = Arc::new(CountingWaker::default());
    let waker = Waker::from(counter.clone());
    let mut polls = 0;
    let response = loop {
        polls += 1;
        match stream.poll_next(&waker) {
            Poll::Ready(response) => break response.unwrap(),
            Poll::Pending => assert_eq!(counter.wakeups(), polls),
        }
    };
    assert_eq!(brief(&response), ["-a@102"]);
    assert!((10..=12).contains(&polls), "{polls} polls, of which each visits ten records");
}

#[test]
fn rule_5_37_streams_that_are_behind_progress_at_the_same_speed() {
    let world = World::new();
    for value in 0..1000 {
        world.put("a", &value.to_string());
    }
    let options = WatchOptions { chunk_revisions: 10, ..WatchOptions::default() };
    let streams: Vec<WatchStream> = (0..10)
        .map(|n| {
            let stream = world.hub.stream(options.clone());
            // The first stream has many more unsynced watchers.
            let watchers = if n == 0 { 100 } else { 1 };
            for _ in 0..watchers {
                created(&stream, from(1, key("a")));
            }
            stream
        })
        .collect();
    let live = world.stream();
    created(&live, key("b"));
    let mut seen_by = vec![0; streams.len()];
    for round in 0..100 {
        for (stream, seen_by) in streams.iter().zip(&mut seen_by) {
            match stream.poll_next(Waker::noop()) {
                Poll::Ready(response) => *seen_by += response.unwrap().events.len(),
                Poll::Pending => {}
            }
        }
        assert!(seen_by.iter().all(|count| *count == 10 * (round + 1)), "{seen_by:?}");
        world.put("b", &round.to_string());
        assert_eq!(next(&live).events.len(), 1);
    }
    assert_eq!(seen_by, [1000; 10]);
}

#[test]
fn every_read_after_a_storage_failure_returns_an_error() {
    let world = World::new();
    world.put("a", "1");
    let stream = world.stream();
    created(&stream, from(1, key("a")));
    world.past.state.lock().is_broken = true;
    for _ in 0..2 {
        assert!(matches!(stream.poll_next(Waker::noop()), Poll::Ready(Err(_))));
    }
}

#[test]
fn options_with_a_limit_of_zero_are_rejected() {
    assert!(WatchOptions::default().validate().is_ok());
    let options = WatchOptions { chunk_bytes: 0, ..WatchOptions::default() };
    assert_eq!(options.validate().unwrap_err().option, "chunk_bytes");
}

#[test]
fn a_queue_stays_within_its_budget_and_its_watchers_miss_nothing() {
    /// Grants 1,000 bytes, and shows how many are in use.
    #[derive(Debug)]
    struct Small(Arc<AtomicUsize>);

    impl QueueBudget for Small {
        fn resize(&mut self, size: crate::store::QueueSize) -> bool {
            let fits = size.shared <= 1000;
            if fits {
                self.0.store(size.shared, Ordering::Relaxed);
            }
            fits
        }

        fn charge(&mut self, _: usize) -> Box<dyn std::any::Any + Send + Sync> {
            Box::new(Arc::clone(&self.0))
        }
    }

    let (world, used) = (World::new(), Arc::new(AtomicUsize::new(0)));
    let [stream, other] =
        [(); 2].map(|()| world.stream().with_budget(Box::new(Small(Arc::clone(&used)))));
    created(&stream, key("a"));
    created(&other, key("a"));
    let references = Arc::strong_count(&used);
    for _ in 0..10 {
        world.put("a", &"v".repeat(300));
    }
    assert_eq!(stream.queue_size(), (2, used.load(Ordering::Relaxed)));
    let sizes: Vec<usize> = drain(&stream).iter().map(|r| r.events.len()).collect();
    assert_eq!((sizes, used.load(Ordering::Relaxed)), (vec![1, 1, 8], 0));
    assert_eq!(Arc::strong_count(&used) - references, 2, "one charge for each queued revision");
    drain(&other);
    assert_eq!(Arc::strong_count(&used), references);
}

#[test]
fn a_poll_without_memory_loses_no_event() {
    for (start_revision, prev_kv) in [(0, false), (0, true), (2, false)] {
        let world = World::new();
        world.put("a", "first");
        let stream = world.stream();
        created(&stream, Watch { start_revision, prev_kv, ..key("a") });
        world.put("a", "second");
        let denied = stream.poll_within(Waker::noop(), 0, &mut Vec::new(), &mut |_| false);
        assert!(matches!(denied, Poll::Ready(Err(crate::Fatal::EventsTooLarge { .. }))));
        let events: usize = drain(&stream).iter().map(|response| response.events.len()).sum();
        assert_eq!(events, if start_revision == 0 { 1 } else { 2 });
    }
}

#[test]
fn events_from_the_history_count_once_until_the_last_watcher_has_them() {
    let world = World::new();
    world.put("a", &"v".repeat(10_000));
    let stream = world.stream();
    for _ in 0..3 {
        stream.create(Watch { start_revision: 1, ..key("a") });
    }
    let mut buffered = Vec::new();
    while let Poll::Ready(response) = stream.poll_next(Waker::noop()) {
        if !response.unwrap().events.is_empty() {
            buffered.push(stream.buffered_bytes() / 10_000);
        }
    }
    assert_eq!(buffered, [1, 1, 0]);
}

#[test]
fn a_catch_up_with_little_memory_takes_smaller_responses() {
    let world = World::new();
    for _ in 0..100 {
        world.put("a", &"v".repeat(10_000));
    }
    let stream = world.stream();
    created(&stream, from(1, key("a")));
    let poll = || stream.poll_within(Waker::noop(), 0, &mut Vec::new(), &mut |it| it < 200_000);
    let mut sizes = Vec::new();
    while let Poll::Ready(response) = poll() {
        sizes.push(response.unwrap().events.len());
    }
    assert_eq!(sizes, [5; 20]);
}
