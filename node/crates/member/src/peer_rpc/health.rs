//! The health RPC, with which a member asks whether its peers make progress.
//!
//! `POST /revd/health` returns the member's ID and the fields of its
//! [`Report`](revd_replica::health::Report), as in `{"member":7,"priority":0,"delay":3,…}`. With
//! `?urgent`, the member also surveys its own peers for an election timeout.
//!
//! The request has no content, so it cannot mislead the member. Releases that lack this RPC respond
//! with 404, and count as healthy members with priority 0.

use http::{Method, Request};

use super::reply::{self, Reply};
use crate::handle::Handle;
use crate::peer::client::health::{PATH, URGENT, encode};

/// Handles the RPC. Returns `None` if the request is for a different one.
pub(super) fn respond<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    if request.uri().path() != PATH || request.method() != Method::POST {
        return None;
    }
    let report = handle.shared.health.with(|monitor, now| {
        if request.uri().query() == Some(URGENT) {
            monitor.surveyed(now);
        }
        monitor.report(now)
    });
    Some(reply::json(encode(handle.status().member_id, &report).to_string()))
}
