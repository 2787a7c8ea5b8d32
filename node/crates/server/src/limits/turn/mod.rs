//! Bounds the *turns* of an I/O thread, and lets small calls go before any backlog.
//!
//! A turn is one poll of a connection's task, and consists of *steps*: polls of calls, and writes.
//! Their cost is counted in units of [`work`]. Bounded turns alone are not enough, because a
//! renewal would still wait for one turn of each of thousands of connections. So a step that may be
//! part of a backlog needs a [`Ticket`], and waits in the thread's [`queue`], which runs for a
//! short time between two polls of the sockets. `docs/internals/threads.md` has the bounds.

mod queue;
#[cfg(test)]
mod tests;
mod writes;

use std::cell::Cell;
use std::future::poll_fn;
use std::num::NonZeroU64;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};

use revd_mvcc::internal::work;

pub(crate) use queue::{restart_slice, serve_queue};
pub(crate) use writes::WriteTicket;

/// The work after which even the small calls of a turn need a ticket.
const FREE_UNITS: u64 = 2048;

/// The work after which a turn takes no further step that needs a ticket.
const TURN_UNITS: u64 = 8192;

/// The work that the holder of a ticket may do before it goes to the back of the queue.
const QUANTUM_UNITS: u64 = 1024;

/// The limit for a step that cannot yield. A longer one moves to a blocking thread.
pub(crate) const STEP_UNITS: usize = 8192;

static LONGEST: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static TURN: Cell<Option<Turn>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    /// The thread's work at the start.
    began: u64,
    /// Whether the queue has admitted one of its steps.
    is_admitted: bool,
}

/// Runs the task of a connection.
pub(crate) async fn take_turns(connection: impl Future<Output = ()>) {
    let mut connection = pin!(connection);
    poll_fn(|cx| {
        TURN.set(Some(Turn { began: work::done(), is_admitted: false }));
        let polled = connection.as_mut().poll(cx);
        let units = spent();
        TURN.set(None);
        if units > LONGEST.load(Relaxed) {
            LONGEST.fetch_max(units, Relaxed);
        }
        polled
    })
    .await;
}

/// The work of the longest turn in this process.
pub(crate) fn longest() -> u64 {
    LONGEST.load(Relaxed)
}

/// The work of the current turn so far.
fn spent() -> u64 {
    TURN.get().map_or(0, |turn| work::done() - turn.began)
}

/// Whether a small step may still run without a ticket.
pub(crate) fn is_free() -> bool {
    spent() < FREE_UNITS
}

/// Whether even a step that needs no ticket must wait for the connection's next turn.
pub(crate) fn is_over() -> bool {
    spent() >= 2 * TURN_UNITS
}

/// A call's or a connection's place in the queue of its thread.
#[derive(Debug, Default)]
pub(crate) struct Ticket {
    /// The queue's virtual time at which its last step has ended, or its next one starts.
    time: u64,
    /// Orders equal times. Set while it waits, and until its step after the queue has woken it.
    arrival: Option<NonZeroU64>,
    /// The round in which it was admitted, and the work that it may still do in that round.
    round: u32,
    units_left: u16,
    /// It has found a slice over although it was first in the queue, so its next step is admitted
    /// anyway. Otherwise a task that always runs after the others of a round would starve.
    is_overdue: bool,
}

impl Ticket {
    /// Whether the last poll has not taken its step.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.arrival.is_some()
    }

    /// Takes `step` if the queue admits it now. Otherwise the task is woken when it is due.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !queue::admit(self, cx.waker(), spent() < TURN_UNITS) {
            return Poll::Pending;
        }
        TURN.set(TURN.get().map(|turn| Turn { is_admitted: true, ..turn }));
        let began = work::done();
        let polled = step(cx);
        let units = 1 + work::done() - began;
        self.time += units;
        self.units_left = match polled {
            Poll::Ready(_) => u64::from(self.units_left).saturating_sub(units) as u16,
            Poll::Pending => 0,
        };
        polled
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(arrival) = self.arrival {
            queue::leave((self.time, arrival));
        }
    }
}
