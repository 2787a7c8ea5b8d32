//! Entry points for the fuzz target of peer RPCs. They parse requests but do not execute them,
//! because a member would then dial the random URLs in the requests. The entry points panic if a
//! property is violated.

use bytes::Bytes;
use http::{HeaderMap, Response};

use super::{change, hashes, members};
use crate::peer::client::{change::read_error, member_json::write_list};

/// Parses a request for a membership change. Returns whether it is valid.
#[must_use]
pub fn request(path: &str, headers: &HeaderMap, body: &[u8]) -> bool {
    drop(change::read_caller(headers));
    let Some(parsed) = change::read(path, body) else { return false };
    let (path, body) =
        crate::peer::client::change::write(&parsed).expect("a parsed change can be encoded again");
    assert_eq!(change::read(&path, &body), Some(parsed));
    true
}

/// Parses a response with the decoder of every RPC. Returns whether it has a member list or state
/// hashes.
#[must_use]
pub fn response(response: &Response<Bytes>) -> bool {
    let _ = read_error(response);
    let hashes = hashes::read(&serde_json::from_slice(response.body()).unwrap_or_default());
    let Some(list) = members::read_member_list(response) else { return !hashes.is_empty() };
    let written = write_list(&list.members);
    assert_eq!(crate::peer::client::member_json::read_list(written.as_bytes()), Some(list.members));
    true
}
