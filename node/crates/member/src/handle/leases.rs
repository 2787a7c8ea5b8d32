//! Lease renewal and TTL queries. Only the leader tracks lease expiry, so other members forward
//! these calls to it.

use std::time::Instant;

use super::timeout::timeout;
use super::{Handle, Leader, Request, Responder, Search};
use crate::error::CallError;
use crate::peer::client::PeerRpcError;

impl Handle {
    /// Renews a lease on the leader. Returns its TTL in seconds, or `None` if the lease does not
    /// exist. If the lease has just expired, this waits until it is revoked.
    ///
    /// # Errors
    /// [`CallError`] if no leader could be reached in time.
    pub async fn keep_alive(&self, id: i64) -> Result<Option<i64>, CallError> {
        let mut search = self.search();
        loop {
            let response = match search.next(self).await? {
                Leader::Here => self.renew_here(id).await,
                Leader::At(urls) => {
                    let request = || self.shared.rpc_client.renew(&urls, id);
                    self.await_leader(&urls, &search, request).await
                }
            };
            if !matches!(response, Err(CallError::NotPrimary)) {
                return response;
            }
        }
    }

    /// Returns the remaining and the granted TTL of a lease in whole seconds, according to the
    /// leader, or `None` if the lease does not exist.
    ///
    /// # Errors
    /// [`CallError`] if no leader could be reached in time.
    pub async fn time_to_live(&self, id: i64) -> Result<Option<(i64, i64)>, CallError> {
        let mut search = self.search();
        loop {
            let response = match search.next(self).await? {
                Leader::Here => self.remaining_here(id).await,
                Leader::At(urls) => {
                    let request = || self.shared.rpc_client.remaining(&urls, id);
                    self.await_leader(&urls, &search, request).await
                }
            };
            if !matches!(response, Err(CallError::NotPrimary)) {
                return response;
            }
        }
    }

    /// The fast path of [`Handle::keep_alive`]: renews a lease without waking the core thread.
    ///
    /// Returns `None` if the caller must fall back to [`Handle::keep_alive`], for example because
    /// this member is not the leader, has not confirmed its leadership recently, or does not have
    /// the lease.
    pub fn keep_alive_at_once(&self, id: i64) -> Option<i64> {
        let ttl = self.shared.fast_paths.renew_at_once(id, self.shared.clock.now())?;
        self.shared.meters.leases_renewed.add(1);
        Some(ttl)
    }

    /// Like [`Handle::keep_alive`], but never forwards the call.
    ///
    /// # Errors
    /// [`CallError`] if this member is not the leader, or cannot confirm its leadership.
    pub async fn renew_here(&self, id: i64) -> Result<Option<i64>, CallError> {
        if let Some(ttl) = self.keep_alive_at_once(id) {
            return Ok(Some(ttl));
        }
        let arrival = self.shared.clock.now();
        self.query_lease(|responder| Request::KeepAlive { id, arrival, responder }).await
    }

    /// Like [`Handle::time_to_live`], but never forwards the call.
    ///
    /// # Errors
    /// [`CallError`] if this member is not the leader.
    pub async fn remaining_here(&self, id: i64) -> Result<Option<(i64, i64)>, CallError> {
        self.query_lease(|responder| Request::TimeToLive { id, responder }).await
    }

    /// Returns the IDs of all leases: in order of expiry on the leader, and sorted by ID on other
    /// members.
    ///
    /// # Errors
    /// [`CallError`] if the member is overloaded or stopping.
    pub async fn lease_ids(&self) -> Result<Vec<i64>, CallError> {
        self.call(Request::LeaseIds).await
    }

    /// Sorts leases as [`Handle::lease_ids`] does, on the caller's thread instead of the core
    /// thread. It may block.
    pub fn sort_leases(&self, ids: &mut [i64]) {
        self.shared.fast_paths.sort_by_deadline(ids);
    }

    /// Sends a lease request to the core thread. If the lease is not found, it retries after a read
    /// index: this member may have been deposed without noticing, or may not have applied the grant
    /// yet.
    async fn query_lease<T>(
        &self,
        request: impl Fn(Responder<Option<T>>) -> Request,
    ) -> Result<Option<T>, CallError> {
        if let Some(found) = self.call(&request).await? {
            return Ok(Some(found));
        }
        self.barrier().await.map_err(|_| CallError::NotPrimary)?;
        self.call(&request).await
    }

    /// Awaits a revocation, and then the time after which no deposed leader renews leases; see
    /// [`revd_replica::RevocationDelay`].
    pub(super) async fn delay_revocation<T>(&self, revocation: impl Future<Output = T>) -> T {
        let result = revocation.await;
        let until = self.shared.clock.instant(self.shared.fast_paths.revocations_from());
        if until > Instant::now() {
            tokio::time::sleep_until(until.into()).await;
        }
        result
    }

    /// Awaits the response of the leader at `urls`, unless it is replaced first: a frozen leader
    /// keeps its connections open. A late request is repeated on new connections, in case its own
    /// is dead. It also continues, in case the network is only slow.
    async fn await_leader<T, F: Future<Output = Result<T, PeerRpcError>>>(
        &self,
        urls: &[String],
        search: &Search,
        request: impl Fn() -> F,
    ) -> Result<T, CallError> {
        let retries = async {
            // A third of the shortest TTL, so that a lease outlasts a dead connection.
            let mut limit = self.shared.health.election_timeout() / 2;
            timeout(limit, std::future::pending::<()>()).await;
            self.shared.rpc_client.close_idle(urls);
            loop {
                limit *= 2;
                if let Some(response) = timeout(limit, Box::pin(request())).await {
                    return response;
                }
            }
        };
        tokio::select! {
            biased;
            first = timeout(search.remaining(), request()) => {
                Ok(first.ok_or(CallError::NotPrimary)??)
            }
            retried = retries => Ok(retried?),
            () = self.leader_left(urls) => Err(CallError::NotPrimary),
        }
    }
}
