//! Watch broadcasts: each fans the events of one server watch out to many client watchers.
//!
//! Watchers with the same key range and auth token share a [`Broadcast`], unless they need events
//! that it has already delivered. A watcher that starts at a past revision, or has fallen behind,
//! joins a broadcast that is catching up and is shortly before the revision that the watcher needs.
//! If there is none, a new broadcast starts at that revision. Once such a broadcast has caught up,
//! it is merged into an up-to-date one, if there is any. Past events thus always come from the
//! servers, and the proxy stores no event history.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use revd_api::mvccpb::Event;
use revd_net::task::boxed;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tonic::Status;

use super::batch::{Batch, EventOptions, Message, split_last_revision};
use super::stream::WatchStream;
use super::{Topic, server_watch};
use crate::grpc::metrics::Metrics;
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;

/// A watcher joins a broadcast that is still catching up only if it starts at most this far ahead
/// of it. Otherwise it would wait too long for its first event.
const JOIN_DISTANCE_REVISIONS_MAX: i64 = 10_000;

/// One watch of one client.
pub(super) struct Watcher {
    /// Identifies the watcher within the proxy, whereas `id` is unique only within its stream.
    pub(super) serial: u64,
    pub(super) stream: Arc<WatchStream>,
    pub(super) id: i64,
    pub(super) topic: Arc<Topic>,
    /// The first revision that the watcher needs.
    pub(super) from: i64,
    pub(super) options: EventOptions,
}

/// One server watch and the watchers that share it.
struct Broadcast {
    topic: Arc<Topic>,
    watchers: BTreeMap<u64, Watcher>,
    /// All events up to this revision have been delivered.
    synced_revision: i64,
    /// The revision of the last delivered event, initially the start revision minus 1. Only
    /// watchers that start after it can join.
    last_event_revision: i64,
    /// Whether the broadcast has caught up with the servers. An event at or after `sync_target`
    /// proves that it has.
    is_synced: bool,
    sync_target: i64,
    /// The buffered events of a revision that continues in the next fragment.
    partial_revision: Vec<Event>,
    /// The streams that wait for this broadcast's progress.
    progress_waiters: Vec<Arc<WatchStream>>,
    /// Makes the task send a progress request to the server.
    progress_wanted: Arc<Notify>,
    task: AbortHandle,
}

/// All broadcasts of the proxy. Cheap to clone.
#[derive(Clone)]
pub(in crate::grpc) struct Broadcasts(Arc<Shared>);

struct Shared {
    servers: Upstream,
    namespace: Namespace,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    broadcasts: HashMap<u64, Broadcast>,
    by_topic: HashMap<Arc<Topic>, Vec<u64>>,
    /// The last serial number assigned to a broadcast or a watcher.
    last_serial: u64,
    /// The response header with the highest revision seen so far.
    latest_header: ResponseHeader,
}

/// What a broadcast's task does after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Continue,
    /// Like `Continue`, but also poll the server's progress, because the broadcast is not synced.
    CatchUp,
    /// The broadcast has been removed.
    Stop,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.state.get_mut().broadcasts.values().for_each(|broadcast| broadcast.task.abort());
    }
}

impl Broadcasts {
    pub(in crate::grpc) fn new(
        servers: Upstream,
        namespace: Namespace,
        metrics: Arc<Metrics>,
    ) -> Self {
        let state = Mutex::default();
        Self(Arc::new(Shared { servers, namespace, metrics, state }))
    }

    pub(super) fn servers(&self) -> Upstream {
        self.0.servers.clone()
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.0.namespace
    }

    pub(super) fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    /// Allocates the serial number for a new watcher.
    pub(super) fn next_serial(&self) -> u64 {
        self.0.state.lock().next_serial()
    }

    /// Records `header`, and returns the header with the highest revision so far.
    pub(super) fn latest_header(&self, header: Option<ResponseHeader>) -> ResponseHeader {
        let mut state = self.0.state.lock();
        state.observe_header(header);
        state.latest_header
    }

    /// Adds a watcher to a suitable broadcast, starting one if necessary.
    pub(super) fn join(&self, watcher: Watcher) {
        self.join_in(&mut self.0.state.lock(), watcher);
    }

    fn join_in(&self, state: &mut State, watcher: Watcher) {
        let broadcasts = state.by_topic.get(&watcher.topic).map_or(&[][..], Vec::as_slice);
        let fits = |serial: &&u64| state.broadcasts[*serial].accepts(watcher.from);
        // Prefer a synced broadcast to one that is still catching up.
        let found =
            broadcasts.iter().filter(fits).max_by_key(|serial| state.broadcasts[*serial].is_synced);
        let serial = found.copied().unwrap_or_else(|| self.start(state, &watcher));
        let broadcast = state.broadcasts.get_mut(&serial).expect("found above");
        broadcast.watchers.insert(watcher.serial, watcher);
    }

    /// Starts a broadcast at the start revision of its first watcher.
    fn start(&self, state: &mut State, first: &Watcher) -> u64 {
        let (serial, progress_wanted) = (state.next_serial(), Arc::new(Notify::new()));
        let (topic, synced_revision, latest_header) =
            (Arc::clone(&first.topic), first.from - 1, state.latest_header.revision);
        let run = server_watch::run(
            Arc::downgrade(&self.0).into(),
            serial,
            server_watch::ServerWatch {
                servers: self.servers(),
                topic: Arc::clone(&topic),
                progress_wanted: Arc::clone(&progress_wanted),
            },
        );
        let broadcast = Broadcast {
            topic: Arc::clone(&topic),
            watchers: BTreeMap::new(),
            synced_revision,
            last_event_revision: synced_revision,
            is_synced: synced_revision >= latest_header,
            sync_target: latest_header,
            partial_revision: Vec::new(),
            progress_waiters: Vec::new(),
            progress_wanted,
            task: tokio::spawn(boxed(run)).abort_handle(),
        };
        state.broadcasts.insert(serial, broadcast);
        state.by_topic.entry(topic).or_default().push(serial);
        self.0.metrics.broadcasts.set(state.broadcasts.len());
        serial
    }

    /// Removes a watcher from its broadcast. Returns whether it was in one.
    pub(super) fn leave(&self, serial: u64, topic: &Arc<Topic>) -> bool {
        let mut state = self.0.state.lock();
        let broadcasts = state.by_topic.get(topic).cloned().unwrap_or_default();
        let found = broadcasts.into_iter().find(|broadcast| {
            let broadcast = state
                .broadcasts
                .get_mut(broadcast)
                .expect("every ID in `by_topic` is a key of `broadcasts`");
            broadcast.watchers.remove(&serial).is_some()
        });
        if let Some(broadcast) =
            found.filter(|broadcast| state.broadcasts[broadcast].watchers.is_empty())
        {
            self.end(&mut state, broadcast);
        }
        found.is_some()
    }

    /// Removes a broadcast and aborts its task. Returns its watchers.
    fn end(&self, state: &mut State, serial: u64) -> Vec<Watcher> {
        let Some(broadcast) = state.broadcasts.remove(&serial) else { return Vec::new() };
        let others = state
            .by_topic
            .get_mut(&broadcast.topic)
            .expect("every broadcast is listed in `by_topic`");
        others.retain(|other| *other != serial);
        if others.is_empty() {
            state.by_topic.remove(&broadcast.topic);
        }
        broadcast.task.abort();
        self.0.metrics.broadcasts.set(state.broadcasts.len());
        broadcast.watchers.into_values().collect()
    }

    /// Removes a broadcast after a permanent error, and ends the streams of its watchers with
    /// `status`. The clients then reopen their watches with their current credentials.
    pub(super) fn fail(&self, serial: u64, status: &Status) {
        self.fail_in(&mut self.0.state.lock(), serial, status);
    }

    fn fail_in(&self, state: &mut State, serial: u64, status: &Status) {
        let watchers = self.end(state, serial);
        watchers.iter().for_each(|watcher| watcher.stream.end(status.clone()));
    }

    /// The revision at which to open or reopen the server watch; `None` if the broadcast has been
    /// removed.
    pub(super) fn resume_revision(&self, serial: u64) -> Option<i64> {
        let mut state = self.0.state.lock();
        let broadcast = state.broadcasts.get_mut(&serial)?;
        // The new server watch sends these events again.
        broadcast.partial_revision.clear();
        let wanted = broadcast.watchers.values().map(|watcher| watcher.from).min();
        Some((broadcast.synced_revision + 1).max(wanted.unwrap_or(0)))
    }

    /// Handles a response from the server watch of a broadcast.
    pub(super) fn handle_response(&self, serial: u64, response: WatchResponse) -> NextStep {
        let mut state = self.0.state.lock();
        state.observe_header(response.header);
        if !state.broadcasts.contains_key(&serial) {
            return NextStep::Stop;
        }
        if response.canceled && response.created {
            let why =
                format!("the server rejected a watch of this stream: {}", response.cancel_reason);
            self.fail_in(&mut state, serial, &Status::unavailable(why));
        } else if response.canceled {
            self.cancel(&mut state, serial, &response);
        } else if response.events.is_empty() && !response.created {
            self.progress(&mut state, serial, &response);
        } else if let Err(error) = self.deliver(&mut state, serial, &response) {
            let why = format!("cannot decode watch events from the server: {error}");
            self.fail_in(&mut state, serial, &Status::internal(why));
        }
        match state.broadcasts.get(&serial) {
            None => NextStep::Stop,
            Some(broadcast) if broadcast.is_synced => NextStep::Continue,
            Some(_) => NextStep::CatchUp,
        }
    }

    /// Handles a cancellation by the server. After a compaction, watchers that need no compacted
    /// revision move to another broadcast. All other watchers are cancelled.
    fn cancel(&self, state: &mut State, serial: u64, response: &WatchResponse) {
        let synced_revision = state.broadcasts[&serial].synced_revision;
        for mut watcher in self.end(state, serial) {
            watcher.from = watcher.from.max(synced_revision + 1);
            if response.compact_revision > 0 && watcher.from >= response.compact_revision {
                self.join_in(state, watcher);
                continue;
            }
            let reply = WatchResponse { watch_id: watcher.id, ..response.clone() };
            watcher.stream.reply(Message::of(&reply));
        }
    }

    fn deliver(
        &self,
        state: &mut State,
        serial: u64,
        response: &WatchResponse,
    ) -> Result<(), prost::DecodeError> {
        let broadcast = state
            .broadcasts
            .get_mut(&serial)
            .expect("the caller checked that the broadcast exists");
        let mut events = std::mem::take(&mut broadcast.partial_revision);
        events.extend(response.decode_events()?);
        if response.fragment {
            broadcast.partial_revision = split_last_revision(&mut events);
        }
        events.iter_mut().for_each(|event| self.0.namespace.strip_event(event));
        let mut batch = Batch::new(response.header, events);
        let Some((first, last)) = batch.revisions() else { return Ok(()) };
        let mut lagging = Vec::new();
        for watcher in broadcast.watchers.values() {
            let Watcher { id, from, options, stream, .. } = watcher;
            let message = batch.message(*id, *from, *options);
            if message.is_some_and(|message| !stream.push(message)) {
                lagging.push(watcher.serial);
            }
        }
        let shared = batch.len() * broadcast.watchers.len().saturating_sub(1);
        self.0.metrics.shared_events.add(shared);
        for serial in lagging {
            let mut watcher = broadcast.watchers.remove(&serial).expect("listed above");
            watcher.from = watcher.from.max(first);
            Arc::clone(&watcher.stream).add_lagging(watcher);
        }
        (broadcast.synced_revision, broadcast.last_event_revision) = (last, last);
        broadcast.is_synced |= last >= broadcast.sync_target;
        self.coalesce(state, serial);
        Ok(())
    }

    /// Handles a progress notification from the server.
    fn progress(&self, state: &mut State, serial: u64, response: &WatchResponse) {
        let header = response.header.unwrap_or_default();
        let broadcast = state
            .broadcasts
            .get_mut(&serial)
            .expect("the caller checked that the broadcast exists");
        broadcast.synced_revision = broadcast.synced_revision.max(header.revision);
        broadcast.is_synced = true;
        // Periodic notifications go to watchers with `progress_notify`. The response to a progress
        // request has watch ID -1, and is only for the streams that requested it.
        if response.watch_id >= 0 {
            let wants_progress =
                |watcher: &&Watcher| watcher.options.progress && watcher.from <= header.revision;
            for watcher in broadcast.watchers.values().filter(wants_progress) {
                let reply = WatchResponse { watch_id: watcher.id, ..response.clone() };
                // If the queue is full, drop it: the queued events also show progress.
                watcher.stream.push(Message::of(&reply));
            }
        }
        for stream in std::mem::take(&mut broadcast.progress_waiters) {
            if stream.complete_progress(serial) {
                state.send_progress(&stream);
            }
        }
        self.coalesce(state, serial);
    }

    /// Removes a broadcast that has no watchers, or merges it into a synced broadcast that has
    /// delivered no later events.
    fn coalesce(&self, state: &mut State, serial: u64) {
        let broadcast = &state.broadcasts[&serial];
        let can_merge = |other: &&u64| {
            let other_feed = &state.broadcasts[*other];
            **other != serial
                && other_feed.is_synced
                && other_feed.last_event_revision <= broadcast.synced_revision
        };
        let other = state.by_topic[&broadcast.topic].iter().find(can_merge).copied();
        if other.is_none() && !broadcast.watchers.is_empty() {
            return;
        }
        let synced_revision = broadcast.synced_revision;
        for mut watcher in self.end(state, serial) {
            watcher.from = watcher.from.max(synced_revision + 1);
            let other = other.and_then(|other| state.broadcasts.get_mut(&other));
            let other = other.expect(
                "a broadcast that still has watchers is removed only if another one can take them",
            );
            other.watchers.insert(watcher.serial, watcher);
        }
    }

    /// Handles a client's progress request by querying the progress of all broadcasts that its
    /// stream uses.
    pub(super) fn request_progress(&self, stream: &Arc<WatchStream>) {
        let mut state = self.0.state.lock();
        let Some(broadcasts) = state.feeds_of(stream) else { return };
        for serial in &broadcasts {
            let broadcast = state.broadcasts.get_mut(serial).expect("found above");
            if !broadcast.progress_waiters.iter().any(|other| Arc::ptr_eq(other, stream)) {
                broadcast.progress_waiters.push(Arc::clone(stream));
            }
            broadcast.progress_wanted.notify_one();
        }
        stream.await_progress(broadcasts);
    }
}

impl State {
    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    fn observe_header(&mut self, header: Option<ResponseHeader>) {
        if let Some(header) = header.filter(|header| header.revision > self.latest_header.revision)
        {
            self.latest_header = header;
        }
    }

    /// The broadcasts of a stream's watchers; `None` if it has no watchers, or one is in no
    /// broadcast.
    fn feeds_of(&self, stream: &WatchStream) -> Option<Vec<u64>> {
        let broadcast = |handle: super::stream::WatchHandle| {
            let broadcasts = self.by_topic.get(&handle.topic)?;
            broadcasts
                .iter()
                .find(|broadcast| self.broadcasts[*broadcast].watchers.contains_key(&handle.serial))
                .copied()
        };
        let mut broadcasts =
            stream.watches().into_iter().map(broadcast).collect::<Option<Vec<u64>>>()?;
        broadcasts.sort_unstable();
        broadcasts.dedup();
        (!broadcasts.is_empty()).then_some(broadcasts)
    }

    /// Sends a stream the revision up to which all its watchers have received all events.
    fn send_progress(&self, stream: &WatchStream) {
        let Some(broadcasts) = self.feeds_of(stream) else { return };
        let Some(synced_revision) =
            broadcasts.iter().map(|broadcast| self.broadcasts[broadcast].synced_revision).min()
        else {
            return;
        };
        // A watch that starts at a future revision counts as synced beyond the current one.
        let revision = synced_revision.min(self.latest_header.revision);
        let header = Some(ResponseHeader { revision, ..self.latest_header });
        let reply = WatchResponse { header, watch_id: -1, ..Default::default() };
        // If the queue is full, drop it: the client has events to read, and can request progress
        // again.
        stream.push(Message::of(&reply));
    }
}

impl Broadcast {
    /// Whether a watcher that starts at `from` would get all its events here, without a long wait.
    fn accepts(&self, from: i64) -> bool {
        from > self.last_event_revision
            && (self.is_synced || from - self.synced_revision <= JOIN_DISTANCE_REVISIONS_MAX)
    }
}

/// A weak reference to [`Broadcasts`], so that their tasks do not keep the proxy alive.
pub(super) struct WeakBroadcasts(std::sync::Weak<Shared>);

impl From<std::sync::Weak<Shared>> for WeakBroadcasts {
    fn from(shared: std::sync::Weak<Shared>) -> Self {
        Self(shared)
    }
}

impl WeakBroadcasts {
    pub(super) fn get(&self) -> Option<Broadcasts> {
        self.0.upgrade().map(Broadcasts)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::task::{Context, Poll, Waker};

    use super::super::stream::Next;
    use super::*;

    /// Broadcasts whose servers never respond. The test injects the responses.
    async fn broadcasts() -> Broadcasts {
        let options = revd_client::Options::new(["http://nobody"]);
        let dial = |_| pending::<std::io::Result<tokio::io::DuplexStream>>();
        let connection = revd_client::Connection::open_with(options, dial).await.unwrap();
        let servers = Upstream::new(Vec::new(), connection, None);
        Broadcasts::new(servers, Namespace::default(), Arc::default())
    }

    fn join(broadcasts: &Broadcasts, from: i64) -> Arc<WatchStream> {
        let stream = Arc::new(WatchStream::default());
        broadcasts.join(Watcher {
            serial: broadcasts.next_serial(),
            stream: Arc::clone(&stream),
            id: 0,
            topic: Arc::default(),
            from,
            options: EventOptions::default(),
        });
        stream
    }

    /// The serial number and the watcher count of each broadcast.
    fn all(broadcasts: &Broadcasts) -> Vec<(u64, usize)> {
        let state = broadcasts.0.state.lock();
        let mut all: Vec<_> = state
            .broadcasts
            .iter()
            .map(|(serial, broadcast)| (*serial, broadcast.watchers.len()))
            .collect();
        all.sort_unstable();
        all
    }

    fn has_message(stream: &WatchStream) -> bool {
        let next = stream.poll_next(&Context::from_waker(Waker::noop()));
        matches!(next, Poll::Ready(Next::Message(_)))
    }

    #[tokio::test]
    async fn a_compaction_cancels_only_watchers_that_need_compacted_revisions() {
        let broadcasts = broadcasts().await;
        let [early, other, late] = [5, 6, 20].map(|from| join(&broadcasts, from));
        let [(serial, 3)] = all(&broadcasts)[..] else {
            panic!("expected one broadcast: {:?}", all(&broadcasts))
        };
        let compacted =
            WatchResponse { canceled: true, compact_revision: 10, ..Default::default() };
        assert_eq!(broadcasts.handle_response(serial, compacted), NextStep::Stop);
        assert_eq!([early, other, late].map(|stream| has_message(&stream)), [true, true, false]);
        let [(next, 1)] = all(&broadcasts)[..] else {
            panic!("expected one watcher: {:?}", all(&broadcasts))
        };
        assert_eq!(broadcasts.resume_revision(next), Some(20));
    }

    #[tokio::test]
    async fn a_watch_far_ahead_does_not_wait_for_the_history_of_another() {
        let broadcasts = broadcasts().await;
        broadcasts.latest_header(Some(ResponseHeader {
            revision: 3 * JOIN_DISTANCE_REVISIONS_MAX,
            ..Default::default()
        }));
        let _outlets = [
            1,
            JOIN_DISTANCE_REVISIONS_MAX,
            2 * JOIN_DISTANCE_REVISIONS_MAX,
            3 * JOIN_DISTANCE_REVISIONS_MAX + 1,
        ]
        .map(|from| join(&broadcasts, from));
        let watches: Vec<usize> =
            all(&broadcasts).into_iter().map(|broadcast| broadcast.1).collect();
        assert_eq!(watches, [2, 1, 1]);
    }

    #[tokio::test]
    async fn broadcasts_at_the_same_revision_are_coalesced() {
        let broadcasts = broadcasts().await;
        let progress = |revision| WatchResponse {
            header: Some(ResponseHeader { revision, ..Default::default() }),
            watch_id: -1,
            ..Default::default()
        };
        broadcasts.latest_header(progress(50).header);
        let _outlets = [51, 20].map(|from| join(&broadcasts, from));
        let [_, (lagging, 1)] = all(&broadcasts)[..] else {
            panic!("expected two broadcasts: {:?}", all(&broadcasts))
        };
        assert_eq!(broadcasts.handle_response(lagging, progress(50)), NextStep::Stop);
        assert!(matches!(all(&broadcasts)[..], [(_, 2)]), "{:?}", all(&broadcasts));
    }

    #[tokio::test]
    async fn a_rejected_watch_fails_the_streams_that_share_it() {
        let broadcasts = broadcasts().await;
        let stream = join(&broadcasts, 1);
        let [(serial, 1)] = all(&broadcasts)[..] else { panic!("expected one broadcast") };
        let rejection = WatchResponse {
            created: true,
            canceled: true,
            watch_id: -1,
            cancel_reason: "etcdserver: invalid auth token".to_owned(),
            ..Default::default()
        };
        assert_eq!(broadcasts.handle_response(serial, rejection), NextStep::Stop);
        let next = stream.poll_next(&Context::from_waker(Waker::noop()));
        let Poll::Ready(Next::End(status)) = next else { panic!("expected the stream to end") };
        assert!(status.message().contains("invalid auth token"), "{status}");
    }
}
