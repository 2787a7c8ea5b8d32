//! Waiting for watch events, from a blocking thread and from a future.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::store::{Fatal, StoreOptions, WatchStream};
use revd_mvcc::{Put, Store, Watch};

/// Long enough to expire only if a wakeup is lost.
const WAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// A store in which `fruit` was put at revisions 2 and 3.
fn fruit() -> Store {
    let mut options = StoreOptions::new([3; 16]);
    options.map_bytes = 1 << 30;
    let disk = Arc::new(Sim::new(1));
    let mut store = Store::create(disk, Path::new("tree"), options, b"").unwrap();
    for value in ["apple", "pear"] {
        store.put(&Put::new("fruit", value)).unwrap().unwrap();
    }
    store.publish();
    store
}

/// The values of the next events.
fn next_values(stream: &WatchStream) -> Vec<String> {
    loop {
        let response = stream.next_blocking(WAKE_TIMEOUT).unwrap().expect("it was woken");
        if !response.events.is_empty() {
            let changes = response.changes().map(|change| change.kv.value);
            return changes.map(|value| String::from_utf8(value.to_vec()).unwrap()).collect();
        }
    }
}

#[test]
fn a_blocked_thread_gets_changes_as_they_are_published() {
    let mut store = fruit();
    let hub = store.hub();
    std::thread::scope(|scope| {
        let stream = hub.watch(Watch { start_revision: 2, ..Watch::new("fruit") });
        assert_eq!(next_values(&stream), ["apple", "pear"], "from the history");
        let reader = scope.spawn(move || {
            assert_eq!(next_values(&stream), ["plum"]);
            stream.next_blocking(WAKE_TIMEOUT)
        });
        store.put(&Put::new("fruit", "plum")).unwrap().unwrap();
        store.publish();
        drop(store);
        assert!(matches!(reader.join().unwrap(), Err(Fatal::Closed)), "it does not wait for ever");
    });
}

#[test]
fn a_thread_stops_waiting_when_nothing_happens() {
    let store = fruit();
    let stream = store.hub().watch(Watch::new("fruit"));
    assert!(stream.next_blocking(Duration::ZERO).unwrap().unwrap().created);
    assert_eq!(stream.next_blocking(Duration::from_millis(1)).unwrap(), None);
}

#[test]
fn a_future_that_is_dropped_loses_no_response() {
    let mut store = fruit();
    let stream = store.hub().watch(Watch { prev_kv: true, ..Watch::new("fruit") });
    let poll = || pin!(stream.next()).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(poll(), Poll::Ready(Ok(response)) if response.created));
    assert!(poll().is_pending(), "and this future is dropped");
    store.put(&Put::new("fruit", "plum")).unwrap().unwrap();
    store.publish();
    let Poll::Ready(Ok(response)) = poll() else { panic!("the event is there") };
    let change = response.changes().next().unwrap();
    assert!(change.is_put && change.kv.value == "plum");
    assert_eq!(change.prev_kv, store.view().get_at("fruit", 3).unwrap());
}
