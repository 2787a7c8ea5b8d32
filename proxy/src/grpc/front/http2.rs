//! HTTP/2 with one client.
//!
//! One task serves the connection with all its calls. The calls write their answers into the
//! protocol themselves ([`Line::answer`]); the task reads, wakes and sends.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use revd_http2::{CallMap, Code, Connection as Http, Event, Fields, Limits, forget_call};
use revd_net::closing::{DRAIN_BYTES_MAX, DRAIN_TIMEOUT};
use revd_net::connection::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tonic::body::Body;

use super::super::Keepalive;
use super::super::calls::Door;
use super::super::memory::ConnectionMemory;
use super::line::{Line, Question};
use super::pings::PingPolicy;
use super::{CALL_WINDOW, CONNECTION_WINDOW, Rules, UNSENT};

/// How many bytes are read at a time.
const TURN: usize = 16 << 10;

/// Most parts of the output that one system call sends.
const PARTS: usize = 32;

/// Stands for for ever, where a time is needed.
const FAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// What a header field takes beside its name and value, in the call's own copy of the fields and in
/// the one that goes to a server.
const FIELD_BYTES: usize = 256;

/// What the header fields of a call say. Clients repeat them, so they are read once and shared.
#[derive(Clone)]
pub(super) struct Head(Arc<(Method, Uri, HeaderMap)>);

impl revd_http2::Head for Head {
    fn read(fields: &Fields) -> Self {
        let (mut method, mut uri, mut headers) = (Method::GET, Uri::default(), HeaderMap::new());
        for (name, value) in fields.iter() {
            match name {
                b":method" => method = Method::from_bytes(value).unwrap_or_default(),
                b":path" => uri = Uri::try_from(value).unwrap_or_default(),
                _ => {
                    let field = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value));
                    // What is no field for HTTP/1.1 means nothing to gRPC either.
                    if let (Ok(name), Ok(value)) = field {
                        let _ = headers.try_append(name, value);
                    }
                }
            }
        }
        Self(Arc::new((method, uri, headers)))
    }
}

type Answer = Abortable<Pin<Box<dyn Future<Output = u32> + Send>>>;

/// A connection with its calls.
struct Client {
    stream: Connection,
    line: Arc<Line>,
    door: Door,
    answers: FuturesUnordered<Answer>,
    open: CallMap<AbortHandle>,
    memory: ConnectionMemory,
    life: Life,
    peer: Option<SocketAddr>,
    pings: Option<PingPolicy>,
    /// Runs while streams are being drained.
    drain_timer: Option<Pin<Box<Sleep>>>,
}

/// Serves a connection to its end.
pub(super) async fn serve(stream: Connection, door: Door, rules: &Rules) -> io::Result<()> {
    let limits = Limits {
        calls: Some(rules.calls),
        call_window: CALL_WINDOW,
        connection_window: CONNECTION_WINDOW,
        ..Limits::default()
    };
    let mut http = Http::new(limits);
    http.set_drain_bytes_max(DRAIN_BYTES_MAX as usize);
    let mut client = Client {
        peer: stream.peer_address().ok(),
        stream,
        line: Arc::new(Line::new(http)),
        door,
        answers: FuturesUnordered::new(),
        open: CallMap::default(),
        memory: ConnectionMemory::default(),
        life: Life::new(rules.keepalive),
        pings: rules.ping_interval_min.map(PingPolicy::new),
        drain_timer: None,
    };
    poll_fn(|cx| client.poll(cx)).await
}

/// Whoever still reads what a call says learns that the client has gone.
impl Drop for Client {
    fn drop(&mut self) {
        self.line.lock().give_all_up();
    }
}

impl Client {
    /// Resolves when the connection is over.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.line.lock().serve_with(cx.waker());
        loop {
            self.take_events();
            while let Poll::Ready(Some(ended)) = self.answers.poll_next_unpin(cx) {
                if let Ok(call) = ended {
                    forget_call(&mut self.open, call);
                    // The request may still be on its way to a server, and would never end.
                    self.line.lock().give_up(call);
                }
            }
            self.expire_drains(cx);
            let was_held_back = self.line.lock().http.is_held_back();
            self.write(cx)?;
            if self.line.lock().http.is_over() {
                return Poll::Ready(Ok(()));
            }
            let is_freed = was_held_back && !self.line.lock().http.is_held_back();
            if is_freed || self.life.poll(cx, &self.line)? {
                continue;
            }
            let wants_input = self.line.lock().http.wants_input();
            if !wants_input || !self.read(cx)? {
                return Poll::Pending;
            }
        }
    }

    /// Limits the time for which streams are drained.
    fn expire_drains(&mut self, cx: &mut Context<'_>) {
        let http = &mut self.line.lock().http;
        while http.is_draining() {
            let start = || Box::pin(tokio::time::sleep(DRAIN_TIMEOUT));
            if self.drain_timer.get_or_insert_with(start).as_mut().poll(cx).is_pending() {
                return;
            }
            self.drain_timer = None;
            http.expire_drains();
        }
        self.drain_timer = None;
    }

    /// Takes what the client has sent, and begins its calls.
    fn take_events(&mut self) {
        let mut state = self.line.lock();
        loop {
            match state.http.next_event() {
                Ok(None) => return,
                Ok(Some(Event::Call { call, head, ends })) => {
                    state.open(call, ends);
                    drop(state);
                    self.begin(call, &head);
                    state = self.line.lock();
                }
                Ok(Some(Event::Data { call, data, ends })) => state.receive(call, &data, ends),
                Ok(Some(Event::Cancelled { call })) => {
                    state.give_up(call);
                    if let Some(answer) = forget_call(&mut self.open, call) {
                        answer.abort();
                    }
                }
                Ok(Some(Event::Room { .. })) => state.go_on(),
                Ok(Some(Event::Ping)) => {
                    let (has_calls, has_responded) =
                        (!self.open.is_empty(), state.http.take_answered());
                    if self.pings.as_mut().is_some_and(|it| !it.allows(has_calls, has_responded)) {
                        state.http.close(Code::ENHANCE_YOUR_CALM, "too_many_pings");
                    }
                }
                Ok(Some(Event::Pong(_) | Event::Leaving)) => {}
                Err(error) => {
                    tracing::debug!(error = %error, "a client's connection is closed");
                    self.open.drain().for_each(|(_, answer)| answer.abort());
                    return;
                }
            }
        }
    }

    fn begin(&mut self, call: u32, Head(head): &Head) {
        let (method, uri, headers) = &**head;
        let mut request = Request::new(Body::new(Question::new(Arc::clone(&self.line), call)));
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri.clone();
        let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let target = uri.path_and_query().map_or(0, |target| target.as_str().len());
        let bytes = target + fields.map(|bytes| bytes + FIELD_BYTES).sum::<usize>();
        let mut reservation = self.memory.reservation();
        let answered = match reservation.resize(bytes) {
            Ok(()) => {
                *request.headers_mut() = headers.clone();
                request.extensions_mut().insert(self.memory.clone());
                self.door.answer(request, self.peer)
            }
            Err(status) => Box::pin(async move { status.into_http() }),
        };
        let line = Arc::clone(&self.line);
        let answer: Pin<Box<dyn Future<Output = u32> + Send>> = Box::pin(async move {
            let response = answered.await;
            line.answer(call, response).await;
            drop(reservation);
            call
        });
        let (handle, registration) = AbortHandle::new_pair();
        self.open.insert(call, handle);
        self.answers.push(Abortable::new(answer, registration));
    }

    /// Reads once. Returns whether anything came.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        thread_local! {
            static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; TURN]);
        }
        BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer)? {
                Poll::Pending => Ok(false),
                Poll::Ready(()) if buffer.filled().is_empty() => {
                    Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client has gone"))
                }
                Poll::Ready(()) => {
                    self.line.lock().http.receive(buffer.filled());
                    self.life.hear();
                    Ok(true)
                }
            }
        })
    }

    /// Sends as much as the client takes.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut state = self.line.lock();
        let mut has_sent = false;
        while state.http.unsent() > 0 {
            let mut parts = [IoSlice::new(&[]); PARTS];
            let mut count = 0;
            for (place, part) in parts.iter_mut().zip(state.http.output()) {
                *place = IoSlice::new(part);
                count += 1;
            }
            let sent = Pin::new(&mut self.stream).poll_write_vectored(cx, &parts[..count])?;
            let Poll::Ready(sent) = sent else { break };
            state.http.sent(sent);
            has_sent = true;
        }
        if has_sent && state.http.unsent() < UNSENT {
            state.go_on();
        }
        // With TLS, what the connection has taken may still wait in it.
        let _ = Pin::new(&mut self.stream).poll_flush(cx)?;
        Ok(())
    }
}

/// Finds out whether a silent client is still there.
struct Life {
    keepalive: Option<Keepalive>,
    heard: Instant,
    is_asked: bool,
    sleep: Pin<Box<Sleep>>,
}

impl Life {
    fn new(keepalive: Option<Keepalive>) -> Self {
        let interval = keepalive.map_or(FAR, |keepalive| keepalive.interval.min(FAR));
        let sleep = Box::pin(tokio::time::sleep(interval));
        Self { keepalive, heard: Instant::now(), is_asked: false, sleep }
    }

    fn hear(&mut self) {
        (self.heard, self.is_asked) = (Instant::now(), false);
    }

    /// Returns whether there is something new to send.
    fn poll(&mut self, cx: &mut Context<'_>, line: &Line) -> io::Result<bool> {
        let Some(Keepalive { interval, timeout }) = self.keepalive else { return Ok(false) };
        let mut asks = false;
        while self.sleep.as_mut().poll(cx).is_ready() {
            let (now, silent) = (Instant::now(), self.heard + interval.min(FAR));
            if self.is_asked {
                let why = format!("the client has not answered a ping within {timeout:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
            if now < silent {
                self.sleep.as_mut().reset(silent);
                continue;
            }
            line.lock().http.ping(*b"alive?  ");
            (self.is_asked, asks) = (true, true);
            self.sleep.as_mut().reset(now + timeout.min(FAR));
        }
        Ok(asks)
    }
}
