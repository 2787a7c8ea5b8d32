//! The log lines about streams between members, in the words that scripts match.
//!
//! Bitnami's containers restart a member only when they have read [`ESTABLISHED`] in its log. If
//! they read that the member was removed, or that an id does not match, they delete its data. So
//! those words must not appear here in any other sense.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::Origin;
use super::frame::FrameError;
use super::greeting::Kind;
use crate::outage::{Outage, START_GRACE};

/// The time between two warnings about a peer that stays unreachable.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const INACTIVE: &str = "peer became inactive (message send to peer failed)";
const LOST: &str = "lost TCP streaming connection with remote peer";
const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

/// A stream to another member is up, and has taken this way.
pub(super) fn stream_begins(to: u64, kind: Kind, way: &str) {
    let peer = format!("{to:x}");
    tracing::info!("remote-peer-id" = peer, stream = ?kind, "peer became active");
    tracing::info!("remote-peer-id" = peer, "stream-writer-type" = ?kind, way, "{ESTABLISHED}");
}

/// Whether an established connection ends like this when the peer's process stops.
pub(super) const fn is_closed_by_peer(kind: ErrorKind) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(kind, BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof)
}

/// A stream to another member has ended, or could not be made. `outage` is `None` at the first
/// failure. An error that a restart of the peer explains is a warning only if it lasts.
pub(super) fn stream_fails(
    (to, stream): (u64, Kind),
    error: &str,
    may_be_restart: bool,
    outage: &mut Option<Outage>,
) {
    let (peer, now, is_first) = (format!("{to:x}"), Instant::now(), outage.is_none());
    let outage = outage.get_or_insert(Outage::new(now));
    let grace = if may_be_restart { START_GRACE } else { Duration::ZERO };
    if outage.warns(now, grace, WARNING_INTERVAL) {
        let duration = outage.duration(now);
        tracing::warn!("remote-peer-id" = peer, ?stream, error, duration, "{INACTIVE}");
    } else if is_first {
        tracing::info!("remote-peer-id" = peer, ?stream, error, "{INACTIVE}");
    }
}

/// A connected peer has not responded to a probe. `outage` is `None` the first time.
pub(super) fn silent(peer: u64, outage: &mut Option<Outage>) {
    // The probe has already waited for a third of the grace period.
    let (now, grace) = (Instant::now(), START_GRACE * 2 / 3);
    let outage = outage.get_or_insert(Outage::new(now));
    if outage.warns(now, grace, WARNING_INTERVAL) {
        tracing::warn!(
            "remote-peer-id" = %format_args!("{peer:x}"),
            duration = outage.duration(now),
            "a connected peer does not respond; check whether it is frozen or overloaded"
        );
    }
}

/// The first response of a peer since it has connected.
pub(super) fn version(peer: u64, version: &str) {
    tracing::info!(
        "remote-peer-id" = %format_args!("{peer:x}"),
        "remote-peer-revd-version" = version,
        "detected the version of a peer"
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
pub(super) fn breaks(from: u64, stream: Kind, error: &FrameError) {
    let peer = format!("{from:x}");
    let may_be_restart = match error {
        FrameError::Broken(error) => is_closed_by_peer(error.kind()),
        other => matches!(other, FrameError::Short),
    };
    if may_be_restart {
        tracing::info!("remote-peer-id" = peer, ?stream, %error, "{LOST}");
    } else {
        tracing::warn!("remote-peer-id" = peer, ?stream, %error, "{LOST}");
    }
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
