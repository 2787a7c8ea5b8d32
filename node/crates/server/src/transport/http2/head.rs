//! Parses HTTP/2 request headers, and reuses an earlier request's parsed headers if only
//! `grpc-timeout` differs.

use std::sync::Arc;

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use revd_http2::Fields;

use crate::grpc::{GRPC_TIMEOUT, RequestHead};

/// The overhead of one field in a `HeaderMap` that may be half empty.
const FIELD_BYTES: usize = 192;

/// Larger headers are not retained for comparison with the next request.
const COMPARED_BYTES_MAX: usize = 8 << 10;

/// Parsed request headers. Clients repeat them, so they are parsed once and shared.
#[derive(Clone, Debug)]
pub(super) struct Head {
    request_head: RequestHead,
    shared: Arc<SharedFields>,
}

/// The part that is the same in consecutive requests.
#[derive(Debug)]
struct SharedFields {
    method: Method,
    /// All names and values except `grpc-timeout`, each NUL-terminated, for comparison with the
    /// next request. Empty if they exceed [`COMPARED_BYTES_MAX`].
    text: Vec<u8>,
    /// The memory that the parsed fields use.
    bytes: usize,
}

impl Head {
    pub(super) fn method(&self) -> &Method {
        &self.shared.method
    }

    pub(super) const fn request_head(&self) -> &RequestHead {
        &self.request_head
    }

    /// The memory that the parsed fields use.
    pub(super) fn bytes(&self) -> usize {
        self.shared.bytes
    }
}

/// All fields except `grpc-timeout`.
fn shared(fields: &Fields) -> impl Iterator<Item = (&[u8], &[u8])> {
    fields.iter().filter(|(name, _)| *name != GRPC_TIMEOUT.as_bytes())
}

/// Whether `fields` match `text`, which has the format of [`SharedFields::text`].
fn are_same(fields: &Fields, mut text: &[u8]) -> bool {
    let mut parts = shared(fields).flat_map(|(name, value)| [name, value]);
    let is_next = |part: &[u8]| match text.strip_prefix(part).and_then(|rest| rest.split_first()) {
        Some((0, rest)) => {
            text = rest;
            true
        }
        _ => false,
    };
    parts.all(is_next) && text.is_empty()
}

impl revd_http2::Head for Head {
    fn read(fields: &Fields) -> Self {
        let (mut method, mut path) = (Method::GET, "");
        let (mut headers, mut text) = (HeaderMap::new(), Vec::new());
        let bytes =
            shared(fields).map(|(name, value)| name.len() + value.len() + FIELD_BYTES).sum();
        for (name, value) in shared(fields) {
            if bytes <= COMPARED_BYTES_MAX {
                text.extend([name, b"\0", value, b"\0"].into_iter().flatten());
            }
            match name {
                // `revd_http2` ensures that both are present, so the defaults apply only to invalid
                // bytes.
                b":method" => method = Method::from_bytes(value).unwrap_or_default(),
                b":path" => path = std::str::from_utf8(value).unwrap_or_default(),
                b":authority" => add(&mut headers, HOST, value),
                _ => {
                    if let Ok(name) = HeaderName::from_bytes(name) {
                        add(&mut headers, name, value);
                    }
                }
            }
        }
        let request_head = RequestHead::new(path, headers).with_timeout(fields.get(GRPC_TIMEOUT));
        Self { request_head, shared: Arc::new(SharedFields { method, text, bytes }) }
    }

    fn read_after(fields: &Fields, last: &Self) -> Self {
        if !are_same(fields, &last.shared.text) {
            return Self::read(fields);
        }
        let request_head = last.request_head.with_timeout(fields.get(GRPC_TIMEOUT));
        Self { request_head, shared: Arc::clone(&last.shared) }
    }
}

/// Adds a field, unless its value is invalid or the map is full.
fn add(headers: &mut HeaderMap, name: HeaderName, value: &[u8]) {
    if let Ok(value) = HeaderValue::from_bytes(value) {
        let _ = headers.try_append(name, value);
    }
}
