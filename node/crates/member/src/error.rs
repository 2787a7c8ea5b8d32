//! The errors of calls to a member, and their etcd messages.

use revd_replica::Rejected;
use revd_replica::auth::Refused;
pub use revd_replica::event_loop::{CallError, Interruption, WriteError};

/// Classifies the error of a change that was forwarded to the leader.
pub(crate) fn of_forwarded(error: CallError) -> WriteError {
    WriteError::OutcomeUnknown(match error {
        CallError::Timeout => Interruption::Timeout,
        CallError::Unanswered => Interruption::ResponseLost,
        CallError::Stopped => Interruption::Stopped,
        rejected => return WriteError::NotApplied(rejected),
    })
}

/// The errors that peers exchange: the wire code, the error, and etcd's message. Codes are never
/// reused.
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
            assert_eq!(of_forwarded(error.clone().into()), error);
        }
    }
}
