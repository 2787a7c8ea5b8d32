//! The reads whose responses are sent at their clients' pace. Each keeps an old state of the store.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Handle;

/// A younger read is not cancelled, because it keeps little that was compacted since.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The state of a read, which the member drops if it needs the disk space.
#[derive(Debug)]
pub struct LongRead<T>(Arc<Mutex<Option<T>>>);

impl<T> LongRead<T> {
    /// Continues the read. `None` if the member has cancelled it.
    pub fn with<R>(&self, step: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.0.lock().as_mut().map(step)
    }

    /// Drops the state.
    pub fn cancel(&self) {
        *self.0.lock() = None;
    }
}

trait Cancel: Send + Sync {
    fn cancel(&self) -> bool;
}

impl<T: Send> Cancel for Mutex<Option<T>> {
    /// Skips a read that is in progress, because it may be waiting for the disk.
    fn cancel(&self) -> bool {
        self.try_lock().and_then(|mut state| state.take()).is_some()
    }
}

/// Each read with its start. The server's memory budget limits their number.
#[derive(Default)]
pub(crate) struct LongReads(Mutex<Vec<(Instant, Weak<dyn Cancel>)>>);

impl LongReads {
    /// Returns how many reads were cancelled.
    pub(crate) fn cancel_slow(&self, now: Instant) -> usize {
        let reads = self.0.lock().clone();
        let slow = reads.iter().filter(|(start, _)| *start + SLOW_AFTER <= now);
        slow.filter(|(_, read)| read.upgrade().is_some_and(|read| read.cancel())).count()
    }
}

impl Handle {
    /// Registers the state of a read that lasts as long as its client takes.
    pub fn long_read<T: Send + 'static>(&self, state: T) -> LongRead<T> {
        let (state, mut reads) =
            (Arc::new(Mutex::new(Some(state))), self.shared.long_reads.0.lock());
        reads.retain(|(_, read)| read.strong_count() > 0);
        reads.push((Instant::now(), Arc::downgrade(&state) as _));
        LongRead(state)
    }
}
