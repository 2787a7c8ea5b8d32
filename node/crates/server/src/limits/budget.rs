//! The client memory budget: a limit on the memory that the server holds for all its clients,
//! accounted per connection and in total.
//!
//! One rule divides the memory: *a connection may hold at most as much memory as is still free in
//! the budget*. So a connection that takes all it can stops at half of the budget, when the other
//! half is free, and two such connections stop at a third each. Some memory is thus always left for
//! a new connection. The server therefore need not classify clients, for example to tell a busy
//! client with many watches from a broken one that only opens streams.
//!
//! The budget counts memory that can stay allocated between two polls of a task: the connection,
//! its open calls, requests from their first byte until the member releases them, and responses
//! until they are sent. Each connection and each call is also charged a fixed amount, which is its
//! measured memory use, rounded up.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use bytes::Bytes;
use revd_net::task::spawn_blocking;
use revd_replica::Caller;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

use super::fairness::{Acquisition, Capacity, ClientId, FairSemaphore, Permit};
use super::read_class::ReadClass;

/// The fixed charge for the buffers and state of one connection.
const CONNECTION_BYTES: i64 = 32 * 1024;

/// The connection has used up its share of the memory budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too much memory is held for this connection; read pending responses or close streams and \
     retry, send a smaller request, or raise --experimental-max-client-bytes"
)]
pub(crate) struct Exhausted;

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
}

impl Budget {
    /// Creates a budget of `bytes`.
    #[must_use]
    pub(crate) fn new(bytes: u64) -> Self {
        let reads = ReadClass::ALL
            .map(|class| FairSemaphore::new(Capacity::fixed(2 * class.reads_max() as u64)));
        let budget = Self(Arc::new(Pool { limit: 0.into(), held: 0.into(), reads }));
        budget.set_limit(bytes);
        budget
    }

    /// What is held beyond a lowered limit stays until its clients release it.
    pub(crate) fn set_limit(&self, bytes: u64) {
        // Capped, so that adding two amounts cannot overflow.
        self.0.limit.store(bytes.min(i64::MAX as u64 / 4) as i64, Relaxed);
    }

    /// A budget without a limit, for connections that are trusted and bounded in number.
    #[must_use]
    pub(crate) fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// The bytes that all connections currently hold.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn held(&self) -> u64 {
        u64::try_from(self.0.held.load(Relaxed)).unwrap_or(0)
    }

    /// Opens the account of a new connection.
    ///
    /// # Errors
    /// [`Exhausted`] if there is no memory for another connection.
    pub(crate) fn open(&self) -> Result<Account, Exhausted> {
        let state = Arc::new(AccountState {
            budget: self.clone(),
            held: AtomicI64::new(0),
            reads: ReadClass::ALL.map(|class| Arc::new(Semaphore::new(class.reads_max()))),
        });
        let client = ClientId(Arc::as_ptr(&state).addr() as u64);
        let account = Account(state, client);
        account.take(CONNECTION_BYTES)?;
        Ok(account)
    }
}

/// The memory account of one connection, shared by all of its calls. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Account(Arc<AccountState>, ClientId);

#[derive(Debug)]
struct AccountState {
    budget: Budget,
    held: AtomicI64,
    reads: [Arc<Semaphore>; ReadClass::ALL.len()],
}

/// A permit for one long read. Dropping it lets the next read start.
#[derive(Debug)]
pub(crate) struct ReadPermit {
    _connection: OwnedSemaphorePermit,
    _global: Permit,
}

impl Drop for AccountState {
    fn drop(&mut self) {
        self.budget.0.held.fetch_sub(*self.held.get_mut(), Relaxed);
    }
}

impl Account {
    /// An account without a limit, for in-process calls.
    #[must_use]
    pub(crate) fn unlimited() -> Self {
        Budget::unlimited().open().expect("an unlimited budget can open an account")
    }

    /// Identifies the connection among those that are open.
    pub(crate) fn id(&self) -> u64 {
        Arc::as_ptr(&self.0).addr() as u64
    }

    /// The client whose share of the fair queues this handle's requests use.
    pub(crate) const fn client(&self) -> ClientId {
        self.1
    }

    /// Makes this handle queue its requests as those of `caller`, if that is a user. Memory is
    /// still charged to the connection.
    pub(crate) fn queue_as(&mut self, caller: &Caller) {
        if let Caller::User { name, .. } = caller {
            self.1 = ClientId::of_user(name);
        }
    }

    fn take(&self, bytes: i64) -> Result<(), Exhausted> {
        let pool = &self.0.budget.0;
        // The counters briefly include a charge that fails. Reject a hopeless one first, so that it
        // cannot make concurrent charges of other connections fail.
        if bytes > signed(self.available()) {
            return Err(Exhausted);
        }
        let all = pool.held.fetch_add(bytes, Relaxed) + bytes;
        let own = self.0.held.fetch_add(bytes, Relaxed) + bytes;
        if own <= pool.limit.load(Relaxed) - all {
            return Ok(());
        }
        self.refund(bytes);
        Err(Exhausted)
    }

    fn refund(&self, bytes: i64) {
        self.0.held.fetch_sub(bytes, Relaxed);
        self.0.budget.0.held.fetch_sub(bytes, Relaxed);
    }

    /// The bytes that the connection currently holds.
    pub(crate) fn held(&self) -> usize {
        usize::try_from(self.0.held.load(Relaxed)).unwrap_or(0)
    }

    /// The largest charge that would succeed now.
    pub(crate) fn available(&self) -> usize {
        let pool = &self.0.budget.0;
        let unused = pool.limit.load(Relaxed) - pool.held.load(Relaxed) - self.0.held.load(Relaxed);
        usize::try_from(unused.max(0) / 2).unwrap_or(usize::MAX)
    }

    /// Charges `bytes` to the account until the [`Charge`] is dropped.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection would exceed its share.
    pub(crate) fn charge(&self, bytes: usize) -> Result<Charge, Exhausted> {
        let bytes = signed(bytes);
        self.take(bytes)?;
        Ok(Charge { account: self.clone(), bytes })
    }

    /// Waits for a permit to start a potentially long read. A response can be charged only once its
    /// size is known, so only a few such reads run concurrently. A call queues first within its
    /// connection and then in a fair queue, so a client that sends many delays mainly itself.
    pub(crate) async fn read_permit(&self, class: ReadClass) -> ReadPermit {
        let own = Arc::clone(&self.0.reads[class as usize]);
        let own = own.acquire_owned().await.expect("the semaphore is never closed");
        let global = match self.0.budget.0.reads[class as usize].acquire(self.client(), 1) {
            Acquisition::Admitted(permit) => permit,
            Acquisition::Queued(waiter) => waiter.await,
            Acquisition::Rejected => unreachable!("a fixed capacity does not limit the queue"),
        };
        ReadPermit { _connection: own, _global: global }
    }

    /// Waits for a permit, which bounds the number of threads, and runs `work` on a blocking
    /// thread. The permit goes to `work`, which may continue after its call is dropped.
    pub(crate) async fn on_thread<T: Send + 'static>(
        &self,
        class: ReadClass,
        work: impl FnOnce(ReadPermit) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = self.read_permit(class).await;
        spawn_blocking(move || work(permit)).await
    }
}

/// Memory that is charged to an [`Account`] until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Account,
    bytes: i64,
}

impl Charge {
    /// Changes the charge to `bytes`.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection would exceed its share. The charge is then unchanged.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let more = signed(bytes) - self.bytes;
        if more > 0 {
            self.account.take(more)?;
        } else {
            self.account.refund(-more);
        }
        self.bytes += more;
        Ok(())
    }

    /// Attaches the charge to `bytes`, so that it is released when their last reference is dropped.
    #[must_use]
    pub(crate) fn tie(self, bytes: Bytes) -> Bytes {
        struct Tied(Bytes, #[allow(dead_code, reason = "held until it is dropped")] Charge);
        impl AsRef<[u8]> for Tied {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Tied(bytes, self))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.refund(self.bytes);
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX / 4).min(i64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::long_reads_max;

    const MIB: usize = 1 << 20;

    /// Charges 1 MiB at a time until the account is exhausted.
    fn take_all(account: &Account) -> Vec<Charge> {
        std::iter::from_fn(|| account.charge(MIB).ok()).collect()
    }

    #[test]
    fn a_greedy_connection_leaves_as_much_to_others() {
        let budget = Budget::new(120 << 20);
        let [first, second, third] = [(); 3].map(|()| budget.open().unwrap());
        let one = take_all(&first);
        assert_eq!(one.len(), 59, "half of it");
        assert_eq!(take_all(&second).len(), 30, "half of the rest");
        let two = take_all(&second);
        drop(one);
        let one = take_all(&first);
        assert!(one.len() >= 40 && two.len() >= 25, "{} {}", one.len(), two.len());
        assert!(third.charge(10 * MIB).is_ok(), "an idle connection still gets memory");
        drop((one, two, first, second, third));
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn a_charge_tied_to_bytes_is_released_with_them() {
        let budget = Budget::new(1 << 30);
        let account = budget.open().unwrap();
        let before = budget.held();
        let bytes = account.charge(1000).unwrap().tie(Bytes::from_static(b"abc"));
        let rest = bytes.slice(1..);
        drop(bytes);
        assert_eq!((budget.held() - before, &rest[..]), (1000, &b"bc"[..]));
        drop(rest);
        assert_eq!(budget.held(), before);
    }

    #[test]
    fn a_charge_grows_and_shrinks() {
        let budget = Budget::new(1 << 20);
        let mut charge = budget.open().unwrap().charge(10).unwrap();
        let before = budget.held();
        charge.resize(1000).unwrap();
        assert_eq!(charge.resize(MIB), Err(Exhausted));
        assert_eq!(budget.held() - before, 990);
        charge.resize(0).unwrap();
        assert_eq!(before - budget.held(), 10);
    }

    #[tokio::test]
    async fn long_reads_of_one_connection_do_not_block_others() {
        let budget = Budget::new(1 << 30);
        let [greedy, other] = [(); 2].map(|()| budget.open().unwrap());
        let mut running = Vec::new();
        for _ in 0..long_reads_max() {
            running.push(greedy.read_permit(ReadClass::LongCached).await);
        }
        let waiting = greedy.read_permit(ReadClass::LongCached);
        tokio::pin!(waiting);
        tokio::select! {
            biased;
            _ = &mut waiting => panic!("a connection exceeded its long-read limit"),
            _permit = other.read_permit(ReadClass::LongCached) => {}
        }
        running.pop();
        waiting.await;
    }

    #[tokio::test]
    async fn a_user_with_many_connections_delays_another_read_by_one_read() {
        use futures_util::FutureExt;
        let budget = Budget::new(1 << 30);
        let read = |name: &str| {
            let mut account = budget.open().unwrap();
            account.queue_as(&Caller::User { name: name.to_owned(), auth_revision: 1 });
            Box::pin(tokio::task::unconstrained(async move {
                account.read_permit(ReadClass::LongCached).await
            }))
        };
        let mut greedy: Vec<_> = (0..4 * long_reads_max()).map(|_| read("greedy")).collect();
        let mut running: Vec<_> = greedy.iter_mut().filter_map(FutureExt::now_or_never).collect();
        assert_eq!(running.len(), 2 * long_reads_max());
        let mut other = read("other");
        assert!((&mut other).now_or_never().is_none());
        running.drain(..2);
        assert!(other.now_or_never().is_some());
    }

    #[tokio::test]
    async fn cold_reads_at_their_limit_delay_only_their_own_class() {
        let account = Account::unlimited();
        let mut running = Vec::new();
        for _ in 0..ReadClass::ShortCold.reads_max() {
            running.push(account.read_permit(ReadClass::ShortCold).await);
        }
        for class in ReadClass::ALL.into_iter().filter(|class| *class != ReadClass::ShortCold) {
            tokio::select! {
                biased;
                _ = account.read_permit(ReadClass::ShortCold) => panic!("the limit was exceeded"),
                _permit = account.read_permit(class) => {}
            }
        }
    }
}
