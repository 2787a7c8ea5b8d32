//! The ways to the other members.
//!
//! A member is dialled at the peer URLs that the cluster has for it. They may lead nowhere: the
//! member has moved, or nobody can dial it. Then more ways are left:
//!
//! - the peer URLs that the member itself names whenever it dials this one;
//! - the URLs that the cluster has, with TLS in place of none: the member may have got it since;
//! - a connection that the member has dialled and lent to this one ([`lending`](super::lending)).
//!
//! All ways are texts, the last one with a scheme of its own. An attempt begins when the one before
//! it has failed, or has gone on for [`HEAD_START`]. So where the first URL is right, the other
//! ways cost nothing, and where a URL leads into the void, nobody waits for it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Incarnations, Origin};
use crate::connection::Connection;
use crate::tls::Dialler;

/// How long an attempt goes on alone (the figure that RFC 8305 recommends).
const HEAD_START: Duration = Duration::from_millis(250);

/// The first pause before another attempt to reach a member. It doubles up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Most connections that are kept from one lender. It lends one at a time, so all but the newest
/// are probably dead.
const LENT: usize = 4;

/// The scheme of the way over a lent connection. The rest is the id of the lender.
const SCHEME: &str = "lent://";

/// Most members to which ways are known. Far more than a cluster has.
const MEMBERS: usize = 1024;

/// The ways to all other members; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Ways {
    others: Arc<Mutex<BTreeMap<u64, Way>>>,
    /// The peer URLs that the cluster has for this member.
    own: Arc<Mutex<Vec<String>>>,
    /// This member's origin, which it names in each handshake.
    origin: Arc<Mutex<Option<Origin>>>,
    pub(crate) incarnations: Arc<Mutex<Option<Incarnations>>>,
    dialler: Dialler,
}

#[derive(Default)]
struct Way {
    /// The peer URLs that the cluster has for the member.
    agreed: Vec<String>,
    /// The peer URLs that the member has in its settings.
    named: Vec<String>,
    /// Connections that the member has lent, the newest last.
    lent: Vec<Connection>,
    /// The way that the stream to the member has taken, as long as it is up.
    stream: Option<String>,
    /// The URL at which the member has last dialled this one, or its host and port.
    dialled: Option<String>,
    /// Changes when a stream from or to the member begins.
    streams: watch::Sender<()>,
    /// Changes whenever there is a reason to try again to reach the member: also when it has lent a
    /// connection.
    news: watch::Sender<()>,
}

impl Way {
    fn has_stream(&self) {
        self.streams.send_replace(());
        self.news.send_replace(());
    }
}

impl Ways {
    /// No ways yet. Members are dialled with `dialler`.
    pub(crate) fn dialling(dialler: Dialler) -> Self {
        Self { dialler, ..Self::default() }
    }

    /// From now on, the cluster has these peer URLs for a member.
    pub(super) fn agree(&self, id: u64, urls: Vec<String>) {
        self.others.lock().entry(id).or_default().agreed = urls;
    }

    /// From now on, the cluster has these peer URLs for this member.
    pub(super) fn agree_on_own(&self, urls: &[String]) {
        urls.clone_into(&mut self.own.lock());
    }

    /// The peer URLs that the cluster has for this member.
    pub(super) fn own(&self) -> Vec<String> {
        self.own.lock().clone()
    }

    /// Sets this member's origin. Must be called before the first stream starts.
    pub(crate) fn set_origin(&self, origin: Option<Origin>) {
        *self.origin.lock() = origin;
    }

    /// This member's origin.
    pub(crate) fn origin(&self) -> Option<Origin> {
        *self.origin.lock()
    }

    /// Forgets all members but those for which this returns true.
    pub(super) fn retain(&self, is_kept: impl Fn(u64) -> bool) {
        self.others.lock().retain(|id, _| is_kept(*id));
    }

    /// Takes note that a member has dialled this one at some URL, and has named its own peer URLs.
    /// It may be a member that this one's data does not name yet.
    pub(super) fn met(&self, id: u64, named: Vec<String>, dialled: Option<String>) {
        self.change(id, |way| {
            way.named = named;
            way.dialled = dialled;
        });
    }

    /// A stream from a member has begun.
    pub(super) fn stream_from(&self, id: u64) {
        self.change(id, |way| way.has_stream());
    }

    /// The stream to a member has begun, and has taken this way.
    pub(super) fn stream_to(&self, id: u64, taken: String) {
        self.change(id, |way| {
            way.stream = Some(taken);
            way.has_stream();
        });
    }

    /// The stream to a member has ended.
    pub(super) fn stream_ended(&self, id: u64) {
        self.change(id, |way| way.stream = None);
    }

    /// Keeps a connection that a member has lent.
    pub(super) fn keep(&self, id: u64, connection: Connection) {
        self.change(id, |way| {
            way.lent.push(connection);
            if way.lent.len() > LENT {
                way.lent.remove(0);
            }
            way.news.send_replace(());
        });
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Way)) {
        let mut all = self.others.lock();
        if all.len() < MEMBERS || all.contains_key(&id) {
            change(all.entry(id).or_default());
        }
    }

    /// The pauses between attempts to reach a member. They end early if the member has dialled this
    /// one, or has lent a connection.
    pub(super) fn pauses(&self, id: u64) -> Pauses {
        Pauses::new(self.others.lock().entry(id).or_default().news.subscribe())
    }

    /// The pauses between attempts to lend a member a connection. What the member lends does not
    /// end them: else two members would wake each other for ever.
    pub(super) fn lending_pauses(&self, id: u64) -> Pauses {
        Pauses::new(self.others.lock().entry(id).or_default().streams.subscribe())
    }

    /// The peer URLs of a member: those that the cluster has for it, then those that it names. At
    /// the end come the first ones with TLS, which the member may have by now if this one has it.
    /// Never the other way round: somebody in between could bring that about.
    fn urls(&self, id: u64) -> Vec<String> {
        let all = self.others.lock();
        let Some(Way { agreed, named, .. }) = all.get(&id) else { return Vec::new() };
        let plain = agreed.iter().filter_map(|url| url.strip_prefix("http://"));
        let secure = plain.filter(|_| self.dialler.has_options());
        let secure = secure.map(|address| format!("https://{address}"));
        let mut urls = Vec::new();
        for url in agreed.iter().chain(named).cloned().chain(secure) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    /// All ways to a member, for questions. The way that the stream has taken is the first, because
    /// it certainly leads to the member. Empty if the member is not known.
    pub(crate) fn to(&self, id: u64) -> Vec<String> {
        let mut ways = self.urls(id);
        if !ways.is_empty() {
            ways.push(format!("{SCHEME}{id:x}"));
        }
        let stream = self.others.lock().get(&id).and_then(|way| way.stream.clone());
        if let Some(at) = stream.and_then(|stream| ways.iter().position(|way| *way == stream)) {
            ways[..=at].rotate_right(1);
        }
        ways
    }

    /// The URLs at which other members have dialled this one, some of them without a scheme.
    pub(crate) fn dialled_at(&self) -> Vec<String> {
        self.others.lock().values().filter_map(|way| way.dialled.clone()).collect()
    }

    /// Attempts to reach a member, on all ways, or only by dialling it.
    pub(super) fn reach(&self, id: u64, also_lent: bool) -> Attempts {
        let mut ways = self.urls(id);
        if also_lent {
            ways.push(format!("{SCHEME}{id:x}"));
        }
        self.attempts(ways)
    }

    /// Attempts on the given ways.
    pub(crate) fn attempts(&self, ways: Vec<String>) -> Attempts {
        Attempts { known: self.clone(), ways: ways.into_iter(), under_way: JoinSet::new() }
    }

    async fn take(&self, way: &str) -> io::Result<Connection> {
        match way.strip_prefix(SCHEME) {
            None => self.dialler.dial(way).await,
            Some(lender) => self.borrow(lender).ok_or_else(|| {
                io::Error::new(ErrorKind::NotConnected, "the member has lent no connection")
            }),
        }
    }

    fn borrow(&self, lender: &str) -> Option<Connection> {
        let id = u64::from_str_radix(lender, 16).ok()?;
        let mut all = self.others.lock();
        let lent = &mut all.get_mut(&id)?.lent;
        while let Some(mut connection) = lent.pop() {
            // The lender sends nothing before it is asked. So bytes, an end or an error mean that
            // the connection is of no use.
            let read = connection.try_read(&mut [0; 1]);
            if read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return Some(connection);
            }
        }
        None
    }
}

/// Attempts to reach a member. Dropping this ends those under way.
pub(crate) struct Attempts {
    known: Ways,
    ways: std::vec::IntoIter<String>,
    under_way: JoinSet<(String, io::Result<Connection>)>,
}

impl Attempts {
    /// The next attempt that has ended, with its way; `None` after the last one. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, io::Result<Connection>)> {
        loop {
            if self.under_way.is_empty() && !self.begin() {
                return None;
            }
            let has_more = !self.ways.as_slice().is_empty();
            tokio::select! {
                ended = self.under_way.join_next() => {
                    // An attempt that has panicked has failed, and the panic was printed.
                    if let Some(Ok(ended)) = ended {
                        return Some(ended);
                    }
                }
                () = tokio::time::sleep(HEAD_START), if has_more => drop(self.begin()),
            }
        }
    }

    /// Begins the next attempt, if there is one.
    fn begin(&mut self) -> bool {
        let Some(way) = self.ways.next() else { return false };
        let known = self.known.clone();
        self.under_way.spawn(async move {
            let connection = known.take(&way).await;
            (way, connection)
        });
        true
    }
}

/// The pauses between attempts to reach a member. They grow, and end early if there is news of it.
pub(super) struct Pauses {
    next: Duration,
    news: watch::Receiver<()>,
}

impl Pauses {
    fn new(news: watch::Receiver<()>) -> Self {
        Self { next: PAUSE, news }
    }

    /// The member was reached: the next pause is short again, and this is no news.
    pub(super) fn reached(&mut self) {
        self.next = PAUSE;
        self.news.mark_unchanged();
    }

    /// Waits for the next attempt.
    pub(super) async fn wait(&mut self) {
        let pause = self.next;
        self.next = (pause * 2).min(PAUSE_MAX);
        self.wait_for(pause).await;
    }

    /// Waits for so long, or until shortly after there is news of the member.
    pub(super) async fn wait_for(&mut self, pause: Duration) {
        let is_news = tokio::select! {
            () = tokio::time::sleep(pause) => false,
            () = self.news() => true,
        };
        if is_news {
            self.next = PAUSE;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Resolves when there is news of the member.
    pub(super) async fn news(&mut self) {
        if self.news.changed().await.is_err() {
            // The member is not known any more, and whoever asks is about to be dropped.
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    const LENDER: u64 = 0xab;

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        (listener, url)
    }

    /// A connection that was accepted, and the far end of it.
    async fn accepted() -> (Connection, TcpStream) {
        let (listener, url) = listener().await;
        let far = TcpStream::connect(url.strip_prefix("http://").unwrap()).await.unwrap();
        let (near, _) = listener.accept().await.unwrap();
        (Connection::accepted(near.into_std().unwrap()).unwrap(), far)
    }

    #[tokio::test]
    async fn a_member_that_has_moved_is_reached_where_it_says() {
        let (gone, old) = listener().await;
        drop(gone);
        let (_listener, new) = listener().await;
        let ways = Ways::default();
        ways.agree(LENDER, vec![old.clone()]);
        ways.met(LENDER, vec![old.clone(), new.clone()], None);
        let mut attempts = ways.reach(LENDER, false);
        let (way, failed) = attempts.next().await.unwrap();
        assert!(way == old && failed.is_err());
        let (way, reached) = attempts.next().await.unwrap();
        assert!(way == new && reached.is_ok());
        assert!(attempts.next().await.is_none());
        // Questions go where the stream goes.
        ways.stream_to(LENDER, new.clone());
        assert_eq!(ways.to(LENDER), [new, old, "lent://ab".to_owned()]);
        assert!(ways.to(7).is_empty(), "not known");
    }

    #[tokio::test]
    async fn a_lent_connection_is_used_once_and_never_if_it_has_ended() {
        let ways = Ways::default();
        ways.agree(LENDER, Vec::new());
        let (usable, mut far) = accepted().await;
        let (ended, gone) = accepted().await;
        drop(gone);
        while !ended.is_closed().await {
            tokio::task::yield_now().await;
        }
        ways.keep(LENDER, usable);
        ways.keep(LENDER, ended);
        let mut borrowed = ways.take("lent://ab").await.unwrap();
        borrowed.write_all(b"x").await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), b'x');
        let none = ways.take("lent://ab").await.unwrap_err();
        assert_eq!(none.kind(), ErrorKind::NotConnected);
    }

    #[tokio::test]
    async fn no_more_than_a_few_connections_and_members_are_kept() {
        let ways = Ways::default();
        let mut far_ends = Vec::new();
        for _ in 0..=LENT {
            let (near, far) = accepted().await;
            ways.keep(LENDER, near);
            far_ends.push(far);
        }
        assert_eq!(ways.others.lock()[&LENDER].lent.len(), LENT);
        assert_eq!(far_ends[0].read(&mut [0; 1]).await.unwrap(), 0, "the oldest one is closed");
        for id in 1_000..1_000 + 2 * MEMBERS as u64 {
            ways.met(id, Vec::new(), None);
        }
        assert_eq!(ways.others.lock().len(), MEMBERS);
        ways.retain(|id| id == LENDER);
        assert_eq!(ways.others.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_when_the_member_shows_up() {
        let ways = Ways::default();
        ways.agree(LENDER, Vec::new());
        let (mut pauses, mut lending) = (ways.pauses(LENDER), ways.lending_pauses(LENDER));
        for _ in 0..9 {
            pauses.wait().await;
        }
        assert_eq!(pauses.next, PAUSE_MAX);
        ways.keep(LENDER, accepted().await.0);
        let start = tokio::time::Instant::now();
        pauses.wait().await;
        assert_eq!((start.elapsed(), pauses.next), (PAUSE, PAUSE));
        lending.wait_for(PAUSE_MAX).await;
        assert_eq!(start.elapsed(), PAUSE + PAUSE_MAX, "a lender is not woken by a lender");
        ways.stream_from(LENDER);
        lending.wait_for(PAUSE_MAX).await;
        assert_eq!(start.elapsed(), 2 * PAUSE + PAUSE_MAX);
    }
}
