//! The health of the member: whether it makes progress, and whether it serves calls.

use std::time::Duration;

use revd_replica::health::{Cause, Fault};

use super::Handle;
use crate::error::CallError;

impl Handle {
    /// Returns the lack of progress that this member has, and a majority of the voters has not.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        self.shared.health.fault()
    }

    /// Returns the member's own work that has stalled, even if all members have the same problem.
    #[must_use]
    pub fn stall(&self) -> Option<Cause> {
        self.shared.health.with(|monitor, now| monitor.stall(now))
    }

    /// Returns whether clients that can use other members should do so. Calls to this member are
    /// still accepted, but may wait until the request timeout.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        self.fault().is_some_and(|fault| fault.is_unavailable)
    }

    /// Returns whether the member rejects writes and linearizable reads with
    /// [`CallError::DiskFull`], because its disk alone has been full for a request timeout, and it
    /// can no longer apply entries.
    #[must_use]
    pub fn rejects_calls(&self) -> bool {
        self.shared.health.rejects_calls()
    }

    /// See [`Monitor::is_detached`](revd_replica::health::Monitor::is_detached).
    #[must_use]
    pub fn is_detached(&self) -> bool {
        self.shared.health.with(|monitor, now| monitor.is_detached(now))
    }

    /// Resolves once the member is available, or once it is not; see [`Handle::is_unavailable`].
    pub async fn wait_for_availability(&self, is_available: bool) {
        let is_expected =
            |fault: &Option<Fault>| fault.is_none_or(|it| !it.is_unavailable) == is_available;
        // The sender lives as long as this handle.
        let _ = self.shared.health.faults().wait_for(is_expected).await;
    }

    /// Returns the silence after which this member suspects a leader. It is the election timeout
    /// while fast failover is not in effect.
    #[must_use]
    pub fn failover_threshold(&self) -> Duration {
        Duration::from_nanos(self.shared.failover_threshold.get())
    }

    pub(crate) fn check_available(&self) -> Result<(), CallError> {
        if self.rejects_calls() { Err(self.no_leader()) } else { self.check_leader_seen() }
    }

    pub(super) fn no_leader(&self) -> CallError {
        match (self.failure(), self.fault()) {
            // A caller would wait for ever for the leader of a member that has stopped.
            (Some(_), _) => CallError::Stopped,
            (_, Some(Fault { cause: Cause::DiskFull, .. })) => CallError::DiskFull,
            _ => CallError::NoLeader,
        }
    }
}
