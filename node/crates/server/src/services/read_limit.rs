//! Limits the size and the memory that one response may take, and charges that memory to the
//! connection's share of the client memory budget.

use std::cell::{Cell, RefCell};

use revd_mvcc::store::{DeferredReads, RangeResponse, ReadCost, ReadError, RemainingRecords};

use super::blocking::Attempt;
use crate::limits::{Account, Charge};

/// The largest message that gRPC can carry.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// Memory up to this size is not charged. It is freed, or charged as connection output, before the
/// thread serves another call.
const UNCHARGED_BYTES_MAX: usize = 8 << 10;

/// Why a [`ReadLimit`] has stopped a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitError {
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
    attempt: &'a Attempt,
    response_bytes: Cell<usize>,
    /// The memory that stays allocated until the response is sent.
    kept_bytes: Cell<usize>,
    charge: RefCell<Option<Charge>>,
    stopped: Cell<Option<LimitError>>,
}

impl<'a> ReadLimit<'a> {
    pub(super) fn new(account: &'a Account, attempt: &'a Attempt) -> Self {
        Self {
            account,
            attempt,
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
        let (may_wait, limit) = (self.attempt.may_wait(), self.attempt.limit());
        reads.measure_limited(operation, may_wait, limit, &|cost| self.allows(cost))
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
            _ => {}
        }
        if self.attempt.is_canceled() {
            return Err(LimitError::Canceled);
        }
        Self::check_length(self.response_bytes.get())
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
        charged.map_err(|_| LimitError::Memory)
    }

    /// Returns the charge for the memory that stays allocated.
    pub(super) fn into_charge(self) -> Option<Charge> {
        self.charge.into_inner()
    }
}
