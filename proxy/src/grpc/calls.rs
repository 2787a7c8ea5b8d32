//! Which way a call takes.
//!
//! | call | way |
//! | --- | --- |
//! | Watch | `watch`: shared with others on the same keys |
//! | LeaseKeepAlive | `renewals`: on a stream that all share |
//! | MemberList | `members`, if the proxy advertises itself |
//! | with keys, in a namespace | its messages are read and changed |
//! | any other | to a server as it is: bytes, token, time limit |
//!
//! The way back is the same. Nothing is sent twice by the proxy but what only reads.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::StreamExt;
use http::header::CONTENT_TYPE;
use http::{Method, Request, Response};
use http_body_util::Full;
use revd_client::Connection;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use super::identity::{Identity, mark_forwarded};
use super::members::Members;
use super::messages::{Messages, answer, answer_with, frame};
use super::meters::Meters;
use super::namespace::{Namespace, Rewriting};
use super::pages::Pages;
use super::renewals::Renewals;
use super::txn_size;
use super::watch::{self, Feeds};

/// Fields that do not hold for changed messages: they are longer, and not compressed.
const OF_THE_ORIGINAL: [&str; 3] = ["content-length", "grpc-encoding", "grpc-accept-encoding"];

pub(super) struct Calls {
    pub(super) servers: Connection,
    pub(super) namespace: Namespace,
    pub(super) feeds: Feeds,
    pub(super) renewals: Renewals,
    pub(super) members: Arc<Members>,
    pub(super) pages: Pages,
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

    pub(super) fn answer(&self, request: Request<Body>) -> Answering {
        match self {
            Self::All(calls) if is_grpc(&request) => {
                let calls = Arc::clone(calls);
                Box::pin(async move {
                    calls.answer(request).await.unwrap_or_else(|status| status.into_http())
                })
            }
            Self::All(calls) | Self::Pages(calls) => {
                let calls = Arc::clone(calls);
                Box::pin(async move { calls.pages.answer(&request.map(drop)).await })
            }
        }
    }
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
            path => match self.namespace.rewriting(path) {
                Some(rewriting) => self.rewrite(request, rewriting).await,
                None => self.servers.clone().call(request).await,
            },
        }
    }

    /// Changes the messages of a call with one request.
    async fn rewrite(
        &self,
        request: Request<Body>,
        rewriting: Rewriting,
    ) -> Result<Response<Body>, Status> {
        let (mut fields, body) = request.into_parts();
        OF_THE_ORIGINAL.iter().for_each(|name| drop(fields.headers.remove(*name)));
        let mut messages = Messages::of_client(body, &fields.extensions);
        let message = messages.only().await?;
        if fields.uri.path() == "/etcdserverpb.KV/Txn" {
            txn_size::check(&message)?;
        }
        let unreadable = |error| {
            Status::internal(format!("the proxy cannot read a message of the call: {error}"))
        };
        let message = (rewriting.request)(&self.namespace, message).map_err(unreadable)?;
        let request = Request::from_parts(fields, Body::new(Full::new(frame(&message))));
        let response = self.servers.clone().call(request).await?;
        let refusal = Status::from_header_map(response.headers());
        if let Some(status) = refusal.filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        let namespace = self.namespace.clone();
        let answers = Messages::new(response.into_body(), usize::MAX).into_stream();
        Ok(answer_with(answers.map(move |message| {
            (rewriting.answer)(&namespace, message?)
                .map(|message| frame(&message))
                .map_err(unreadable)
        })))
    }
}
