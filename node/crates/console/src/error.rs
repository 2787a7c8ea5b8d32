//! Why a call fails, in the terms that the pages distinguish.

use http::StatusCode;
use revd_client::StatusKind;
use tonic::{Code, Status};

pub(crate) type Result<T> = std::result::Result<T, Error>;

const MESSAGE_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Invalid,
    Login,
    Denied,
    NotFound,
    Conflict,
    Compacted,
    Busy,
    /// The request is for the console of another member, and was not executed.
    Misdirected,
    Unavailable,
    /// A write may have been applied.
    Uncertain,
    Failed,
}

#[derive(Debug)]
pub(crate) struct Error {
    pub(crate) kind: Kind,
    pub(crate) message: String,
}

impl Kind {
    pub(crate) fn error(self, message: impl Into<String>) -> Error {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Error { kind: self, message }
    }

    pub(crate) const fn name_and_status(self) -> (&'static str, StatusCode) {
        match self {
            Self::Invalid => ("invalid", StatusCode::BAD_REQUEST),
            Self::Login => ("login", StatusCode::UNAUTHORIZED),
            Self::Denied => ("denied", StatusCode::FORBIDDEN),
            Self::NotFound => ("not-found", StatusCode::NOT_FOUND),
            Self::Conflict => ("conflict", StatusCode::CONFLICT),
            Self::Compacted => ("compacted", StatusCode::GONE),
            Self::Busy => ("busy", StatusCode::TOO_MANY_REQUESTS),
            Self::Misdirected => ("misdirected", StatusCode::MISDIRECTED_REQUEST),
            Self::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
            Self::Uncertain => ("uncertain", StatusCode::GATEWAY_TIMEOUT),
            Self::Failed => ("failed", StatusCode::UNPROCESSABLE_ENTITY),
        }
    }
}

/// An error of the API, and what a user of the console can do about it.
const REMEDIES: [(StatusKind, Kind, &str); 12] = [
    (StatusKind::PermissionDenied, Kind::Denied, "log in as a user whose roles allow this"),
    (StatusKind::AuthFailed, Kind::Login, "check both"),
    (StatusKind::NoPasswordUser, Kind::Login, "check both"),
    (
        StatusKind::Compacted,
        Kind::Compacted,
        "choose a later revision, or use revctl with an archive",
    ),
    (StatusKind::FutureRevision, Kind::Invalid, "choose an earlier revision"),
    (StatusKind::NoLeader, Kind::Unavailable, "this needs a quorum; see the overview"),
    (StatusKind::NoSpace, Kind::Failed, "the overview says how to free space"),
    (
        StatusKind::RequestTooLarge,
        Kind::Invalid,
        "use a smaller value, or raise `--max-request-bytes`",
    ),
    (
        StatusKind::MessageTooLarge,
        Kind::Invalid,
        "use a smaller value, or raise `--max-request-bytes`",
    ),
    (StatusKind::Learner, Kind::Failed, "use the console of a voting member"),
    (StatusKind::LearnerNotReady, Kind::Failed, "start the learner, and wait until its lag is 0"),
    (StatusKind::Unhealthy, Kind::Failed, "wait until the other members have been up for 5 s"),
];

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let text = status.message().trim_start_matches("etcdserver: ").trim_start_matches("mvcc: ");
        let cause = StatusKind::of(&status);
        if let Some((_, kind, remedy)) = REMEDIES.iter().find(|known| cause == Some(known.0)) {
            return kind.error(format!("{text}; {remedy}"));
        }
        let kind = match status.code() {
            _ if cause == Some(StatusKind::UserEmpty) => Kind::Login,
            Code::Unauthenticated => Kind::Login,
            Code::PermissionDenied => Kind::Denied,
            Code::InvalidArgument => Kind::Invalid,
            Code::NotFound => Kind::NotFound,
            Code::ResourceExhausted => Kind::Busy,
            Code::Unavailable | Code::DeadlineExceeded => Kind::Unavailable,
            _ => Kind::Failed,
        };
        kind.error(text)
    }
}

impl From<revd_client::Error> for Error {
    fn from(error: revd_client::Error) -> Self {
        error.status().map_or_else(|| Kind::Failed.error(error.to_string()), |it| it.clone().into())
    }
}

impl From<revd_admin::failure::Failure> for Error {
    fn from(failure: revd_admin::failure::Failure) -> Self {
        Kind::Failed.error(failure.message)
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Self {
        Kind::Failed.error(format!("cannot decode the member's response: {error}"))
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Kind::Uncertain.error(format!("the request ended without a result: {error}"))
    }
}

impl Error {
    pub(crate) fn of_write(error: revd_client::Error) -> Self {
        // A server can report a lack of space after it has applied the request.
        let is_uncertain = error.is_uncertain() || error.is(StatusKind::NoSpace);
        match Self::from(error) {
            Self { message, .. } if is_uncertain => Kind::Uncertain.error(format!(
                "{message}; the change may have been applied, so reload before you retry"
            )),
            certain => certain,
        }
    }
}
