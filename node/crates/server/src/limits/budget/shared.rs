//! Counts once what several connections hold: queued events, and large parts of responses.
//!
//! They are charged to the budget, and to no account. Each account only notes how many it refers
//! to, which decides who waits and who loses memory first.

use std::any::Any;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use revd_mvcc::store::{QueueBudget, QueueSize};

use super::waiting::slack;
use super::{Account, Budget, Charge, Exhausted, Level, signed, tie};

/// A smaller part of a response is cheaper to copy than to share.
pub(crate) const SHARED_BYTES_MIN: usize = 32 << 10;

/// A queue is counted in whole steps, so most events do not touch its account. The fixed charge of
/// the call covers the remainder.
const STEP_BYTES: usize = 2 << 10;

/// The number of references to each buffer, by its address and length.
pub(super) type Buffers = HashMap<(usize, usize), usize>;

/// A connection's reference to a buffer.
struct Reference(Account, (usize, usize));

impl Account {
    /// Counts `bytes` until the last reference to the result is dropped, unless the same buffer is
    /// counted already.
    ///
    /// # Errors
    /// [`Exhausted`] if it is not, and the connection would exceed its share.
    pub(crate) fn share(&self, bytes: Bytes) -> Result<Bytes, Exhausted> {
        let (pool, len) = (self.pool(), signed(bytes.len()));
        let key = (bytes.as_ptr().addr(), bytes.len());
        match pool.buffers.lock().entry(key) {
            Entry::Occupied(mut references) => *references.get_mut() += 1,
            Entry::Vacant(first) => {
                self.check(self.0.held.load(Relaxed) + len, pool.held() + len)?;
                pool.add(len);
                first.insert(1);
            }
        }
        self.0.shared.fetch_add(len, Relaxed);
        let reference = Reference(self.clone(), key);
        // The entry must go before the buffer, whose address may then be used again.
        Ok(tie(bytes.clone(), (reference, bytes)))
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        let (pool, len) = (self.0.pool(), signed(self.1.1));
        self.0.0.shared.fetch_sub(len, Relaxed);
        let mut buffers = pool.buffers.lock();
        let references = buffers.get_mut(&self.1).expect("the buffer has this reference");
        *references -= 1;
        if *references == 0 {
            buffers.remove(&self.1);
            pool.add(-len);
        }
    }
}

/// The events of one revision.
struct Events(Budget, i64);

impl Drop for Events {
    fn drop(&mut self) {
        self.0.0.add(-self.1);
    }
}

/// The budget of one watch stream's queue.
#[derive(Debug)]
pub(crate) struct WatchQueueBudget {
    own: Charge,
    shared: i64,
}

impl WatchQueueBudget {
    pub(crate) fn new(account: &Account) -> Self {
        Self { own: account.empty_charge(), shared: 0 }
    }
}

impl QueueBudget for WatchQueueBudget {
    fn resize(&mut self, size: QueueSize) -> bool {
        let [own, shared] = [size.own, size.shared].map(|bytes| bytes - bytes % STEP_BYTES);
        let more_shared = signed(shared) - self.shared;
        let (account, more) = (&self.own.account, signed(own) - self.own.bytes + more_shared);
        if more_shared == 0 && own == self.own.bytes() {
            return true;
        }
        // The queue counts once more, because it needs further memory to drain.
        let (pool, weight) = (account.pool(), account.0.weight());
        let is_short =
            more > 0 && 2 * weight + pool.held() + slack(pool, more) > pool.level(Level::Queue);
        if is_short || self.own.resize(own).is_err() {
            return false;
        }
        self.own.account.0.shared.fetch_add(more_shared, Relaxed);
        self.shared += more_shared;
        true
    }

    fn charge(&mut self, bytes: usize) -> Box<dyn Any + Send + Sync> {
        self.own.account.pool().add(signed(bytes));
        Box::new(Events(self.own.account.0.budget.clone(), signed(bytes)))
    }
}

impl Drop for WatchQueueBudget {
    fn drop(&mut self) {
        self.own.account.0.shared.fetch_sub(self.shared, Relaxed);
    }
}
