//! Whether a request on a port for clients is gRPC or plain HTTP, and whether the port offers that.
//!
//! The content type decides, because browsers speak HTTP/2, too. A request to a method of a service
//! that is no gRPC call is refused in the words of gRPC servers in Go. gRPC needs HTTP/2.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use revd_member::questions::reply::{self, Reply};

use super::body::{AnswerBody, Inflow, RequestBody};
use super::front::Front;
use super::gate::Gate;
use super::http2::page::Page;
use super::serve::{Call, Stopping};
use super::upgrade::Upgrade;
use super::{Access, endpoints};
use crate::call::Voucher;
use crate::gateway::{self, Gateway, Question};
use crate::grpc::{Exchange, Failure, GRPC_TIMEOUT, Opening};
use crate::hosted::Hosted;
use crate::limits::{self, Account, QUOTED_BYTES_MAX, truncate};
use crate::status::{Code, Status};
use crate::v2;

/// What a port for clients offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// gRPC and the HTTP endpoints.
    Both,
    /// gRPC alone, because the HTTP endpoints have ports of their own.
    Grpc,
    /// The HTTP endpoints alone.
    Http,
    /// Those for monitoring alone.
    Monitoring,
}

impl Offer {
    /// The name in the log.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Both => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Monitoring => "metrics",
        }
    }

    /// Whether there are services.
    #[must_use]
    pub const fn has_grpc(self) -> bool {
        matches!(self, Self::Both | Self::Grpc)
    }
}

/// Where the requests of clients arrive. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Entrance {
    pub(crate) offer: Offer,
    pub(crate) access: Arc<Access>,
    pub(crate) front: Arc<Front>,
    /// What connections of HTTP/2 have to pass, and calls of the JSON gateway.
    pub(crate) gate: Gate,
    /// The JSON gateway, unless it is switched off.
    pub(crate) gateway: Option<Arc<Gateway>>,
    /// Whether the v2 API is served.
    pub(crate) has_v2: bool,
}

/// What is known of a connection, whatever is asked over it.
#[derive(Clone)]
pub(crate) struct Origin {
    /// Pays for the memory that its requests take.
    pub(crate) account: Account,
    /// The name in the certificate of its client, if such names tell who asks.
    pub(crate) voucher: Option<Arc<Voucher>>,
    pub(crate) stopping: Stopping,
}

/// What a request over HTTP/2 leads to.
pub(super) enum Asked {
    /// A call of a service.
    Call(Exchange),
    /// An answer of the endpoints for HTTP.
    Page(Page),
}

/// A request for a page, which is all that is no call of gRPC.
pub(crate) struct PageRequest {
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
    /// Pays for the memory that the request takes.
    pub(crate) account: Account,
    /// Whether the client's certificate names a user. The name itself is not here: over HTTP, only
    /// a token tells who asks.
    pub(crate) has_named_certificate: bool,
    /// While this is held, a stop of the server waits for the answer. Drop it if the answer takes
    /// as long as the client likes.
    pub(crate) held: Call,
    /// The way to another protocol, if the client asks for one.
    pub(crate) upgrade: Option<Upgrade>,
}

impl PageRequest {
    pub(super) fn new(
        head: Parts,
        body: RequestBody,
        origin: &Origin,
        upgrade: Option<Upgrade>,
    ) -> Self {
        let has_named_certificate = matches!(
            origin.voucher.as_deref(), Some(Voucher::Certificate(name)) if !name.is_empty()
        );
        let (account, held) = (origin.account.clone(), origin.stopping.call());
        Self { head, body, account, has_named_certificate, held, upgrade }
    }
}

impl Entrance {
    /// Begins to answer a request over HTTP/2.
    pub(super) fn ask(&self, method: &Method, opening: &Opening, origin: &Origin) -> Asked {
        if self.offer.has_grpc() {
            let is_method = opening.method(self.front.traffic()).is_some();
            match (refusal(method, opening.metadata()), self.front.services()) {
                (None, Some(services)) => {
                    let (voucher, account) = (origin.voucher.clone(), &origin.account);
                    let exchange = Exchange::begin_with(voucher, services, opening, account);
                    return Asked::Call(exchange);
                }
                (None, None) => {
                    let status = Status::new(Code::Unavailable, "the member is starting");
                    return Asked::Call(Exchange::refused(status));
                }
                (Some(refusal), _) if is_method => return Asked::Call(Exchange::refused(refusal)),
                _ => {}
            }
        }
        let request = Request::builder().method(method.clone()).uri(opening.path()).body(());
        let (entrance, path) =
            (self.clone(), truncate(opening.path(), QUOTED_BYTES_MAX).into_owned());
        let mut headers = HeaderMap::clone(opening.metadata());
        if let Some(limit) = opening.timeout_field() {
            headers.insert(GRPC_TIMEOUT, limit);
        }
        let (origin, inflow) = (origin.clone(), Inflow::default());
        let body = RequestBody::Inflow(inflow.clone());
        let answer = async move {
            let Ok((mut head, ())) = request.map(Request::into_parts) else {
                let message = format!("{path:?} is no path");
                return reply::failure(StatusCode::BAD_REQUEST, &message).map(AnswerBody::from);
            };
            head.headers = headers;
            entrance.page(PageRequest::new(head, body, &origin, None)).await
        };
        Asked::Page(Page::new(method, inflow, Box::pin(answer)))
    }

    /// Answers a request that is no gRPC call.
    pub(super) async fn page(&self, request: PageRequest) -> Response<AnswerBody> {
        if self.has_v2 && self.has_pages() && v2::has(request.head.uri.path()) {
            return self.v2(request).await;
        }
        if let Some(gateway) = &self.gateway
            && self.has_pages()
            && gateway::has(request.head.uri.path())
        {
            return self.json(gateway, request).await;
        }
        // The body is kept until the answer is known: without a reader, hyper closes the
        // connection.
        let PageRequest { head, body: _body, held, .. } = request;
        let _held = is_short(head.uri.path()).then_some(held);
        self.endpoint(&head).await.map(AnswerBody::from)
    }

    /// Whether this port has pages besides those for monitoring.
    const fn has_pages(&self) -> bool {
        matches!(self.offer, Offer::Both | Offer::Http)
    }

    /// Answers a request to the v2 API.
    async fn v2(&self, request: PageRequest) -> Response<AnswerBody> {
        let (head, services) = (request.head.clone(), self.front.services());
        let answer = async {
            match services.filter(|_| self.gate.is_open()) {
                _ if !self.access.lets_call(&head) => gateway::foreign(),
                Some(services) if !services.all().follow.allows_v2() => {
                    let message = "the v2 API cannot authorize callers during a live migration \
                                   that has authentication on, or whose source does not respond: \
                                   use the v3 API until cutover";
                    reply::failure(StatusCode::SERVICE_UNAVAILABLE, message).map(AnswerBody::from)
                }
                Some(services) => v2::answer(services.all(), request).await,
                None => {
                    let message = "the member is starting";
                    reply::failure(StatusCode::SERVICE_UNAVAILABLE, message).map(AnswerBody::from)
                }
            }
        };
        self.access.answer(&head, answer).await
    }

    /// Answers a request to the JSON gateway.
    async fn json(&self, gateway: &Arc<Gateway>, request: PageRequest) -> Response<AnswerBody> {
        let PageRequest { head, body, account, has_named_certificate, held, upgrade } = request;
        let is_closed = |member: &Hosted| member.member.rights().is_enabled();
        if has_named_certificate && self.front.hosted().is_some_and(is_closed) {
            // The client would take itself for the user that its certificate names.
            let message = "CommonName of client sending a request against gateway will be ignored \
                           and not used as expected";
            return reply::failure(StatusCode::BAD_REQUEST, message).map(AnswerBody::from);
        }
        let question = Question { body, account, held: Some(held) };
        let answer = async {
            if !self.access.lets_call(&head) {
                return gateway::foreign();
            }
            let has_started = self.gate.opens_within(limits::START).await;
            let services = self.front.services().filter(|_| has_started);
            match upgrade {
                Some(upgrade) if gateway::is_websocket(&head) => {
                    gateway.converse(services, &head, question.account, upgrade)
                }
                _ => gateway.answer(services, &head, question).await,
            }
        };
        self.access.answer(&head, answer).await
    }

    /// Answers a request whose body does not matter.
    async fn endpoint(&self, request: &Parts) -> Reply {
        if self.offer == Offer::Grpc {
            let message =
                "this port serves gRPC alone; HTTP is served at --listen-client-http-urls";
            return reply::failure(StatusCode::NOT_FOUND, message);
        }
        let (method, path, query) = (&request.method, request.uri.path(), request.uri.query());
        if self.offer == Offer::Monitoring {
            return match self.front.hosted() {
                Some(member) => endpoints::monitoring(member, method, path, query).await,
                None => endpoints::monitoring(self.front.start(), method, path, query).await,
            };
        }
        match self.front.hosted() {
            Some(member) => {
                let answer = endpoints::answer(member, method, path, query);
                self.access.answer(request, answer).await
            }
            None => {
                let answer = endpoints::answer(self.front.start(), method, path, query);
                self.access.answer(request, answer).await
            }
        }
    }
}

/// Whether a stop waits for the page at a path. A profile takes as long as its client likes.
fn is_short(path: &str) -> bool {
    !path.ends_with("/profile")
}

/// Whether a request may wait indefinitely, so that it must be cancelled when its client leaves.
pub(super) fn is_open_ended(uri: &Uri) -> bool {
    gateway::is_open_ended(uri.path())
        || !is_short(uri.path())
        || (v2::has(uri.path()) && uri.query().is_some_and(v2::has_wait))
}

/// Refuses a request that is no gRPC call, as grpc-go does.
fn refusal(method: &Method, headers: &HeaderMap) -> Option<Failure> {
    let refused = |http, code, text| Some(Failure { http, status: Status::new(code, text) });
    if method != Method::POST {
        return refused(405, Code::Internal, "http2: only the method POST is a gRPC call");
    }
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    match content_type.and_then(|value| value.strip_prefix(b"application/grpc")) {
        Some(rest) if matches!(rest.first(), None | Some(b'+' | b';')) => None,
        _ => refused(415, Code::InvalidArgument, "invalid gRPC request content-type"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(method: Method, content_type: &'static str) -> Option<u16> {
        let field = (CONTENT_TYPE, HeaderValue::from_static(content_type));
        refusal(&method, &HeaderMap::from_iter([field])).map(|failure| failure.http)
    }

    #[test]
    fn what_is_no_grpc_call_is_refused() {
        assert_eq!(refused(Method::POST, "application/grpc"), None);
        assert_eq!(refused(Method::POST, "application/grpc+proto"), None);
        assert_eq!(refused(Method::POST, "application/grpc;x=y"), None);
        assert_eq!(refused(Method::POST, "application/grpcx"), Some(415));
        assert_eq!(refused(Method::POST, "application/json"), Some(415));
        assert_eq!(refused(Method::GET, "application/grpc"), Some(405));
        assert_eq!(refusal(&Method::POST, &HeaderMap::new()).unwrap().http, 415);
    }
}
