//! Entry points for the fuzz target of the v2 API.

use bytes::Bytes;
use http::{HeaderValue, Method};

use super::form::{self, Parameters};
use super::{callers, cleaned, json, split};

/// The parameters `value` and `prevValue`, if all parameters are valid.
#[must_use]
pub fn v2_form(method: &Method, query: &[u8], body: &[u8]) -> Option<[Bytes; 2]> {
    Parameters::read(method, query, body).ok().map(|form| [form.value, form.prev_value])
}

/// Parses a request path. Returns whether its escapes are valid.
///
/// # Panics
///
/// If the path redirects to one that redirects again.
#[must_use]
pub fn v2_path(path: &[u8]) -> bool {
    let Ok(path) = form::unescape(path, false) else { return false };
    let clean = cleaned(&path).unwrap_or_else(|| path.into_owned());
    assert_eq!(cleaned(&clean), None, "{}", clean.escape_ascii());
    let (name, rest) = split(&clean);
    assert!(!name.contains(&b'/') && clean.ends_with(rest));
    true
}

/// The user name and password of an `authorization` header.
#[must_use]
pub fn v2_credentials(header: &HeaderValue) -> Option<(String, String)> {
    callers::credentials(header)
}

/// Encodes client-supplied bytes as a JSON string, as in a response.
#[must_use]
pub fn v2_json_string(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    json::text(&mut out, bytes);
    out
}
