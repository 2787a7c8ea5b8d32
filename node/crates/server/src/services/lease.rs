//! The `etcdserverpb.Lease` service: grants, renews, revokes and lists leases.
//!
//! Applying an entry must be deterministic, so everything that depends on a flag or a clock is
//! resolved here, before the proposal: server-generated lease IDs and the minimum TTL.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_mvcc::LeaseId;
use revd_net::task::{BoxFuture, boxed};
use revd_replica::auth::{Need, Needs};
use revd_replica::{Applied, Caller, Command, Response};
use tokio_stream::Stream;

use super::blocking::{self, Attempt};
use super::checks::{LeaderLoss, PendingCheck, ServiceContext};
use super::header;
use super::writes::Write;
use crate::auth::{CallerIdentity, random_bytes};
use crate::errors::{self, EtcdError};
use crate::grpc::call::{Call, Messages};
use crate::grpc::exchange::EncodedResponse;
use crate::grpc::work::UnaryResponse;
use crate::limits::clients::{Count, Resource};
use crate::limits::{Account, ReadClass, turn};
use crate::status::Status;

/// Method names for the audit log.
const TIME_TO_LIVE: &str = "LeaseTimeToLive";
const KEEP_ALIVE: &str = "LeaseKeepAlive";

/// The handlers of the Lease service.
pub(crate) struct LeaseService {
    context: ServiceContext,
    ttl_min: i64,
    ids: LeaseIds,
}

impl LeaseService {
    pub(super) fn new(context: ServiceContext) -> Self {
        let options = context.member.options();
        let ms = |time: Duration| time.as_millis() as u64;
        let ttl_min = ttl_min(ms(options.election_timeout), ms(options.heartbeat_interval));
        let ids = LeaseIds(AtomicU64::new(u64::from_le_bytes(random_bytes())));
        Self { context, ttl_min, ids }
    }
}

/// The minimum TTL: 1.5 election timeouts, counted in whole ticks and rounded up to seconds.
fn ttl_min(election_ms: u64, heartbeat_ms: u64) -> i64 {
    let heartbeat_ms = heartbeat_ms.max(1);
    let ticks = election_ms / heartbeat_ms;
    (3 * ticks / 2 * heartbeat_ms).div_ceil(1000) as i64
}

/// Generates lease IDs, counting up from a random number.
///
/// A client may still hold the ID of a lease that has ended, and lock keys are named after leases.
/// So no member may generate an ID again. etcd starts from 15 bits of the member ID and the clock,
/// which repeats IDs if two members share those bits, or if a clock is set back.
#[derive(Debug)]
struct LeaseIds(AtomicU64);

impl LeaseIds {
    /// Set in each ID. It is then never 0, which asks the server to generate one, and always has 16
    /// hexadecimal digits, so that the keys of one lock have one length, as at one etcd member.
    const HIGH_BIT: i64 = 1 << 62;

    fn next(&self) -> i64 {
        (self.0.fetch_add(1, Ordering::Relaxed) as i64 & i64::MAX) | Self::HIGH_BIT
    }
}

/// Requires read permission for each of these keys.
struct ReadKeys<'a>(&'a [Bytes]);

impl Needs for ReadKeys<'_> {
    fn each(&self, check: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        self.0.iter().all(|key| check(Need::Read { key, range_end: b"" }))
    }
}

/// Requires read permission for all keys of each of these leases.
struct ReadLeases<'a>(&'a [i64]);

impl Needs for ReadLeases<'_> {
    fn each(&self, check: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        self.0.iter().all(|id| check(Need::ReadLeased(*id)))
    }
}

/// Returns the keys attached to a lease, if the caller may read all of them.
fn read_keys(
    context: &ServiceContext,
    caller: &CallerIdentity,
    attempt: &Attempt,
    id: i64,
) -> Result<Option<Vec<Bytes>>, Status> {
    let view = attempt.view(context.member.view());
    let keys = context.try_read(attempt, caller, TIME_TO_LIVE, &Need::ReadLeased(id), || {
        let revision = view.revision().0;
        Ok((view.lease_keys(LeaseId(id))?, revision))
    })?;
    let Some(keys) = keys else { return Ok(None) };
    // A key may have been attached between the authorization and the read.
    context.authorize(caller, TIME_TO_LIVE, &ReadKeys(&keys))?;
    Ok(Some(keys))
}

/// Lists leases in the order of their expiry, if the caller may read all of their keys.
fn list_leases(
    context: &ServiceContext,
    caller: &CallerIdentity,
    attempt: &Attempt,
) -> Result<Option<pb::LeaseLeasesResponse>, Status> {
    let member = &context.member;
    let mut ids = Vec::from_iter(member.view().lease_ids().into_iter().map(|id| id.0));
    // The authorization and the response visit each lease again.
    if attempt.limit().check(ids.len()).is_err_and(|why| attempt.postpones(&why))
        || context.try_authorize(attempt, caller, "LeaseLeases", &ReadLeases(&ids))?.is_none()
    {
        return Ok(None);
    }
    member.sort_leases(&mut ids);
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    Ok(Some(pb::LeaseLeasesResponse { header: header::now(member), leases }))
}

impl LeaseService {
    async fn authorize(
        &self,
        account: &Account,
        caller: &CallerIdentity,
        method: &'static str,
        need: Need<'static>,
    ) -> Result<(), Status> {
        match self.context.authorize_leased(account, caller, method, &need)? {
            Some(check) => check.await,
            None => Ok(()),
        }
    }

    async fn write(
        &self,
        account: &Account,
        caller: &Caller,
        command: Command,
    ) -> Result<Applied, Status> {
        let write = Write { account, caller, command, bytes: 0 };
        Ok(self.context.writes.submit(write, None).await.map_err(errors::write_failed)?.0)
    }

    pub(crate) async fn lease_grant(
        &self,
        call: Call<pb::LeaseGrantRequest>,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::LeaseGrantRequest { id, ttl } = call.message;
        let id = if id == 0 { self.ids.next() } else { id };
        let command = Command::LeaseGrant { id, ttl: ttl.max(self.ttl_min) };
        self.context.check_quota(&command)?;
        let _pending = self.context.limits.hold(&call.account, Resource::Grant)?;
        let applied = self.write(&call.account, &caller, command).await?;
        call.account.meter().inspect(|meter| meter.add(Count::LeaseGrants, 1));
        let Response::Granted { id, ttl } = applied.response else {
            return Err(errors::misanswered());
        };
        Ok(pb::LeaseGrantResponse {
            header: header::of_entry(&self.context.member, applied.revision, applied.term),
            id,
            ttl,
            error: String::new(),
        })
    }

    pub(crate) async fn lease_revoke(
        &self,
        call: Call<pb::LeaseRevokeRequest>,
    ) -> Result<pb::LeaseRevokeResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::LeaseRevokeRequest { id } = call.message;
        self.authorize(&call.account, &caller, "LeaseRevoke", Need::WriteLeased(id)).await?;
        let applied = self.write(&call.account, &caller, Command::LeaseRevoke { id }).await?;
        let header = header::of_entry(&self.context.member, applied.revision, applied.term);
        Ok(pb::LeaseRevokeResponse { header })
    }

    pub(crate) async fn lease_keep_alive(
        &self,
        call: Call<Messages<pb::LeaseKeepAliveRequest>>,
    ) -> Result<KeepAliveStream, Status> {
        let leader_loss = self.context.admit_stream(&call)?;
        let (context, (credentials, requests)) = (self.context.clone(), call.take());
        Ok(KeepAliveStream {
            context,
            credentials,
            requests,
            leader_loss,
            pending: None,
            is_finished: false,
        })
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        call: Call<pb::LeaseTimeToLiveRequest>,
    ) -> Result<EncodedResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::LeaseTimeToLiveRequest { id, keys } = call.message;
        if keys {
            self.authorize(&call.account, &caller, TIME_TO_LIVE, Need::ReadLeased(id)).await?;
        }
        let handle = &self.context.member;
        let found = handle.time_to_live(id).await.map_err(errors::call_failed)?;
        let header = header::now(handle);
        // As in etcd, an unknown lease is not an error: it has a TTL of -1.
        let (ttl, granted_ttl) = found.unwrap_or((-1, 0));
        let response =
            move |keys| pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys };
        if !keys || found.is_none() {
            return response(Vec::new()).send();
        }
        let context = self.context.clone();
        blocking::read(&call.account, move |attempt| {
            read_keys(&context, &caller, attempt, id)?.map(|keys| response(keys).send()).transpose()
        })
        .await
    }

    pub(crate) async fn lease_leases(
        &self,
        call: Call<pb::LeaseLeasesRequest>,
    ) -> Result<EncodedResponse, Status> {
        let (caller, context) = (self.context.admit(&call)?, self.context.clone());
        // Never on the connection's task, because the order needs a lock that the event loop holds.
        blocking::on_threads(&call.account, ReadClass::MediumCached, move |attempt| {
            list_leases(&context, &caller, attempt)?.map(UnaryResponse::send).transpose()
        })
        .await
    }
}

/// The response stream of `LeaseKeepAlive`. It renews leases in request order, until the client
/// half-closes the stream.
pub(crate) struct KeepAliveStream {
    context: ServiceContext,
    /// The credentials with which the stream was opened. They are checked again for each renewal.
    credentials: Call<()>,
    requests: Messages<pb::LeaseKeepAliveRequest>,
    leader_loss: LeaderLoss,
    /// The renewal in flight.
    pending: Option<BoxFuture<'static, Renewal>>,
    is_finished: bool,
}

type Renewal = Result<pb::LeaseKeepAliveResponse, Status>;

impl KeepAliveStream {
    /// Checks that the client may renew a lease.
    fn check(&self, id: i64) -> Result<Option<PendingCheck>, Status> {
        if !self.context.member.permissions().is_enabled() {
            return Ok(None);
        }
        let caller = self.context.current_identity(&self.credentials);
        self.context.check_identity(&caller, KEEP_ALIVE)?;
        let account = &self.credentials.account;
        self.context.authorize_leased(account, &caller, KEEP_ALIVE, &Need::WriteLeased(id))
    }

    /// Renews a lease. Returns `None` if the renewal has to wait and is now pending.
    fn renew(&mut self, id: i64) -> Result<Option<pb::LeaseKeepAliveResponse>, Status> {
        let check = self.check(id)?;
        // Built before the renewal, so its revision may be too low but never too high.
        let header = header::now(&self.context.member);
        let response = pb::LeaseKeepAliveResponse { header, id, ttl: 0 };
        if check.is_none()
            && let Some(ttl) = self.context.member.keep_alive_at_once(id)
        {
            return Ok(Some(pb::LeaseKeepAliveResponse { ttl, ..response }));
        }
        let member = self.context.member.clone();
        self.pending = Some(boxed(async move {
            if let Some(check) = check {
                check.await?;
            }
            let granted = member.keep_alive(id).await.map_err(errors::call_failed)?;
            // As in etcd, an unknown lease has a TTL of 0, and the stream stays open.
            Ok(pb::LeaseKeepAliveResponse { ttl: granted.unwrap_or(0), ..response })
        }));
        Ok(None)
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Option<Renewal>> {
        if Pin::new(&mut self.leader_loss).poll(cx).is_ready() {
            return Poll::Ready(Some(Err(EtcdError::NoLeader.into())));
        }
        // Renewals do not wait in the thread's queue, so nothing else ends a turn that has many.
        if turn::is_over() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.pending.is_none() {
            let Some(request) = ready!(Pin::new(&mut self.requests).poll_next(cx)?) else {
                return Poll::Ready(None);
            };
            if let Some(response) = self.renew(request.id)? {
                return Poll::Ready(Some(Ok(response)));
            }
        }
        let pending =
            self.pending.as_mut().expect("`pending` holds the lease renewal being polled");
        let response = ready!(pending.as_mut().poll(cx));
        self.pending = None;
        Poll::Ready(Some(response))
    }
}

impl Stream for KeepAliveStream {
    type Item = Result<pb::LeaseKeepAliveResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        let response = ready!(self.poll_response(cx));
        self.is_finished = !matches!(response, Some(Ok(_)));
        Poll::Ready(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_ttl_depends_on_the_election_timeout() {
        for (election, heartbeat, seconds) in
            [(1000, 100, 2), (500, 50, 1), (1000, 300, 2), (5000, 500, 8), (50_000, 1, 75)]
        {
            assert_eq!(ttl_min(election, heartbeat), seconds, "{election}/{heartbeat} ms");
        }
    }

    #[test]
    fn rule_1_24_generated_ids_are_positive_and_of_one_length() {
        for first in [i64::MAX as u64, u64::MAX] {
            let ids = LeaseIds(AtomicU64::new(first));
            assert_eq!([ids.next(), ids.next(), ids.next()], [i64::MAX, 1 << 62, (1 << 62) + 1]);
        }
    }
}
