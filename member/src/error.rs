//! The errors of calls to a member, and their etcd messages.

use revd_raft::{ChangeError, RaftError};
use revd_replica::Rejected;
use revd_replica::auth::Refused;

/// Why a call to a member failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError {
    /// The command was rejected, either before it was proposed or by every member at apply time.
    Rejected(Rejected),
    /// The encoded request exceeds `--max-request-bytes`, or is too large to be stored.
    TooLarge,
    /// Too many requests are already queued.
    TooManyRequests,
    /// The request timed out. Outside [`WriteError::NotApplied`], the command may still be applied.
    Timeout,
    /// The request timed out while there was no leader to give the command to.
    NoLeaderInTime,
    /// The proposal was dropped because a leadership transfer is in progress.
    Dropped,
    /// The learner has not caught up with the leader.
    NotCaughtUp,
    /// Only the leader can serve the request, and this member is not the leader.
    NotLeader,
    /// After the membership change, too few voters would be in contact with the leader.
    Unhealthy,
    /// After the membership change, too few voters would have ever started.
    NotEnoughStarted,
    /// The cluster already has `--max-learners` learners.
    TooManyLearners,
    /// The request was sent, but its response was lost or could not be read. The command may have
    /// been applied.
    Unanswered,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The target of a leadership transfer did not become the leader in time.
    TransferTimeout,
    /// No leader is known.
    NoLeader,
    /// The leader changed while the call was waiting.
    LeaderChanged,
    /// The presumed leader was unreachable, or could not confirm its leadership.
    NotPrimary,
    /// The member is stopping.
    Stopped,
}

/// Why a write failed. Exhaustive, because a write either may take effect or cannot.
///
/// There is deliberately no conversion from [`CallError`]: code that ends a write must state what
/// it knows about the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteError {
    /// The command was not applied and never will be, so it is safe to retry.
    NotApplied(CallError),
    /// The command may have been applied, or may be applied later.
    OutcomeUnknown(Interruption),
}

/// Why a call has ended before the outcome of its write was known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interruption {
    /// The request timeout has passed.
    Timeout,
    /// The response was lost, or could not be read.
    ResponseLost,
    /// The member is stopping.
    Stopped,
}

impl WriteError {
    /// Classifies the error of a change that was forwarded to the leader.
    pub(crate) fn of_forwarded(error: CallError) -> Self {
        Self::OutcomeUnknown(match error {
            // Releases up to 0.1.3 send `NoLeaderInTime` also for a change that is in their log.
            CallError::Timeout | CallError::NoLeaderInTime => Interruption::Timeout,
            CallError::Unanswered => Interruption::ResponseLost,
            CallError::Stopped => Interruption::Stopped,
            rejected => return Self::NotApplied(rejected),
        })
    }
}

impl From<WriteError> for CallError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotApplied(cause) => cause,
            WriteError::OutcomeUnknown(Interruption::Timeout) => Self::Timeout,
            WriteError::OutcomeUnknown(Interruption::ResponseLost) => Self::Unanswered,
            WriteError::OutcomeUnknown(Interruption::Stopped) => Self::Stopped,
        }
    }
}

pub(crate) fn to_call_error(error: &RaftError) -> CallError {
    match error {
        RaftError::Transferring { .. } => CallError::Dropped,
        RaftError::NotCaughtUp { .. } => CallError::NotCaughtUp,
        RaftError::NoQuorumLeft { .. } => CallError::Unhealthy,
        // The state machine would reject these changes with the same errors.
        RaftError::Change(ChangeError::NoMember { .. }) => {
            CallError::Rejected(Rejected::MemberNotFound)
        }
        RaftError::Change(ChangeError::NoVoter) => CallError::Rejected(Rejected::LastVoter),
        RaftError::Change(ChangeError::Repeated { .. }) => {
            CallError::Rejected(Rejected::MemberExists)
        }
        RaftError::Full { .. } | RaftError::TooManyReads { .. } => CallError::TooManyRequests,
        RaftError::NotLeader { .. } | RaftError::NoLeader => CallError::NoLeader,
        _ => CallError::LeaderChanged,
    }
}

/// The errors that peers exchange: the wire code, the error, and etcd's message. Codes are never
/// reused. The first release sends and reads only the message.
pub(crate) const WIRE_ERRORS: [(u16, CallError, &str); 22] = [
    (1, CallError::Rejected(Rejected::MemberNotFound), "etcdserver: member not found"),
    (2, CallError::Rejected(Rejected::MemberExists), "etcdserver: member ID already exist"),
    (3, CallError::Rejected(Rejected::PeerUrlExists), "etcdserver: Peer URLs already exists"),
    (4, CallError::Rejected(Rejected::NotLearner), "etcdserver: can only promote a learner member"),
    (
        5,
        CallError::NotEnoughStarted,
        "etcdserver: re-configuration failed due to not enough started members",
    ),
    (
        6,
        CallError::NotCaughtUp,
        "etcdserver: can only promote a learner member which is in sync with leader",
    ),
    (7, CallError::TooManyLearners, "etcdserver: too many learner members in cluster"),
    (8, CallError::Unhealthy, "etcdserver: unhealthy cluster"),
    (9, CallError::Rejected(Rejected::Corrupt), "etcdserver: corrupt cluster"),
    (10, CallError::TooManyRequests, "etcdserver: too many requests"),
    (11, CallError::Timeout, "etcdserver: request timed out"),
    (12, CallError::LeaderChanged, "etcdserver: leader changed"),
    (13, CallError::NoLeader, "etcdserver: no leader"),
    (14, CallError::Stopped, "etcdserver: server stopped"),
    (15, CallError::TooLarge, "etcdserver: request is too large"),
    (16, CallError::Dropped, "raft proposal dropped"),
    (17, CallError::NoLeaderInTime, "context deadline exceeded"),
    (18, CallError::Rejected(Rejected::Auth(Refused::Denied)), "etcdserver: permission denied"),
    (19, CallError::Rejected(Rejected::Auth(Refused::Anonymous)), "etcdserver: user name is empty"),
    (
        20,
        CallError::Rejected(Rejected::Auth(Refused::UserNotFound)),
        "etcdserver: user name not found",
    ),
    (21, CallError::BadTransferee, "etcdserver: bad leader transferee"),
    (
        22,
        CallError::TransferTimeout,
        "etcdserver: request timed out, leader transfer took too long",
    ),
];

/// Returns etcd's message for an error, or its `Debug` output if it has no wire code.
pub(crate) fn error_text(error: &CallError) -> String {
    let known = WIRE_ERRORS.iter().find(|(_, entry, _)| entry == error);
    known.map_or_else(|| format!("{error:?}"), |(_, _, text)| (*text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_at_the_leader_stays_unknown_at_the_forwarding_member() {
        for why in [Interruption::Timeout, Interruption::ResponseLost, Interruption::Stopped] {
            let error = WriteError::OutcomeUnknown(why);
            assert_eq!(WriteError::of_forwarded(error.clone().into()), error);
        }
        let of_release_0_1_3 = WriteError::of_forwarded(CallError::NoLeaderInTime);
        assert_eq!(of_release_0_1_3, WriteError::OutcomeUnknown(Interruption::Timeout));
    }
}
