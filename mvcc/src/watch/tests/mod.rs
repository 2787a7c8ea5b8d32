//! Tests of watch event delivery, with an in-memory history in place of a store. They cover etcd's
//! watch semantics, limits, and a stress test.

mod bounds;
mod costs;
mod creation;
mod events;
mod memory;
mod progress;
mod stress;

use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;

use memory::{Seen, World, decode};

use super::{NO_WATCHER, QueueBudget, Watch, WatchOptions, WatchResponse, WatchStream};

/// A request for one key.
fn key(key: &str) -> Watch {
    Watch { key: Bytes::copy_from_slice(key.as_bytes()), ..Watch::default() }
}

/// A request for the keys from `key` up to `end`.
fn range(key: &str, end: &str) -> Watch {
    let range_end = Bytes::copy_from_slice(end.as_bytes());
    Watch { range_end, ..self::key(key) }
}

fn from(start_revision: i64, watch: Watch) -> Watch {
    Watch { start_revision, ..watch }
}

/// The next response. Fails the test if there is none.
fn next(stream: &WatchStream) -> WatchResponse {
    try_next(stream).expect("a response is due")
}

/// The next response, if there is one. Polls again if the stream merely yields.
fn try_next(stream: &WatchStream) -> Option<WatchResponse> {
    stream.next_blocking(Duration::ZERO).unwrap()
}

/// All available responses.
fn drain(stream: &WatchStream) -> Vec<WatchResponse> {
    std::iter::from_fn(|| try_next(stream)).collect()
}

fn seen(response: &WatchResponse) -> Vec<Seen> {
    response.events.iter().map(|event| decode(event)).collect()
}

/// "+key@revision" for a put, "-key@revision" for a deletion.
fn brief(response: &WatchResponse) -> Vec<String> {
    seen(response)
        .iter()
        .map(|event| {
            let sign = if event.is_put { '+' } else { '-' };
            format!("{sign}{}@{}", String::from_utf8_lossy(&event.kv.key), event.kv.mod_revision)
        })
        .collect()
}

/// Creates a watcher, reads the reply, and returns the id. Fails the test if the request is
/// rejected.
fn created(stream: &WatchStream, watch: Watch) -> i64 {
    stream.create(watch);
    let response = next(stream);
    assert!(response.created && !response.canceled, "{response:?}");
    response.watch_id
}

/// Checks that a request for `watch` is rejected with `reason`.
fn assert_rejected(stream: &WatchStream, watch: Watch, reason: &str) {
    stream.create(watch);
    let response = next(stream);
    assert!(response.created && response.canceled, "{response:?}");
    assert_eq!((response.watch_id, response.compact_revision), (NO_WATCHER, 0));
    assert_eq!(response.cancel_reason, reason);
    assert!(response.events.is_empty());
}

/// Checks that there is no response.
fn assert_silent(stream: &WatchStream) {
    assert_eq!(try_next(stream), None);
}
