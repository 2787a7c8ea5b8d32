//! The memory account of one connection, and its permits for long reads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use revd_member::audit::REMOTE;
use revd_net::task::spawn_blocking;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

use super::reclaim::Client;
use super::{Budget, Exhausted, Level, Pool, signed};
use crate::limits::clients::{Meter, metered};
use crate::limits::fairness::{Acquisition, Permit};
use crate::limits::read_class::ReadClass;

/// The fixed charge for the buffers and state of one connection, and what TLS adds.
const CONNECTION_BYTES: i64 = 16 << 10;
const TLS_BYTES: i64 = 16 << 10;

/// A connection that holds at most this much is *light*: it may use the budget's reserve. That is
/// enough for probes, renewals and an operator's commands.
const LIGHT_BYTES: i64 = 384 << 10;

/// The memory account of one connection, shared by all of its calls. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Account(pub(super) Arc<AccountState>, pub(super) Option<Arc<Meter>>);

#[derive(Debug)]
pub(super) struct AccountState {
    pub(super) budget: Budget,
    pub(super) held: AtomicI64,
    /// The shared bytes that the connection refers to. The budget counts those itself.
    pub(super) shared: AtomicI64,
    pub(super) client: Client,
    /// That of its last user.
    pub(super) meter: Mutex<Option<Arc<Meter>>>,
    pub(super) has_several_users: AtomicBool,
    pub(super) is_closing: AtomicBool,
    reads: [Arc<Semaphore>; ReadClass::ALL.len()],
}

/// A permit for one long read. Dropping it lets the next read start.
#[derive(Debug)]
pub(crate) struct ReadPermit {
    _connection: OwnedSemaphorePermit,
    _global: Permit,
}

impl Budget {
    /// Opens the account of a new connection.
    pub(crate) fn open(&self, address: Option<SocketAddr>) -> Account {
        let state = Arc::new(AccountState {
            budget: self.clone(),
            held: AtomicI64::new(CONNECTION_BYTES),
            shared: AtomicI64::new(0),
            client: Client::new(address),
            meter: Mutex::default(),
            has_several_users: false.into(),
            is_closing: false.into(),
            reads: ReadClass::ALL.map(|class| Arc::new(Semaphore::new(class.reads_max()))),
        });
        self.0.accounts.lock().insert(state.id(), Arc::downgrade(&state));
        self.0.add(CONNECTION_BYTES);
        Account(state, None)
    }
}

impl AccountState {
    pub(super) fn id(&self) -> u64 {
        std::ptr::from_ref(self).addr() as u64
    }

    /// The memory that the connection keeps allocated, alone or with others.
    pub(super) fn weight(&self) -> i64 {
        self.held.load(Relaxed) + self.shared.load(Relaxed)
    }
}

impl Drop for AccountState {
    fn drop(&mut self) {
        self.budget.0.accounts.lock().remove(&self.id());
        self.budget.0.add(-*self.held.get_mut());
    }
}

impl Account {
    /// An account without a limit, for in-process calls.
    #[must_use]
    pub(crate) fn unlimited() -> Self {
        Budget::unlimited().open(None)
    }

    /// Adds the fixed charge for TLS.
    pub(crate) fn add_tls(&self) {
        self.0.held.fetch_add(TLS_BYTES, Relaxed);
        self.pool().add(TLS_BYTES);
    }

    pub(super) fn pool(&self) -> &Pool {
        &self.0.budget.0
    }

    /// Identifies the connection among those that are open.
    pub(crate) fn id(&self) -> u64 {
        self.0.id()
    }

    /// Checks that the connection may hold `own` bytes while all connections hold `all`.
    pub(super) fn check(&self, own: i64, all: i64) -> Result<(), Exhausted> {
        let limit = self.pool().level(Level::Limit);
        match own {
            _ if own + all <= limit => Ok(()),
            ..=LIGHT_BYTES if all <= self.pool().level(Level::Reserve) => Ok(()),
            _ if own > limit / 8 => Err(Exhausted::Connection),
            _ => Err(Exhausted::Others),
        }
    }

    fn take(&self, bytes: i64) -> Result<(), Exhausted> {
        // The counters briefly include a charge that fails. Reject a hopeless one first, so that it
        // cannot make concurrent charges of other connections fail.
        self.check(self.0.held.load(Relaxed) + bytes, self.pool().held() + bytes)?;
        let all = self.pool().add(bytes);
        let own = self.0.held.fetch_add(bytes, Relaxed) + bytes;
        self.check(own, all).inspect_err(|_| self.refund(bytes))
    }

    fn refund(&self, bytes: i64) {
        self.0.held.fetch_sub(bytes, Relaxed);
        self.pool().add(-bytes);
    }

    /// Whether the connection holds little more than these bytes.
    pub(crate) fn is_light_without(&self, bytes: usize) -> bool {
        self.0.held.load(Relaxed) - signed(bytes) <= LIGHT_BYTES
    }

    /// The largest charge that would succeed now, without the reserve.
    pub(crate) fn available(&self) -> usize {
        let pool = self.pool();
        let unused = pool.level(Level::Limit) - pool.held() - self.0.held.load(Relaxed);
        usize::try_from(unused.max(0) / 2).unwrap_or(usize::MAX)
    }

    /// A charge that is yet to grow.
    pub(crate) fn empty_charge(&self) -> Charge {
        Charge { account: self.clone(), bytes: 0 }
    }

    /// Charges `bytes` to the account until the [`Charge`] is dropped. Large work first calls
    /// [`Account::has_room`], or uses [`Account::reserve`] instead.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection would exceed its share.
    pub(crate) fn charge(&self, bytes: usize) -> Result<Charge, Exhausted> {
        let mut charge = self.empty_charge();
        charge.resize(bytes).map(|()| charge)
    }

    /// Waits for a permit to start a potentially long read. A response can be charged only once its
    /// size is known, so only a few such reads run concurrently. A call queues first within its
    /// connection and then in a fair queue, so a client that sends many delays mainly itself.
    pub(crate) async fn read_permit(&self, class: ReadClass) -> ReadPermit {
        let own = Arc::clone(&self.0.reads[class as usize]);
        let own = own.acquire_owned().await.expect("the semaphore is never closed");
        let global = match self.pool().reads[class as usize].acquire(self.client(), 1) {
            Acquisition::Admitted(permit) => permit,
            Acquisition::Queued(waiter) => waiter.await,
            Acquisition::Rejected => unreachable!("a fixed capacity does not limit the queue"),
        };
        ReadPermit { _connection: own, _global: global }
    }

    /// Waits for a permit, which bounds the number of threads, and runs `job` on a blocking
    /// thread. The permit goes to `job`, which may continue after its call is dropped.
    pub(crate) async fn on_thread<T: Send + 'static>(
        &self,
        class: ReadClass,
        job: impl FnOnce(ReadPermit) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let permit = self.read_permit(class).await;
        let (meter, address) = (self.1.clone(), self.address());
        let run = move || REMOTE.sync_scope(address, || job(permit));
        spawn_blocking(move || metered(meter.as_ref(), run)).await
    }
}

/// Memory that is charged to an [`Account`] until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pub(super) account: Account,
    pub(super) bytes: i64,
}

impl Charge {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes as usize
    }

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
        tie(bytes, self)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.refund(self.bytes);
    }
}

/// Keeps `guard` until the last reference to the returned bytes is dropped.
pub(crate) fn tie(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Tied<G>(Bytes, #[allow(dead_code, reason = "held until it is dropped")] G);
    impl<G> AsRef<[u8]> for Tied<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Tied(bytes, guard))
}
