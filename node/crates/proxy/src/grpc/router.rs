//! The request router: forwards each gRPC call to a server, or passes it to a local handler.
//!
//! | call | handling |
//! | --- | --- |
//! | `Watch` | `watch` coalesces it with other watches on the same keys |
//! | `LeaseKeepAlive` | `renewals` multiplexes it onto a shared stream |
//! | `MemberList` | `members` responds, if the proxy is configured to list itself as the member |
//! | calls with keys, if a namespace is set | the request and responses are decoded and rewritten |
//! | any call if `--max-send-bytes` is set; KV calls if monotonic reads are enabled | the whole request is read, then forwarded |
//! | all others | forwarded unchanged, including the auth token and deadline |
//!
//! The router never repeats a write. It repeats a read only with
//! `--experimental-serializable-ordering` (monotonic reads): the `ordering` module then retries a
//! read whose response has an older revision than an earlier response.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::StreamExt;
use http::header::{CONTENT_TYPE, ORIGIN};
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::Full;
use revd_http2::grpc::frame;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use super::call_log::CallLog;
use super::identity::{Identity, mark_forwarded};
use super::members::Members;
use super::messages::{Messages, streaming_response, unary_response};
use super::metrics::Metrics;
use super::monitoring::Monitoring;
use super::namespace::Namespace;
use super::ordering::{Ordering, Responses};
use super::renewals::Renewals;
use super::txn_size;
use super::upstream::Upstream;
use super::watch::{self, Broadcasts};
use crate::ProfileHandler;

pub(super) const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";

/// Headers that no longer apply once the proxy has decompressed or rewritten a request.
const STALE_HEADERS: [&str; 3] = ["content-length", "grpc-encoding", "grpc-accept-encoding"];

pub(super) struct Handlers {
    pub(super) servers: Upstream,
    pub(super) namespace: Namespace,
    pub(super) broadcasts: Broadcasts,
    pub(super) renewals: Renewals,
    pub(super) members: Arc<Members>,
    pub(super) monitoring: Monitoring,
    pub(super) ordering: Option<Ordering>,
    pub(super) send_bytes_max: Option<usize>,
    pub(super) log_calls: bool,
    pub(super) profiles: Option<ProfileHandler>,
}

/// Routes the requests of one listener.
#[derive(Clone)]
pub(super) enum Router {
    /// The client port: gRPC, monitoring and profiles.
    All(Arc<Handlers>),
    /// A metrics port: only metrics and health checks.
    Monitoring(Arc<Handlers>),
}

pub(super) type ResponseFuture = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

impl Router {
    pub(super) fn metrics(&self) -> Arc<Metrics> {
        let (Self::All(handlers) | Self::Monitoring(handlers)) = self;
        Arc::clone(&handlers.monitoring.metrics)
    }

    pub(super) fn handle(
        &self,
        request: Request<Body>,
        peer: Option<SocketAddr>,
    ) -> ResponseFuture {
        if let Self::All(handlers) = self
            && let Some(profiles) = handlers.profiles.filter(|_| is_profile(&request))
        {
            let response = profiles(request.method().clone(), request.uri().clone());
            return Box::pin(async move { response.await.map(Body::new) });
        }
        match self {
            Self::All(handlers) if is_grpc(&request) => {
                let handlers = Arc::clone(handlers);
                let log = handlers
                    .log_calls
                    .then(|| Box::new(CallLog::begin(request.uri().path(), peer)));
                Box::pin(async move {
                    let response = handlers.handle(request).await.unwrap_or_else(Status::into_http);
                    match log {
                        Some(log) => log.observe(response),
                        None => response,
                    }
                })
            }
            Self::All(handlers) | Self::Monitoring(handlers) => {
                let handlers = Arc::clone(handlers);
                Box::pin(async move { handlers.monitoring.handle(&request.map(drop)).await })
            }
        }
    }
}

fn is_profile(request: &Request<Body>) -> bool {
    let rest = request.uri().path().strip_prefix("/debug/pprof");
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a request can wait indefinitely, and so must be cancelled when its client disconnects.
pub(super) fn is_open_ended(request: &Request<Body>) -> bool {
    is_grpc(request) || is_profile(request)
}

/// Whether a request is a gRPC call. Servers have HTTP routes on the same port, which would ignore
/// the namespace and trust the proxy's certificate, so nothing else may be forwarded.
fn is_grpc(request: &Request<Body>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    let subtype = kind.and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    // A web page can send such a request over HTTP/1.1, after it has rebound its DNS name.
    request.method() == Method::POST
        && !request.headers().contains_key(ORIGIN)
        && subtype.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
        && request.uri().path_and_query().is_some_and(|path| is_method_path(path.as_str()))
}

/// Whether a path has the form `/package.Service/Method`, which no HTTP route of a server has.
fn is_method_path(path: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    path.strip_prefix('/').and_then(|path| path.split_once('/')).is_some_and(|(service, method)| {
        service.contains('.') && service.split('.').all(is_name) && is_name(method)
    })
}

impl Handlers {
    async fn handle(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        mark_forwarded(request.headers_mut());
        // A client would wait for a member that restarts, but retries no write that has failed.
        request.extensions_mut().insert(revd_client::WaitForEndpoint::default());
        match request.uri().path() {
            WATCH_PATH => Ok(watch::serve(&self.broadcasts, request)),
            "/etcdserverpb.Lease/LeaseKeepAlive" => Ok(self.renewals.serve(request)),
            "/etcdserverpb.Cluster/MemberList" if self.members.lists_proxies() => {
                Ok(unary_response(&self.members.list(&Identity::of(request.headers())).await?))
            }
            // Boxed, so that this large future does not add to the memory of each idle watch.
            path if self.reads_request(path) => Box::pin(self.read_and_forward(request)).await,
            _ => self.servers.clone().call(request).await,
        }
    }

    fn reads_request(&self, path: &str) -> bool {
        self.send_bytes_max.is_some()
            || self.ordering(path).is_some()
            || self.namespace.rewriting(path).is_some()
    }

    fn ordering(&self, path: &str) -> Option<&Ordering> {
        self.ordering.as_ref().filter(|_| Ordering::covers(path))
    }

    /// Forwards a call whose single request message the proxy has to check or rewrite.
    async fn read_and_forward(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let mut messages = Messages::from_client(body, &head);
        STALE_HEADERS.iter().for_each(|name| drop(head.headers.remove(*name)));
        let (mut message, path) = (messages.only().await?, head.uri.path());
        let (rewriting, ordering) = (self.namespace.rewriting(path), self.ordering(path));
        let is_decoded = rewriting.is_some() || ordering.is_some();
        if is_decoded && path == "/etcdserverpb.KV/Txn" {
            txn_size::check(&message)?;
        }
        let decode_error = |error| {
            Status::internal(format!("the proxy cannot decode a request or response: {error}"))
        };
        if let Some(rewriting) = &rewriting {
            message = (rewriting.request)(&self.namespace, message).map_err(decode_error)?;
        }
        if let Some(bytes_max) = self.send_bytes_max.filter(|max| message.len() > *max) {
            let length = message.len();
            return Err(Status::resource_exhausted(format!(
                "trying to send message larger than max ({length} vs. {bytes_max})"
            )));
        }
        if !is_decoded {
            return self.send(&head, &message).await;
        }
        let responses = match ordering {
            Some(ordering) => ordering.call(path, message, |it| self.responses(&head, it)).await?,
            None => self.responses(&head, message).await?,
        };
        let namespace = self.namespace.clone();
        Ok(streaming_response(responses.map(move |message| match &rewriting {
            Some(rewriting) => {
                Ok(frame(&(rewriting.response)(&namespace, message?).map_err(decode_error)?))
            }
            None => Ok(frame(&message?)),
        })))
    }

    async fn send(&self, head: &Parts, message: &[u8]) -> Result<Response<Body>, Status> {
        let request = Request::from_parts(head.clone(), Body::new(Full::new(frame(message))));
        self.servers.clone().call(request).await
    }

    async fn responses(&self, head: &Parts, message: Bytes) -> Result<Responses, Status> {
        let response = self.send(head, &message).await?;
        let rejection = Status::from_header_map(response.headers());
        if let Some(status) = rejection.filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        Ok(Messages::new(response.into_body(), usize::MAX).into_stream().boxed())
    }
}
