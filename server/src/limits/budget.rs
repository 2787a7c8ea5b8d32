//! The memory that clients hold, counted for each connection and for all together.
//!
//! One rule divides the memory: *a connection may hold as much as is left for all others*. One
//! greedy connection gets half of it, two get a third each, and there is always as much left for
//! the next connection as the greediest one holds. So the server need not tell clients apart, such
//! as a busy client with many watches from a broken one that only opens streams.
//!
//! The budget counts what can stay in memory between two steps of a thread: the connection, its
//! open calls, requests from their first byte until the member has released them, and responses
//! until they are sent. The figures for connections and calls are measured, and rounded up.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::long_reads;

/// Buffers and state of one connection.
const CONNECTION_BYTES: i64 = 32 * 1024;

/// The connection gets no more memory now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "too much memory is held for this connection; read pending responses or close streams and \
     retry, send a smaller request, or raise --experimental-max-client-bytes"
)]
pub struct Exhausted;

/// The memory that all clients together may hold. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    limit: i64,
    held: AtomicI64,
    reads: Arc<Semaphore>,
}

impl Budget {
    /// A budget of this size.
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        // A quarter of the largest number, so that a sum of two cannot overflow.
        let limit = i64::try_from(bytes).unwrap_or(i64::MAX).min(i64::MAX / 4);
        let reads = Arc::new(Semaphore::new(2 * long_reads()));
        Self(Arc::new(Pool { limit, held: AtomicI64::new(0), reads }))
    }

    /// A budget that nobody uses up, for connections that are trusted and bounded in number.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// How many bytes all connections hold now.
    #[must_use]
    pub fn held(&self) -> u64 {
        u64::try_from(self.0.held.load(Relaxed)).unwrap_or(0)
    }

    /// Opens the account of a new connection.
    ///
    /// # Errors
    /// [`Exhausted`] if there is no memory for another connection.
    pub fn open(&self) -> Result<Account, Exhausted> {
        let account = Account(Arc::new(Purse {
            budget: self.clone(),
            held: AtomicI64::new(0),
            reads: Arc::new(Semaphore::new(long_reads())),
        }));
        account.take(CONNECTION_BYTES)?;
        Ok(account)
    }
}

/// The memory that one connection holds. Each call of the connection carries the account. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct Account(Arc<Purse>);

#[derive(Debug)]
struct Purse {
    budget: Budget,
    held: AtomicI64,
    reads: Arc<Semaphore>,
}

/// The permission for one long read. The next read may begin when this is dropped.
#[derive(Debug)]
pub struct Turn {
    _of_connection: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
}

impl Drop for Purse {
    fn drop(&mut self) {
        self.budget.0.held.fetch_sub(*self.held.get_mut(), Relaxed);
    }
}

impl Account {
    /// An account that nobody uses up, for calls from within the process.
    #[must_use]
    pub fn unlimited() -> Self {
        Budget::unlimited().open().expect("an unlimited budget has room for an account")
    }

    /// Identifies the connection among those that are open.
    pub(crate) fn id(&self) -> u64 {
        Arc::as_ptr(&self.0).addr() as u64
    }

    fn take(&self, bytes: i64) -> Result<(), Exhausted> {
        let pool = &self.0.budget.0;
        // The counters briefly include a charge that fails. One that is far too large would make
        // the charges of other connections fail meanwhile.
        if bytes > signed(self.available()) {
            return Err(Exhausted);
        }
        let all = pool.held.fetch_add(bytes, Relaxed) + bytes;
        let own = self.0.held.fetch_add(bytes, Relaxed) + bytes;
        if own <= pool.limit - all {
            return Ok(());
        }
        self.give(bytes);
        Err(Exhausted)
    }

    fn give(&self, bytes: i64) {
        self.0.held.fetch_sub(bytes, Relaxed);
        self.0.budget.0.held.fetch_sub(bytes, Relaxed);
    }

    /// How many bytes the connection holds now.
    pub(crate) fn held(&self) -> usize {
        usize::try_from(self.0.held.load(Relaxed)).unwrap_or(0)
    }

    /// The largest charge that would succeed now.
    pub(crate) fn available(&self) -> usize {
        let pool = &self.0.budget.0;
        let unused = pool.limit - pool.held.load(Relaxed) - self.0.held.load(Relaxed);
        usize::try_from(unused.max(0) / 2).unwrap_or(usize::MAX)
    }

    /// Takes memory from the account, until the [`Charge`] is dropped.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection gets no more memory.
    pub fn charge(&self, bytes: usize) -> Result<Charge, Exhausted> {
        let bytes = signed(bytes);
        self.take(bytes)?;
        Ok(Charge { account: self.clone(), bytes })
    }

    /// Waits until the connection may begin another read that may be long. The size of the answer
    /// is charged only when it is known, so only a few such reads run at a time. A call waits first
    /// for the other calls of its connection, and then for those of other connections: a client
    /// that asks for much holds up itself.
    pub async fn long_read(&self) -> Turn {
        let turn = async |turns: &Arc<Semaphore>| {
            Arc::clone(turns).acquire_owned().await.expect("nobody closes it")
        };
        let of_connection = turn(&self.0.reads).await;
        Turn { _of_connection: of_connection, _of_all: turn(&self.0.budget.0.reads).await }
    }
}

/// Memory that is held until this is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Account,
    bytes: i64,
}

impl Charge {
    /// Charges for another number of bytes from now on.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection gets no more memory. The charge stays as it was.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let more = signed(bytes) - self.bytes;
        if more > 0 {
            self.account.take(more)?;
        } else {
            self.account.give(-more);
        }
        self.bytes += more;
        Ok(())
    }

    /// Ties the charge to bytes that are to be sent: it ends when the last reference to them is
    /// dropped.
    #[must_use]
    pub fn tie(self, bytes: Bytes) -> Bytes {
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
        self.account.give(self.bytes);
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX / 4).min(i64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Charges one mebibyte after another until the account refuses.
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
    fn a_charge_tied_to_bytes_ends_with_them() {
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
    async fn long_reads_of_one_connection_hold_up_no_other() {
        let budget = Budget::new(1 << 30);
        let [greedy, other] = [(); 2].map(|()| budget.open().unwrap());
        let mut running = Vec::new();
        for _ in 0..long_reads() {
            running.push(greedy.long_read().await);
        }
        let waiting = greedy.long_read();
        tokio::pin!(waiting);
        tokio::select! {
            biased;
            _ = &mut waiting => panic!("a connection has more long reads than it may"),
            _turn = other.long_read() => {}
        }
        running.pop();
        waiting.await;
    }
}
