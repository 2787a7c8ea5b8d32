//! Why a call fails, in the terms that the pages distinguish.

use http::StatusCode;
use revd_client::FailureKind;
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
            Self::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
            Self::Uncertain => ("uncertain", StatusCode::GATEWAY_TIMEOUT),
            Self::Failed => ("failed", StatusCode::UNPROCESSABLE_ENTITY),
        }
    }
}

/// A part of an etcd error, and what a user of the console can do about it.
const REMEDIES: [(&str, Kind, &str); 11] = [
    ("permission denied", Kind::Denied, "log in as a user whose roles allow this"),
    ("authentication failed", Kind::Login, "check both"),
    (
        "has been compacted",
        Kind::Compacted,
        "choose a later revision, or use revctl with an archive",
    ),
    ("future revision", Kind::Invalid, "choose an earlier revision"),
    ("no leader", Kind::Unavailable, "this needs a quorum; see the overview"),
    ("space exceeded", Kind::Failed, "the overview says how to free space"),
    ("is too large", Kind::Invalid, "use a smaller value, or raise `--max-request-bytes`"),
    ("larger than max", Kind::Invalid, "use a smaller value, or raise `--max-request-bytes`"),
    ("supported for learner", Kind::Failed, "use the console of a voting member"),
    ("in sync with leader", Kind::Failed, "start the learner, and wait until its lag is 0"),
    ("unhealthy cluster", Kind::Failed, "wait until the other members have been up for 5 s"),
];

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let text = status.message().trim_start_matches("etcdserver: ").trim_start_matches("mvcc: ");
        if let Some((_, kind, remedy)) = REMEDIES.iter().find(|known| text.contains(known.0)) {
            return kind.error(format!("{text}; {remedy}"));
        }
        let kind = match status.code() {
            _ if FailureKind::of(&status) == Some(FailureKind::CredentialsRequired) => Kind::Login,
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
        let says = |text| revd_admin::failure::says(&error, text);
        let is_uncertain =
            (error.is_uncertain() && !says("unhealthy cluster")) || says("space exceeded");
        match Self::from(error) {
            Self { message, .. } if is_uncertain => Kind::Uncertain.error(format!(
                "{message}; the change may have been applied, so reload before you retry"
            )),
            certain => certain,
        }
    }
}
