use bytes::Bytes;
use tonic::{Code, Status};

use crate::failure::{EndpointFailure, FailureKind, is_unexecuted};

/// What servers say when users or roles have changed at the moment of a call. They have done
/// nothing then.
pub(crate) const OVERTAKEN: &str = "etcdserver: revision of auth store is old";

/// Why a call has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server has refused the call, or its answer was lost.
    #[error("cannot {attempt}: {}", described(status))]
    Call {
        /// What was attempted, and on what.
        attempt: String,
        /// What the server has said, or what the connection says in its place.
        status: Status,
    },
    /// An answer cannot be read.
    #[error("cannot {attempt}: unexpected response: {why}")]
    Answer {
        /// What was attempted, and on what.
        attempt: String,
        /// What is wrong with the answer.
        why: String,
    },
    /// The changes that a watch has not seen are gone.
    #[error(
        "cannot watch {keys}: the history up to revision {revision} was compacted; read the keys \
         again, and watch from there"
    )]
    Compacted {
        /// The keys.
        keys: String,
        /// The oldest revision from which a watch can go on.
        revision: i64,
    },
    /// The cluster's revision is below one that a watch has seen.
    #[error(
        "cannot watch {keys}: the revision went back from {seen} to {current}, so the cluster was \
         restored from a backup or replaced; read the keys again, and watch from there"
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
    /// The lease of a session has ended, or nobody knows whether it has.
    #[error("lease {lease:x} has ended, and its keys with it; begin a new session")]
    LeaseEnded {
        /// The lease.
        lease: i64,
    },
    /// Who waited or led has no place in the queue any more.
    #[error(
        "the place {} in the queue is gone: its lease has ended, or somebody has deleted the key; \
         enter again",
        shown(key)
    )]
    PlaceLost {
        /// The key that was the place.
        key: Bytes,
    },
}

impl Error {
    pub(crate) fn of_call(attempt: String) -> impl FnOnce(Status) -> Self {
        move |status| Self::Call { attempt, status }
    }

    /// What the server has said, if it was a call that failed.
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

    /// Whether the call may have been executed despite the error. False if nothing was sent, or if
    /// the server rejected the request.
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        self.status().is_some_and(|status| is_lost(status) && !is_unexecuted(status))
    }

    /// Whether the call failed for lack of a working server, so that it may succeed later. A write
    /// is safe to repeat only if the error is not also [uncertain](Self::is_uncertain).
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.status().is_some_and(is_lost)
    }

    /// Whether nothing was done because users or roles have changed at the same moment.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.status().is_some_and(|status| status.message() == OVERTAKEN)
    }
}

/// Whether a call ended without a word on what was asked. Another attempt may succeed.
pub(crate) fn is_lost(status: &Status) -> bool {
    use Code::{Aborted, Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(
        status.code(),
        Aborted | Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown
    )
}

/// A status in words. The message of a timeout is etcd's, and does not name the endpoints.
pub(crate) fn described(status: &Status) -> String {
    let failures = EndpointFailure::all_of(status).iter().map(ToString::to_string);
    let details: String = failures
        .filter(|failure| !status.message().contains(failure))
        .map(|failure| format!("; {failure}"))
        .collect();
    format!("{}{details} ({:?})", status.message(), status.code())
}

/// A key for an error message, shortened to 256 bytes.
pub(crate) fn shown(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(256));
    format!("\"{}\"{}", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}
