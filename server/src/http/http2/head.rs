//! The header fields of a request over HTTP/2.

use std::sync::Arc;

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use revd_http2::Fields;

use crate::grpc::{GRPC_TIMEOUT, Opening};

/// What a field takes in a `HeaderMap` that may be half empty, beside its name and value.
const FIELD_BYTES: usize = 192;

/// Longer fields are not kept to be compared.
const COMPARED_BYTES_MAX: usize = 8 << 10;

/// What the fields say. Clients repeat them, so they are read once and shared.
#[derive(Clone, Debug)]
pub(super) struct Head {
    opening: Opening,
    usual: Arc<Usual>,
}

/// What is the same from call to call.
#[derive(Debug)]
struct Usual {
    method: Method,
    /// Names and values, each with a zero behind it, without the time limit. Empty if they are too
    /// long to be compared with those of the next call.
    text: Vec<u8>,
    /// The memory that the fields take.
    bytes: usize,
}

impl Head {
    pub(super) fn method(&self) -> &Method {
        &self.usual.method
    }

    pub(super) const fn opening(&self) -> &Opening {
        &self.opening
    }

    /// The memory that the fields take.
    pub(super) fn bytes(&self) -> usize {
        self.usual.bytes
    }
}

/// All fields but the time limit.
fn usual(fields: &Fields) -> impl Iterator<Item = (&[u8], &[u8])> {
    fields.iter().filter(|(name, _)| *name != GRPC_TIMEOUT.as_bytes())
}

/// Whether the fields are those of this text.
fn are_same(fields: &Fields, mut text: &[u8]) -> bool {
    let mut parts = usual(fields).flat_map(|(name, value)| [name, value]);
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
        let bytes = usual(fields).map(|(name, value)| name.len() + value.len() + FIELD_BYTES).sum();
        for (name, value) in usual(fields) {
            if bytes <= COMPARED_BYTES_MAX {
                text.extend([name, b"\0", value, b"\0"].into_iter().flatten());
            }
            match name {
                // The rules of HTTP/2 are kept, so what is missing here is no text.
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
        let opening = Opening::new(path, headers).with_timeout(fields.get(GRPC_TIMEOUT));
        Self { opening, usual: Arc::new(Usual { method, text, bytes }) }
    }

    fn read_after(fields: &Fields, last: &Self) -> Self {
        if !are_same(fields, &last.usual.text) {
            return Self::read(fields);
        }
        let opening = last.opening.with_timeout(fields.get(GRPC_TIMEOUT));
        Self { opening, usual: Arc::clone(&last.usual) }
    }
}

/// Adds a field. One with unusual bytes is left out, and so are those that are too many.
fn add(headers: &mut HeaderMap, name: HeaderName, value: &[u8]) {
    if let Ok(value) = HeaderValue::from_bytes(value) {
        let _ = headers.try_append(name, value);
    }
}
