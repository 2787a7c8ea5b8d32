//! The only place where a refusal becomes a gRPC status.
//!
//! Clients tell errors apart by code *and* text: Go's client library finds its typed error by the
//! text alone. So both are part of the interface, byte for byte. [`Refusal`] lists every text of
//! etcd that a member can send, in the order of etcd's declarations. A call may be refused by a
//! check of the request, by the replicated state, or by the driver; each refusal first becomes a
//! [`Refusal`]. Errors that only this server has ([`not_built`], a broken key space) have functions
//! of their own, so that nobody takes them for refusals of etcd's.

use revd_member::{CallError, Handle};
use revd_mvcc as mvcc;
use revd_replica as replica;
use revd_replica::auth::Refused;

use crate::limits::Exhausted;
use crate::status::{Code, Status};

macro_rules! refusals {
    ($($name:ident => $code:ident, $text:literal;)+) => {
        /// Why a call is refused: one variant for each text of etcd's.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Refusal {
            $(#[doc = concat!("`", $text, "`")] $name,)+
        }

        impl Refusal {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The code on the wire.
            pub const fn code(self) -> Code {
                match self { $(Self::$name => Code::$code,)+ }
            }

            /// The text on the wire.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

// Two rows carry `Unknown` although their names suggest another code (not enough started members,
// too many requests): that is what etcd really sends.
refusals! {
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
    TimeoutLeaderFailed => Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutConnectionLost => Unavailable,
        "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitApplied => Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long";
    Unhealthy => Unavailable, "etcdserver: unhealthy cluster";
    Corrupt => DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner => FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee => FailedPrecondition, "etcdserver: bad leader transferee";
    WrongDowngradeVersionFormat => InvalidArgument,
        "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTarget => InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable => FailedPrecondition,
        "etcdserver: cluster version not found during downgrade";
    DowngradeInProcess => FailedPrecondition,
        "etcdserver: cluster has a downgrade job in progress";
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
    LostWatcher => Unknown, "lost watcher waiting for delete";
    DeadlineExceeded => DeadlineExceeded, "context deadline exceeded";
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.code(), refusal.text())
    }
}

/// The status of a request that is invalid in itself.
pub fn invalid(why: mvcc::Invalid) -> Status {
    match why {
        mvcc::Invalid::EmptyKey => Refusal::EmptyKey.into(),
        mvcc::Invalid::ValueProvided => Refusal::ValueProvided.into(),
        mvcc::Invalid::LeaseProvided => Refusal::LeaseProvided.into(),
        mvcc::Invalid::TooManyOps => Refusal::TooManyOps.into(),
        mvcc::Invalid::DuplicateKey => Refusal::DuplicateKey.into(),
        // etcd looks up an operation without content like a key, and does not find it (rule 4.16).
        mvcc::Invalid::EmptyOperation => Refusal::KeyNotFound.into(),
        mvcc::Invalid::SortOption => Refusal::InvalidSortOption.into(),
        mvcc::Invalid::TooLarge => Refusal::RequestTooLarge.into(),
        other => Status::new(Code::InvalidArgument, other.to_string()),
    }
}

/// The status of a request that the key space refuses.
pub fn rejected(why: mvcc::Rejected) -> Status {
    match why {
        mvcc::Rejected::KeyNotFound => Refusal::KeyNotFound.into(),
        mvcc::Rejected::LeaseNotFound => Refusal::LeaseNotFound.into(),
        mvcc::Rejected::LeaseExists => Refusal::LeaseExists.into(),
        mvcc::Rejected::LeaseTtlTooLarge => Refusal::LeaseTtlTooLarge.into(),
        mvcc::Rejected::Compacted => Refusal::Compacted.into(),
        mvcc::Rejected::FutureRevision => Refusal::FutureRevision.into(),
        mvcc::Rejected::Invalid(why) => invalid(why),
        other => Status::new(Code::Unknown, other.to_string()),
    }
}

/// etcd's word for what the auth state does not allow.
pub const fn refused(why: Refused) -> Refusal {
    match why {
        Refused::Anonymous | Refused::NamelessUser => Refusal::UserEmpty,
        Refused::OldRevision => Refusal::AuthOldRevision,
        Refused::Denied => Refusal::PermissionDenied,
        Refused::UserNotFound => Refusal::UserNotFound,
        Refused::RoleNotFound => Refusal::RoleNotFound,
        Refused::UserExists => Refusal::UserAlreadyExists,
        Refused::RoleExists => Refusal::RoleAlreadyExists,
        Refused::NamelessRole => Refusal::RoleEmpty,
        Refused::NoRootUser => Refusal::RootUserNotExist,
        Refused::NoRootRole => Refusal::RootRoleNotExist,
        Refused::Invalid => Refusal::InvalidAuthManagement,
        Refused::RoleNotGranted => Refusal::RoleNotGranted,
        Refused::PermissionNotGranted => Refusal::PermissionNotGranted,
        Refused::TooLarge => Refusal::RequestTooLarge,
    }
}

/// The status of a call that the driver did not carry out.
pub fn call_failed(why: CallError) -> Status {
    match why {
        CallError::Rejected(replica::Rejected::KeySpace(why)) => rejected(why),
        CallError::Rejected(replica::Rejected::NoSpace) => Refusal::NoSpace.into(),
        CallError::Rejected(replica::Rejected::Auth(why)) => refused(why).into(),
        CallError::Rejected(replica::Rejected::Corrupt) => Refusal::Corrupt.into(),
        CallError::Rejected(replica::Rejected::MemberNotFound) => Refusal::MemberNotFound.into(),
        CallError::Rejected(replica::Rejected::MemberExists) => Refusal::MemberExists.into(),
        CallError::Rejected(replica::Rejected::PeerUrlExists) => Refusal::PeerUrlExists.into(),
        CallError::Rejected(replica::Rejected::NotLearner) => Refusal::MemberNotLearner.into(),
        CallError::Rejected(replica::Rejected::LastVoter) => Refusal::MemberNotEnoughStarted.into(),
        // Writes go to the source by then, or come back from there: the client tries again.
        CallError::Rejected(
            replica::Rejected::Following
            | replica::Rejected::NotFollowing
            | replica::Rejected::Overtaken,
        ) => Refusal::Unhealthy.into(),
        CallError::NoLeaderInTime => Refusal::DeadlineExceeded.into(),
        CallError::Dropped => Refusal::ProposalDropped.into(),
        CallError::NotCaughtUp => Refusal::LearnerNotReady.into(),
        CallError::NotLeader => Refusal::NotLeader.into(),
        CallError::Unhealthy => Refusal::Unhealthy.into(),
        CallError::NotEnoughStarted => Refusal::MemberNotEnoughStarted.into(),
        CallError::TooManyLearners => Refusal::TooManyLearners.into(),
        CallError::Unanswered => Refusal::TimeoutConnectionLost.into(),
        CallError::BadTransferee => Refusal::BadLeaderTransferee.into(),
        CallError::TransferTimeout => Refusal::TransferTimeout.into(),
        CallError::TooLarge => Refusal::RequestTooLarge.into(),
        CallError::TooManyRequests => Refusal::TooManyRequests.into(),
        CallError::Timeout => Refusal::Timeout.into(),
        CallError::NoLeader => Refusal::NoLeader.into(),
        CallError::LeaderChanged => Refusal::LeaderChanged.into(),
        CallError::NotPrimary => Refusal::NotPrimaryLessor.into(),
        CallError::Stopped => Refusal::Stopped.into(),
    }
}

/// The status of a read that failed.
pub fn read_failed(handle: &Handle, why: mvcc::ReadError) -> Status {
    match why {
        mvcc::ReadError::Rejected(why) => rejected(why),
        // The client has gone, so it does not see this status.
        mvcc::ReadError::Abandoned => Refusal::RequestCanceled.into(),
        mvcc::ReadError::Fatal(why) => broken(handle, why),
        why => Status::internal(why.to_string()),
    }
}

/// As [`read_failed`], for a read on another thread.
pub fn of_read(handle: &Handle) -> impl FnOnce(mvcc::ReadError) -> Status + Send + use<> {
    let handle = handle.clone();
    move |why| read_failed(&handle, why)
}

/// The status of a read that failed because of the disk or the tree. This is no refusal: the client
/// gets the reason, a line is logged, and the member is told of the damage. If the key space was
/// closed, its member has stopped.
pub fn broken(handle: &Handle, why: mvcc::Fatal) -> Status {
    if matches!(why, mvcc::Fatal::Closed) {
        return Refusal::Stopped.into();
    }
    if matches!(why, mvcc::Fatal::EventsTooLarge { .. }) {
        return Status::new(Code::ResourceExhausted, format!("revd: {why}"));
    }
    tracing::error!(error = %why, "failed to read the key space");
    let status = Status::new(Code::DataLoss, format!("failed to read the key space: {why}"));
    if why.is_damage() {
        handle.damaged(why);
    }
    status
}

/// The status if an answer does not belong to its command, which is a fault of this program.
pub fn misanswered() -> Status {
    Status::internal("the member gave an answer of another kind of request")
}

/// The status of a call for which its client gets no more memory.
pub fn exhausted(why: Exhausted) -> Status {
    Status::new(Code::ResourceExhausted, format!("revd: {why}"))
}

/// The status of a method that is not built yet.
pub fn not_built(what: &str) -> Status {
    Status::new(Code::Unimplemented, format!("{what} is not part of this version of revd"))
}

#[cfg(test)]
#[path = "errors_tests.rs"]
mod tests;
