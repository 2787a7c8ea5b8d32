//! One call from its first byte to the end of its answer, whatever has brought it: a connection of
//! HTTP/2, or a program that hosts the server.
//!
//! An exchange is a value: data go in, and who owns it asks for the next step. It has no clock.
//! It reserves the memory for its requests itself, before they are decoded or queued. Its owner
//! pays for what [`Exchange::kept`] reports and for the response, and ends it ([`Exchange::fail`])
//! when its deadline has passed or there is no memory left for it. The call is counted from
//! beginning to end; one that nobody waits for any more, and that is dropped, counts as cancelled.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use revd_client::FORWARDED;
use revd_member::trail::Trail;
use tokio_stream::Stream;

use super::elsewhere;
use super::line::{FarEnd, Line};
use super::memory::CallMemory;
use super::opening::{Compression, Opening};
use super::services::Services;
use super::traffic::{Method, Shape};
use super::wire::{self, Cutter, PREFIX};
use crate::auth::{Behind, Visitor};
use crate::call::{Call, Records, Voucher};
use crate::limits::Account;
use crate::rpc::checks::Door;
use crate::rpc::errors::{self, Refusal};
use crate::spans::Span;
use crate::status::{Code, Status};

/// What a call does next.
#[derive(Debug)]
pub enum Step {
    /// The service has begun to answer with a stream. Its first message may come much later.
    Begun,
    /// The next message of the answer as it is sent, or a part of a long one. A stream may have
    /// several that are whole, one behind the other.
    Message(Bytes),
    /// The answer is complete.
    Done,
    /// The call has failed.
    Failed(Failure),
}

/// Why a call has failed, and the status of HTTP with which that is said.
#[derive(Debug)]
pub struct Failure {
    /// 200, unless the request itself was malformed.
    pub http: u16,
    /// What the client is told.
    pub status: Status,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { http: 200, status }
    }
}

/// The request of a call, as the table of services gets it.
pub(super) enum Asked {
    /// The only message.
    One(Bytes),
    /// A stream of messages.
    Many(FarEnd),
}

type Later<T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send>>;

/// The messages of an answer, as they are sent.
pub(super) type Messages = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// An answer as it is sent.
pub(super) struct Sent {
    /// The message, with its five bytes.
    pub(super) first: Bytes,
    /// What follows in the same message.
    pub(super) records: Option<Records>,
}

/// The work of a service for one call.
pub(super) enum Work {
    /// One message.
    One(Later<Sent>),
    /// The records of a long message, of which the beginning was sent.
    Records(Messages),
    /// A stream that has not begun.
    Begins(Later<Messages>),
    /// A stream.
    Many(Messages),
    /// The service has no part in the call any more.
    Failed(Failure),
    Done,
}

impl Work {
    /// The work for a method of this shape, which starts once `work` resolves.
    pub(super) fn later(shape: Shape, work: impl Future<Output = Self> + Send + 'static) -> Self {
        match shape {
            Shape::Unary => Self::One(Box::pin(async move {
                match work.await {
                    Self::One(later) => later.await,
                    Self::Failed(failure) => Err(failure.status),
                    _ => unreachable!("the shape of a method does not change"),
                }
            })),
            Shape::ServerStream | Shape::BidiStream => Self::Begins(Box::pin(async move {
                match work.await {
                    Self::Begins(later) => later.await,
                    Self::Failed(failure) => Err(failure.status),
                    _ => unreachable!("the shape of a method does not change"),
                }
            })),
        }
    }

    /// Lets the service work with a trail.
    fn follow(self, trail: Trail) -> Self {
        match self {
            Self::One(work) => Self::One(Box::pin(trail.follow(work))),
            Self::Begins(work) => Self::Begins(Box::pin(trail.follow(work))),
            other => other,
        }
    }
}

/// A call under way.
pub struct Exchange {
    ledger: Ledger,
    cutter: Cutter,
    deadline: Option<Instant>,
    stage: Stage,
    /// Bytes of the answer that are in memory and were not given out.
    ready: usize,
    /// `None` once the request is no longer needed.
    memory: Option<CallMemory>,
    /// Bytes of the client's window that queued messages took when the call failed.
    unreleased: usize,
}

enum Stage {
    /// The only message has not arrived.
    Asked(Box<Waiting>),
    Works(Work),
    /// The requests are a stream.
    Talks(Work, Line),
}

/// What a service needs beside the message.
pub(super) struct Waiting {
    services: Services,
    pub(super) method: Arc<Method>,
    pub(super) call: Call<()>,
    trail: Option<Trail>,
}

impl Waiting {
    /// Has the call served: here, or by the cluster that this one follows.
    pub(super) fn start(mut self, asked: Asked) -> Work {
        // The certificate belongs to the proxy or member that forwards the call, not to its caller.
        if matches!(self.call.voucher.as_deref(), Some(Voucher::Certificate(_)))
            && self.call.metadata.contains_key(FORWARDED)
        {
            self.call.voucher = None;
        }
        match self.services.all().follow.source().cloned() {
            Some(source) => elsewhere::start(&source, self, asked),
            None => self.start_here(asked),
        }
    }

    pub(super) fn door(&self) -> &Door {
        self.services.door()
    }

    pub(super) fn start_here(self, asked: Asked) -> Work {
        match self.door().identify(&self.call) {
            Ok(identity) => self.serve_as(identity, asked),
            // This member first has to apply what the caller's token relies on.
            Err(Behind) => Work::later(self.method.shape, async move {
                let identity = self.door().identify_later(&self.call).await;
                self.serve_as(identity, asked)
            }),
        }
    }

    pub(super) fn serve_as(mut self, identity: Visitor, asked: Asked) -> Work {
        self.call.identity = identity;
        let Self { services, method, call, trail } = self;
        let work = (method.serve)(services.all(), call.with(asked));
        match trail {
            Some(trail) => work.follow(trail),
            None => work,
        }
    }
}

impl Exchange {
    /// Begins a call. Its client pays with `account` for requests and long reads.
    #[must_use]
    pub fn begin(services: &Services, opening: &Opening, account: &Account) -> Self {
        Self::begin_with(None, services, opening, account)
    }

    /// Begins a call with a voucher. If another service asks, the meters and the spans have its own
    /// call alone.
    pub(crate) fn begin_with(
        voucher: Option<Arc<Voucher>>,
        services: &Services,
        opening: &Opening,
        account: &Account,
    ) -> Self {
        let Some(method) = opening.method(services.traffic()) else {
            return Self::refused(services.unknown(opening.path()));
        };
        let is_inner = matches!(voucher.as_deref(), Some(Voucher::Service(_)));
        let span = match is_inner {
            false => services.span(method, opening.metadata()),
            true => None,
        };
        let (note, trail) = (span.as_ref().map(Span::note), span.as_ref().map(Span::trail));
        let ledger = match is_inner {
            false => Ledger::open(Arc::clone(method), services.traffic().takes_times, span),
            true => Ledger::default(),
        };
        let mut exchange = Self {
            ledger,
            cutter: Cutter::new(opening.compression().clone(), services.receive_bytes_max()),
            deadline: None,
            stage: Stage::Works(Work::Done),
            ready: 0,
            memory: Some(CallMemory::new(account, method.cost)),
            unreleased: 0,
        };
        match &opening.timeout {
            Err(why) => {
                let status = Status::internal(format!("malformed grpc-timeout: {why}"));
                exchange.fail(Failure { http: 400, status });
                return exchange;
            }
            // With a timer, a call that is answered at once would succeed.
            Ok(Some(after)) if after.is_zero() => {
                exchange.fail(too_late().into());
                return exchange;
            }
            Ok(after) => exchange.deadline = after.map(|after| Instant::now() + after),
        }
        if let Compression::Unknown(name) = opening.compression() {
            exchange.fail(wire::unknown_compression(name).into());
            return exchange;
        }
        let call = Call {
            message: (),
            identity: Visitor::default(),
            method: method.called,
            voucher,
            deadline: exchange.deadline,
            metadata: Arc::clone(opening.metadata()),
            account: account.clone(),
            note,
        };
        let (services, method) = (services.clone(), Arc::clone(method));
        let waiting = Waiting { services, call, trail, method };
        exchange.stage = if waiting.method.shape == Shape::BidiStream {
            let line = Line::new(account);
            Stage::Talks(waiting.start(Asked::Many(line.far_end())), line)
        } else {
            Stage::Asked(Box::new(waiting))
        };
        exchange
    }

    /// A call that no service sees and nobody counts.
    #[must_use]
    pub fn refused(failure: impl Into<Failure>) -> Self {
        Self {
            ledger: Ledger::default(),
            cutter: Cutter::new(Compression::None, 0),
            deadline: None,
            stage: Stage::Works(Work::Failed(failure.into())),
            ready: 0,
            memory: None,
            unreleased: 0,
        }
    }

    /// When the client stops waiting, if it says so.
    #[must_use]
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// How many bytes are kept: of an incomplete message, and of an answer that was not given out.
    #[must_use]
    pub fn kept(&self) -> usize {
        self.cutter.capacity() + self.ready
    }

    /// Ends the call in place of the service, and drops everything that the service holds.
    pub fn fail(&mut self, failure: Failure) {
        self.ledger.close(failure.status.code());
        self.cutter.clear();
        (self.ready, self.memory, self.unreleased) = (0, None, self.held());
        self.stage = Stage::Works(Work::Failed(failure));
    }

    /// Ends a call whose deadline has passed.
    pub fn expire(&mut self) {
        self.fail(too_late().into());
    }

    /// Takes data of the request; `ends` tells whether they were the last. Returns how many bytes
    /// the client may send anew at once.
    pub fn receive(&mut self, mut data: Bytes, ends: bool) -> usize {
        let mut free = data.len();
        loop {
            // Once a service has its only message, further ones mean nothing.
            if matches!(self.stage, Stage::Works(_)) {
                return free;
            }
            let before = data.len();
            let Some(message) = self.cutter.next(&mut data) else { break };
            match (message, &self.stage) {
                (Ok(message), Stage::Talks(_, line)) => {
                    self.ledger.received(message.len());
                    let held = before - data.len();
                    let cost = self.memory.as_ref().map_or(0, |memory| memory.cost.bytes(&message));
                    match line.push(message, held, cost) {
                        Ok(()) => free -= held,
                        Err(exhausted) => self.fail(errors::exhausted(exhausted).into()),
                    }
                }
                (Ok(message), _) => {
                    self.ledger.received(message.len());
                    self.start(message);
                }
                (Err(status), Stage::Talks(_, line)) => {
                    line.end(Err(status));
                    return free;
                }
                (Err(status), _) => self.fail(status.into()),
            }
        }
        if ends {
            self.end();
        }
        free
    }

    fn start(&mut self, message: Bytes) {
        if let Some(memory) = &mut self.memory
            && let Err(exhausted) = memory.reserve_request(&message)
        {
            return self.fail(errors::exhausted(exhausted).into());
        }
        let done = Stage::Works(Work::Done);
        if let Stage::Asked(waiting) = std::mem::replace(&mut self.stage, done) {
            self.stage = Stage::Works(waiting.start(Asked::One(message)));
        }
    }

    /// The client has said all.
    fn end(&mut self) {
        let is_whole = self.cutter.gathered() == 0;
        let cut_off = || Status::internal("unexpected EOF");
        match &self.stage {
            Stage::Asked(_) if is_whole => {
                let text = "cardinality violation: received no request message from \
                            non-client-streaming RPC";
                self.fail(Status::internal(text).into());
            }
            Stage::Asked(_) => self.fail(cut_off().into()),
            Stage::Talks(_, line) => line.end(if is_whole { Ok(()) } else { Err(cut_off()) }),
            Stage::Works(_) => {}
        }
    }

    /// How many bytes the client may send anew since the service has taken more.
    pub fn taken(&self, cx: &Context<'_>) -> usize {
        match &self.stage {
            Stage::Talks(_, line) => line.taken(cx.waker()),
            _ => 0,
        }
    }

    /// How many bytes the client may send anew, in other calls, if this one ends now.
    #[must_use]
    pub fn held(&self) -> usize {
        match &self.stage {
            Stage::Talks(_, line) => line.held(),
            _ => self.unreleased,
        }
    }

    /// Waits until the service has taken enough of the client's messages. Who has flow control
    /// needs no other bound.
    pub(super) fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        match &self.stage {
            Stage::Talks(_, line) => line.poll_room(cx.waker()),
            _ => Poll::Ready(()),
        }
    }

    /// Whether the answer may have many messages, and the client decides when they go out.
    #[must_use]
    pub const fn is_stream(&self) -> bool {
        match &self.stage {
            Stage::Asked(_) => false,
            Stage::Works(work) => {
                matches!(work, Work::Records(_) | Work::Begins(_) | Work::Many(_))
            }
            Stage::Talks(..) => true,
        }
    }

    /// Whether the rest of the answer keeps a state of the store in being.
    #[must_use]
    pub const fn is_long(&self) -> bool {
        matches!(self.stage, Stage::Works(Work::Records(_)))
    }

    /// Whether the requests are a stream.
    pub(super) const fn takes_requests(&self) -> bool {
        matches!(self.stage, Stage::Talks(..))
    }

    /// Whether nothing can happen until the client has sent its message.
    #[must_use]
    pub const fn waits_for_message(&self) -> bool {
        matches!(self.stage, Stage::Asked(_))
    }

    /// Whether the call ends without its client's doing. A stop waits for such calls.
    #[must_use]
    pub fn ends_by_itself(&self) -> bool {
        self.ledger.method.as_ref().is_some_and(|method| method.ends_by_itself())
    }

    /// What the call does next. Must not be asked again after the end.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        match self.memory.as_ref().and_then(CallMemory::request) {
            Some(request) => request.sync_scope(|| self.poll_work(cx)),
            None => self.poll_work(cx),
        }
    }

    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        let work = match &mut self.stage {
            Stage::Asked(_) => return Poll::Pending,
            Stage::Works(work) | Stage::Talks(work, _) => work,
        };
        let step = match work {
            Work::One(later) => match ready!(later.as_mut().poll(cx)) {
                Ok(Sent { first, records }) => {
                    let behind = records.as_ref().map_or(0, |records| records.bytes);
                    self.ledger.sent(first.len() - PREFIX + behind);
                    self.ready = records.as_ref().map_or(0, |records| records.ready);
                    // The records are read with the request's keys.
                    self.memory = self.memory.take().filter(|_| records.is_some());
                    *work = records.map_or(Work::Done, |records| Work::Records(records.pieces));
                    return Poll::Ready(Step::Message(first));
                }
                Err(status) => Step::Failed(status.into()),
            },
            Work::Records(pieces) => match ready!(pieces.as_mut().poll_next(cx)) {
                Some(Ok(piece)) => {
                    self.ready = 0;
                    return Poll::Ready(Step::Message(piece));
                }
                Some(Err(status)) => Step::Failed(status.into()),
                None => Step::Done,
            },
            Work::Begins(later) => match ready!(later.as_mut().poll(cx)) {
                Ok(messages) => {
                    *work = Work::Many(messages);
                    Step::Begun
                }
                Err(status) => Step::Failed(status.into()),
            },
            Work::Many(messages) => match ready!(messages.as_mut().poll_next(cx)) {
                Some(Ok(together)) => {
                    self.ledger.sent_together(&together);
                    return Poll::Ready(Step::Message(together));
                }
                Some(Err(status)) => Step::Failed(status.into()),
                None => Step::Done,
            },
            Work::Failed(_) => {
                let Work::Failed(failure) = std::mem::replace(work, Work::Done) else {
                    unreachable!("it was looked at above")
                };
                Step::Failed(failure)
            }
            Work::Done => Step::Done,
        };
        match &step {
            Step::Begun | Step::Message(_) => {}
            Step::Done => self.ledger.close(Code::Ok),
            Step::Failed(failure) => self.ledger.close(failure.status.code()),
        }
        Poll::Ready(step)
    }
}

fn too_late() -> Status {
    Refusal::DeadlineExceeded.into()
}

/// Counts the beginning of a call, its messages, and its end only once.
#[derive(Debug, Default)]
struct Ledger {
    /// `None` once the call has ended.
    method: Option<Arc<Method>>,
    /// When the call began, if its time is measured.
    begun: Option<Instant>,
    /// Set if the call is sampled. In a box, because few are.
    span: Option<Box<Span>>,
}

impl Ledger {
    fn open(method: Arc<Method>, takes_times: bool, span: Option<Span>) -> Self {
        method.start();
        let begun = takes_times.then(Instant::now);
        Self { method: Some(method), begun, span: span.map(Box::new) }
    }

    fn received(&self, bytes: usize) {
        if let Some(method) = &self.method {
            method.receive(1, bytes as u64);
        }
    }

    fn sent(&self, bytes: usize) {
        if let Some(method) = &self.method {
            method.send(1, bytes as u64);
        }
    }

    fn sent_together(&self, together: &[u8]) {
        if let Some(method) = &self.method {
            let count = wire::messages(together).count();
            method.send(count as u64, (together.len() - count * PREFIX) as u64);
        }
    }

    fn close(&mut self, code: Code) {
        if let Some(method) = self.method.take() {
            method.end(code, self.begun.map(|begun| begun.elapsed()));
        }
        if let Some(span) = self.span.take() {
            span.end(code);
        }
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        self.close(Code::Cancelled);
    }
}
