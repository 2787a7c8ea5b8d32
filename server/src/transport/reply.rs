//! Constructors for plain HTTP responses. Texts and headers match Go's `net/http`, because scripts
//! compare them.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::Full;

/// A response whose body is complete in memory.
pub type Reply = Response<Full<Bytes>>;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// A 200 response with the given content type.
#[must_use]
pub fn with_type(content_type: HeaderValue, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Full::new(body.into()));
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

/// A 200 response with plain text.
#[must_use]
pub fn text(body: impl Into<Bytes>) -> Reply {
    with_type(TEXT, body)
}

/// A 200 response with JSON.
#[must_use]
pub fn json(body: impl Into<Bytes>) -> Reply {
    with_type(HeaderValue::from_static("application/json"), body)
}

/// A 200 response with plain text and `x-content-type-options: nosniff`.
#[must_use]
pub fn unguessed(body: impl Into<Bytes>) -> Reply {
    let mut reply = text(body);
    reply.headers_mut().insert(HeaderName::from_static("x-content-type-options"), NO_SNIFF);
    reply
}

/// An error response, like Go's `http.Error`: the message, a newline, and `nosniff`.
#[must_use]
pub fn failure(status: StatusCode, message: &str) -> Reply {
    let mut reply = unguessed(format!("{message}\n"));
    *reply.status_mut() = status;
    reply
}

/// A 404 response.
#[must_use]
pub fn not_found() -> Reply {
    failure(StatusCode::NOT_FOUND, "404 page not found")
}

/// A 405 response, for an endpoint that only supports GET.
#[must_use]
pub fn only_get() -> Reply {
    let mut reply = failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    reply.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    reply
}
