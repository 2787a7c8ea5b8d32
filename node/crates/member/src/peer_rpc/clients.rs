//! The peer RPC with which a member lists or disconnects the clients of its peers.
//!
//! `POST /revd/clients/OPERATION` has the bodies of the server that registers it with [`serve`].
//! They name users and keys, so it needs the same [confirmation](super::change) as a membership
//! change, even without authentication. A release that lacks it responds with 404.

use bytes::Bytes;
use http::StatusCode;
use http::header::HeaderValue;
use revd_net::task::BoxFuture;
use revd_replica::Caller;

use super::reply::{self, Reply};
use crate::handle::Handle;
use crate::peer::client::change::ForwardedChange;

pub(super) const PATH: &str = "/revd/clients/";

/// The method name for the audit log.
pub(super) const METHOD: &str = "PeerClients";

/// Registers the function that performs an operation, or returns `None` for an invalid one. Only
/// the first call has an effect. The member owns the function, so it must not hold a [`Handle`].
pub fn serve(
    handle: &Handle,
    respond: impl Fn(&str, Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync + 'static,
) {
    handle.peer_client().clients.get_or_init(|| Box::new(respond));
}

/// Has a peer perform an operation that this member has authorized.
///
/// # Errors
/// What is wrong with the peer, as the end of a sentence that starts with its name.
pub async fn request(
    handle: &Handle,
    member: u64,
    operation: &str,
    body: Bytes,
) -> Result<Bytes, &'static str> {
    let request =
        ForwardedChange { path: format!("{PATH}{operation}"), body, caller: Caller::Anonymous };
    let urls = handle.routes().to(member);
    let response = handle.peer_client().forward(&urls, &request).await;
    let response = response.map_err(|_| "is unreachable")?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        StatusCode::NOT_FOUND => Err("runs an earlier release, or is starting"),
        _ => Err("cannot confirm the request with the other members"),
    }
}

/// Performs a confirmed request.
pub(super) async fn respond(handle: &Handle, operation: &str, body: Bytes) -> Reply {
    let Some(respond) = handle.peer_client().clients.get() else { return reply::not_found() };
    let content_type = HeaderValue::from_static("application/x-protobuf");
    respond(operation, body)
        .await
        .map_or_else(reply::not_found, |it| reply::with_type(content_type, it))
}
