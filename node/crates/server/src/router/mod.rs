//! The request router of the client ports: dispatches each request to gRPC, the JSON gateway, the
//! v2 API or the HTTP endpoints, depending on what the port offers.
//!
//! gRPC requires HTTP/2 and is recognized by its content type, because browsers also speak HTTP/2.
//! A non-gRPC request to the path of a gRPC method is rejected as grpc-go would reject it.

pub(crate) mod access;
pub(crate) mod backend;
pub(crate) mod connection;
pub(crate) mod gate;

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};

use crate::gateway::{self, Gateway, GatewayRequest};
use crate::grpc::{Exchange, Failure, GRPC_TIMEOUT, RequestHead};
use crate::limits::{self, QUOTED_BYTES_MAX, truncate};
use crate::observability::endpoints;
use crate::services::ServerContext;
use crate::status::{Code, Status};
use crate::transport::body::{BodyBuffer, RequestBody, ResponseBody};
use crate::transport::http2::plain::PlainStream;
use crate::transport::http2::{Handler, Routed};
use crate::transport::reply::{self, Reply};
use crate::transport::request::{ConnectionContext, HttpRequest};
use crate::v2;
pub(crate) use access::Access;
use backend::Backend;
use gate::Gate;

/// The protocols and endpoints that a client port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// gRPC and the HTTP endpoints.
    Both,
    /// Only gRPC, because the HTTP endpoints have their own ports.
    Grpc,
    /// Only the HTTP endpoints.
    Http,
    /// Only the monitoring endpoints.
    Monitoring,
}

impl Offer {
    /// The name used in log lines.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Both => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Monitoring => "metrics",
        }
    }

    /// Whether the port serves gRPC.
    #[must_use]
    pub const fn has_grpc(self) -> bool {
        matches!(self, Self::Both | Self::Grpc)
    }
}

/// Routes the requests of one client port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Router {
    pub(crate) offer: Offer,
    pub(crate) access: Arc<Access>,
    pub(crate) backend: Arc<Backend>,
    /// Delays HTTP/2 connections and JSON gateway calls while the member starts.
    pub(crate) gate: Gate,
    /// The JSON gateway, unless it is disabled.
    pub(crate) gateway: Option<Arc<Gateway>>,
    /// Whether the v2 API is served.
    pub(crate) has_v2: bool,
}

impl Handler for Router {
    fn route(
        &self,
        method: &Method,
        request_head: &RequestHead,
        context: &ConnectionContext,
    ) -> Routed {
        if self.offer.has_grpc() {
            let is_method = request_head.method(self.backend.traffic()).is_some();
            match (non_grpc_error(method, request_head.metadata()), self.backend.services()) {
                (None, Some(services)) => {
                    let (identity_source, account) =
                        (context.identity_source.clone(), &context.account);
                    let exchange =
                        Exchange::begin_with(identity_source, services, request_head, account);
                    return Routed::Call(exchange);
                }
                (None, None) => {
                    let status = Status::new(Code::Unavailable, "the member is starting");
                    return Routed::Call(Exchange::refused(status));
                }
                (Some(non_grpc_error), _) if is_method => {
                    return Routed::Call(Exchange::refused(non_grpc_error));
                }
                _ => {}
            }
        }
        let request = Request::builder().method(method.clone()).uri(request_head.path()).body(());
        let (router, path) =
            (self.clone(), truncate(request_head.path(), QUOTED_BYTES_MAX).into_owned());
        let mut headers = HeaderMap::clone(request_head.metadata());
        if let Some(limit) = request_head.timeout_field() {
            headers.insert(GRPC_TIMEOUT, limit);
        }
        let (context, buffer) = (context.clone(), BodyBuffer::default());
        let body = RequestBody::BodyBuffer(buffer.clone());
        let response = async move {
            let Ok((mut head, ())) = request.map(Request::into_parts) else {
                let message = format!("invalid request path {path:?}");
                return reply::failure(StatusCode::BAD_REQUEST, &message).map(ResponseBody::from);
            };
            head.headers = headers;
            router.serve_http(HttpRequest::new(head, body, &context, None)).await
        };
        Routed::PlainStream(PlainStream::new(method, buffer, Box::pin(response)))
    }
}

impl Router {
    /// Serves a request that is not a gRPC call.
    pub(super) async fn serve_http(&self, request: HttpRequest) -> Response<ResponseBody> {
        let path = request.head.uri.path();
        let is_v2 = self.has_v2 && self.has_http_api() && v2::matches_path(path);
        let gateway =
            self.gateway.as_ref().filter(|_| self.has_http_api() && gateway::matches_path(path));
        if (is_v2 || gateway.is_some()) && self.gate.is_suspended() {
            let failure = reply::failure(StatusCode::SERVICE_UNAVAILABLE, gate::SUSPENDED);
            return failure.map(ResponseBody::from);
        }
        if is_v2 {
            return self.v2(request).await;
        }
        if let Some(gateway) = gateway {
            return self.json(gateway, request).await;
        }
        // Keep the body until the response is ready: if it is dropped, hyper closes the connection.
        let HttpRequest { head, body: _body, held, .. } = request;
        let _held = is_short(head.uri.path()).then_some(held);
        self.endpoint(&head).await.map(ResponseBody::from)
    }

    /// Whether this port serves HTTP endpoints other than those for monitoring.
    const fn has_http_api(&self) -> bool {
        matches!(self.offer, Offer::Both | Offer::Http)
    }

    /// Serves a v2 API request.
    async fn v2(&self, request: HttpRequest) -> Response<ResponseBody> {
        let (head, services) = (request.head.clone(), self.backend.service_set());
        let response = async {
            match services.filter(|_| self.gate.is_open()) {
                _ if !self.access.allows_api_call(&head) => gateway::origin_not_allowed(),
                Some(services) if !services.migration.allows_v2() => {
                    let message = "the v2 API cannot authorize callers during a live migration if \
                         authentication is enabled or the source cluster does not respond: use the \
                         v3 API until cutover";
                    reply::failure(StatusCode::SERVICE_UNAVAILABLE, message).map(ResponseBody::from)
                }
                Some(services) => v2::handle(services, request).await,
                None => {
                    let message = "the member is starting";
                    reply::failure(StatusCode::SERVICE_UNAVAILABLE, message).map(ResponseBody::from)
                }
            }
        };
        self.access.answer(&head, response).await
    }

    /// Serves a JSON gateway request.
    async fn json(&self, gateway: &Arc<Gateway>, request: HttpRequest) -> Response<ResponseBody> {
        let HttpRequest { head, body, account, has_named_certificate, held, upgrade } = request;
        let is_auth_enabled = |member: &ServerContext| member.member.permissions().is_enabled();
        if has_named_certificate && self.backend.context().is_some_and(is_auth_enabled) {
            // Otherwise the client would assume that it is authenticated by its certificate.
            let message = "CommonName of client sending a request against gateway will be ignored \
                           and not used as expected";
            return reply::failure(StatusCode::BAD_REQUEST, message).map(ResponseBody::from);
        }
        let gateway_request = GatewayRequest { body, account, held: Some(held) };
        let response = async {
            if !self.access.allows_api_call(&head) {
                return gateway::origin_not_allowed();
            }
            let has_started = self.gate.opens_within(limits::STARTUP_WAIT).await;
            let services = self.backend.services().filter(|_| has_started);
            match upgrade {
                Some(upgrade) if gateway::is_websocket(&head) => {
                    gateway.upgrade_to_websocket(services, &head, gateway_request.account, upgrade)
                }
                _ => gateway.handle(services, &head, gateway_request).await,
            }
        };
        self.access.answer(&head, response).await
    }

    /// Serves an endpoint that ignores the request body, such as health or metrics.
    async fn endpoint(&self, request: &Parts) -> Reply {
        if self.offer == Offer::Grpc {
            let message = "this port serves only gRPC; HTTP is served at --listen-client-http-urls";
            return reply::failure(StatusCode::NOT_FOUND, message);
        }
        let (method, path, query) = (&request.method, request.uri.path(), request.uri.query());
        if self.offer == Offer::Monitoring {
            return match self.backend.context() {
                Some(member) => endpoints::monitoring(member, method, path, query).await,
                None => endpoints::monitoring(self.backend.start(), method, path, query).await,
            };
        }
        match self.backend.context() {
            Some(member) => {
                let response = endpoints::answer(member, method, path, query);
                self.access.answer(request, response).await
            }
            None => {
                let response = endpoints::answer(self.backend.start(), method, path, query);
                self.access.answer(request, response).await
            }
        }
    }
}

/// Whether graceful shutdown waits for a request to this path. It does not for a CPU profile, whose
/// duration the client chooses.
fn is_short(path: &str) -> bool {
    !path.ends_with("/profile")
}

/// Whether a request can wait indefinitely, so that a client disconnect must cancel it.
pub(super) fn is_open_ended(uri: &Uri) -> bool {
    gateway::is_open_ended(uri.path())
        || !is_short(uri.path())
        || (v2::matches_path(uri.path()) && uri.query().is_some_and(v2::has_wait))
}

/// The error for a request that is not a gRPC call, with grpc-go's status codes. `None` if it is
/// one.
fn non_grpc_error(method: &Method, headers: &HeaderMap) -> Option<Failure> {
    let rejected = |http, code, text| Some(Failure { http, status: Status::new(code, text) });
    if method != Method::POST {
        return rejected(405, Code::Internal, "http2: a gRPC call must use the method POST");
    }
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    match content_type.and_then(|value| value.strip_prefix(b"application/grpc")) {
        Some(rest) if matches!(rest.first(), None | Some(b'+' | b';')) => None,
        _ => rejected(415, Code::InvalidArgument, "invalid gRPC request content-type"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected(method: Method, content_type: &'static str) -> Option<u16> {
        let field = (CONTENT_TYPE, HeaderValue::from_static(content_type));
        non_grpc_error(&method, &HeaderMap::from_iter([field])).map(|failure| failure.http)
    }

    #[test]
    fn non_grpc_requests_are_rejected() {
        assert_eq!(rejected(Method::POST, "application/grpc"), None);
        assert_eq!(rejected(Method::POST, "application/grpc+proto"), None);
        assert_eq!(rejected(Method::POST, "application/grpc;x=y"), None);
        assert_eq!(rejected(Method::POST, "application/grpcx"), Some(415));
        assert_eq!(rejected(Method::POST, "application/json"), Some(415));
        assert_eq!(rejected(Method::GET, "application/grpc"), Some(405));
        assert_eq!(non_grpc_error(&Method::POST, &HeaderMap::new()).unwrap().http, 415);
    }
}
