//! Keeps a page with one member, also behind a load balancer that does not.
//!
//! Sessions, tickets and charts exist only at one member, and its reads may be behind those of
//! another. So a request names the console that it is for. Any other rejects it, and the browser
//! retries until the load balancer selects the right one.

use http::header::LOCATION;
use http::request::Parts;
use http::{HeaderName, Response, StatusCode};
use tonic::body::Body;

use crate::error::{Kind, Result};

/// In a request, the console that it is for. In a response, the one that has sent it.
pub(super) const INSTANCE: HeaderName = HeaderName::from_static("revd-console");
/// Browsers follow 20.
const REDIRECTS_MAX: u32 = 18;

pub(super) fn check(head: &Parts, own: &str) -> Result<()> {
    match super::header(head, INSTANCE) {
        wanted if wanted.is_empty() || wanted == own => Ok(()),
        _ => Err(Kind::Misdirected.error("the request is for the console of another member")),
    }
}

/// Empty if the query lacks it.
pub(super) fn parameter<'a>(head: &'a Parts, name: &str) -> &'a str {
    let mut pairs = head.uri.query().unwrap_or_default().split('&');
    pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// Makes the browser retry a download that is for another console.
pub(super) fn redirect(head: &Parts, own: &str) -> Option<Response<Body>> {
    let (instance, ticket) = (parameter(head, "instance"), parameter(head, "ticket"));
    let attempt: u32 = parameter(head, "attempt").parse().unwrap_or(0);
    if instance.is_empty() || instance == own || attempt >= REDIRECTS_MAX {
        return None;
    }
    let location = format!("download?instance={instance}&attempt={}&ticket={ticket}", attempt + 1);
    let response = Response::builder().status(StatusCode::TEMPORARY_REDIRECT);
    response.header(LOCATION, location).body(Body::empty()).ok()
}
