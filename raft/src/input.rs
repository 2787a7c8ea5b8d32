//! The inputs of the core.

use bytes::Bytes;

use crate::configuration::{Change, Configuration};
use crate::entry::Entry;
use crate::message::Message;
use crate::number::{FetchNumber, Index, NodeId, PersistNumber, Position, ReadId};

/// Everything that can happen to a member. See [`Raft::step`](crate::Raft::step).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A tick of the driver's clock has passed.
    Tick,
    /// Campaign now, without waiting for the election clock. Only a follower does.
    Campaign,
    /// A message for this member has arrived.
    Message(Message),
    /// Everything in the [`Persist`](crate::Persist) of this number is durable.
    Persisted(PersistNumber),
    /// The entries that a [`Fetch`](crate::Fetch) asked for.
    Fetched(Fetched),
    /// The state machine has applied all entries up to this index.
    Applied(Index),
    /// The state machine has applied the change of configuration at `index`, the last entry that
    /// was handed out. No separate [`Input::Applied`] is needed for it.
    ConfigurationApplied {
        /// Index of the change.
        index: Index,
        /// The configuration after the change.
        configuration: Configuration,
    },
    /// The state machine has rejected the change of configuration at `index`, the last entry that
    /// was handed out, as it does on every member. No separate [`Input::Applied`] is needed for it.
    ConfigurationRejected {
        /// Index of the change.
        index: Index,
    },
    /// Entries up to this index, all of them applied, may leave the log from now on. The core does
    /// not fetch them again; a member that needs them gets a snapshot.
    ///
    /// The index must not be above [`Status::persisted`](crate::Status::persisted), whatever the
    /// disk holds: a persist may still cut the log there and write the same entries again.
    Checkpointed(Index),
    /// A read asks for its read index. The answer comes in [`Output::reads`](crate::Output::reads),
    /// or in [`Output::reads_failed`](crate::Output::reads_failed) if no leader has answered within
    /// an election timeout. A single voter waits for its disk instead, however long that takes.
    Read(ReadId),
    /// Propose a normal entry. A leader appends it, as [`Raft::propose`](crate::Raft::propose)
    /// does; any other member forwards it to the leader. A forwarded proposal may get lost, and
    /// this crate never repeats it. A transport might: see
    /// [`Body::Propose`](crate::Body::Propose).
    ///
    /// Only the leader of the term in which it was made takes a proposal. So it is lost if it is
    /// not among the committed entries before the first one of a later term. Then it may be made
    /// again.
    Propose(Bytes),
    /// Propose a change of configuration. A leader appends it, as
    /// [`Raft::propose_configuration`](crate::Raft::propose_configuration) does; any other member
    /// forwards it to the leader.
    ProposeConfiguration {
        /// The change, for the leader to check.
        change: Change,
        /// The payload for the log, not empty.
        data: Bytes,
    },
    /// Hand leadership over to this member. The leader gives up the attempt after an election
    /// timeout. [`Output::role`](crate::Output::role) and
    /// [`Status::transferring`](crate::Status::transferring) show the outcome.
    Transfer(NodeId),
    /// The process of this leader has ended: its connection is closed. The member no longer refuses
    /// its vote for the sake of that leader, and campaigns at once.
    LeaderLost(NodeId),
    /// Messages to this member were lost.
    Unreachable(NodeId),
    /// The outcome of sending a snapshot, which a [`SnapshotRequest`](crate::SnapshotRequest) asked
    /// for.
    SnapshotReport {
        /// The member that the snapshot was sent to.
        to: NodeId,
        /// Whether the snapshot arrived.
        outcome: SnapshotOutcome,
    },
    /// The snapshot of an [`Install`](crate::Install) is in place: the state machine is at this
    /// position, and the durable log is empty and continues after it.
    Installed(Position),
    /// The snapshot of an [`Install`](crate::Install) could not be used. State machine and log have
    /// not changed.
    InstallFailed(Position),
}

/// The answer to a [`Fetch`](crate::Fetch).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The number of the fetch.
    pub number: FetchNumber,
    /// Consecutive entries, from the first one that was asked for: all of them, or at least one and
    /// about as many bytes as the fetch allows. Empty if the first entry has left the log, which is
    /// possible only after [`Input::Checkpointed`].
    pub entries: Vec<Entry>,
}

/// The outcome of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The receiver has the whole snapshot, which is of this position.
    Delivered(Position),
    /// The receiver does not have all of it, and the driver has given up.
    Failed,
}
