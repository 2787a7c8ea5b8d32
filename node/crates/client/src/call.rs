//! The common path of all typed calls: sets the deadline, requires that the member has a leader,
//! and retries with backoff during elections.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::{GrpcMethod, Request, Response, Status, Streaming};

use crate::channel::Channel;
use crate::codec::{AnyCodec, AnyMessage};
use crate::error::Error;
use crate::failure::{Attempts, FailureKind, is_unexecuted};
use crate::kv::Client;
use crate::retry::Backoff;
use crate::status_kind::AboveClientLimit;

/// The metadata key that makes a member without a leader reject a call or close a stream.
pub(crate) const HAS_LEADER: &str = "hasleader";

/// Extra time for a channel that enforces the deadline itself, because its error has more detail.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);

/// A request extension that marks the request as safe to retry, whatever its method.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idempotent;

/// A request extension with the maximum size of each response message, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseLimit(usize);

impl ResponseLimit {
    pub(crate) fn of<M>(request: &Request<M>) -> usize {
        request.extensions().get::<Self>().map_or(usize::MAX, |limit| limit.0)
    }
}

/// Whether a call needs a leader, and whether it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Needs a leader, and must be executed at most once.
    Write,
    /// Needs a leader, and is idempotent.
    Read,
    /// Served by any member, and must be executed at most once.
    LocalWrite,
    /// Served by any member, and is idempotent.
    LocalRead,
}

impl Mode {
    pub(crate) const fn read(linearizable: bool) -> Self {
        if linearizable { Self::Read } else { Self::LocalRead }
    }

    const fn is_idempotent(self) -> bool {
        matches!(self, Self::Read | Self::LocalRead)
    }
}

/// A streaming method of a generated client, as the last argument of [`Client::open_stream`].
macro_rules! rpc {
    ($client:ident :: $method:ident) => {
        |channel, request| async move {
            let limit = $crate::call::ResponseLimit::of(&request);
            $client::new(channel).max_decoding_message_size(limit).$method(request).await
        }
    };
}
pub(crate) use rpc;

/// The watches without a start revision that no server has confirmed yet. The client's writes wait
/// for them, because otherwise a watch could miss a write that was issued after it was created.
///
/// The list stays valid after a panic, so `AssertUnwindSafe` keeps [`Client`] unwind safe.
#[derive(Clone, Debug, Default)]
pub(crate) struct StartingWatches(Arc<AssertUnwindSafe<Mutex<Vec<watch::Receiver<()>>>>>);

impl StartingWatches {
    /// Registers a watch until the returned value is dropped.
    pub(crate) fn register(&self) -> watch::Sender<()> {
        let (sender, receiver) = watch::channel(());
        let mut all = self.0.lock();
        all.retain(|watch| watch.has_changed().is_ok());
        all.push(receiver);
        sender
    }

    async fn started(&self) {
        let starting = {
            let mut all = self.0.lock();
            all.retain(|watch| watch.has_changed().is_ok());
            all.clone()
        };
        for mut watch in starting {
            // Nothing is ever sent, so this resolves when the sender is dropped.
            let _ = watch.changed().await;
        }
    }
}

pub(crate) fn timed_out(limit: Duration) -> Status {
    Status::deadline_exceeded(format!("no response within {limit:?}"))
}

impl<C: Channel> Client<C> {
    /// Builds a request without a deadline.
    pub(crate) fn request<M>(&self, mode: Mode, message: M) -> Request<M> {
        let mut request = Request::new(message);
        // An in-process channel has no other server to fail over to, so the call waits for a
        // leader.
        if matches!(mode, Mode::Write | Mode::Read) && !self.has_one_server {
            request.metadata_mut().insert(HAS_LEADER, MetadataValue::from_static("true"));
        }
        if mode.is_idempotent() {
            request.extensions_mut().insert(Idempotent);
        }
        if let Some(limit) = self.response_bytes_max {
            request.extensions_mut().insert(ResponseLimit(limit));
        }
        request
    }

    /// Calls the unary method at `path`, as [`Client::retry`] does. With a generated client, each
    /// crate would compile tonic and the retries again for each method that it uses.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        mode: Mode,
        message: impl Message + 'static,
        path: &'static str,
    ) -> Result<R, Status> {
        self.call_with(None, mode, message, path).await
    }

    /// As [`Client::call`], with the metadata `flag` set to `true`.
    pub(crate) async fn call_with<R: Message + Default>(
        &self,
        flag: Option<&'static str>,
        mode: Mode,
        message: impl Message + 'static,
        path: &'static str,
    ) -> Result<R, Status> {
        let response = self.call_erased(flag, mode, Arc::new(message), path).await?;
        R::decode(response).map_err(|error| Status::internal(error.to_string()))
    }

    async fn call_erased(
        &self,
        flag: Option<&'static str>,
        mode: Mode,
        message: Arc<dyn AnyMessage>,
        path: &'static str,
    ) -> Result<Bytes, Status> {
        self.check_size(&*message)?;
        let (service, method) = path[1..].split_once('/').expect("a path is /SERVICE/METHOD");
        let send = |channel: C, mut request: Request<Arc<dyn AnyMessage>>| async move {
            let mut grpc =
                Grpc::new(channel).max_decoding_message_size(ResponseLimit::of(&request));
            let ready = grpc.ready().await.map_err(|error| error.into().to_string());
            ready.map_err(|why| Status::unknown(format!("Service was not ready: {why}")))?;
            request.extensions_mut().insert(GrpcMethod::new(service, method));
            if let Some(flag) = flag {
                request.metadata_mut().insert(flag, MetadataValue::from_static("true"));
            }
            grpc.unary(request, PathAndQuery::from_static(path), AnyCodec).await
        };
        self.retry(mode, message, send).await
    }

    pub(crate) fn check_size(&self, message: &dyn Message) -> Result<(), Status> {
        let Some(limit) = self.request_bytes_max else { return Ok(()) };
        let size = message.encoded_len();
        if size <= limit {
            return Ok(());
        }
        let text = format!("the request has {size} bytes, above the client's limit of {limit}");
        let mut status = Status::resource_exhausted(text);
        status.set_source(Arc::new(AboveClientLimit));
        Err(status)
    }

    /// Makes a call within the call timeout. While no member has a leader, the call is retried with
    /// backoff: such members reject it without executing it.
    pub(crate) async fn retry<M: Clone, R, F>(
        &self,
        mode: Mode,
        message: M,
        send: impl Fn(C, Request<M>) -> F,
    ) -> Result<R, Status>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let limit = self.call_timeout();
        let deadline = Instant::now() + limit;
        if mode == Mode::Write && timeout_at(deadline, self.starting.started()).await.is_err() {
            let text = format!(
                "the write was not sent: it waits for earlier watches of this client to start, \
                 and one did not start within {limit:?}"
            );
            return Err(Attempts::default().explain(Status::deadline_exceeded(text)));
        }
        let mut backoff = Backoff::after_failure();
        loop {
            let mut request = self.request(mode, message.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let sent = timeout_at(deadline + DEADLINE_GRACE, send(self.channel.clone(), request));
            let status = match sent.await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => return Err(timed_out(limit)),
            };
            let is_leaderless = FailureKind::of(&status) == Some(FailureKind::NoLeader);
            let is_safe = mode.is_idempotent() || is_unexecuted(&status);
            // An attempt just before the deadline could time out, which would make the outcome
            // uncertain.
            let last_start = deadline - limit / 10;
            if !is_leaderless || !is_safe || timeout_at(last_start, backoff.next()).await.is_err() {
                return Err(status);
            }
        }
    }

    /// Opens a stream within the call timeout. The stream itself has no deadline.
    pub(crate) async fn open_stream<M, R, F>(
        &self,
        mode: Mode,
        message: M,
        send: impl FnOnce(C, Request<M>) -> F,
    ) -> Result<Streaming<R>, Status>
    where
        F: Future<Output = Result<Response<Streaming<R>>, Status>>,
    {
        let limit = self.call_timeout();
        let opened = timeout(limit, send(self.channel.clone(), self.request(mode, message))).await;
        Ok(opened.map_err(|_| timed_out(limit))??.into_inner())
    }
}

/// A streamed response. Each part must arrive within the call timeout.
#[derive(Debug)]
pub struct Parts<T> {
    /// The stream, or the status with which it failed.
    stream: Result<Streaming<T>, Status>,
    attempt: String,
    limit: Duration,
}

impl<T> Parts<T> {
    pub(crate) fn new(
        opened: Result<Streaming<T>, Status>,
        attempt: String,
        limit: Duration,
    ) -> Result<Self, Error> {
        let stream = opened.map_err(Error::of_call(attempt.clone()))?;
        Ok(Self { stream: Ok(stream), attempt, limit })
    }

    /// The next part, or `None` after the last one. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Call`]. The response is incomplete, and each further call returns the same error.
    pub async fn next(&mut self) -> Result<Option<T>, Error> {
        let part = match &mut self.stream {
            Ok(stream) => timeout(self.limit, stream.message()).await,
            Err(status) => Ok(Err(status.clone())),
        };
        part.unwrap_or_else(|_| Err(timed_out(self.limit))).map_err(|status| {
            self.stream = Err(status.clone());
            Error::of_call(self.attempt.clone())(status)
        })
    }
}
