//! The health of the member: whether it makes progress, and whether it serves calls.

use revd_replica::health::{Cause, Fault};

use super::Handle;
use crate::error::CallError;

impl Handle {
    /// Returns the lack of progress that this member has, and a majority of the voters has not.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        *self.shared.health.faults().borrow()
    }

    /// Returns the member's own work that has stalled, even if all members have the same problem.
    #[must_use]
    pub fn stall(&self) -> Option<Cause> {
        self.shared.health.with(|monitor, now| monitor.stall(now))
    }

    /// Returns whether the member rejects writes, linearizable reads and renewals with
    /// [`CallError::NoLeader`], because it cannot serve them and other members can.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        self.shared.health.is_unavailable()
    }

    /// Resolves once the member is available, or once it is not; see [`Handle::is_unavailable`].
    pub async fn wait_for_availability(&self, is_available: bool) {
        let is_expected =
            |fault: &Option<Fault>| fault.is_none_or(|it| !it.is_unavailable) == is_available;
        // The sender lives as long as this handle.
        let _ = self.shared.health.faults().wait_for(is_expected).await;
    }

    pub(crate) fn check_available(&self) -> Result<(), CallError> {
        let seen =
            if self.is_unavailable() { Err(CallError::NoLeader) } else { self.check_leader_seen() };
        // A caller would wait for ever for the leader of a member that has stopped.
        seen.map_err(|error| self.failure().map_or(error, |_| CallError::Stopped))
    }
}
