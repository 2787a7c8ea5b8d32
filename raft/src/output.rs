//! Outputs of the Raft state machine: the work that the application (the *driver*) must perform.

use crate::configuration::Configuration;
use crate::entry::Entry;
use crate::message::RaftMessage;
use crate::number::{FetchNumber, Index, NodeId, PersistNumber, Position, ReadId, Term};

/// All work produced since the last [`Raft::take_output`](crate::Raft::take_output), comparable to
/// etcd's `Ready`. The driver may process the parts concurrently and in any order, unless a field
/// says otherwise.
#[must_use = "this work is returned only once, and is lost if the output is dropped"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub struct RaftOutput {
    /// Data to make durable. At most one persist is outstanding: the next one comes after
    /// [`RaftInput::Persisted`](crate::RaftInput::Persisted) has completed this one.
    pub persist: Option<Persist>,
    /// Messages to send at once. The core has already held back each one until the state that it
    /// depends on was durable. Messages to the same member should stay in order, but reordering is
    /// safe.
    pub messages: Vec<RaftMessage>,
    /// Entries to apply, in order, without waiting for `persist`. After a
    /// [`Configuration`](crate::EntryKind::Configuration) entry, no further entry is returned until
    /// the driver has reported it as applied or rejected.
    pub committed: Vec<Entry>,
    /// Reads that may be served once their index is applied.
    pub reads: Vec<ReadReady>,
    /// Reads that no leader confirmed; the driver may retry them.
    pub reads_failed: Vec<ReadId>,
    /// Entries to read from the durable log. At most one fetch is outstanding for this member
    /// itself, and one for each member to which it sends old entries.
    pub fetches: Vec<Fetch>,
    /// Members to which the driver has to send a snapshot.
    pub snapshots: Vec<SnapshotRequest>,
    /// A received snapshot, to replace the state machine and the log.
    pub install: Option<Install>,
    /// Term, role and leader, when one of them has changed.
    pub role: Option<RoleChange>,
}

/// Data to make durable, in the order of the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct Persist {
    /// The number for [`RaftInput::Persisted`](crate::RaftInput::Persisted).
    pub number: PersistNumber,
    /// First, if present: term and vote. Make them durable before you write the rest.
    pub hard_state: Option<HardState>,
    /// Second, if present: remove the log's entries from this index on.
    pub truncate_from: Option<Index>,
    /// Third: append these entries at the end of the log.
    pub entries: Vec<Entry>,
}

/// The state that a member must persist in addition to its log. It excludes the commit index: a
/// restarted member starts from the applied index and relearns the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct HardState {
    /// The latest term that this member has seen.
    pub term: Term,
    /// The candidate that this member has voted for in that term.
    pub vote: Option<NodeId>,
}

/// A read that may be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct ReadReady {
    /// The driver's id for the read.
    pub id: ReadId,
    /// The state machine must have applied this index before the read is served.
    pub index: Index,
}

/// A request to read entries from the durable log. The driver responds with
/// [`RaftInput::Fetched`](crate::RaftInput::Fetched).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct Fetch {
    /// The number to put in the response.
    pub number: FetchNumber,
    /// The first entry.
    pub first: Index,
    /// The last entry, unless `max_bytes` is reached first.
    pub last: Index,
    /// The maximum size of the response; a single entry may exceed it.
    pub max_bytes: usize,
}

/// A request to send a snapshot to a member, because the entries that it needs have been compacted.
/// The driver sends the state at the currently applied position, which is at or after `after`. With
/// the last chunk it sends [`Rpc::Snapshot`](crate::Rpc::Snapshot) in a message with this `term`.
/// Meanwhile it retains the log after that position. It reports the outcome as
/// [`RaftInput::SnapshotReport`](crate::RaftInput::SnapshotReport).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct SnapshotRequest {
    /// The member that needs the snapshot.
    pub to: NodeId,
    /// The term for the message [`Rpc::Snapshot`](crate::Rpc::Snapshot).
    pub term: Term,
    /// The lowest index at which a snapshot is useful.
    pub after: Index,
}

/// A received snapshot, to replace the state machine and the log. The driver responds with
/// [`RaftInput::Installed`](crate::RaftInput::Installed) or
/// [`RaftInput::InstallFailed`](crate::RaftInput::InstallFailed). Until then the core returns no
/// entries to apply, and persists at most a hard state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct Install {
    /// The member that sent the snapshot.
    pub from: NodeId,
    /// The last entry whose effects the snapshot contains.
    pub position: Position,
    /// The configuration at that position.
    pub configuration: Configuration,
}

/// The role of a member in its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Appends the entries of a leader, or waits for a leader. Learners are followers.
    #[default]
    Follower,
    /// Runs a pre-vote to find out whether it could win an election.
    PreCandidate,
    /// Requests votes from the other voters.
    Candidate,
    /// Appends proposals to its log and replicates the log to the others.
    Leader,
}

/// Term, role and leader of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct RoleChange {
    /// This member's term.
    pub term: Term,
    /// This member's role in the term.
    pub role: Role,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
}

impl RaftOutput {
    /// Whether the output contains no work.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.persist.is_none()
            && self.messages.is_empty()
            && self.committed.is_empty()
            && self.reads.is_empty()
            && self.reads_failed.is_empty()
            && self.fetches.is_empty()
            && self.snapshots.is_empty()
            && self.install.is_none()
            && self.role.is_none()
    }
}
