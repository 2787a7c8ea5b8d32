//! [`Exchange`]: the sans-I/O state machine of one gRPC call, shared by HTTP/2 and in-process
//! calls.
//!
//! The transport passes in request data and polls for the next [`Step`]. The exchange reserves
//! memory for requests before they are decoded or queued. The transport has two further duties. It
//! charges the exchange's buffers ([`Exchange::kept`]) and the response to the client's memory
//! budget. And because the exchange has no timer, the transport ends the call ([`Exchange::fail`])
//! when the call's deadline passes. It ends the call in the same way if the budget is exhausted.
//! The exchange also records the call's metrics; if it is dropped before the call ends, the call
//! counts as cancelled.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use revd_member::trace::RequestTrace;
use tokio_stream::Stream;

use super::call::{Call, Records};
use super::memory::{CallMemory, PendingCharge};
use super::request_head::{Compression, RequestHead};
use super::request_stream::{RequestQueue, RequestReceiver};
use super::services::Services;
use super::span::CallSpan;
use super::traffic::{Method, Shape};
use super::wire::{self, MessageSplitter, PREFIX};
use crate::auth::CallerIdentity;
use crate::auth::IdentitySource;
use crate::errors::{self, EtcdError};
use crate::limits::turn::{self, Ticket};
use crate::limits::{Account, Charge, Exhausted, LARGE_BYTES};
use crate::status::{Code, Status};

/// The next output of a call.
#[derive(Debug)]
pub(crate) enum Step {
    /// A streaming response has started. Its first message may come much later.
    Begun,
    /// Framed response bytes: one message, part of a large message, or several complete messages of
    /// a stream.
    Message(Bytes),
    /// The call has succeeded.
    Done,
    /// The call has failed.
    Failed(Failure),
}

/// The gRPC status and HTTP status code of a failed call.
#[derive(Debug)]
pub(crate) struct Failure {
    /// 200, unless the request itself was malformed.
    pub http: u16,
    /// The gRPC status.
    pub status: Status,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { http: 200, status }
    }
}

/// The undecoded input of a call.
pub(crate) enum CallInput {
    /// A single request message.
    One(Bytes),
    /// A stream of messages.
    Many(RequestReceiver),
}

type ResultFuture<T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send>>;

/// The encoded and framed messages of a response.
pub(crate) type Messages = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// An encoded unary response.
pub(crate) struct EncodedResponse {
    /// The start of the message, including its 5-byte prefix.
    pub(crate) first: Bytes,
    /// The rest of the message, if it is streamed.
    pub(crate) records: Option<Records>,
}

/// The state of the service's handler for one call.
pub(crate) enum Work {
    /// A unary response is pending.
    One(ResultFuture<EncodedResponse>),
    /// The start of a large message was sent, and its records follow.
    Records(Messages),
    /// A streaming response has not started.
    StreamPending(ResultFuture<Messages>),
    /// A streaming response is in progress.
    Many(Messages),
    /// The call has failed, and the handler was dropped.
    Failed(Failure),
    Done,
}

impl Work {
    /// Defers a handler until `work` resolves. Its result must match `shape`.
    pub(crate) fn later(shape: Shape, work: impl Future<Output = Self> + Send + 'static) -> Self {
        match shape {
            Shape::Unary => Self::One(Box::pin(async move {
                match work.await {
                    Self::One(later) => later.await,
                    Self::Failed(failure) => Err(failure.status),
                    _ => unreachable!(
                        "the handler's result matches the method type (unary or streaming)"
                    ),
                }
            })),
            Shape::ServerStream | Shape::BidiStream => Self::StreamPending(Box::pin(async move {
                match work.await {
                    Self::StreamPending(later) => later.await,
                    Self::Failed(failure) => Err(failure.status),
                    _ => unreachable!(
                        "the handler's result matches the method type (unary or streaming)"
                    ),
                }
            })),
        }
    }

    /// Runs the handler within a request trace.
    pub(crate) fn follow(self, trace: RequestTrace) -> Self {
        match self {
            Self::One(work) => Self::One(Box::pin(trace.follow(work))),
            Self::StreamPending(work) => Self::StreamPending(Box::pin(trace.follow(work))),
            other => other,
        }
    }
}

/// A gRPC call in progress.
pub(crate) struct Exchange {
    metrics: CallMetrics,
    splitter: MessageSplitter,
    deadline: Option<Instant>,
    stage: Stage,
    /// Response bytes that are in memory but not yet returned by [`Exchange::poll`].
    ready: usize,
    /// `None` once the request is no longer needed.
    memory: Option<CallMemory>,
    /// The flow-control bytes that queued messages held when the call failed.
    unreleased: usize,
    ticket: Ticket,
}

enum Stage {
    /// The single request message has not arrived.
    CallInput(Box<(Services, PendingCall)>),
    /// It has, and waits for the memory to be decoded.
    Waiting(Box<((Services, PendingCall), Bytes, PendingCharge)>),
    Running(Work),
    /// The handler is running, and the client is streaming requests to it.
    Bidirectional(Work, RequestQueue),
}

/// Everything that is needed to dispatch a call, except its input.
pub(crate) struct PendingCall {
    pub(crate) method: Arc<Method>,
    pub(crate) call: Call<()>,
    pub(crate) trace: Option<RequestTrace>,
}

impl Exchange {
    /// Starts a call. Its requests and long reads are charged to `account`.
    #[must_use]
    pub(crate) fn begin(
        services: &Services,
        request_head: &RequestHead,
        account: &Account,
    ) -> Self {
        Self::begin_with(None, services, request_head, account)
    }

    /// Starts a call with an identity source. A call from another service gets no metrics and no
    /// span, because the outer call has them.
    pub(crate) fn begin_with(
        identity_source: Option<Arc<IdentitySource>>,
        services: &Services,
        request_head: &RequestHead,
        account: &Account,
    ) -> Self {
        let Some(method) = request_head.method(services.traffic()) else {
            return Self::refused(services.unknown(request_head.path()));
        };
        let is_internal = matches!(identity_source.as_deref(), Some(IdentitySource::Service(_)));
        let span = match is_internal {
            false => services.dispatch().span(method, request_head.metadata()),
            true => None,
        };
        let (observer, trace) = span.as_ref().map(|span| (span.observer(), span.trace())).unzip();
        let metrics = match is_internal {
            false => CallMetrics::open(Arc::clone(method), services.traffic().takes_times, span),
            true => CallMetrics::default(),
        };
        let mut exchange = Self {
            metrics,
            splitter: MessageSplitter::new(
                request_head.compression().clone(),
                services.receive_bytes_max(),
            ),
            memory: Some(CallMemory::new(account, method.cost)),
            ..Self::without_call(Work::Done)
        };
        match &request_head.timeout {
            Err(why) => {
                let status = Status::internal(format!("malformed grpc-timeout: {why}"));
                exchange.fail(Failure { http: 400, status });
                return exchange;
            }
            // Fail now: with a timer, a call that completes immediately would succeed.
            Ok(Some(after)) if after.is_zero() => {
                exchange.fail(deadline_exceeded().into());
                return exchange;
            }
            Ok(after) => exchange.deadline = after.map(|after| Instant::now() + after),
        }
        if let Compression::Unknown(name) = request_head.compression() {
            exchange.fail(wire::unknown_compression(name).into());
            return exchange;
        }
        let call = Call {
            message: (),
            identity: CallerIdentity::default(),
            method: method.info,
            identity_source,
            deadline: exchange.deadline,
            metadata: Arc::clone(request_head.metadata()),
            account: account.clone(),
            observer: observer.map(Box::new),
        };
        let pending = PendingCall { call, trace, method: Arc::clone(method) };
        exchange.stage = if pending.method.shape == Shape::BidiStream {
            let queue = RequestQueue::new(account);
            Stage::Bidirectional(
                services.dispatch().start(pending, CallInput::Many(queue.receiver())),
                queue,
            )
        } else {
            Stage::CallInput(Box::new((services.clone(), pending)))
        };
        exchange
    }

    /// A call that fails immediately, without reaching a service or the metrics.
    #[must_use]
    pub(crate) fn refused(failure: impl Into<Failure>) -> Self {
        Self::without_call(Work::Failed(failure.into()))
    }

    fn without_call(work: Work) -> Self {
        Self {
            metrics: CallMetrics::default(),
            splitter: MessageSplitter::new(Compression::None, 0),
            deadline: None,
            stage: Stage::Running(work),
            ready: 0,
            memory: None,
            unreleased: 0,
            ticket: Ticket::default(),
        }
    }

    /// The client's deadline, if it has set one.
    #[must_use]
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// The bytes buffered for an incomplete request message and for an unsent part of the response.
    #[must_use]
    pub(crate) fn kept(&self) -> usize {
        let is_admitted = self.memory.as_ref().is_some_and(CallMemory::is_admitted);
        self.ready + if is_admitted { 0 } else { self.splitter.capacity() }
    }

    /// The size of the single request, if it is large and incomplete, and has no memory reserved.
    pub(crate) fn unadmitted_bytes(&self) -> Option<usize> {
        let bytes = self.splitter.announced().filter(|bytes| *bytes >= LARGE_BYTES)?;
        (self.waits_for_message() && !self.memory.as_ref()?.is_admitted()).then_some(bytes)
    }

    /// Takes the result of reserving [`Exchange::unadmitted_bytes`].
    pub(crate) fn admit(&mut self, charge: Result<Charge, Exhausted>) {
        match (charge, &mut self.memory) {
            (Ok(charge), Some(memory)) => memory.admit(charge),
            (Err(exhausted), Some(_)) => self.fail(errors::exhausted(exhausted).into()),
            (_, None) => {}
        }
    }

    /// Fails the call, and drops the handler with everything that it holds.
    pub(crate) fn fail(&mut self, failure: Failure) {
        self.metrics.close(failure.status.code());
        self.splitter.clear();
        (self.ready, self.memory, self.unreleased) = (0, None, self.held());
        self.stage = Stage::Running(Work::Failed(failure));
    }

    /// Ends a call whose deadline has passed.
    pub(crate) fn expire(&mut self) {
        self.fail(deadline_exceeded().into());
    }

    /// Passes in request data. `ends` marks the end of the request. Returns how many bytes can be
    /// released to flow control immediately.
    pub(crate) fn receive(&mut self, mut data: Bytes, ends: bool) -> usize {
        let mut free = data.len();
        loop {
            // Once the handler has its single request, further data is ignored.
            if matches!(self.stage, Stage::Waiting(_) | Stage::Running(_)) {
                return free;
            }
            let before = data.len();
            let Some(message) = self.splitter.next(&mut data) else { break };
            match (message, &self.stage) {
                (Ok(message), Stage::Bidirectional(_, queue)) => {
                    self.metrics.received(message.len());
                    let held = before - data.len();
                    let cost = self.memory.as_ref().map_or(0, |memory| memory.cost.bytes(&message));
                    match queue.push(message, held, cost) {
                        Ok(()) => free -= held,
                        Err(exhausted) => self.fail(errors::exhausted(exhausted).into()),
                    }
                }
                (Ok(message), _) => {
                    self.metrics.received(message.len());
                    self.start(message);
                }
                (Err(status), Stage::Bidirectional(_, queue)) => {
                    queue.end(Err(status));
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
        let reserved = self.memory.as_mut().map_or(Ok(None), |it| it.reserve_request(&message));
        let done = Stage::Running(Work::Done);
        let Stage::CallInput(pending) = std::mem::replace(&mut self.stage, done) else { return };
        match reserved {
            Ok(None) => self.dispatch(*pending, message),
            Ok(Some(charge)) => self.stage = Stage::Waiting(Box::new((*pending, message, charge))),
            Err(exhausted) => self.fail(errors::exhausted(exhausted).into()),
        }
    }

    fn dispatch(&mut self, (services, pending): (Services, PendingCall), message: Bytes) {
        self.stage = Stage::Running(services.dispatch().start(pending, CallInput::One(message)));
    }

    /// Starts the handler once a waiting request has its memory.
    fn poll_memory(&mut self, cx: &mut Context<'_>) {
        let Stage::Waiting(waiting) = &mut self.stage else { return };
        let Poll::Ready(charge) = waiting.2.as_mut().poll(cx) else { return };
        let done = Stage::Running(Work::Done);
        match (charge, std::mem::replace(&mut self.stage, done), &mut self.memory) {
            (Ok(charge), Stage::Waiting(waiting), Some(memory)) => {
                memory.keep(charge);
                let (pending, message, _) = *waiting;
                self.dispatch(pending, message);
            }
            (Err(exhausted), ..) => self.fail(errors::exhausted(exhausted).into()),
            _ => unreachable!("a waiting call has a reservation"),
        }
    }

    /// Handles the end of the request.
    fn end(&mut self) {
        let is_complete = self.splitter.buffered() == 0;
        let cut_off = || Status::internal("unexpected EOF");
        match &self.stage {
            Stage::CallInput(_) if is_complete => {
                let text = "cardinality violation: received no request message from \
                            non-client-streaming RPC";
                self.fail(Status::internal(text).into());
            }
            Stage::CallInput(_) => self.fail(cut_off().into()),
            Stage::Bidirectional(_, queue) => {
                queue.end(if is_complete { Ok(()) } else { Err(cut_off()) })
            }
            Stage::Waiting(_) | Stage::Running(_) => {}
        }
    }

    /// The bytes that the service has consumed since the previous call, which can now be released
    /// to flow control.
    pub(crate) fn taken(&self, cx: &Context<'_>) -> usize {
        match &self.stage {
            Stage::Bidirectional(_, queue) => queue.taken(cx.waker()),
            _ => 0,
        }
    }

    /// The bytes that must be released to the connection's flow control if the call ends now.
    #[must_use]
    pub(crate) fn held(&self) -> usize {
        match &self.stage {
            Stage::Bidirectional(_, queue) => queue.held(),
            _ => self.unreleased,
        }
    }

    /// Waits until the request queue has capacity. This provides backpressure for transports
    /// without flow control.
    pub(super) fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        match &self.stage {
            Stage::Bidirectional(_, queue) => queue.poll_capacity(cx.waker()),
            _ => Poll::Ready(()),
        }
    }

    /// Whether the response is streamed, so that backpressure from the client paces it.
    #[must_use]
    pub(crate) const fn is_stream(&self) -> bool {
        match &self.stage {
            Stage::CallInput(_) | Stage::Waiting(_) => false,
            Stage::Running(work) => {
                matches!(work, Work::Records(_) | Work::StreamPending(_) | Work::Many(_))
            }
            Stage::Bidirectional(..) => true,
        }
    }

    /// Whether the rest of the response pins a state of the store.
    #[must_use]
    pub(crate) const fn is_long(&self) -> bool {
        matches!(self.stage, Stage::Running(Work::Records(_)))
    }

    /// Whether the client streams its requests.
    pub(super) const fn has_request_stream(&self) -> bool {
        matches!(self.stage, Stage::Bidirectional(..))
    }

    /// Whether the call is waiting for its single request message.
    #[must_use]
    pub(crate) const fn waits_for_message(&self) -> bool {
        matches!(self.stage, Stage::CallInput(_))
    }

    /// Whether the call ends without action by the client. Graceful shutdown waits for such calls.
    #[must_use]
    pub(crate) fn ends_by_itself(&self) -> bool {
        self.metrics.method.as_ref().is_some_and(|method| method.ends_by_itself())
    }

    /// See [`Method::has_priority`].
    pub(crate) fn has_priority(&self) -> bool {
        self.metrics.method.as_ref().is_some_and(|method| method.has_priority())
    }

    /// Polls for the next step. Must not be called after [`Step::Done`] or [`Step::Failed`].
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        self.poll_memory(cx);
        if !self.needs_ticket() {
            return self.step(cx);
        }
        let mut ticket = std::mem::take(&mut self.ticket);
        let polled = ticket.poll(cx, |cx| self.step(cx));
        self.ticket = ticket;
        polled
    }

    /// Whether the last poll has left the call in its thread's queue, without running the handler.
    pub(crate) const fn is_queued(&self) -> bool {
        self.ticket.is_waiting()
    }

    /// A stream can have any backlog. A unary call takes a short step, but a connection may have
    /// thousands of them. The chunks of a large response are read on other threads.
    fn needs_ticket(&self) -> bool {
        let (Stage::Running(work) | Stage::Bidirectional(work, _)) = &self.stage else {
            return false;
        };
        let needs_ticket = match work {
            Work::Failed(_) | Work::Done => false,
            Work::StreamPending(_) | Work::Many(_) => true,
            Work::One(_) | Work::Records(_) => self.is_queued() || !turn::is_free(),
        };
        needs_ticket && !self.has_priority()
    }

    fn step(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        match self.memory.as_ref().and_then(CallMemory::request) {
            Some(request) => request.sync_scope(|| self.poll_work(cx)),
            None => self.poll_work(cx),
        }
    }

    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        let work = match &mut self.stage {
            Stage::CallInput(_) | Stage::Waiting(_) => return Poll::Pending,
            Stage::Running(work) | Stage::Bidirectional(work, _) => work,
        };
        let step = match work {
            Work::One(later) => match ready!(later.as_mut().poll(cx)) {
                Ok(EncodedResponse { first, records }) => {
                    let trailing_bytes = records.as_ref().map_or(0, |records| records.bytes);
                    self.metrics.sent(first.len() - PREFIX + trailing_bytes);
                    self.ready = records.as_ref().map_or(0, |records| records.ready);
                    // Streamed records are read using the request's keys, so keep its reservation
                    // for them.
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
            Work::StreamPending(later) => match ready!(later.as_mut().poll(cx)) {
                Ok(messages) => {
                    *work = Work::Many(messages);
                    Step::Begun
                }
                Err(status) => Step::Failed(status.into()),
            },
            Work::Many(messages) => match ready!(messages.as_mut().poll_next(cx)) {
                Some(Ok(batch)) => {
                    self.metrics.sent_batch(&batch);
                    return Poll::Ready(Step::Message(batch));
                }
                Some(Err(status)) => Step::Failed(status.into()),
                None => Step::Done,
            },
            Work::Failed(_) => {
                let Work::Failed(failure) = std::mem::replace(work, Work::Done) else {
                    unreachable!("the enclosing match arm is for `Work::Failed`")
                };
                Step::Failed(failure)
            }
            Work::Done => Step::Done,
        };
        match &step {
            Step::Begun | Step::Message(_) => {}
            Step::Done => self.metrics.close(Code::Ok),
            Step::Failed(failure) => self.metrics.close(failure.status.code()),
        }
        Poll::Ready(step)
    }
}

fn deadline_exceeded() -> Status {
    EtcdError::DeadlineExceeded.into()
}

/// Records a call's start, messages and end in the metrics. The end is recorded exactly once.
#[derive(Debug, Default)]
struct CallMetrics {
    /// `None` once the call has ended.
    method: Option<Arc<Method>>,
    /// Set if handling times are measured.
    started_at: Option<Instant>,
    /// Set if the call is sampled.
    span: Option<Box<dyn CallSpan>>,
    /// The bytes of the last message that follow in further batches.
    continued: usize,
}

impl CallMetrics {
    fn open(method: Arc<Method>, takes_times: bool, span: Option<Box<dyn CallSpan>>) -> Self {
        method.start();
        let started_at = takes_times.then(Instant::now);
        Self { method: Some(method), started_at, span, continued: 0 }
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

    fn sent_batch(&mut self, batch: &[u8]) {
        let (mut next, mut count) = (self.continued, 0);
        while let Some(length) = batch.get(next..).and_then(wire::framed_length) {
            (next, count) = (next + length, count + 1);
        }
        self.continued = next - batch.len();
        if let Some(method) = &self.method {
            method.send(count as u64, (batch.len() - count * PREFIX) as u64);
        }
    }

    fn close(&mut self, code: Code) {
        if let Some(method) = self.method.take() {
            method.end(code, self.started_at.map(|started_at| started_at.elapsed()));
        }
        if let Some(span) = self.span.take() {
            span.end(code);
        }
    }
}

impl Drop for CallMetrics {
    fn drop(&mut self) {
        self.close(Code::Cancelled);
    }
}
