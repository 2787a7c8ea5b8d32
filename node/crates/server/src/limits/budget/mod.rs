//! The client memory budget: a limit on the memory that the server holds for all its clients.
//!
//! It counts what can stay allocated between two polls of a task: connections, their open calls,
//! requests from their first byte until the member releases them, and responses until they are
//! sent. Each connection has an [`Account`]. Three rules apply:
//!
//! 1. Bytes that several connections hold count once (`shared`).
//! 2. Large work waits for memory (`waiting`), and watchers fall back to the history.
//! 3. Memory that stays short is reclaimed from clients that make no progress (`reclaim`).
//!
//! They take effect at different [`Level`]s of use. A connection's own memory counts twice towards
//! those, so it reaches each before the connections that hold less, and never gets more than half
//! of the budget. Beyond the last level a charge fails, unless the connection holds very little.

mod account;
mod connections;
mod reclaim;
mod shared;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::clients::Clients;
use super::fairness::{Capacity, FairSemaphore};
use super::read_class::ReadClass;
use account::AccountState;
pub(crate) use account::{Account, Charge, tie};
pub(crate) use reclaim::{Activity, Expected};
pub(crate) use shared::{SHARED_BYTES_MIN, WatchQueueBudget};
pub(crate) use waiting::{LARGE_BYTES, Need};

/// How often the waiting calls are checked, and the connections while memory is short.
const GRANT_INTERVAL: Duration = Duration::from_millis(2);
const RECLAIM_INTERVAL: Duration = Duration::from_millis(50);

/// What happens from how many 32nds of the limit on.
#[derive(Clone, Copy, Debug)]
enum Level {
    /// Connections without progress are closed.
    Reclaim = 24,
    /// The queues of watch streams stop growing.
    Queue = 26,
    /// Large work waits before it starts.
    Start = 28,
    /// Work that has started waits too, and so do all watchers.
    Continue = 30,
    /// Only connections that hold very little get more.
    Limit = 32,
    /// New connections wait.
    Accept = 33,
    /// Each charge fails.
    Reserve = 34,
}

/// Why a charge has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Exhausted {
    #[error(
        "too much memory is held for this connection; read pending responses or close streams and \
         retry, send a smaller request, or raise --experimental-max-client-bytes"
    )]
    Connection,
    #[error(
        "too much memory is held for other clients; retry later, or raise \
         --experimental-max-client-bytes"
    )]
    Others,
}

impl Exhausted {
    /// The message if the memory was needed for a response, and not for a request.
    pub(crate) fn of_response(self) -> String {
        format!(
            "{self}. The request was executed, but its response cannot be sent; do not repeat a \
             write"
        )
    }
}

/// The memory budget that all clients share. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Budget(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    limit: AtomicI64,
    held: AtomicI64,
    reads: [FairSemaphore; ReadClass::ALL.len()],
    /// By their IDs.
    accounts: Mutex<HashMap<u64, Weak<AccountState>>>,
    clients: Clients,
    buffers: Mutex<shared::Buffers>,
    waiters: Mutex<waiting::Waiters>,
    /// Wakes [`Budget::supervise`].
    attention: Notify,
    evictions: AtomicU64,
}

/// The state of a budget, for metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) limit: u64,
    pub(crate) held: u64,
    pub(crate) connections: u64,
    pub(crate) waiting_calls: u64,
    pub(crate) evictions: u64,
}

impl Budget {
    /// Creates a budget of `bytes`. It needs a task that runs [`Budget::supervise`].
    #[must_use]
    pub(crate) fn new(bytes: u64) -> Self {
        let reads = ReadClass::ALL
            .map(|class| FairSemaphore::new(Capacity::fixed(2 * class.reads_max() as u64)));
        let budget = Self(Arc::new(Pool {
            limit: 0.into(),
            held: 0.into(),
            reads,
            accounts: Mutex::default(),
            clients: Clients::default(),
            buffers: Mutex::default(),
            waiters: Mutex::default(),
            attention: Notify::new(),
            evictions: 0.into(),
        }));
        budget.set_limit(bytes);
        budget
    }

    /// A budget without a limit, for connections that are trusted and bounded in number.
    #[must_use]
    pub(crate) fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    pub(crate) fn set_limit(&self, bytes: u64) {
        self.0.limit.store(signed(bytes), Relaxed);
        self.0.attention.notify_one();
    }

    /// The bytes that all connections currently hold.
    #[must_use]
    pub(crate) fn held(&self) -> u64 {
        u64::try_from(self.0.held()).unwrap_or(0)
    }

    pub(crate) fn usage(&self) -> Usage {
        let connections = self.0.accounts.lock().len() as u64;
        Usage {
            limit: u64::try_from(self.0.limit.load(Relaxed))
                .ok()
                .filter(|it| *it < BYTES_MAX)
                .unwrap_or(0),
            held: self.held(),
            connections,
            waiting_calls: self.0.waiters.lock().len() as u64,
            evictions: self.0.evictions.load(Relaxed),
        }
    }

    /// Waits until there is memory for another connection. Reclaiming soon provides that.
    pub(crate) async fn ready_to_accept(&self) {
        while self.0.held() > self.0.level(Level::Accept) {
            tokio::time::sleep(GRANT_INTERVAL).await;
        }
    }

    /// Grants memory to the waiting calls, and reclaims it. Never returns.
    pub(crate) async fn supervise(self) {
        let (pool, mut reclaim_at) = (&self.0, Instant::now());
        loop {
            let now = Instant::now();
            let has_waiters = pool.grant(now);
            if !has_waiters && pool.held() <= pool.level(Level::Reclaim) {
                pool.attention.notified().await;
                continue;
            }
            if now >= reclaim_at {
                pool.reclaim(now);
                reclaim_at = now + RECLAIM_INTERVAL;
            }
            tokio::time::sleep(GRANT_INTERVAL).await;
            if !has_waiters {
                let _ = tokio::time::timeout_at(reclaim_at.into(), pool.attention.notified()).await;
            }
        }
    }
}

impl Pool {
    fn held(&self) -> i64 {
        self.held.load(Relaxed)
    }

    fn level(&self, level: Level) -> i64 {
        self.limit.load(Relaxed) / Level::Limit as i64 * level as i64
    }

    /// Returns the new total.
    fn add(&self, bytes: i64) -> i64 {
        let held = self.held.fetch_add(bytes, Relaxed) + bytes;
        if (held - bytes..held).contains(&self.level(Level::Reclaim)) {
            self.attention.notify_one();
        }
        held
    }
}

/// Amounts are capped, so that their sums and small multiples cannot overflow.
const BYTES_MAX: u64 = 1 << 56;

fn signed(bytes: impl TryInto<u64>) -> i64 {
    bytes.try_into().unwrap_or(BYTES_MAX).min(BYTES_MAX) as i64
}
