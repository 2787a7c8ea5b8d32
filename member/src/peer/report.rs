//! The log lines about streams between members, in the words that scripts match.
//!
//! Bitnami's containers restart a member only when they have read [`ESTABLISHED`] in its log. If
//! they read that the member was removed, or that an id does not match, they delete its data. So
//! those words must not appear here in any other sense.

use super::Origin;
use super::greeting::Kind;

const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

/// A stream to another member is up, and has taken this way.
pub(super) fn stream_begins(to: u64, kind: Kind, way: &str) {
    let peer = format!("{to:x}");
    tracing::info!("remote-peer-id" = peer, stream = ?kind, "peer became active");
    tracing::info!("remote-peer-id" = peer, "stream-writer-type" = ?kind, way, "{ESTABLISHED}");
}

/// A stream to another member has ended, or could not be made.
pub(super) fn stream_ends(to: u64, kind: Kind, error: &str) {
    tracing::warn!(
        "remote-peer-id" = %format_args!("{to:x}"),
        stream = ?kind,
        error,
        "peer became inactive (message send to peer failed)"
    );
}

/// A stream from another member is up.
pub(super) fn arrives(from: u64, kind: Kind) {
    tracing::info!(
        "remote-peer-id" = %format_args!("{from:x}"),
        "stream-reader-type" = ?kind,
        "{ESTABLISHED}"
    );
}

/// A stream from another member has broken.
pub(super) fn breaks(from: u64, kind: Kind, error: &dyn std::fmt::Display) {
    tracing::warn!(
        "remote-peer-id" = %format_args!("{from:x}"),
        stream = ?kind,
        error = %error,
        "lost TCP streaming connection with remote peer"
    );
}

/// A stream was rejected because its sender started with different data.
pub(super) fn origin_conflict(from: u64, own: Origin, peer: Origin) {
    tracing::warn!(
        "remote-peer-id" = %format_args!("{from:x}"),
        error = %format_args!("this member {own}, but the peer {peer}"),
        "rejected a peer with different initial data; after a restore, every member needs the same \
         snapshot"
    );
}

/// A stream was rejected because its sender's directory is not the one that this member knows.
pub(super) fn other_incarnation(from: u64) {
    tracing::error!(
        "remote-peer-id" = %format_args!("{from:x}"),
        "rejected a peer that was restored or imported again without this member; do the same on \
         all members, or remove one of the two and add it again with an empty data directory"
    );
}
