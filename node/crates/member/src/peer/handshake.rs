//! The HTTP upgrade handshake that opens a peer stream. It identifies both members and the kind of
//! stream.
//!
//! ```text
//! GET /revd/stream HTTP/1.1          HTTP/1.1 101 Switching Protocols
//! connection: upgrade                connection: upgrade
//! upgrade: revd-peer/1               upgrade: revd-peer/1
//! x-revd-cluster: cdf818194e3a8c32
//! x-revd-from: 8e9e05c52164694d
//! x-revd-to: 91bc3c398fb3c146
//! x-revd-stream: append
//! x-revd-urls: http://10.0.0.1:2380
//! x-revd-named-urls: http://10.0.0.9:2380
//! x-revd-generation: 0
//! x-revd-origin: empty
//! x-revd-dialled: http://10.0.0.2:2380
//! ```
//!
//! | header | value |
//! |---|---|
//! | `x-revd-urls` | the sender's peer URLs, as registered in the member list |
//! | `x-revd-named-urls` | its configured peer URLs, which differ if it has moved |
//! | `x-revd-dialled` | the URL that it dialled, which tells the receiver that this URL works |
//! | `x-revd-leaderless` | present if it knows no leader |
//!
//! Both sides also send the headers of [`deployment`](super::deployment).
//!
//! | status | meaning |
//! |---|---|
//! | 101 | the stream is accepted |
//! | 400 | the handshake is malformed, or has another protocol version |
//! | 401 | the sender has not proved that it belongs to this deployment |
//! | 403 | the handshake is addressed to another member |
//! | 409 | the sender's [initial data](super::Origin) differs |
//! | 410 | the sender was removed from the cluster, possibly by `--force-new-cluster` |
//! | 412 | the sender belongs to another cluster |
//! | 421 | the sender belongs to another deployment |
//! | 423 | another process is connected as the sender's member |
//! | 424 | the sender's member has had another data directory |
//!
//! A member accepts senders that are not in its member list, and dials them at the URLs in the
//! handshake. Such a sender was added by an entry that this member has not applied yet, and may be
//! the leader that it needs in order to catch up. However, an unknown sender is rejected if its
//! *generation*, a counter that `--force-new-cluster` increments, is lower than this member's. Such
//! a sender belonged to the cluster before that operation, which removed all members but one
//! (`revd_replica::recovery::force_new_cluster`).

use std::time::{Duration, Instant};

use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::outage::WarningLimit;

/// Tells the operator how to fix an HTTP proxy that breaks the upgrade.
const UPGRADE_REMEDY: &str = "an HTTP proxy between members must use HTTP/1.1 and forward the \
                              Upgrade and Connection headers, or forward TCP instead";

/// Peers retry every 500 ms, so the warning about a stripped `Upgrade` header is rate limited.
const UPGRADE_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The protocol token in the `Upgrade` header. A new protocol version needs a new token.
const PROTOCOL: &str = "revd-peer/1";

const CLUSTER: &str = "x-revd-cluster";
const FROM: &str = "x-revd-from";
const TO: &str = "x-revd-to";
const STREAM: &str = "x-revd-stream";
const URLS: &str = "x-revd-urls";
const CONFIGURED_URLS: &str = "x-revd-named-urls";
const DIALLED: &str = "x-revd-dialled";
pub(super) const LEADERLESS: &str = "x-revd-leaderless";
/// The header with the cluster's generation: how many times `--force-new-cluster` has reduced it to
/// one member. The response to `GET /members` also has it.
pub(crate) const GENERATION: &str = "x-revd-generation";

/// What a stream carries. The `Debug` output appears in log fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// Append messages.
    Append,
    /// All other Raft messages.
    Rest,
    /// One snapshot.
    Snapshot,
    /// A reverse connection, on which the accepting member sends requests as if it had dialled.
    Reverse,
}

impl StreamKind {
    const fn text(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Rest => "rest",
            Self::Snapshot => "snapshot",
            Self::Reverse => "lend",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Append, Self::Rest, Self::Snapshot, Self::Reverse];
        all.into_iter().find(|kind| kind.text() == text)
    }
}

/// The fields of a handshake request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Handshake {
    /// The sender's cluster ID.
    pub cluster: u64,
    /// The ID of the dialling member.
    pub from: u64,
    /// The ID of the dialled member.
    pub to: u64,
    /// What the stream will carry.
    pub kind: StreamKind,
    /// The sender's peer URLs, as registered in the member list.
    pub urls: Vec<String>,
    /// The sender's configured peer URLs.
    pub configured: Vec<String>,
    /// The cluster generation according to the sender.
    pub generation: u64,
}

/// A member's view of its cluster, against which it validates handshakes.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'a> {
    /// The cluster ID.
    pub cluster: u64,
    /// This member's ID.
    pub member: u64,
    /// The IDs of all members.
    pub members: &'a [u64],
    /// The cluster generation.
    pub generation: u64,
    /// The IDs of removed members.
    pub removed: &'a [u64],
}

impl Handshake {
    /// Encodes the handshake as request headers.
    pub(super) fn write(&self, headers: &mut HeaderMap) {
        write_upgrade(headers);
        for (name, value) in [(CLUSTER, self.cluster), (FROM, self.from), (TO, self.to)] {
            let text = format!("{value:x}");
            headers.insert(
                name,
                HeaderValue::try_from(text).expect("hex digits are a valid header value"),
            );
        }
        headers.insert(STREAM, HeaderValue::from_static(self.kind.text()));
        for (name, urls) in [(URLS, &self.urls), (CONFIGURED_URLS, &self.configured)] {
            // Valid URLs contain only characters that are allowed in a header value.
            if let Ok(urls) = HeaderValue::try_from(urls.join(",")) {
                headers.insert(name, urls);
            }
        }
        headers.insert(GENERATION, HeaderValue::from(self.generation));
    }

    /// Decodes a handshake from request headers. Returns `None` if it is malformed.
    pub(super) fn read(headers: &HeaderMap) -> Option<Self> {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        let id = |name: &str| u64::from_str_radix(text(name)?, 16).ok();
        let urls = |name: &str| {
            let urls = text(name)?.split(',').filter(|url| !url.is_empty());
            Some(urls.map(str::to_owned).collect())
        };
        let protocol = headers.get(UPGRADE).is_some_and(|value| value == PROTOCOL);
        protocol.then_some(())?;
        Some(Self {
            cluster: id(CLUSTER)?,
            from: id(FROM)?,
            to: id(TO)?,
            kind: StreamKind::parse(text(STREAM)?)?,
            urls: urls(URLS)?,
            configured: urls(CONFIGURED_URLS).unwrap_or_default(),
            generation: text(GENERATION)?.parse().ok()?,
        })
    }

    /// Checks that the sender may connect. The error is the status to reject it with.
    pub(super) fn validate(&self, cluster: ClusterView<'_>) -> Result<(), StatusCode> {
        if self.cluster != cluster.cluster {
            return Err(StatusCode::PRECONDITION_FAILED);
        }
        if cluster.removed.contains(&self.from) {
            return Err(StatusCode::GONE);
        }
        let is_stale =
            self.generation < cluster.generation && !cluster.members.contains(&self.from);
        if is_stale {
            return Err(StatusCode::GONE);
        }
        if self.to != cluster.member {
            return Err(StatusCode::FORBIDDEN);
        }
        Ok(())
    }
}

/// Writes the upgrade headers, which both the request and the response carry.
pub(super) fn write_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
}

/// Returns advice to append to a handshake error, if `status` has a known cause.
pub(super) fn status_hint(status: StatusCode) -> String {
    match status.as_u16() {
        200 | 400 | 426 | 501 => format!(" instead of upgrading the connection; {UPGRADE_REMEDY}"),
        403 => ": its peer URL leads to another member; check that URL and DNS".to_owned(),
        _ => String::new(),
    }
}

/// Warns if a peer's handshake has arrived without its `Upgrade` header.
pub(super) fn warn_if_upgrade_was_removed(headers: &HeaderMap) {
    static LIMIT: WarningLimit = WarningLimit::new(UPGRADE_WARNING_INTERVAL);
    let Some(from) = headers.get(FROM).filter(|_| !headers.contains_key(UPGRADE)) else { return };
    if LIMIT.should_warn(Instant::now()) {
        tracing::warn!(
            "remote-peer-id" = from.to_str().unwrap_or_default(),
            "rejected a peer connection without an Upgrade header; {UPGRADE_REMEDY}"
        );
    }
}

/// Writes the headers that tell the peer which URL was dialled.
pub(super) fn write_dialled(headers: &mut HeaderMap, url: &str) {
    write_host(headers, url);
    if let Ok(url) = HeaderValue::try_from(url) {
        headers.insert(DIALLED, url);
    }
}

/// Returns the URL at which this member was dialled.
pub(super) fn dialled(headers: &HeaderMap) -> Option<String> {
    let at = headers.get(DIALLED)?;
    at.to_str().ok().map(str::to_owned)
}

/// Writes the `host` header of a request to `url`.
pub(crate) fn write_host(headers: &mut HeaderMap, url: &str) {
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    // The URL was dialled successfully, so its host is valid.
    if let Ok(host) = host.parse() {
        headers.insert(HOST, host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handshake() -> Handshake {
        let urls = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        let configured = vec!["http://c:1".to_owned()];
        Handshake {
            cluster: 9,
            from: 1,
            to: 2,
            kind: StreamKind::Append,
            urls,
            configured,
            generation: 1,
        }
    }

    #[test]
    fn a_handshake_round_trips_through_headers() {
        for kind in
            [StreamKind::Append, StreamKind::Rest, StreamKind::Snapshot, StreamKind::Reverse]
        {
            let handshake = Handshake { kind, from: u64::MAX, ..handshake() };
            let mut headers = HeaderMap::new();
            handshake.write(&mut headers);
            assert_eq!(Handshake::read(&headers), Some(handshake.clone()));
            for name in [CLUSTER, FROM, TO, STREAM, URLS, GENERATION, "upgrade"] {
                let mut incomplete = headers.clone();
                incomplete.remove(name);
                assert_eq!(Handshake::read(&incomplete), None, "{name}");
            }
            // This header is optional.
            headers.remove(CONFIGURED_URLS);
            assert_eq!(
                Handshake::read(&headers),
                Some(Handshake { configured: Vec::new(), ..handshake })
            );
        }
    }

    #[test]
    fn the_status_says_why_a_sender_is_rejected() {
        let cluster =
            ClusterView { cluster: 9, member: 2, members: &[1, 2], generation: 1, removed: &[7] };
        let status =
            |handshake: Handshake| handshake.validate(cluster).map_err(|code| code.as_u16());
        assert_eq!(status(handshake()), Ok(()));
        assert_eq!(status(Handshake { cluster: 8, ..handshake() }), Err(412));
        assert_eq!(status(Handshake { from: 7, ..handshake() }), Err(410));
        assert_eq!(status(Handshake { to: 3, ..handshake() }), Err(403));
        // An unknown sender is accepted as a newly added member, unless its generation is older.
        assert_eq!(status(Handshake { from: 4, ..handshake() }), Ok(()));
        assert_eq!(status(Handshake { from: 4, generation: 0, ..handshake() }), Err(410));
        assert_eq!(status(Handshake { generation: 0, ..handshake() }), Ok(()));
    }
}
