//! The peer transport's log lines. Events that etcd also logs use etcd's message text, because
//! scripts match on it.
//!
//! Bitnami's container scripts for etcd search a member's log output: they restart the member only
//! after finding [`ESTABLISHED`], the message for a new peer connection. They delete the member's
//! data if they find etcd's messages for a removed member or an ID mismatch, so those phrases must
//! not appear here with any other meaning.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_replica::identity::Rejection;

use super::Origin;
use super::frame::FrameError;
use super::handshake::{Handshake, StreamKind};
use crate::outage::{Outage, START_GRACE};

/// The time between two warnings about a peer that stays unreachable.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

const INACTIVE: &str = "peer became inactive (message send to peer failed)";
const LOST: &str = "lost TCP streaming connection with remote peer";
const ESTABLISHED: &str = "established TCP streaming connection with remote peer";

/// An outgoing stream was established over `route`.
pub(super) fn outgoing_established(to: u64, kind: StreamKind, route: &str) {
    let peer = format!("{to:x}");
    tracing::info!("remote-peer-id" = peer, stream = ?kind, "peer became active");
    tracing::info!(
        "remote-peer-id" = peer,
        "stream-writer-type" = ?kind,
        way = route,
        "{ESTABLISHED}"
    );
}

/// Returns whether an established connection fails with this error when the peer's process exits.
pub(super) const fn is_closed_by_peer(kind: ErrorKind) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(kind, BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof)
}

/// An outgoing stream has closed, or could not be established. `outage` is `None` at the first
/// failure. An error that a peer restart could explain becomes a warning only if it persists.
pub(super) fn outgoing_failed(
    to: u64,
    stream: StreamKind,
    error: &str,
    may_be_restart: bool,
    outage: &mut Option<Outage>,
) {
    let (peer, now, is_first) = (format!("{to:x}"), Instant::now(), outage.is_none());
    let outage = outage.get_or_insert(Outage::new(now));
    let grace = if may_be_restart { START_GRACE } else { Duration::ZERO };
    if outage.should_warn(now, grace, WARNING_INTERVAL) {
        let duration = outage.duration(now);
        tracing::warn!("remote-peer-id" = peer, ?stream, error, duration, "{INACTIVE}");
    } else if is_first {
        tracing::info!("remote-peer-id" = peer, ?stream, error, "{INACTIVE}");
    }
}

/// A connected peer has not responded to a probe. `outage` is `None` the first time.
pub(super) fn unresponsive(peer: u64, outage: &mut Option<Outage>) {
    // The probe's timeout has already used up the first 5 s of the grace period.
    let (now, grace) = (Instant::now(), START_GRACE * 2 / 3);
    let outage = outage.get_or_insert(Outage::new(now));
    if outage.should_warn(now, grace, WARNING_INTERVAL) {
        tracing::warn!(
            "remote-peer-id" = %format_args!("{peer:x}"),
            duration = outage.duration(now),
            "a connected peer does not respond; check whether it is frozen or overloaded"
        );
    }
}

/// A peer has reported its version for the first time since it connected.
pub(super) fn version(peer: u64, version: &str) {
    tracing::info!(
        "remote-peer-id" = %format_args!("{peer:x}"),
        "remote-peer-revd-version" = version,
        "detected the version of a peer"
    );
}

/// An incoming stream was established.
pub(super) fn incoming_established(from: u64, kind: StreamKind) {
    tracing::info!(
        "remote-peer-id" = %format_args!("{from:x}"),
        "stream-reader-type" = ?kind,
        "{ESTABLISHED}"
    );
}

/// An incoming stream has failed.
pub(super) fn incoming_failed(from: u64, stream: StreamKind, error: &FrameError) {
    let peer = format!("{from:x}");
    let may_be_restart = match error {
        FrameError::Io(error) => is_closed_by_peer(error.kind()),
        other => matches!(other, FrameError::Truncated),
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

/// A stream was rejected because its sender has another cluster ID.
pub(super) fn cluster_mismatch(handshake: &Handshake, own: u64) {
    tracing::warn!(
        "local-member-cluster-id" = %format_args!("{own:x}"),
        "remote-peer-id" = %format_args!("{:x}", handshake.from),
        "remote-peer-cluster-id" = %format_args!("{:x}", handshake.cluster),
        "request cluster ID mismatch"
    );
}

/// Another process runs as this member.
pub(super) fn locked_out() {
    tracing::error!(
        "another running process has this member's data, so this one stays out of the cluster \
         until it is restarted; stop the one that runs on a copy, or give the copy other addresses \
         in --initial-cluster or --cluster-peers"
    );
}

/// A stream was rejected for its sender's identity. Senders retry often, so this is rate limited.
pub(super) fn rejected(handshake: &Handshake, why: Rejection) {
    static OUTAGES: Mutex<Vec<(Rejection, Outage)>> = Mutex::new(Vec::new());
    let (mut outages, now) = (OUTAGES.lock(), Instant::now());
    let at = outages.iter().position(|(known, _)| *known == why).unwrap_or_else(|| {
        outages.push((why, Outage::new(now)));
        outages.len() - 1
    });
    // The next survey usually finds a peer that has no proof yet.
    let grace = if why == Rejection::NoProof { START_GRACE } else { Duration::ZERO };
    if outages[at].1.should_warn(now, grace, WARNING_INTERVAL) {
        tracing::warn!(
            "remote-peer-id" = %format_args!("{:x}", handshake.from),
            "remote-peer-urls" = handshake.configured.join(","),
            error = %why,
            "rejected a peer"
        );
    }
}
