//! The routes to each peer, and the dialling and reconnect backoff that use them.
//!
//! A *route* is a URL at which a peer may be reachable. The routes after the first are fallbacks
//! for a peer that has moved or cannot be dialled, for example because of NAT. Routes are tried in
//! this order:
//!
//! 1. the URLs at which a survey has found the peer, and those that are *registered* in the member
//!    list, unless they belong to another deployment (`revd_replica::identity::Admission::routes`);
//! 2. the peer's *configured* URLs, from its last admitted handshake;
//! 3. the first URLs with `https` in place of `http`, in case the peer has enabled TLS;
//! 4. a [`reverse`](super::reverse) connection that the peer has opened, written as `lent://<id>`.
//!
//! As in Happy Eyeballs (RFC 8305), each attempt starts when the previous one has failed or has
//! been pending for [`ATTEMPT_DELAY`]. So the fallbacks are not dialled if the first URL works, and
//! an unresponsive URL does not hold up the others.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use revd_net::backoff::Backoff;
use revd_net::connection::Connection;
use revd_net::tls::Dialler;
use revd_replica::identity::Rejection;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::timeouts::Timeouts;
use super::{Deployment, Origin};
use crate::config::MemberConfig;

/// How long an attempt runs before the next one starts in parallel, as RFC 8305 recommends.
pub(super) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The initial reconnect delay, which doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The maximum number of idle reverse connections per peer. A peer offers one at a time, so all but
/// the newest are probably dead.
const REVERSE_CONNECTIONS_MAX: usize = 4;

/// The URL scheme of a reverse route. The peer's ID follows it, in hex.
const REVERSE_SCHEME: &str = "lent://";

/// The maximum number of peers in the table, which is far more than any cluster has.
const MEMBERS_MAX: usize = 1024;

/// The routes to all peers. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Routes {
    peers: Arc<Mutex<BTreeMap<u64, PeerRoutes>>>,
    /// This member's registered peer URLs.
    own: Arc<Mutex<Vec<String>>>,
    /// This member's origin, which it sends in every handshake.
    origin: Arc<Mutex<Option<Origin>>>,
    /// Whether this member knows a leader, which every handshake says too.
    pub(crate) has_leader: Arc<AtomicBool>,
    pub(crate) deployment: Deployment,
    dialler: Dialler,
    pub(super) timeouts: Timeouts,
}

#[derive(Default)]
struct PeerRoutes {
    /// The peer's URLs in the member list.
    registered: Vec<String>,
    /// The peer's configured URLs, from its last handshake.
    configured: Vec<String>,
    /// Idle reverse connections from the peer, oldest first.
    reverse: Vec<Connection>,
    /// The route of the outgoing stream, while it is established.
    stream: Option<String>,
    /// Why the last handshake has failed, if it was for the identity of either side.
    rejection: Option<Rejection>,
    /// Whether the peer's last handshake said that it has no leader.
    is_leaderless: bool,
    /// The URL at which the peer last dialled this member, possibly without a scheme.
    dialled: Option<String>,
    /// Notified when a stream from or to the peer is established.
    streams: watch::Sender<()>,
    /// Notified like `streams`, and also when the peer opens a reverse connection. Each of these is
    /// a reason to retry immediately.
    activity: watch::Sender<()>,
}

impl PeerRoutes {
    fn notify_stream(&self) {
        self.streams.send_replace(());
        self.activity.send_replace(());
    }
}

impl Routes {
    /// Creates an empty table.
    pub(crate) fn new(config: &MemberConfig, deployment: Deployment) -> Self {
        let timeouts = Timeouts::of(config);
        let dialler = config.dialler.clone().with_connect_timeout(timeouts.dial);
        Self { dialler, deployment, timeouts, ..Self::default() }
    }

    /// Sets a peer's registered URLs.
    pub(super) fn set_peer_urls(&self, id: u64, urls: Vec<String>) {
        self.peers.lock().entry(id).or_default().registered = urls;
    }

    /// Sets this member's registered peer URLs.
    pub(super) fn set_own_urls(&self, urls: &[String]) {
        urls.clone_into(&mut self.own.lock());
    }

    /// Returns this member's registered peer URLs.
    pub(super) fn own_urls(&self) -> Vec<String> {
        self.own.lock().clone()
    }

    /// Sets this member's origin. Must be called before the first stream starts.
    pub(crate) fn set_origin(&self, origin: Option<Origin>) {
        *self.origin.lock() = origin;
    }

    /// Returns this member's origin.
    pub(crate) fn origin(&self) -> Option<Origin> {
        *self.origin.lock()
    }

    /// Removes the peers for which `is_kept` returns false.
    pub(super) fn retain(&self, is_kept: impl Fn(u64) -> bool) {
        self.peers.lock().retain(|id, _| is_kept(*id));
    }

    /// Records a peer's configured URLs and the URL that it dialled, from its handshake. The peer
    /// may not be in the member list yet.
    pub(super) fn on_handshake(&self, id: u64, configured: Vec<String>, dialled: Option<String>) {
        self.update(id, |peer| {
            peer.configured = configured;
            peer.dialled = dialled;
        });
    }

    pub(super) fn set_peer_leaderless(&self, id: u64, is_leaderless: bool) {
        self.update(id, |peer| peer.is_leaderless = is_leaderless);
    }

    pub(crate) fn is_peer_leaderless(&self, id: u64) -> bool {
        self.peers.lock().get(&id).is_some_and(|peer| peer.is_leaderless)
    }

    /// Records that a stream from a peer was established.
    pub(super) fn on_incoming_stream(&self, id: u64) {
        self.update(id, |peer| peer.notify_stream());
    }

    /// Records that the stream to a peer was established over `route`.
    pub(super) fn on_outgoing_stream(&self, id: u64, route: String) {
        self.update(id, |peer| {
            peer.stream = Some(route);
            peer.notify_stream();
        });
    }

    /// Records whether a handshake with a peer has failed for the identity of either side.
    pub(super) fn set_rejected(&self, id: u64, rejection: Option<Rejection>) {
        self.peers.lock().entry(id).and_modify(|peer| peer.rejection = rejection);
    }

    /// A peer whose last handshake has failed for the identity of either side, and why.
    pub(crate) fn rejection(&self) -> Option<(u64, Rejection)> {
        self.peers.lock().iter().find_map(|(id, peer)| Some((*id, peer.rejection?)))
    }

    /// Records that the stream to a peer has closed.
    pub(super) fn on_outgoing_closed(&self, id: u64) {
        self.update(id, |peer| peer.stream = None);
    }

    /// Stores a reverse connection from a peer, evicting the oldest one at the limit.
    pub(super) fn add_reverse(&self, id: u64, connection: Connection) {
        self.update(id, |peer| {
            peer.reverse.push(connection);
            if peer.reverse.len() > REVERSE_CONNECTIONS_MAX {
                peer.reverse.remove(0);
            }
            peer.activity.send_replace(());
        });
    }

    fn update(&self, id: u64, update: impl FnOnce(&mut PeerRoutes)) {
        let mut all = self.peers.lock();
        if all.len() < MEMBERS_MAX || all.contains_key(&id) {
            update(all.entry(id).or_default());
        }
    }

    /// Returns the backoff for streams to a peer. A new stream or a reverse connection from the
    /// peer cuts the delay short.
    pub(super) fn backoff(&self, id: u64) -> ReconnectBackoff {
        ReconnectBackoff::new(self.peers.lock().entry(id).or_default().activity.subscribe())
    }

    /// Returns the backoff for reverse connections to a peer. The peer's own reverse connections do
    /// not cut the delay short, or two members would keep waking each other.
    pub(super) fn reverse_backoff(&self, id: u64) -> ReconnectBackoff {
        ReconnectBackoff::new(self.peers.lock().entry(id).or_default().streams.subscribe())
    }

    /// Returns the URLs to dial, in order. There is no fallback from `https` to `http`, because
    /// that would allow a downgrade attack.
    fn urls(&self, id: u64) -> Vec<String> {
        let all = self.peers.lock();
        let Some(PeerRoutes { registered, configured, .. }) = all.get(&id) else {
            return Vec::new();
        };
        let known = self.deployment.admission().routes(id, registered);
        let plain = known.iter().filter_map(|url| url.strip_prefix("http://"));
        let secure = plain.filter(|_| self.dialler.has_options());
        let secure = secure.map(|address| format!("https://{address}"));
        let mut urls = Vec::new();
        for url in known.iter().chain(configured).cloned().chain(secure) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    /// Returns all routes to a peer, for peer RPCs. The route of the established stream comes
    /// first, because it is known to work. Empty if the peer is unknown, or if a process that is
    /// not that member has its URL: its health reports, for one, would move the leadership.
    pub(crate) fn to(&self, id: u64) -> Vec<String> {
        if self.peers.lock().get(&id).is_none_or(|peer| peer.rejection.is_some()) {
            return Vec::new();
        }
        let mut routes = self.urls(id);
        routes.push(format!("{REVERSE_SCHEME}{id:x}"));
        let stream = self.peers.lock().get(&id).and_then(|peer| peer.stream.clone());
        if let Some(at) = stream.and_then(|stream| routes.iter().position(|route| *route == stream))
        {
            routes[..=at].rotate_right(1);
        }
        routes
    }

    /// Returns whether a peer has one of these URLs among its configured ones.
    pub(crate) fn is_any_configured(&self, urls: &[String]) -> bool {
        self.peers.lock().values().flat_map(|peer| &peer.configured).any(|url| urls.contains(url))
    }

    /// Returns the URLs at which peers have dialled this member. Some may lack a scheme.
    pub(crate) fn dialled_at(&self) -> Vec<String> {
        self.peers.lock().values().filter_map(|peer| peer.dialled.clone()).collect()
    }

    /// Prepares attempts to connect to a peer, with or without its reverse route.
    pub(super) fn connect(&self, id: u64, include_reverse: bool) -> DialAttempts {
        let mut routes = self.urls(id);
        if include_reverse {
            routes.push(format!("{REVERSE_SCHEME}{id:x}"));
        }
        self.attempts(routes)
    }

    /// Prepares attempts to connect over the given routes.
    pub(crate) fn attempts(&self, routes: Vec<String>) -> DialAttempts {
        DialAttempts { table: self.clone(), routes: routes.into_iter(), in_flight: JoinSet::new() }
    }

    async fn open(&self, route: &str) -> io::Result<Connection> {
        match route.strip_prefix(REVERSE_SCHEME) {
            None => self.dialler.dial(route).await,
            Some(peer) => self.take_reverse(peer).ok_or_else(|| {
                io::Error::new(ErrorKind::NotConnected, "the peer has opened no reverse connection")
            }),
        }
    }

    fn take_reverse(&self, peer: &str) -> Option<Connection> {
        let id = u64::from_str_radix(peer, 16).ok()?;
        let mut all = self.peers.lock();
        let reverse = &mut all.get_mut(&id)?.reverse;
        while let Some(mut connection) = reverse.pop() {
            // The peer sends nothing before it receives a request, so data, EOF or an error means
            // that the connection is unusable.
            let read = connection.try_read(&mut [0; 1]);
            if read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return Some(connection);
            }
        }
        None
    }
}

/// Staggered connection attempts to one peer. Dropping this cancels those in flight.
pub(crate) struct DialAttempts {
    table: Routes,
    routes: std::vec::IntoIter<String>,
    in_flight: JoinSet<(String, io::Result<Connection>)>,
}

impl DialAttempts {
    /// Returns the route and the result of the next attempt to finish, or `None` after the last
    /// one. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, io::Result<Connection>)> {
        loop {
            if self.in_flight.is_empty() && !self.start_next() {
                return None;
            }
            let has_more = !self.routes.as_slice().is_empty();
            tokio::select! {
                ended = self.in_flight.join_next() => {
                    // Skip an attempt that panicked. The panic hook has reported it.
                    if let Some(Ok(ended)) = ended {
                        return Some(ended);
                    }
                }
                () = tokio::time::sleep(ATTEMPT_DELAY), if has_more => drop(self.start_next()),
            }
        }
    }

    /// Starts the next attempt. Returns false if no route is left.
    fn start_next(&mut self) -> bool {
        let Some(route) = self.routes.next() else { return false };
        let table = self.table.clone();
        self.in_flight.spawn(async move {
            let connection = table.open(&route).await;
            (route, connection)
        });
        true
    }
}

/// Exponential backoff for reconnecting to a peer, cut short when the peer shows activity.
pub(super) struct ReconnectBackoff {
    backoff: Backoff,
    activity: watch::Receiver<()>,
}

impl ReconnectBackoff {
    fn new(activity: watch::Receiver<()>) -> Self {
        Self { backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX), activity }
    }

    /// Resets the delay after a successful connection, and ignores all activity so far.
    pub(super) fn reset(&mut self) {
        self.backoff.reset();
        self.activity.mark_unchanged();
    }

    /// Waits for the next backoff delay.
    pub(super) async fn wait(&mut self) {
        let delay = self.backoff.next_delay();
        self.wait_for(delay).await;
    }

    /// Waits for `delay`. If the peer shows activity first, resets the backoff and waits only
    /// [`BACKOFF_MIN`] more.
    pub(super) async fn wait_for(&mut self, delay: Duration) {
        let is_active = tokio::select! {
            () = tokio::time::sleep(delay) => false,
            () = self.peer_activity() => true,
        };
        if is_active {
            self.backoff.reset();
            tokio::time::sleep(BACKOFF_MIN).await;
        }
    }

    /// Resolves when the peer shows activity.
    pub(super) async fn peer_activity(&mut self) {
        if self.activity.changed().await.is_err() {
            // The peer was removed from the table, so the calling task is about to be cancelled.
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const PEER: u64 = 0xab;

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, url)
    }

    /// Returns an accepted connection and its remote end.
    async fn accepted() -> (Connection, TcpStream) {
        let (listener, url) = listener().await;
        let far = TcpStream::connect(url.strip_prefix("http://").unwrap()).await.unwrap();
        let (near, _) = listener.accept().await.unwrap();
        (Connection::accepted(near.into_std().unwrap()).unwrap(), far)
    }

    #[tokio::test]
    async fn a_moved_peer_is_reached_at_its_configured_url() {
        let (gone, old) = listener().await;
        drop(gone);
        let (_listener, new) = listener().await;
        let routes = Routes::default();
        routes.set_peer_urls(PEER, vec![old.clone()]);
        routes.on_handshake(PEER, vec![old.clone(), new.clone()], None);
        let mut attempts = routes.connect(PEER, false);
        let (route, failed) = attempts.next().await.unwrap();
        assert!(route == old && failed.is_err());
        let (route, connected) = attempts.next().await.unwrap();
        assert!(route == new && connected.is_ok());
        assert!(attempts.next().await.is_none());
        // Peer RPCs prefer the route of the stream.
        routes.on_outgoing_stream(PEER, new.clone());
        assert_eq!(routes.to(PEER), [new, old, "lent://ab".to_owned()]);
        assert!(routes.to(7).is_empty(), "not known");
        routes.set_rejected(PEER, Some(Rejection::Duplicate));
        assert!(routes.to(PEER).is_empty(), "a copy's health reports would move the leadership");
    }

    #[tokio::test]
    async fn a_reverse_connection_is_used_once_and_never_after_it_closed() {
        let routes = Routes::default();
        routes.set_peer_urls(PEER, Vec::new());
        let (usable, mut far) = accepted().await;
        let (ended, gone) = accepted().await;
        drop(gone);
        while !ended.is_closed().await {
            tokio::task::yield_now().await;
        }
        routes.add_reverse(PEER, usable);
        routes.add_reverse(PEER, ended);
        let mut connection = routes.open("lent://ab").await.unwrap();
        connection.write_all(b"x").await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), b'x');
        let none = routes.open("lent://ab").await.unwrap_err();
        assert_eq!(none.kind(), ErrorKind::NotConnected);
    }

    #[tokio::test]
    async fn reverse_connections_and_peers_are_bounded() {
        let routes = Routes::default();
        let mut far_ends = Vec::new();
        for _ in 0..=REVERSE_CONNECTIONS_MAX {
            let (near, far) = accepted().await;
            routes.add_reverse(PEER, near);
            far_ends.push(far);
        }
        assert_eq!(routes.peers.lock()[&PEER].reverse.len(), REVERSE_CONNECTIONS_MAX);
        assert_eq!(far_ends[0].read(&mut [0; 1]).await.unwrap(), 0, "the oldest one is closed");
        for id in 1_000..1_000 + 2 * MEMBERS_MAX as u64 {
            routes.on_handshake(id, Vec::new(), None);
        }
        assert_eq!(routes.peers.lock().len(), MEMBERS_MAX);
        routes.retain(|id| id == PEER);
        assert_eq!(routes.peers.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn peer_activity_cuts_the_backoff_short() {
        let routes = Routes::default();
        routes.set_peer_urls(PEER, Vec::new());
        let (mut backoff, mut reverse) = (routes.backoff(PEER), routes.reverse_backoff(PEER));
        for _ in 0..9 {
            backoff.wait().await;
        }
        assert_eq!(backoff.backoff.clone().next_delay(), BACKOFF_MAX);
        routes.add_reverse(PEER, accepted().await.0);
        let start = tokio::time::Instant::now();
        backoff.wait().await;
        assert_eq!(
            (start.elapsed(), backoff.backoff.clone().next_delay()),
            (BACKOFF_MIN, BACKOFF_MIN)
        );
        reverse.wait_for(BACKOFF_MAX).await;
        assert_eq!(
            start.elapsed(),
            BACKOFF_MIN + BACKOFF_MAX,
            "a reverse connection does not cut this backoff short"
        );
        routes.on_incoming_stream(PEER);
        reverse.wait_for(BACKOFF_MAX).await;
        assert_eq!(start.elapsed(), 2 * BACKOFF_MIN + BACKOFF_MAX);
    }
}
