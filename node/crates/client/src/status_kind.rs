//! Maps the error texts of etcd's protocol to kinds.
//!
//! A status has no error number, and many errors share a code, so etcd's texts are part of its API.
//! Code that reacts to an error matches on the kind, and only this module knows the texts.

use std::error::Error;

use tonic::Status;

/// The error of a member without a leader. It has not executed the request.
pub(crate) const NO_LEADER: &str = "etcdserver: no leader";

/// What a member of revd returns in its place if the cause is its own disk.
#[doc(hidden)]
pub const DISK_FULL: &str =
    "revd: the disk of this member is full, so it has not executed the call";

/// The error of a learner for most methods. It has not executed the request.
pub(crate) const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// The start of this client's error if no endpoint has taken a request. revd's proxy passes it on.
pub(crate) const NO_SERVER: &str = "no server can be reached";

/// A rejected membership change, which has the code `Unknown`.
const TOO_FEW_STARTED: &str =
    "etcdserver: re-configuration failed due to not enough started members";

/// The Maintenance service of etcd 3.4 returns its internal errors, which start with `auth:`.
pub(crate) const UNTRANSLATED_DENIED: &str = "auth: permission denied";

/// The source of a status of the kind [`StatusKind::AboveClientLimit`].
#[derive(Debug, thiserror::Error)]
#[error("the request was not sent")]
pub(crate) struct AboveClientLimit;

/// Which error of the API a status reports. [`FailureKind`](crate::FailureKind) instead says why a
/// client could not get a server to execute a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StatusKind {
    /// Authentication is disabled, so calls need no token.
    AuthNotEnabled,
    /// The call has no credentials, or names no user.
    UserEmpty,
    /// The token has expired or was invalidated.
    InvalidAuthToken,
    /// Users or roles changed during the call, which was not executed.
    AuthOldRevision,
    /// The user `root` does not exist.
    RootUserMissing,
    /// The user `root` lacks the role `root`.
    RootRoleMissing,
    /// A role with this name exists.
    RoleExists,
    /// The lease has expired, was revoked or never existed.
    LeaseNotFound,
    /// The member has no leader, and has not executed the request.
    NoLeader,
    /// The member is a learner, and has not executed the request.
    Learner,
    /// The server has stopped.
    Stopped,
    /// The Raft library of an etcd member has stopped, as it does after a removal.
    RaftStopped,
    /// A membership change is rejected, because other members are not connected.
    Unhealthy,
    /// A membership change is rejected, because it would leave no quorum.
    TooFewStarted,
    /// The learner lags too far to be promoted.
    LearnerNotReady,
    /// The cluster has its maximum number of learners or of read replicas.
    TooManyLearners,
    /// The user name or the password is wrong.
    AuthFailed,
    /// The user cannot log in with a password.
    NoPasswordUser,
    /// The user lacks the permission.
    PermissionDenied,
    /// The request timed out in the server, and may still be applied.
    Timeout,
    /// The revision has been compacted.
    Compacted,
    /// The revision does not exist yet.
    FutureRevision,
    /// The quota or a disk is full. A server can report this after it has applied the request.
    NoSpace,
    /// The transaction has more operations than the server allows.
    TooManyOps,
    /// The server is overloaded.
    TooManyRequests,
    /// The request exceeds the server's `--max-request-bytes`.
    RequestTooLarge,
    /// A message exceeds a gRPC limit of the server or of a proxy.
    MessageTooLarge,
    /// The response exceeds the client's limit. The request was executed.
    ResponseTooLarge,
    /// The request exceeds the client's limit, and was not sent.
    AboveClientLimit,
    /// The password exceeds bcrypt's limit of 72 bytes.
    PasswordTooLong,
    /// The request was not proposed, because leadership is changing.
    LeaderChanging,
    /// The member is starting or could not propose the request, or a proxy reaches no server. The
    /// request was not executed.
    NotServing,
    /// The server has executed the request, but cannot send the response.
    ResponseNotSent,
    /// No member has this ID.
    MemberNotFound,
    /// Another member has one of these peer URLs.
    PeerUrlExists,
}

impl StatusKind {
    /// Classifies a status. Returns `None` for an error that has no kind yet.
    #[must_use]
    pub fn of(status: &Status) -> Option<Self> {
        match status.source() {
            Some(source) if source.is::<AboveClientLimit>() => Some(Self::AboveClientLimit),
            _ => Self::of_message(status.message()),
        }
    }

    /// Classifies a server's text that arrives without a status, such as a watch's cancel reason.
    #[must_use]
    pub fn of_message(text: &str) -> Option<Self> {
        let has = |part| text.contains(part);
        Some(match text {
            // Failover depends on these, so a text that only quotes one must not match.
            "etcdserver: authentication is not enabled" => Self::AuthNotEnabled,
            "etcdserver: user name is empty" | "auth: user name is empty" => Self::UserEmpty,
            "etcdserver: invalid auth token"
            | "auth: invalid auth token"
            | "auth: revision in header is old" => Self::InvalidAuthToken,
            "etcdserver: revision of auth store is old" => Self::AuthOldRevision,
            "etcdserver: root user does not exist" => Self::RootUserMissing,
            "etcdserver: root user does not have root role" => Self::RootRoleMissing,
            "etcdserver: role name already exists" => Self::RoleExists,
            "etcdserver: requested lease not found" => Self::LeaseNotFound,
            NO_LEADER | DISK_FULL => Self::NoLeader,
            LEARNER => Self::Learner,
            "etcdserver: server stopped" => Self::Stopped,
            "raft: stopped" => Self::RaftStopped,
            "etcdserver: unhealthy cluster" => Self::Unhealthy,
            "etcdserver: member not found" => Self::MemberNotFound,
            "etcdserver: Peer URLs already exists" => Self::PeerUrlExists,
            "etcdserver: too many learner members in cluster" => Self::TooManyLearners,
            TOO_FEW_STARTED => Self::TooFewStarted,
            "bcrypt: password length exceeds 72 bytes" => Self::PasswordTooLong,
            "raft proposal dropped" | "etcdserver: leader changed" => Self::LeaderChanging,
            "the member is starting" => Self::NotServing,
            // Servers and gRPC libraries add details to these.
            _ if has("but its response cannot be sent") => Self::ResponseNotSent,
            _ if has("learner member which is in sync with leader") => Self::LearnerNotReady,
            _ if text.starts_with("etcdserver: authentication failed") => Self::AuthFailed,
            _ if has("password was given for no password user") => Self::NoPasswordUser,
            _ if has("etcdserver: permission denied") || has(UNTRANSLATED_DENIED) => {
                Self::PermissionDenied
            }
            _ if has("etcdserver: request timed out") => Self::Timeout,
            _ if has("required revision has been compacted") => Self::Compacted,
            _ if has("required revision is a future revision") => Self::FutureRevision,
            _ if has("database space exceeded") => Self::NoSpace,
            _ if has("too many operations") => Self::TooManyOps,
            _ if has("too many requests") => Self::TooManyRequests,
            _ if has("etcdserver: request is too large") => Self::RequestTooLarge,
            _ if has("larger than max") => Self::MessageTooLarge,
            _ if has("decoded message length too large") => Self::ResponseTooLarge,
            _ if text.starts_with("revd: the write was not applied") => Self::NotServing,
            _ if text.starts_with(NO_SERVER) => Self::NotServing,
            _ if has("--root-password-file, but authentication is off") => Self::NotServing,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_are_allowed_except_in_the_texts_that_cause_a_failover() {
        for (text, kind) in [
            (NO_LEADER, Some(StatusKind::NoLeader)),
            ("http://a:1: etcdserver: no leader", None),
            ("mvcc: required revision has been compacted", Some(StatusKind::Compacted)),
            ("grpc: received message larger than max (9 vs. 8)", Some(StatusKind::MessageTooLarge)),
            ("etcdserver: too large lease TTL", None),
        ] {
            assert_eq!(StatusKind::of(&Status::unknown(text)), kind, "{text}");
        }
    }
}
