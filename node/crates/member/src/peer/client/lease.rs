//! Client side of the lease RPCs. `peer_rpc::lease` documents and serves them.

use serde_json::Value;

use super::{PeerClient, PeerRpcError};

pub(crate) const RENEW: &str = "/revd/lease/renew";
pub(crate) const REMAINING: &str = "/revd/lease/remaining";

impl PeerClient {
    /// Renews a lease on the leader at `urls`. Returns its TTL in seconds, or `None` if the lease
    /// does not exist.
    ///
    /// # Errors
    /// [`PeerRpcError`] if the request fails. Retry with the current leader.
    pub async fn renew(&self, urls: &[String], id: i64) -> Result<Option<i64>, PeerRpcError> {
        let response = self.post_json(urls, &format!("{RENEW}?id={id}")).await?;
        Ok(response.and_then(|response| response.get("ttl")?.as_i64()))
    }

    /// Returns the remaining and the granted TTL of a lease in whole seconds, or `None` if the
    /// lease does not exist.
    ///
    /// # Errors
    /// [`PeerRpcError`] if the request fails. Retry with the current leader.
    pub async fn remaining(
        &self,
        urls: &[String],
        id: i64,
    ) -> Result<Option<(i64, i64)>, PeerRpcError> {
        let response = self.post_json(urls, &format!("{REMAINING}?id={id}")).await?;
        let number = |response: &Value, name: &str| response.get(name)?.as_i64();
        Ok(response.and_then(|a| Some((number(&a, "ttl")?, number(&a, "granted")?))))
    }
}
