//! The lease RPCs, with which a follower forwards renewals and TTL queries to the leader.
//!
//! | request | response |
//! |---|---|
//! | `POST /revd/lease/renew?id=7` | `{"ttl":10}`: the new TTL in seconds |
//! | `POST /revd/lease/remaining?id=7` | `{"ttl":4,"granted":10}` |
//!
//! 404 means that the lease does not exist. 409 means that the member is not the leader, or cannot
//! confirm its leadership, and that nothing has changed.

use http::{Method, Request, StatusCode};
use serde_json::json;

use super::reply::{self, Reply};
use crate::error::CallError;
use crate::handle::Handle;
use crate::peer::client::lease::{REMAINING, RENEW};

/// Handles a lease RPC. Returns `None` if the request is for a different RPC.
pub async fn answer<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    let path = request.uri().path();
    if ![RENEW, REMAINING].contains(&path) || request.method() != Method::POST {
        return None;
    }
    let id = request.uri().query().and_then(|query| query.strip_prefix("id=")?.parse().ok());
    let Some(id) = id else {
        return Some(reply::failure(
            StatusCode::BAD_REQUEST,
            "missing or invalid lease ID: expected ?id=<number>",
        ));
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
