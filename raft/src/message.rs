//! The Raft messages that members exchange.
//!
//! The application sends them, using [`RaftMessage::encode`] or its own encoding. The network may
//! drop, duplicate, delay and reorder messages, but must not modify them. All messages are
//! idempotent except [`Rpc::Propose`], whose entries are appended again if it is duplicated.

use bytes::Bytes;

use crate::configuration::{ConfChange, Configuration};
use crate::entry::Entry;
use crate::number::{Index, NodeId, Position, ReadId, Term};
use crate::output::ReadReady;

/// One message between two members.
///
/// Exhaustive, because the wire format fixes the header. New content goes into [`Rpc`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct RaftMessage {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The term of the sender when it sent the message.
    pub term: Term,
    /// The content of the message.
    pub body: Rpc,
}

/// The content of a message: a request, a response or a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub enum Rpc {
    /// A pre-vote request: would the receiver vote for the sender in term `campaign`? The response
    /// is not binding.
    PreVote {
        /// The term in which the sender would campaign: the one after its current term.
        campaign: Term,
        /// The end of the sender's log.
        last: Position,
        /// The sender's commit position. If the receiver's log contains it, the receiver advances
        /// its own commit index. This may be how the receiver learns that it is a voter, and it may
        /// be the only member that can win an election. It then also adopts a later term.
        committed: Position,
    },
    /// The response to [`Rpc::PreVote`].
    PreVoteResponse {
        /// The `campaign` of the request.
        campaign: Term,
        /// Whether the voter would grant its vote.
        granted: bool,
        /// The voter's commit position.
        committed: Position,
    },
    /// RequestVote, for the message's term.
    Vote {
        /// The end of the sender's log.
        last: Position,
        /// The sender's commit position, as in [`Rpc::PreVote`].
        committed: Position,
        /// The receiver votes even if it has recently heard from the leader (dissertation section
        /// 4.2.3). Set in a leadership transfer, and if a majority suspects the leader.
        ignore_lease: bool,
    },
    /// The response to [`Rpc::Vote`], in the same term.
    VoteResponse {
        /// Whether the voter grants its vote.
        granted: bool,
        /// The voter's commit position. If the candidate's log contains it, the candidate advances
        /// its own commit index. This may be how the candidate learns who the voters are.
        committed: Position,
    },
    /// AppendEntries. An empty append carries the commit index, and checks whether earlier entries
    /// have arrived.
    Append {
        /// The position before `entries`. The receiver accepts the entries only if its log has it.
        previous: Position,
        /// The entries after `previous`; may be empty.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
    },
    /// The response to an accepted [`Rpc::Append`] or [`Rpc::Snapshot`].
    AppendResponse {
        /// The follower's log is durable and matches the leader's up to this index.
        matched: Index,
        /// Whether the leader may count the follower towards a quorum. False while the follower is
        /// recovering from log corruption; its responses then serve only for flow control. See
        /// [`InitialState::recovering`](crate::InitialState::recovering).
        counts_for_quorum: bool,
    },
    /// The rejection of an [`Rpc::Append`] whose `previous` is not in the follower's log.
    AppendRejected {
        /// The index of that `previous`.
        previous: Index,
        /// The last position in the follower's log that may still match the leader's. Neither its
        /// index nor its term exceeds that of the rejected `previous`.
        hint: Position,
    },
    /// A heartbeat from the leader of the message's term.
    Heartbeat {
        /// The leader's commit index, or the last entry that the receiver is known to have,
        /// whichever is lower.
        commit: Index,
        /// The number of this heartbeat round; it increases within a term. Only rounds that started
        /// after a read arrived can confirm that read.
        round: u64,
    },
    /// The response to [`Rpc::Heartbeat`].
    HeartbeatResponse {
        /// The acknowledged round, or 0, which confirms no read. A recovering member sends 0, and
        /// so does any member responding to the leader of an earlier term.
        round: u64,
    },
    /// Read index requests that a follower forwards to the leader.
    ReadIndex {
        /// One nonce per read, chosen by the follower and never reused. 0 is reserved.
        ids: Vec<ReadId>,
        /// The request counts as the sender's heartbeat response, which allows a
        /// [short read](crate::Config::short_reads).
        confirms_leader: bool,
    },
    /// The response to [`Rpc::ReadIndex`].
    ReadIndexResponse {
        /// The nonce and read index of each read.
        reads: Vec<ReadReady>,
    },
    /// Proposals that a follower forwards to the leader, in order. They may be dropped silently. If
    /// this message arrives twice, the leader appends them twice. So either the transport must not
    /// duplicate it, or applying a proposal must be idempotent.
    Propose {
        /// At least one proposal.
        proposals: Vec<ForwardedProposal>,
    },
    /// Leadership transfer: the leader tells the receiver to campaign at once.
    TimeoutNow,
    /// The receiver's driver has received a complete snapshot of the state at `position`. The
    /// leader's driver sends this message with the last chunk of the snapshot; see
    /// [`SnapshotRequest`](crate::SnapshotRequest). The core itself never sends it.
    Snapshot {
        /// The last entry whose effects the snapshot contains.
        position: Position,
        /// The configuration at that position.
        configuration: Configuration,
    },
    /// Tells a follower's failure detector that the leader is running. The leader's driver may send
    /// it between heartbeats. It ends a [suspicion](crate::Raft::suspect_leader), but gets no
    /// response, does not reset the election timer, and confirms no read.
    Pulse {
        /// The shortest silence, in nanoseconds, after which the follower may suspect the leader.
        silence_ns_min: u64,
    },
}

/// An entry that a follower asks the leader to append.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub enum ForwardedProposal {
    /// A normal entry.
    Normal(Bytes),
    /// A configuration change.
    Configuration {
        /// The change, for the leader to check. The log does not keep it.
        change: ConfChange,
        /// The payload for the log, not empty. The driver must be able to read the change from it.
        data: Bytes,
    },
}

impl ForwardedProposal {
    /// The payload for the log.
    #[must_use]
    pub const fn data(&self) -> &Bytes {
        let (Self::Normal(data) | Self::Configuration { data, .. }) = self;
        data
    }
}
