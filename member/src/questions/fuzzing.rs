//! Entry points for the fuzz target of peer RPCs. They only parse: a member that served the
//! requests would dial the URLs in them. They panic if a property is violated.

use bytes::Bytes;
use http::{HeaderMap, Response};

use super::{change, hashes, members};

/// Parses a request for a membership change. Returns whether it is valid.
#[must_use]
pub fn request(path: &str, headers: &HeaderMap, body: &[u8]) -> bool {
    drop(change::read_caller(headers));
    let Some(parsed) = change::read(path, body) else { return false };
    let (path, body) = change::write(&parsed).expect("a peer may request this change");
    assert_eq!(change::read(&path, &body), Some(parsed));
    true
}

/// Parses a response as that of each RPC. Returns whether it has members or state hashes.
#[must_use]
pub fn response(response: &Response<Bytes>) -> bool {
    let _ = change::read_refusal(response);
    let hashes = hashes::read(&serde_json::from_slice(response.body()).unwrap_or_default());
    let Some(list) = members::read_roll(response) else { return !hashes.is_empty() };
    let written = members::write_list(&list.members);
    assert_eq!(members::read_list(written.as_bytes()), Some(list.members));
    true
}
