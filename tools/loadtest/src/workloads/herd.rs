//! Many watchers, each with its own connection, and the check that each gets exactly its events.
//!
//! Client and server share the CPUs, so only the key and the revision of an event are decoded.

use std::collections::BTreeSet;
use std::ops::Add;

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::task::JoinSet;

use crate::client::{Connection, Requests, Responses};
use crate::wire::{integer, messages};
use crate::workloads::fill;

/// How many connections are opened at the same time.
const CONCURRENCY: usize = 100;

/// Field numbers of `WatchResponse`, `Event` and `KeyValue`.
const EVENTS: u64 = 11;
const KV: u64 = 2;
const KEY: u64 = 1;
const MOD_REVISION: u64 = 3;

/// The number of some events, and a checksum of their keys that does not depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events {
    count: u64,
    checksum: u64,
}

impl Events {
    /// One event for each of these keys.
    pub fn of(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let hashes = keys.into_iter().map(|key| key.as_ref().iter().fold(1, fnv));
        // Without the rotation and the product, errors in the last bytes of two keys could cancel.
        let checksums = hashes.map(|hash| hash.wrapping_mul(hash.rotate_left(32)));
        checksums.fold(Self::default(), |sum, checksum| sum + Self { count: 1, checksum })
    }
}

impl Add for Events {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let checksum = self.checksum.wrapping_add(other.checksum);
        Self { count: self.count + other.count, checksum }
    }
}

/// Opens connections and makes a call on each, so that the server has accepted them. `window` is
/// the flow-control window of a stream, if it is not the default.
///
/// # Errors
/// If a connection or a call fails.
pub async fn connect(
    address: &str,
    count: u64,
    window: Option<u32>,
) -> Result<Vec<Connection>, String> {
    let open = |address: String| async move {
        let connection = match window {
            Some(window) => Connection::with_stream_window(&address, window)
                .await
                .map_err(|e| format!("cannot connect to {address}: {e}"))?,
            None => Connection::open(&address).await?,
        };
        let get = RangeRequest { key: "none".into(), serializable: true, ..<_>::default() };
        connection.method("/etcdserverpb.KV/Range").call(&get).await?;
        Ok(connection)
    };
    let mut connections = Vec::new();
    while connections.len() < count as usize {
        let batch = CONCURRENCY.min(count as usize - connections.len());
        connections.extend(all((0..batch).map(|_| open(address.to_owned()))).await?);
    }
    Ok(connections)
}

/// Runs the futures as local tasks, and returns their results in the order of completion.
///
/// # Errors
/// The first error of a future.
pub async fn all<T: 'static>(
    futures: impl IntoIterator<Item = impl Future<Output = Result<T, String>> + 'static>,
) -> Result<Vec<T>, String> {
    let (mut tasks, mut results) = (JoinSet::new(), Vec::new());
    for future in futures {
        tasks.spawn_local(future);
    }
    while let Some(result) = tasks.join_next().await {
        results.push(result.map_err(|error| error.to_string())??);
    }
    Ok(results)
}

/// Watchers that are numbered from 0. They read only during [`Watchers::receive`].
pub struct Watchers(Vec<Watcher>);

struct Watcher {
    number: u64,
    key: Bytes,
    expected: Events,
    received: Received,
    responses: Responses,
    _requests: Requests,
}

impl Watchers {
    /// Requests one watcher on each connection, without waiting for the server.
    ///
    /// # Errors
    /// If a connection has failed.
    pub async fn request(
        connections: &[Connection],
        create: impl Fn(u64) -> WatchCreateRequest,
    ) -> Result<Self, String> {
        let mut watchers = Vec::new();
        for (number, connection) in (0..).zip(connections) {
            let mut method = connection.method("/etcdserverpb.Watch/Watch");
            let ((mut requests, responses), create) = (method.stream().await?, create(number));
            let (key, (expected, received)) = (create.key.clone(), Default::default());
            let request_union = Some(RequestUnion::CreateRequest(create));
            requests.send(&WatchRequest { request_union })?;
            watchers.push(Watcher {
                number,
                key,
                expected,
                received,
                responses,
                _requests: requests,
            });
        }
        Ok(Self(watchers))
    }

    /// As [`Watchers::request`], and waits until the server has created all of them.
    ///
    /// # Errors
    /// As [`Watchers::receive`].
    pub async fn create(
        connections: &[Connection],
        create: impl Fn(u64) -> WatchCreateRequest,
    ) -> Result<Self, String> {
        Self::request(connections, create).await?.receive(|_| Events::default()).await
    }

    /// Reads until each watcher has the further events that `events` returns for its number.
    ///
    /// # Errors
    /// If a watcher is canceled, or gets other events, or gets them out of order.
    pub async fn receive(self, events: impl Fn(u64) -> Events) -> Result<Self, String> {
        self.receive_each(|watcher| events(watcher.number)).await
    }

    async fn receive_each(self, events: impl Fn(&Watcher) -> Events) -> Result<Self, String> {
        let reads = self.0.into_iter().map(|mut watcher| {
            watcher.expected = watcher.expected + events(&watcher);
            async move {
                match watcher.read().await {
                    Ok(()) => Ok(watcher),
                    Err(error) => Err(format!("the watcher of {:?}: {error}", watcher.key)),
                }
            }
        });
        all(reads).await.map(Self)
    }

    /// Takes out every nth watcher, beginning with the first.
    pub fn take_every(&mut self, nth: u64) -> Self {
        Self(self.0.extract_if(.., |watcher| watcher.number.is_multiple_of(nth)).collect())
    }

    /// Checks that no surplus event is on its way: writes the first key of each watched range, and
    /// expects that as the next event.
    ///
    /// # Errors
    /// As [`Watchers::receive`], or if a put fails.
    pub async fn finish(self, writer: &Connection) -> Result<(), String> {
        let keys = Vec::from_iter(BTreeSet::from_iter(self.0.iter().map(|it| it.key.clone())));
        let count = keys.len() as u64;
        let put = move |n| PutRequest { key: keys[n as usize].clone(), ..PutRequest::default() };
        fill::puts(std::slice::from_ref(writer), count, put).await?;
        self.receive_each(|watcher| Events::of([&watcher.key])).await.map(drop)
    }
}

impl Watcher {
    async fn read(&mut self) -> Result<(), String> {
        while !self.received.is_complete(self.expected)? {
            if !self.responses.read(|response| self.received.add(response)).await? {
                return Err("the server has ended the stream".to_owned());
            }
        }
        Ok(())
    }
}

/// A summary of the responses to one watcher.
#[derive(Default)]
struct Received {
    is_created: bool,
    events: Events,
    revision: u64,
    failure: Option<String>,
}

impl Received {
    fn add(&mut self, response: &[u8]) {
        let before = self.events.count;
        for event in messages(response, EVENTS) {
            let kv = messages(event, KV).next().unwrap_or_default();
            let revision = integer(kv, MOD_REVISION);
            if revision < self.revision {
                self.failure = Some(format!("revision {revision} came after {}", self.revision));
            }
            self.revision = revision;
            self.events = self.events + Events::of(messages(kv, KEY).take(1));
        }
        if self.events.count == before {
            match WatchResponse::decode(response) {
                Ok(it) if it.canceled => self.failure = Some(format!("it was canceled: {it:?}")),
                Ok(it) => self.is_created |= it.created,
                Err(error) => self.failure = Some(error.to_string()),
            }
        }
    }

    fn is_complete(&self, expected: Events) -> Result<bool, String> {
        let (count, wanted) = (self.events.count, expected.count);
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if count < wanted => Ok(false),
            None if count > wanted => Err(format!("it got {count} events instead of {wanted}")),
            None if self.events != expected => Err("it got events of the wrong keys".to_owned()),
            None => Ok(self.is_created),
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_api::mvccpb::{Event, KeyValue};

    use super::*;

    fn is_complete(events: &[(&'static str, i64)], canceled: bool) -> Result<bool, String> {
        let events = events.iter().map(|&(key, mod_revision)| {
            let kv =
                KeyValue { key: key.into(), mod_revision, create_revision: 1, ..<_>::default() };
            Event { kv: Some(kv), ..Event::default() }.encode_to_vec().into()
        });
        let mut received = Received::default();
        received.add(&WatchResponse { created: true, canceled, ..<_>::default() }.encode_to_vec());
        received.add(&WatchResponse { events: events.collect(), ..<_>::default() }.encode_to_vec());
        received.is_complete(Events::of(["k1", "k2"]))
    }

    #[test]
    fn only_the_expected_events_in_the_order_of_their_revisions_are_accepted() {
        assert_eq!(is_complete(&[("k2", 2), ("k1", 300)], false), Ok(true));
        assert_eq!(is_complete(&[("k1", 2)], false), Ok(false));
        assert!(is_complete(&[("k1", 2)], true).is_err());
        assert!(is_complete(&[("k1", 300), ("k2", 2)], false).is_err());
        assert!(is_complete(&[("k1", 2), ("k1", 2)], false).is_err());
        assert!(is_complete(&[("k0", 2), ("k3", 3)], false).is_err());
        assert!(is_complete(&[("k1", 2), ("k2", 3), ("k2", 3)], false).is_err());
    }
}
