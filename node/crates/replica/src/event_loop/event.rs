//! What the event loop tells its host, and what it has the host do. It expects nothing in return.

use std::sync::Arc;
use std::time::Duration;

use revd_mvcc::internal::DamageReport;
use revd_raft::{Index, NodeId, Position, RaftError, RaftMessage, ReadId, RoleChange};

use super::OwnUrlsVerdict;
use crate::corruption_check::Difference;
use crate::health::Transfer;
use crate::space::policy::Shortage;
use crate::{ApplyResult, Committed, Consensus, Fatal, Machine, Now, RequestId};

/// The member at the time of an [`Event`].
#[derive(Clone, Copy)]
pub struct State<'a> {
    pub consensus: &'a Consensus,
    pub machine: &'a Machine,
    pub role: RoleChange,
    /// The start of the iteration.
    pub now: Now,
}

/// A change outside the event loop that has no result.
#[derive(Debug)]
pub enum Effect {
    /// Connect to the current members. Once a removal `is_sealed`, disconnect the removed ones.
    ConnectPeers { is_sealed: bool },
    /// A peer has completed a handshake. Connect to it, even if it is not yet a member here.
    MeetPeer { id: NodeId, urls: Vec<String> },
    /// Close the streams of peers that are now rejected, and store what is known of the others.
    ReviewPeers,
    /// Store that a restart may apply the entries up to this one without a leader.
    StoreCommit(Position),
    /// Store whether the tree is damaged, so that a restart verifies it at once.
    StoreDamage(bool),
    /// Run the next WAL write on another thread, because this one is about to be busy.
    OverlapWrite,
    /// Adapt the rate of outgoing snapshots to this commit latency.
    ThrottleSnapshots(Duration),
    /// Return freed memory to the system.
    ReleaseMemory,
}

/// Something to publish, log or count. A host that ignores it changes no file and no connection.
#[derive(Debug)]
pub enum Event<'a> {
    // State to publish. Callers get their responses only afterwards.
    /// The leader, the term or the applied index has changed.
    Status,
    /// The members, the alarms or the cluster version may have changed. Removed members are needed
    /// until their removal is sealed.
    Members {
        is_sealed: bool,
    },
    Sizes {
        size: u64,
        in_use: u64,
    },

    // Iterations.
    Ticked,
    IterationEnded {
        delayed_proposals: u64,
        failover_threshold: u64,
        has_deferred: bool,
    },
    InputRejected(&'a RaftError),
    Received(&'a RaftMessage),

    // Calls.
    /// The leader has appended this proposal to its log.
    Appended(RequestId),
    /// A leader change has lost this many proposals, which are retried.
    ProposalsLost(usize),
    Written {
        bytes: usize,
        took: Duration,
    },
    Applying(&'a [Committed]),
    Applied {
        result: &'a ApplyResult,
        entries: u64,
        start: Now,
        took: Duration,
    },
    Renewed(usize),
    ReadIndexFailed,
    ReadIndexOverdue(ReadId),

    // Leadership.
    RoleChanged {
        before: RoleChange,
    },
    ElectionAdvanced(Duration),
    HeartbeatLate {
        expected: Duration,
        exceeded: Duration,
    },
    LeaderSuspected {
        silence: Duration,
    },
    NeedlessElection {
        former: NodeId,
        silence: Duration,
        threshold: Duration,
    },
    Resigned(Transfer),
    DegradedTransferee(NodeId),
    Transferred(NodeId),

    // Membership.
    Promoting(NodeId),
    Removed,
    OwnUrls(OwnUrlsVerdict),

    // Snapshots.
    SnapshotSent {
        took: Duration,
    },
    SnapshotIgnored(Position),
    Installing(Position),
    Installed(Position),

    // Space.
    WritesStalled(Shortage, &'a Fatal),
    WritesResumed,
    RaisingAlarm(Shortage),
    ClearingAlarm,
    ClearingAlarmOf(NodeId),
    SlowReadsCancelled {
        ranges: usize,
        snapshots: usize,
        bytes: u64,
    },
    JournalDiscarded {
        limit: &'static str,
    },

    // Damage.
    /// Reads have found this many more damaged parts of the tree.
    ReadFaults {
        repaired: u64,
        unreadable: u64,
    },
    /// The damage that calls may need has changed.
    Damage(Option<&'a Arc<DamageReport>>),
    /// The entries are dropped, and a follower that needs them gets a snapshot.
    OldEntriesDamaged(&'a Fatal),

    /// A majority agrees on another state hash than this member's, so it stops.
    Diverged(&'a Difference),
    /// No majority agrees on the hash after this entry, so the leader raises the CORRUPT alarm.
    NoAgreement {
        index: u64,
        hashes: &'a [(u64, u64)],
    },

    // Maintenance.
    LogReleased(Index),
    Checkpointed {
        bytes: u64,
        swept_bytes: u64,
    },
    Swept {
        removed: u64,
        bytes_read: u64,
        core_time: Duration,
    },
    Compacted {
        took: Duration,
    },
    Scrubbed {
        bytes: u64,
        is_complete: bool,
    },
    AutoCompactionStarted {
        revision: i64,
    },
    AutoCompactionRejected {
        revision: i64,
        error: &'a RaftError,
    },
    AutoCompactionEnded {
        is_compacted: bool,
        took: Duration,
    },
}
