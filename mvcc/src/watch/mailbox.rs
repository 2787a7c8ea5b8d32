//! A watch stream's bounded response queue and its watchers, shared between the *hub*, which
//! distributes the writer's changes to all streams, and the task that reads the stream. This module
//! implements watch backpressure and watch coalescing.
//!
//! # Backpressure
//!
//! Replies to requests, live events and progress notifications share one queue, so they stay in
//! order. A revision is queued if fewer than `queue_responses` responses are waiting, its events
//! fit in the queue's byte limit (or no events are waiting at all), and the stream's memory budget
//! allows it. The revision is queued for all of the stream's watchers that want it, so the queue
//! exceeds its limit by at most one response per watcher.
//!
//! If a revision is not queued, the watchers that want it become *unsynced*, and soon leave the
//! hub's index. Each remembers the revision from which it must continue. A marker in the queue,
//! after everything queued earlier, tells the task that reads the stream to fetch those watchers'
//! events from the store's history. The same happens for a revision that the hub skips.
//!
//! # Coalescing
//!
//! Consecutive queued responses that differ only in their watch id can be dequeued together
//! ([`State::take_coalesced`]), so that the caller encodes them once.
//!
//! # Synced and unsynced watchers
//!
//! ```text
//!             create (start 0 or future)            queue full
//!        ┌─────────────────────────────► synced ─────────────────┐
//!                                          ▲                     ▼
//!        ┌─ create (start in the past) ────┼─────────────────► unsynced ──► cancelled (compacted)
//!                                          └── history read up to the hub's revision
//! ```
//!
//! A watcher becomes synced under the hub's lock. Suppose it has read the history up to revision
//! `R`. If the hub has not begun a revision after `R`, the watcher becomes synced, and will be
//! offered every later revision. Otherwise it stays unsynced and continues reading. A revision
//! below the next one that the watcher expects (`next`) is never queued, because the watcher may
//! have read it from the history before the hub distributed it. So no revision is missed or
//! repeated.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Waker;

use parking_lot::MutexGuard;

use super::budget::{QueueBudget, QueueSize};
use super::event::RevisionEvents;
use super::request::{WatchOptions, WatchResponse};
use super::watchers::{Ended, WatcherHandle, WatcherSet};
use crate::lock::Mutex;
use crate::planted::{Bug, planted};

/// The number of watchers that one step of a round of periodic progress notifications visits.
const PROGRESS_WATCHERS_MAX: usize = 1024;

/// The items for which an empty queue keeps its memory.
const IDLE_QUEUE_CAPACITY: usize = 16;

/// Sums over all streams of a hub, so that its statistics visit none.
#[derive(Debug, Clone, Default)]
pub(super) struct Totals {
    /// The responses in the `Live` items of the queues.
    pub(super) live: Arc<AtomicUsize>,
    pub(super) unsynced: Arc<AtomicUsize>,
}

/// A watcher that wants an event of a [`RevisionEvents`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Hit {
    pub(super) handle: WatcherHandle,
    pub(super) event: u32,
}

/// The part of a stream that the hub uses.
#[derive(Debug)]
pub(super) struct Mailbox {
    /// A unique id for the stream.
    pub(super) serial: u64,
    state: Mutex<State>,
}

impl Mailbox {
    pub(super) fn new(serial: u64, options: WatchOptions, totals: Totals) -> Mailbox {
        let state = State {
            options,
            watchers: WatcherSet::new(totals.unsynced),
            queue: VecDeque::new(),
            live: 0,
            all_live: totals.live,
            live_bytes: 0,
            budget: None,
            replies: 0,
            has_progress_round: false,
            reader: None,
            requester: None,
            is_closed: false,
        };
        Mailbox { serial, state: Mutex::new(state) }
    }

    /// Locks the mailbox, for a few pushes or one pop, and never during a read of the history. If
    /// the hub's lock is needed too, it must be taken first.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// An element of the queue for the reader. It is small, because a stream that stalls keeps many.
#[derive(Debug)]
enum Item {
    /// The reply to a create, cancel or progress request.
    Reply(Box<WatchResponse>),
    /// A periodic progress notification.
    Progress(Box<WatchResponse>),
    /// The rest of a round of them.
    MoreProgress(ProgressRound),
    /// The events of a revision, for the watchers of this stream that want them.
    Live(Live),
    /// From here on, this watcher's events come from the history.
    Unsynced(WatcherHandle),
}

/// An unfinished round of periodic progress notifications.
#[derive(Debug)]
pub(super) struct ProgressRound {
    /// The watchers from this id on are left.
    next_id: i64,
    /// The queue was full at the start, so the round only ends the watchers' intervals.
    is_skipped: bool,
}

#[derive(Debug)]
struct Live {
    published: Arc<RevisionEvents>,
    /// One for each watcher that wants the revision.
    deliveries: VecDeque<Recipient>,
}

/// One watcher's part of a revision. It is self-contained, because the watcher may be cancelled
/// meanwhile. Its queued events are still sent, since a later progress notification may cover them.
#[derive(Debug)]
struct Recipient {
    handle: WatcherHandle,
    id: i64,
    prev_kv: bool,
    fragment: bool,
    event_indexes: EventIndexes,
}

impl Recipient {
    /// Whether two watchers get identical responses, apart from their ids.
    fn has_same_payload(&self, other: &Recipient) -> bool {
        let form = |recipient: &Recipient| (recipient.prev_kv, recipient.fragment);
        form(self) == form(other) && self.event_indexes == other.event_indexes
    }
}

/// The indexes of the events that a watcher gets, in order. There is nearly always just one.
#[derive(Debug, PartialEq, Eq)]
enum EventIndexes {
    One([u32; 1]),
    Many(Box<[u32]>),
}

impl EventIndexes {
    fn new(hits: &[Hit]) -> EventIndexes {
        match hits {
            [hit] => EventIndexes::One([hit.event]),
            _ => EventIndexes::Many(hits.iter().map(|hit| hit.event).collect()),
        }
    }

    fn as_slice(&self) -> &[u32] {
        match self {
            EventIndexes::One(one) => one,
            EventIndexes::Many(many) => many,
        }
    }
}

/// Dequeued live events, with everything needed to encode them without a lock.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) published: Arc<RevisionEvents>,
    recipient: Recipient,
}

impl Delivery {
    pub(super) fn id(&self) -> i64 {
        self.recipient.id
    }

    pub(super) fn prev_kv(&self) -> bool {
        self.recipient.prev_kv
    }

    pub(super) fn fragment(&self) -> bool {
        self.recipient.fragment
    }

    pub(super) fn event_indexes(&self) -> &[u32] {
        self.recipient.event_indexes.as_slice()
    }
}

/// The result of dequeuing.
#[derive(Debug)]
pub(super) enum Dequeued {
    /// A response that can be returned as it is.
    Response(WatchResponse),
    /// Events that must be encoded.
    Delivery(Delivery),
    /// The watcher must read the history from now on.
    Unsynced(WatcherHandle),
    /// The reader must call [`State::continue_progress`].
    MoreProgress(ProgressRound),
    /// The queue is empty.
    Nothing,
    /// The queue is empty, and nothing more will come.
    Closed,
}

/// The state under the mailbox's lock.
#[derive(Debug)]
pub(super) struct State {
    options: WatchOptions,
    pub(super) watchers: WatcherSet,
    queue: VecDeque<Item>,
    /// The number of responses in the `Live` items of the queue.
    live: usize,
    /// The sum of that number over all streams of the hub.
    all_live: Arc<AtomicUsize>,
    /// The bytes in the `Live` items of the queue. Each revision counts once.
    live_bytes: usize,
    /// An additional limit on these bytes.
    pub(super) budget: Option<Box<dyn QueueBudget>>,
    /// The number of `Reply` items in the queue.
    replies: usize,
    /// Whether a round of progress notifications is unfinished.
    has_progress_round: bool,
    /// Wakes the task that reads responses.
    reader: Option<Waker>,
    /// Wakes the task that makes requests.
    requester: Option<Waker>,
    /// The store was dropped.
    is_closed: bool,
}

impl Drop for State {
    fn drop(&mut self) {
        self.all_live.fetch_sub(self.live, Relaxed);
    }
}

impl State {
    /// Queues the reply to a request. Returns the waker to call after releasing the locks.
    #[must_use]
    pub(super) fn push_reply(&mut self, response: WatchResponse) -> Option<Waker> {
        self.replies += 1;
        self.queue.push_back(Item::Reply(response.into()));
        self.reader.take()
    }

    /// Starts a round of progress notifications, for the watchers that are due one. If the queue is
    /// full, or the last round is unfinished, this interval is skipped.
    #[must_use]
    pub(super) fn push_progress(&mut self, published: i64) -> Option<Waker> {
        let before = self.queue.len();
        if !self.has_progress_round {
            let is_skipped = before >= self.options.queue_responses;
            self.continue_progress(ProgressRound { next_id: i64::MIN, is_skipped }, published);
        }
        if self.queue.len() > before { self.reader.take() } else { None }
    }

    /// Queues the notifications of a round's next watchers, followed by the rest of the round.
    pub(super) fn continue_progress(&mut self, round: ProgressRound, published: i64) {
        let handles = self.watchers.handles(round.next_id).take(PROGRESS_WATCHERS_MAX + 1);
        let mut handles: Vec<WatcherHandle> = handles.collect();
        let rest = handles.split_off(handles.len().min(PROGRESS_WATCHERS_MAX));
        for handle in handles {
            let due = self.watchers.end_interval(handle, published).filter(|_| !round.is_skipped);
            self.queue
                .extend(due.map(|id| Item::Progress(WatchResponse::empty(id, published).into())));
        }
        let next = rest.first().and_then(|handle| self.watchers.get(*handle));
        self.has_progress_round = next.is_some();
        let rest = next.map(|watcher| ProgressRound { next_id: watcher.id, ..round });
        self.queue.extend(rest.map(Item::MoreProgress));
    }

    /// Makes a watcher unsynced from revision `next` on, unless it is already.
    #[must_use]
    pub(super) fn unsync(&mut self, handle: WatcherHandle, next: i64) -> Option<Waker> {
        if self.watchers.unsync(handle, next) { self.push_unsynced(handle) } else { None }
    }

    /// Queues the marker from which an unsynced watcher reads the history.
    #[must_use]
    pub(super) fn push_unsynced(&mut self, handle: WatcherHandle) -> Option<Waker> {
        self.queue.push_back(Item::Unsynced(handle));
        self.reader.take()
    }

    /// Queues one revision for this stream's watchers that want it, or marks them unsynced if the
    /// queue is full. `hits` are sorted by watcher, then by event. The caller removes `ended` from
    /// the hub's index.
    #[must_use]
    pub(super) fn offer(
        &mut self,
        published: &Arc<RevisionEvents>,
        hits: &[Hit],
        ended: &mut Vec<Ended>,
    ) -> Option<Waker> {
        let has_capacity = self.live < self.options.queue_responses
            && (self.live == 0 || self.live_bytes + published.bytes <= self.options.queue_bytes)
            && self.reserve(published.bytes, hits.len());
        let mut deliveries = VecDeque::new();
        let mut is_changed = false;
        for hits in hits.chunk_by(|a, b| a.handle == b.handle) {
            let handle = hits[0].handle;
            let Some(watcher) = self.watchers.get(handle) else { continue };
            if !watcher.is_synced() {
                ended.extend(self.watchers.miss(handle));
                continue;
            }
            if published.main < watcher.next() {
                continue;
            }
            is_changed = true;
            if has_capacity {
                deliveries.reserve_exact(usize::from(deliveries.is_empty()));
                deliveries.push_back(Recipient {
                    handle,
                    id: watcher.id,
                    prev_kv: watcher.prev_kv,
                    fragment: watcher.fragment,
                    event_indexes: EventIndexes::new(hits),
                });
            } else if !planted(Bug::DropWhenQueueIsFull) {
                self.watchers.unsync(handle, published.main);
                self.queue.push_back(Item::Unsynced(handle));
            }
        }
        if !deliveries.is_empty() {
            if let Some(budget) = &mut self.budget {
                published.charge.get_or_init(|| budget.charge(published.bytes));
            }
            self.live += deliveries.len();
            self.all_live.fetch_add(deliveries.len(), Relaxed);
            self.live_bytes += published.bytes;
            self.queue.push_back(Item::Live(Live { published: Arc::clone(published), deliveries }));
        } else if has_capacity {
            self.reserve(0, 0);
        }
        if is_changed && !planted(Bug::ForgetToWake) { self.reader.take() } else { None }
    }

    /// Requests the queue's size from the budget, with these further bytes and responses.
    fn reserve(&mut self, bytes: usize, responses: usize) -> bool {
        let Some(budget) = &mut self.budget else { return true };
        // Lists may have as much spare capacity.
        let recipients = (self.live + responses) * size_of::<Recipient>();
        let own = 2 * (self.queue.len() * size_of::<Item>() + recipients);
        budget.resize(QueueSize { shared: self.live_bytes + bytes, own })
    }

    /// Dequeues up to `count_max` further deliveries that differ from `first`, which was just
    /// dequeued, only in their watcher. Appends their watch ids to `ids`.
    pub(super) fn take_coalesced(
        &mut self,
        first: &Delivery,
        count_max: usize,
        ids: &mut Vec<i64>,
    ) {
        let Some(Item::Live(live)) = self.queue.front_mut() else { return };
        if !Arc::ptr_eq(&live.published, &first.published) {
            return;
        }
        let has_same_payload = |next: &&Recipient| next.has_same_payload(&first.recipient);
        let count = live.deliveries.iter().take(count_max).take_while(has_same_payload).count();
        for recipient in live.deliveries.drain(..count) {
            ids.push(recipient.id);
            self.watchers.note_event(recipient.handle);
        }
        self.live -= count;
        self.all_live.fetch_sub(count, Relaxed);
        if live.deliveries.is_empty() {
            self.live_bytes -= first.published.bytes;
            self.queue.pop_front();
            self.reserve(0, 0);
        }
    }

    /// Dequeues the first item. If the queue is empty, registers `reader` to be woken. Also returns
    /// a waker to call after releasing the locks.
    pub(super) fn take(&mut self, reader: Option<&Waker>) -> (Dequeued, Option<Waker>) {
        if let Some(delivery) = self.take_delivery() {
            return (Dequeued::Delivery(delivery), None);
        }
        match self.queue.pop_front() {
            Some(Item::Unsynced(handle)) => (Dequeued::Unsynced(handle), None),
            Some(Item::MoreProgress(round)) => (Dequeued::MoreProgress(round), None),
            Some(Item::Progress(response)) => (Dequeued::Response(*response), None),
            Some(Item::Reply(response)) => {
                self.replies -= 1;
                (Dequeued::Response(*response), self.requester.take())
            }
            Some(Item::Live(_)) => {
                unreachable!("a queued event batch always has a watcher to go to")
            }
            None if self.is_closed && reader.is_some() => (Dequeued::Closed, None),
            None => {
                self.reader = reader.cloned();
                self.queue.shrink_to(IDLE_QUEUE_CAPACITY);
                (Dequeued::Nothing, None)
            }
        }
    }

    /// Marks the stream as closed. Returns the waker to call after releasing the locks.
    #[must_use]
    pub(super) fn close(&mut self) -> Option<Waker> {
        self.is_closed = true;
        self.reader.take()
    }

    /// Whether the queue has capacity for another reply. If not, registers `requester` to be woken.
    pub(super) fn is_ready(&mut self, requester: &Waker) -> bool {
        let is_ready = self.replies < self.options.pending_requests;
        self.requester = if is_ready { None } else { Some(requester.clone()) };
        is_ready
    }

    /// The number of responses and of bytes in the live items of the queue.
    #[cfg(any(test, feature = "db"))]
    pub(super) fn queue_size(&self) -> (usize, usize) {
        (self.live, self.live_bytes)
    }

    /// Removes the next delivery, if the first element of the queue is a live item.
    fn take_delivery(&mut self) -> Option<Delivery> {
        let Some(Item::Live(live)) = self.queue.front_mut() else { return None };
        let recipient = live.deliveries.pop_front()?;
        let published = Arc::clone(&live.published);
        self.live -= 1;
        self.all_live.fetch_sub(1, Relaxed);
        if live.deliveries.is_empty() {
            self.live_bytes -= published.bytes;
            self.queue.pop_front();
            self.reserve(0, 0);
        }
        self.watchers.note_event(recipient.handle);
        Some(Delivery { published, recipient })
    }
}
