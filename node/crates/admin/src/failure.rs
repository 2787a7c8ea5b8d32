//! How an operation fails: a message for the user, and etcdctl's exit code.

use std::error::Error;
use std::fmt;

use revd_client::{ConnectError, Status, StatusKind};

use crate::diagnosis::describe;

/// The result of an operation.
pub type Outcome<T = ()> = Result<T, Failure>;

/// The first words of the client's names for operations that change nothing.
const READ_VERBS: [&str; 7] = ["read", "list", "hash", "watch", "observe", "download", "log"];

/// etcdctl's exit codes.
pub mod code {
    /// Any failure without a code of its own.
    pub const ERROR: u8 = 1;
    /// The connection or the login has failed.
    pub const BAD_CONNECTION: u8 = 2;
    /// The input is malformed.
    pub const INVALID_INPUT: u8 = 3;
    /// A valid flag has an unsupported value.
    pub const BAD_FEATURE: u8 = 4;
    /// The user has cancelled the operation.
    pub const INTERRUPTED: u8 = 5;
    /// The arguments are invalid.
    pub const BAD_ARGUMENTS: u8 = 128;
}

/// Why an operation has failed. Remedies name the commands and flags of `revctl`.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// One sentence with the cause and the remedy. If it is empty, nothing is printed.
    pub message: String,
    /// The error of the API that has caused it, if any.
    pub kind: Option<StatusKind>,
}

impl Failure {
    /// A failure with this exit code.
    pub fn new(code: u8, message: impl fmt::Display) -> Self {
        Self { code, message: message.to_string(), kind: None }
    }

    /// A failure with [`code::ERROR`].
    pub fn error(message: impl fmt::Display) -> Self {
        Self::new(code::ERROR, message)
    }

    /// A failure with [`code::BAD_ARGUMENTS`].
    pub fn bad_arguments(message: impl fmt::Display) -> Self {
        Self::new(code::BAD_ARGUMENTS, message)
    }

    /// Exits without a message, because the command has already reported the cause.
    pub const fn silent(code: u8) -> Self {
        Self { code, message: String::new(), kind: None }
    }

    /// Replaces the exit code.
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Whether the cluster has rejected a write because its quota or its disk is full.
    pub fn is_out_of_space(&self) -> bool {
        self.kind == Some(StatusKind::NoSpace)
    }

    /// Describes an error with its causes, omitting those that the text already contains.
    pub fn from_error(error: &(dyn Error + 'static)) -> Self {
        Self::error(revd_net::fields::causes(error))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Failure {}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        revd_client::Error::Call { attempt: String::new(), status }.into()
    }
}

impl From<revd_client::Error> for Failure {
    fn from(error: revd_client::Error) -> Self {
        let revd_client::Error::Call { attempt, status } = &error else {
            return Self::error(error);
        };
        let cause = describe(status);
        let message = match attempt.split(' ').next().unwrap_or_default() {
            verb if !error.is_uncertain() || READ_VERBS.contains(&verb) => cause,
            // The server's text says that the request was executed.
            _ if error.is(StatusKind::ResponseNotSent) => cause,
            "" => format!("{cause}; if the request was a write, it may have been applied"),
            _ => format!("{cause}; the request to {attempt} may have been applied"),
        };
        Self { code: code::ERROR, message, kind: StatusKind::of(status) }
    }
}

impl From<revd_archive::Error> for Failure {
    fn from(error: revd_archive::Error) -> Self {
        match error {
            // A visitor's own failure keeps its exit code.
            revd_archive::Error::Visitor(it) => it.downcast::<Self>().unwrap_or_else(Self::error),
            other => Self::error(other),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            // The user name is left out, because a mistyped one can contain the password.
            ConnectError::LogIn { status, .. } => Self {
                code: code::BAD_CONNECTION,
                message: describe(&status),
                kind: StatusKind::of(&status),
            },
            ConnectError::NoEndpoint => {
                let text = "--endpoints is empty; set it to a URL such as http://127.0.0.1:2379";
                Self::new(code::BAD_CONNECTION, text)
            }
            // etcdctl notices these only when the request fails.
            ConnectError::Endpoint { .. } | ConnectError::Token => Self::error(error),
            other => Self::new(code::BAD_CONNECTION, other),
        }
    }
}

/// Whether the server or its gRPC library has rejected a request for its size.
pub fn is_too_large(error: &revd_client::Error) -> bool {
    error.is(StatusKind::RequestTooLarge)
        || error.is(StatusKind::MessageTooLarge)
        || error.is(StatusKind::ResponseTooLarge)
        || error.is(StatusKind::ResponseNotSent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_without_a_definite_result_may_have_been_applied() {
        let is_uncertain = |attempt: &str, text: &str| {
            let (attempt, status) = (attempt.to_owned(), Status::unavailable(text));
            let failure = Failure::from(revd_client::Error::Call { attempt, status });
            failure.message.ends_with("may have been applied")
        };
        assert!(is_uncertain("put a", "etcdserver: request timed out"));
        assert!(is_uncertain("", "etcdserver: request timed out"));
        assert!(!is_uncertain("read a", "etcdserver: request timed out"));
        assert!(!is_uncertain("put a", "etcdserver: no leader"));
        assert!(!is_uncertain("add a member", "etcdserver: unhealthy cluster"));
    }

    #[test]
    fn the_kind_comes_from_the_status_and_not_from_a_key() {
        let text = "etcdserver: mvcc: database space exceeded";
        assert!(Failure::from(Status::resource_exhausted(text)).is_out_of_space());
        let (attempt, status) = (format!("put {text:?}"), Status::unavailable("gone"));
        assert!(!Failure::from(revd_client::Error::Call { attempt, status }).is_out_of_space());
    }
}
