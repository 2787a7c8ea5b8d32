//! The peer RPC with which self-managed processes exchange their reports.
//!
//! `revd-server` serves it and defines its bodies, because a process responds before it has a
//! member.

use bytes::Bytes;
use http::{Method, Response};
use revd_net::tls::Dialler;

use super::PeerRpcError;
use crate::peer::{Deployment, client};

/// The path of the RPC.
pub const PATH: &str = "/revd/self-managed";

/// Sends a request, with the claim that this process belongs to `deployment`. It takes a new
/// connection, so that it reaches the process that has the URL now.
///
/// # Errors
/// [`PeerRpcError`] if there is no response.
pub async fn request_in(
    deployment: &Deployment,
    dialler: &Dialler,
    url: &str,
    body: Bytes,
) -> Result<Response<Bytes>, PeerRpcError> {
    let mut request = client::request(Method::POST, url, PATH, body)?;
    deployment.write_request(request.headers_mut());
    client::send_once(dialler, url, request).await
}
