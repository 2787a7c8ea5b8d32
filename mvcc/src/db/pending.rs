//! The result of an asynchronous write.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use super::error::Result;
use crate::watch::ThreadWaker;

/// A write that is queued. Await it, or call [`Pending::wait`]. Dropping it does not cancel the
/// write.
#[must_use = "the write may fail, and is durable only when this is ready"]
pub struct Pending<T>(Arc<Slot<T>>);

/// Where the result is left.
pub(super) struct Slot<T> {
    state: Mutex<(Option<Result<T>>, Option<Waker>)>,
}

impl<T> Slot<T> {
    /// Returns the waker that the caller must wake.
    pub(super) fn fill(&self, result: Result<T>) -> Option<Waker> {
        std::mem::replace(&mut *self.state.lock(), (Some(result), None)).1
    }
}

impl<T> Pending<T> {
    pub(super) fn new() -> (Self, Arc<Slot<T>>) {
        let slot = Arc::new(Slot { state: Mutex::new((None, None)) });
        (Self(Arc::clone(&slot)), slot)
    }

    /// Blocks until the write is durable. Do not call this in the body of a transaction, for which
    /// the write is waiting.
    ///
    /// # Errors
    /// Those of the write.
    pub fn wait(self) -> Result<T> {
        loop {
            let mut state = self.0.state.lock();
            if let Some(result) = state.0.take() {
                return result;
            }
            let waker = Arc::new(ThreadWaker::default());
            state.1 = Some(Arc::clone(&waker).into());
            drop(state);
            waker.wait_timeout(Duration::MAX);
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let mut state = self.0.state.lock();
        state.1 = state.0.is_none().then(|| context.waker().clone());
        state.0.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
