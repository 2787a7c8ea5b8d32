//! A waker for tests that counts its wakeups.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Wake, Waker};

/// A wakeup counter. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct Woken(Arc<Count>);

#[derive(Default)]
struct Count(AtomicUsize);

impl Woken {
    /// A waker that increments the count.
    pub(crate) fn waker(&self) -> Waker {
        Arc::clone(&self.0).into()
    }

    pub(crate) fn times(&self) -> usize {
        self.0.0.load(Relaxed)
    }
}

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}
