//! etcd's v2 HTTP API, enabled with `--enable-v2`: keys, members, statistics and the discovery
//! registry.
//!
//! | path | purpose | module |
//! | --- | --- | --- |
//! | `/v2/keys/…` | reads, writes and watches of keys and directories | `keys` |
//! | `/v2/members`, `/v2/machines` | cluster membership | `members` |
//! | `/v2/stats/…` | this member's statistics | `stats` |
//! | `/v2/auth/enable` | whether authentication is enabled | `callers` |
//! | `/new` | creates a discovery URL for `--discovery` | `registry` |
//!
//! The store itself is replicated: see `revd_replica::v2`. `form` parses request parameters, and
//! `json` writes responses.

mod callers;
mod form;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod json;
mod keys;
mod members;
mod registry;
mod stats;

use std::sync::Arc;

use crate::transport::reply;
use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use revd_member::memory::MemoryGuard;

pub(crate) use self::form::has_wait;
use crate::grpc::COPIES;
use crate::limits::{ERROR_TEXT_BYTES_MAX, Reservation, truncate};
use crate::services::ServiceSet;
use crate::transport::body::{RequestBody, ResponseBody};
use crate::transport::request::HttpRequest;

pub(super) type HttpResponse = Response<ResponseBody>;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

/// The maximum size of a request body. Go's HTTP server has the same limit for forms.
const BODY_BYTES_MAX: usize = 10 << 20;

/// Whether a path belongs to this API.
pub(crate) fn matches_path(path: &str) -> bool {
    path.starts_with("/v2/") || path == registry::PATH
}

/// Handles a request for a path of this API.
///
/// The parameters stay charged to the client until the response is ready and the member has
/// released the proposed change.
pub(crate) async fn handle(services: &ServiceSet, mut request: HttpRequest) -> HttpResponse {
    let mut reservation = Reservation::new(&request.account);
    let target = request.head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if let Err(exhausted) = reservation.resize(COPIES * target) {
        return message(StatusCode::TOO_MANY_REQUESTS, &exhausted.to_string());
    }
    let reservation = Arc::new(Mutex::new(reservation));
    request.body = RequestBody::Reserving(Box::new(request.body), Arc::clone(&reservation));
    MemoryGuard::new(reservation).scope(route(services, request)).await
}

async fn route(services: &ServiceSet, request: HttpRequest) -> HttpResponse {
    let context = &services.context;
    let Ok(path) = form::unescape(request.head.uri.path().as_bytes(), false) else {
        return reply::failure(StatusCode::BAD_REQUEST, "400 Bad Request").map(ResponseBody::from);
    };
    let path = path.into_owned();
    if let Some(clean) = cleaned(&path) {
        return redirect(&request, &clean);
    }
    let mut response = match &path[..] {
        b"/new" => registry::handle(context, request).await,
        b"/v2/machines" => members::machines(context, &request).await,
        path => match split(path) {
            (b"keys", key) => keys::handle(context, request, key).await,
            (b"members", id) => members::handle(services, request, id).await,
            (b"stats", name) => stats::handle(context, &request, name).await,
            (b"auth", name) => callers::handle(context, &request, name),
            _ => not_found(),
        },
    };
    let has_cluster_id = matches!(split(&path).0, b"keys" | b"members" | b"auth");
    if has_cluster_id && !response.headers().contains_key(ALLOW) {
        let id = format!("{:x}", context.member.status().cluster_id);
        response.headers_mut().insert(
            CLUSTER_ID,
            HeaderValue::from_str(&id).expect("hex digits are a valid header value"),
        );
    }
    response
}

/// Splits a path into the segment after `/v2/` and the rest, which keeps its leading slash.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let rest = path.strip_prefix(b"/v2/").unwrap_or_default();
    rest.split_at(rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len()))
}

/// Removes empty, `.` and `..` segments, but keeps a trailing slash. Returns `None` if the path is
/// already clean.
fn cleaned(path: &[u8]) -> Option<Vec<u8>> {
    let mut clean = revd_replica::v2::Path::read(path).shown().to_vec();
    if path.ends_with(b"/") && clean != b"/" {
        clean.push(b'/');
    }
    (clean != path).then_some(clean)
}

/// Redirects the client to the cleaned path.
fn redirect(request: &HttpRequest, clean: &[u8]) -> HttpResponse {
    let mut location = String::new();
    for byte in clean {
        match byte {
            b'/' | b'-' | b'_' | b'.' | b'~' | b'$' | b'&' | b'+' | b',' | b':' | b';' | b'='
            | b'@' => location.push(char::from(*byte)),
            byte if byte.is_ascii_alphanumeric() => location.push(char::from(*byte)),
            byte => location += &format!("%{byte:02X}"),
        }
    }
    if let Some(query) = request.head.uri.query() {
        location = format!("{location}?{query}");
    }
    let is_page = matches!(request.head.method, Method::GET | Method::HEAD);
    let text = format!("<a href=\"{}\">Moved Permanently</a>.\n\n", location.replace('&', "&amp;"));
    let html = HeaderValue::from_static("text/html; charset=utf-8");
    let mut response = reply::with_type(html, if is_page { text } else { String::new() });
    if !is_page {
        response.headers_mut().remove(CONTENT_TYPE);
    }
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    // The fallback is never used: every character of a URI is valid in a header.
    let location = HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static("/"));
    response.headers_mut().insert(LOCATION, location);
    response.map(ResponseBody::from)
}

fn not_found() -> HttpResponse {
    reply::not_found().map(ResponseBody::from)
}

/// A 405 response. `allowed` lists the methods that the path supports.
fn not_allowed(allowed: &'static str) -> HttpResponse {
    let mut response = reply::failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response.map(ResponseBody::from)
}

/// A `{"message":…}` error response, the format of routes other than `/v2/keys`.
fn message(status: StatusCode, text: &str) -> HttpResponse {
    let mut body = b"{\"message\":".to_vec();
    json::text(&mut body, truncate(text, ERROR_TEXT_BYTES_MAX).as_bytes());
    body.push(b'}');
    let mut response = reply::json(body);
    *response.status_mut() = status;
    response.map(ResponseBody::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clean_paths_are_served() {
        for path in ["/v2/keys", "/v2/keys/", "/v2/keys/a/b", "/v2/keys/a/"] {
            assert_eq!(cleaned(path.as_bytes()), None, "{path}");
        }
        for (path, clean) in [("/v2/keys//a", "/v2/keys/a"), ("/v2/keys/./a/../b/", "/v2/keys/b/")]
        {
            assert_eq!(cleaned(path.as_bytes()).as_deref(), Some(clean.as_bytes()), "{path}");
        }
        assert_eq!(split(b"/v2/keys/a/b"), (&b"keys"[..], &b"/a/b"[..]));
        assert_eq!(split(b"/v2/keys"), (&b"keys"[..], &b""[..]));
        assert!(
            matches_path("/v2/keys")
                && matches_path("/new")
                && !matches_path("/v2")
                && !matches_path("/new/")
                && !matches_path("/v3/x")
        );
    }
}
