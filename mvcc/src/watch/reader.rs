//! The poll of a watch stream: it alternates between the stream's queue and the catch-up of its
//! unsynced watchers, and does a bounded amount of work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;

use super::catch_up::{Context, Group};
use super::chunk::Chunk;
use super::event::ReserveFn;
use super::hub::{Hub, wake};
use super::mailbox::{Delivery, Dequeued, Mailbox};
use super::request::{WatchOptions, WatchResponse};
use super::watchers::WatcherHandle;
use crate::error::{Fatal, ReadError, Rejected, is_postponement};
use crate::planted::{Bug, planted};
use crate::work::{self, WorkLimit};

/// After this many dequeued responses, catch-up gets `chunk_records` units of work. The queue items
/// that mark a watcher as unsynced (*markers*) do not count, so that watchers that fell behind
/// together form groups.
const RESPONSES_PER_CATCH_UP: usize = 128;

/// The state of the task that polls for responses.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The remaining fragments of a split response. They come before everything else.
    fragments: VecDeque<WatchResponse>,
    /// The size of that response.
    fragments_bytes: usize,
    /// Responses from the last step of catch-up.
    ready: VecDeque<Ready>,
    /// The size of their events.
    ready_bytes: usize,
    /// Unsynced watchers whose marker has been dequeued, longest-waiting first.
    unsynced: VecDeque<Group>,
    /// Responses dequeued, and work of catch-up, in the current alternation between the two, so
    /// that neither starves the other.
    dequeued: usize,
    caught_up: usize,
    /// Events that were dequeued, but that the last poll was not allowed to encode.
    postponed: Option<Box<Delivery>>,
}

/// A response from the history.
#[derive(Debug)]
enum Ready {
    Events { handle: WatcherHandle, id: i64, fragment: bool, revision: i64, events: Events },
    Compacted(WatchResponse),
}

/// The events of a group.
type Events = Arc<Vec<Bytes>>;

/// The stream that is polled, and the arguments of the poll.
pub(super) struct Polling<'a> {
    pub(super) hub: &'a Hub,
    pub(super) mailbox: &'a Arc<Mailbox>,
    pub(super) options: &'a WatchOptions,
    pub(super) waker: &'a Waker,
    /// The limit for coalesced responses, and the list for the ids of their watchers.
    pub(super) coalesced_bytes: usize,
    pub(super) others: &'a mut Vec<i64>,
    pub(super) reserve: ReserveFn<'a>,
    pub(super) may_wait: bool,
    pub(super) limit: WorkLimit,
}

impl Reader {
    /// See [`WatchStream::buffered_bytes`](super::WatchStream::buffered_bytes).
    pub(super) fn buffered_bytes(&self) -> usize {
        let fragments = if self.fragments.is_empty() { 0 } else { self.fragments_bytes };
        fragments + if self.ready.is_empty() { 0 } else { self.ready_bytes }
    }

    /// Returns the next response, or `None` to yield: there is more to do, but other streams on
    /// this thread run first.
    pub(super) fn poll(
        &mut self,
        at: &mut Polling<'_>,
    ) -> Poll<Result<Option<WatchResponse>, Fatal>> {
        let began = work::done();
        loop {
            if let Some(response) = self.take_ready(at)? {
                return Poll::Ready(Ok(Some(response)));
            }
            if work::done() - began >= at.options.chunk_records as u64 {
                return Poll::Ready(Ok(None));
            }
            if self.is_catch_up_due() {
                self.catch_up(at)?;
                continue;
            }
            let response = match self.dequeue(at) {
                Dequeued::Response(response) => response,
                Dequeued::Delivery(delivery) => self.deliver(delivery, at)?,
                Dequeued::Unsynced(handle) => {
                    self.add_unsynced(handle, at.mailbox);
                    continue;
                }
                Dequeued::MoreProgress(round) => {
                    let hub = at.hub.lock();
                    at.mailbox.lock().continue_progress(round, hub.published);
                    continue;
                }
                Dequeued::Nothing if self.unsynced.is_empty() => return Poll::Pending,
                Dequeued::Nothing => {
                    self.catch_up(at)?;
                    continue;
                }
                Dequeued::Closed => return Poll::Ready(Err(Fatal::Closed)),
            };
            self.dequeued += 1 + at.others.len();
            return Poll::Ready(Ok(Some(response)));
        }
    }

    fn is_catch_up_due(&self) -> bool {
        !self.unsynced.is_empty()
            && self.dequeued >= RESPONSES_PER_CATCH_UP
            && self.postponed.is_none()
    }

    /// Dequeues the first item. If the queue is empty and all watchers are synced, registers the
    /// waker.
    fn dequeue(&mut self, at: &Polling<'_>) -> Dequeued {
        if let Some(delivery) = self.postponed.take() {
            return Dequeued::Delivery(*delivery);
        }
        if self.unsynced.is_empty() {
            self.dequeued = 0;
        }
        let (item, requester) =
            at.mailbox.lock().take(self.unsynced.is_empty().then_some(at.waker));
        wake(requester);
        item
    }

    /// Returns the next prepared response. If its watcher has been cancelled meanwhile, it is still
    /// delivered, before the cancel reply, because a queued progress notification may cover it.
    fn take_ready(&mut self, at: &Polling<'_>) -> Result<Option<WatchResponse>, Fatal> {
        if let Some(part) = self.fragments.pop_front() {
            return Ok(Some(part));
        }
        if let Some(Ready::Events { events, .. }) = self.ready.front()
            && events.len() > at.options.chunk_records
        {
            at.limit.check(events.len())?;
        }
        Ok(self.ready.pop_front().map(|ready| match ready {
            Ready::Compacted(response) => response,
            Ready::Events { handle, id, fragment, revision, events } => {
                at.mailbox.lock().watchers.note_event(handle);
                let events = Arc::try_unwrap(events).unwrap_or_else(|shared| {
                    work::add(shared.len());
                    shared.to_vec()
                });
                let response = WatchResponse { events, ..WatchResponse::empty(id, revision) };
                self.first_fragment(response, fragment, at.options)
            }
        }))
    }

    /// Encodes live events. The response header carries their revision.
    fn deliver(
        &mut self,
        delivery: Delivery,
        at: &mut Polling<'_>,
    ) -> Result<WatchResponse, Fatal> {
        let published = &delivery.published;
        let past = delivery.prev_kv().then(|| at.hub.past());
        let history = past.as_ref().map(|past| past.history(at.may_wait));
        let encoded = published.encoded(delivery.event_indexes(), history, at.limit, at.reserve);
        let events = match encoded {
            Ok(events) => events,
            Err(fatal) => {
                let is_repeated =
                    is_postponement(&fatal) || matches!(fatal, Fatal::EventsTooLarge { .. });
                self.postponed = is_repeated.then(|| delivery.into());
                return Err(fatal);
            }
        };
        let response =
            WatchResponse { events, ..WatchResponse::empty(delivery.id(), published.main) };
        let count_max = (at.coalesced_bytes / response.bytes()).saturating_sub(1);
        if count_max > 0 && !delivery.fragment() {
            at.mailbox.lock().take_coalesced(&delivery, count_max, at.others);
        }
        Ok(self.first_fragment(response, delivery.fragment(), at.options))
    }

    /// Splits a response if necessary, and returns its first fragment.
    fn first_fragment(
        &mut self,
        response: WatchResponse,
        fragment: bool,
        options: &WatchOptions,
    ) -> WatchResponse {
        if !fragment {
            return response;
        }
        self.fragments_bytes = response.bytes();
        self.fragments.extend(response.split(options.fragment_bytes));
        self.fragments.pop_front().expect("a split response has at least one fragment")
    }

    fn add_unsynced(&mut self, handle: WatcherHandle, mailbox: &Mailbox) {
        work::add(1);
        let state = mailbox.lock();
        let Some(watcher) = state.watchers.get(handle) else { return };
        if !self.unsynced.back_mut().is_some_and(|group| group.join(handle, watcher)) {
            self.unsynced.push_back(Group::new(handle, watcher));
        }
        // Otherwise the groups of cancelled watchers could pile up faster than they get their turn.
        if self.unsynced.len() > 2 * state.watchers.len() {
            let is_open = |handle: &WatcherHandle| state.watchers.get(*handle).is_some();
            self.unsynced.retain(|group| group.handles.iter().any(is_open));
        }
    }

    /// Takes one step for the group that has waited longest.
    fn catch_up(&mut self, at: &mut Polling<'_>) -> Result<(), Fatal> {
        let Some(mut group) = self.unsynced.pop_front() else { return Ok(()) };
        let began = work::done();
        work::add(group.handles.len());
        let state = at.mailbox.lock();
        group.handles.retain(|handle| state.watchers.get(*handle).is_some());
        drop(state);
        if group.handles.is_empty() {
            return Ok(());
        }
        let past = at.hub.past();
        let (history, listings) = (past.history(at.may_wait), &past.listings);
        let (options, limit, memory) = (at.options, at.limit, &mut *at.reserve);
        match group.step(&mut Context { history, listings, options, limit, memory }) {
            Ok(chunk) => self.finish_step(group, chunk, at),
            Err(ReadError::Rejected(Rejected::Compacted)) => {
                self.cancel_compacted(&group, history.first_start(group.next), at);
            }
            Err(ReadError::Fatal(fatal)) => {
                // After a postponement, the next poll is allowed more, and must repeat this step.
                self.unsynced.push_front(group);
                self.dequeued = RESPONSES_PER_CATCH_UP;
                return Err(fatal);
            }
            Err(other) => {
                unreachable!("reading from revision {} was rejected: {other}", group.next)
            }
        }
        self.caught_up += (work::done() - began) as usize;
        if self.caught_up >= at.options.chunk_records || !self.is_catch_up_due() {
            (self.dequeued, self.caught_up) = (0, 0);
        }
        Ok(())
    }

    /// Prepares responses from the events that were read. Watchers that have caught up become
    /// synced.
    ///
    /// The hub's lock serializes this with publishing. So a later revision is either already
    /// published, and the watcher continues reading, or it will be offered to the watcher.
    fn finish_step(&mut self, group: Group, chunk: Chunk, at: &Polling<'_>) {
        let (events, mut hub) = (Arc::new(chunk.events), at.hub.lock());
        self.ready_bytes = chunk.bytes;
        // Clients resume after the header's revision, so it covers only what they have then.
        let mut revision = group.next - 1;
        if planted(Bug::HeaderRunsAhead) {
            revision = revision.max(hub.published);
        }
        let has_caught_up = hub.offers(group.next + i64::from(planted(Bug::SkipRevisionAtCatchUp)));
        let mut state = at.mailbox.lock();
        for &handle in &group.handles {
            let Some(watcher) = state.watchers.get(handle) else { continue };
            if !events.is_empty() {
                let (id, fragment, events) = (watcher.id, watcher.fragment, Arc::clone(&events));
                self.ready.push_back(Ready::Events { handle, id, fragment, revision, events });
            }
            if has_caught_up {
                hub.subscribe(at.mailbox, &mut state.watchers, handle, group.next);
            }
        }
        drop((state, hub));
        if !has_caught_up {
            self.unsynced.push_back(group);
        }
    }

    /// Cancels watchers that need a revision below `floor`.
    fn cancel_compacted(&mut self, group: &Group, floor: i64, at: &Polling<'_>) {
        let mut hub = at.hub.lock();
        let mut state = at.mailbox.lock();
        for watcher in group.handles.iter().filter_map(|handle| state.watchers.retire(*handle)) {
            hub.remove_watcher(&watcher);
            self.ready.push_back(Ready::Compacted(WatchResponse {
                canceled: true,
                compact_revision: floor,
                ..WatchResponse::empty(watcher.id, 0)
            }));
        }
    }
}
