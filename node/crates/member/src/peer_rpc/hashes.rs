//! The state hash RPC, which the consistency check uses to compare members.
//!
//! `POST /revd/hashes` returns `{"algorithm":1,"hashes":[[index,hash],…]}`. Every member serves it.

use http::{Method, Request, StatusCode};
use revd_replica::corruption_check::HashAt;
use revd_replica::state::hash::ALGORITHM;
use serde_json::{Value, json};

use super::reply::{self, Reply};
use super::{PeerClient, PeerRpcError};
use crate::handle::Handle;

const HASHES: &str = "/revd/hashes";

impl PeerClient {
    /// Fetches a peer's state hashes, sorted by index. The list is empty if the peer uses a
    /// different hash algorithm.
    ///
    /// # Errors
    /// [`PeerRpcError`] if the request fails.
    pub async fn hashes(&self, urls: &[String]) -> Result<Vec<HashAt>, PeerRpcError> {
        Ok(read(&self.post_json(urls, HASHES).await?.unwrap_or_default()))
    }
}

pub(super) fn read(response: &Value) -> Vec<HashAt> {
    if response.get("algorithm").and_then(Value::as_u64) != Some(u64::from(ALGORITHM)) {
        return Vec::new();
    }
    let number = |pair: &Value, at: usize| pair.get(at)?.as_u64();
    let hash = |pair: &Value| Some(HashAt { index: number(pair, 0)?, hash: number(pair, 1)? });
    let pairs = response.get("hashes").and_then(Value::as_array).into_iter().flatten();
    let mut hashes: Vec<HashAt> = pairs.filter_map(hash).collect();
    hashes.sort_unstable();
    hashes
}

fn write(hashes: &[HashAt]) -> Value {
    let hashes: Vec<Value> = hashes.iter().map(|at| json!([at.index, at.hash])).collect();
    json!({ "algorithm": ALGORITHM, "hashes": hashes })
}

/// Handles the RPC. Returns `None` if the request is for a different one.
pub async fn answer<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    if request.uri().path() != HASHES || request.method() != Method::POST {
        return None;
    }
    Some(match handle.hashes().await {
        Ok(hashes) => reply::json(write(&hashes).to_string()),
        Err(_) => reply::failure(StatusCode::SERVICE_UNAVAILABLE, "the member is busy or stopping"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_round_trip_and_other_algorithms_are_ignored() {
        let hashes = [HashAt { index: 3, hash: u64::MAX }, HashAt { index: 9, hash: 0 }];
        let mut response = write(&hashes);
        assert_eq!(read(&response), hashes);
        response["algorithm"] = json!(ALGORITHM + 1);
        assert_eq!(read(&response), []);
    }
}
