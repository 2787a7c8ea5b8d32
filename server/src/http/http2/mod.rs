//! HTTP/2 with one client.
//!
//! ```text
//! socket ─ bytes ─► revd_http2::Connection ─ calls ─► Exchange or page ─► services, endpoints
//!    ▲                        │  ▲                          │
//!    └──────── bytes ─────────┘  └───────── messages ───────┘
//! ```
//!
//! One task serves the connection with all its calls: it reads, lets each call go on that has
//! something to do ([`bells`]), and sends what has come of it, many answers at a time. The bounds
//! are listed in [`limits`](crate::limits).

mod bells;
mod clock;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod head;
pub(super) mod page;
mod purse;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_http2::{CallMap, Code, Connection as Http, Event, Field, Limits, forget_call};
use revd_member::connection::Connection;
use revd_net::closing::{DRAIN_BYTES_MAX, DRAIN_TIMEOUT};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::{coop, yield_now};

use super::body::trimmed;
use super::clients::Clients;
use super::door::{Asked, Entrance, Origin};
use super::serve::{self, Keepalive};
use crate::grpc::{Failure, Step, escaped};
use crate::limits;
use crate::rpc::errors;
use bells::{Bell, Bells};
use clock::{Clock, Due};
use head::Head;
use page::Wait;
use purse::{CALL_BYTES, Purse};

/// Most parts of the output that one system call sends.
const PARTS: usize = 32;

/// Most messages of one call that are sent before other calls have their turn.
const MESSAGES: usize = 32;

/// So many bytes may wait to be sent. Calls go on when there are fewer.
const UNSENT: usize = 256 << 10;

/// Decoding header fields takes up to this many times their size, if they are many and short.
const HEADER_DECODING_TIMES: usize = 8;

/// Header fields of this size are decoded even if the connection has no memory left, so that the
/// call can be rejected with a gRPC status.
const HEADER_BYTES_MIN: usize = 64 << 10;

/// How often the handlers of a page copy its path and header fields.
const PAGE_HEADER_COPIES: usize = 3;

/// How often a connection reads before others have their turn.
const READS: usize = 2;

/// How long a stop waits for a client to learn of it.
const NOTICE: Duration = Duration::from_secs(2);

/// Stands for the connection itself where the clock names a call.
const ITSELF: u32 = 0;

/// How long a connection that is over may take to send what is left.
const FAREWELL: Duration = Duration::from_secs(10);

/// How long a client may take to close its side after that, and how much it may still say.
const GOODBYE: Duration = Duration::from_secs(1);
const UNHEARD: u64 = 1 << 20;

/// What holds for all connections of a port.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// How many calls each connection may have open, if there is a limit. Clients are told.
    pub(crate) streams: Option<u32>,
    pub(crate) keepalive: Option<Keepalive>,
    /// How far the client's pings have to be apart, if that matters.
    pub(crate) pings_apart: Option<Duration>,
    /// Whether a client's certificate tells which user it is.
    pub(crate) names_users: bool,
}

impl Rules {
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

/// Serves a connection to its end. Its first bytes have been read.
pub(super) async fn serve(stream: Connection, first: &[u8], clients: &Clients, origin: Origin) {
    let Ok(charge) = origin.account.charge(0) else { return };
    let mut stopping = origin.stopping.clone();
    let mut conversation = Conversation {
        stream,
        http: Http::new(clients.rules.limits()),
        entrance: clients.entrance.clone(),
        purse: Purse::new(charge),
        calls: CallMap::default(),
        weight: 0,
        bells: Bells::new(),
        ready: Vec::new(),
        stalled: Vec::new(),
        served: 0,
        later: VecDeque::new(),
        clock: Clock::new(clients.rules.keepalive, clients.rules.pings_apart),
        unaware: Some(stopping.call()),
        origin,
    };
    conversation.http.set_drain_bytes_max(DRAIN_BYTES_MAX as usize);
    conversation.http.receive(first);
    // The task takes turns with others by itself: see `READS`.
    let ended = coop::unconstrained(async {
        tokio::select! {
            biased;
            ended = conversation.run() => return ended.map(|()| true),
            () = stopping.requested() => {}
        }
        conversation.leave();
        conversation.run().await.map(|()| false)
    });
    match ended.await {
        Ok(true) => see_off(conversation.stream).await,
        Ok(false) => {}
        Err(error) => tracing::debug!(error = %error, "connection ended with an error"),
    }
}

/// Closes a connection that the server has ended. The system would drop the last words to the
/// client if anything of the client's were still unread.
async fn see_off(mut stream: Connection) {
    let rest = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(UNHEARD), &mut tokio::io::sink()).await
    };
    // It does not matter how the client ends.
    let _ = tokio::time::timeout(GOODBYE, rest).await;
}

/// How a turn of a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// There is more to do, after others.
    Over,
    /// The connection is over.
    Last,
}

/// A connection with its calls.
struct Conversation {
    stream: Connection,
    http: Http<Head>,
    entrance: Entrance,
    purse: Purse,
    calls: CallMap<Call>,
    /// The memory that all calls take.
    weight: usize,
    bells: Bells,
    /// Calls that have something to do.
    ready: Vec<u32>,
    /// Calls that go on once the client has taken more.
    stalled: Vec<u32>,
    /// How many calls count for [`limits::SERVED`], and those that wait until they may.
    served: usize,
    later: VecDeque<u32>,
    clock: Clock,
    /// Kept until the client knows of a stop. What it asks before that is still to be answered.
    unaware: Option<serve::Call>,
    origin: Origin,
}

/// A call under way.
struct Call {
    asked: Asked,
    bell: Arc<Bell>,
    weight: usize,
    /// What its exchange has kept when it was last looked at.
    kept: usize,
    /// Whether it counts for [`limits::SERVED`].
    is_served: bool,
    /// Whether a service works on the only request. The call is then polled even while the client
    /// does not read: it may hold a permit for a long read, or a response that is not charged yet.
    is_started: bool,
    /// Whether the call is in the list of stalled calls.
    is_stalled: bool,
    /// Whether the header fields of the answer were sent.
    is_begun: bool,
    /// Whether the client has sent something that nobody has looked at.
    has_asked: bool,
    /// Whether the thread knows that an answer to it is to come.
    is_expected: bool,
    /// The server does not stop before this call has ended. A page sees to that itself.
    _held: Option<serve::Call>,
}

impl Conversation {
    /// Serves the connection until it is over.
    async fn run(&mut self) -> io::Result<()> {
        while poll_fn(|cx| self.poll(cx)).await? == Turn::Over {
            // Unlike a task that wakes itself, this lets the thread look at its sockets first.
            // Else a client that always has something to say would have dozens of turns before
            // anybody noticed another one.
            yield_now().await;
        }
        Ok(())
    }

    /// Resolves when the connection is over, or others are to have their turn.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Turn>> {
        for _ in 0..READS {
            self.bells.collect(&mut self.ready);
            self.look_at_clock(cx)?;
            self.take_events();
            if self.http.has_left() {
                self.unaware = None;
            }
            self.go_on();
            if self.http.is_draining() && self.clock.expire_drains_in(DRAIN_TIMEOUT) {
                // The timer wakes this task only after it has been polled.
                cx.waker().wake_by_ref();
            }
            let was_held_back = self.http.is_held_back();
            let is_all_sent = self.write(cx)?;
            if self.http.is_over() {
                if is_all_sent {
                    return Poll::Ready(Ok(Turn::Last));
                }
                self.clock.end_in(FAREWELL);
            }
            self.settle()?;
            let is_open = |call| call == ITSELF || self.calls.contains_key(&call);
            self.clock.tidy(self.calls.len(), is_open);
            let reads = self.http.wants_input() && self.read(cx)?;
            let is_freed = was_held_back && !self.http.is_held_back();
            if !reads && !is_freed && self.ready.is_empty() && self.bells.wait(cx.waker()) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(Turn::Over))
    }

    /// Asks the client to make no more calls.
    fn leave(&mut self) {
        self.http.leave();
        self.clock.expect(ITSELF, Instant::now() + NOTICE);
    }

    /// Reads once. Returns whether anything came.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        thread_local! {
            static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; limits::TURN]);
        }
        BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer)? {
                Poll::Pending => Ok(false),
                Poll::Ready(()) if buffer.filled().is_empty() => {
                    Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client has gone"))
                }
                Poll::Ready(()) => {
                    self.http.receive(buffer.filled());
                    self.clock.hear();
                    Ok(true)
                }
            }
        })
    }

    /// Sends as much as the connection takes. Returns whether that was all.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        while self.http.unsent() > 0 {
            let mut parts = [IoSlice::new(&[]); PARTS];
            let mut count = 0;
            for (place, part) in parts.iter_mut().zip(self.http.output()) {
                *place = IoSlice::new(part);
                count += 1;
            }
            let sent = Pin::new(&mut self.stream).poll_write_vectored(cx, &parts[..count])?;
            let Poll::Ready(sent) = sent else { break };
            self.http.sent(sent);
        }
        if self.http.unsent() < UNSENT {
            for number in self.stalled.drain(..) {
                if let Some(call) = self.calls.get_mut(&number) {
                    call.is_stalled = false;
                    self.ready.push(number);
                }
            }
        }
        // With TLS, what the connection has taken may still wait in it.
        let is_flushed = Pin::new(&mut self.stream).poll_flush(cx)?.is_ready();
        Ok(is_flushed && self.http.unsent() == 0)
    }

    /// The memory that the connection takes beside its own buffers.
    fn need(&self) -> usize {
        self.weight + self.http.retained()
    }

    /// Pays for what is kept now.
    fn settle(&mut self) -> io::Result<()> {
        let need = self.need();
        if self.purse.lacks(need) > UNSENT && self.purse.cover(need).is_err() {
            tracing::warn!(
                "a connection is closed: its client does not read its answers, or sends a header \
                 without end"
            );
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        self.purse.settle(need);
        Ok(())
    }

    fn look_at_clock(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while let Some(due) = self.clock.poll(cx) {
            match due {
                Due::Deadline(ITSELF) => self.unaware = None,
                Due::Deadline(call) => self.expire(call),
                Due::Drains => self.http.expire_drains(),
                Due::Ping => self.http.ping(*b"alive?  "),
                Due::Dead => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
        Ok(())
    }

    /// Ends a call whose deadline has passed.
    fn expire(&mut self, call: u32) {
        if self.http.is_waiting(call) {
            // The client would not see a status behind data that it does not take.
            self.http.reset(call, Code::CANCEL);
            return self.forget(call);
        }
        if let Some(Call { asked: Asked::Call(exchange), .. }) = self.calls.get_mut(&call) {
            exchange.expire();
            self.ready.push(call);
        }
    }

    /// Takes what the client has sent.
    fn take_events(&mut self) {
        let affordable = self.origin.account.available() / HEADER_DECODING_TIMES;
        self.http.set_header_bytes_max(affordable.max(HEADER_BYTES_MIN));
        loop {
            match self.http.next_event() {
                Ok(None) => return,
                Ok(Some(Event::Call { call, head, ends })) => self.begin(call, &head, ends),
                Ok(Some(Event::Data { call, data, ends })) => self.receive(call, data, ends),
                Ok(Some(Event::Cancelled { call })) => self.forget(call),
                Ok(Some(Event::Room { call })) => self.ready.push(call),
                Ok(Some(Event::Ping)) => {
                    let answered = self.http.take_answered();
                    if !self.clock.allows_ping(!self.calls.is_empty(), answered) {
                        self.http.close(Code::ENHANCE_YOUR_CALM, "too_many_pings");
                    }
                }
                Ok(Some(Event::Pong(_) | Event::Leaving)) => {}
                Err(error) => {
                    tracing::debug!(error = %error, "a connection is closed");
                    let all: Vec<u32> = self.calls.keys().copied().collect();
                    return all.into_iter().for_each(|call| self.forget(call));
                }
            }
        }
    }

    fn begin(&mut self, call: u32, head: &Head, ends: bool) {
        let mut asked = self.entrance.ask(head.method(), head.opening(), &self.origin);
        let copies = if matches!(asked, Asked::Page(_)) { PAGE_HEADER_COPIES } else { 1 };
        let mut weight = CALL_BYTES + copies * head.bytes();
        if let Err(exhausted) = self.purse.cover(self.need() + weight) {
            match &mut asked {
                Asked::Call(exchange) => exchange.fail(errors::exhausted(exhausted).into()),
                Asked::Page(page) => page.reject(exhausted),
            }
            weight = 0;
        }
        let (mut has_work, mut stop_waits) = (true, false);
        if let Asked::Call(exchange) = &mut asked {
            if let Some(at) = exchange.deadline() {
                self.clock.expect(call, at);
            }
            has_work = !exchange.waits_for_message();
            stop_waits = exchange.ends_by_itself();
        }
        self.weight += weight;
        let open = Call {
            asked,
            bell: self.bells.of(call),
            weight,
            kept: 0,
            is_served: false,
            is_started: false,
            is_stalled: false,
            is_begun: false,
            has_asked: false,
            is_expected: false,
            _held: stop_waits.then(|| self.origin.stopping.call()),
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
        let exchange = match &mut open.asked {
            Asked::Call(exchange) => exchange,
            Asked::Page(page) => {
                page.question().receive(&data, ends);
                // Counted until more comes, even if it has been read by then.
                let kept = page.question().allocated();
                self.weight = self.weight - open.kept + kept;
                open.kept = kept;
                return;
            }
        };
        let was_incomplete = exchange.waits_for_message();
        let free = exchange.receive(data, ends);
        self.http.release(call, free);
        let kept = exchange.kept();
        if kept > open.kept
            && let Err(exhausted) =
                self.purse.cover(self.weight - open.kept + kept + self.http.retained())
        {
            exchange.fail(errors::exhausted(exhausted).into());
        }
        self.weight = self.weight - open.kept + exchange.kept();
        open.kept = exchange.kept();
        open.has_asked = true;
        if open.is_served || exchange.waits_for_message() || !exchange.ends_by_itself() {
            return self.ready.push(call);
        }
        if was_incomplete {
            self.later.push_back(call);
        }
        self.admit();
    }

    /// Forgets a call that is over.
    fn forget(&mut self, call: u32) {
        let Some(open) = forget_call(&mut self.calls, call) else { return };
        self.weight -= open.weight + open.kept;
        let held = match &open.asked {
            Asked::Call(exchange) => exchange.held(),
            Asked::Page(page) => page.question().held(),
        };
        self.http.release(call, held);
        if open.is_expected {
            self.bells.came();
        }
        self.bells.give_back(open.bell);
        if open.is_served {
            self.served -= 1;
            self.admit();
        }
    }

    /// Serves the next calls, as far as [`limits::SERVED`] allows. Some may be over already.
    fn admit(&mut self) {
        while self.served < limits::SERVED
            && let Some(next) = self.later.pop_front()
        {
            if let Some(call) = self.calls.get_mut(&next) {
                call.is_served = true;
                self.served += 1;
                self.ready.push(next);
            }
        }
    }

    /// Lets all calls go on that have something to do.
    fn go_on(&mut self) {
        let mut ready = std::mem::take(&mut self.ready);
        for call in ready.drain(..) {
            let is_started = || self.calls.get(&call).is_some_and(|call| call.is_started);
            if self.http.unsent() > UNSENT && !is_started() {
                self.stall(call);
            } else if self.advance(call) {
                self.forget(call);
            }
        }
        ready.append(&mut self.ready);
        self.ready = ready;
    }

    /// Pauses a call until the client has read more.
    fn stall(&mut self, number: u32) {
        if let Some(call) = self.calls.get_mut(&number)
            && !std::mem::replace(&mut call.is_stalled, true)
        {
            self.stalled.push(number);
        }
    }

    /// Lets a call go on. Returns whether it is over.
    fn advance(&mut self, number: u32) -> bool {
        let Some(call) = self.calls.get_mut(&number) else { return false };
        let waker = call.bell.waker();
        let mut cx = Context::from_waker(&waker);
        let wait = match &mut call.asked {
            Asked::Call(_) => self.advance_exchange(number, &mut cx),
            Asked::Page(page) => {
                let cover = |retained| self.purse.cover(self.weight + retained);
                let wait = page.go_on(&mut self.http, number, &mut cx, cover);
                call.is_started = page.awaits_response();
                wait
            }
        };
        match wait {
            Wait::News | Wait::Nothing => {}
            Wait::Client => self.stall(number),
            Wait::Turn => self.ready.push(number),
        }
        wait == Wait::Nothing
    }

    /// Sends what a gRPC call has ready.
    fn advance_exchange(&mut self, number: u32, cx: &mut Context<'_>) -> Wait {
        let Some(call) = self.calls.get_mut(&number) else { return Wait::News };
        let Asked::Call(exchange) = &mut call.asked else { return Wait::News };
        for _ in 0..MESSAGES {
            // The event `Room` follows.
            if exchange.is_stream() && self.http.is_waiting(number) {
                return Wait::News;
            }
            if exchange.is_stream() && self.http.unsent() > UNSENT {
                return Wait::Client;
            }
            let step = exchange.poll(cx);
            self.http.release(number, exchange.taken(cx));
            call.is_started =
                step.is_pending() && !exchange.is_stream() && !exchange.waits_for_message();
            let Poll::Ready(step) = step else {
                if std::mem::take(&mut call.has_asked)
                    && !std::mem::replace(&mut call.is_expected, true)
                {
                    self.bells.expect();
                }
                return Wait::News;
            };
            if std::mem::take(&mut call.is_expected) {
                self.bells.came();
            }
            let message = match step {
                Step::Begun => Bytes::new(),
                Step::Message(message) => message,
                Step::Done => {
                    end(&mut self.http, number, call.is_begun, None);
                    return Wait::Nothing;
                }
                Step::Failed(failure) => {
                    end(&mut self.http, number, call.is_begun, Some(failure));
                    return Wait::Nothing;
                }
            };
            self.weight = self.weight - call.kept + exchange.kept();
            call.kept = exchange.kept();
            let need = self.weight + self.http.retained() + message.len();
            if let Err(exhausted) = self.purse.cover(need) {
                exchange.fail(errors::exhausted(exhausted).into());
                continue;
            }
            if !std::mem::replace(&mut call.is_begun, true) {
                self.http.answer(number, 200, &[grpc()], false);
                if exchange.is_long() {
                    self.clock.expect(number, Instant::now() + limits::LONG_ANSWER);
                }
            }
            self.http.send(number, trimmed(message));
        }
        Wait::Turn
    }
}

/// The field that all answers of gRPC have.
fn grpc() -> Field<'static> {
    Field::usual("content-type", "application/grpc")
}

/// Ends the answer to a call of gRPC.
fn end(http: &mut Http<Head>, call: u32, is_begun: bool, failure: Option<Failure>) {
    // What an answer begins with is left out if it has begun.
    let mut finish = |status, fields: &[Field<'_>]| match is_begun {
        true => http.end(call, &fields[1..]),
        false => http.answer(call, status, fields, true),
    };
    let Some(Failure { http: status, status: why }) = failure else {
        finish(200, &[grpc(), Field::usual("grpc-status", "0")]);
        return;
    };
    let (code, text) = ((why.code() as i32).to_string(), escaped(why.message()));
    let message = Field::new("grpc-message", text.as_bytes());
    finish(status, &[grpc(), Field::new("grpc-status", &code), message]);
}
