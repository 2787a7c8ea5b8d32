//! What applying entries returns to the driver.

use revd_raft::Position;

use crate::command::{Applied, CommandType, Rejected, RequestId};
use crate::consensus::committed::Reconfigured;
use crate::error::Fatal;
use crate::state::responses::BatchReads;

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
pub struct ApplyResult {
    /// The results of commands that have a request id, for the calls waiting on this member.
    pub responses: Vec<(RequestId, Result<Applied, Rejected>)>,
    /// The reads that fetch the ranges and previous values, which `responses` omit.
    pub reads: BatchReads,
    /// Lease changes, in log order.
    pub leases: Vec<LeaseChange>,
    pub(crate) commands: [[u64; 2]; CommandType::COUNT],
    /// The first entry of the latest leader's term, if the batch contains one.
    pub term_begun: Option<Position>,
    /// True if members, alarms or the cluster version may have changed.
    pub cluster_changed: bool,
    /// The disk-full error that has stalled the state machine, if any.
    pub stalled_by: Option<Fatal>,
    /// The result of a configuration change, if the last entry was one. Consensus waits for it.
    pub reconfigured: Option<Reconfigured>,
    /// Whether the last of `responses` belongs to that change. Internal changes have no waiting
    /// call.
    pub change_has_response: bool,
}

impl ApplyResult {
    /// The number of rejected and of successful commands, indexed by [`CommandType`].
    #[must_use]
    pub fn commands(&self) -> &[[u64; 2]] {
        &self.commands
    }

    /// Runs `reads`, and adds all of their records to `responses`, however large they are. A driver
    /// that serves clients passes the reads on to the waiting calls instead.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn complete(mut self) -> Result<Self, Fatal> {
        let mut responses = self.responses.iter_mut();
        for (request, reads) in self.reads.drain(..) {
            if let Some((_, Ok(applied))) = responses.find(|(id, _)| *id == request) {
                applied.response.complete(&reads)?;
            }
        }
        Ok(self)
    }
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
