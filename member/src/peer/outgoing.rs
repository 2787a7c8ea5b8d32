//! One stream to another member: it is dialled, carries messages, and is dialled again when it
//! breaks.
//!
//! If no other message waits, small messages are written to the socket at once, by the thread that
//! has them. Handing them to the stream's task would wake another thread, which costs more
//! than the write. All other messages go through a queue, and the task writes them in batches. The
//! thread and the task never write at the same time: nothing is written directly while the queue or
//! the task has a message.
//!
//! With TLS all messages go through the queue, and the task encrypts them.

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
use revd_raft::{Body, Message, NodeId, Proposal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle as Runtime;
use tokio::sync::mpsc;

use super::greeting::{Greeting, Kind, write_dialled};
use super::traffic::Link;
use super::ways::Ways;
use super::{Event, Listener, Origin, frame, incoming, report};
use crate::connection::Connection;
use crate::connection::Direct;

/// A connection is given up if it is not made within this time; or if, for [`WRITE`], it takes no
/// bytes or the other side confirms none. The figures are etcd's dial timeout, and the default of
/// its `--raft-write-timeout`.
const DIAL: Duration = Duration::from_secs(1);
const WRITE: Duration = Duration::from_secs(5);

/// Most messages that are written at a time.
const BATCH: usize = 128;

/// Entries with more bytes than this are left to the task, because they take time to encode and to
/// send.
const DIRECT: usize = 16 << 10;

/// A buffer that has grown beyond this many bytes shrinks after the batch that needed it.
const BUFFER_KEPT: usize = 1 << 20;

/// The member to reach: the greeting for it, and the ways to it. Any of them will do. The greeting
/// gets this member's URLs when it is sent, because they may change.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) greeting: Greeting,
    pub(super) ways: Ways,
}

/// The sending end of a stream. The stream ends when this is dropped.
pub(super) struct Stream {
    queue: mpsc::Sender<Item>,
    shared: Arc<Shared>,
    /// Messages for the socket, which get there in one write.
    bytes: Vec<u8>,
    /// The way to that socket.
    direct: Option<Arc<Direct>>,
}

/// An item in the queue.
enum Item {
    Message(Message),
    /// The rest of a message, of which this socket took only a part.
    Rest(Arc<Direct>, Vec<u8>),
}

/// What the sending end and the task share.
struct Shared {
    /// Messages that the queue or the task has. Only the sending end adds to this number.
    waiting: AtomicUsize,
    /// The socket, as long as there is a connection without TLS.
    socket: Mutex<Option<Arc<Direct>>>,
    link: Arc<Link>,
}

/// Why a stream could not be made.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error("the member has no address")]
    NoAddress,
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error("no answer within {DIAL:?}")]
    Timeout,
    #[error("{0}{cause}", cause = cause_text(.0))]
    Http(#[from] hyper::Error),
    /// The words are etcd's. A start script that finds them in the log makes a new member.
    #[error("cluster ID mismatch")]
    OtherCluster,
    #[error("the member started with different data than this one")]
    OtherOrigin,
    #[error("the member answers {0}{hint}", hint = super::greeting::status_hint(*.0))]
    Refused(StatusCode),
    #[error("the connection was upgraded to something else")]
    Stranger,
}

impl DialError {
    /// Whether a peer that is stopped or still starting causes this error. Others need an operator.
    fn may_be_restart(&self) -> bool {
        match self {
            // TLS errors have this kind.
            Self::Connect(error) => error.kind() != ErrorKind::InvalidData,
            // A proxy in front of the peer responds with 502 or 504.
            Self::Refused(status) => status.is_server_error(),
            // With TLS 1.3, the rejection of a certificate arrives in place of the response.
            Self::Http(error) => {
                io_cause(error).is_none_or(|io| io.kind() != ErrorKind::InvalidData)
            }
            other => matches!(other, Self::NoAddress | Self::Timeout),
        }
    }
}

fn io_cause(error: &hyper::Error) -> Option<&std::io::Error> {
    std::error::Error::source(error)?.downcast_ref()
}

/// hyper's own text is only "connection error".
fn cause_text(error: &hyper::Error) -> String {
    io_cause(error).map(|cause| format!(": {cause}")).unwrap_or_default()
}

impl Stream {
    /// Starts a task on `runtime` that keeps a stream up for as long as the returned value lives.
    /// At most `waiting` messages may wait.
    pub(super) fn start(
        runtime: &Runtime,
        target: Target,
        waiting: usize,
        listener: Listener,
        link: Arc<Link>,
    ) -> Self {
        let (queue, items) = mpsc::channel(waiting);
        let (waiting, socket) = (AtomicUsize::new(0), Mutex::new(None));
        let shared = Arc::new(Shared { waiting, socket, link });
        let far = Queue { items, shared: Arc::clone(&shared) };
        runtime.spawn(keep(target, far, listener));
        Self { queue, shared, bytes: Vec::new(), direct: None }
    }

    /// Sends a message, now or later; at the latest with [`Stream::flush`]. Returns false if the
    /// queue is full; then a message is lost.
    pub(super) fn send(&mut self, message: Message) -> bool {
        if let Some(socket) = self.free_socket(&message) {
            let before = self.bytes.len();
            frame::put(&message, &mut self.bytes);
            self.shared.link.sent(self.bytes.len() - before);
            self.direct = Some(socket);
            return true;
        }
        self.flush() && self.enqueue(Item::Message(message))
    }

    /// Writes the messages that have gathered to the socket, at once. Returns false if it does not
    /// take them and the queue is full; then they are lost.
    pub(super) fn flush(&mut self) -> bool {
        let Some(socket) = self.direct.take() else { return true };
        // The task meets the same error, and dials again.
        let written = socket.try_write(&self.bytes).unwrap_or(0);
        let rest = self.bytes.split_off(written);
        self.bytes.clear();
        rest.is_empty() || self.enqueue(Item::Rest(socket, rest))
    }

    fn enqueue(&self, item: Item) -> bool {
        self.shared.waiting.fetch_add(1, Release);
        let is_taken = self.queue.try_send(item).is_ok();
        if !is_taken {
            self.shared.waiting.fetch_sub(1, Release);
        }
        is_taken
    }

    /// The socket, if this message may be written to it at once.
    fn free_socket(&self, message: &Message) -> Option<Arc<Direct>> {
        let bytes: usize = match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).sum(),
            Body::Propose { proposals } => proposals.iter().map(length).sum(),
            _ => 0,
        };
        if bytes > DIRECT || self.shared.waiting.load(Acquire) > 0 {
            return None;
        }
        self.shared.socket.lock().clone()
    }
}

const fn length(proposal: &Proposal) -> usize {
    match proposal {
        Proposal::Normal(data) | Proposal::Configuration { data, .. } => data.len(),
    }
}

/// The task's end of the queue.
struct Queue {
    items: mpsc::Receiver<Item>,
    shared: Arc<Shared>,
}

/// Keeps a stream up until its sending end is dropped.
async fn keep(target: Target, mut queue: Queue, listener: Listener) {
    let (to, kind) = (target.greeting.to, target.greeting.kind);
    let mut pauses = target.ways.pauses(to);
    let mut outage = None;
    while !queue.items.is_closed() {
        let reached = reach(&target).await;
        let (error, may_be_restart) =
            match reached.and_then(|(way, upgraded)| Ok((way, bare(upgraded)?))) {
                Ok((way, socket)) => {
                    report::stream_begins(to, kind, &way);
                    outage = None;
                    if kind == Kind::Rest {
                        target.ways.stream_to(to, way);
                    }
                    pauses.reached();
                    let outcome = queue.fill(socket).await;
                    if kind == Kind::Rest {
                        target.ways.stream_ended(to);
                    }
                    match outcome {
                        Ok(()) => return,
                        Err(error) => (error.to_string(), report::is_closed_by_peer(error.kind())),
                    }
                }
                Err(DialError::Refused(StatusCode::GONE)) => {
                    listener(Event::Removed);
                    return;
                }
                Err(error) => (error.to_string(), error.may_be_restart()),
            };
        report::stream_fails((to, kind), &error, may_be_restart, &mut outage);
        queue.shared.link.not_sent();
        if !listener(Event::Unreachable(NodeId(to))) {
            return;
        }
        pauses.wait().await;
        queue.forget();
    }
}

/// Connects to the member on the first way on which it answers as that member. Returns the way,
/// too.
pub(super) async fn reach(target: &Target) -> Result<(String, Upgraded), DialError> {
    let Target { greeting, ways } = target;
    let greeting = &Greeting { urls: ways.own(), ..greeting.clone() };
    // What one member has lent is not lent back.
    let mut attempts = ways.reach(greeting.to, greeting.kind != Kind::Lend);
    // The first error is about the URL that everybody knows, so it says most.
    let mut first = None;
    loop {
        let outcome = match tokio::time::timeout(DIAL, attempts.next()).await {
            Err(_) => return Err(first.unwrap_or(DialError::Timeout)),
            Ok(None) => return Err(first.unwrap_or(DialError::NoAddress)),
            Ok(Some((_, Err(error)))) => Err(error.into()),
            Ok(Some((way, Ok(connection)))) => {
                let handshake = greet(connection, &way, greeting, ways);
                let greeted = tokio::time::timeout(DIAL, handshake).await;
                greeted.unwrap_or(Err(DialError::Timeout)).map(|upgraded| (way, upgraded))
            }
        };
        match outcome {
            Err(DialError::Refused(StatusCode::GONE)) | Ok(_) => return outcome,
            Err(error) => drop(first.get_or_insert(error)),
        }
    }
}

async fn greet(
    connection: Connection,
    way: &str,
    greeting: &Greeting,
    ways: &Ways,
) -> Result<Upgraded, DialError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
    tokio::spawn(connection.with_upgrades());
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.uri_mut() = http::Uri::from_static(incoming::PATH);
    greeting.write(request.headers_mut());
    Origin::write_header(ways.origin(), request.headers_mut());
    ways.incarnations.lock().iter().for_each(|own| own.write_header(request.headers_mut()));
    write_dialled(request.headers_mut(), way);
    let response = sender.send_request(request).await?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        StatusCode::PRECONDITION_FAILED => return Err(DialError::OtherCluster),
        StatusCode::CONFLICT => return Err(DialError::OtherOrigin),
        other => return Err(DialError::Refused(other)),
    }
    Ok(hyper::upgrade::on(response).await?)
}

/// The connection itself, on which the other side never sends anything.
pub(super) fn bare(upgraded: Upgraded) -> Result<Connection, DialError> {
    let parts = upgraded.downcast::<TokioIo<Connection>>().map_err(|_| DialError::Stranger)?;
    if parts.read_buf.is_empty() { Ok(parts.io.into_inner()) } else { Err(DialError::Stranger) }
}

impl Queue {
    /// Writes all messages until the sending end is dropped. An error means that the connection has
    /// broken.
    async fn fill(&mut self, mut connection: Connection) -> std::io::Result<()> {
        connection.set_delivery_limit(WRITE)?;
        let direct = connection.direct().map(Arc::new);
        self.shared.socket.lock().clone_from(&direct);
        let outcome = self.write_all(&mut connection, direct).await;
        *self.shared.socket.lock() = None;
        outcome
    }

    async fn write_all(
        &mut self,
        connection: &mut Connection,
        direct: Option<Arc<Direct>>,
    ) -> std::io::Result<()> {
        let is_own = |of: &Arc<Direct>| direct.as_ref().is_some_and(|own| Arc::ptr_eq(own, of));
        let (mut batch, mut bytes) = (Vec::with_capacity(BATCH), Vec::new());
        loop {
            let count = tokio::select! {
                count = self.items.recv_many(&mut batch, BATCH) => count,
                end = end(connection) => return end,
            };
            if count == 0 {
                return Ok(());
            }
            for item in batch.drain(..) {
                match item {
                    Item::Message(message) => {
                        let before = bytes.len();
                        frame::put(&message, &mut bytes);
                        self.shared.link.sent(bytes.len() - before);
                    }
                    Item::Rest(of, rest) if is_own(&of) => bytes.extend(rest),
                    Item::Rest(..) => {}
                }
            }
            let written = write(connection, &bytes).await;
            self.shared.waiting.fetch_sub(count, Release);
            written?;
            bytes.clear();
            bytes.shrink_to(BUFFER_KEPT);
        }
    }

    /// Drops the waiting messages: they were meant for a connection that is gone.
    fn forget(&mut self) {
        while self.items.try_recv().is_ok() {
            self.shared.waiting.fetch_sub(1, Release);
        }
    }
}

/// Waits for the end of a connection on which the other side never sends anything.
async fn end(connection: &mut Connection) -> std::io::Result<()> {
    match connection.read(&mut [0; 1]).await {
        Err(error) => Err(error),
        Ok(_) => Err(ErrorKind::ConnectionAborted.into()),
    }
}

/// Writes all bytes, as long as the other side goes on taking some of them. On a slow line, the
/// longest entries need more time than [`WRITE`].
async fn write(connection: &mut Connection, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() {
        let written = tokio::time::timeout(WRITE, connection.write(bytes)).await??;
        bytes = &bytes[written..];
    }
    tokio::time::timeout(WRITE, connection.flush()).await?
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use revd_raft::{Entry, EntryKind, Index, Position, Term};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::peer::frame::Frames;
    use crate::peer::greeting::Kind;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn append(index: u64, length: usize) -> Message {
        let position = |index| Position::new(Index(index), Term(1));
        let data = vec![index as u8; length].into();
        let kind = EntryKind::Normal;
        let entry = Entry { term: Term(1), index: Index(index), kind, data };
        let previous = position(index - 1);
        let body = Body::Append { previous, entries: vec![entry], commit: Index(0) };
        Message { from: NodeId(1), to: NodeId(2), term: Term(1), body }
    }

    /// Accepts the next connection and answers its greeting.
    async fn accept(listener: &TcpListener) -> TcpStream {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.unwrap());
        }
        let answer = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\n\
                      upgrade: revd-peer/1\r\n\r\n";
        socket.write_all(answer.as_bytes()).await.unwrap();
        socket
    }

    async fn stream() -> (Stream, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let greeting = Greeting {
            cluster: 9,
            from: 1,
            to: 2,
            kind: Kind::Append,
            urls: Vec::new(),
            named: Vec::new(),
            generation: 0,
        };
        let ways = Ways::default();
        ways.agree(2, vec![format!("http://{}", listener.local_addr().unwrap())]);
        let target = Target { greeting, ways };
        (
            Stream::start(&Runtime::current(), target, 1_024, Arc::new(|_| true), Arc::default()),
            listener,
        )
    }

    /// Waits until the stream has a socket.
    async fn connected(stream: &Stream) -> Arc<Direct> {
        let start = Instant::now();
        loop {
            let socket = stream.shared.socket.lock().clone();
            if let Some(socket) = socket {
                return socket;
            }
            assert!(start.elapsed() < PATIENCE, "no connection");
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn messages_arrive_whole_and_in_order_whichever_way_they_go() {
        let (mut stream, listener) = stream().await;
        let far = accept(&listener).await;
        connected(&stream).await;
        // More than a socket takes while nobody reads. Small and large entries alternate, so both
        // ways of writing are used.
        let sent: Vec<Message> =
            (1..=900).map(|n| append(n, if n % 7 == 0 { 3 * DIRECT } else { 900 })).collect();
        sent.iter().for_each(|message| assert!(stream.send(message.clone()) && stream.flush()));
        let mut frames = Frames::new(far);
        for message in &sent {
            assert_eq!(&frames.next().await.unwrap().unwrap().0, message);
        }
        // When nothing waits any more, small messages are written directly again.
        let start = Instant::now();
        while stream.shared.waiting.load(Acquire) > 0 {
            assert!(start.elapsed() < PATIENCE, "the task has not written all messages");
            tokio::task::yield_now().await;
        }
        assert!(stream.free_socket(&append(901, 900)).is_some());
        assert!(stream.free_socket(&append(901, 2 * DIRECT)).is_none());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_rest_of_a_message_is_not_sent_on_another_connection() {
        let (mut stream, listener) = stream().await;
        let far = accept(&listener).await;
        let first = connected(&stream).await;
        drop(far);
        let far = accept(&listener).await;
        let start = Instant::now();
        while Arc::ptr_eq(&connected(&stream).await, &first) {
            assert!(start.elapsed() < PATIENCE, "the broken connection is still in use");
        }
        stream.shared.waiting.fetch_add(1, Release);
        assert!(stream.queue.try_send(Item::Rest(first, vec![1, 2, 3])).is_ok());
        assert!(stream.send(append(1, 10)) && stream.flush());
        assert_eq!(Frames::new(far).next().await.unwrap().unwrap().0, append(1, 10));
    }
}
