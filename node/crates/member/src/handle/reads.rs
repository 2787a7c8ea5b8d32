//! The read methods of a handle: access to the member's applied state, linearizable reads and
//! watches.

use revd_mvcc::{Hub, View};
use revd_replica::{PublishedPermissions, v2};

use super::{Handle, Request};
use crate::error::CallError;
use crate::trace;

impl Handle {
    /// Waits until this member has applied every write that any member acknowledged before this
    /// call, using Raft's read index protocol. A read that follows is linearizable.
    ///
    /// # Errors
    /// [`CallError`] if the leader could not confirm its leadership in time.
    pub async fn barrier(&self) -> Result<(), CallError> {
        self.check_available()?;
        trace::stage("read_index", self.call(Request::Barrier)).await
    }

    /// Makes a subsequent read from [`Handle::view`] linearizable.
    ///
    /// This is [`Handle::barrier`] with a fast path: in a single-member cluster it returns
    /// immediately, without involving the core thread, which may be blocked on the disk.
    ///
    /// # Errors
    /// The same as [`Handle::barrier`].
    pub async fn ensure_linearizable(&self) -> Result<(), CallError> {
        if self.shared.fast_paths.is_single_member() {
            return Ok(());
        }
        // Boxed, to keep the future small on the fast path.
        Box::pin(self.barrier()).await
    }

    /// Returns the published key space. Reads from it are serializable, unless they follow
    /// [`Handle::ensure_linearizable`].
    pub fn view(&self) -> &View {
        &self.shared.view
    }

    /// Returns the quotas, the limits and the owners of leases.
    pub fn tenancy(&self) -> &revd_replica::tenancy::Tenancy {
        &self.shared.tenancy
    }

    /// Returns the published RBAC state (users, roles and permissions), for authorizing reads.
    pub fn permissions(&self) -> &PublishedPermissions {
        &self.shared.permissions
    }

    /// Returns the watch hub, which creates watch streams.
    pub fn hub(&self) -> &Hub {
        &self.shared.hub
    }

    /// Returns the published store of the v2 API.
    #[must_use]
    pub fn v2(&self) -> &v2::View {
        &self.shared.v2
    }
}
