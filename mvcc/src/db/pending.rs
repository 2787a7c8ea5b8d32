//! The result of an asynchronous write.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use super::error::{Error, Result};
use crate::watch::ThreadWaker;

/// A write that is queued. Await it, or call [`Pending::wait`]. Dropping it does not cancel the
/// write. If such a write fails, the next blocking one returns [`Error::Unobserved`].
#[must_use = "the write may fail, and is durable only when this is ready"]
pub struct Pending<T>(Arc<Slot<T>>);

/// The errors of writes whose [`Pending`] was dropped.
#[derive(Default)]
pub(super) struct Unobserved {
    first: OnceLock<Error>,
    /// The first one since the last that a write has returned.
    unreported: Mutex<Option<Error>>,
    has_unreported: AtomicBool,
}

impl Unobserved {
    fn add(&self, error: &Error) {
        // The body of that transaction has seen its own error.
        if !matches!(error, Error::Aborted(_)) {
            let error = || Error::Unobserved(Box::new(error.clone()));
            self.first.get_or_init(error);
            self.unreported.lock().get_or_insert_with(error);
            self.has_unreported.store(true, SeqCst);
        }
    }

    /// Fails once after each time that writes have failed.
    pub(super) fn report(&self) -> Result<()> {
        let is_due = self.has_unreported.load(SeqCst) && self.has_unreported.swap(false, SeqCst);
        is_due.then(|| self.unreported.lock().take()).flatten().map_or(Ok(()), Err)
    }

    pub(super) fn check(&self) -> Result<()> {
        self.first.get().cloned().map_or(Ok(()), Err)
    }
}

/// Where the result is left.
pub(super) struct Slot<T> {
    state: Mutex<State<T>>,
    unobserved: Arc<Unobserved>,
}

struct State<T> {
    result: Option<Result<T>>,
    waker: Option<Waker>,
    /// Whether the `Pending` is dropped, and no error was reported for it.
    is_abandoned: bool,
    /// Whether a failure loses nothing.
    is_optional: bool,
}

impl<T> Slot<T> {
    /// Reports a failure before the commit, so that no later write succeeds in between.
    pub(super) fn announce(&self, result: &Result<T>) {
        if let Err(error) = result
            && std::mem::take(&mut self.state.lock().is_abandoned)
        {
            self.unobserved.add(error);
        }
    }

    /// Returns the waker that the caller must wake.
    pub(super) fn fill(&self, result: Result<T>) -> Option<Waker> {
        let mut state = self.state.lock();
        if let (Err(error), true) = (&result, state.is_abandoned) {
            self.unobserved.add(error);
        }
        state.result = Some(result);
        state.waker.take()
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_abandoned = !state.is_optional;
        if let (Some(Err(error)), true) = (&state.result, state.is_abandoned) {
            self.0.unobserved.add(error);
        }
    }
}

impl<T> Pending<T> {
    pub(super) fn new(unobserved: &Arc<Unobserved>) -> (Self, Arc<Slot<T>>) {
        let state = Mutex::new(State {
            result: None,
            waker: None,
            is_abandoned: false,
            is_optional: false,
        });
        let slot = Arc::new(Slot { state, unobserved: Arc::clone(unobserved) });
        (Self(Arc::clone(&slot)), slot)
    }

    /// Makes its error no [`Error::Unobserved`].
    pub(super) fn optional(self) -> Self {
        self.0.state.lock().is_optional = true;
        self
    }

    /// Blocks until the write is durable. Do not call this in the body of a transaction, for which
    /// the write is waiting.
    ///
    /// # Errors
    /// Those of the write.
    pub fn wait(self) -> Result<T> {
        loop {
            let mut state = self.0.state.lock();
            if let Some(result) = state.result.take() {
                return result;
            }
            let waker = Arc::new(ThreadWaker::default());
            state.waker = Some(Arc::clone(&waker).into());
            drop(state);
            waker.wait_timeout(Duration::MAX);
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let mut state = self.0.state.lock();
        state.waker = state.result.is_none().then(|| context.waker().clone());
        state.result.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
