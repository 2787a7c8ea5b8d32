//! The greeting that begins a stream: who dials whom, what the stream will carry, and whether the
//! other side accepts it.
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
//! x-revd-incarnation: 4981174036251907
//! x-revd-dialled: http://10.0.0.2:2380
//! ```
//!
//! The first URLs are those that the cluster has for the sender, the others those that the sender
//! has in its settings. They differ if the sender has moved ([`ways`](super::ways)). Members of
//! earlier releases send none of the latter, and know no stream `lend`, which they answer with 400.
//! The last URL is the one at which the other member was dialled, so that it learns whether its
//! URLs lead to it. Members of earlier releases leave it to the header `host`, which has no scheme.
//!
//! | answer | because |
//! |---|---|
//! | 101 | the stream begins |
//! | 400 | this is no greeting, or one of another protocol version |
//! | 403 | the greeting is for another member |
//! | 409 | the sender's [`Origin`](super::Origin) conflicts with this member's, or its incarnation changed |
//! | 410 | the sender was removed from the cluster, or the cluster has gone on without it |
//! | 412 | the sender belongs to another cluster |
//!
//! A member accepts senders that it does not know. Such a sender was added after everything that
//! this member has applied, and may well be the leader that brings this member up to date. This
//! member dials it at the URLs in the greeting. But if the sender is of an earlier generation, the
//! cluster has gone on without it (`revd_replica::survivor`), and it is refused.

use std::time::{Duration, Instant};

use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;

/// What an operator has to do about an HTTP proxy between two members.
const UPGRADE_REMEDY: &str = "an HTTP proxy between members must use HTTP/1.1 and forward the \
                              Upgrade and Connection headers, or forward TCP instead";

/// Peers retry twice a second, so the warning about a removed header is rate limited.
const UPGRADE_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The protocol after the greeting. Another version of it gets another name.
const PROTOCOL: &str = "revd-peer/1";

const CLUSTER: &str = "x-revd-cluster";
const FROM: &str = "x-revd-from";
const TO: &str = "x-revd-to";
const STREAM: &str = "x-revd-stream";
const URLS: &str = "x-revd-urls";
const NAMED: &str = "x-revd-named-urls";
const DIALLED: &str = "x-revd-dialled";
/// How often the cluster has gone on with a single survivor. The list of members has this header,
/// too.
pub const GENERATION: &str = "x-revd-generation";

/// What a stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Entries.
    Append,
    /// Everything else.
    Rest,
    /// One snapshot.
    Snapshot,
    /// What the member that is dialled wants to send, as if it had dialled.
    Lend,
}

impl Kind {
    const fn text(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Rest => "rest",
            Self::Snapshot => "snapshot",
            Self::Lend => "lend",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Append, Self::Rest, Self::Snapshot, Self::Lend];
        all.into_iter().find(|kind| kind.text() == text)
    }
}

/// Who dials whom, and for what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    /// The cluster of the sender.
    pub cluster: u64,
    /// The member that dials.
    pub from: u64,
    /// The member that is dialled.
    pub to: u64,
    /// What the stream will carry.
    pub kind: Kind,
    /// The peer URLs that the cluster has for the sender.
    pub urls: Vec<String>,
    /// The peer URLs that the sender has in its settings.
    pub named: Vec<String>,
    /// The generation of the cluster that the sender knows.
    pub generation: u64,
}

/// What a member knows of its cluster, and judges greetings by.
#[derive(Clone, Copy, Debug)]
pub struct Acquaintance<'a> {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of this member.
    pub member: u64,
    /// The ids of all members.
    pub members: &'a [u64],
    /// The generation of the cluster.
    pub generation: u64,
    /// The ids of removed members.
    pub removed: &'a [u64],
}

impl Greeting {
    /// Writes the greeting into the headers of a request.
    pub(super) fn write(&self, headers: &mut HeaderMap) {
        write_upgrade(headers);
        for (name, value) in [(CLUSTER, self.cluster), (FROM, self.from), (TO, self.to)] {
            let text = format!("{value:x}");
            headers.insert(name, HeaderValue::try_from(text).expect("hex digits are a value"));
        }
        headers.insert(STREAM, HeaderValue::from_static(self.kind.text()));
        for (name, urls) in [(URLS, &self.urls), (NAMED, &self.named)] {
            // URLs have only characters that a header may have.
            if let Ok(urls) = HeaderValue::try_from(urls.join(",")) {
                headers.insert(name, urls);
            }
        }
        headers.insert(GENERATION, HeaderValue::from(self.generation));
    }

    /// Reads the greeting from the headers of a request.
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
            kind: Kind::parse(text(STREAM)?)?,
            urls: urls(URLS)?,
            named: urls(NAMED).unwrap_or_default(),
            generation: text(GENERATION)?.parse().ok()?,
        })
    }

    /// Whether the sender is accepted; if not, the status that says why.
    pub(super) fn judge(&self, known: Acquaintance<'_>) -> Result<(), StatusCode> {
        if self.cluster != known.cluster {
            return Err(StatusCode::PRECONDITION_FAILED);
        }
        if known.removed.contains(&self.from) {
            return Err(StatusCode::GONE);
        }
        let is_left = self.generation < known.generation && !known.members.contains(&self.from);
        if is_left {
            return Err(StatusCode::GONE);
        }
        if self.to != known.member {
            return Err(StatusCode::FORBIDDEN);
        }
        Ok(())
    }
}

/// Writes the headers that change the protocol to revd's own. Request and response have them.
pub(super) fn write_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
}

/// What to append to the error for a status with a known cause.
pub(super) fn status_hint(status: StatusCode) -> String {
    match status.as_u16() {
        200 | 400 | 426 | 501 => format!(" instead of upgrading the connection; {UPGRADE_REMEDY}"),
        403 => ": its peer URL leads to another member; check that URL and DNS".to_owned(),
        _ => String::new(),
    }
}

/// Warns if a peer's handshake has arrived without its `Upgrade` header.
pub(super) fn warn_if_upgrade_was_removed(headers: &HeaderMap) {
    static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);
    let Some(from) = headers.get(FROM).filter(|_| !headers.contains_key(UPGRADE)) else { return };
    let mut last = LAST_WARNING.lock();
    if last.is_none_or(|last| last.elapsed() >= UPGRADE_WARNING_INTERVAL) {
        *last = Some(Instant::now());
        tracing::warn!(
            "remote-peer-id" = from.to_str().unwrap_or_default(),
            "rejected a peer connection without an Upgrade header; {UPGRADE_REMEDY}"
        );
    }
}

/// Writes at which URL the other member was dialled.
pub(super) fn write_dialled(headers: &mut HeaderMap, url: &str) {
    write_host(headers, url);
    if let Ok(url) = HeaderValue::try_from(url) {
        headers.insert(DIALLED, url);
    }
}

/// The URL at which this member was dialled, or its host and port alone.
pub(super) fn dialled(headers: &HeaderMap) -> Option<String> {
    let at = headers.get(DIALLED).or_else(|| headers.get(HOST))?;
    at.to_str().ok().map(str::to_owned)
}

/// Writes the `host` header of a request to `url`.
pub(crate) fn write_host(headers: &mut HeaderMap, url: &str) {
    let host = url.split_once("://").map_or(url, |(_, host)| host);
    // The URL was connected to, so its host is valid.
    if let Ok(host) = host.parse() {
        headers.insert(HOST, host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn greeting() -> Greeting {
        let urls = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        let named = vec!["http://c:1".to_owned()];
        Greeting { cluster: 9, from: 1, to: 2, kind: Kind::Append, urls, named, generation: 1 }
    }

    #[test]
    fn a_greeting_survives_its_headers() {
        for kind in [Kind::Append, Kind::Rest, Kind::Snapshot, Kind::Lend] {
            let greeting = Greeting { kind, from: u64::MAX, ..greeting() };
            let mut headers = HeaderMap::new();
            greeting.write(&mut headers);
            assert_eq!(Greeting::read(&headers), Some(greeting.clone()));
            for name in [CLUSTER, FROM, TO, STREAM, URLS, GENERATION, "upgrade"] {
                let mut less = headers.clone();
                less.remove(name);
                assert_eq!(Greeting::read(&less), None, "{name}");
            }
            // Members of earlier releases do not send it.
            headers.remove(NAMED);
            assert_eq!(Greeting::read(&headers), Some(Greeting { named: Vec::new(), ..greeting }));
        }
    }

    #[test]
    fn a_refused_sender_is_told_why() {
        let known =
            Acquaintance { cluster: 9, member: 2, members: &[1, 2], generation: 1, removed: &[7] };
        let status = |greeting: Greeting| greeting.judge(known).map_err(|code| code.as_u16());
        assert_eq!(status(greeting()), Ok(()));
        assert_eq!(status(Greeting { cluster: 8, ..greeting() }), Err(412));
        assert_eq!(status(Greeting { from: 7, ..greeting() }), Err(410));
        assert_eq!(status(Greeting { to: 3, ..greeting() }), Err(403));
        // An unknown sender was added later. But it cannot be of an earlier generation.
        assert_eq!(status(Greeting { from: 4, ..greeting() }), Ok(()));
        assert_eq!(status(Greeting { from: 4, generation: 0, ..greeting() }), Err(410));
        assert_eq!(status(Greeting { generation: 0, ..greeting() }), Ok(()));
    }
}
