//! Commands that change the replicated state, and their results.
//!
//! A [`Command`] is complete before it is proposed. The door has already resolved everything that
//! depends on a flag, a clock or chance: the id of a lease that the server chooses, a raised TTL,
//! the hash of a password. So a command gives the same result on every member.

use revd_mvcc as mvcc;
use revd_raft::{Change, ChangeStep, NodeId};

use crate::members::Member;
use crate::{auth, follow, v2};

/// The number of a request, unique in the life of a cluster. It matches an answer to the waiting
/// call. 0 means that no call waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// One change of the replicated state.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Write one key.
    Put(mvcc::Put),
    /// Delete a key or a range of keys.
    DeleteRange(mvcc::DeleteRange),
    /// A transaction with at least one operation that is no plain range.
    Txn(mvcc::Txn),
    /// Remove the history below a revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: i64,
        /// Whether the caller waits until the space is freed. Does not change the effect.
        physical: bool,
    },
    /// Create a lease.
    LeaseGrant {
        /// The id of the lease, chosen by the client or at the door; never 0.
        id: i64,
        /// Seconds to live, already raised to the minimum.
        ttl: i64,
    },
    /// Remove a lease and its keys because a client asked for it.
    LeaseRevoke {
        /// The lease.
        id: i64,
    },
    /// Remove a lease that has run out. Has an effect only in the term of the leader that proposed
    /// it: the clock of a deposed leader must not end a lease.
    LeaseExpire {
        /// The lease.
        id: i64,
        /// The term of the leader that proposed the expiry.
        term: u64,
    },
    /// Record how long leases have left, for the next leader. Has an effect only in the term of the
    /// leader that proposed it. With term 0 it carries an [`auth::KeyChange`] instead.
    LeaseCheckpoint {
        /// Lease ids with the seconds left; 0 means the full granted time.
        remaining: Vec<(i64, i64)>,
        /// The term of the leader that proposed the checkpoint.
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
    },
    /// Set the cluster version: the lowest version that all members speak.
    ClusterVersion(String),
    /// Change the peer URLs of a member. Its vote is not affected.
    MemberUpdate {
        /// The member.
        member: u64,
        /// The new peer URLs.
        peer_urls: Vec<String>,
    },
    /// Change the members of the cluster, or their votes. This command has an entry kind of its
    /// own; consensus uses the new configuration once the entry is applied.
    Membership(Membership),
    /// Change users, roles or permissions, or turn authentication on or off.
    Auth(auth::Change),
    /// Change the store of the v2 API.
    V2(Box<v2::Change>),
    /// Follow another cluster.
    Follow(Box<follow::Follow>),
}

/// The kinds of commands, to count by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandKind {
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
    /// [`Command::Follow`]
    Follow,
}

impl CommandKind {
    /// How many kinds there are.
    pub const COUNT: usize = Self::Follow as usize + 1;
}

impl Command {
    /// The kind of this command.
    pub const fn kind(&self) -> CommandKind {
        match self {
            Self::Put(_) => CommandKind::Put,
            Self::DeleteRange(_) => CommandKind::DeleteRange,
            Self::Txn(_) => CommandKind::Txn,
            Self::Compact { .. } => CommandKind::Compact,
            Self::LeaseGrant { .. } => CommandKind::LeaseGrant,
            Self::LeaseRevoke { .. } => CommandKind::LeaseRevoke,
            Self::LeaseExpire { .. } => CommandKind::LeaseExpire,
            Self::LeaseCheckpoint { .. } => CommandKind::LeaseCheckpoint,
            Self::Alarm { .. } => CommandKind::Alarm,
            Self::Attributes { .. } => CommandKind::Attributes,
            Self::ClusterVersion(_) => CommandKind::ClusterVersion,
            Self::MemberUpdate { .. } => CommandKind::MemberUpdate,
            Self::Membership(_) => CommandKind::Membership,
            Self::Auth(_) => CommandKind::Auth,
            Self::V2(_) => CommandKind::V2,
            Self::Follow(_) => CommandKind::Follow,
        }
    }
}

/// A change of the members of the cluster, or of their votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The founding members, all of them voters. This is the first entry of every log and is never
    /// proposed.
    Found(Vec<Member>),
    /// A new member, as voter or as learner.
    Add(Member),
    /// Remove a member. Its id is never used again.
    Remove(u64),
    /// Make a learner a voter.
    Promote(u64),
    /// Make this member the only one. Never proposed; see [`crate::survivor`]. The name and URLs
    /// given here count only if the member was unknown.
    Survive(Member),
}

impl Membership {
    /// This change in the terms of consensus.
    pub fn change(&self) -> Change {
        Change::Simple(match self {
            Self::Found(members) => {
                let steps = members.iter().map(|member| ChangeStep::AddVoter(NodeId(member.id)));
                return Change::Joint { steps: steps.collect(), leaves_by_itself: true };
            }
            // This change does not affect consensus.
            Self::Survive(_) => return Change::Keep,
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
    /// List the standing alarms of a type.
    Get,
    /// Raise an alarm.
    Activate,
    /// Clear an alarm.
    Deactivate,
}

/// The kinds of alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmType {
    /// Stands for all alarms in a request for a list. Never raised.
    None,
    /// A member's quota or disk is exhausted.
    NoSpace,
    /// A member's data differs from the data of the others.
    Corrupt,
}

impl AlarmType {
    /// The number of this alarm in the interface and in the tree.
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

/// An alarm that has been raised and not cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The member with the problem.
    pub member: u64,
    /// The kind of problem.
    pub alarm: AlarmType,
}

/// The result of a command that succeeded.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Result of [`Command::Put`].
    Put(mvcc::PutDone),
    /// Result of [`Command::DeleteRange`].
    Deleted(mvcc::Deleted),
    /// Result of [`Command::Txn`].
    Txn(mvcc::TxnDone),
    /// Result of [`Command::Compact`]. Reads below the compacted revision fail from now on.
    Compacted,
    /// Result of [`Command::LeaseGrant`].
    Granted {
        /// The lease.
        id: i64,
        /// The seconds to live.
        ttl: i64,
    },
    /// Result of [`Command::LeaseRevoke`] and [`Command::LeaseExpire`].
    Revoked,
    /// Result of [`Command::Alarm`]: the alarms that were listed, raised or cleared.
    Alarms(Vec<Alarm>),
    /// Result of [`Command::V2`]. A refusal is no [`Rejected`], since clients are told its details.
    V2(Result<v2::Done, v2::Refused>),
    /// Result of all other commands.
    Done,
}

/// An answer with the revision and term for the header of the response.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The result.
    pub answer: Answer,
    /// The current revision after the command.
    pub revision: i64,
    /// The term of the command's entry.
    pub term: u64,
}

/// Why a command was rejected and changed nothing. All members reject a command for the same
/// reason, so no reason depends on one member: on its clock, its flags or its full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The key space rejected the command.
    #[error("{0}")]
    KeySpace(#[from] mvcc::Rejected),
    /// A NOSPACE alarm stands, and the command needs space.
    #[error("a NOSPACE alarm stands")]
    NoSpace,
    /// A CORRUPT alarm stands.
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
    /// The cluster follows another one, and what the command would change is changed there.
    #[error("the cluster follows another one, and this is changed there")]
    Following,
    /// The cluster follows no other one, or no longer.
    #[error("the cluster does not follow another one")]
    NotFollowing,
    /// The state has changed since the state on which the command follows.
    #[error("the state on which this follows is not the present one")]
    Overtaken,
    /// The caller may not do this, or users and roles cannot be changed like this.
    #[error("{0}")]
    Auth(#[from] auth::Refused),
}

impl Rejected {
    /// The number of this reason. It is never 0 and never changes. Numbers below 128 belong to the
    /// key space.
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
            Self::Auth(refused) => refused.number(),
        }
    }
}
