//! Keeps other sites from using the console through an operator's browser.

use std::net::IpAddr;

use http::header::{CONTENT_TYPE, HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::header;
use crate::error::{Kind, Result};

/// Trusted Types make the browser reject every attempt to parse a string as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", POLICY),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer`, a browser may send `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) fn add_headers(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

/// Prevents DNS rebinding. The port does not count, because a tunnel changes it.
pub(super) fn check_host(head: &Parts, is_protected: bool) -> Result<()> {
    let is_loopback = header(head, HOST).parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost")
            || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    });
    if is_protected || is_loopback {
        return Ok(());
    }
    Err(Kind::Denied.error(
        "without TLS and authentication, the console accepts only loopback names; open it as \
         localhost or 127.0.0.1",
    ))
}

/// Prevents CSRF. A browser sends JSON to another origin only after a CORS preflight, which the
/// console rejects, so the other two checks are a second defence.
pub(super) fn check_origin(head: &Parts) -> Result<()> {
    let is_json = header(head, CONTENT_TYPE).split(';').next() == Some("application/json");
    let site = header(head, HeaderName::from_static("sec-fetch-site"));
    let is_own = match header(head, ORIGIN) {
        "" => true,
        origin => origin.split_once("://").is_some_and(|(_, host)| host == header(head, HOST)),
    };
    if is_json && is_own && matches!(site, "" | "same-origin") {
        return Ok(());
    }
    Err(Kind::Denied.error(
        "the console accepts only JSON from its own pages; a proxy must not change the Host header",
    ))
}
