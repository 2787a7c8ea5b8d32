//! A reservation in the client memory budget that grows and shrinks with a buffer or queue.

use super::{Account, Charge, Exhausted};

/// Sizes up to this are not charged: the fixed charge of the call or connection covers them, and
/// small calls then do not touch the counter that all threads share.
pub(crate) const UNCHARGED_BYTES: usize = 2 << 10;

/// Memory that is reserved in a connection's account until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Account,
    bytes: usize,
    charge: Option<Charge>,
}

impl Reservation {
    /// An empty reservation.
    pub(crate) fn new(account: &Account) -> Self {
        Self { account: account.clone(), bytes: 0, charge: None }
    }

    /// Reserves `bytes` in total.
    ///
    /// # Errors
    /// [`Exhausted`]: the reservation keeps its size. Shrinking never fails.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Exhausted> {
        match &mut self.charge {
            _ if bytes <= UNCHARGED_BYTES => self.charge = None,
            Some(charge) => charge.resize(bytes)?,
            None => self.charge = Some(self.account.charge(bytes)?),
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// As [`Reservation::resize`].
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Exhausted> {
        self.resize(self.bytes.saturating_add(bytes))
    }

    /// Reserves capacity for `more` bytes in a buffer, and charges for its whole capacity.
    ///
    /// # Errors
    /// [`Exhausted`]: the buffer has not grown.
    pub(crate) fn grow(&mut self, buffer: &mut Vec<u8>, more: usize) -> Result<(), Exhausted> {
        let needed = buffer.len().saturating_add(more);
        if needed > buffer.capacity() {
            let capacity = needed.max(buffer.capacity() + buffer.capacity() / 2);
            self.resize(capacity)?;
            buffer.reserve_exact(capacity - buffer.len());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Budget;

    #[test]
    fn a_buffer_is_charged_for_its_capacity_before_it_grows() {
        let budget = Budget::new(1 << 20);
        let mut reservation = Reservation::new(&budget.open(None));
        let (before, mut buffer) = (budget.held(), Vec::new());
        reservation.grow(&mut buffer, UNCHARGED_BYTES).unwrap();
        assert_eq!(budget.held(), before);
        buffer.resize(UNCHARGED_BYTES, 0);
        reservation.grow(&mut buffer, 1).unwrap();
        let capacity = buffer.capacity();
        assert_eq!(budget.held() - before, capacity as u64);
        assert_eq!(reservation.grow(&mut buffer, 1 << 20), Err(Exhausted::Connection));
        assert_eq!((buffer.capacity(), budget.held() - before), (capacity, capacity as u64));
        reservation.resize(0).unwrap();
        assert_eq!(budget.held(), before);
    }
}
