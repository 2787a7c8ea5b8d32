//! The commands that change the replicated state, and their results.
//!
//! A [`Command`] is fully resolved before it is proposed. The API layer has already decided
//! everything that depends on a flag, a clock or randomness: a server-chosen lease id, a TTL raised
//! to the minimum, a password hash. A command therefore has the same result on every member.

pub mod caller;
pub(crate) mod cluster;
pub mod convert;
pub mod entry;
pub(crate) mod shared_tags;

use revd_mvcc as mvcc;
use revd_raft::{ChangeStep, ConfChange, NodeId};

use crate::command::cluster::DowngradeChange;
use crate::command::cluster::Member;
use crate::migration::state::MigrationState;
use crate::migration::step;
use crate::{auth, tenancy, v2};

/// A request id, unique over the lifetime of a cluster. It matches a result to the waiting call; 0
/// means that no call is waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// One change to the replicated state.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Write one key.
    Put(mvcc::Put),
    /// Delete a key or a range of keys.
    DeleteRange(mvcc::DeleteRange),
    /// A transaction with at least one operation other than a range.
    Txn(mvcc::Txn),
    /// Remove the history below a revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: i64,
        /// Whether the caller waits until the space is freed. Does not affect the result.
        physical: bool,
    },
    /// Create a lease.
    LeaseGrant {
        /// The lease id, chosen by the client or the API layer; never 0.
        id: i64,
        /// The TTL in seconds, already raised to the minimum.
        ttl: i64,
    },
    /// Remove a lease and its keys at a client's request.
    LeaseRevoke {
        /// The lease.
        id: i64,
    },
    /// Remove an expired lease. Takes effect only in the term of the proposing leader, so that a
    /// deposed leader's clock cannot expire a lease.
    LeaseExpire {
        /// The lease.
        id: i64,
        /// The term of the leader that proposed the expiry.
        term: u64,
    },
    /// Record the remaining TTLs of leases for the next leader. Takes effect only in the term of
    /// the proposing leader.
    LeaseCheckpoint {
        /// Lease ids with their remaining TTL in seconds; 0 means the full TTL.
        remaining: Vec<(i64, i64)>,
        /// The term of the leader that proposed the checkpoint; never 0.
        term: u64,
    },
    /// List, raise or clear alarms.
    Alarm {
        /// What to do.
        action: AlarmAction,
        /// The member that the alarm is about.
        member: u64,
        /// Which alarm.
        alarm: AlarmType,
    },
    /// Set a member's name and client URLs.
    Attributes {
        /// The member.
        member: u64,
        /// The member's name.
        name: String,
        /// The URLs at which the member serves clients.
        client_urls: Vec<String>,
        /// Makes a learner a read replica. Only a promotion ends that role.
        is_read_replica: bool,
    },
    /// Set the cluster version: the lowest version among the members.
    ClusterVersion(String),
    /// Change a member's peer URLs. Its voting status is not affected.
    MemberUpdate {
        /// The member.
        member: u64,
        /// The new peer URLs.
        peer_urls: Vec<String>,
    },
    /// Change the cluster membership. This command is a Raft configuration entry; the new
    /// configuration takes effect once the entry is applied.
    Membership(Membership),
    /// Change users, roles or permissions, or enable or disable authentication.
    Auth(auth::Change),
    /// Change the v2 store.
    V2(Box<v2::Change>),
    /// A step of a live migration from another cluster.
    Migration(Box<step::Follow>),
    /// Record the progress of a live migration. The first state starts the migration, and is
    /// rejected unless the cluster is empty. All members must support it before it is proposed.
    MigrationState(Box<MigrationState>),
    /// Change the keys with which members sign authentication tokens.
    TokenKey(auth::KeyChange),
    /// Enable or cancel a downgrade.
    Downgrade(DowngradeChange),
    /// Change nothing. It takes the log index of an imported entry that has no equivalent.
    Noop,
    /// Change quotas and limits. All members must support it before it is proposed.
    Limits(Box<tenancy::Change>),
}

/// The kind of a command, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandType {
    /// [`Command::Put`]
    Put,
    /// [`Command::DeleteRange`]
    DeleteRange,
    /// [`Command::Txn`]
    Txn,
    /// [`Command::Compact`]
    Compact,
    /// [`Command::LeaseGrant`]
    LeaseGrant,
    /// [`Command::LeaseRevoke`]
    LeaseRevoke,
    /// [`Command::LeaseExpire`]
    LeaseExpire,
    /// [`Command::LeaseCheckpoint`]
    LeaseCheckpoint,
    /// [`Command::Alarm`]
    Alarm,
    /// [`Command::Attributes`]
    Attributes,
    /// [`Command::ClusterVersion`]
    ClusterVersion,
    /// [`Command::MemberUpdate`]
    MemberUpdate,
    /// [`Command::Membership`]
    Membership,
    /// [`Command::Auth`]
    Auth,
    /// [`Command::V2`]
    V2,
    /// [`Command::Migration`]
    Migration,
    /// [`Command::MigrationState`]
    MigrationState,
    /// [`Command::TokenKey`]
    TokenKey,
    /// [`Command::Downgrade`]
    Downgrade,
    /// [`Command::Noop`]
    Noop,
    /// [`Command::Limits`]
    Limits,
}

impl CommandType {
    /// The number of kinds.
    pub const COUNT: usize = Self::Limits as usize + 1;
}

impl Command {
    /// The kind of this command.
    pub const fn kind(&self) -> CommandType {
        match self {
            Self::Put(_) => CommandType::Put,
            Self::DeleteRange(_) => CommandType::DeleteRange,
            Self::Txn(_) => CommandType::Txn,
            Self::Compact { .. } => CommandType::Compact,
            Self::LeaseGrant { .. } => CommandType::LeaseGrant,
            Self::LeaseRevoke { .. } => CommandType::LeaseRevoke,
            Self::LeaseExpire { .. } => CommandType::LeaseExpire,
            Self::LeaseCheckpoint { .. } => CommandType::LeaseCheckpoint,
            Self::Alarm { .. } => CommandType::Alarm,
            Self::Attributes { .. } => CommandType::Attributes,
            Self::ClusterVersion(_) => CommandType::ClusterVersion,
            Self::MemberUpdate { .. } => CommandType::MemberUpdate,
            Self::Membership(_) => CommandType::Membership,
            Self::Auth(_) => CommandType::Auth,
            Self::V2(_) => CommandType::V2,
            Self::Migration(_) => CommandType::Migration,
            Self::MigrationState(_) => CommandType::MigrationState,
            Self::TokenKey(_) => CommandType::TokenKey,
            Self::Downgrade(_) => CommandType::Downgrade,
            Self::Noop => CommandType::Noop,
            Self::Limits(_) => CommandType::Limits,
        }
    }
}

/// A change to the cluster membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// Bootstrap the cluster with its initial members, all of them voters. This is the first entry
    /// of the log and is never proposed.
    Found(Vec<Member>),
    /// Add a voter or a learner.
    Add(Member),
    /// Remove a member. Its id is never reused.
    Remove(u64),
    /// Promote a learner to voter.
    Promote(u64),
    /// Make this member the only one (`--force-new-cluster`). Never proposed. The name and URLs
    /// given here are used only if the member was unknown.
    Survive(Member),
}

impl Membership {
    /// The corresponding Raft configuration change.
    pub fn conf_change(&self) -> ConfChange {
        ConfChange::Simple(match self {
            Self::Found(members) => {
                let steps = members.iter().map(|member| ChangeStep::AddVoter(NodeId(member.id)));
                return ConfChange::Joint { steps: steps.collect(), auto_leave: true };
            }
            // Never proposed, so Raft does not need to validate it.
            Self::Survive(_) => return ConfChange::Noop,
            Self::Add(member) if member.is_learner => ChangeStep::AddLearner(NodeId(member.id)),
            Self::Add(member) => ChangeStep::AddVoter(NodeId(member.id)),
            Self::Remove(id) => ChangeStep::Remove(NodeId(*id)),
            Self::Promote(id) => ChangeStep::AddVoter(NodeId(*id)),
        })
    }
}

/// The action of an alarm request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmAction {
    /// List the active alarms of a type.
    Get,
    /// Raise an alarm.
    Activate,
    /// Clear an alarm.
    Deactivate,
}

/// The kinds of alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmType {
    /// Matches all alarms in a list request. Never raised.
    None,
    /// A member's quota or disk is exhausted.
    NoSpace,
    /// A member's data differs from that of its peers.
    Corrupt,
}

impl AlarmType {
    /// The alarm's number in the etcd API and in the tree.
    pub const fn number(self) -> u8 {
        match self {
            Self::None => 0,
            Self::NoSpace => 1,
            Self::Corrupt => 2,
        }
    }

    /// The alarm with this number.
    pub const fn from_number(number: i32) -> Option<Self> {
        match number {
            0 => Some(Self::None),
            1 => Some(Self::NoSpace),
            2 => Some(Self::Corrupt),
            _ => None,
        }
    }
}

/// An active alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The affected member.
    pub member: u64,
    /// The alarm type.
    pub alarm: AlarmType,
}

/// The result of a command that succeeded.
#[derive(Clone, Debug)]
pub enum Response {
    /// Result of [`Command::Put`].
    Put(mvcc::store::PutResponse),
    /// Result of [`Command::DeleteRange`].
    Deleted(mvcc::store::DeleteRangeResponse),
    /// Result of [`Command::Txn`].
    Txn(mvcc::store::TxnResponse),
    /// Result of [`Command::Compact`]. Reads below the compacted revision fail from now on.
    Compacted,
    /// Result of [`Command::LeaseGrant`].
    Granted {
        /// The lease.
        id: i64,
        /// The TTL in seconds.
        ttl: i64,
    },
    /// Result of [`Command::LeaseRevoke`] and [`Command::LeaseExpire`].
    Revoked,
    /// Result of [`Command::Alarm`]: the alarms that were listed, raised or cleared.
    Alarms(Vec<Alarm>),
    /// Result of [`Command::V2`]. A v2 error is not a [`Rejected`], because clients receive its
    /// details.
    V2(Result<v2::Done, v2::Refused>),
    /// Result of all other commands.
    Done,
}

/// A command's result, with the revision and term for the response header.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The result.
    pub response: Response,
    /// The current revision after the command.
    pub revision: i64,
    /// The term of the command's entry.
    pub term: u64,
}

/// Why a command was rejected without any effect. All members reject a command for the same reason,
/// so no reason depends on local conditions such as a clock, a flag or a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The key space rejected the command.
    #[error("{0}")]
    KeySpace(#[from] mvcc::store::Rejected),
    /// A NOSPACE alarm is active, and the command needs space.
    #[error("a NOSPACE alarm stands")]
    NoSpace,
    /// A CORRUPT alarm is active.
    #[error("a CORRUPT alarm stands")]
    Corrupt,
    /// The cluster has no member with this id, or the id was removed.
    #[error("the member is not part of the cluster")]
    MemberNotFound,
    /// The cluster already has a member with this id.
    #[error("a member with this id is part of the cluster already")]
    MemberExists,
    /// Another member already uses one of the peer URLs.
    #[error("another member has one of these peer URLs")]
    PeerUrlExists,
    /// The member is already a voter: only a learner can be promoted.
    #[error("the member is no learner")]
    NotLearner,
    /// The last voter cannot be removed.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// A live migration is running, and the source cluster owns the data that the command changes.
    #[error("the cluster follows another one, and this is changed there")]
    Following,
    /// No live migration is running.
    #[error("the cluster does not follow another one")]
    NotFollowing,
    /// The migration step is stale: the state has changed since the step was computed.
    #[error("the state on which this follows is not the present one")]
    Overtaken,
    /// The quotas and limits would be too many, or too long.
    #[error("there would be too many quotas or limits")]
    TooManyLimits,
    /// The caller is not authorized, or the change to users and roles is invalid.
    #[error("{0}")]
    Auth(#[from] auth::Refused),
}

impl Rejected {
    /// The stable code of this reason, never 0. Codes below 128 belong to the key space.
    pub const fn number(self) -> u8 {
        match self {
            Self::KeySpace(rejected) => rejected.number(),
            Self::NoSpace => 128,
            Self::Corrupt => 129,
            Self::MemberNotFound => 130,
            Self::MemberExists => 131,
            Self::PeerUrlExists => 132,
            Self::NotLearner => 133,
            Self::LastVoter => 134,
            Self::Following => 135,
            Self::NotFollowing => 136,
            Self::Overtaken => 137,
            Self::TooManyLimits => 138,
            Self::Auth(refused) => refused.number(),
        }
    }
}
