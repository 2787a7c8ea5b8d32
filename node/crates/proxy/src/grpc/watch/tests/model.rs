//! A server and clients around the proxy's broadcasts. Like etcd, the server splits a catch-up, and
//! puts its newest revision on every part.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http_body::Body as _;
use prost::Message as _;
use revd_api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use revd_api::mvccpb::{Event, KeyValue};
use revd_http2::grpc::PREFIX_BYTES;
use tokio::task::yield_now;
use tonic::Status;

use super::super::table::Broadcast;
use super::super::{Broadcasts, RequestHandler, ResponseBody, Topic};
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;
use crate::grpc::work;

/// The maximum number of revisions in one response, and of events in one of its fragments.
const RESPONSE_REVISIONS: usize = 3;
pub(super) const FRAGMENT_EVENTS: usize = 16;
/// The maximum number of fragments that reach the proxy together.
const ARRIVING_FRAGMENTS: usize = 3;

#[derive(Default)]
struct History {
    revision: i64,
    /// The encoded events, by topic and revision.
    events: BTreeMap<(Bytes, i64), Vec<Bytes>>,
}

impl History {
    fn since(&self, key: &Bytes, from: i64) -> impl Iterator<Item = (i64, &Vec<Bytes>)> {
        let found = self.events.range((key.clone(), from)..=(key.clone(), i64::MAX));
        found.map(|((_, revision), events)| (*revision, events))
    }

    fn header(&self) -> ResponseHeader {
        ResponseHeader { revision: self.revision, ..Default::default() }
    }
}

/// A client's stream. It asserts that each response has exactly the watcher's next events up to the
/// header's revision, and that no progress response is ahead of an event or behind one.
pub(super) struct Client {
    handler: RequestHandler,
    pub(super) body: ResponseBody,
    /// The key and the next revision of each watcher, by ID.
    watchers: BTreeMap<i64, (Bytes, i64)>,
    /// The watchers whose creation has yet to be confirmed, in order.
    requested: VecDeque<(Bytes, i64)>,
    pub(super) progress: Option<i64>,
    /// The highest revision of a response with events.
    events_revision: i64,
    pub(super) cancellations: usize,
    pub(super) end: Option<Status>,
}

impl Client {
    fn check(&mut self, response: &WatchResponse, history: &History) {
        let (id, revision) = (response.watch_id, response.header.unwrap_or_default().revision);
        if response.created {
            self.watchers.insert(id, self.requested.pop_front().unwrap());
        } else if response.canceled {
            self.watchers.remove(&id).unwrap();
            self.cancellations += 1;
        } else if response.events.is_empty() {
            self.assert_complete(history, revision);
            assert!(revision >= self.events_revision, "progress has fallen to {revision}");
            self.progress = Some(revision);
        } else {
            let (key, next) = self.watchers.get_mut(&id).unwrap();
            let due = history.since(key, *next).take_while(|(found, _)| *found <= revision);
            let due = due.flat_map(|(_, events)| events);
            assert!(due.eq(&response.events), "wrong events from {next} to {revision}");
            *next = revision + 1;
            self.events_revision = self.events_revision.max(revision);
        }
    }

    fn assert_complete(&self, history: &History, revision: i64) {
        for (id, (key, next)) in &self.watchers {
            let missing = history.since(key, *next).next().map(|(found, _)| found);
            assert!(missing.is_none_or(|found| found > revision), "{id} lacks {missing:?}");
        }
    }
}

pub(super) struct Model {
    pub(super) broadcasts: Broadcasts,
    history: Rc<RefCell<History>>,
    /// These stand in for the broadcasts' tasks, which never get a response.
    server_watches: BTreeMap<u64, LocalBoxFuture<'static, ()>>,
    /// The number of server watches that have been opened, and of the events that they have sent.
    pub(super) opened: u64,
    pub(super) sent_events: Rc<Cell<u64>>,
    /// The number of polls in which lagging watchers have resumed.
    pub(super) resumptions: u64,
    /// The most work in one poll.
    pub(super) longest_turn: u64,
}

fn key(topic: usize) -> Bytes {
    topic.to_string().into()
}

fn context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

fn measure<T>(longest: &mut u64, turn: impl FnOnce() -> T) -> T {
    let before = work::done();
    let result = turn();
    *longest = (*longest).max(work::done() - before);
    result
}

impl Model {
    pub(super) async fn new() -> Self {
        let options = revd_client::Options::new(["http://nobody"]);
        let dial = |_| pending::<std::io::Result<tokio::io::DuplexStream>>();
        let connection = revd_client::Connection::open_with(options, dial).await.unwrap();
        let servers = Upstream::new(Vec::new(), connection, None);
        Self {
            broadcasts: Broadcasts::new(servers, Namespace::default(), Arc::default()),
            history: Rc::default(),
            server_watches: BTreeMap::new(),
            opened: 0,
            sent_events: Rc::default(),
            resumptions: 0,
            longest_turn: 0,
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.history.borrow().revision
    }

    /// Adds one revision.
    pub(super) fn write(&mut self, topic: usize, events: usize, value_bytes: usize) {
        let mut history = self.history.borrow_mut();
        history.revision += 1;
        let (mod_revision, value) = (history.revision, Bytes::from(vec![0; value_bytes]));
        let events = (0..events).map(|index| {
            let (key, value) = (key(index), value.clone());
            let kv = Some(KeyValue { key, value, mod_revision, ..Default::default() });
            Event { kv, ..Default::default() }.encode_to_vec().into()
        });
        history.events.insert((key(topic), mod_revision), events.collect());
    }

    pub(super) fn client(&self) -> Client {
        let (broadcasts, stream) = (self.broadcasts.clone(), Arc::default());
        Client {
            handler: RequestHandler {
                broadcasts: broadcasts.clone(),
                stream: Arc::clone(&stream),
                identity: Default::default(),
            },
            body: ResponseBody { broadcasts, stream, request_loop: None, rest: Bytes::new() },
            watchers: BTreeMap::new(),
            requested: Default::default(),
            progress: None,
            events_revision: 0,
            cancellations: 0,
            end: None,
        }
    }

    pub(super) fn watch(&mut self, client: &mut Client, topic: usize, start_revision: i64) {
        let header = self.history.borrow().header();
        self.broadcasts.latest_header(Some(header));
        let next = if start_revision == 0 { header.revision + 1 } else { start_revision };
        client.requested.push_back((key(topic), next));
        let create = WatchCreateRequest { start_revision, ..Default::default() };
        let topic = Topic { key: key(topic), ..Default::default() };
        measure(&mut self.longest_turn, || client.handler.add_watcher(&create, topic, header))
            .unwrap();
    }

    pub(super) fn cancel(&mut self, client: &mut Client, id: i64) {
        measure(&mut self.longest_turn, || client.handler.cancel(id));
    }

    pub(super) fn request_progress(&mut self, client: &mut Client) {
        let broadcasts = self.broadcasts.clone();
        self.run(broadcasts.request_progress(&client.body.stream));
    }

    /// Polls a task until it ends.
    pub(super) fn run(&mut self, task: impl Future) {
        let mut task = pin!(task);
        while measure(&mut self.longest_turn, || task.as_mut().poll(&mut context())).is_pending() {}
    }

    /// Polls a client's stream once. Returns whether the proxy did anything.
    pub(super) fn read(&mut self, client: &mut Client) -> bool {
        let before = work::done();
        let mut poll = || Pin::new(&mut client.body).poll_frame(&mut context());
        match measure(&mut self.longest_turn, &mut poll) {
            Poll::Ready(Some(Ok(first))) => {
                let Poll::Ready(Some(Ok(rest))) = poll() else { panic!("half a message") };
                let parts = [first, rest].map(|frame| frame.into_data().unwrap());
                let mut response = WatchResponse::decode(parts[0].slice(PREFIX_BYTES..)).unwrap();
                response.merge(parts[1].clone()).unwrap();
                client.check(&response, &self.history.borrow());
                true
            }
            Poll::Ready(end) => {
                client.end = end.and_then(Result::err);
                false
            }
            Poll::Pending => {
                self.resumptions += u64::from(work::done() > before);
                work::done() > before
            }
        }
    }

    pub(super) fn read_all(&mut self, client: &mut Client) {
        while self.read(client) {}
    }

    /// Interrupts the server watches that wait for a response, also between fragments.
    pub(super) fn restart(&mut self) {
        let table = self.broadcasts.table();
        self.server_watches
            .retain(|serial, _| table.broadcasts.get(serial).is_some_and(Broadcast::is_delivering));
    }

    /// Polls each server watch once. Returns whether the proxy did anything.
    pub(super) fn serve(&mut self) -> bool {
        let before = work::done();
        let serials: Vec<u64> = self.broadcasts.table().broadcasts.keys().copied().collect();
        for serial in serials {
            let Some(from) = self.broadcasts.resume_revision(serial) else { continue };
            let watch = self.server_watches.entry(serial).or_insert_with(|| {
                self.opened += 1;
                let (history, sent) = (Rc::clone(&self.history), Rc::clone(&self.sent_events));
                Box::pin(server_watch(self.broadcasts.clone(), serial, from, history, sent))
            });
            let _ = measure(&mut self.longest_turn, || watch.as_mut().poll(&mut context()));
        }
        work::done() > before
    }

    /// Runs until nothing happens, and asserts that the clients then have all their events.
    pub(super) fn settle(&mut self, clients: &mut [Client]) {
        // A poll that only ends a yield does no work.
        let mut idle_rounds = 0;
        while idle_rounds < 4 {
            let before = work::done();
            while self.serve() {}
            clients.iter_mut().for_each(|client| self.read_all(client));
            idle_rounds = if work::done() > before { 0 } else { idle_rounds + 1 };
        }
        let history = self.history.borrow();
        clients.iter().for_each(|client| client.assert_complete(&history, i64::MAX));
    }
}

async fn server_watch(
    broadcasts: Broadcasts,
    serial: u64,
    mut next: i64,
    history: Rc<RefCell<History>>,
    sent: Rc<Cell<u64>>,
) {
    let first_key = |found: &Broadcast| found.watchers.values().next().unwrap().topic.key.clone();
    let (key, mut partial) = (first_key(&broadcasts.table().broadcasts[&serial]), Vec::new());
    loop {
        let (header, mut events) = (Some(history.borrow().header()), Vec::new());
        for (revision, found) in history.borrow().since(&key, next).take(RESPONSE_REVISIONS) {
            events.extend_from_slice(found);
            next = revision + 1;
        }
        let wants_progress = (broadcasts.table().broadcasts.get(&serial))
            .is_some_and(|found| !found.is_synced || !found.progress_waiters.is_empty());
        if events.is_empty() && wants_progress {
            let response = WatchResponse { header, watch_id: -1, ..Default::default() };
            broadcasts.handle_responses(serial, &mut partial, vec![response]).await;
        }
        sent.set(sent.get() + events.len() as u64);
        let mut fragments = events.chunks(FRAGMENT_EVENTS).peekable();
        while fragments.peek().is_some() {
            let arrived = std::iter::from_fn(|| {
                let (events, fragment) = (fragments.next()?.to_vec(), fragments.peek().is_some());
                Some(WatchResponse { header, events, fragment, ..Default::default() })
            });
            let arrived = arrived.take(ARRIVING_FRAGMENTS).collect();
            broadcasts.handle_responses(serial, &mut partial, arrived).await;
            if fragments.peek().is_some() {
                yield_now().await;
            }
        }
        yield_now().await;
    }
}
