//! A load of watches. It creates many watchers on each stream, as real clients do, and
//! sends the puts that trigger their events.
//!
//! The value of a put starts with the time at which the put was sent, so each watcher can measure
//! the latency from put to event. Client and server share the CPUs. Therefore the client runs on
//! one thread, and decodes only the events of a response and their timestamps.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest};
use revd_measure::statistics::Latencies;
use tokio::task::JoinHandle;

use crate::client::{Connection, MethodCall, Requests, Responses};
use crate::generator::{self, closed_loop, open_loop};
use crate::wire::messages;
use crate::workloads::keys::incompressible;

/// The timeout for events to arrive after the last put.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The flow-control window of a stream: the bytes that the server can send to a client that does
/// not read. This is the initial window of Go clients.
const STREAM_WINDOW: u32 = 64 << 10;

/// The number of connections for the puts.
const PUT_CONNECTIONS: usize = 4;

/// The keys that are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The watched keys, round-robin.
    Watched,
    /// This number of unwatched keys, round-robin.
    Others(u64),
}

/// The watchers, and the writes.
#[derive(Clone, Copy, Debug)]
pub struct Watching {
    /// The number of connections for watchers. The streams are distributed over them.
    pub connections: usize,
    /// The number of streams.
    pub streams: usize,
    /// The number of watchers on each stream.
    pub watchers: usize,
    /// The number of watched keys. Watcher n watches key n modulo this number.
    pub watched: u64,
    /// Every nth stream is not read after its watchers are created; 0 means that all are read.
    pub unread: usize,
    /// Whether watchers get previous versions.
    pub prev_kv: bool,
    /// The keys that are written.
    pub written: Written,
    /// The number of clients that write if the rate is 0. Each has one put in flight.
    pub clients: usize,
    /// Puts per second; 0 means as many as possible.
    pub rate: u64,
    /// No put starts after this time.
    pub duration: Duration,
    /// The bytes of a value, at least 8.
    pub value_bytes: usize,
}

/// The results.
#[derive(Debug)]
pub struct Outcome {
    /// The acknowledged puts.
    pub puts: generator::Outcome,
    /// The number of events that arrived on streams that are read.
    pub events: u64,
    /// The time from the first put to the last event.
    pub event_time: Duration,
    /// The times from a put to the arrival of its event.
    pub event_latencies: Latencies,
}

struct Shared {
    load: Watching,
    zero: Instant,
    value: Bytes,
    events: Cell<u64>,
    last_event: Cell<Duration>,
    event_latencies: RefCell<Latencies>,
    failure: RefCell<Option<String>>,
}

/// Creates the watchers, calls `begin`, writes, and waits for all events. Returns the results, and
/// the value of `begin`.
///
/// # Errors
/// If a connection or call fails, or if events are missing.
pub async fn run<B>(
    address: &str,
    load: Watching,
    begin: impl FnOnce() -> Result<B, String>,
) -> Result<(Outcome, B), String> {
    let shared = Rc::new(Shared {
        load,
        zero: Instant::now(),
        value: incompressible(load.value_bytes),
        events: Cell::new(0),
        last_event: Cell::new(Duration::ZERO),
        event_latencies: RefCell::default(),
        failure: RefCell::default(),
    });
    let _watchers = watchers(address, &shared).await?;
    let connections = connect(address, PUT_CONNECTIONS).await?;
    let begun = begin()?;
    let start = shared.zero.elapsed();
    let method = |n: usize| connections[n % connections.len()].method("/etcdserverpb.KV/Put");
    let puts = if load.rate > 0 {
        let call = |n, _| {
            let (mut method, shared) = (method(n as usize), Rc::clone(&shared));
            async move { put(&mut method, n, &shared).await }
        };
        open_loop(load.rate as f64, load.duration, pending::<()>(), call).await?
    } else {
        let clients = (0..load.clients).map(|client| {
            let (mut method, shared) = (method(client), Rc::clone(&shared));
            async move |n| put(&mut method, n, &shared).await
        });
        closed_loop(u64::MAX, load.duration, clients).await?
    };
    drain(&shared, puts.calls()).await?;
    let outcome = Outcome {
        puts,
        events: shared.events.get(),
        event_time: shared.last_event.get().saturating_sub(start),
        event_latencies: shared.event_latencies.take(),
    };
    Ok((outcome, begun))
}

async fn connect(address: &str, count: usize) -> Result<Vec<Connection>, String> {
    let mut connections = Vec::new();
    for _ in 0..count {
        let connection = Connection::with_stream_window(address, STREAM_WINDOW).await;
        connections.push(connection.map_err(|e| format!("cannot connect to {address}: {e}"))?);
    }
    Ok(connections)
}

/// Opens the streams, waits until all watchers exist, and starts reading the streams that should be
/// read. The unread streams are closed when the returned values are dropped.
async fn watchers(
    address: &str,
    shared: &Rc<Shared>,
) -> Result<Vec<(Requests, Option<Responses>)>, String> {
    let load = shared.load;
    let connections = connect(address, load.connections).await?;
    let mut open = Vec::new();
    for stream in 0..load.streams {
        let connection = connections[stream % connections.len()].clone();
        let made: JoinHandle<Result<_, String>> =
            tokio::task::spawn_local(make(connection, stream, load));
        open.push(made);
    }
    let mut held = Vec::new();
    for (n, stream) in open.into_iter().enumerate() {
        let (requests, responses) = stream.await.map_err(|e| e.to_string())??;
        if is_unread(load, n) {
            held.push((requests, Some(responses)));
        } else {
            tokio::task::spawn_local(read(responses, Rc::clone(shared)));
            held.push((requests, None));
        }
    }
    Ok(held)
}

/// Whether stream `n` is not read. Consecutive streams use different connections, so the unread
/// streams are counted within each connection.
fn is_unread(load: Watching, n: usize) -> bool {
    load.unread > 0 && (n / load.connections).is_multiple_of(load.unread)
}

async fn make(
    connection: Connection,
    stream: usize,
    load: Watching,
) -> Result<(Requests, Responses), String> {
    let mut method = connection.method("/etcdserverpb.Watch/Watch");
    let (mut requests, mut responses) = method.stream().await?;
    for watcher in 0..load.watchers {
        let n = (stream * load.watchers + watcher) as u64 % load.watched;
        let create = WatchCreateRequest {
            key: watched(n),
            prev_kv: load.prev_kv,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(&request)?;
    }
    let mut made = 0;
    while made < load.watchers {
        let is_open = responses.read(|_| made += 1).await?;
        if !is_open {
            return Err("the server ended a stream of watchers".to_owned());
        }
    }
    Ok((requests, responses))
}

async fn read(mut responses: Responses, shared: Rc<Shared>) {
    loop {
        let read = responses.read(|message| {
            let now = shared.zero.elapsed();
            let mut latencies = shared.event_latencies.borrow_mut();
            let mut count = 0;
            each_event(message, &mut |sent| {
                count += 1;
                latencies.add(now.saturating_sub(Duration::from_nanos(sent)));
            });
            shared.events.set(shared.events.get() + count);
            shared.last_event.set(now);
        });
        match read.await {
            Ok(true) => {}
            Ok(false) => {
                *shared.failure.borrow_mut() = Some("the server ended a stream".to_owned());
                return;
            }
            Err(error) => {
                *shared.failure.borrow_mut() = Some(error.to_string());
                return;
            }
        }
    }
}

async fn drain(shared: &Shared, puts: u64) -> Result<(), String> {
    let load = shared.load;
    if load.written != Written::Watched {
        return Ok(());
    }
    let read = (0..load.streams).filter(|n| !is_unread(load, *n)).count();
    let readers = (read * load.watchers) as u64;
    if !readers.is_multiple_of(load.watched) {
        return Err("each watched key needs equally many watchers that read".to_owned());
    }
    let expected = puts * (readers / load.watched);
    let limit = Instant::now() + DRAIN_TIMEOUT;
    while shared.events.get() < expected {
        if let Some(failure) = shared.failure.borrow_mut().take() {
            return Err(failure);
        }
        if Instant::now() > limit {
            return Err(format!("only {} of {expected} events arrived", shared.events.get()));
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let events = shared.events.get();
    if events > expected {
        Err(format!("received {events} events, expected {expected}"))
    } else {
        Ok(())
    }
}

async fn put(method: &mut MethodCall, n: u64, shared: &Shared) -> Result<(), String> {
    let mut value = shared.value.to_vec();
    value[..8].copy_from_slice(&(shared.zero.elapsed().as_nanos() as u64).to_le_bytes());
    let key = match shared.load.written {
        Written::Watched => watched(n % shared.load.watched),
        Written::Others(count) => Bytes::from(format!("o{:07}", n % count)),
    };
    method.call(&PutRequest { key, value: value.into(), ..PutRequest::default() }).await?;
    Ok(())
}

fn watched(n: u64) -> Bytes {
    Bytes::from(format!("w{n:07}"))
}

/// Calls `each` with the first eight bytes of the value in every event of a watch response.
fn each_event(response: &[u8], each: &mut impl FnMut(u64)) {
    const EVENTS: u64 = 11;
    const KV: u64 = 2;
    const VALUE: u64 = 5;
    for event in messages(response, EVENTS) {
        for kv in messages(event, KV) {
            for value in messages(kv, VALUE) {
                each(value.first_chunk().map_or(0, |sent| u64::from_le_bytes(*sent)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
    use revd_api::mvccpb::{Event, KeyValue};

    #[test]
    fn times_are_found_in_responses() {
        let event = |sent: u64| {
            let kv = KeyValue {
                key: Bytes::from_static(b"k"),
                mod_revision: 300,
                value: [sent.to_le_bytes().as_slice(), &[9; 300]].concat().into(),
                ..KeyValue::default()
            };
            Bytes::from(Event { kv: Some(kv), ..Event::default() }.encode_to_vec())
        };
        let response = WatchResponse {
            header: Some(ResponseHeader { revision: 1 << 40, ..ResponseHeader::default() }),
            watch_id: 77,
            events: vec![event(5), event(1 << 50)],
            ..WatchResponse::default()
        };
        let mut sent = Vec::new();
        each_event(&response.encode_to_vec(), &mut |time| sent.push(time));
        assert_eq!(sent, [5, 1 << 50]);
    }
}
