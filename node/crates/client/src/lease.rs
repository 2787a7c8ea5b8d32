//! The Lease service. [`Session`](crate::Session) keeps a lease alive.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use tonic::{Request, Response, Status};

use crate::call::Mode;
use crate::channel::Channel;
use crate::error::Error;
use crate::kv::Client;

impl<C: Channel> Client<C> {
    /// Grants a lease with a TTL in seconds. If `id` is 0, the server chooses one.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease_grant(&self, ttl: i64, id: i64) -> Result<pb::LeaseGrantResponse, Error> {
        let attempt = "grant a lease".to_owned();
        let request = pb::LeaseGrantRequest { ttl, id };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Lease/LeaseGrant").await;
        let response: pb::LeaseGrantResponse = response.map_err(Error::of_call(attempt))?;
        self.header(response.header);
        Ok(response)
    }

    /// Revokes a lease, which deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease_revoke(&self, id: i64) -> Result<pb::LeaseRevokeResponse, Error> {
        let attempt = format!("revoke lease {id:x}");
        let request = pb::LeaseRevokeRequest { id };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Lease/LeaseRevoke").await;
        let response: pb::LeaseRevokeResponse = response.map_err(Error::of_call(attempt))?;
        self.header(response.header);
        Ok(response)
    }

    /// Renews a lease once. The TTL in the response is 0 if the lease does not exist.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease_keep_alive(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse, Error> {
        let renew = |channel, request: Request<_>| async move {
            let mut client = LeaseClient::new(channel);
            let responses = client.lease_keep_alive(request.map(tokio_stream::once)).await?;
            let ended = || Status::unavailable("the stream closed without a response");
            responses.into_inner().message().await?.map(Response::new).ok_or_else(ended)
        };
        let response = self.retry(Mode::Read, pb::LeaseKeepAliveRequest { id }, renew).await;
        response.map_err(Error::of_call(format!("renew lease {id:x}")))
    }

    /// The remaining and the granted TTL of a lease, and optionally its keys. The remaining TTL is
    /// -1 if the lease does not exist.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease_time_to_live(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let attempt = format!("read lease {id:x}");
        let request = pb::LeaseTimeToLiveRequest { id, keys };
        let response = self.call(Mode::Read, request, "/etcdserverpb.Lease/LeaseTimeToLive").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The ids of all leases.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease_list(&self) -> Result<pb::LeaseLeasesResponse, Error> {
        let attempt = "list the leases".to_owned();
        let request = pb::LeaseLeasesRequest {};
        let response = self.call(Mode::Read, request, "/etcdserverpb.Lease/LeaseLeases").await;
        response.map_err(Error::of_call(attempt))
    }
}
