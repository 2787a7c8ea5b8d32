//! A waker for threads that block on a watch stream without an async runtime.

use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A waker backed by a condition variable.
#[derive(Default)]
pub(crate) struct ThreadWaker {
    is_woken: Mutex<bool>,
    condvar: Condvar,
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        *self.is_woken.lock() = true;
        self.condvar.notify_one();
    }
}

impl ThreadWaker {
    /// Blocks until woken or until `timeout` has passed. Returns whether it was woken, and resets
    /// the flag.
    pub(crate) fn wait_timeout(&self, timeout: Duration) -> bool {
        let mut is_woken = self.is_woken.lock();
        self.condvar.wait_while_for(&mut is_woken, |is_woken| !*is_woken, timeout);
        std::mem::take(&mut *is_woken)
    }
}
