//! The state hashes, by which members are compared.
//!
//! `POST /revd/hashes` is answered with `{"algorithm":1,"hashes":[[index,hash],…]}`, by any member.

use http::{Method, Request, StatusCode};
use revd_replica::comparison::HashAt;
use revd_replica::state_hash::ALGORITHM;
use serde_json::{Value, json};

use super::reply::{self, Reply};
use super::{AskError, Calls};
use crate::driver::Handle;

const HASHES: &str = "/revd/hashes";

impl Calls {
    /// The state hashes of a member, by rising index. Empty if the member computes them in another
    /// way.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn hashes(&self, urls: &[String]) -> Result<Vec<HashAt>, AskError> {
        Ok(read(&self.ask(urls, HASHES).await?.unwrap_or_default()))
    }
}

pub(super) fn read(answer: &Value) -> Vec<HashAt> {
    if answer.get("algorithm").and_then(Value::as_u64) != Some(u64::from(ALGORITHM)) {
        return Vec::new();
    }
    let number = |pair: &Value, at: usize| pair.get(at)?.as_u64();
    let hash = |pair: &Value| Some(HashAt { index: number(pair, 0)?, hash: number(pair, 1)? });
    let pairs = answer.get("hashes").and_then(Value::as_array).into_iter().flatten();
    let mut hashes: Vec<HashAt> = pairs.filter_map(hash).collect();
    hashes.sort_unstable();
    hashes
}

fn write(hashes: &[HashAt]) -> Value {
    let hashes: Vec<Value> = hashes.iter().map(|at| json!([at.index, at.hash])).collect();
    json!({ "algorithm": ALGORITHM, "hashes": hashes })
}

/// Answers the question for the state hashes; `None` if the request is a different one.
#[doc(hidden)] // Public for `revd::http`.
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
    fn hashes_are_read_as_written_and_ignored_if_of_another_algorithm() {
        let hashes = [HashAt { index: 3, hash: u64::MAX }, HashAt { index: 9, hash: 0 }];
        let mut answer = write(&hashes);
        assert_eq!(read(&answer), hashes);
        answer["algorithm"] = json!(ALGORITHM + 1);
        assert_eq!(read(&answer), []);
    }
}
