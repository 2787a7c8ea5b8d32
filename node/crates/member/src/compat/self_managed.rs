//! The released names in `peer_rpc::self_managed`.

use bytes::Bytes;
use http::{Method, Response};
use revd_net::tls::Dialler;

use crate::peer::client;
use crate::peer_rpc::PeerRpcError;
use crate::peer_rpc::self_managed::PATH;

/// Sends a request without a claim, on a new connection.
///
/// # Errors
/// [`PeerRpcError`] if there is no response.
#[deprecated(note = "use `request_in`, whose request says to which deployment it belongs")]
pub async fn request(
    dialler: &Dialler,
    url: &str,
    body: Bytes,
) -> Result<Response<Bytes>, PeerRpcError> {
    client::send_once(dialler, url, client::request(Method::POST, url, PATH, body)?).await
}
