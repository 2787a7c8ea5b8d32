//! Lets large work wait for memory. The connections that hold the least get it first.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::{Account, Charge, Exhausted, Level, Pool, signed};

/// Smaller work does not wait.
pub(crate) const LARGE_BYTES: usize = 32 << 10;

/// After this long without a grant or an eviction, waiting is unlikely to help.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(2);

/// If a connection has at least this many waiting calls, they may hold what the others lack. They
/// then all fail, and the next connection follows after this interval.
const FLOOD_CALLS_MIN: usize = 16;
const FLOOD_INTERVAL: Duration = Duration::from_millis(100);

/// What memory is needed for. Work starts only while there is also room for it to continue, so the
/// calls that wait cannot hold all the memory that they wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// The next stage of work that holds memory already.
    Continue,
    /// New work.
    Start,
}

#[derive(Debug)]
struct Waiter {
    account: Account,
    need: Need,
    bytes: usize,
    grant: oneshot::Sender<Result<Charge, Exhausted>>,
}

/// Each open call has at most one entry.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    list: Vec<Waiter>,
    /// When waiting ends for one connection, unless there is a grant or an eviction before.
    stuck_at: Option<Instant>,
}

impl Waiter {
    fn charge(self) {
        // If the call has just been cancelled, this releases the charge.
        let _ = self.grant.send(self.account.charge(self.bytes));
    }
}

impl Waiters {
    pub(super) const fn len(&self) -> usize {
        self.list.len()
    }

    /// The IDs of their accounts, and the most room that one of them needs.
    pub(super) fn demand(&self, pool: &Pool) -> (HashSet<u64>, i64) {
        let room = self.list.iter().map(|waiter| slack(pool, signed(waiter.bytes))).max();
        (self.list.iter().map(|waiter| waiter.account.id()).collect(), room.unwrap_or(0))
    }

    pub(super) fn relieve(&mut self, now: Instant) {
        self.stuck_at = (!self.list.is_empty()).then_some(now + STUCK_AFTER);
    }

    /// Lets the first call go ahead without its slack, if its memory is available.
    pub(super) fn admit_first(&mut self) {
        if self.list.first().is_some_and(|it| it.account.has_room(Need::Continue, it.bytes)) {
            self.list.remove(0).charge();
        }
    }

    /// Ends the wait of the connection that holds the most. Its calls get what is left, or fail.
    fn stop_heaviest(&mut self, now: Instant) {
        let accounts = self.list.iter().map(|waiter| &waiter.account);
        let heaviest = accounts.max_by_key(|account| account.0.weight()).map(Account::id);
        let calls =
            Vec::from_iter(self.list.extract_if(.., |it| Some(it.account.id()) == heaviest));
        self.relieve(now);
        if calls.len() < FLOOD_CALLS_MIN {
            return calls.into_iter().for_each(Waiter::charge);
        }
        calls.into_iter().for_each(|call| drop(call.grant.send(Err(Exhausted::Connection))));
        self.stuck_at = self.stuck_at.and(Some(now + FLOOD_INTERVAL));
    }
}

/// The room that new work needs for itself and its copies. A connection's memory counts twice.
pub(super) fn slack(pool: &Pool, bytes: i64) -> i64 {
    (8 * bytes).min(pool.level(Level::Limit) / 2)
}

impl Account {
    /// Whether work of this size may go ahead without waiting. More than a quarter of the budget
    /// always may, because there might never be room for that; its charge decides.
    pub(crate) fn has_room(&self, need: Need, bytes: usize) -> bool {
        self.has_room_beyond(need, bytes, 0)
    }

    /// As [`Account::has_room`], if `charged` of the bytes are charged already.
    pub(crate) fn has_room_beyond(&self, need: Need, bytes: usize, charged: usize) -> bool {
        let (pool, bytes) = (self.pool(), signed(bytes));
        let used = self.0.weight() + pool.held() - 2 * signed(charged);
        bytes > pool.level(Level::Limit) / 4
            || match need {
                Need::Continue => used + 2 * bytes <= pool.level(Level::Continue),
                Need::Start => used + slack(pool, bytes) <= pool.level(Level::Start),
            }
    }

    /// Whether even small responses of watch streams should wait. Thousands of streams produce
    /// them at once.
    pub(crate) fn is_budget_nearly_exhausted(&self) -> bool {
        self.pool().held() > self.pool().level(Level::Continue)
    }

    /// Waits for room, and charges `bytes`.
    ///
    /// # Errors
    /// [`Exhausted`] if waiting does not help, and the connection would exceed its share.
    pub(crate) async fn reserve(self, need: Need, bytes: usize) -> Result<Charge, Exhausted> {
        if self.has_room(need, bytes) {
            return self.charge(bytes);
        }
        let (grant, granted) = oneshot::channel();
        let waiter = Waiter { account: self.clone(), need, bytes, grant };
        self.pool().waiters.lock().list.push(waiter);
        self.pool().attention.notify_one();
        granted.await.expect("a waiter is dropped only when it is served or cancelled")
    }
}

impl Charge {
    /// Waits for room, and raises the charge to `bytes`.
    ///
    /// # Errors
    /// As [`Account::reserve`].
    pub(crate) async fn grow(mut self, bytes: usize) -> Result<Self, Exhausted> {
        let more = bytes.saturating_sub(self.bytes());
        let mut granted = self.account.clone().reserve(Need::Continue, more).await?;
        self.bytes += std::mem::take(&mut granted.bytes);
        Ok(self)
    }
}

impl Pool {
    /// Serves the waiters that have room. Returns whether others are left.
    pub(super) fn grant(&self, now: Instant) -> bool {
        let waiters = &mut *self.waiters.lock();
        waiters.list.retain(|waiter| !waiter.grant.is_closed());
        waiters.list.sort_by_cached_key(|waiter| (waiter.need, waiter.account.0.weight()));
        let before = waiters.len();
        let has_room = |waiter: &mut Waiter| waiter.account.has_room(waiter.need, waiter.bytes);
        waiters.list.extract_if(.., has_room).for_each(Waiter::charge);
        if waiters.len() < before || before == 0 {
            waiters.relieve(now);
        } else if now >= *waiters.stuck_at.get_or_insert(now + STUCK_AFTER) {
            waiters.stop_heaviest(now);
        }
        waiters.len() > 0
    }
}
