//! Calls from within the process: [`Services`] as a service of HTTP, as clients for gRPC like it,
//! and [`Inner`], with which one service calls others.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::body::{Body, Frame};
use revd_replica::Caller;
use tokio::sync::mpsc;
use tokio::time::Sleep;
use tower_service::Service;

use super::exchange::{Exchange, Failure, Step};
use super::opening::Opening;
use super::services::{Services, WeakServices};
use super::wire::escaped;
use crate::auth::Visitor;
use crate::call::Voucher;
use crate::limits::Account;
use crate::rpc::errors::Refusal;
use crate::status::Status;

/// Why a request of the program cannot be read.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a request, of whatever type.
pub(crate) type Question = Pin<Box<dyn Body<Data = Bytes, Error = BodyError> + Send>>;

/// Most steps of a stream of requests that wait for the program.
const STEPS: usize = 16;

/// The answer to a call from within the process.
pub struct Answer {
    steps: Steps,
    is_over: bool,
}

/// Where the answer comes from.
enum Steps {
    /// The call goes on while the answer is read.
    Call(Box<LocalCall>),
    /// A stream of requests goes on by itself, so that they count even if nobody reads the answers.
    Stream(mpsc::Receiver<Step>),
}

/// A call under way that comes over no connection of gRPC.
pub(crate) struct LocalCall {
    exchange: Exchange,
    /// `None` once it was read to its end.
    question: Option<Question>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// What was seen already of the answer.
    first: Option<Step>,
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Answer").field("is_over", &self.is_over).finish_non_exhaustive()
    }
}

impl LocalCall {
    /// Begins a call whose requests come from `question`.
    pub(crate) fn ask(
        (services, account): (&Services, &Account),
        opening: &Opening,
        question: Option<Question>,
    ) -> Self {
        Self::of(Exchange::begin(services, opening, account), question)
    }

    fn of(exchange: Exchange, question: Option<Question>) -> Self {
        let deadline = exchange.deadline().map(|at| Box::pin(tokio::time::sleep_until(at.into())));
        Self { exchange, question, deadline, first: None }
    }

    /// Begins a call with its first request. `question` has the others, if there may be more.
    pub(crate) fn begin(
        context: (&Services, &Account),
        opening: &Opening,
        first: Bytes,
        question: Option<Question>,
    ) -> Self {
        let is_only = question.is_none();
        let mut call = Self::ask(context, opening, question);
        call.exchange.receive(first, is_only);
        call
    }

    /// Whether the rest of the answer keeps a state of the store in being.
    pub(crate) const fn is_long(&self) -> bool {
        self.exchange.is_long()
    }

    /// The next step of the call, after the requests that have come.
    pub(crate) fn step(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(first);
        }
        loop {
            if let Poll::Ready(step) = self.exchange.poll(cx) {
                return Poll::Ready(step);
            }
            let Some(question) = &mut self.question else { break };
            if self.exchange.poll_room(cx).is_pending() {
                break;
            }
            let Poll::Ready(frame) = question.as_mut().poll_frame(cx) else { break };
            match frame {
                Some(Ok(frame)) => {
                    let data = frame.into_data().unwrap_or_default();
                    self.exchange.receive(data, false);
                }
                Some(Err(error)) => {
                    let text = format!("the request cannot be read: {error}");
                    self.exchange.fail(Status::internal(text).into());
                }
                None => {
                    self.question = None;
                    self.exchange.receive(Bytes::new(), true);
                }
            }
        }
        if self.deadline.as_mut().is_some_and(|at| at.as_mut().poll(cx).is_ready()) {
            (self.question, self.deadline) = (None, None);
            self.exchange.expire();
            return self.exchange.poll(cx);
        }
        Poll::Pending
    }

    /// The next step.
    pub(crate) async fn next(&mut self) -> Step {
        poll_fn(|cx| self.step(cx)).await
    }

    /// Lets the call go on until it ends or nobody wants its answer.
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
            Steps::Call(call) => call.step(cx),
            Steps::Stream(steps) => steps.poll_recv(cx).map(|step| step.unwrap_or(Step::Done)),
        }
    }
}

/// The fields that tell how a call has ended.
fn status(failure: Option<&Failure>) -> HeaderMap {
    let code = failure.map_or(0, |failure| failure.status.code() as i32);
    let mut fields = HeaderMap::new();
    fields.insert("grpc-status", code.into());
    if let Some(Failure { status, .. }) = failure {
        let text = HeaderValue::from_str(&escaped(status.message()));
        fields.insert("grpc-message", text.expect("it is escaped"));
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

/// The future answer. It is there once the service has begun to answer.
pub struct Served(Option<Box<LocalCall>>);

impl Future for Served {
    type Output = Result<Response<Answer>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let call = self.0.as_mut().expect("a call is answered once");
        let first = ready!(call.step(cx));
        let mut call = self.0.take().expect("it was there above");
        let (mut fields, mut http, mut is_over) = (HeaderMap::new(), 200, false);
        let steps = match first {
            Step::Begun if call.exchange.takes_requests() => {
                let (sender, steps) = mpsc::channel(STEPS);
                tokio::spawn(call.run(sender));
                Steps::Stream(steps)
            }
            Step::Failed(failure) => {
                (fields, http, is_over) = (status(Some(&failure)), failure.http, true);
                Steps::Call(call)
            }
            first => {
                call.first = Some(first);
                Steps::Call(call)
            }
        };
        fields.insert("content-type", HeaderValue::from_static("application/grpc"));
        let mut response = Response::new(Answer { steps, is_over });
        *response.headers_mut() = fields;
        *response.status_mut() = http.try_into().expect("a failure has a status of HTTP");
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
        serve(request, |opening| Exchange::begin(self, opening, self.account()))
    }
}

fn serve<B>(request: Request<B>, begin: impl FnOnce(&Opening) -> Exchange) -> Served
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError> + 'static,
{
    let (parts, body) = request.into_parts();
    let exchange = begin(&Opening::new(parts.uri.path(), parts.headers));
    let question: Question = Box::pin(http_body_util::BodyExt::map_err(body, Into::into));
    Served(Some(Box::new(LocalCall::of(exchange, Some(question)))))
}

/// The way from one service to the others, for the caller of the first one.
///
/// Who that is goes with each request as a value that only this crate can make. No header takes
/// part in it, so no client can pass for somebody else. The caller stays who it was when its call
/// began, also if its token ends meanwhile; what it may do is judged anew each time.
#[derive(Clone)]
pub(crate) struct Inner {
    pub(crate) services: WeakServices,
    /// For whom the service calls.
    pub(crate) principal: Visitor,
    /// Pays for what the calls hold.
    pub(crate) account: Account,
}

impl<B> Service<Request<B>> for Inner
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
        serve(request, |opening| match self.services.upgrade() {
            Some(services) => {
                let voucher = Arc::new(Voucher::Service(self.principal.clone()));
                // The server's own cleanup, such as deleting the key of a cancelled lock, must not
                // fail because the client has used up its memory.
                let is_cleanup = matches!(*self.principal, Caller::Internal);
                let account = if is_cleanup { services.account() } else { &self.account };
                Exchange::begin_with(Some(voucher), &services, opening, account)
            }
            None => Exchange::refused(Status::from(Refusal::Stopped)),
        })
    }
}
