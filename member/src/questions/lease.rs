//! How long a lease has left, which only the leader knows.
//!
//! | question | answer |
//! |---|---|
//! | `POST /revd/lease/renew?id=7` | `{"ttl":10}`: the seconds from which the lease counts down again |
//! | `POST /revd/lease/remaining?id=7` | `{"ttl":4,"granted":10}` |
//!
//! 404 means that there is no such lease. 409 means that the member does not lead, or cannot be
//! sure that it does; then nothing has happened.

use http::{Method, Request, StatusCode};
use serde_json::{Value, json};

use super::reply::{self, Reply};
use super::{AskError, Calls};
use crate::driver::{CallError, Handle};

const RENEW: &str = "/revd/lease/renew";
const REMAINING: &str = "/revd/lease/remaining";

impl Calls {
    /// Restarts the countdown of a lease, and returns its seconds; `None` if there is no such
    /// lease.
    ///
    /// # Errors
    /// [`AskError`]. Ask again when another leader is known.
    pub async fn renew(&self, urls: &[String], id: i64) -> Result<Option<i64>, AskError> {
        let answer = self.ask(urls, &format!("{RENEW}?id={id}")).await?;
        Ok(answer.and_then(|answer| answer.get("ttl")?.as_i64()))
    }

    /// The whole seconds that a lease has left, and those that were granted; `None` if there is no
    /// such lease.
    ///
    /// # Errors
    /// [`AskError`]. Ask again when another leader is known.
    pub async fn remaining(
        &self,
        urls: &[String],
        id: i64,
    ) -> Result<Option<(i64, i64)>, AskError> {
        let answer = self.ask(urls, &format!("{REMAINING}?id={id}")).await?;
        let number = |answer: &Value, name: &str| answer.get(name)?.as_i64();
        Ok(answer.and_then(|a| Some((number(&a, "ttl")?, number(&a, "granted")?))))
    }
}

/// Answers a question about a lease; `None` if the request is a different one.
#[doc(hidden)] // Public for `revd::http`.
pub async fn answer<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    let path = request.uri().path();
    if ![RENEW, REMAINING].contains(&path) || request.method() != Method::POST {
        return None;
    }
    let id = request.uri().query().and_then(|query| query.strip_prefix("id=")?.parse().ok());
    let Some(id) = id else {
        return Some(reply::failure(StatusCode::BAD_REQUEST, "the lease is missing: id=number"));
    };
    let status = handle.status();
    let found = if status.leader != status.member_id {
        Err(CallError::NotLeader)
    } else if path == RENEW {
        handle.renew_here(id).await.map(|ttl| ttl.map(|ttl| json!({ "ttl": ttl })))
    } else {
        let found = handle.remaining_here(id).await;
        found.map(|found| found.map(|(ttl, granted)| json!({ "ttl": ttl, "granted": granted })))
    };
    Some(match found {
        Ok(Some(found)) => reply::json(found.to_string()),
        Ok(None) => reply::failure(StatusCode::NOT_FOUND, "no such lease"),
        Err(_) => reply::failure(StatusCode::CONFLICT, "not the leader"),
    })
}
