//! Limits what measuring a response may cost, and charges its memory to the caller's account.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use revd_mvcc::ReadCost;

use crate::limits::{Account, Charge, Exhausted};

/// The largest message that gRPC can carry.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// A read on the task of a connection visits at most this many keys, so that the other calls on the
/// thread wait for less than a millisecond or so.
const INLINE_VISITS_MAX: usize = 512;

/// The same for the bytes of its records.
const INLINE_BYTES_MAX: usize = 2 << 20;

/// Less memory than this is not charged. It is freed, or charged as output of the connection,
/// before the thread serves another call.
const UNCHARGED_BYTES_MAX: usize = 8 << 10;

/// Why a [`ReadLimit`] has stopped a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Stopped {
    #[error("the read is too long for the task of a connection")]
    NotInline,
    #[error("the call was canceled")]
    Canceled,
    #[error("it is larger than {RESPONSE_BYTES_MAX} bytes, the limit of a gRPC message")]
    TooLarge,
    #[error(
        "the connection has too little memory left to build it (--experimental-max-client-bytes)"
    )]
    Memory,
}

/// The limits for the reads of one response.
pub(super) struct ReadLimit<'a> {
    account: &'a Account,
    /// Set when the caller has gone. `None` on the task of the call itself.
    canceled: Option<&'a AtomicBool>,
    visits: Cell<usize>,
    response_bytes: Cell<usize>,
    /// The memory that stays allocated until the response is sent.
    kept_bytes: Cell<usize>,
    charge: RefCell<Option<Charge>>,
    stopped: Cell<Option<Stopped>>,
}

impl<'a> ReadLimit<'a> {
    /// For a read on a thread for blocking work if there is `canceled`, otherwise inline.
    pub(super) fn new(account: &'a Account, canceled: Option<&'a AtomicBool>) -> Self {
        Self {
            account,
            canceled,
            visits: Cell::new(0),
            response_bytes: Cell::new(0),
            kept_bytes: Cell::new(0),
            charge: RefCell::new(None),
            stopped: Cell::new(None),
        }
    }

    /// Whether a read may take its next step. If not, [`ReadLimit::stopped`] tells why.
    pub(super) fn allows(&self, cost: ReadCost) -> bool {
        let result = self.check(cost);
        self.stopped.set(self.stopped.get().or(result.err()));
        result.is_ok()
    }

    fn check(&self, cost: ReadCost) -> Result<(), Stopped> {
        match cost {
            ReadCost::SortMemory(bytes) => self.reserve(bytes)?,
            ReadCost::Record(bytes) => self.response_bytes.update(|sum| sum + bytes),
            _ => self.visits.update(|visits| visits + 1),
        }
        let (visits, bytes) = (self.visits.get(), self.response_bytes.get());
        match self.canceled {
            None if visits > INLINE_VISITS_MAX || bytes > INLINE_BYTES_MAX => {
                Err(Stopped::NotInline)
            }
            Some(canceled) if canceled.load(Relaxed) => Err(Stopped::Canceled),
            _ if bytes > RESPONSE_BYTES_MAX => Err(Stopped::TooLarge),
            _ => Ok(()),
        }
    }

    /// Why a read was stopped, if it was.
    pub(super) fn stopped(&self) -> Option<Stopped> {
        self.stopped.get()
    }

    /// Checks the length of the whole response.
    pub(super) const fn check_length(bytes: usize) -> Result<(), Stopped> {
        if bytes > RESPONSE_BYTES_MAX { Err(Stopped::TooLarge) } else { Ok(()) }
    }

    /// Charges memory that stays allocated, and releases what was reserved temporarily.
    pub(super) fn keep(&self, bytes: usize) -> Result<(), Stopped> {
        self.kept_bytes.update(|sum| sum + bytes);
        self.reserve(0)
    }

    /// Charges memory until the next call of this function or of [`ReadLimit::keep`].
    pub(super) fn reserve(&self, temporary_bytes: usize) -> Result<(), Stopped> {
        let bytes = self.kept_bytes.get() + temporary_bytes;
        let charged = match &mut *self.charge.borrow_mut() {
            Some(charge) => charge.resize(bytes),
            None if bytes <= UNCHARGED_BYTES_MAX => Ok(()),
            none => self.account.charge(bytes).map(|charge| *none = Some(charge)),
        };
        charged.map_err(|Exhausted| Stopped::Memory)
    }

    /// The charge for what was kept.
    pub(super) fn into_charge(self) -> Option<Charge> {
        self.charge.into_inner()
    }
}
