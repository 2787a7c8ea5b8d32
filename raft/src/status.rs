//! A member's status, replication progress and counters, for monitoring.

use crate::number::{Index, NodeId, Position, Term};
use crate::output::Role;

/// The current state of a member. Cheap to query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub struct Status {
    /// This member's id.
    pub id: NodeId,
    /// This member's term.
    pub term: Term,
    /// This member's role in the term.
    pub role: Role,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
    /// The target of the leadership transfer in progress.
    pub transferring: Option<NodeId>,
    /// The log was corrupted. This member counts towards no quorum until it has recovered every
    /// entry that it may have acknowledged. See
    /// [`InitialState::recovering`](crate::InitialState::recovering).
    pub recovering: bool,
    /// The last change of voters is known to be *sealed*: a later configuration entry is committed,
    /// so every future leader knows that the change is committed. Removed voters are then no longer
    /// needed, and may be told of their removal. After a restart this may be false until the next
    /// configuration entry is applied.
    pub sealed: bool,
    /// The first entry in the log; one past `last` if the log is empty.
    pub first: Index,
    /// The end of the log, durable or not.
    pub last: Position,
    /// The last durable entry.
    pub persisted: Index,
    /// The last entry that is known to be committed.
    pub commit: Index,
    /// The last entry returned to the driver for applying.
    pub handed_out: Index,
    /// The last applied entry.
    pub applied: Index,
    /// The snapshot that is being installed, or is waiting for work on the old state and log to
    /// finish.
    pub installing: Option<Position>,
    /// Bytes of this leader's proposals that are not committed yet.
    pub uncommitted_bytes: usize,
    /// Bytes of the log's entries in memory.
    pub memory_bytes: usize,
    /// The number of reads waiting for their read index.
    pub reads_waiting: usize,
}

/// The leader's replication progress for another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The member's id.
    pub id: NodeId,
    /// The member's log is durable and matches the leader's up to this index.
    pub matched: Index,
    /// The next entry to send to the member.
    pub next: Index,
    /// The replication state.
    pub state: ProgressState,
    /// Whether the leader has heard from the member within the last election timeout.
    pub active: bool,
}

/// The replication state of a follower, which determines how the leader sends it entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ProgressState {
    /// One append per heartbeat, until the leader knows where the two logs match.
    #[default]
    Probe,
    /// Pipelined appends, sent without waiting for earlier responses.
    Replicate,
    /// No appends, because a snapshot is in flight.
    Snapshot,
}

/// Counters since a member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub struct Stats {
    /// Entries that this member has appended as a leader.
    pub proposed: u64,
    /// Proposals that this member has rejected or dropped.
    pub proposals_refused: u64,
    /// Entries returned to the driver for applying.
    pub handed_out: u64,
    /// Requests to the driver to make the term, the vote or entries durable.
    pub persists: u64,
    /// Requests to the driver to read entries that are no longer in memory.
    pub fetches: u64,
    /// Elections in which this member was a candidate.
    pub campaigns: u64,
    /// Elections that this member has won.
    pub elections_won: u64,
    /// Reads to which this member has given a read index, as a leader.
    pub reads: u64,
    /// Ignored messages: stale, from unknown members, or not applicable to the current role.
    pub messages_ignored: u64,
}
