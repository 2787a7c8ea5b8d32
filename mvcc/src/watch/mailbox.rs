//! The common state of the two sides of a stream: its watchers, and the queue from the hub to the
//! reader.
//!
//! # The queue
//!
//! A single queue has everything, so nothing can overtake: answers to requests, live events and
//! progress. It has a limit. A revision is queued if fewer than `queue_responses` responses wait
//! and its bytes fit, or if no events wait at all. It is queued for all watchers of the stream that
//! want it. So the queue exceeds its limit by at most one response for each watcher.
//!
//! If a revision is not queued, the watchers that want it are now *behind*. Each remembers the
//! revision from which it must continue. A mark in the queue, after everything that was queued
//! before, tells the reader to continue from the history.
//!
//! # Live and behind
//!
//! ```text
//!             create (start 0 or future)            queue full
//!        ┌──────────────────────────────► live ──────────────────┐
//!                                          ▲                     ▼
//!        ┌─ create (start in the past) ────┼──────────────────► behind ──► ended by compaction
//!                                          └── history read up to the hub's revision
//! ```
//!
//! A watcher changes from behind to live under the hub's lock. Suppose it has read the history up
//! to `R`. If the hub has not published a revision after `R`, the watcher becomes live, and will be
//! offered every later revision. Otherwise it stays behind and reads on. A revision below the
//! watcher's `next` is never queued, because the watcher may have read it from the history before
//! the hub published it. So no revision is missing or repeated.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use parking_lot::MutexGuard;

use super::budget::QueueBudget;
use super::event::Published;
use super::request::{WatchOptions, WatchResponse};
use super::roster::{Roster, Ticket};
use crate::lock::Mutex;
use crate::planted::{Bug, planted};

/// A watcher that wants an event of a [`Published`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Hit {
    pub(super) ticket: Ticket,
    pub(super) event: u32,
}

/// The part of a stream that the hub uses.
#[derive(Debug)]
pub(super) struct Mailbox {
    /// A number that no other stream ever has.
    pub(super) serial: u64,
    state: Mutex<State>,
}

impl Mailbox {
    pub(super) fn new(serial: u64, options: WatchOptions) -> Mailbox {
        let state = State {
            options,
            roster: Roster::default(),
            queue: VecDeque::new(),
            live: 0,
            live_bytes: 0,
            budget: None,
            answers: 0,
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

/// An element of the queue for the reader.
#[derive(Debug)]
enum Item {
    /// The answer to a request.
    Answer(WatchResponse),
    /// Progress, either periodic or requested for all watchers.
    Progress(WatchResponse),
    /// The events of a revision, for the watchers of this stream that want them.
    Live(Live),
    /// From here on, the events of this watcher come from the history.
    Behind(Ticket),
}

#[derive(Debug)]
struct Live {
    published: Arc<Published>,
    /// One for each watcher that wants the revision.
    deliveries: VecDeque<Share>,
}

/// What one watcher gets of a revision. It has everything that is needed to send it, because the
/// watcher may be cancelled meanwhile. Its queued events are still sent, since progress that was
/// queued after them may include them.
#[derive(Debug)]
struct Share {
    ticket: Ticket,
    id: i64,
    prev_kv: bool,
    fragment: bool,
    picked: Picked,
}

impl Share {
    /// Whether two watchers get the same bytes of a revision, but for their ids.
    fn is_alike(&self, other: &Share) -> bool {
        let form = |share: &Share| (share.prev_kv, share.fragment);
        form(self) == form(other) && self.picked == other.picked
    }
}

/// The numbers of the events that a watcher gets, in order. It is nearly always one.
#[derive(Debug, PartialEq, Eq)]
enum Picked {
    One([u32; 1]),
    Many(Box<[u32]>),
}

impl Picked {
    fn new(hits: &[Hit]) -> Picked {
        match hits {
            [hit] => Picked::One([hit.event]),
            _ => Picked::Many(hits.iter().map(|hit| hit.event).collect()),
        }
    }

    fn as_slice(&self) -> &[u32] {
        match self {
            Picked::One(one) => one,
            Picked::Many(many) => many,
        }
    }
}

/// Live events on their way to a client, with everything that is needed to encode them without a
/// lock.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) published: Arc<Published>,
    share: Share,
}

impl Delivery {
    pub(super) fn id(&self) -> i64 {
        self.share.id
    }

    pub(super) fn prev_kv(&self) -> bool {
        self.share.prev_kv
    }

    pub(super) fn fragment(&self) -> bool {
        self.share.fragment
    }

    pub(super) fn picked(&self) -> &[u32] {
        self.share.picked.as_slice()
    }
}

/// The first element of the queue.
#[derive(Debug)]
pub(super) enum Taken {
    /// A response that can be returned as it is.
    Response(WatchResponse),
    /// Events that must be encoded.
    Delivery(Delivery),
    /// The watcher must read the history from now on.
    Behind(Ticket),
    /// The queue is empty.
    Nothing,
    /// The queue is empty, and nothing more will come.
    Closed,
}

/// The state under the mailbox's lock.
#[derive(Debug)]
pub(super) struct State {
    options: WatchOptions,
    pub(super) roster: Roster,
    queue: VecDeque<Item>,
    /// The number of responses in the `Live` items of the queue.
    live: usize,
    /// The bytes in the `Live` items of the queue. Each revision counts once.
    live_bytes: usize,
    /// A further limit for these bytes.
    pub(super) budget: Option<Box<dyn QueueBudget>>,
    /// The number of `Answer` items in the queue.
    answers: usize,
    /// Wakes the task that reads responses.
    reader: Option<Waker>,
    /// Wakes the task that makes requests.
    requester: Option<Waker>,
    /// The store was dropped.
    is_closed: bool,
}

impl State {
    /// Queues the answer to a request. Returns the task to wake when no lock is held.
    #[must_use]
    pub(super) fn push_answer(&mut self, response: WatchResponse) -> Option<Waker> {
        self.answers += 1;
        self.queue.push_back(Item::Answer(response));
        self.reader.take()
    }

    /// Queues progress for every watcher that has asked for it, has had no event since the last
    /// time, and was offered everything up to `published` (5.29 to 5.32). If the queue is full,
    /// this is skipped until the next time.
    #[must_use]
    pub(super) fn push_progress(&mut self, published: i64) -> Option<Waker> {
        let is_full = self.queue.len() >= self.options.queue_responses;
        let tickets: Vec<Ticket> = self.roster.tickets().collect();
        let mut is_changed = false;
        for ticket in tickets {
            let Some(watcher) = self.roster.get_mut(ticket) else { continue };
            let was_quiet = std::mem::replace(&mut watcher.is_quiet, true);
            if watcher.progress_notify && was_quiet && !is_full && watcher.has_seen(published) {
                let response = WatchResponse::about(watcher.id, published);
                self.queue.push_back(Item::Progress(response));
                is_changed = true;
            }
        }
        if is_changed { self.reader.take() } else { None }
    }

    /// True if there are watchers, and all of them were offered everything up to `published`.
    pub(super) fn have_all_seen(&self, published: i64) -> bool {
        let mut watchers = self.roster.tickets().filter_map(|ticket| self.roster.get(ticket));
        let mut is_any = false;
        watchers.all(|watcher| {
            is_any = true;
            watcher.has_seen(published) || planted(Bug::ProgressWhileBehind)
        }) && is_any
    }

    /// Queues the mark for a watcher that is behind. From there on it reads the history.
    #[must_use]
    pub(super) fn push_behind(&mut self, ticket: Ticket) -> Option<Waker> {
        self.queue.push_back(Item::Behind(ticket));
        self.reader.take()
    }

    /// Queues one revision for the watchers of this stream that want it, or leaves them behind.
    /// `hits` are sorted by watcher, then by event.
    #[must_use]
    pub(super) fn offer(&mut self, published: &Arc<Published>, hits: &[Hit]) -> Option<Waker> {
        let is_room = self.live < self.options.queue_responses
            && (self.live == 0 || self.live_bytes + published.bytes <= self.options.queue_bytes)
            && self.reserve(self.live_bytes + published.bytes);
        let mut deliveries = VecDeque::new();
        let mut is_changed = false;
        for hits in hits.chunk_by(|a, b| a.ticket == b.ticket) {
            let ticket = hits[0].ticket;
            let Some(watcher) = self.roster.get_mut(ticket) else { continue };
            if watcher.is_behind || published.main < watcher.next {
                continue;
            }
            is_changed = true;
            if is_room {
                deliveries.push_back(Share {
                    ticket,
                    id: watcher.id,
                    prev_kv: watcher.prev_kv,
                    fragment: watcher.fragment,
                    picked: Picked::new(hits),
                });
            } else if !planted(Bug::DropWhenQueueIsFull) {
                watcher.is_behind = true;
                watcher.next = published.main;
                self.queue.push_back(Item::Behind(ticket));
            }
        }
        if !deliveries.is_empty() {
            self.live += deliveries.len();
            self.live_bytes += published.bytes;
            self.queue.push_back(Item::Live(Live { published: Arc::clone(published), deliveries }));
        } else if is_room {
            self.reserve(self.live_bytes);
        }
        if is_changed && !planted(Bug::ForgetToWake) { self.reader.take() } else { None }
    }

    /// Asks the budget for a queue of this size.
    fn reserve(&mut self, bytes: usize) -> bool {
        self.budget.as_mut().is_none_or(|budget| budget.resize(bytes))
    }

    /// Removes up to `most` further deliveries that are the same as `first`, which was taken just
    /// now, but for the watcher. Adds the ids of their watchers, and returns how many there are.
    pub(super) fn take_alike(
        &mut self,
        first: &Delivery,
        most: usize,
        ids: &mut Vec<i64>,
    ) -> usize {
        let Some(Item::Live(live)) = self.queue.front_mut() else { return 0 };
        if !Arc::ptr_eq(&live.published, &first.published) {
            return 0;
        }
        let is_alike = |next: &&Share| next.is_alike(&first.share);
        let count = live.deliveries.iter().take(most).take_while(is_alike).count();
        for share in live.deliveries.drain(..count) {
            ids.push(share.id);
            if let Some(watcher) = self.roster.get_mut(share.ticket) {
                watcher.is_quiet = false;
            }
        }
        self.live -= count;
        if live.deliveries.is_empty() {
            self.live_bytes -= first.published.bytes;
            self.queue.pop_front();
            self.reserve(self.live_bytes);
        }
        count
    }

    /// Removes the first element of the queue. If there is none, `reader` is woken when there is
    /// one. The second result is the task to wake when no lock is held.
    pub(super) fn take(&mut self, reader: Option<&Waker>) -> (Taken, Option<Waker>) {
        if let Some(delivery) = self.take_delivery() {
            return (Taken::Delivery(delivery), None);
        }
        match self.queue.pop_front() {
            Some(Item::Behind(ticket)) => (Taken::Behind(ticket), None),
            Some(Item::Progress(response)) => (Taken::Response(response), None),
            Some(Item::Answer(response)) => {
                self.answers -= 1;
                (Taken::Response(response), self.requester.take())
            }
            Some(Item::Live(_)) => unreachable!("a live item without a delivery is never kept"),
            None if self.is_closed && reader.is_some() => (Taken::Closed, None),
            None => {
                self.reader = reader.cloned();
                (Taken::Nothing, None)
            }
        }
    }

    /// Notes that nothing more will come. Returns the task to wake when no lock is held.
    #[must_use]
    pub(super) fn close(&mut self) -> Option<Waker> {
        self.is_closed = true;
        self.reader.take()
    }

    /// True if there is room for the answer to another request. Otherwise `requester` is woken when
    /// there is.
    pub(super) fn is_ready(&mut self, requester: &Waker) -> bool {
        let is_ready = self.answers < self.options.pending_requests;
        self.requester = if is_ready { None } else { Some(requester.clone()) };
        is_ready
    }

    /// The number of responses in the live items of the queue.
    pub(super) fn waiting(&self) -> usize {
        self.live
    }

    /// The number of responses and of bytes in the live items of the queue.
    #[cfg(test)]
    pub(super) fn load(&self) -> (usize, usize) {
        (self.live, self.live_bytes)
    }

    /// Removes the next delivery, if the first element of the queue is a live item.
    fn take_delivery(&mut self) -> Option<Delivery> {
        let Some(Item::Live(live)) = self.queue.front_mut() else { return None };
        let share = live.deliveries.pop_front()?;
        let published = Arc::clone(&live.published);
        self.live -= 1;
        if live.deliveries.is_empty() {
            self.live_bytes -= published.bytes;
            self.queue.pop_front();
            self.reserve(self.live_bytes);
        }
        if let Some(watcher) = self.roster.get_mut(share.ticket) {
            watcher.is_quiet = false;
        }
        Some(Delivery { published, share })
    }
}
