//! An outgoing peer stream: dials the peer, writes Raft messages, and reconnects with backoff.
//!
//! When nothing is queued, the calling thread writes small messages directly to the socket, because
//! waking the stream's task would cost more than the write. All other messages go through a bounded
//! queue, and the task writes them in batches. The calling thread and the task never write
//! concurrently: direct writes are disabled while the queue or the task holds a message.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_net::connection::{Connection, Sender};
use revd_net::task::boxed;
use revd_raft::{NodeId, RaftMessage, Rpc};
use revd_replica::identity::Rejection;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{Notify, mpsc};

use super::deployment::rejection_in;
use super::handshake::{Handshake, LEADERLESS, StreamKind, write_dialled};
use super::routes::{ATTEMPT_DELAY, Routes};
use super::timeouts::{Timeouts, WRITE_TIMEOUT};
use super::traffic::PeerStats;
use super::{EventHandler, Origin, PeerEvent, frame, incoming, logging};

/// The delay before a peer with another data directory is dialled again.
const OTHER_INCARNATION_DELAY: Duration = Duration::from_secs(2);

/// The maximum number of messages per write.
const BATCH_MESSAGES_MAX: usize = 128;

/// Messages with more entry data than this go through the queue, because encoding and sending them
/// would block the caller for too long.
const DIRECT_BYTES_MAX: usize = 16 << 10;

/// The write buffer shrinks back to this capacity after each batch.
const BUFFER_RETAINED_BYTES: usize = 1 << 20;

/// The peer to dial: the handshake to send, and the routes to try. This member's URLs are filled
/// into the handshake at each attempt, because they may change.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) handshake: Handshake,
    pub(super) routes: Routes,
}

/// The sending half of a stream. Dropping it closes the stream.
pub(super) struct Stream {
    queue: mpsc::Sender<Item>,
    shared: Arc<Shared>,
    /// Encoded frames that the next flush writes directly to the socket.
    bytes: Vec<u8>,
    /// The socket for those frames.
    direct: Option<Arc<Sender>>,
}

/// An item in the queue.
enum Item {
    Message(RaftMessage),
    /// The unwritten remainder of a direct write, which is valid only for the same socket.
    Remainder(Arc<Sender>, Vec<u8>),
}

/// The state that the sending half shares with the task.
struct Shared {
    /// The number of items that the queue or the task holds. Only the sending half increments it.
    queued: AtomicUsize,
    /// The socket for direct writes, while there is a connection.
    socket: Mutex<Option<Arc<Sender>>>,
    stats: Arc<PeerStats>,
}

/// Why a stream could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("the peer has no known URL")]
    NoAddress,
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("{0}{cause}", cause = cause_text(.0))]
    Http(#[from] hyper::Error),
    /// This is etcd's text. Startup scripts that find it in the log output recreate the member.
    #[error("cluster ID mismatch")]
    OtherCluster,
    #[error("the peer started with different data than this member")]
    OtherOrigin,
    #[error(transparent)]
    Identity(#[from] Rejection),
    #[error("the peer responded with {0}{hint}", hint = super::handshake::status_hint(*.0))]
    Rejected(StatusCode),
    #[error("the upgraded connection is not a revd peer stream")]
    UnexpectedUpgrade,
}

impl DialError {
    /// Returns whether a stopped or starting peer can cause this error. Other errors need an
    /// operator's attention.
    fn may_be_restart(&self) -> bool {
        match self {
            // TLS errors have the kind `InvalidData`.
            Self::Connect(error) => error.kind() != ErrorKind::InvalidData,
            // A proxy in front of the peer responds with 502 or 504.
            Self::Rejected(status) => status.is_server_error(),
            // With TLS 1.3, the rejection of a certificate arrives in place of the response.
            Self::Http(error) => {
                io_cause(error).is_none_or(|io| io.kind() != ErrorKind::InvalidData)
            }
            Self::Identity(why) => *why == Rejection::NoProof,
            other => matches!(other, Self::NoAddress | Self::Timeout(_)),
        }
    }
}

fn io_cause(error: &hyper::Error) -> Option<&std::io::Error> {
    std::error::Error::source(error)?.downcast_ref()
}

/// Formats the underlying I/O error, because hyper's own message is only "connection error".
fn cause_text(error: &hyper::Error) -> String {
    io_cause(error).map(|cause| format!(": {cause}")).unwrap_or_default()
}

impl Stream {
    /// Spawns a task on `runtime` that keeps the stream connected until the returned value is
    /// dropped. The queue holds up to `capacity` messages.
    pub(super) fn start(
        runtime: &Runtime,
        target: Target,
        capacity: usize,
        listener: EventHandler,
        stats: Arc<PeerStats>,
        timed_out: Arc<Notify>,
    ) -> Self {
        let (queue, items) = mpsc::channel(capacity);
        let (queued, socket) = (AtomicUsize::new(0), Mutex::new(None));
        let shared = Arc::new(Shared { queued, socket, stats });
        let receiver = Queue { items, shared: Arc::clone(&shared), timed_out };
        runtime.spawn(boxed(run(target, receiver, listener)));
        Self { queue, shared, bytes: Vec::new(), direct: None }
    }

    /// Queues a message, or buffers it until [`Stream::flush`]. Returns false if the queue is full
    /// and a message was dropped.
    pub(super) fn send(&mut self, message: RaftMessage) -> bool {
        if let Some(socket) = self.direct_socket(&message) {
            let before = self.bytes.len();
            frame::encode(&message, &mut self.bytes);
            self.shared.stats.sent(self.bytes.len() - before);
            self.direct = Some(socket);
            return true;
        }
        self.flush() && self.enqueue(Item::Message(message))
    }

    /// Writes the buffered frames directly to the socket, and queues whatever it does not accept.
    /// Returns false if the queue is full and they were dropped.
    pub(super) fn flush(&mut self) -> bool {
        let Some(socket) = self.direct.take() else { return true };
        // On an error, the task hits the same error and reconnects.
        let written = socket.try_write(&self.bytes).unwrap_or(0);
        let rest = self.bytes.split_off(written);
        self.bytes.clear();
        (rest.is_empty() && socket.is_flushed()) || self.enqueue(Item::Remainder(socket, rest))
    }

    pub(super) fn is_connected(&self) -> bool {
        self.shared.socket.lock().is_some()
    }

    fn enqueue(&self, item: Item) -> bool {
        self.shared.queued.fetch_add(1, Release);
        let is_queued = self.queue.try_send(item).is_ok();
        if !is_queued {
            self.shared.queued.fetch_sub(1, Release);
        }
        is_queued
    }

    /// Returns the socket if this message may bypass the queue.
    fn direct_socket(&self, message: &RaftMessage) -> Option<Arc<Sender>> {
        let bytes: usize = match &message.body {
            Rpc::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).sum(),
            Rpc::Propose { proposals } => {
                proposals.iter().map(|proposal| proposal.data().len()).sum()
            }
            _ => 0,
        };
        if bytes > DIRECT_BYTES_MAX || self.shared.queued.load(Acquire) > 0 {
            return None;
        }
        self.shared.socket.lock().clone()
    }
}

/// The receiving half of the queue, owned by the task.
struct Queue {
    items: mpsc::Receiver<Item>,
    shared: Arc<Shared>,
    /// Shared by both streams to a peer. It tells the `append` stream that the other one is dead,
    /// because it may be idle, and would find out only with the next entry.
    timed_out: Arc<Notify>,
}

/// Keeps the stream connected until its sending half is dropped.
async fn run(target: Target, mut queue: Queue, listener: EventHandler) {
    let (to, kind) = (target.handshake.to, target.handshake.kind);
    let mut backoff = target.routes.backoff(to);
    let mut outage = None;
    while !queue.items.is_closed() {
        let connected = tokio::select! {
            connected = connect(&target) => connected,
            // After a partition, TCP's backoff can delay the first attempt for seconds more.
            connected = async {
                tokio::time::sleep(ATTEMPT_DELAY).await;
                backoff.peer_activity().await;
                connect(&target).await
            } => connected,
        };
        let rejection = match connected {
            Err(DialError::Identity(why)) => Some(why),
            _ => None,
        };
        if kind == StreamKind::Rest {
            target.routes.set_rejected(to, rejection);
            target.routes.deployment.set_rejected_by(to, rejection == Some(Rejection::Duplicate));
        }
        let (error, may_be_restart) =
            match connected.and_then(|(route, upgraded)| Ok((route, into_connection(upgraded)?))) {
                Ok((route, socket)) => {
                    logging::outgoing_established(to, kind, &route);
                    outage = None;
                    if kind == StreamKind::Rest {
                        target.routes.on_outgoing_stream(to, route);
                    }
                    backoff.reset();
                    let outcome = queue.drain_into(socket, kind, target.routes.timeouts).await;
                    if kind == StreamKind::Rest {
                        target.routes.on_outgoing_closed(to);
                    }
                    match outcome {
                        Ok(()) => return,
                        Err(error) => (error.to_string(), logging::is_closed_by_peer(error.kind())),
                    }
                }
                Err(DialError::Rejected(StatusCode::GONE)) => {
                    listener(PeerEvent::Removed);
                    return;
                }
                Err(error) => (error.to_string(), error.may_be_restart()),
            };
        logging::outgoing_failed(to, kind, &error, may_be_restart, &mut outage);
        queue.shared.stats.record_send_failure();
        if !listener(PeerEvent::Unreachable(NodeId(to))) {
            return;
        }
        match rejection {
            // The peer's own attempts would keep cutting the backoff short.
            Some(Rejection::OtherIncarnation) => tokio::time::sleep(OTHER_INCARNATION_DELAY).await,
            _ => backoff.wait().await,
        }
        queue.discard();
    }
}

/// Connects to the peer. Returns the first route on which the handshake succeeds, and the
/// connection.
pub(super) async fn connect(target: &Target) -> Result<(String, Upgraded), DialError> {
    let Target { handshake, routes } = target;
    let handshake = &Handshake { urls: routes.own_urls(), ..handshake.clone() };
    // A reverse connection is never opened over another reverse connection.
    let mut attempts = routes.connect(handshake.to, handshake.kind != StreamKind::Reverse);
    // Report the first error: it concerns the registered URL, so it is the most useful.
    let mut first = None;
    loop {
        let outcome = match attempts.next().await {
            None => return Err(first.unwrap_or(DialError::NoAddress)),
            Some((_, Err(error))) => Err(error.into()),
            Some((route, Ok(connection))) => {
                let handshake = send_handshake(connection, &route, handshake, routes);
                let limit = routes.timeouts.handshake;
                let response = tokio::time::timeout(limit, handshake).await;
                response.unwrap_or(Err(DialError::Timeout(limit))).map(|it| (route, it))
            }
        };
        match outcome {
            Err(
                DialError::Rejected(StatusCode::GONE) | DialError::Identity(Rejection::Duplicate),
            )
            | Ok(_) => return outcome,
            Err(error) => drop(first.get_or_insert(error)),
        }
    }
}

async fn send_handshake(
    connection: Connection,
    route: &str,
    handshake: &Handshake,
    routes: &Routes,
) -> Result<Upgraded, DialError> {
    if handshake.kind == StreamKind::Reverse {
        // This member only reads from it, and so needs probes as for an incoming stream.
        connection.set_keepalive(routes.timeouts.delivery)?;
    }
    let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
    tokio::spawn(connection.with_upgrades());
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = http::Uri::from_static(incoming::PATH);
    handshake.write(request.headers_mut());
    Origin::write_header(routes.origin(), request.headers_mut());
    routes.deployment.write_request(request.headers_mut());
    write_dialled(request.headers_mut(), route);
    if !routes.has_leader.load(Acquire) {
        request.headers_mut().insert(LEADERLESS, http::HeaderValue::from(1));
    }
    let response = sender.send_request(request).await?;
    if let Some(why) = rejection_in(response.status(), response.headers()) {
        return Err(why.into());
    }
    let is_accepted = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if is_accepted || response.status() == StatusCode::GONE {
        routes.deployment.check_response(handshake.to, is_accepted, response.headers())?;
    }
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        StatusCode::PRECONDITION_FAILED => return Err(DialError::OtherCluster),
        StatusCode::CONFLICT => return Err(DialError::OtherOrigin),
        other => return Err(DialError::Rejected(other)),
    }
    Ok(hyper::upgrade::on(response).await?)
}

/// Unwraps an upgraded connection. The peer must not have sent any data after the handshake.
pub(super) fn into_connection(upgraded: Upgraded) -> Result<Connection, DialError> {
    let parts =
        upgraded.downcast::<TokioIo<Connection>>().map_err(|_| DialError::UnexpectedUpgrade)?;
    if parts.read_buf.is_empty() {
        Ok(parts.io.into_inner())
    } else {
        Err(DialError::UnexpectedUpgrade)
    }
}

impl Queue {
    /// Writes queued messages until the sending half is dropped, or the connection fails.
    async fn drain_into(
        &mut self,
        connection: Connection,
        kind: StreamKind,
        timeouts: Timeouts,
    ) -> std::io::Result<()> {
        let (timed_out, is_rest) = (Arc::clone(&self.timed_out), kind == StreamKind::Rest);
        // The kernel keeps retransmitting until this limit, even after the connection is replaced.
        // Nothing else repeats a forwarded proposal, so it gets as long as its call waits. The
        // limit also applies to a full window, which only large entries cause.
        connection.set_delivery_limit(if is_rest {
            timeouts.delivery
        } else {
            timeouts.request
        })?;
        let socket = Arc::new(connection.into_sender());
        *self.shared.socket.lock() = Some(Arc::clone(&socket));
        let outcome = tokio::select! {
            outcome = self.write_all(&socket) => outcome,
            () = timed_out.notified(), if !is_rest => Err(ErrorKind::TimedOut.into()),
        };
        *self.shared.socket.lock() = None;
        if is_rest && outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
            timed_out.notify_waiters();
        }
        outcome
    }

    async fn write_all(&mut self, socket: &Arc<Sender>) -> std::io::Result<()> {
        let (mut batch, mut bytes) = (Vec::with_capacity(BATCH_MESSAGES_MAX), Vec::new());
        loop {
            let count = tokio::select! {
                count = self.items.recv_many(&mut batch, BATCH_MESSAGES_MAX) => count,
                error = socket.failure() => return Err(error),
            };
            if count == 0 {
                return Ok(());
            }
            for item in batch.drain(..) {
                match item {
                    Item::Message(message) => {
                        let before = bytes.len();
                        frame::encode(&message, &mut bytes);
                        self.shared.stats.sent(bytes.len() - before);
                    }
                    Item::Remainder(of, rest) if Arc::ptr_eq(&of, socket) => bytes.extend(rest),
                    Item::Remainder(..) => {}
                }
            }
            let taken = Taken { queued: &self.shared.queued, count };
            write(socket, &bytes).await?;
            drop(taken);
            bytes.clear();
            bytes.shrink_to(BUFFER_RETAINED_BYTES);
        }
    }

    /// Drops the queued messages, which were meant for a connection that has closed.
    fn discard(&mut self) {
        while self.items.try_recv().is_ok() {
            self.shared.queued.fetch_sub(1, Release);
        }
    }
}

/// Items that the task holds. They no longer count as queued once their write has ended or was
/// cancelled.
struct Taken<'a> {
    queued: &'a AtomicUsize,
    count: usize,
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.queued.fetch_sub(self.count, Release);
    }
}

/// Writes all bytes. The timeout applies to each partial write, because on a slow link the largest
/// entries take longer than [`WRITE_TIMEOUT`] in total.
async fn write(socket: &Sender, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() || !socket.is_flushed() {
        let written = tokio::time::timeout(WRITE_TIMEOUT, socket.write(bytes)).await??;
        bytes = &bytes[written..];
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use revd_raft::{Entry, EntryKind, Index, Position, Term};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::peer::frame::FrameReader;
    use crate::peer::handshake::StreamKind;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn append(index: u64, length: usize) -> RaftMessage {
        let position = |index| Position::new(Index(index), Term(1));
        let data = vec![index as u8; length].into();
        let kind = EntryKind::Normal;
        let entry = Entry { term: Term(1), index: Index(index), kind, data };
        let previous = position(index - 1);
        let body = Rpc::Append { previous, entries: vec![entry], commit: Index(0) };
        RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(1), body }
    }

    /// Accepts the next connection and completes its handshake.
    async fn accept(listener: &TcpListener) -> TcpStream {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.unwrap());
        }
        let response = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\n\
                      upgrade: revd-peer/1\r\n\r\n";
        socket.write_all(response.as_bytes()).await.unwrap();
        socket
    }

    async fn stream() -> (Stream, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let handshake = Handshake {
            cluster: 9,
            from: 1,
            to: 2,
            kind: StreamKind::Append,
            urls: Vec::new(),
            configured: Vec::new(),
            generation: 0,
        };
        let routes = Routes::default();
        routes.set_peer_urls(2, vec![format!("http://{}", listener.local_addr().unwrap())]);
        let target = Target { handshake, routes };
        let (events, stats, timed_out) = (Arc::new(|_| true), Arc::default(), Arc::default());
        (Stream::start(&Runtime::current(), target, 1_024, events, stats, timed_out), listener)
    }

    /// Waits until the stream has a socket.
    async fn connected(stream: &Stream) -> Arc<Sender> {
        let start = Instant::now();
        loop {
            let socket = stream.shared.socket.lock().clone();
            if let Some(socket) = socket {
                return socket;
            }
            assert!(start.elapsed() < TIMEOUT, "no connection");
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn direct_and_queued_messages_arrive_intact_and_in_order() {
        let (mut stream, listener) = stream().await;
        let remote = accept(&listener).await;
        connected(&stream).await;
        // Send more than the socket buffers while the peer is not reading. Small and large entries
        // are mixed, so that both direct and queued writes occur.
        let sent: Vec<RaftMessage> = (1..=900)
            .map(|n| append(n, if n % 7 == 0 { 3 * DIRECT_BYTES_MAX } else { 900 }))
            .collect();
        sent.iter().for_each(|message| assert!(stream.send(message.clone()) && stream.flush()));
        let mut frames = FrameReader::new(remote);
        for message in &sent {
            assert_eq!(&frames.next().await.unwrap().unwrap().0, message);
        }
        // Once the queue is empty, small messages are written directly again.
        let start = Instant::now();
        while stream.shared.queued.load(Acquire) > 0 {
            assert!(start.elapsed() < TIMEOUT, "the task has not written all messages");
            tokio::task::yield_now().await;
        }
        assert!(stream.direct_socket(&append(901, 900)).is_some());
        assert!(stream.direct_socket(&append(901, 2 * DIRECT_BYTES_MAX)).is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_partial_write_is_not_resumed_on_a_new_connection() {
        let (mut stream, listener) = stream().await;
        let remote = accept(&listener).await;
        let first = connected(&stream).await;
        drop(remote);
        let remote = accept(&listener).await;
        let start = Instant::now();
        while Arc::ptr_eq(&connected(&stream).await, &first) {
            assert!(start.elapsed() < TIMEOUT, "the broken connection is still in use");
        }
        stream.shared.queued.fetch_add(1, Release);
        assert!(stream.queue.try_send(Item::Remainder(first, vec![1, 2, 3])).is_ok());
        assert!(stream.send(append(1, 10)) && stream.flush());
        assert_eq!(FrameReader::new(remote).next().await.unwrap().unwrap().0, append(1, 10));
    }
}
