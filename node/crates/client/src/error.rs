//! The client's error type, and which errors are transient or leave the outcome uncertain.

use bytes::Bytes;
use tonic::{Code, Status};

use crate::failure::{Attempts, EndpointFailure, FailureKind};
use crate::status_kind::StatusKind;

/// An error from a call, watch, session, lock or election.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server rejected the call, or no response arrived.
    #[error("cannot {attempt}: {}", describe_status(status))]
    Call {
        /// The operation and its object, such as `put "name"`.
        attempt: String,
        /// The server's status, or the client's own if no response arrived.
        status: Status,
    },
    /// A response is malformed or unexpected.
    #[error("cannot {attempt}: unexpected response: {why}")]
    Answer {
        /// The operation and its object.
        attempt: String,
        /// What is wrong with the response.
        why: String,
    },
    /// Revisions that a watch has not delivered yet were compacted.
    #[error(
        "cannot watch {keys}: the history up to revision {revision} was compacted; read the keys \
         again, and watch from the revision after that read"
    )]
    Compacted {
        /// The keys.
        keys: String,
        /// The oldest revision from which a watch can start.
        revision: i64,
    },
    /// The cluster's revision is below one that a watch has seen.
    #[error(
        "cannot watch {keys}: the revision went back from {seen} to {current}, so the cluster was \
         restored from a backup or replaced; read the keys again, and watch from the revision \
         after that read"
    )]
    #[non_exhaustive]
    RevisionWentBack {
        /// The keys.
        keys: String,
        /// The highest revision that was seen before.
        seen: i64,
        /// The cluster's revision now.
        current: i64,
    },
    /// A snapshot does not match its checksum.
    #[error("the snapshot does not match its SHA-256 checksum; discard it and download it again")]
    SnapshotChecksum,
    /// The session's lease was revoked or has expired, or may have expired because renewals failed.
    #[error("lease {lease:x} was revoked or may have expired; start a new session")]
    LeaseEnded {
        /// The lease.
        lease: i64,
    },
    /// The key of a lock holder, leader or waiter was deleted from its queue.
    #[error(
        "the lock or election key {} was deleted, or its lease expired; lock or campaign again",
        quote_key(key)
    )]
    PlaceLost {
        /// The deleted key.
        key: Bytes,
    },
}

impl Error {
    pub(crate) fn of_call(attempt: String) -> impl FnOnce(Status) -> Self {
        move |status| Self::Call { attempt, status }
    }

    /// The gRPC status of an [`Error::Call`].
    #[must_use]
    pub const fn status(&self) -> Option<&Status> {
        match self {
            Self::Call { status, .. } => Some(status),
            _ => None,
        }
    }

    /// The cause of a failed call, if it concerns the connection, the leader or the credentials.
    #[must_use]
    pub fn kind(&self) -> Option<FailureKind> {
        self.status().and_then(FailureKind::of)
    }

    /// Whether a call has failed with this error of the API.
    #[must_use]
    pub fn is(&self, kind: StatusKind) -> bool {
        self.status().and_then(StatusKind::of) == Some(kind)
    }

    /// Whether the call may have been executed despite the error. False if nothing was sent, or if
    /// the server rejected the request.
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        use StatusKind::{RaftStopped, ResponseNotSent, ResponseTooLarge, Stopped, Timeout};
        let Some(status) = self.status() else { return false };
        match (Attempts::of(status), StatusKind::of(status)) {
            (Some(attempts), _) => attempts.maybe_executed && is_transient_status(status),
            (_, Some(ResponseNotSent | ResponseTooLarge)) => true,
            (_, Some(Timeout | Stopped | RaftStopped) | None) => is_transient_status(status),
            // Many rejections have the code `Unknown` or `Unavailable`.
            (_, Some(_)) => false,
        }
    }

    /// Whether the call failed for lack of a working server, so that it may succeed later. A write
    /// is safe to retry only if the error is not also [uncertain](Self::is_uncertain).
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.status().is_some_and(is_transient_status)
    }

    /// Whether the call was rejected because users or roles changed concurrently.
    pub(crate) fn is_auth_revision_old(&self) -> bool {
        self.is(StatusKind::AuthOldRevision)
    }
}

/// Whether the status says nothing about the request itself, so that a retry may succeed.
pub(crate) fn is_transient_status(status: &Status) -> bool {
    use Code::{Aborted, Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(
        status.code(),
        Aborted | Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown
    ) && !matches!(
        StatusKind::of(status),
        Some(StatusKind::PasswordTooLong | StatusKind::NoPasswordUser)
    )
}

/// Formats a status with the endpoint failures that its message lacks. The message of a timeout is
/// etcd's, and names no endpoints.
pub(crate) fn describe_status(status: &Status) -> String {
    let failures = EndpointFailure::all_of(status).iter().map(ToString::to_string);
    let details: String = failures
        .filter(|failure| !status.message().contains(failure))
        .map(|failure| format!("; {failure}"))
        .collect();
    format!("{}{details} ({:?})", status.message(), status.code())
}

/// Quotes a key for an error message, truncated to 256 bytes.
pub(crate) fn quote_key(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(256));
    format!("\"{}\"{}", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}
