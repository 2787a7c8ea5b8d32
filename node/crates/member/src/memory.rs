//! Keeps a client's memory reservation alive while the member holds the client's request.
//!
//! A proposal can outlive its call: the client may cancel the call while the command is queued, is
//! waiting for a leader, or is in the log but not yet applied. The server runs the call within
//! [`MemoryGuard::scope`], and each proposal that the call makes holds a clone of the guard. The
//! memory stays reserved until the last clone is dropped.

use std::fmt;
use std::sync::Arc;

tokio::task_local! {
    static CURRENT: MemoryGuard;
}

/// Shared ownership of a reservation, which is released when the last clone is dropped.
#[derive(Clone)]
pub struct MemoryGuard {
    _reservation: Arc<dyn Send + Sync>,
}

impl MemoryGuard {
    /// Guards a value that releases its memory when it is dropped.
    pub fn new(reservation: Arc<impl Send + Sync + 'static>) -> Self {
        Self { _reservation: reservation }
    }

    /// Guards `reservation` together with whatever the current call has already reserved.
    pub fn with_current(reservation: impl Send + Sync + 'static) -> Self {
        Self::new(Arc::new((Self::current(), reservation)))
    }

    /// Runs a future whose proposals hold this guard.
    pub fn scope<F: Future>(self, call: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, call)
    }

    /// Like [`MemoryGuard::scope`], for a single poll.
    pub fn sync_scope<T>(self, poll: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, poll)
    }

    /// Returns the guard of the call that is being polled, if it has one.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }
}

impl fmt::Debug for MemoryGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryGuard")
    }
}
