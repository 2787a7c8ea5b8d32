//! Which way a call takes.
//!
//! | call | way |
//! | --- | --- |
//! | Watch | `watch`: shared with others on the same keys |
//! | LeaseKeepAlive | `renewals`: on a stream that all share |
//! | MemberList | `members`, if the proxy advertises itself |
//! | with keys, in a namespace | its messages are read and changed |
//! | with `--max-send-bytes`, or KV calls with `ordering` | its request is read first |
//! | any other | to a server as it is: bytes, token, time limit |
//!
//! The way back is the same. Nothing is sent twice by the proxy but what only reads.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::StreamExt;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::Full;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use super::call_log::CallLog;
use super::identity::{Identity, mark_forwarded};
use super::members::Members;
use super::messages::{Messages, answer, answer_with, frame};
use super::meters::Meters;
use super::namespace::Namespace;
use super::ordering::{Ordering, Responses};
use super::pages::Pages;
use super::renewals::Renewals;
use super::txn_size;
use super::upstream::Upstream;
use super::watch::{self, Feeds};
use crate::ProfileHandler;

/// Fields that do not hold for changed messages: they are longer, and not compressed.
const OF_THE_ORIGINAL: [&str; 3] = ["content-length", "grpc-encoding", "grpc-accept-encoding"];

pub(super) struct Calls {
    pub(super) servers: Upstream,
    pub(super) namespace: Namespace,
    pub(super) feeds: Feeds,
    pub(super) renewals: Renewals,
    pub(super) members: Arc<Members>,
    pub(super) pages: Pages,
    pub(super) ordering: Option<Ordering>,
    pub(super) send_bytes_max: Option<usize>,
    pub(super) log_calls: bool,
    pub(super) profiles: Option<ProfileHandler>,
}

/// What is served at a port.
#[derive(Clone)]
pub(super) enum Door {
    /// Everything.
    All(Arc<Calls>),
    /// What monitoring asks for.
    Pages(Arc<Calls>),
}

pub(super) type Answering = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

impl Door {
    pub(super) fn meters(&self) -> Arc<Meters> {
        let (Self::All(calls) | Self::Pages(calls)) = self;
        Arc::clone(&calls.pages.meters)
    }

    pub(super) fn answer(&self, request: Request<Body>, peer: Option<SocketAddr>) -> Answering {
        if let Self::All(calls) = self
            && let Some(profiles) = calls.profiles.filter(|_| is_profile(&request))
        {
            let response = profiles(request.method().clone(), request.uri().clone());
            return Box::pin(async move { response.await.map(Body::new) });
        }
        match self {
            Self::All(calls) if is_grpc(&request) => {
                let calls = Arc::clone(calls);
                let log =
                    calls.log_calls.then(|| Box::new(CallLog::begin(request.uri().path(), peer)));
                Box::pin(async move {
                    let response = calls.answer(request).await.unwrap_or_else(Status::into_http);
                    match log {
                        Some(log) => log.observe(response),
                        None => response,
                    }
                })
            }
            Self::All(calls) | Self::Pages(calls) => {
                let calls = Arc::clone(calls);
                Box::pin(async move { calls.pages.answer(&request.map(drop)).await })
            }
        }
    }
}

fn is_profile(request: &Request<Body>) -> bool {
    let rest = request.uri().path().strip_prefix("/debug/pprof");
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a request may wait indefinitely, so that it must be cancelled when its client leaves.
pub(super) fn is_open_ended(request: &Request<Body>) -> bool {
    is_grpc(request) || is_profile(request)
}

/// Whether a request is a gRPC call. Servers have HTTP routes on the same port, which would ignore
/// the namespace and trust the proxy's certificate, so nothing else may be forwarded.
fn is_grpc(request: &Request<Body>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    let subtype = kind.and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    request.method() == Method::POST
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

impl Calls {
    async fn answer(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        mark_forwarded(request.headers_mut());
        match request.uri().path() {
            "/etcdserverpb.Watch/Watch" => Ok(watch::serve(&self.feeds, request)),
            "/etcdserverpb.Lease/LeaseKeepAlive" => Ok(self.renewals.serve(request)),
            "/etcdserverpb.Cluster/MemberList" if self.members.are_proxies() => {
                Ok(answer(&self.members.list(&Identity::of(request.headers())).await?))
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

    /// Forwards a call with one request, which the proxy has to check or change.
    async fn read_and_forward(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut head, body) = request.into_parts();
        let mut messages = Messages::of_client(body, &head);
        OF_THE_ORIGINAL.iter().for_each(|name| drop(head.headers.remove(*name)));
        let (mut message, path) = (messages.only().await?, head.uri.path());
        let (rewriting, ordering) = (self.namespace.rewriting(path), self.ordering(path));
        let is_decoded = rewriting.is_some() || ordering.is_some();
        if is_decoded && path == "/etcdserverpb.KV/Txn" {
            txn_size::check(&message)?;
        }
        let unreadable = |error| {
            Status::internal(format!("the proxy cannot read a message of the call: {error}"))
        };
        if let Some(rewriting) = &rewriting {
            message = (rewriting.request)(&self.namespace, message).map_err(unreadable)?;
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
        Ok(answer_with(responses.map(move |message| match &rewriting {
            Some(rewriting) => {
                Ok(frame(&(rewriting.answer)(&namespace, message?).map_err(unreadable)?))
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
