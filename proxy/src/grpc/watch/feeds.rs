//! The watches at the servers, and who gets the events of each.
//!
//! A [`Feed`] is one watch at the servers. All clients that watch the same keys with the same token
//! share one, as long as none of them needs events that the others have had already. A client that
//! does, because it begins in the past or was too slow, gets a feed that begins earlier, and moves
//! to the shared one as soon as both are at the same revision.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use revd_api::mvccpb::Event;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tonic::Status;

use super::batch::{Batch, Message, Wishes, split_last_revision};
use super::outlet::Outlet;
use super::{Topic, following};
use crate::grpc::meters::Meters;
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;

/// A watch joins a feed that is on its way through the history if it is at most so many revisions
/// ahead. Otherwise it would wait for long.
const NEAR: i64 = 10_000;

/// One watch of one client.
pub(super) struct Watcher {
    /// Its number among all watches of the proxy.
    pub(super) number: u64,
    pub(super) outlet: Arc<Outlet>,
    pub(super) id: i64,
    pub(super) topic: Arc<Topic>,
    /// The first revision of which it wants to hear.
    pub(super) from: i64,
    pub(super) wishes: Wishes,
}

/// One watch at the servers.
struct Feed {
    topic: Arc<Topic>,
    watchers: BTreeMap<u64, Watcher>,
    /// All events up to this revision have been passed on.
    seen: i64,
    /// The revision of the last event that was passed on, or that before the first possible one.
    /// Who needs nothing older can join.
    last_event: i64,
    /// Whether it has caught up with the servers, and the revision at which it certainly has.
    is_live: bool,
    live_at: i64,
    /// Events of a revision of which more are to come.
    kept: Vec<Event>,
    /// Whom to tell how far the feed is.
    asked: Vec<Arc<Outlet>>,
    /// Has the servers say how far the feed is.
    ask: Arc<Notify>,
    task: AbortHandle,
}

/// All feeds. Cheap to clone.
#[derive(Clone)]
pub(in crate::grpc) struct Feeds(Arc<Shared>);

struct Shared {
    servers: Upstream,
    namespace: Namespace,
    meters: Arc<Meters>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    feeds: HashMap<u64, Feed>,
    by_topic: HashMap<Arc<Topic>, Vec<u64>>,
    /// The last number that was given to a feed or a watch.
    last_number: u64,
    /// The header with the highest revision of which the proxy knows.
    newest: ResponseHeader,
}

/// What a feed's task does after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Then {
    GoOn,
    /// As `GoOn`, and the servers are to be asked whether the feed has caught up.
    Ask,
    /// The feed is no more.
    End,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.state.get_mut().feeds.values().for_each(|feed| feed.task.abort());
    }
}

impl Feeds {
    pub(in crate::grpc) fn new(
        servers: Upstream,
        namespace: Namespace,
        meters: Arc<Meters>,
    ) -> Self {
        let state = Mutex::default();
        Self(Arc::new(Shared { servers, namespace, meters, state }))
    }

    pub(super) fn servers(&self) -> Upstream {
        self.0.servers.clone()
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.0.namespace
    }

    pub(super) fn meters(&self) -> &Arc<Meters> {
        &self.0.meters
    }

    /// A number for a new watch.
    pub(super) fn number(&self) -> u64 {
        self.0.state.lock().number()
    }

    /// Takes note of a header, and returns the newest one.
    pub(super) fn newest(&self, header: Option<ResponseHeader>) -> ResponseHeader {
        let mut state = self.0.state.lock();
        state.learn(header);
        state.newest
    }

    /// Lets a watch have its events.
    pub(super) fn join(&self, watcher: Watcher) {
        self.join_in(&mut self.0.state.lock(), watcher);
    }

    fn join_in(&self, state: &mut State, watcher: Watcher) {
        let feeds = state.by_topic.get(&watcher.topic).map_or(&[][..], Vec::as_slice);
        let fits = |number: &&u64| state.feeds[*number].takes(watcher.from);
        // One that is live is better than one that has a way to go.
        let found = feeds.iter().filter(fits).max_by_key(|number| state.feeds[*number].is_live);
        let number = found.copied().unwrap_or_else(|| self.begin(state, &watcher));
        let feed = state.feeds.get_mut(&number).expect("it was just found");
        feed.watchers.insert(watcher.number, watcher);
    }

    /// Begins a feed for a watch.
    fn begin(&self, state: &mut State, first: &Watcher) -> u64 {
        let (number, ask) = (state.number(), Arc::new(Notify::new()));
        let (topic, seen, newest) =
            (Arc::clone(&first.topic), first.from - 1, state.newest.revision);
        let follow = following::follow(
            Arc::downgrade(&self.0).into(),
            number,
            following::Question {
                servers: self.servers(),
                topic: Arc::clone(&topic),
                ask: Arc::clone(&ask),
            },
        );
        let feed = Feed {
            topic: Arc::clone(&topic),
            watchers: BTreeMap::new(),
            seen,
            last_event: seen,
            is_live: seen >= newest,
            live_at: newest,
            kept: Vec::new(),
            asked: Vec::new(),
            ask,
            task: tokio::spawn(follow).abort_handle(),
        };
        state.feeds.insert(number, feed);
        state.by_topic.entry(topic).or_default().push(number);
        self.0.meters.feeds.set(state.feeds.len());
        number
    }

    /// Removes a watch. Returns whether it was there.
    pub(super) fn leave(&self, number: u64, topic: &Arc<Topic>) -> bool {
        let mut state = self.0.state.lock();
        let feeds = state.by_topic.get(topic).cloned().unwrap_or_default();
        let found = feeds.into_iter().find(|feed| {
            let feed = state.feeds.get_mut(feed).expect("topics name feeds that exist");
            feed.watchers.remove(&number).is_some()
        });
        if let Some(feed) = found.filter(|feed| state.feeds[feed].watchers.is_empty()) {
            self.end(&mut state, feed);
        }
        found.is_some()
    }

    /// Ends a feed. Returns its watches.
    fn end(&self, state: &mut State, number: u64) -> Vec<Watcher> {
        let Some(feed) = state.feeds.remove(&number) else { return Vec::new() };
        let others = state.by_topic.get_mut(&feed.topic).expect("each feed has a topic");
        others.retain(|other| *other != number);
        if others.is_empty() {
            state.by_topic.remove(&feed.topic);
        }
        feed.task.abort();
        self.0.meters.feeds.set(state.feeds.len());
        feed.watchers.into_values().collect()
    }

    /// Ends a feed that the servers do not give. Its clients hear why, and open their watches
    /// again, with what they then have to show.
    pub(super) fn fail(&self, number: u64, status: &Status) {
        self.fail_in(&mut self.0.state.lock(), number, status);
    }

    fn fail_in(&self, state: &mut State, number: u64, status: &Status) {
        let watchers = self.end(state, number);
        watchers.iter().for_each(|watcher| watcher.outlet.end(status.clone()));
    }

    /// The first revision that a feed needs; `None` if the feed is no more.
    pub(super) fn needs(&self, number: u64) -> Option<i64> {
        let mut state = self.0.state.lock();
        let feed = state.feeds.get_mut(&number)?;
        // What was kept comes again.
        feed.kept.clear();
        let wanted = feed.watchers.values().map(|watcher| watcher.from).min();
        Some((feed.seen + 1).max(wanted.unwrap_or(0)))
    }

    /// Passes a response of the servers on.
    pub(super) fn take(&self, number: u64, response: WatchResponse) -> Then {
        let mut state = self.0.state.lock();
        state.learn(response.header);
        if !state.feeds.contains_key(&number) {
            return Then::End;
        }
        if response.canceled && response.created {
            let why =
                format!("the servers refuse a watch of this call: {}", response.cancel_reason);
            self.fail_in(&mut state, number, &Status::unavailable(why));
        } else if response.canceled {
            self.cancel(&mut state, number, &response);
        } else if response.events.is_empty() && !response.created {
            self.progress(&mut state, number, &response);
        } else if let Err(error) = self.deliver(&mut state, number, &response) {
            let why = format!("the servers sent events that cannot be read: {error}");
            self.fail_in(&mut state, number, &Status::internal(why));
        }
        match state.feeds.get(&number) {
            None => Then::End,
            Some(feed) if feed.is_live => Then::GoOn,
            Some(_) => Then::Ask,
        }
    }

    /// The servers have ended the watch. Whoever needs nothing that was compacted goes on.
    fn cancel(&self, state: &mut State, number: u64, response: &WatchResponse) {
        let seen = state.feeds[&number].seen;
        for mut watcher in self.end(state, number) {
            watcher.from = watcher.from.max(seen + 1);
            if response.compact_revision > 0 && watcher.from >= response.compact_revision {
                self.join_in(state, watcher);
                continue;
            }
            let told = WatchResponse { watch_id: watcher.id, ..response.clone() };
            watcher.outlet.reply(Message::of(&told));
        }
    }

    fn deliver(
        &self,
        state: &mut State,
        number: u64,
        response: &WatchResponse,
    ) -> Result<(), prost::DecodeError> {
        let feed = state.feeds.get_mut(&number).expect("the caller has looked");
        let mut events = std::mem::take(&mut feed.kept);
        events.extend(response.decode_events()?);
        if response.fragment {
            feed.kept = split_last_revision(&mut events);
        }
        events.iter_mut().for_each(|event| self.0.namespace.leave_event(event));
        let mut batch = Batch::new(response.header, events);
        let Some((first, last)) = batch.revisions() else { return Ok(()) };
        let mut late = Vec::new();
        for watcher in feed.watchers.values() {
            let Watcher { id, from, wishes, outlet, .. } = watcher;
            let message = batch.message(*id, *from, *wishes);
            if message.is_some_and(|message| !outlet.push(message)) {
                late.push(watcher.number);
            }
        }
        let shared = batch.len() * feed.watchers.len().saturating_sub(1);
        self.0.meters.shared_events.add(shared);
        for late in late {
            let mut watcher = feed.watchers.remove(&late).expect("it was just there");
            watcher.from = watcher.from.max(first);
            Arc::clone(&watcher.outlet).fall_behind(watcher);
        }
        (feed.seen, feed.last_event) = (last, last);
        feed.is_live |= last >= feed.live_at;
        self.settle(state, number);
        Ok(())
    }

    /// The servers say how far the feed is.
    fn progress(&self, state: &mut State, number: u64, response: &WatchResponse) {
        let header = response.header.unwrap_or_default();
        let feed = state.feeds.get_mut(&number).expect("the caller has looked");
        feed.seen = feed.seen.max(header.revision);
        feed.is_live = true;
        // An answer to a question is for those who have asked.
        if response.watch_id >= 0 {
            let wanting =
                |watcher: &&Watcher| watcher.wishes.progress && watcher.from <= header.revision;
            for watcher in feed.watchers.values().filter(wanting) {
                let told = WatchResponse { watch_id: watcher.id, ..response.clone() };
                // A client without room for it will have events that say the same.
                watcher.outlet.push(Message::of(&told));
            }
        }
        for outlet in std::mem::take(&mut feed.asked) {
            if outlet.is_answered(number) {
                state.tell_progress(&outlet);
            }
        }
        self.settle(state, number);
    }

    /// Ends a feed without watches, and joins it with another one that has no more to say.
    fn settle(&self, state: &mut State, number: u64) {
        let feed = &state.feeds[&number];
        let is_same = |other: &&u64| {
            let other_feed = &state.feeds[*other];
            **other != number && other_feed.is_live && other_feed.last_event <= feed.seen
        };
        let other = state.by_topic[&feed.topic].iter().find(is_same).copied();
        if other.is_none() && !feed.watchers.is_empty() {
            return;
        }
        let seen = feed.seen;
        for mut watcher in self.end(state, number) {
            watcher.from = watcher.from.max(seen + 1);
            let other = other.and_then(|other| state.feeds.get_mut(&other));
            let other = other.expect("a feed without another one has no watches here");
            other.watchers.insert(watcher.number, watcher);
        }
    }

    /// Finds out how far the watches of a client are, and tells it.
    pub(super) fn ask(&self, outlet: &Arc<Outlet>) {
        let mut state = self.0.state.lock();
        let Some(feeds) = state.feeds_of(outlet) else { return };
        for number in &feeds {
            let feed = state.feeds.get_mut(number).expect("it was just found");
            if !feed.asked.iter().any(|other| Arc::ptr_eq(other, outlet)) {
                feed.asked.push(Arc::clone(outlet));
            }
            feed.ask.notify_one();
        }
        outlet.ask(feeds);
    }
}

impl State {
    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn learn(&mut self, header: Option<ResponseHeader>) {
        if let Some(header) = header.filter(|header| header.revision > self.newest.revision) {
            self.newest = header;
        }
    }

    /// The feeds of all watches of a client; `None` if one has none, or there are no watches.
    fn feeds_of(&self, outlet: &Outlet) -> Option<Vec<u64>> {
        let feed = |held: super::outlet::Held| {
            let feeds = self.by_topic.get(&held.topic)?;
            feeds.iter().find(|feed| self.feeds[*feed].watchers.contains_key(&held.number)).copied()
        };
        let mut feeds = outlet.held().into_iter().map(feed).collect::<Option<Vec<u64>>>()?;
        feeds.sort_unstable();
        feeds.dedup();
        (!feeds.is_empty()).then_some(feeds)
    }

    /// Tells a client the revision up to which all its watches have had all events.
    fn tell_progress(&self, outlet: &Outlet) {
        let Some(feeds) = self.feeds_of(outlet) else { return };
        let Some(seen) = feeds.iter().map(|feed| self.feeds[feed].seen).min() else { return };
        // A watch that begins in the future has seen what has not happened.
        let revision = seen.min(self.newest.revision);
        let header = Some(ResponseHeader { revision, ..self.newest });
        let told = WatchResponse { header, watch_id: -1, ..Default::default() };
        // Without room the client has events to read, and will ask again.
        outlet.push(Message::of(&told));
    }
}

impl Feed {
    /// Whether a watch from this revision on gets all its events here, and soon.
    fn takes(&self, from: i64) -> bool {
        from > self.last_event && (self.is_live || from - self.seen <= NEAR)
    }
}

/// All feeds, for their tasks: these do not keep the proxy alive.
pub(super) struct Weak(std::sync::Weak<Shared>);

impl From<std::sync::Weak<Shared>> for Weak {
    fn from(shared: std::sync::Weak<Shared>) -> Self {
        Self(shared)
    }
}

impl Weak {
    pub(super) fn get(&self) -> Option<Feeds> {
        self.0.upgrade().map(Feeds)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::task::{Context, Poll, Waker};

    use super::super::outlet::Next;
    use super::*;

    /// Feeds whose servers never answer. Responses come from the test.
    async fn feeds() -> Feeds {
        let options = revd_client::Options::new(["http://nobody"]);
        let dial = |_| pending::<std::io::Result<tokio::io::DuplexStream>>();
        let connection = revd_client::Connection::open_with(options, dial).await.unwrap();
        let servers = Upstream::new(Vec::new(), connection, None);
        Feeds::new(servers, Namespace::default(), Arc::default())
    }

    fn join(feeds: &Feeds, from: i64) -> Arc<Outlet> {
        let outlet = Arc::new(Outlet::default());
        feeds.join(Watcher {
            number: feeds.number(),
            outlet: Arc::clone(&outlet),
            id: 0,
            topic: Arc::default(),
            from,
            wishes: Wishes::default(),
        });
        outlet
    }

    /// The numbers of all feeds, and how many watches each has.
    fn all(feeds: &Feeds) -> Vec<(u64, usize)> {
        let state = feeds.0.state.lock();
        let mut all: Vec<_> =
            state.feeds.iter().map(|(number, feed)| (*number, feed.watchers.len())).collect();
        all.sort_unstable();
        all
    }

    fn has_message(outlet: &Outlet) -> bool {
        let next = outlet.poll_next(&Context::from_waker(Waker::noop()));
        matches!(next, Poll::Ready(Next::Message(_)))
    }

    #[tokio::test]
    async fn a_compaction_reaches_those_who_need_what_is_gone_and_nobody_else() {
        let feeds = feeds().await;
        let [early, other, late] = [5, 6, 20].map(|from| join(&feeds, from));
        let [(number, 3)] = all(&feeds)[..] else { panic!("they share: {:?}", all(&feeds)) };
        let gone = WatchResponse { canceled: true, compact_revision: 10, ..Default::default() };
        assert_eq!(feeds.take(number, gone), Then::End);
        assert_eq!([early, other, late].map(|outlet| has_message(&outlet)), [true, true, false]);
        let [(next, 1)] = all(&feeds)[..] else { panic!("one goes on: {:?}", all(&feeds)) };
        assert_eq!(feeds.needs(next), Some(20));
    }

    #[tokio::test]
    async fn a_watch_far_ahead_does_not_wait_for_the_history_of_another() {
        let feeds = feeds().await;
        feeds.newest(Some(ResponseHeader { revision: 3 * NEAR, ..Default::default() }));
        let _outlets = [1, NEAR, 2 * NEAR, 3 * NEAR + 1].map(|from| join(&feeds, from));
        let watches: Vec<usize> = all(&feeds).into_iter().map(|feed| feed.1).collect();
        assert_eq!(watches, [2, 1, 1]);
    }

    #[tokio::test]
    async fn feeds_that_are_at_the_same_place_become_one() {
        let feeds = feeds().await;
        let progress = |revision| WatchResponse {
            header: Some(ResponseHeader { revision, ..Default::default() }),
            watch_id: -1,
            ..Default::default()
        };
        feeds.newest(progress(50).header);
        let _outlets = [51, 20].map(|from| join(&feeds, from));
        let [_, (late, 1)] = all(&feeds)[..] else { panic!("there are two: {:?}", all(&feeds)) };
        assert_eq!(feeds.take(late, progress(50)), Then::End);
        assert!(matches!(all(&feeds)[..], [(_, 2)]), "{:?}", all(&feeds));
    }

    #[tokio::test]
    async fn a_refused_watch_ends_the_calls_that_share_it() {
        let feeds = feeds().await;
        let outlet = join(&feeds, 1);
        let [(number, 1)] = all(&feeds)[..] else { panic!("there is one") };
        let refusal = WatchResponse {
            created: true,
            canceled: true,
            watch_id: -1,
            cancel_reason: "etcdserver: invalid auth token".to_owned(),
            ..Default::default()
        };
        assert_eq!(feeds.take(number, refusal), Then::End);
        let next = outlet.poll_next(&Context::from_waker(Waker::noop()));
        let Poll::Ready(Next::End(status)) = next else { panic!("the call ends") };
        assert!(status.message().contains("invalid auth token"), "{status}");
    }
}
