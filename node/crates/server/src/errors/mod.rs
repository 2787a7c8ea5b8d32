//! etcd's error table, and the conversion of revd's errors to gRPC statuses.
//!
//! Clients identify an error by its code *and* its message: etcd's Go client selects its typed
//! error by the message only. Both are therefore part of the API, byte for byte. [`EtcdError`]
//! lists every etcd error that a member can return, in the order in which etcd declares them.
//! Request validation, the replicated state machine and the member's Raft event loop each have
//! their own error type, which is mapped to an [`EtcdError`] here. Errors that only revd has
//! (such as a failed storage read) have separate functions, so that they are not mistaken
//! for etcd's.

use revd_member::{CallError, Handle, Interruption, WriteError};
use revd_mvcc as mvcc;
use revd_replica as replica;
use revd_replica::auth::Refused;
use revd_replica::tenancy::{BYTES_MAX, ITEMS_MAX};

use crate::limits::Exhausted;
use crate::status::{Code, Status};

macro_rules! etcd_errors {
    ($($name:ident => $code:ident, $text:literal;)+) => {
        /// An error that etcd defines. There is one variant for each message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum EtcdError {
            $(#[doc = concat!("`", $text, "`")] $name,)+
        }

        impl EtcdError {
            /// All variants, in etcd's order.
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$name,)+];

            /// The gRPC status code.
            pub(crate) const fn code(self) -> Code {
                match self { $(Self::$name => Code::$code,)+ }
            }

            /// The gRPC status message.
            pub(crate) const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

// `MemberNotEnoughStarted` and `TooManyRequests` have the code `Unknown`, although their names
// suggest another one. That is the code etcd sends.
etcd_errors! {
    EmptyKey => InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound => InvalidArgument, "etcdserver: key not found";
    ValueProvided => InvalidArgument, "etcdserver: value is provided";
    LeaseProvided => InvalidArgument, "etcdserver: lease is provided";
    TooManyOps => InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey => InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidClientApiVersion => InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption => InvalidArgument, "etcdserver: invalid sort option";
    Compacted => OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision => OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace => ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    LeaseNotFound => NotFound, "etcdserver: requested lease not found";
    LeaseExists => FailedPrecondition, "etcdserver: lease already exists";
    LeaseTtlTooLarge => OutOfRange, "etcdserver: too large lease TTL";
    WatchCanceled => Cancelled, "etcdserver: watch canceled";
    MemberExists => FailedPrecondition, "etcdserver: member ID already exist";
    PeerUrlExists => FailedPrecondition, "etcdserver: Peer URLs already exists";
    MemberNotEnoughStarted => Unknown,
        "etcdserver: re-configuration failed due to not enough started members";
    MemberBadUrls => InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound => NotFound, "etcdserver: member not found";
    MemberNotLearner => FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady => FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners => FailedPrecondition, "etcdserver: too many learner members in cluster";
    RequestTooLarge => InvalidArgument, "etcdserver: request is too large";
    TooManyRequests => Unknown, "etcdserver: too many requests";
    RootUserNotExist => FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist => FailedPrecondition, "etcdserver: root user does not have root role";
    UserAlreadyExists => FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty => InvalidArgument, "etcdserver: user name is empty";
    UserNotFound => FailedPrecondition, "etcdserver: user name not found";
    RoleAlreadyExists => FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound => FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty => InvalidArgument, "etcdserver: role name is empty";
    AuthFailed => InvalidArgument,
        "etcdserver: authentication failed, invalid user ID or password";
    PermissionNotGiven => InvalidArgument, "etcdserver: permission not given";
    PermissionDenied => PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted => FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted => FailedPrecondition,
        "etcdserver: permission is not granted to the role";
    AuthNotEnabled => FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken => Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthManagement => InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision => InvalidArgument, "etcdserver: revision of auth store is old";
    NoLeader => Unavailable, "etcdserver: no leader";
    NotLeader => FailedPrecondition, "etcdserver: not leader";
    LeaderChanged => Unavailable, "etcdserver: leader changed";
    NotCapable => FailedPrecondition, "etcdserver: not capable";
    Stopped => Unavailable, "etcdserver: server stopped";
    Timeout => Unavailable, "etcdserver: request timed out";
    TimeoutConnectionLost => Unavailable,
        "etcdserver: request timed out, possibly due to connection lost";
    Unhealthy => Unavailable, "etcdserver: unhealthy cluster";
    Corrupt => DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner => FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee => FailedPrecondition, "etcdserver: bad leader transferee";
    WrongDowngradeVersionFormat => InvalidArgument,
        "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTarget => InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable => FailedPrecondition,
        "etcdserver: cluster version not found during downgrade";
    RequestCanceled => Cancelled, "etcdserver: request canceled";
    RangeStreamSort => Unimplemented, "RangeStream does not support custom sort orders";
    RangeStreamFilter => Unimplemented, "RangeStream does not support revision filters";
    NoPasswordUser => Unknown,
        "auth: authentication failed, password was given for no password user";
    PasswordTooLong => Unknown, "bcrypt: password length exceeds 72 bytes";
    UnknownMethod => Unknown, "etcdserver: unknown method";
    TransferTimeout => Unknown, "etcdserver: request timed out, leader transfer took too long";
    NotPrimaryLessor => Unknown, "not a primary lessor";
    ProposalDropped => Unknown, "raft proposal dropped";
    ElectionNoLeader => Unknown, "election: no leader";
    ElectionNotLeader => Unknown, "election: not leader";
    ElectionLeaderMissing => Unknown, "\"leader\" field must be provided";
    SessionExpired => Unknown, "mutex: session is expired";
    DeadlineExceeded => DeadlineExceeded, "context deadline exceeded";
}

impl From<EtcdError> for Status {
    fn from(error: EtcdError) -> Self {
        Self::new(error.code(), error.text())
    }
}

/// The status for a request that is invalid regardless of the store's state.
pub(crate) fn invalid(why: mvcc::store::Invalid) -> Status {
    match why {
        mvcc::store::Invalid::EmptyKey => EtcdError::EmptyKey.into(),
        mvcc::store::Invalid::ValueProvided => EtcdError::ValueProvided.into(),
        mvcc::store::Invalid::LeaseProvided => EtcdError::LeaseProvided.into(),
        mvcc::store::Invalid::TooManyOps => EtcdError::TooManyOps.into(),
        mvcc::store::Invalid::DuplicateKey => EtcdError::DuplicateKey.into(),
        // etcd reports an empty transaction operation as "key not found".
        mvcc::store::Invalid::EmptyOperation => EtcdError::KeyNotFound.into(),
        mvcc::store::Invalid::SortOption => EtcdError::InvalidSortOption.into(),
        mvcc::store::Invalid::TooLarge => EtcdError::RequestTooLarge.into(),
        other => Status::new(Code::InvalidArgument, other.to_string()),
    }
}

/// The status for a request that the key space rejects.
pub(crate) fn rejected(why: mvcc::store::Rejected) -> Status {
    match why {
        mvcc::store::Rejected::KeyNotFound => EtcdError::KeyNotFound.into(),
        mvcc::store::Rejected::LeaseNotFound => EtcdError::LeaseNotFound.into(),
        mvcc::store::Rejected::LeaseExists => EtcdError::LeaseExists.into(),
        mvcc::store::Rejected::LeaseTtlTooLarge => EtcdError::LeaseTtlTooLarge.into(),
        mvcc::store::Rejected::Compacted => EtcdError::Compacted.into(),
        mvcc::store::Rejected::FutureRevision => EtcdError::FutureRevision.into(),
        mvcc::store::Rejected::Invalid(why) => invalid(why),
        mvcc::store::Rejected::OverQuota(_) => {
            Status::new(Code::FailedPrecondition, format!("revd: {why}"))
        }
        other => Status::new(Code::Unknown, other.to_string()),
    }
}

/// The etcd error for a denied request or a rejected change to users and roles.
pub(crate) const fn refused(why: Refused) -> EtcdError {
    match why {
        Refused::Anonymous | Refused::NamelessUser => EtcdError::UserEmpty,
        Refused::OldRevision => EtcdError::AuthOldRevision,
        Refused::Denied => EtcdError::PermissionDenied,
        Refused::UserNotFound => EtcdError::UserNotFound,
        Refused::RoleNotFound => EtcdError::RoleNotFound,
        Refused::UserExists => EtcdError::UserAlreadyExists,
        Refused::RoleExists => EtcdError::RoleAlreadyExists,
        Refused::NamelessRole => EtcdError::RoleEmpty,
        Refused::NoRootUser => EtcdError::RootUserNotExist,
        Refused::NoRootRole => EtcdError::RootRoleNotExist,
        Refused::Invalid => EtcdError::InvalidAuthManagement,
        Refused::RoleNotGranted => EtcdError::RoleNotGranted,
        Refused::PermissionNotGranted => EtcdError::PermissionNotGranted,
        Refused::TooLarge => EtcdError::RequestTooLarge,
    }
}

/// The status for a failed write.
pub(crate) fn write_failed(why: WriteError) -> Status {
    match why {
        // etcd's text for a timeout stands for an unknown outcome.
        WriteError::NotApplied(CallError::Timeout) => Status::new(
            Code::DeadlineExceeded,
            "revd: the write was not applied, because this member could not propose it in time; \
             check its disk space and its link to the leader",
        ),
        WriteError::NotApplied(cause) => call_failed(cause),
        WriteError::OutcomeUnknown(why) => interrupted(why),
    }
}

/// The status for a write that may take effect. etcd's Go client repeats no write after one of
/// these, whereas it does after `DEADLINE_EXCEEDED` and `CANCELLED`.
pub(crate) fn interrupted(why: Interruption) -> Status {
    match why {
        Interruption::Stopped => EtcdError::Stopped.into(),
        Interruption::ResponseLost => EtcdError::TimeoutConnectionLost.into(),
        _ => EtcdError::Timeout.into(),
    }
}

/// The status for a call to the member that has changed nothing.
pub(crate) fn call_failed(why: CallError) -> Status {
    match why {
        CallError::Rejected(replica::Rejected::KeySpace(why)) => rejected(why),
        CallError::Rejected(replica::Rejected::NoSpace) => EtcdError::NoSpace.into(),
        CallError::Rejected(replica::Rejected::Auth(why)) => refused(why).into(),
        CallError::Rejected(replica::Rejected::Corrupt) => EtcdError::Corrupt.into(),
        CallError::Rejected(replica::Rejected::MemberNotFound) => EtcdError::MemberNotFound.into(),
        CallError::Rejected(replica::Rejected::MemberExists) => EtcdError::MemberExists.into(),
        CallError::Rejected(replica::Rejected::PeerUrlExists) => EtcdError::PeerUrlExists.into(),
        CallError::Rejected(replica::Rejected::NotLearner) => EtcdError::MemberNotLearner.into(),
        CallError::Rejected(replica::Rejected::LastVoter) => {
            EtcdError::MemberNotEnoughStarted.into()
        }
        // A live migration started or ended while the write was in flight. The client retries, and
        // its write is then routed to the right cluster.
        CallError::Rejected(
            replica::Rejected::Following
            | replica::Rejected::NotFollowing
            | replica::Rejected::Overtaken,
        ) => EtcdError::Unhealthy.into(),
        CallError::Rejected(replica::Rejected::TooManyLimits) => too_many_limits(),
        CallError::NoLeaderInTime => EtcdError::DeadlineExceeded.into(),
        CallError::Dropped => EtcdError::ProposalDropped.into(),
        CallError::NotCaughtUp => EtcdError::LearnerNotReady.into(),
        CallError::NotLeader => EtcdError::NotLeader.into(),
        CallError::Unhealthy => EtcdError::Unhealthy.into(),
        CallError::NotEnoughStarted => EtcdError::MemberNotEnoughStarted.into(),
        CallError::TooManyLearners => EtcdError::TooManyLearners.into(),
        CallError::Unanswered => EtcdError::TimeoutConnectionLost.into(),
        CallError::BadTransferee => EtcdError::BadLeaderTransferee.into(),
        CallError::TransferTimeout => EtcdError::TransferTimeout.into(),
        CallError::TooLarge => EtcdError::RequestTooLarge.into(),
        CallError::TooManyRequests => EtcdError::TooManyRequests.into(),
        CallError::Timeout => EtcdError::Timeout.into(),
        CallError::NoLeader => EtcdError::NoLeader.into(),
        CallError::DiskFull => Status::new(Code::Unavailable, revd_client::DISK_FULL),
        CallError::LeaderChanged => EtcdError::LeaderChanged.into(),
        CallError::NotPrimary => EtcdError::NotPrimaryLessor.into(),
        CallError::Stopped => EtcdError::Stopped.into(),
    }
}

fn too_many_limits() -> Status {
    let text = format!(
        "revd: a cluster can have {ITEMS_MAX} quotas and as many users with limits, of {BYTES_MAX} \
         bytes in all; remove some",
    );
    Status::new(Code::FailedPrecondition, text)
}

/// The status for a failed read.
pub(crate) fn read_failed(handle: &Handle, why: mvcc::store::ReadError) -> Status {
    match why {
        mvcc::store::ReadError::Rejected(why) => rejected(why),
        // The client has disconnected or canceled, so it does not see this status.
        mvcc::store::ReadError::Abandoned => EtcdError::RequestCanceled.into(),
        mvcc::store::ReadError::Fatal(why) => broken(handle, why),
        why => Status::internal(why.to_string()),
    }
}

/// [`read_failed`] as a closure that can be sent to another thread.
pub(crate) fn of_read(
    handle: &Handle,
) -> impl FnOnce(mvcc::store::ReadError) -> Status + Send + use<> {
    let handle = handle.clone();
    move |why| read_failed(&handle, why)
}

/// The status for a read that failed in the storage layer.
///
/// An I/O error or corruption is logged and returned to the client as `DATA_LOSS`, and is
/// also reported to the member. A closed key space means that the member has stopped.
pub(crate) fn broken(handle: &Handle, why: mvcc::store::Fatal) -> Status {
    if matches!(why, mvcc::store::Fatal::Closed) {
        return EtcdError::Stopped.into();
    }
    if matches!(why, mvcc::store::Fatal::EventsTooLarge { .. }) {
        return Status::new(Code::ResourceExhausted, format!("revd: {why}"));
    }
    // The caller should have repeated the read. It must never count as damage.
    if revd_mvcc::internal::is_postponement(&why) {
        return Status::internal(why.to_string());
    }
    tracing::error!(error = %why, "failed to read the key space");
    let status = Status::new(Code::DataLoss, format!("failed to read the key space: {why}"));
    handle.damaged(why);
    status
}

/// The status for a result whose type does not match the proposed command. This is a bug in revd.
pub(crate) fn misanswered() -> Status {
    Status::internal("internal error: the result of the proposal does not match its request type")
}

/// The status for a call that exceeds the client memory budget.
pub(crate) fn exhausted(why: Exhausted) -> Status {
    Status::new(Code::ResourceExhausted, format!("revd: {why}"))
}

/// The status for a response that exceeds the client memory budget. Unlike with [`exhausted`], the
/// request has been executed.
pub(crate) fn response_exhausted(why: Exhausted) -> Status {
    Status::new(Code::ResourceExhausted, format!("revd: {}", why.of_response()))
}

#[cfg(test)]
mod tests;
