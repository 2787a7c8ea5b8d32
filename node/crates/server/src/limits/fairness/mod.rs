//! [`FairSemaphore`]: limits the cost of the requests in flight, and divides it equally among the
//! clients that wait.
//!
//! [`window`] decides whether a request must wait, and [`queue`] which one is admitted next. A
//! client's only request need not wait if it fits into a small reserve beside the window.

mod queue;
#[cfg(test)]
mod tests;
mod window;

use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use queue::{FairQueue, Ticket};
use window::{Entry, Window};

/// The unit of fairness: a user, or a connection for calls without a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientId(pub(super) u64);

impl ClientId {
    pub(super) fn of_user(name: &str) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one(name))
    }
}

/// The limits of a [`FairSemaphore`], in its unit of cost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) window_min: u64,
    pub(crate) window_max: u64,
    /// The cost that may be in flight beside a full window, for clients with a single request.
    pub(crate) reserve: u64,
    /// With this many requests queued, only a client that has none queued may add one.
    pub(crate) queued_max: usize,
}

impl Capacity {
    /// A fixed number of permits. The calls that the memory budget allows bound the queue.
    pub(super) const fn fixed(permits: u64) -> Self {
        Self { window_min: permits, window_max: permits, reserve: 0, queued_max: usize::MAX }
    }
}

/// A semaphore that is fair to clients. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct FairSemaphore(Arc<Mutex<State>>);

// `Budget` is unwind safe. Like tokio's semaphore, this one returns permits as a panic drops them.
impl std::panic::UnwindSafe for FairSemaphore {}
impl std::panic::RefUnwindSafe for FairSemaphore {}

#[derive(Debug)]
struct State {
    window: Window,
    queue: FairQueue<oneshot::Sender<Permit>>,
    queued_max: usize,
    /// The unused part of [`Capacity::reserve`].
    reserve: u64,
}

/// The result of [`FairSemaphore::acquire`].
#[derive(Debug)]
pub(crate) enum Acquisition {
    Admitted(Permit),
    Queued(Waiter),
    /// The queue is full.
    Rejected,
}

impl FairSemaphore {
    pub(crate) fn new(capacity: Capacity) -> Self {
        let Capacity { reserve, queued_max, .. } = capacity;
        let window = Window::new(capacity, Instant::now().into_std());
        Self(Arc::new(Mutex::new(State { window, queue: FairQueue::new(), queued_max, reserve })))
    }

    /// Requests a permit for `cost`, which must not be 0.
    pub(crate) fn acquire(&self, client: ClientId, cost: u64) -> Acquisition {
        let now = Instant::now().into_std();
        let mut state = self.0.lock();
        state.window.advance(now);
        if state.queue.len() >= state.queued_max && state.queue.has_items_of(client) {
            return Acquisition::Rejected;
        }
        let is_only = state.window.add_demand(client, cost);
        let admission = if state.queue.len() == 0 && state.window.is_open() {
            Acquisition::Admitted(self.permit(client, cost, Some(state.window.enter(cost, now))))
        } else if is_only && cost <= state.reserve {
            state.reserve -= cost;
            Acquisition::Admitted(self.permit(client, cost, None))
        } else {
            let (sender, permit) = oneshot::channel();
            let ticket = Some(state.queue.push(client, cost, sender));
            Acquisition::Queued(Waiter { semaphore: self.clone(), client, ticket, permit })
        };
        self.admit_queued(state, now);
        admission
    }

    fn permit(&self, client: ClientId, cost: u64, entry: Option<Entry>) -> Permit {
        Permit { semaphore: self.clone(), client, cost, entry, has_succeeded: false.into() }
    }

    fn admit_queued(&self, mut state: MutexGuard<'_, State>, now: std::time::Instant) {
        let mut admitted = Vec::new();
        while state.queue.len() > 0
            && state.window.is_open()
            && let Some((client, cost, sender)) = state.queue.pop()
        {
            admitted.push((sender, self.permit(client, cost, Some(state.window.enter(cost, now)))));
        }
        // A waiter may just have been dropped. Its permit is then released here, which locks again.
        drop(state);
        for (sender, permit) in admitted {
            drop(sender.send(permit));
        }
    }
}

/// Counts a request as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    semaphore: FairSemaphore,
    client: ClientId,
    cost: u64,
    /// `None` if the cost was taken from the reserve.
    entry: Option<Entry>,
    has_succeeded: AtomicBool,
}

impl Permit {
    /// Lets the window adapt to the time for which this permit is held.
    pub(crate) fn record_success(&self) {
        self.has_succeeded.store(true, Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let now = Instant::now().into_std();
        let mut state = self.semaphore.0.lock();
        state.window.remove_demand(self.client, self.cost);
        let completed_at = self.has_succeeded.get_mut().then_some(now);
        match self.entry {
            Some(entry) => state.window.leave(entry, self.cost, completed_at),
            None => state.reserve += self.cost,
        }
        self.semaphore.admit_queued(state, now);
    }
}

/// A queued request, which resolves to its permit. Dropping it leaves the queue.
#[derive(Debug)]
pub(crate) struct Waiter {
    semaphore: FairSemaphore,
    client: ClientId,
    /// `None` once the permit was returned.
    ticket: Option<Ticket>,
    permit: oneshot::Receiver<Permit>,
}

impl Future for Waiter {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        Pin::new(&mut self.permit).poll(cx).map(|permit| {
            self.ticket = None;
            permit.expect("the sender stays queued for as long as its waiter exists")
        })
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.semaphore.0.lock();
        if let Some(cost) = state.queue.remove(self.client, ticket) {
            state.window.remove_demand(self.client, cost);
        }
    }
}
