//! Charges the queued events of a watch stream to the memory account of its connection.

use revd_mvcc::store::QueueBudget;

use super::{Account, Reservation};

/// Queues are charged in whole steps, so most events do not touch the account. The fixed charge of
/// the call covers the remainder.
const STEP_BYTES: usize = 8 << 10;

/// The budget of one watch stream's queue.
#[derive(Debug)]
pub(crate) struct WatchQueueBudget {
    account: Account,
    reservation: Reservation,
    charged: usize,
}

impl WatchQueueBudget {
    pub(crate) fn new(account: &Account) -> Self {
        Self { account: account.clone(), reservation: Reservation::new(account), charged: 0 }
    }
}

impl QueueBudget for WatchQueueBudget {
    fn resize(&mut self, bytes: usize) -> bool {
        let bytes = bytes - bytes % STEP_BYTES;
        if bytes == self.charged {
            return true;
        }
        // A watcher can fall back to reading history, whereas other calls would fail. So queues
        // leave half of the connection's memory to those calls.
        let is_short = || self.account.held() + (bytes - self.charged) > self.account.available();
        if (bytes > self.charged && is_short()) || self.reservation.resize(bytes).is_err() {
            return false;
        }
        self.charged = bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Budget;

    #[test]
    fn queues_leave_memory_for_other_calls() {
        const MIB: usize = 1 << 20;
        let budget = Budget::new(64 << 20);
        let account = budget.open().unwrap();
        let before = budget.held();
        let mut queues: Vec<_> = (0..64).map(|_| WatchQueueBudget::new(&account)).collect();
        let filled = queues.iter_mut().map(|queue| queue.resize(MIB)).filter(|fits| *fits).count();
        assert_eq!(filled, 16);
        assert!(account.charge(15 * MIB).is_ok());
        assert!(queues.iter_mut().all(|queue| queue.resize(STEP_BYTES - 1)));
        assert_eq!(budget.held(), before);
    }
}
