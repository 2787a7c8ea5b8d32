//! What applying entries returns to the driver.

use revd_raft::{Configuration, Position};

use crate::command::{Applied, CommandKind, Rejected, RequestId};
use crate::error::Fatal;

/// A change to a lease, for the [`crate::Lessor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was granted.
    Granted {
        /// The lease.
        id: i64,
        /// The TTL in seconds.
        ttl: i64,
    },
    /// A lease checkpoint recorded the remaining TTL.
    Checkpointed {
        /// The lease.
        id: i64,
        /// The remaining TTL in seconds; 0 means the full TTL.
        remaining: i64,
    },
    /// The lease was removed.
    Revoked {
        /// The lease.
        id: i64,
    },
    /// Lease expiry is suspended for a live migration.
    Stopped,
    /// Lease expiry resumes after cutover, with the full TTL.
    Resumed,
}

/// The result of applying a batch of entries.
#[derive(Debug, Default)]
pub struct Application {
    /// The results of commands that have a request id, for the calls waiting on this member.
    pub answers: Vec<(RequestId, Result<Applied, Rejected>)>,
    /// Lease changes, in log order.
    pub leases: Vec<LeaseChange>,
    /// For each [`CommandKind`], the number of rejected and of successful commands.
    pub commands: [[u64; 2]; CommandKind::COUNT],
    /// The first entry of the latest leader's term, if the batch contains one.
    pub term_begun: Option<Position>,
    /// True if members, alarms or the cluster version may have changed.
    pub facts_changed: bool,
    /// The disk-full error that has stalled the state machine, if any.
    pub stalled_by: Option<Fatal>,
    /// The result of a configuration change, if the last entry was one. Consensus waits for it.
    pub reconfigured: Option<Reconfigured>,
    /// Whether the last of `answers` belongs to that change. Internal changes have no waiting call.
    pub is_change_answered: bool,
}

/// The result of a configuration change, the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reconfigured {
    /// The new configuration.
    To(Configuration),
    /// The change was rejected, and the configuration stays the same.
    Rejected,
}

/// Counts of the operations applied since startup, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applications {
    /// Puts, including those within transactions.
    pub puts: u64,
    /// Delete ranges, including those within transactions.
    pub deletes: u64,
    /// Transactions.
    pub txns: u64,
    /// Bytes of the keys and values that were put.
    pub put_bytes: u64,
}
