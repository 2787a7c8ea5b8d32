//! etcd's v2 API over HTTP, behind `--enable-v2`: keys, members and statistics, and the registry in
//! which the members of a new cluster find each other.
//!
//! | path | what | file |
//! | --- | --- | --- |
//! | `/v2/keys/…` | files and directories, and what happens to them | `keys` |
//! | `/v2/members`, `/v2/machines` | the members of the cluster | `members` |
//! | `/v2/stats/…` | numbers of this member | `stats` |
//! | `/v2/auth/enable` | whether callers are judged | `callers` |
//! | `/new` | a new directory for `--discovery` | `registry` |
//!
//! The store itself is replicated: see `revd_replica::v2`. Parameters are read by `form`, and
//! answers written by `json`.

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

use http::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};
use parking_lot::Mutex;
use revd_member::memory::MemoryGuard;
use revd_member::questions::reply;

pub(crate) use self::form::has_wait;
use crate::grpc::COPIES;
use crate::http::body::{AnswerBody, RequestBody};
use crate::http::door::PageRequest;
use crate::limits::{ERROR_TEXT_BYTES_MAX, Reservation, truncate};
use crate::rpc::All;

pub(super) type Answer = Response<AnswerBody>;

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

/// The longest body of a request that is read, in bytes. Go's servers read as much of a form.
const BODY_BYTES_MAX: usize = 10 << 20;

/// Whether a path belongs to this API.
pub(crate) fn has(path: &str) -> bool {
    path.starts_with("/v2/") || path == registry::PATH
}

/// Answers a request for such a path.
///
/// The parameters stay charged to the client until the response is ready and the member has
/// released the change that they ask for.
pub(crate) async fn answer(all: &All, mut request: PageRequest) -> Answer {
    let mut reservation = Reservation::new(&request.account);
    let target = request.head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if let Err(exhausted) = reservation.resize(COPIES * target) {
        return message(StatusCode::TOO_MANY_REQUESTS, &exhausted.to_string());
    }
    let reservation = Arc::new(Mutex::new(reservation));
    request.body = RequestBody::Reserving(Box::new(request.body), Arc::clone(&reservation));
    MemoryGuard::new(reservation).scope(route(all, request)).await
}

async fn route(all: &All, request: PageRequest) -> Answer {
    let door = &all.door;
    let Ok(path) = form::unescape(request.head.uri.path().as_bytes(), false) else {
        return reply::failure(StatusCode::BAD_REQUEST, "400 Bad Request").map(AnswerBody::from);
    };
    let path = path.into_owned();
    if let Some(clean) = cleaned(&path) {
        return moved(&request, &clean);
    }
    let mut answer = match &path[..] {
        b"/new" => registry::answer(door, request).await,
        b"/v2/machines" => members::machines(door, &request).await,
        path => match split(path) {
            (b"keys", key) => keys::answer(door, request, key).await,
            (b"members", id) => members::answer(all, request, id).await,
            (b"stats", name) => stats::answer(door, &request, name).await,
            (b"auth", name) => callers::answer(door, &request, name),
            _ => not_found(),
        },
    };
    let is_named = matches!(split(&path).0, b"keys" | b"members" | b"auth");
    if is_named && !answer.headers().contains_key(ALLOW) {
        let id = format!("{:x}", door.member.status().cluster_id);
        answer.headers_mut().insert(CLUSTER_ID, HeaderValue::from_str(&id).expect("digits"));
    }
    answer
}

/// The name behind `/v2/`, and what follows it, with its slash.
fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let rest = path.strip_prefix(b"/v2/").unwrap_or_default();
    rest.split_at(rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len()))
}

/// The path without empty names and dots; `None` if it has none. A slash at the end may stay.
fn cleaned(path: &[u8]) -> Option<Vec<u8>> {
    let mut clean = revd_replica::v2::Path::read(path).shown().to_vec();
    if path.ends_with(b"/") && clean != b"/" {
        clean.push(b'/');
    }
    (clean != path).then_some(clean)
}

/// Sends a client to the clean path.
fn moved(request: &PageRequest, clean: &[u8]) -> Answer {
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
    let mut answer = reply::with_type(html, if is_page { text } else { String::new() });
    if !is_page {
        answer.headers_mut().remove(CONTENT_TYPE);
    }
    *answer.status_mut() = StatusCode::MOVED_PERMANENTLY;
    // What was read as a URI has no character that a header could not have.
    let location = HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static("/"));
    answer.headers_mut().insert(LOCATION, location);
    answer.map(AnswerBody::from)
}

fn not_found() -> Answer {
    reply::not_found().map(AnswerBody::from)
}

/// Refuses a method. `allowed` are those that the path has.
fn not_allowed(allowed: &'static str) -> Answer {
    let mut answer = reply::failure(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    answer.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    answer.map(AnswerBody::from)
}

/// Says why something outside of the keys cannot be done.
fn message(status: StatusCode, text: &str) -> Answer {
    let mut body = b"{\"message\":".to_vec();
    json::text(&mut body, truncate(text, ERROR_TEXT_BYTES_MAX).as_bytes());
    body.push(b'}');
    let mut answer = reply::json(body);
    *answer.status_mut() = status;
    answer.map(AnswerBody::from)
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
        assert!(has("/v2/keys") && has("/new") && !has("/v2") && !has("/new/") && !has("/v3/x"));
    }
}
