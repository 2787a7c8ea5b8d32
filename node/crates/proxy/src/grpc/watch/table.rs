//! The broadcasts of the proxy and their watchers, with the indexes that make each operation
//! independent of their numbers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use revd_api::etcdserverpb::ResponseHeader;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::Topic;
use super::batch::EventOptions;
use super::stream::WatchStream;
use crate::grpc::metrics::Metrics;
use crate::grpc::work::{self, STEP_WATCHERS};

/// A watcher joins a broadcast that is still catching up only if it starts at most this far ahead
/// of it. Otherwise it would wait too long for its first event.
pub(super) const JOIN_DISTANCE_REVISIONS_MAX: i64 = 10_000;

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
    /// Whether its stream waits for its progress, to respond to a progress request.
    pub(super) awaits_progress: bool,
}

/// One server watch and the watchers that share it.
pub(super) struct Broadcast {
    topic: Arc<Topic>,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// All watchers have received all events up to this revision.
    pub(super) synced_revision: i64,
    /// The revision of the last event, initially the start revision minus 1. Only watchers that
    /// start after it can join. It exceeds `synced_revision` while that event is being delivered.
    last_event_revision: i64,
    /// Whether the broadcast has caught up with the servers. An event at or after `sync_target`
    /// proves that it has.
    pub(super) is_synced: bool,
    pub(super) sync_target: i64,
    /// The watchers with `awaits_progress`.
    pub(super) progress_waiters: BTreeSet<u64>,
    /// Makes the task send a progress request to the server.
    progress_wanted: Arc<Notify>,
    task: AbortHandle,
}

impl Drop for Broadcast {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Broadcast {
    /// Whether a watcher that starts at `from` would get its first event without a long wait.
    fn is_near(&self, from: i64) -> bool {
        self.is_synced || from - self.synced_revision <= JOIN_DISTANCE_REVISIONS_MAX
    }

    /// Whether neither broadcast has an event that the watchers of the other have yet to get.
    fn is_level_with(&self, other: &Self) -> bool {
        self.last_event_revision.max(other.last_event_revision)
            <= self.synced_revision.min(other.synced_revision)
    }

    #[cfg(test)]
    pub(super) const fn is_delivering(&self) -> bool {
        self.last_event_revision > self.synced_revision
    }

    fn request_progress(&mut self, watcher: u64) {
        self.progress_waiters.insert(watcher);
        self.progress_wanted.notify_one();
    }
}

#[derive(Default)]
pub(super) struct Table {
    /// By serial number. Each has at least one watcher.
    pub(super) broadcasts: BTreeMap<u64, Broadcast>,
    /// The last event's revision and the serial number of each broadcast that accepts watchers.
    by_topic: HashMap<Arc<Topic>, BTreeSet<(i64, u64)>>,
    /// The broadcast of each watcher that is in one.
    broadcast_of: BTreeMap<u64, u64>,
    /// The last serial number assigned to a broadcast or a watcher.
    last_serial: u64,
    /// The response header with the highest revision seen so far.
    pub(super) latest_header: ResponseHeader,
    metrics: Arc<Metrics>,
}

impl Table {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, ..Self::default() }
    }

    pub(super) fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    pub(super) fn observe_header(&mut self, header: Option<ResponseHeader>) {
        if let Some(header) = header.filter(|header| header.revision > self.latest_header.revision)
        {
            self.latest_header = header;
        }
    }

    /// The broadcasts of a topic that have no event after `revision`, the most advanced first.
    fn up_to(&self, topic: &Topic, revision: i64) -> impl Iterator<Item = u64> {
        let index = self.by_topic.get(topic).into_iter();
        let found = index.flat_map(move |index| index.range(..=(revision, u64::MAX)).rev());
        found.map(|(_, serial)| *serial).inspect(|_| work::add(1))
    }

    /// A broadcast in which the watcher would get all its events, without a long wait.
    pub(super) fn find(&self, watcher: &Watcher) -> Option<u64> {
        let closest = self.up_to(&watcher.topic, watcher.from - 1).next();
        closest.filter(|serial| self.broadcasts[serial].is_near(watcher.from))
    }

    /// Adds a broadcast that starts at the start revision of `first`, which the caller attaches.
    pub(super) fn insert(
        &mut self,
        serial: u64,
        first: &Watcher,
        progress_wanted: Arc<Notify>,
        task: AbortHandle,
    ) {
        let (synced_revision, sync_target) = (first.from - 1, self.latest_header.revision);
        let broadcast = Broadcast {
            topic: Arc::clone(&first.topic),
            watchers: BTreeMap::new(),
            synced_revision,
            last_event_revision: synced_revision,
            is_synced: synced_revision >= sync_target,
            sync_target,
            progress_waiters: BTreeSet::new(),
            progress_wanted,
            task,
        };
        self.broadcasts.insert(serial, broadcast);
        let index = self.by_topic.entry(Arc::clone(&first.topic)).or_default();
        index.insert((synced_revision, serial));
        self.metrics.broadcasts.set(self.broadcasts.len());
    }

    /// Records that a broadcast starts to deliver events up to `revision`.
    pub(super) fn advance(&mut self, serial: u64, revision: i64) {
        let Some(broadcast) = self.broadcasts.get_mut(&serial) else { return };
        let before = std::mem::replace(&mut broadcast.last_event_revision, revision);
        if before != revision
            && let Some(index) = self.by_topic.get_mut(&broadcast.topic)
            && index.remove(&(before, serial))
        {
            index.insert((revision, serial));
        }
    }

    /// Makes a broadcast accept no further watchers.
    pub(super) fn close(&mut self, serial: u64) {
        let Some(broadcast) = self.broadcasts.get(&serial) else { return };
        let Some(index) = self.by_topic.get_mut(&broadcast.topic) else { return };
        index.remove(&(broadcast.last_event_revision, serial));
        if index.is_empty() {
            self.by_topic.remove(&broadcast.topic);
        }
    }

    pub(super) fn attach(&mut self, serial: u64, watcher: Watcher) {
        work::add(1);
        let broadcast = self.broadcasts.get_mut(&serial).expect("the caller has found it");
        if watcher.awaits_progress {
            broadcast.request_progress(watcher.serial);
        }
        self.broadcast_of.insert(watcher.serial, serial);
        broadcast.watchers.insert(watcher.serial, watcher);
    }

    /// Takes a watcher out of its broadcast, and removes the broadcast if it was the last. The
    /// watcher starts after the revisions that it has received.
    pub(super) fn detach(&mut self, watcher: u64) -> Option<Watcher> {
        work::add(1);
        let serial = self.broadcast_of.remove(&watcher)?;
        let broadcast = self.broadcasts.get_mut(&serial)?;
        broadcast.progress_waiters.remove(&watcher);
        let mut watcher = broadcast.watchers.remove(&watcher)?;
        watcher.from = watcher.from.max(broadcast.synced_revision.saturating_add(1));
        if broadcast.watchers.is_empty() {
            self.close(serial);
            self.broadcasts.remove(&serial);
            self.metrics.broadcasts.set(self.broadcasts.len());
        }
        Some(watcher)
    }

    /// Makes the stream of a watcher wait for its progress, if it is in a broadcast.
    pub(super) fn request_progress(&mut self, serial: u64) {
        work::add(1);
        let broadcast = self.broadcast_of.get(&serial);
        let Some(broadcast) = broadcast.and_then(|found| self.broadcasts.get_mut(found)) else {
            return;
        };
        broadcast.request_progress(serial);
        if let Some(watcher) = broadcast.watchers.get_mut(&serial)
            && !std::mem::replace(&mut watcher.awaits_progress, true)
        {
            watcher.stream.await_progress();
        }
    }

    /// One step of merging a broadcast with another that is level with it. Returns whether any
    /// watchers have moved. Those of the smaller one move, so that a watcher that catches up does
    /// not move all others.
    pub(super) fn merge_step(&mut self, serial: u64) -> bool {
        let Some(own) = self.broadcasts.get(&serial) else { return false };
        let other = self.up_to(&own.topic, own.synced_revision).find(|other| *other != serial);
        let Some(other) = other else { return false };
        let is_smaller = own.watchers.len() <= self.broadcasts[&other].watchers.len();
        let (from, to) = if is_smaller { (serial, other) } else { (other, serial) };
        let (source, target) = (&self.broadcasts[&from], &self.broadcasts[&to]);
        if !source.is_level_with(target) || source.is_synced && !target.is_synced {
            return false;
        }
        let moving: Vec<u64> = source.watchers.keys().take(STEP_WATCHERS).copied().collect();
        for watcher in moving {
            let watcher = self.detach(watcher).expect("it is in the source");
            self.attach(to, watcher);
        }
        true
    }
}
