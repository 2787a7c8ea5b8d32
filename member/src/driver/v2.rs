//! TTL expiry for the v2 API.
//!
//! v2 nodes expire by wall-clock time. The member that receives a request computes the expiry time,
//! and the leader proposes the deletion when its own clock reaches that time.

use std::time::Instant;

use revd_raft::Role;

use super::core::Core;
pub use crate::handle::moment;

impl Core {
    /// Returns whether this member is the leader and has v2 nodes with a TTL.
    fn expires_v2_nodes(&self) -> bool {
        self.role.role == Role::Leader && self.machine.v2().is_expiring()
    }

    /// Proposes the deletion of expired v2 nodes, if there are any.
    pub(super) fn expire_v2(&mut self) {
        if self.expires_v2_nodes()
            && let Some(command) = self.expiry.poll(self.machine.v2(), moment())
        {
            self.propose_internal(command);
        }
    }

    /// Returns when the next v2 node expires.
    pub(super) fn expiry_deadline(&self) -> Option<Instant> {
        let pause = self.expires_v2_nodes().then(|| self.expiry.pause(self.machine.v2(), moment()));
        pause.flatten().map(|pause| Instant::now() + pause)
    }
}
