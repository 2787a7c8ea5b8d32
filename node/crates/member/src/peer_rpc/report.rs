//! The read-only peer RPC with which a member's web console fetches the metrics of its peers.
//!
//! `POST /revd/report` returns the JSON of the function that is registered with [`serve`]. The
//! response is 404 if there is none, or if the member's release predates this RPC.

use http::{Method, Request};
use serde_json::Value;

use super::PeerRpcError;
use super::reply::{self, Reply};
use crate::handle::Handle;

const PATH: &str = "/revd/report";

/// Registers the function that produces this member's report. Only the first call has an effect.
/// The member owns the function, so it must not hold a [`Handle`], which would form a reference
/// cycle.
pub fn serve(handle: &Handle, report: impl Fn() -> Option<Value> + Send + Sync + 'static) {
    handle.peer_client().report.get_or_init(|| Box::new(report));
}

/// Fetches a peer's report. Returns `None` if it has none.
///
/// # Errors
/// [`PeerRpcError`] if the request fails.
pub async fn request(handle: &Handle, member: u64) -> Result<Option<Value>, PeerRpcError> {
    handle.peer_client().post_json(&handle.routes().to(member), PATH).await
}

/// Handles the RPC. Returns `None` if the request is for a different one, or if there is no report.
pub(super) fn respond<B>(handle: &Handle, request: &Request<B>) -> Option<Reply> {
    if request.uri().path() != PATH || request.method() != Method::POST {
        return None;
    }
    Some(reply::json(handle.peer_client().report.get()?()?.to_string()))
}
