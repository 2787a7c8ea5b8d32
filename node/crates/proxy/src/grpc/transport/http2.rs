//! The task that drives one HTTP/2 client connection.
//!
//! A single task polls the connection and all its calls. Each call writes its response into the
//! HTTP/2 state machine ([`SharedConnection::send_response`]). The task does the socket I/O and
//! wakes calls that can make progress. It yields when its turn is over: see [`super::send_queue`].

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use revd_http2::{
    CallMap, Code, Connection as Http, Event, Fields, Keepalive, Limits, PingPolicy, forget_call,
};
use revd_net::closing::{DRAIN_BYTES_MAX, DRAIN_TIMEOUT};
use revd_net::connection::Connection;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Sleep};
use tonic::body::Body;

use super::super::memory::ConnectionMemory;
use super::super::router::{Router, WATCH_PATH};
use super::super::work;
use super::send_queue::Kind;
use super::shared::{RequestBody, SharedConnection};
use super::{CALL_WINDOW, CONNECTION_WINDOW, ConnectionOptions};

/// The maximum size of one socket read.
const READ_BYTES: usize = 16 << 10;

/// The size of a small request, which counts as one unit of work.
const INPUT_UNIT_BYTES: usize = 32;

/// A practically infinite duration that does not overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The memory overhead of a header field in addition to its name and value. Covers both the call's
/// copy of the headers and the forwarded copy.
const FIELD_BYTES: usize = 256;

/// The method, URI and headers of a request. Clients repeat them, so they are parsed once and
/// shared.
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
                    // A field that is invalid in HTTP/1.1 is not valid gRPC metadata either.
                    if let (Ok(name), Ok(value)) = field {
                        let _ = headers.try_append(name, value);
                    }
                }
            }
        }
        Self(Arc::new((method, uri, headers)))
    }
}

type CallFuture = Abortable<Pin<Box<dyn Future<Output = u32> + Send>>>;

/// A client connection and its calls in flight.
struct Http2Connection {
    stream: Connection,
    shared: Arc<SharedConnection>,
    router: Router,
    calls: FuturesUnordered<CallFuture>,
    open: CallMap<AbortHandle>,
    memory: ConnectionMemory,
    keepalive: KeepaliveTimer,
    peer: Option<SocketAddr>,
    pings: Option<PingPolicy<Instant>>,
    /// Runs while streams are being drained.
    drain_timer: Option<Pin<Box<Sleep>>>,
}

/// Serves a connection until it closes.
pub(super) async fn serve(
    stream: Connection,
    router: Router,
    options: &ConnectionOptions,
) -> io::Result<()> {
    let limits = Limits {
        calls: Some(options.calls_max),
        call_window: CALL_WINDOW,
        connection_window: CONNECTION_WINDOW,
        ..Limits::default()
    };
    let mut http = Http::new(limits);
    http.set_drain_bytes_max(DRAIN_BYTES_MAX as usize);
    let metrics = router.metrics();
    let mut client = Http2Connection {
        peer: stream.peer_address().ok(),
        stream,
        shared: Arc::new(SharedConnection::new(http)),
        router,
        calls: FuturesUnordered::new(),
        open: CallMap::default(),
        memory: ConnectionMemory::default(),
        keepalive: KeepaliveTimer::new(options.keepalive),
        pings: options.ping_interval_min.map(PingPolicy::new),
        drain_timer: None,
    };
    poll_fn(|cx| {
        let before = work::done();
        let result = client.poll(cx);
        metrics.longest_turn.raise((work::done() - before) as usize);
        result
    })
    .await
}

/// Cancels all request bodies, so that tasks that still read one see the disconnect.
impl Drop for Http2Connection {
    fn drop(&mut self) {
        self.shared.lock().cancel_all();
    }
}

impl Http2Connection {
    /// Drives the connection. Ready once it has closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.lock().register_task(cx.waker());
        self.shared.lock().send_queue.begin_turn();
        self.handle_events();
        self.poll_calls(cx);
        // The queued calls get a share of their own, or a steady flow of requests would stop them.
        self.shared.lock().send_queue.begin_turn();
        loop {
            self.handle_events();
            self.poll_calls(cx);
            while self.shared.lock().wake_next() {
                self.poll_calls(cx);
            }
            self.expire_drains(cx);
            let was_held_back = self.shared.lock().http.is_backpressured();
            self.write(cx)?;
            if self.shared.lock().http.is_over() {
                return Poll::Ready(Ok(()));
            }
            let is_freed = was_held_back && !self.shared.lock().http.is_backpressured();
            if is_freed || self.keepalive.poll(cx, &self.shared)? {
                continue;
            }
            let wants_input = self.shared.lock().http.wants_input();
            let has_read = wants_input && self.read(cx)?;
            let state = self.shared.lock();
            let can_send = state.has_room() && !state.send_queue.is_empty();
            if !has_read && !can_send {
                return Poll::Pending;
            }
            if state.send_queue.is_turn_over() {
                work::wake_later(cx);
                return Poll::Pending;
            }
        }
    }

    /// Polls the calls that have been woken.
    fn poll_calls(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(ended)) = self.calls.poll_next_unpin(cx) {
            if let Ok(call) = ended {
                forget_call(&mut self.open, call);
                // Cancel the request body: it may still be streaming to a server, and would never
                // end.
                self.shared.lock().cancel(call);
            }
        }
    }

    /// Enforces the timeout for draining the requests that already have a response.
    fn expire_drains(&mut self, cx: &mut Context<'_>) {
        let http = &mut self.shared.lock().http;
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

    /// Handles the pending HTTP/2 events, and starts a call for each new stream.
    fn handle_events(&mut self) {
        let mut state = self.shared.lock();
        loop {
            match state.http.next_event() {
                Ok(None) => return,
                Ok(Some(Event::Call { call, head, ends })) => {
                    state.open(call, ends);
                    drop(state);
                    self.start_call(call, &head);
                    state = self.shared.lock();
                }
                Ok(Some(Event::Data { call, data, ends })) => state.receive(call, &data, ends),
                Ok(Some(Event::Cancelled { call })) => {
                    state.cancel(call);
                    if let Some(future) = forget_call(&mut self.open, call) {
                        future.abort();
                    }
                }
                Ok(Some(Event::Room { call })) => state.unblock(call),
                Ok(Some(Event::Ping)) => {
                    let (has_calls, has_responded) =
                        (!self.open.is_empty(), state.http.take_has_responded());
                    if let Some(policy) = &mut self.pings
                        && !policy.allows(Instant::now(), has_calls, has_responded)
                    {
                        state.http.close(Code::ENHANCE_YOUR_CALM, "too_many_pings");
                    }
                }
                Ok(Some(Event::Pong(_) | Event::Leaving)) => {}
                Err(error) => {
                    tracing::debug!(error = %error, "closing a client connection after an error");
                    self.open.drain().for_each(|(_, future)| future.abort());
                    return;
                }
            }
        }
    }

    fn start_call(&mut self, call: u32, Head(head): &Head) {
        let (method, uri, headers) = &**head;
        let mut request = Request::new(Body::new(RequestBody::new(Arc::clone(&self.shared), call)));
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri.clone();
        let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let target = uri.path_and_query().map_or(0, |target| target.as_str().len());
        let bytes = target + fields.map(|bytes| bytes + FIELD_BYTES).sum::<usize>();
        let mut reservation = self.memory.reservation();
        let response = match reservation.resize(bytes) {
            Ok(()) => {
                *request.headers_mut() = headers.clone();
                request.extensions_mut().insert(self.memory.clone());
                self.router.handle(request, self.peer)
            }
            Err(status) => Box::pin(async move { status.into_http() }),
        };
        let shared = Arc::clone(&self.shared);
        let kind = if uri.path() == WATCH_PATH { Kind::Watch } else { Kind::Other };
        let future: Pin<Box<dyn Future<Output = u32> + Send>> = Box::pin(async move {
            let response = response.await;
            shared.send_response(call, kind, response).await;
            drop(reservation);
            call
        });
        let (handle, registration) = AbortHandle::new_pair();
        self.open.insert(call, handle);
        self.calls.push(Abortable::new(future, registration));
    }

    /// Reads from the socket once. Returns whether any bytes arrived.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        revd_http2::io::read(
            READ_BYTES,
            |buffer| pin!(self.stream.read(buffer)).poll(cx),
            |bytes| {
                work::add(bytes.len().div_ceil(INPUT_UNIT_BYTES));
                self.shared.lock().http.receive(bytes);
                self.keepalive.record_read();
            },
        )
    }

    /// Writes as much pending output as the socket accepts.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut state = self.shared.lock();
        revd_http2::io::write(&mut state.http, |slices| {
            Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
        })?;
        // TLS may still buffer bytes that it has accepted.
        let _ = Pin::new(&mut self.stream).poll_flush(cx)?;
        Ok(())
    }
}

/// Pings an idle client, and fails the connection if the client stays silent.
struct KeepaliveTimer {
    keepalive: Option<Keepalive>,
    last_read: Instant,
    awaits_pong: bool,
    sleep: Pin<Box<Sleep>>,
}

impl KeepaliveTimer {
    fn new(keepalive: Option<Keepalive>) -> Self {
        let interval = keepalive.map_or(FOREVER, |keepalive| keepalive.interval.min(FOREVER));
        let sleep = Box::pin(tokio::time::sleep(interval));
        Self { keepalive, last_read: Instant::now(), awaits_pong: false, sleep }
    }

    fn record_read(&mut self) {
        (self.last_read, self.awaits_pong) = (Instant::now(), false);
    }

    /// Returns whether a ping was queued.
    fn poll(&mut self, cx: &mut Context<'_>, shared: &SharedConnection) -> io::Result<bool> {
        let Some(Keepalive { interval, timeout }) = self.keepalive else { return Ok(false) };
        let mut has_pinged = false;
        while self.sleep.as_mut().poll(cx).is_ready() {
            let (now, ping_at) = (Instant::now(), self.last_read + interval.min(FOREVER));
            if self.awaits_pong {
                let why = format!("no response to a keepalive ping within {timeout:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
            if now < ping_at {
                self.sleep.as_mut().reset(ping_at);
                continue;
            }
            shared.lock().http.ping(*b"alive?  ");
            (self.awaits_pong, has_pinged) = (true, true);
            self.sleep.as_mut().reset(now + timeout.min(FOREVER));
        }
        Ok(has_pinged)
    }
}
