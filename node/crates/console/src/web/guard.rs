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
    let (origin, host) = (header(head, ORIGIN), header(head, HOST));
    let origin_host = origin.split_once("://").map(|(_, host)| host);
    // nginx's `$host` has no port. Another port is another origin, which the browser then reports.
    let lacks_port = origin_host.and_then(|it| it.rsplit_once(':')).is_some_and(|it| it.0 == host);
    let is_own = origin.is_empty() || origin_host == Some(host) || lacks_port && !site.is_empty();
    let why = match (is_json && matches!(site, "" | "same-origin"), is_own) {
        (true, true) => return Ok(()),
        (true, false) => format!(
            "the console accepts only its own pages, but this one is from {origin:.100} and the \
             Host header is {host:.100}; a proxy must pass that header on with its port, as nginx \
             does with `proxy_set_header Host $http_host`"
        ),
        (false, _) => "the console accepts only JSON from its own pages".to_owned(),
    };
    Err(Kind::Denied.error(why))
}
