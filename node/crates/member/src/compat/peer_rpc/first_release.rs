//! Peer RPC functions that were public in revd's first release. They are kept for compatibility,
//! and the `revd` crate re-exports them under their original paths.

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use revd_net::tls::Dialler;

use crate::error::CallError;
use crate::handle::Handle;
use crate::peer::client::{self, PeerRpcError};
use crate::peer_rpc::members::{MemberList, PATH, read_member_list};

/// Sends `GET /members` to a peer URL without TLS.
///
/// # Errors
/// [`PeerRpcError`], unless the response has status 200.
#[deprecated(note = "use `revd_member::peer_rpc::members::ask`")]
pub async fn members(url: &str) -> Result<Response<Bytes>, PeerRpcError> {
    client::get(&Dialler::default(), url, PATH).await
}

/// Parses the response to `GET /members`; `None` if it does not come from a revd member.
#[deprecated(note = "use `revd_member::peer_rpc::members::ask`")]
pub fn read_members(response: &Response<Bytes>) -> Option<MemberList> {
    read_member_list(response)
}

#[doc(hidden)]
impl Handle {
    /// Sends a membership change to the leader as an anonymous caller. Returns the status and the
    /// body of the response.
    ///
    /// # Errors
    /// [`CallError::NotPrimary`] if the member is unreachable or is not the leader; then nothing
    /// has changed. After any other error the change may have been made.
    #[deprecated(note = "use `PeerClient::change`")]
    pub async fn change_at(
        &self,
        urls: &[String],
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), CallError> {
        let headers = HeaderMap::new();
        let request = self.peer_client().post(urls, path, &headers, body);
        match tokio::time::timeout(self.request_timeout(), request).await {
            Ok(Ok(response)) if response.status() == StatusCode::CONFLICT => {
                Err(CallError::NotPrimary)
            }
            Ok(Ok(response)) => Ok((response.status(), response.into_body())),
            Ok(Err(PeerRpcError::Unanswered(_))) => Err(CallError::Unanswered),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(CallError::Timeout),
        }
    }
}
