//! Limits the work and memory that one response may take, and charges that memory to the
//! connection's share of the client memory budget.

use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering::Relaxed;

use revd_mvcc::{DeferredReads, RangeResponse, ReadCost, ReadError, RemainingRecords};

use super::blocking::Attempt;
use crate::limits::{Account, Charge, Exhausted, ReadClass};

/// The largest message that gRPC can carry.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// The maximum number of keys that a read visits on the connection's task. This keeps the delay for
/// other calls on that thread to about 1 ms or less.
const INLINE_VISITS_MAX: usize = 512;

/// The maximum size of the records that a read measures on the connection's task.
const INLINE_BYTES_MAX: usize = 2 << 20;

/// Memory up to this size is not charged. It is freed, or charged as connection output, before the
/// thread serves another call.
const UNCHARGED_BYTES_MAX: usize = 8 << 10;

/// Why a [`ReadLimit`] has stopped a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitError {
    #[error("the read is too large to run on the connection's task")]
    NotInline,
    #[error("the call was canceled")]
    Canceled,
    #[error("the response is larger than {RESPONSE_BYTES_MAX} bytes, the limit of a gRPC message")]
    TooLarge,
    #[error(
        "the connection has too little memory left to build the response \
         (--experimental-max-client-bytes)"
    )]
    Memory,
}

/// The limits for the reads of one response.
pub(super) struct ReadLimit<'a> {
    account: &'a Account,
    /// `None` for a read on the connection's task.
    attempt: Option<&'a Attempt>,
    visits: Cell<usize>,
    response_bytes: Cell<usize>,
    /// The memory that stays allocated until the response is sent.
    kept_bytes: Cell<usize>,
    charge: RefCell<Option<Charge>>,
    stopped: Cell<Option<LimitError>>,
}

impl<'a> ReadLimit<'a> {
    /// Pass `attempt` for a read on a blocking thread. With `None`, the inline limits apply.
    pub(super) fn new(account: &'a Account, attempt: Option<&'a Attempt>) -> Self {
        Self {
            account,
            attempt,
            visits: Cell::new(0),
            response_bytes: Cell::new(0),
            kept_bytes: Cell::new(0),
            charge: RefCell::new(None),
            stopped: Cell::new(None),
        }
    }

    /// Measures the read of an operation within these limits.
    pub(super) fn measure(
        &self,
        reads: &DeferredReads,
        operation: usize,
    ) -> Result<Option<(RangeResponse, RemainingRecords)>, ReadError> {
        match self.attempt.is_some_and(Attempt::may_wait) {
            true => reads.measure(operation, &|cost| self.allows(cost)),
            false => reads.measure_cached(operation, &|cost| self.allows(cost)),
        }
    }

    /// Whether a read may take its next step. If not, [`ReadLimit::stopped`] returns the reason.
    fn allows(&self, cost: ReadCost) -> bool {
        let result = self.check(cost);
        self.stopped.set(self.stopped.get().or(result.err()));
        result.is_ok()
    }

    fn check(&self, cost: ReadCost) -> Result<(), LimitError> {
        match cost {
            ReadCost::SortMemory(bytes) => self.reserve(bytes)?,
            ReadCost::Record(bytes) => self.response_bytes.update(|sum| sum + bytes),
            _ => self.visits.update(|visits| visits + 1),
        }
        let (visits, bytes) = (self.visits.get(), self.response_bytes.get());
        let is_short = self.attempt.is_none_or(|attempt| attempt.class == ReadClass::ShortCold);
        match self.attempt {
            _ if is_short && (visits > INLINE_VISITS_MAX || bytes > INLINE_BYTES_MAX) => {
                Err(LimitError::NotInline)
            }
            Some(attempt) if attempt.canceled.load(Relaxed) => Err(LimitError::Canceled),
            _ if bytes > RESPONSE_BYTES_MAX => Err(LimitError::TooLarge),
            _ => Ok(()),
        }
    }

    /// Why a read was stopped, if it was.
    pub(super) fn stopped(&self) -> Option<LimitError> {
        self.stopped.get()
    }

    /// Checks the length of the whole response.
    pub(super) const fn check_length(bytes: usize) -> Result<(), LimitError> {
        if bytes > RESPONSE_BYTES_MAX { Err(LimitError::TooLarge) } else { Ok(()) }
    }

    /// Charges memory that stays allocated, and releases what was reserved temporarily.
    pub(super) fn keep(&self, bytes: usize) -> Result<(), LimitError> {
        self.kept_bytes.update(|sum| sum + bytes);
        self.reserve(0)
    }

    /// Charges temporary memory, until the next call to this function or to [`ReadLimit::keep`].
    pub(super) fn reserve(&self, temporary_bytes: usize) -> Result<(), LimitError> {
        let bytes = self.kept_bytes.get() + temporary_bytes;
        let charged = match &mut *self.charge.borrow_mut() {
            Some(charge) => charge.resize(bytes),
            None if bytes <= UNCHARGED_BYTES_MAX => Ok(()),
            none => self.account.charge(bytes).map(|charge| *none = Some(charge)),
        };
        charged.map_err(|Exhausted| LimitError::Memory)
    }

    /// Returns the charge for the memory that stays allocated.
    pub(super) fn into_charge(self) -> Option<Charge> {
        self.charge.into_inner()
    }
}
