//! Builds HTTP responses with the same headers and error texts as Go's `net/http`, because scripts
//! compare them with etcd's.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::Full;

/// An HTTP response with a fully buffered body.
pub type Reply = Response<Full<Bytes>>;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// Returns a 200 response with the given content type.
#[must_use]
pub fn with_type(content_type: HeaderValue, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Full::new(body.into()));
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

/// Returns a 200 response with a plain-text body.
#[must_use]
pub fn text(body: impl Into<Bytes>) -> Reply {
    with_type(TEXT, body)
}

/// Returns a 200 response with a JSON body.
#[must_use]
pub fn json(body: impl Into<Bytes>) -> Reply {
    with_type(HeaderValue::from_static("application/json"), body)
}

/// Returns a 200 response with a plain-text body and `X-Content-Type-Options: nosniff`.
#[must_use]
pub fn unguessed(body: impl Into<Bytes>) -> Reply {
    let mut reply = text(body);
    reply.headers_mut().insert(HeaderName::from_static("x-content-type-options"), NO_SNIFF);
    reply
}

/// Returns an error response like Go's `http.Error`: `message` and a newline, with `nosniff`.
#[must_use]
pub fn failure(status: StatusCode, message: &str) -> Reply {
    let mut reply = unguessed(format!("{message}\n"));
    *reply.status_mut() = status;
    reply
}

/// Returns a 404 response.
#[must_use]
pub fn not_found() -> Reply {
    failure(StatusCode::NOT_FOUND, "404 page not found")
}

/// Returns a 405 response for an endpoint that supports only GET.
#[must_use]
pub fn only_get() -> Reply {
    let mut reply = failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    reply.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    reply
}
