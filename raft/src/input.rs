//! Inputs to the Raft state machine: ticks, messages, proposals and I/O completions.

use bytes::Bytes;

use crate::configuration::{ConfChange, Configuration};
use crate::entry::Entry;
use crate::message::RaftMessage;
use crate::number::{FetchNumber, Index, NodeId, PersistNumber, Position, ReadId};

/// Everything that can happen to a member. See [`Raft::handle`](crate::Raft::handle).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RaftInput {
    /// A tick of the driver's clock has passed.
    Tick,
    /// Campaign now, without waiting for the election timeout. Ignored unless this member is a
    /// follower.
    Campaign,
    /// A message for this member has arrived.
    Message(RaftMessage),
    /// The [`Persist`](crate::Persist) with this number is durable.
    Persisted(PersistNumber),
    /// The entries that a [`Fetch`](crate::Fetch) requested.
    Fetched(Fetched),
    /// The state machine has applied all entries up to this index.
    Applied(Index),
    /// The state machine has applied the configuration change at `index`, the last entry that was
    /// returned for applying. No separate [`RaftInput::Applied`] is needed for it.
    ConfigurationApplied {
        /// Index of the change.
        index: Index,
        /// The configuration after the change.
        configuration: Configuration,
    },
    /// The state machine has rejected the configuration change at `index`, the last entry that was
    /// returned for applying. Every member must make the same decision. No separate
    /// [`RaftInput::Applied`] is needed for it.
    ConfigurationRejected {
        /// Index of the change.
        index: Index,
    },
    /// The driver may now compact the log up to and including this index, which must be applied.
    /// The core does not fetch these entries again; a follower that needs them gets a snapshot.
    ///
    /// The index must not exceed [`Status::persisted`](crate::Status::persisted), even if the disk
    /// holds more: a persist may still truncate the log there and rewrite the same entries.
    Checkpointed(Index),
    /// Request a read index for a linearizable read. The result appears in
    /// [`RaftOutput::reads`](crate::RaftOutput::reads), or in
    /// [`RaftOutput::reads_failed`](crate::RaftOutput::reads_failed) if no leader confirms it
    /// within an election timeout. A single voter waits for its disk instead, without a timeout.
    Read(ReadId),
    /// Propose a normal entry. A leader appends it, as [`Raft::propose`](crate::Raft::propose)
    /// does; any other member forwards it to the leader. A forwarded proposal may be lost, and this
    /// crate never resends it. A transport might: see [`Rpc::Propose`](crate::Rpc::Propose).
    ///
    /// Only the leader of the term in which a proposal was made accepts it. So if it is not
    /// committed before the first entry of a later term, it is lost and can safely be retried.
    Propose(Bytes),
    /// Propose a configuration change. A leader appends it, as
    /// [`Raft::propose_conf_change`](crate::Raft::propose_conf_change) does; any other member
    /// forwards it to the leader.
    ProposeConfiguration {
        /// The change, for the leader to check.
        change: ConfChange,
        /// The payload for the log, not empty.
        data: Bytes,
    },
    /// Start a leadership transfer to this member. The leader aborts it after an election timeout.
    /// [`RaftOutput::role`](crate::RaftOutput::role) and
    /// [`Status::transferring`](crate::Status::transferring) show the outcome.
    Transfer(NodeId),
    /// The connection to this leader has closed, so its process has probably exited. The member
    /// stops withholding its vote on that leader's behalf, and campaigns at once.
    LeaderLost(NodeId),
    /// Messages to this member were lost.
    Unreachable(NodeId),
    /// The outcome of a [`SnapshotRequest`](crate::SnapshotRequest).
    SnapshotReport {
        /// The member that the snapshot was sent to.
        to: NodeId,
        /// Whether the snapshot arrived.
        outcome: SnapshotOutcome,
    },
    /// The snapshot of an [`Install`](crate::Install) is installed: the state machine is at this
    /// position, and the durable log is empty and continues after it.
    Installed(Position),
    /// The snapshot of an [`Install`](crate::Install) could not be used. State machine and log have
    /// not changed.
    InstallFailed(Position),
}

/// The response to a [`Fetch`](crate::Fetch).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The number of the fetch.
    pub number: FetchNumber,
    /// Consecutive entries, starting at the first one requested: all of them, or at least one and
    /// roughly up to the fetch's byte limit. Empty if the first entry has been compacted, which is
    /// possible only after [`RaftInput::Checkpointed`].
    pub entries: Vec<Entry>,
}

/// The outcome of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The receiver has the complete snapshot, taken at this position.
    Delivered(Position),
    /// The transfer is incomplete, and the driver has aborted it.
    Failed,
}
