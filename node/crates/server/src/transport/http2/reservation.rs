//! The memory that an HTTP/2 connection reserves in the client memory budget for its open calls and
//! buffered data.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

use crate::limits::{Account, Charge, Exhausted, tie};

/// The fixed charge for one call. It is enough for a watch stream with its first watchers.
pub(super) const CALL_BYTES: usize = 8 << 10;

/// How far priority calls may exceed the reservation of a connection that has used up its share.
/// That is enough for 15 calls, and half of the excess at which the connection is closed.
const PRIORITY_BYTES: usize = super::SEND_BUFFER_BYTES_MAX / 2;

/// The size of the connection's unsent buffers that the budget counts as shared.
#[derive(Debug, Default)]
pub(super) struct SharedOutput(Arc<AtomicUsize>);

impl SharedOutput {
    /// Counts `buffer` until it is sent.
    ///
    /// # Errors
    /// As [`Account::share`].
    pub(super) fn add(&self, buffer: Bytes, account: &Account) -> Result<Bytes, Exhausted> {
        struct Included(Arc<AtomicUsize>, usize);
        impl Drop for Included {
            fn drop(&mut self) {
                self.0.fetch_sub(self.1, Relaxed);
            }
        }
        let (len, buffer) = (buffer.len(), account.share(buffer)?);
        self.0.fetch_add(len, Relaxed);
        Ok(tie(buffer, Included(Arc::clone(&self.0), len)))
    }

    /// How many of the bytes that the connection retains are its own.
    pub(super) fn rest_of(&self, retained: usize) -> usize {
        retained.saturating_sub(self.0.load(Relaxed))
    }
}

/// A charge with headroom, so that most calls need not update the shared account.
#[derive(Debug)]
pub(super) struct MemoryReservation {
    charge: Charge,
    covered: usize,
}

impl MemoryReservation {
    pub(super) const fn new(charge: Charge) -> Self {
        Self { charge, covered: 0 }
    }

    /// Ensures that at least `bytes` are reserved, with 12.5% headroom if the budget allows it.
    ///
    /// # Errors
    /// [`Exhausted`] if the connection would exceed its share.
    pub(super) fn cover(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if bytes <= self.covered {
            return Ok(());
        }
        let with_headroom = bytes + bytes / 8;
        let fits = self.charge.resize(with_headroom).is_ok();
        if !fits {
            self.charge.resize(bytes)?;
        }
        self.covered = if fits { with_headroom } else { bytes };
        Ok(())
    }

    /// As [`MemoryReservation::cover`], but a priority call may use [`PRIORITY_BYTES`] more.
    pub(super) fn cover_call(&mut self, bytes: usize, has_priority: bool) -> Result<(), Exhausted> {
        match self.cover(bytes) {
            Err(_) if has_priority => self.cover(bytes.saturating_sub(PRIORITY_BYTES)),
            covered => covered,
        }
    }

    /// The amount by which `bytes` exceeds the reservation.
    pub(super) const fn shortfall(&self, bytes: usize) -> usize {
        bytes.saturating_sub(self.covered)
    }

    /// Shrinks the reservation to `bytes`, if that is less than half of it.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.covered / 2 {
            self.charge.resize(bytes).expect("reducing a memory reservation never fails");
            self.covered = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Budget;

    #[test]
    fn a_reservation_grows_with_headroom_and_shrinks_lazily() {
        let budget = Budget::new(1 << 20);
        let mut reservation = MemoryReservation::new(budget.open(None).empty_charge());
        let before = budget.held();
        reservation.cover(800).unwrap();
        reservation.cover(850).unwrap();
        assert_eq!(budget.held() - before, 900);
        reservation.shrink_to(700);
        assert_eq!(budget.held() - before, 900);
        assert_eq!(reservation.cover(1 << 20), Err(Exhausted::Connection));
        assert_eq!((reservation.shortfall(800), reservation.shortfall(1000)), (0, 100));
        reservation.shrink_to(0);
        assert_eq!(budget.held(), before);
    }
}
