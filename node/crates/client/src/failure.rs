//! Classification of failed calls, in a form that an application can match on.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use tonic::{Code, Status};

use crate::status_kind::{StatusKind, UNTRANSLATED_DENIED};

/// The cause of a failed call or login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FailureKind {
    /// The name did not resolve, or no connection was accepted.
    Unreachable,
    /// The endpoint did not respond in time.
    Timeout,
    /// The connection broke.
    ConnectionLost,
    /// The endpoint responded to the handshake in another protocol, or closed the connection
    /// without a response. Usually the URL has `http` in place of `https`, or the reverse.
    WrongScheme,
    /// The server certificate was not issued by a trusted CA.
    UnknownAuthority,
    /// The server certificate has expired, is for another name, or is otherwise invalid.
    InvalidServerCertificate,
    /// The server requires a client certificate, and none was presented.
    ClientCertificateRequired,
    /// The server rejected the client certificate.
    ClientCertificateRejected,
    /// The TLS handshake failed for another reason.
    Tls,
    /// The member has no leader: an election is in progress, or the member has no quorum.
    NoLeader,
    /// The member is a learner, which does not serve this method.
    Learner,
    /// Authentication is enabled, and the call had no credentials.
    CredentialsRequired,
    /// The token has expired or was invalidated.
    InvalidToken,
    /// The user name or the password is wrong.
    WrongPassword,
    /// The user lacks the permission.
    PermissionDenied,
}

impl FailureKind {
    /// Classifies a status, including one from a generated client of `revd_api`. Returns `None` for
    /// other errors, such as an invalid argument.
    ///
    /// If endpoints failed for different reasons, a specific cause takes precedence over a network
    /// failure. [`EndpointFailure::all_of`] returns each of them.
    #[must_use]
    pub fn of(status: &Status) -> Option<Self> {
        let mut kinds = EndpointFailure::all_of(status).iter().map(|failure| failure.kind);
        let specific = kinds.clone().find(|kind| !kind.is_network() && *kind != Self::Learner);
        specific.or_else(|| kinds.next()).or_else(|| Self::of_response(status))
    }

    fn of_response(status: &Status) -> Option<Self> {
        Some(match (status.code(), StatusKind::of(status)) {
            (Code::Unavailable, Some(StatusKind::NoLeader)) => Self::NoLeader,
            (_, Some(StatusKind::Learner)) => Self::Learner,
            (_, Some(StatusKind::UserEmpty)) => Self::CredentialsRequired,
            _ if is_token_error(status) => Self::InvalidToken,
            (_, Some(StatusKind::AuthFailed)) => Self::WrongPassword,
            (Code::PermissionDenied, _) => Self::PermissionDenied,
            _ if status.message() == UNTRANSLATED_DENIED => Self::PermissionDenied,
            (_, Some(StatusKind::NotServing)) => return None,
            (Code::DeadlineExceeded, _) => Self::Timeout,
            _ => return None,
        })
    }

    pub(crate) const fn is_certificate(self) -> bool {
        matches!(
            self,
            Self::UnknownAuthority
                | Self::InvalidServerCertificate
                | Self::ClientCertificateRequired
                | Self::ClientCertificateRejected
        )
    }

    const fn is_network(self) -> bool {
        matches!(self, Self::Unreachable | Self::Timeout | Self::ConnectionLost)
    }
}

/// Why one endpoint did not serve a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointFailure {
    /// The URL.
    pub endpoint: String,
    /// The cause.
    pub kind: FailureKind,
    /// A description of the cause, with the remedy if one is known.
    pub message: String,
}

impl EndpointFailure {
    /// The failures that led to a status, one for each endpoint that was tried. Empty if the status
    /// is a server's response.
    #[must_use]
    pub fn all_of(status: &Status) -> &[Self] {
        Attempts::of(status).map_or(&[], |attempts| &attempts.failures)
    }
}

impl fmt::Display for EndpointFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.message)
    }
}

/// The attempts of a call that got no response. Attached to the status as its error source.
#[derive(Clone, Debug, Default, thiserror::Error)]
#[error("{}", if *maybe_executed { "a server may have executed the request" }
    else { "no server has executed the request" })]
pub(crate) struct Attempts {
    pub(crate) failures: Vec<EndpointFailure>,
    pub(crate) maybe_executed: bool,
}

impl Attempts {
    pub(crate) fn of(status: &Status) -> Option<&Self> {
        status.source()?.downcast_ref()
    }

    /// Attaches these attempts to a status.
    pub(crate) fn explain(self, mut status: Status) -> Status {
        status.set_source(Arc::new(self));
        status
    }
}

/// Whether the server rejected the call because its token is missing or outdated.
pub(crate) fn is_token_error(status: &Status) -> bool {
    use StatusKind::{AuthOldRevision, InvalidAuthToken, UserEmpty};
    matches!(StatusKind::of(status), Some(UserEmpty | InvalidAuthToken | AuthOldRevision))
}

/// Whether it is known that no server has executed the request.
pub(crate) fn is_unexecuted(status: &Status) -> bool {
    match Attempts::of(status) {
        Some(attempts) => !attempts.maybe_executed,
        None if StatusKind::of(status) == Some(StatusKind::TooFewStarted) => true,
        None => matches!(
            FailureKind::of_response(status),
            Some(FailureKind::NoLeader | FailureKind::Learner)
        ),
    }
}
