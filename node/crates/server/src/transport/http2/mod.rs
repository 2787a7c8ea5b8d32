//! Serves one HTTP/2 client connection: schedules its streams, applies backpressure, and performs
//! its graceful shutdown.
//!
//! ```text
//! socket ─ bytes ─► revd_http2::Connection ─ requests ─► Exchange or PlainStream ─► handlers
//!    ▲                        │  ▲                                  │
//!    └──────── bytes ─────────┘  └──────────── responses ───────────┘
//! ```
//!
//! One task serves all streams of the connection. It reads from the socket, polls each stream that
//! is ready ([`wakers`]), and writes their responses in one batch. Streams pause while too much
//! output is unsent, and [`turn`] bounds the work of one poll.
//! [`limits`](crate::limits) lists all limits.

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod head;
pub(crate) mod plain;
mod reservation;
mod timers;
mod wakers;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use revd_http2::{CallMap, Code, Connection as Http, Event, Field, Limits, forget_call};
use revd_net::closing::{DRAIN_BYTES_MAX, DRAIN_TIMEOUT};
use revd_net::connection::Connection;
use revd_net::task::{BoxFuture, boxed};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::{coop, yield_now};

use super::accept::Keepalive;
use super::body::trimmed;
use super::request::ConnectionContext;
use super::shutdown;
use crate::errors;
use crate::grpc::{Exchange, Failure, RequestHead, Step, escaped};
use crate::limits::turn::{self, WriteTicket};
use crate::limits::{self, Activity, Charge, Exhausted, Need, SHARED_BYTES_MIN};
use head::Head;
use plain::{PlainStream, Wait};
use reservation::{CALL_BYTES, MemoryReservation, SharedOutput};
use timers::{Due, Timers};
use wakers::{StreamWaker, StreamWakers};

/// The maximum number of messages that one call sends before it yields to other calls.
const MESSAGES_PER_POLL_MAX: usize = 32;

/// Backpressure threshold: streams pause while this many bytes are waiting to be sent.
const SEND_BUFFER_BYTES_MAX: usize = 256 << 10;

/// Decoding headers can use this many times their size in memory, if they are many and short.
const HEADER_DECODING_FACTOR: usize = 8;

/// Header fields of this size are decoded even if the connection has no memory left, so that the
/// call can be rejected with a gRPC status.
const HEADER_BYTES_MIN: usize = 64 << 10;

/// How many copies of the path and headers the handlers of a plain HTTP request make.
const PLAIN_HEADER_COPIES: usize = 3;

/// The maximum number of socket reads before the task yields to other connections.
const READS_PER_POLL_MAX: usize = 2;

/// How long a graceful shutdown waits for the client to acknowledge GOAWAY.
const GOAWAY_ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// The stream ID under which the connection's own deadline is stored.
const CONNECTION_STREAM_ID: u32 = 0;

/// How long a finished connection may take to send its remaining output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the server then waits for the client to close, and how much input it discards
/// meanwhile.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 1 << 20;

/// The HTTP/2 settings of one port.
#[derive(Clone, Debug)]
pub(crate) struct Http2Settings {
    /// The advertised limit on concurrent streams per connection, if any.
    pub(crate) streams: Option<u32>,
    pub(crate) keepalive: Option<Keepalive>,
    /// The minimum interval between client pings, if it is enforced.
    pub(crate) ping_interval_min: Option<Duration>,
    /// Whether a client certificate authenticates the user that it names.
    pub(crate) has_cert_auth: bool,
}

impl Http2Settings {
    const fn limits(&self) -> Limits {
        Limits {
            calls: self.streams,
            header_bytes: limits::METADATA_BYTES,
            call_window: limits::STREAM_WINDOW,
            connection_window: limits::CONNECTION_WINDOW,
            frame_bytes: 16_384,
            cancelled: limits::CANCELLED,
            idle_frames: limits::IDLE_FRAMES,
            owed_frames: limits::OWED_FRAMES,
        }
    }
}

/// The handler that the router has chosen for a request.
#[allow(clippy::large_enum_variant, reason = "a box would add an allocation to each gRPC call")]
pub(crate) enum Routed {
    /// A gRPC call.
    Call(Exchange),
    /// A plain HTTP request.
    PlainStream(PlainStream),
}

/// Decides how each request of a connection is served.
pub(crate) trait Handler {
    /// Starts serving a request whose headers have arrived.
    fn route(
        &self,
        method: &Method,
        request_head: &RequestHead,
        context: &ConnectionContext,
    ) -> Routed;
}

/// Serves a connection until it closes. `first` holds the bytes that were already read from it.
pub(crate) async fn serve(
    stream: Connection,
    first: &[u8],
    settings: &Http2Settings,
    handler: impl Handler,
    context: ConnectionContext,
) {
    let mut stopping = context.stopping.clone();
    let mut connection = Http2Connection {
        stream,
        write_ticket: WriteTicket::default(),
        http: Http::new(settings.limits()),
        handler,
        reservation: MemoryReservation::new(context.account.empty_charge()),
        shared_output: SharedOutput::default(),
        paused: None,
        moved: 0,
        calls: CallMap::default(),
        call_bytes: 0,
        wakers: StreamWakers::new(),
        ready: Vec::new(),
        stalled: Vec::new(),
        active: 0,
        admission_queue: VecDeque::new(),
        timers: Timers::new(settings.keepalive, settings.ping_interval_min),
        shutdown_guard: Some(stopping.call()),
        context,
    };
    connection.http.set_drain_bytes_max(DRAIN_BYTES_MAX as usize);
    connection.http.receive(first);
    // Disable tokio's cooperative budget: the task yields by itself, see `READS_PER_POLL_MAX`.
    let ended = coop::unconstrained(async {
        tokio::select! {
            biased;
            ended = connection.run() => return ended.map(|()| true),
            () = stopping.requested() => {}
        }
        connection.graceful_shutdown();
        connection.run().await.map(|()| false)
    });
    let ended = ended.await;
    // Each call may be a stream with many watchers.
    for call in std::mem::take(&mut connection.calls).into_values() {
        drop(call);
        if !turn::is_free() {
            yield_now().await;
        }
    }
    match ended {
        Ok(true) => close_gracefully(connection.stream).await,
        Ok(false) => {}
        Err(error) => tracing::debug!(error = %error, "connection ended with an error"),
    }
}

/// Half-closes the socket and discards further input for a while. Closing it with unread input
/// would send a TCP reset, and the client could lose the final frames.
async fn close_gracefully(mut stream: Connection) {
    let rest = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    // It does not matter how the client ends.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, rest).await;
}

/// The result of polling a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PollOutcome {
    /// There is more work, but other connections run first.
    Yield,
    /// The connection has finished, and all output is sent.
    Closed,
}

/// The state of one connection and its open calls.
struct Http2Connection<H> {
    stream: Connection,
    write_ticket: WriteTicket,
    http: Http<Head>,
    handler: H,
    reservation: MemoryReservation,
    shared_output: SharedOutput,
    /// The call whose large request waits for memory. Nothing more is read meanwhile.
    paused: Option<(u32, BoxFuture<'static, Result<Charge, Exhausted>>)>,
    /// The bytes that were read and written since the account was last told.
    moved: usize,
    calls: CallMap<Call>,
    /// The memory of all open calls.
    call_bytes: usize,
    wakers: StreamWakers,
    /// Calls to poll in the next iteration.
    ready: Vec<u32>,
    /// Calls that are paused by backpressure until the client reads more.
    stalled: Vec<u32>,
    /// The number of calls that count toward [`limits::ACTIVE_CALLS_MAX`], and those waiting to
    /// start.
    active: usize,
    admission_queue: VecDeque<u32>,
    timers: Timers,
    /// Delays shutdown until the client acknowledges GOAWAY, so that requests in flight are served.
    shutdown_guard: Option<shutdown::Call>,
    context: ConnectionContext,
}

/// An open stream: a gRPC call or a plain HTTP request.
struct Call {
    routed: Routed,
    waker: Arc<StreamWaker>,
    call_bytes: usize,
    /// The bytes that its handler was buffering when last checked.
    buffered_bytes: usize,
    /// Whether it counts toward [`limits::ACTIVE_CALLS_MAX`].
    is_active: bool,
    /// Whether it starts before other waiting calls, and may exceed the connection's memory.
    has_priority: bool,
    /// Whether a handler is working on a unary request. Backpressure does not pause such a call,
    /// because it may hold a long-read permit, or a response that is not charged yet.
    is_started: bool,
    /// Whether the call is in the list of stalled calls.
    is_stalled: bool,
    has_sent_headers: bool,
    /// Whether request data has arrived since the call was last found pending.
    has_new_input: bool,
    /// Whether the thread's wake queue expects a response for this call.
    is_expected: bool,
    /// Delays shutdown until this call ends. A plain HTTP request holds its own guard.
    _shutdown_guard: Option<shutdown::Call>,
}

impl<H: Handler> Http2Connection<H> {
    /// Serves the connection until it finishes.
    async fn run(&mut self) -> io::Result<()> {
        while poll_fn(|cx| self.poll(cx)).await? == PollOutcome::Yield {
            // Unlike a self-wake, this makes the runtime poll its sockets first. Otherwise a client
            // that sends continuously would be polled dozens of times before another is noticed.
            yield_now().await;
        }
        Ok(())
    }

    /// Resolves when the connection has finished or must yield to other connections.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<PollOutcome>> {
        if let Some(why) = self.context.account.eviction() {
            self.http.close(Code::ENHANCE_YOUR_CALM, why);
            self.write(cx)?;
            return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
        }
        for _ in 0..READS_PER_POLL_MAX {
            self.wakers.collect(&mut self.ready);
            self.poll_timers(cx)?;
            self.handle_events(cx);
            if self.http.is_shutdown_acknowledged() {
                self.shutdown_guard = None;
            }
            self.poll_ready_calls();
            if self.http.is_draining() && self.timers.expire_drains_in(DRAIN_TIMEOUT) {
                // The timer wakes this task only after it has been polled.
                cx.waker().wake_by_ref();
            }
            let was_backpressured = self.http.is_backpressured();
            let is_all_sent = self.write(cx)?;
            if self.http.is_over() {
                if is_all_sent {
                    return Poll::Ready(Ok(PollOutcome::Closed));
                }
                self.timers.end_in(FLUSH_TIMEOUT);
            }
            self.update_reservation()?;
            let is_open = |call| call == CONNECTION_STREAM_ID || self.calls.contains_key(&call);
            self.timers.prune_deadlines(self.calls.len(), is_open);
            self.record_activity(is_all_sent);
            let reads = self.paused.is_none() && self.http.wants_input() && self.read(cx)?;
            let is_freed = was_backpressured && !self.http.is_backpressured();
            if !reads && !is_freed && self.ready.is_empty() && self.wakers.wait(cx.waker()) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(PollOutcome::Yield))
    }

    /// Sends GOAWAY, and starts the timeout for its acknowledgement.
    fn graceful_shutdown(&mut self) {
        self.http.graceful_shutdown();
        self.timers.add_deadline(CONNECTION_STREAM_ID, Instant::now() + GOAWAY_ACK_TIMEOUT);
    }

    /// Reads from the socket once. Returns whether there was any data.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        revd_http2::io::read(
            limits::READ_BYTES_MAX,
            |buffer| pin!(self.stream.read(buffer)).poll(cx),
            |bytes| {
                self.http.receive(bytes);
                self.moved += bytes.len();
                self.timers.record_activity();
            },
        )
    }

    /// Writes as much output as the socket accepts, and resumes stalled calls. Returns whether all
    /// output is sent.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let before = self.http.unsent();
        revd_http2::io::write(&mut self.http, |slices| {
            self.write_ticket.poll_write(cx, &mut self.stream, slices)
        })?;
        self.moved += before - self.http.unsent();
        if self.http.unsent() < SEND_BUFFER_BYTES_MAX {
            for stream_id in self.stalled.drain(..) {
                if let Some(call) = self.calls.get_mut(&stream_id) {
                    call.is_stalled = false;
                    self.ready.push(stream_id);
                }
            }
        }
        // The TLS layer may still be buffering data that it has accepted.
        let is_flushed = Pin::new(&mut self.stream).poll_flush(cx)?.is_ready();
        Ok(is_flushed && self.http.unsent() == 0)
    }

    /// The memory that the connection uses beyond its fixed charge.
    fn need(&self) -> usize {
        self.call_bytes + self.shared_output.rest_of(self.http.retained())
    }

    /// Tells the budget whom the connection is waiting for.
    fn record_activity(&mut self, is_all_sent: bool) {
        let is_delayed = self.paused.is_some() || self.write_ticket.is_waiting();
        let backlog = if is_delayed { 0 } else { self.http.backlog().max((!is_all_sent).into()) };
        let activity = Activity { backlog, is_busy: is_delayed || self.active > 0 };
        self.context.account.record(std::mem::take(&mut self.moved), activity);
    }

    /// Adjusts the reservation to the current usage. Fails if usage is far over the budget.
    fn update_reservation(&mut self) -> io::Result<()> {
        let need = self.need();
        if self.reservation.shortfall(need) > SEND_BUFFER_BYTES_MAX
            && self.reservation.cover(need).is_err()
        {
            tracing::warn!(
                "closed a connection that exceeds its memory budget: the client is not reading \
                 responses, or is sending oversized headers"
            );
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        self.reservation.shrink_to(need);
        Ok(())
    }

    fn poll_timers(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while let Some(due) = self.timers.poll(cx) {
            match due {
                Due::Deadline(CONNECTION_STREAM_ID) => self.shutdown_guard = None,
                Due::Deadline(call) => self.expire(call),
                Due::Drains => self.http.expire_drains(),
                Due::Ping => self.http.ping(*b"alive?  "),
                Due::Dead => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
        Ok(())
    }

    /// Ends a call at the client's deadline, or after [`limits::LARGE_RESPONSE_TIMEOUT`].
    fn expire(&mut self, call: u32) {
        // A call that has ended is no longer listed, but its response may still be unread.
        let exchange = match self.calls.get_mut(&call) {
            Some(Call { routed: Routed::Call(exchange), .. }) => Some(exchange),
            _ => None,
        };
        let code = match exchange {
            // Before its own deadline, etcd's Go client would repeat a write after `CANCEL` or
            // `DEADLINE_EXCEEDED`.
            Some(it) if it.deadline().is_none_or(|at| Instant::now() < at) => Code::INTERNAL_ERROR,
            // A status would be queued after data that the client is not reading.
            _ if self.http.is_waiting(call) => Code::CANCEL,
            Some(exchange) => {
                exchange.expire();
                return self.ready.push(call);
            }
            None => return,
        };
        self.http.reset(call, code);
        self.remove_call(call);
    }

    /// Handles all events from the buffered input.
    fn handle_events(&mut self, cx: &mut Context<'_>) {
        let affordable = self.context.account.available() / HEADER_DECODING_FACTOR;
        self.http.set_header_bytes_max(affordable.max(HEADER_BYTES_MIN));
        while !self.is_paused(cx) {
            match self.http.next_event() {
                Ok(None) => return,
                Ok(Some(Event::Call { call, head, ends })) => self.begin(call, &head, ends),
                Ok(Some(Event::Data { call, data, ends })) => self.receive(call, data, ends),
                Ok(Some(Event::Cancelled { call })) => self.remove_call(call),
                Ok(Some(Event::Room { call })) => self.ready.push(call),
                Ok(Some(Event::Ping)) => {
                    let has_responded = self.http.take_has_responded();
                    if !self.timers.allows_ping(!self.calls.is_empty(), has_responded) {
                        self.http.close(Code::ENHANCE_YOUR_CALM, "too_many_pings");
                    }
                }
                Ok(Some(Event::Pong(_) | Event::Leaving)) => {}
                Err(error) => {
                    tracing::debug!(error = %error, "closing a connection after a protocol error");
                    let all: Vec<u32> = self.calls.keys().copied().collect();
                    return all.into_iter().for_each(|call| self.remove_call(call));
                }
            }
        }
    }

    /// Whether a request still waits for memory. Otherwise its call gets the result.
    fn is_paused(&mut self, cx: &mut Context<'_>) -> bool {
        let Some((call, waiting)) = &mut self.paused else { return false };
        if let Some(Call { routed: Routed::Call(exchange), .. }) = self.calls.get_mut(call) {
            let Poll::Ready(charge) = waiting.as_mut().poll(cx) else { return true };
            exchange.admit(charge);
            self.ready.push(*call);
        }
        self.paused = None;
        false
    }

    fn begin(&mut self, call: u32, head: &Head, ends: bool) {
        let mut routed = self.handler.route(head.method(), head.request_head(), &self.context);
        let copies = if matches!(routed, Routed::PlainStream(_)) { PLAIN_HEADER_COPIES } else { 1 };
        let mut call_bytes = CALL_BYTES + copies * head.bytes();
        let need = self.need() + call_bytes;
        let has_priority = matches!(&routed, Routed::Call(exchange) if exchange.has_priority());
        if let Err(exhausted) = self.reservation.cover_call(need, has_priority) {
            match &mut routed {
                Routed::Call(exchange) => exchange.fail(errors::exhausted(exhausted).into()),
                Routed::PlainStream(plain) => plain.reject(exhausted),
            }
            call_bytes = 0;
        }
        let (mut has_work, mut stop_waits) = (true, false);
        if let Routed::Call(exchange) = &mut routed {
            if let Some(at) = exchange.deadline() {
                self.timers.add_deadline(call, at);
            }
            has_work = !exchange.waits_for_message();
            stop_waits = exchange.ends_by_itself();
        }
        self.call_bytes += call_bytes;
        let open = Call {
            routed,
            waker: self.wakers.of(call),
            call_bytes,
            buffered_bytes: 0,
            is_active: false,
            has_priority,
            is_started: false,
            is_stalled: false,
            has_sent_headers: false,
            has_new_input: false,
            is_expected: false,
            _shutdown_guard: stop_waits.then(|| self.context.stopping.call()),
        };
        self.calls.insert(call, open);
        if has_work {
            self.ready.push(call);
        }
        if ends {
            self.receive(call, Bytes::new(), true);
        }
    }

    fn receive(&mut self, call: u32, data: Bytes, ends: bool) {
        let Some(open) = self.calls.get_mut(&call) else {
            return self.http.release(call, data.len());
        };
        let exchange = match &mut open.routed {
            Routed::Call(exchange) => exchange,
            Routed::PlainStream(plain) => {
                plain.request_body().receive(&data, ends);
                // This stays counted until more data arrives, even if the handler reads it sooner.
                let buffered_bytes = plain.request_body().allocated();
                self.call_bytes = self.call_bytes - open.buffered_bytes + buffered_bytes;
                open.buffered_bytes = buffered_bytes;
                return;
            }
        };
        let was_incomplete = exchange.waits_for_message();
        let free = exchange.receive(data, ends);
        self.http.release(call, free);
        if let Some(bytes) = exchange.unadmitted_bytes() {
            let account = &self.context.account;
            // Other large requests or responses could not finish while nothing is read.
            let may_pause = || account.is_light_without(0) && !account.is_expecting();
            if account.has_room(Need::Start, bytes) || may_pause() {
                self.paused = Some((call, boxed(account.clone().reserve(Need::Start, bytes))));
            }
        }
        let buffered_bytes = exchange.kept();
        if buffered_bytes > open.buffered_bytes
            && let Err(exhausted) = self.reservation.cover_call(
                self.call_bytes - open.buffered_bytes
                    + buffered_bytes
                    + self.shared_output.rest_of(self.http.retained()),
                open.has_priority,
            )
        {
            exchange.fail(errors::exhausted(exhausted).into());
        }
        self.call_bytes = self.call_bytes - open.buffered_bytes + exchange.kept();
        open.buffered_bytes = exchange.kept();
        open.has_new_input = true;
        if open.is_active || exchange.waits_for_message() || !exchange.ends_by_itself() {
            return self.ready.push(call);
        }
        if was_incomplete && open.has_priority {
            self.admission_queue.push_front(call);
        } else if was_incomplete {
            self.admission_queue.push_back(call);
        }
        self.admit();
    }

    /// Removes a finished call and releases its resources.
    fn remove_call(&mut self, call: u32) {
        let Some(open) = forget_call(&mut self.calls, call) else { return };
        self.call_bytes -= open.call_bytes + open.buffered_bytes;
        let held = match &open.routed {
            Routed::Call(exchange) => exchange.held(),
            Routed::PlainStream(plain) => plain.request_body().held(),
        };
        self.http.release(call, held);
        if open.is_expected {
            self.wakers.complete();
        }
        self.wakers.recycle(open.waker);
        if open.is_active {
            self.active -= 1;
            self.admit();
        }
    }

    /// Starts queued calls, up to [`limits::ACTIVE_CALLS_MAX`]. Skips those that have already
    /// ended.
    fn admit(&mut self) {
        while self.active < limits::ACTIVE_CALLS_MAX
            && let Some(next) = self.admission_queue.pop_front()
        {
            if let Some(call) = self.calls.get_mut(&next) {
                call.is_active = true;
                self.active += 1;
                self.ready.push(next);
            }
        }
    }

    /// Polls all ready calls, except those that backpressure stalls.
    fn poll_ready_calls(&mut self) {
        let mut ready = std::mem::take(&mut self.ready);
        for call in ready.drain(..) {
            let is_started = || self.calls.get(&call).is_some_and(|call| call.is_started);
            if self.http.unsent() > SEND_BUFFER_BYTES_MAX && !is_started() {
                self.stall(call);
            } else if self.advance(call) {
                self.remove_call(call);
            }
        }
        ready.append(&mut self.ready);
        self.ready = ready;
    }

    /// Pauses a call until the client has read more.
    fn stall(&mut self, stream_id: u32) {
        if let Some(call) = self.calls.get_mut(&stream_id)
            && !std::mem::replace(&mut call.is_stalled, true)
        {
            self.stalled.push(stream_id);
        }
    }

    /// Polls one call. Returns whether it has finished.
    fn advance(&mut self, stream_id: u32) -> bool {
        let Some(call) = self.calls.get_mut(&stream_id) else { return false };
        let waker = call.waker.arm();
        let mut cx = Context::from_waker(&waker);
        let wait = match &mut call.routed {
            Routed::Call(_) => self.advance_exchange(stream_id, &mut cx),
            Routed::PlainStream(plain) => {
                let cover = |retained| {
                    self.reservation.cover(self.call_bytes + self.shared_output.rest_of(retained))
                };
                let wait = plain.poll_response(&mut self.http, stream_id, &mut cx, cover);
                call.is_started = plain.awaits_response();
                wait
            }
        };
        match wait {
            Wait::Wakeup | Wait::Finished => {}
            Wait::Client => self.stall(stream_id),
            Wait::Yield => self.ready.push(stream_id),
        }
        wait == Wait::Finished
    }

    /// Sends the messages that a gRPC call has ready.
    fn advance_exchange(&mut self, stream_id: u32, cx: &mut Context<'_>) -> Wait {
        let Some(call) = self.calls.get_mut(&stream_id) else { return Wait::Wakeup };
        let Routed::Call(exchange) = &mut call.routed else { return Wait::Wakeup };
        for _ in 0..MESSAGES_PER_POLL_MAX {
            // `Event::Room` will make the call ready again.
            if exchange.is_stream() && self.http.is_waiting(stream_id) {
                return Wait::Wakeup;
            }
            if exchange.is_stream() && self.http.unsent() > SEND_BUFFER_BYTES_MAX {
                return Wait::Client;
            }
            let step = exchange.poll(cx);
            self.http.release(stream_id, exchange.taken(cx));
            if step.is_pending() && exchange.is_queued() {
                return Wait::Wakeup;
            }
            call.is_started =
                step.is_pending() && !exchange.is_stream() && !exchange.waits_for_message();
            let Poll::Ready(step) = step else {
                if std::mem::take(&mut call.has_new_input)
                    && !std::mem::replace(&mut call.is_expected, true)
                {
                    self.wakers.expect();
                }
                return Wait::Wakeup;
            };
            if std::mem::take(&mut call.is_expected) {
                self.wakers.complete();
            }
            let message = match step {
                Step::Begun => Bytes::new(),
                Step::Message(message) => message,
                Step::Done => {
                    end(&mut self.http, stream_id, call.has_sent_headers, None);
                    return Wait::Finished;
                }
                Step::Failed(failure) => {
                    end(&mut self.http, stream_id, call.has_sent_headers, Some(failure));
                    return Wait::Finished;
                }
            };
            self.call_bytes = self.call_bytes - call.buffered_bytes + exchange.kept();
            call.buffered_bytes = exchange.kept();
            let (message, retained) = (trimmed(message), self.http.retained());
            let need = self.call_bytes + self.shared_output.rest_of(retained) + message.len();
            let charged = match exchange.is_stream() && message.len() >= SHARED_BYTES_MIN {
                true => self.shared_output.add(message, &self.context.account),
                false => self.reservation.cover_call(need, call.has_priority).map(|()| message),
            };
            let fail = |why| exchange.fail(errors::response_exhausted(why).into());
            let Ok(message) = charged.map_err(fail) else { continue };
            if !std::mem::replace(&mut call.has_sent_headers, true) {
                self.http.send_response(stream_id, 200, &[grpc()], false);
                if exchange.is_long() {
                    self.timers
                        .add_deadline(stream_id, Instant::now() + limits::LARGE_RESPONSE_TIMEOUT);
                }
            }
            self.http.send(stream_id, message);
        }
        Wait::Yield
    }
}

/// The `content-type` header of every gRPC response.
fn grpc() -> Field<'static> {
    Field::indexed("content-type", "application/grpc")
}

/// Ends a gRPC call with its status, in trailers or as a trailers-only response.
fn end(http: &mut Http<Head>, call: u32, has_sent_headers: bool, failure: Option<Failure>) {
    // Omit `content-type` if the headers were already sent.
    let mut finish = |status, fields: &[Field<'_>]| match has_sent_headers {
        true => http.end(call, &fields[1..]),
        false => http.send_response(call, status, fields, true),
    };
    let Some(Failure { http: status, status: why }) = failure else {
        finish(200, &[grpc(), Field::indexed("grpc-status", "0")]);
        return;
    };
    let (code, text) = ((why.code() as i32).to_string(), escaped(why.message()));
    let message = Field::new("grpc-message", text.as_bytes());
    finish(status, &[grpc(), Field::new("grpc-status", &code), message]);
}
