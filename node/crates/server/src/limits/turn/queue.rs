//! The queue of an I/O thread's backlog: start-time fair queueing, served in *rounds*.
//!
//! A round polls the sockets, runs all tasks that they wake, and then admits waiting tickets for a
//! *slice* of time. While none waits, a ticket is admitted at once until the slice is over, so
//! the queue adds no latency to a thread that keeps up.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::{QUANTUM_UNITS, Ticket};

/// A slice is half as long as the last round, within these limits. So the backlog gets as much time
/// as other tasks, and a thread that they saturate still delivers events.
const SLICE_MIN: Duration = Duration::from_millis(1);
pub(super) const SLICE_MAX: Duration = Duration::from_millis(8);

/// A round wakes this many tickets, plus twice as many as the last one has admitted. A ticket that
/// finds the slice over keeps its place.
const WOKEN_MIN: usize = 4;

/// The virtual time at which a step starts, and a number that orders equal times by arrival.
type Place = (u64, NonZeroU64);

/// Shared by all threads, because an in-process call may move to another one with its ticket.
static ARRIVALS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// `None` on a thread that does not serve a queue, such as an application's.
    static QUEUE: RefCell<Option<Queue>> = const { RefCell::new(None) };
}

#[derive(Debug)]
struct Queue {
    /// Each open call and connection has at most one entry.
    waiting: BTreeMap<Place, Waker>,
    /// The latest start of an admitted step, in units of work.
    virtual_time: u64,
    round: u32,
    /// The number of tickets that this round has taken from the queue.
    admitted: usize,
    slice: Duration,
    /// Set by the first step of the slice.
    slice_end: Option<Instant>,
    /// Wakes [`serve_queue`] while no ticket waits.
    server: Option<Waker>,
}

fn with_queue<T>(use_queue: impl FnOnce(&mut Queue) -> T) -> Option<T> {
    // A task may be dropped while its thread exits.
    QUEUE.try_with(|queue| queue.borrow_mut().as_mut().map(use_queue)).ok().flatten()
}

/// Serves the queue of this thread, whose runtime must be single-threaded. Never returns. Calls
/// `before_slice` in each round, because the thread does not park while it has a backlog.
pub(crate) async fn serve_queue(before_slice: impl Fn()) {
    QUEUE.set(Some(Queue {
        waiting: BTreeMap::new(),
        virtual_time: QUANTUM_UNITS,
        round: 0,
        admitted: 0,
        slice: SLICE_MIN,
        slice_end: None,
        server: None,
    }));
    loop {
        poll_fn(|cx| with_queue(|queue| queue.poll_waiting(cx.waker())).unwrap_or(Poll::Pending))
            .await;
        let began = Instant::now();
        tokio::task::yield_now().await;
        before_slice();
        let woken = with_queue(|queue| queue.start_round(began.elapsed()));
        woken.into_iter().flatten().for_each(Waker::wake);
    }
}

/// Starts a new slice, because the thread has just polled its sockets.
pub(crate) fn restart_slice() {
    with_queue(|queue| (queue.slice, queue.slice_end) = (SLICE_MIN, None));
}

/// Admits a step, or else queues its ticket.
pub(super) fn admit(ticket: &mut Ticket, waker: &Waker, has_turn: bool) -> bool {
    with_queue(|queue| queue.admit(ticket, waker, has_turn)).unwrap_or_else(|| {
        ticket.arrival = None;
        true
    })
}

pub(super) fn leave(place: Place) {
    // Dropping a waker may drop a task with tickets, so that happens outside of the borrow.
    drop(with_queue(|queue| queue.waiting.remove(&place)));
}

impl Queue {
    fn poll_waiting(&mut self, server: &Waker) -> Poll<()> {
        self.server = self.waiting.is_empty().then(|| server.clone());
        if self.waiting.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    fn start_round(&mut self, last_round: Duration) -> Vec<Waker> {
        (self.slice, self.slice_end) = ((last_round / 2).clamp(SLICE_MIN, SLICE_MAX), None);
        self.round = self.round.wrapping_add(1);
        let count = WOKEN_MIN + 2 * std::mem::take(&mut self.admitted);
        let first = std::iter::from_fn(|| self.waiting.pop_first()).take(count);
        first.map(|(_, waker)| waker).collect()
    }

    fn is_in_slice(&mut self) -> bool {
        let now = Instant::now();
        now < *self.slice_end.get_or_insert(now + self.slice)
    }

    fn admit(&mut self, ticket: &mut Ticket, waker: &Waker, has_turn: bool) -> bool {
        if has_turn && ticket.round == self.round && ticket.units_left > 0 {
            return true;
        }
        ticket.units_left = 0;
        let is_next = match ticket.arrival {
            Some(arrival) => !self.waiting.contains_key(&(ticket.time, arrival)),
            None => {
                // One quantum of credit puts a stream with occasional events before any backlog.
                ticket.time = ticket.time.max(self.virtual_time - QUANTUM_UNITS);
                self.waiting.is_empty()
            }
        };
        if is_next && has_turn && (self.is_in_slice() || ticket.is_overdue) {
            ticket.is_overdue = false;
            self.admitted += usize::from(ticket.arrival.take().is_some());
            self.virtual_time = self.virtual_time.max(ticket.time);
            (ticket.round, ticket.units_left) = (self.round, QUANTUM_UNITS as u16);
            return true;
        }
        let was_woken = is_next && ticket.arrival.is_some();
        let arrive = || NonZeroU64::MIN.saturating_add(ARRIVALS.fetch_add(1, Relaxed));
        let place = (ticket.time, *ticket.arrival.get_or_insert_with(arrive));
        self.waiting.entry(place).or_insert_with(|| waker.clone()).clone_from(waker);
        ticket.is_overdue |= was_woken && self.waiting.keys().next() == Some(&place);
        self.server.take().into_iter().for_each(Waker::wake);
        false
    }
}
