//! In-process gRPC calls. [`Services`] implements `tower::Service`, so gRPC clients can use it as a
//! channel, and [`InternalChannel`] lets one service call others.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::body::{Body, Frame};
use revd_net::task::boxed;
use revd_replica::Caller;
use tokio::sync::mpsc;
use tokio::time::Sleep;
use tower_service::Service;

use super::exchange::{Exchange, Failure, Step};
use super::request_head::RequestHead;
use super::services::{Services, WeakServices};
use super::wire::escaped;
use crate::auth::CallerIdentity;
use crate::auth::IdentitySource;
use crate::errors::EtcdError;
use crate::limits::{Account, turn};
use crate::status::Status;

/// An error from the request body of an in-process call.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A type-erased request body.
pub(crate) type BoxedBody = Pin<Box<dyn Body<Data = Bytes, Error = BodyError> + Send>>;

/// The maximum number of unread response steps of a bidirectional call.
const BUFFERED_STEPS_MAX: usize = 16;

/// The response body of an in-process call.
pub struct Answer {
    steps: StepSource,
    is_over: bool,
}

/// The source of a response body.
enum StepSource {
    /// The call is polled when the response is read.
    Call(Box<LocalCall>),
    /// A bidirectional call runs in its own task, so that its requests take effect even while the
    /// responses are not read.
    Stream(mpsc::Receiver<Step>),
}

/// A call that is driven without a gRPC connection: in-process, or by the JSON gateway.
pub(crate) struct LocalCall {
    exchange: Exchange,
    /// `None` once it has been read to the end.
    request_body: Option<BoxedBody>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// A step that was already polled but not yet returned.
    first: Option<Step>,
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Answer").field("is_over", &self.is_over).finish_non_exhaustive()
    }
}

impl LocalCall {
    /// Starts a call that reads its requests from `request_body`.
    pub(crate) fn start(
        services: &Services,
        account: &Account,
        request_head: &RequestHead,
        request_body: Option<BoxedBody>,
    ) -> Self {
        Self::of(Exchange::begin(services, request_head, account), request_body)
    }

    fn of(exchange: Exchange, request_body: Option<BoxedBody>) -> Self {
        let deadline = exchange.deadline().map(|at| Box::pin(tokio::time::sleep_until(at.into())));
        Self { exchange, request_body, deadline, first: None }
    }

    /// Starts a call with its first request. `request_body` supplies any further ones.
    pub(crate) fn begin(
        services: &Services,
        account: &Account,
        request_head: &RequestHead,
        first: Bytes,
        request_body: Option<BoxedBody>,
    ) -> Self {
        let is_only = request_body.is_none();
        let mut call = Self::start(services, account, request_head, request_body);
        call.exchange.receive(first, is_only);
        call
    }

    /// Whether the rest of the response pins a state of the store.
    pub(crate) const fn is_long(&self) -> bool {
        self.exchange.is_long()
    }

    /// Polls for the next step, passing in any requests that have arrived.
    pub(crate) fn step(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(first);
        }
        loop {
            if let Poll::Ready(step) = self.exchange.poll(cx) {
                return Poll::Ready(step);
            }
            let Some(request_body) = &mut self.request_body else { break };
            if self.exchange.poll_capacity(cx).is_pending() {
                break;
            }
            let Poll::Ready(frame) = request_body.as_mut().poll_frame(cx) else { break };
            match frame {
                Some(Ok(frame)) => {
                    let data = frame.into_data().unwrap_or_default();
                    self.exchange.receive(data, false);
                }
                Some(Err(error)) => {
                    let text = format!("cannot read the request: {error}");
                    self.exchange.fail(Status::internal(text).into());
                }
                None => {
                    self.request_body = None;
                    self.exchange.receive(Bytes::new(), true);
                }
            }
        }
        if self.deadline.as_mut().is_some_and(|at| at.as_mut().poll(cx).is_ready()) {
            (self.request_body, self.deadline) = (None, None);
            self.exchange.expire();
            return self.exchange.poll(cx);
        }
        Poll::Pending
    }

    /// Waits for the next step.
    pub(crate) async fn next(&mut self) -> Step {
        poll_fn(|cx| self.step(cx)).await
    }

    /// Drives the call until it ends or the receiver is dropped.
    async fn run(mut self: Box<Self>, steps: mpsc::Sender<Step>) {
        loop {
            let step = tokio::select! {
                step = self.next() => step,
                () = steps.closed() => return,
            };
            let is_last = matches!(step, Step::Done | Step::Failed(_));
            if steps.send(step).await.is_err() || is_last {
                return;
            }
        }
    }
}

impl Answer {
    fn step(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        match &mut self.steps {
            StepSource::Call(call) => call.step(cx),
            StepSource::Stream(steps) => steps.poll_recv(cx).map(|step| step.unwrap_or(Step::Done)),
        }
    }
}

/// The `grpc-status` and `grpc-message` fields that end a call.
fn status(failure: Option<&Failure>) -> HeaderMap {
    let code = failure.map_or(0, |failure| failure.status.code() as i32);
    let mut fields = HeaderMap::new();
    fields.insert("grpc-status", code.into());
    if let Some(Failure { status, .. }) = failure {
        let text = HeaderValue::from_str(&escaped(status.message()));
        fields.insert("grpc-message", text.expect("an escaped message is a valid header value"));
    }
    fields
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        while !self.is_over {
            let frame = match ready!(self.step(cx)) {
                Step::Begun => continue,
                Step::Message(message) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Step::Done => Frame::trailers(status(None)),
                Step::Failed(failure) => Frame::trailers(status(Some(&failure))),
            };
            self.is_over = true;
            return Poll::Ready(Some(Ok(frame)));
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }
}

/// The response future of an in-process call. It resolves when the service starts to respond.
pub struct Served(Option<Box<LocalCall>>);

impl std::fmt::Debug for Served {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Served").finish_non_exhaustive()
    }
}

impl Future for Served {
    type Output = Result<Response<Answer>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let call = self.0.as_mut().expect("the future is not polled after it has completed");
        let first = ready!(call.step(cx));
        let mut call = self.0.take().expect("the call was present when it was polled above");
        let (mut fields, mut http, mut is_over) = (HeaderMap::new(), 200, false);
        let steps = match first {
            Step::Begun if call.exchange.has_request_stream() => {
                let (sender, steps) = mpsc::channel(BUFFERED_STEPS_MAX);
                tokio::spawn(boxed(turn::take_turns(call.run(sender))));
                StepSource::Stream(steps)
            }
            Step::Failed(failure) => {
                (fields, http, is_over) = (status(Some(&failure)), failure.http, true);
                StepSource::Call(call)
            }
            first => {
                call.first = Some(first);
                StepSource::Call(call)
            }
        };
        fields.insert("content-type", HeaderValue::from_static("application/grpc"));
        let mut response = Response::new(Answer { steps, is_over });
        *response.headers_mut() = fields;
        *response.status_mut() = http.try_into().expect("a failure has a valid HTTP status");
        Poll::Ready(Ok(response))
    }
}

impl<B> Service<Request<B>> for Services
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError> + 'static,
{
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = Served;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Served {
        serve(request, |request_head| Exchange::begin(self, request_head, self.account()))
    }
}

#[cfg(feature = "console")]
impl Services {
    /// Starts a call as if it had arrived on the connection with this identity and account.
    pub(crate) fn call_as(
        &self,
        identity_source: Option<Arc<IdentitySource>>,
        account: &Account,
        request: Request<tonic::body::Body>,
    ) -> Served {
        serve(request, |head| Exchange::begin_with(identity_source, self, head, account))
    }
}

fn serve<B>(request: Request<B>, begin: impl FnOnce(&RequestHead) -> Exchange) -> Served
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError> + 'static,
{
    let (parts, body) = request.into_parts();
    let exchange = begin(&RequestHead::new(parts.uri.path(), parts.headers));
    let request_body: BoxedBody = Box::pin(http_body_util::BodyExt::map_err(body, Into::into));
    Served(Some(Box::new(LocalCall::of(exchange, Some(request_body)))))
}

/// A channel through which a service calls other services on behalf of its own caller.
///
/// The caller's identity is passed as a value that only this crate can construct, never as a
/// header, so a client cannot impersonate another user. The identity is fixed when the outer call
/// starts, even if its token expires later, but permissions are checked again for each inner call.
#[derive(Clone)]
pub(crate) struct InternalChannel {
    pub(crate) services: WeakServices,
    /// The caller on whose behalf the calls are made.
    pub(crate) principal: CallerIdentity,
    /// The account that the calls are charged to.
    pub(crate) account: Account,
}

impl<B> Service<Request<B>> for InternalChannel
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError> + 'static,
{
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = Served;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Served {
        serve(request, |request_head| match self.services.upgrade() {
            Some(services) => {
                let identity_source = Arc::new(IdentitySource::Service(self.principal.clone()));
                // The server's own cleanup, such as deleting the key of a cancelled lock, must not
                // fail because the client has used up its memory.
                let is_cleanup = matches!(*self.principal, Caller::Internal);
                let account = if is_cleanup { services.account() } else { &self.account };
                Exchange::begin_with(Some(identity_source), &services, request_head, account)
            }
            None => Exchange::refused(Status::from(EtcdError::Stopped)),
        })
    }
}
