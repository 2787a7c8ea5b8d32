//! Error types, one per operation.

use thiserror::Error;

use crate::number::{FetchNumber, Index, NodeId, PersistNumber, Position, Term};

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// Member ids start at 1.
    #[error("member id must not be 0")]
    NoId,
    /// A setting that must not be zero is zero.
    #[error("{setting} must not be 0")]
    Zero {
        /// The name of the field.
        setting: &'static str,
    },
    /// The election timeout must be at least twice the heartbeat interval. Otherwise a healthy
    /// leader would be deposed.
    #[error("election_ticks {election} is less than twice heartbeat_ticks {heartbeat}")]
    ElectionTooShort {
        /// `election_ticks` as given.
        election: u32,
        /// `heartbeat_ticks` as given.
        heartbeat: u32,
    },
}

/// Why a member cannot start from its persisted state.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid.
    #[error("invalid raft settings: {0}")]
    Config(#[from] ConfigError),
    /// The log has a gap or an overlap.
    #[error("log is not contiguous: found entry {found}, expected index {expected}")]
    OutOfOrder {
        /// The expected index.
        expected: Index,
        /// The position that was pushed instead.
        found: Position,
    },
    /// An entry has a lower term than its predecessor.
    #[error("log entry {found} has a lower term than its predecessor (term {previous})")]
    TermFell {
        /// The term of the preceding entry.
        previous: Term,
        /// The entry with the lower term.
        found: Position,
    },
    /// The log has a later term than the hard state, which must be persisted first.
    #[error("log entry {found} has a higher term than the persisted term {term}")]
    AheadOfTerm {
        /// The end of the log, or the applied position.
        found: Position,
        /// The durable term.
        term: Term,
    },
    /// The log ends before the applied position, or contradicts it.
    #[error(
        "log does not match the applied entry {applied}: the log's term at that index is \
         {found:?}"
    )]
    BehindApplied {
        /// The position that the state machine has applied.
        applied: Position,
        /// The log's term at that index, if the log has that entry.
        found: Option<Term>,
    },
    /// The configuration cannot work.
    #[error("invalid initial configuration: {0}")]
    Configuration(ChangeError),
    /// An index or term is implausibly large.
    #[error("index or term {0} is out of range")]
    OutOfRange(u64),
}

/// Why an input was rejected. See [`Raft::handle`](crate::Raft::handle) for its effects.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RaftError {
    /// A command for a `storage::Driver` is too large.
    #[error("the command has {bytes} bytes, but the limit is {limit}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Only the leader can do this.
    #[error("this member is not the leader{}", name_leader(*leader))]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<NodeId>,
    },
    /// No leader is known. Retry when [`RaftOutput::role`](crate::RaftOutput::role) reports one.
    #[error("no leader is known")]
    NoLeader,
    /// A leadership transfer is in progress. Proposals are rejected until it succeeds or fails.
    #[error("leadership is being transferred to {to}")]
    Transferring {
        /// The transferee.
        to: NodeId,
    },
    /// Backpressure: too many bytes of proposals are uncommitted, or not yet on the leader's disk.
    /// With `storage`, also if the state lags too far behind the committed entries.
    #[error(
        "{uncommitted} bytes wait to be committed or written, {bytes} more exceed the limit of \
         {limit}"
    )]
    Full {
        /// The uncommitted, unwritten or unapplied bytes, whichever have reached their limit.
        uncommitted: usize,
        /// The size of the rejected proposal.
        bytes: usize,
        /// The limit: [`Config::max_uncommitted_bytes`](crate::Config::max_uncommitted_bytes), or
        /// eight times that for the disk. The limit on unapplied entries is their age, so this is
        /// then their current size.
        limit: usize,
    },
    /// Too many reads are waiting for their read index.
    #[error("{waiting} reads wait for their index, which is the limit")]
    TooManyReads {
        /// The number of pending reads.
        waiting: usize,
    },
    /// Only one configuration change can be in progress at a time.
    #[error("the change of configuration at or before index {index} is not applied yet")]
    ConfigurationPending {
        /// Everything up to this index must be applied first.
        index: Index,
    },
    /// The change is invalid for the current configuration.
    #[error("change does not fit the configuration: {0}")]
    Change(#[from] ChangeError),
    /// A configuration change must have data, because empty data is reserved for the leader's own
    /// leave-joint entries.
    #[error("configuration change has an empty payload")]
    ChangeWithoutData,
    /// A learner must have caught up with the log before it is promoted.
    #[error("learner {node} holds the log up to {matched}, the leader up to {last}")]
    NotCaughtUp {
        /// The learner.
        node: NodeId,
        /// The last entry that the learner is known to hold.
        matched: Index,
        /// The leader's last entry.
        last: Index,
    },
    /// After the change, too few voters would be responsive to form a quorum; see
    /// [`Config::check_changes`](crate::Config::check_changes).
    #[error("{answering} of {voters} voters would answer, which is no quorum")]
    NoQuorumLeft {
        /// The number of responsive voters after the change.
        answering: usize,
        /// The number of voters after the change, excluding the outgoing voters of a joint
        /// configuration.
        voters: usize,
    },
    /// This member has acknowledged more than its log holds. The disk has lost entries, and may
    /// have lost a vote. The driver should stop.
    #[error(
        "the log ends at {last}, but {acknowledged} was acknowledged: the disk has lost what this \
         member promised. Remove the member from the cluster, and add it again under a new id"
    )]
    Forgotten {
        /// The end of the log.
        last: Index,
        /// The last entry that this member is known to have acknowledged.
        acknowledged: Index,
    },
    /// This member's log was corrupted. The member takes no part in elections until it has
    /// recovered every entry that it may have acknowledged.
    #[error("this member is still recovering its log")]
    Recovering,
    /// Only a voter can campaign or be the target of a leadership transfer.
    #[error("member {node} is not a voter")]
    NotVoter {
        /// The member that is not a voter.
        node: NodeId,
    },
    /// A message that is addressed to another member, or that comes from this member itself.
    #[error("message from {from} to {to} was delivered to the wrong member")]
    Misdirected {
        /// The sender of the message.
        from: NodeId,
        /// The receiver of the message.
        to: NodeId,
    },
    /// A message with an impossible index, term or list.
    #[error("message from {from} is malformed: {what}")]
    Malformed {
        /// The sender of the message.
        from: NodeId,
        /// What is wrong.
        what: &'static str,
    },
    /// The driver reported a persist that is not outstanding.
    #[error("disk write {found} was reported durable, but the pending write is {outstanding:?}")]
    NotPersisting {
        /// The outstanding persist.
        outstanding: Option<PersistNumber>,
        /// The reported persist.
        found: PersistNumber,
    },
    /// The driver responded to a fetch that the core never requested.
    #[error("received entries for log fetch {found}, which was never requested")]
    NotFetching {
        /// The fetch number in the response.
        found: FetchNumber,
    },
    /// The driver responded to a fetch with the wrong entries.
    #[error("log fetch {number} returned entry {found:?}, expected index {expected}")]
    WrongEntries {
        /// The fetch.
        number: FetchNumber,
        /// The expected index.
        expected: Index,
        /// The entry returned instead, or `None` if the response was empty.
        found: Option<Position>,
    },
    /// The driver reported an invalid applied index: one that has not been returned for applying,
    /// one at or after a pending configuration change, or one below the previous report.
    #[error("reported applied index {found} is outside the valid range {from} to {to}")]
    NotHandedOut {
        /// The reported index.
        found: Index,
        /// The lowest valid index.
        from: Index,
        /// The highest valid index.
        to: Index,
    },
    /// The driver reported the result of a configuration change that is not pending.
    #[error(
        "a result was reported for configuration change {found}, but the pending change is \
         {waiting:?}"
    )]
    NotChanging {
        /// The index of the pending change, if any.
        waiting: Option<Index>,
        /// The reported index.
        found: Index,
    },
    /// The driver released entries from the log that are not applied yet.
    #[error("cannot compact the log up to {found}: it is applied only up to {applied}")]
    ReleasedTooMuch {
        /// The last released entry.
        found: Index,
        /// The last applied entry.
        applied: Index,
    },
    /// The driver reported the installation of a snapshot that the core did not request.
    #[error(
        "an installation result was reported for the snapshot at {found}, but the pending \
         snapshot is {outstanding:?}"
    )]
    NotInstalling {
        /// The snapshot to be installed.
        outstanding: Option<Position>,
        /// The reported snapshot.
        found: Position,
    },
    /// The term has reached its maximum, so this member cannot campaign. Only a corrupt or hostile
    /// peer can raise it that far.
    #[error("cannot campaign: term {term} is the maximum")]
    TermsExhausted {
        /// The current term.
        term: Term,
    },
}

pub(crate) const COMMITTED_CONFLICT: &str = "its entries conflict with committed entries";
pub(crate) const UNCOMMITTED_CONFLICT: &str =
    "its uncommitted entries conflict with committed entries, so it may be a deposed leader";

fn name_leader(leader: Option<NodeId>) -> String {
    leader.map_or(String::new(), |id| format!("; member {id} is"))
}

impl RaftError {
    /// Whether the member must stop: it has lost durable state, or its driver has broken the
    /// contract. Any other error only rejects one input.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Forgotten { .. }
                | Self::NotPersisting { .. }
                | Self::NotFetching { .. }
                | Self::WrongEntries { .. }
                | Self::NotHandedOut { .. }
                | Self::NotChanging { .. }
                | Self::ReleasedTooMuch { .. }
                | Self::NotInstalling { .. }
        )
    }

    /// Whether the leader's log contradicts entries that this member has committed. That happens if
    /// the members run on copies of their data that were taken at different times. Delayed messages
    /// and crashes never cause it.
    #[must_use]
    pub fn is_committed_conflict(&self) -> bool {
        matches!(self, Self::Malformed { what: COMMITTED_CONFLICT, .. })
    }
}

/// Why a change is invalid for a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The member belongs to the configuration already, or is named twice.
    #[error("member {node} is there already")]
    Repeated {
        /// The member.
        node: NodeId,
    },
    /// The member does not belong to the configuration.
    #[error("member {node} is not there")]
    NoMember {
        /// The member.
        node: NodeId,
    },
    /// A demoted member must be a voter of the outgoing set, and of no other.
    #[error("member {node} is being demoted, so it must be a voter in the old configuration only")]
    NotDemoted {
        /// The member.
        node: NodeId,
    },
    /// The change would leave no voter.
    #[error("no voter would be left")]
    NoVoter,
    /// The configuration is joint, and must be left first.
    #[error("a joint configuration must be left first")]
    Joint,
    /// The configuration is not joint, so it cannot be left.
    #[error("the configuration is not joint")]
    NotJoint,
    /// A `storage::Driver` makes only learners voters, so that a mistake cannot cost the quorum.
    #[error("member {0} is not a learner; add it as one first")]
    NotLearner(NodeId),
    /// No member can run with the id 0.
    #[error("member id must not be 0")]
    NoId,
}

/// Why a configuration cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input is truncated.
    #[error("configuration is truncated: {needed} more bytes needed, {left} left")]
    Short {
        /// Bytes needed next.
        needed: usize,
        /// Bytes left.
        left: usize,
    },
    /// The input has trailing bytes.
    #[error("configuration has {bytes} trailing bytes")]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The format version is not supported.
    #[error("configuration has format version {found}, expected {expected}")]
    Version {
        /// The version that this crate reads and writes.
        expected: u8,
        /// The version found in the input.
        found: u8,
    },
    /// The input has an unknown flag.
    #[error("configuration has unknown flags {found:#04x}")]
    Flags {
        /// All flags in the input.
        found: u8,
    },
    /// The lists contradict each other.
    #[error("configuration is inconsistent: {0}")]
    Invalid(#[from] ChangeError),
}

/// Why a message, entry, change or hard state cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The input ends before or within this field.
    #[error("cannot decode raft data: input is truncated in field {0:?}")]
    Short(&'static str),
    /// This field has a value that this version does not know.
    #[error(
        "cannot decode raft data: field {0:?} is invalid; the data is corrupt or was written by a \
         newer release"
    )]
    Invalid(&'static str),
    /// The input has this many trailing bytes.
    #[error("cannot decode raft data: {0} trailing bytes")]
    Trailing(usize),
}
