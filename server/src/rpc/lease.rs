//! `etcdserverpb.Lease`: leases, whose keys are deleted if nobody renews them.
//!
//! All that depends on a flag, a clock or chance is decided here, before the log: the id of a lease
//! if the server chooses it, and the shortest time to live.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_member::CallError;
use revd_mvcc::LeaseId;
use revd_replica::auth::{Need, Needs};
use revd_replica::{Answer, Command};
use tokio_stream::Stream;

use super::checks::{Door, LeaderLoss};
use super::errors::{self, Refusal};
use super::kv::apart;
use crate::auth::Visitor;
use crate::call::{Call, Messages};
use crate::limits::Account;
use crate::status::Status;

/// The names of methods, for the audit trail.
const TIME_TO_LIVE: &str = "LeaseTimeToLive";
const KEEP_ALIVE: &str = "LeaseKeepAlive";

/// The service.
pub(crate) struct LeaseService {
    door: Door,
    ttl_min: i64,
    ids: LeaseIds,
}

impl LeaseService {
    pub(super) fn new(door: Door) -> Self {
        let config = door.member.options();
        let ttl_min = ttl_min(config.election_timeout.into(), config.heartbeat_interval.into());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let ids = LeaseIds::new(door.member.status().member_id, now.as_millis() as u64);
        Self { door, ttl_min, ids }
    }
}

/// The shortest time to live, in seconds: one and a half election timeouts in whole ticks, rounded
/// up.
fn ttl_min(election_ms: u64, heartbeat_ms: u64) -> i64 {
    let heartbeat_ms = heartbeat_ms.max(1);
    let ticks = election_ms / heartbeat_ms;
    (3 * ticks / 2 * heartbeat_ms).div_ceil(1000) as i64
}

/// Chooses the ids of leases: two bytes of the member's id, then a count that starts at the time of
/// day in units of 1/256 ms. So a member chooses larger ids after a restart, and no two members
/// choose the same.
#[derive(Debug)]
struct LeaseIds {
    member: u64,
    count: AtomicU64,
}

impl LeaseIds {
    const COUNT_BITS: u32 = 48;

    const fn new(member_id: u64, unix_ms: u64) -> Self {
        Self { member: member_id << Self::COUNT_BITS, count: AtomicU64::new(unix_ms << 8) }
    }

    fn next(&self) -> i64 {
        loop {
            let count = self.count.fetch_add(1, Ordering::Relaxed) & ((1 << Self::COUNT_BITS) - 1);
            let id = ((self.member | count) & i64::MAX as u64) as i64;
            // Zero in a request asks the server to choose.
            if id != 0 {
                return id;
            }
        }
    }
}

/// Needs the permission to read each of these keys.
struct ReadKeys<'a>(&'a [Bytes]);

impl Needs for ReadKeys<'_> {
    fn each(&self, check: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        self.0.iter().all(|key| check(Need::Read { key, range_end: b"" }))
    }
}

impl LeaseService {
    /// The keys of a lease, for a caller who may read them.
    async fn keys(
        &self,
        caller: Visitor,
        id: i64,
        account: &Account,
    ) -> Result<Vec<Bytes>, Status> {
        let door = self.door.clone();
        apart(account, self.door.member.view(), move |view| {
            let keys = door.read(&caller, TIME_TO_LIVE, &Need::ReadLeased(id), || {
                let revision = view.revision().0;
                Ok((view.lease_keys(LeaseId(id))?, revision))
            })?;
            // A key may have joined the lease between the authorization and the read.
            door.judge(&caller, TIME_TO_LIVE, &ReadKeys(&keys))?;
            Ok(keys)
        })
        .await
    }

    pub(crate) async fn lease_grant(
        &self,
        call: Call<pb::LeaseGrantRequest>,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::LeaseGrantRequest { id, ttl } = call.message;
        let id = if id == 0 { self.ids.next() } else { id };
        let command = Command::LeaseGrant { id, ttl: ttl.max(self.ttl_min) };
        self.door.check_room(&command)?;
        let applied = self.door.member.propose_for(&caller, command).await;
        let applied = applied.map_err(errors::call_failed)?;
        let Answer::Granted { id, ttl } = applied.answer else { return Err(errors::misanswered()) };
        Ok(pb::LeaseGrantResponse {
            header: self.door.header.at(applied.revision, applied.term),
            id,
            ttl,
            error: String::new(),
        })
    }

    pub(crate) async fn lease_revoke(
        &self,
        call: Call<pb::LeaseRevokeRequest>,
    ) -> Result<pb::LeaseRevokeResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::LeaseRevokeRequest { id } = call.message;
        self.door.judge(&caller, "LeaseRevoke", &Need::WriteLeased(id))?;
        let revoke = Command::LeaseRevoke { id };
        let applied = self.door.member.propose_for(&caller, revoke).await;
        let applied = applied.map_err(errors::call_failed)?;
        let header = self.door.header.at(applied.revision, applied.term);
        Ok(pb::LeaseRevokeResponse { header })
    }

    pub(crate) async fn lease_keep_alive(
        &self,
        call: Call<Messages<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Renewals, Status> {
        let loss = self.door.admit_stream(&call)?;
        let (door, (shown, requests)) = (self.door.clone(), call.take());
        Ok(Renewals { door, shown, requests, loss, asked: None, is_over: false })
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        call: Call<pb::LeaseTimeToLiveRequest>,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::LeaseTimeToLiveRequest { id, keys } = call.message;
        if keys {
            self.door.judge(&caller, TIME_TO_LIVE, &Need::ReadLeased(id))?;
        }
        let handle = &self.door.member;
        let found = handle.time_to_live(id).await.map_err(errors::call_failed)?;
        let header = self.door.header.now(handle);
        // An unknown lease gets an answer, and not an error (6.15).
        let Some((ttl, granted_ttl)) = found else {
            let answer = pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
            return Ok(answer);
        };
        let keys = if keys { self.keys(caller, id, &call.account).await? } else { Vec::new() };
        Ok(pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys })
    }

    pub(crate) async fn lease_leases(
        &self,
        call: Call<pb::LeaseLeasesRequest>,
    ) -> Result<pb::LeaseLeasesResponse, Status> {
        let caller = self.door.admit(&call)?;
        // Each call has a list of all leases, which is charged only as its response.
        let _permit = call.account.long_read().await;
        let ids = self.door.member.lease_ids().await.map_err(errors::call_failed)?;
        for id in &ids {
            self.door.judge(&caller, "LeaseLeases", &Need::ReadLeased(*id))?;
        }
        let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
        let header = self.door.header.now(&self.door.member);
        Ok(pb::LeaseLeasesResponse { header, leases })
    }
}

/// The answers to the renewals of one stream, in order, until the client closes its side.
pub(crate) struct Renewals {
    door: Door,
    /// What the client has shown when it opened the stream. It counts for each renewal anew.
    shown: Call<()>,
    requests: Messages<pb::LeaseKeepAliveRequest>,
    loss: LeaderLoss,
    /// The renewal under way.
    asked: Option<Asked>,
    is_over: bool,
}

type Granted = Result<Option<i64>, CallError>;

struct Asked {
    /// The answer, but for the time.
    answer: pb::LeaseKeepAliveResponse,
    granted: Pin<Box<dyn Future<Output = Granted> + Send>>,
}

impl Renewals {
    /// Checks that the client may renew a lease.
    fn check(&self, id: i64) -> Result<(), Status> {
        if self.door.member.rights().is_enabled() {
            let caller = self.door.caller_now(&self.shown);
            self.door.check_identity(&caller, KEEP_ALIVE)?;
            self.door.judge(&caller, KEEP_ALIVE, &Need::WriteLeased(id))?;
        }
        Ok(())
    }

    /// Renews a lease, or begins to.
    fn renew(&mut self, id: i64) -> Option<pb::LeaseKeepAliveResponse> {
        let member = &self.door.member;
        // Made before the renewal, so its revision may be too low, but never too high (1.21).
        let header = self.door.header.now(member);
        let answer = pb::LeaseKeepAliveResponse { header, id, ttl: 0 };
        if let Some(ttl) = member.keep_alive_at_once(id) {
            return Some(pb::LeaseKeepAliveResponse { ttl, ..answer });
        }
        let member = member.clone();
        let granted = Box::pin(async move { member.keep_alive(id).await });
        self.asked = Some(Asked { answer, granted });
        None
    }

    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<pb::LeaseKeepAliveResponse, Status>>> {
        if Pin::new(&mut self.loss).poll(cx).is_ready() {
            return Poll::Ready(Some(Err(Refusal::NoLeader.into())));
        }
        if self.asked.is_none() {
            match ready!(Pin::new(&mut self.requests).poll_next(cx)) {
                None => return Poll::Ready(None),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                Some(Ok(request)) => {
                    self.check(request.id)?;
                    if let Some(answer) = self.renew(request.id) {
                        return Poll::Ready(Some(Ok(answer)));
                    }
                }
            }
        }
        let asked = self.asked.as_mut().expect("it was asked above");
        let granted = ready!(asked.granted.as_mut().poll(cx)).map_err(errors::call_failed);
        let Some(Asked { answer, .. }) = self.asked.take() else { unreachable!("as above") };
        // A lease that does not exist has no time left. The stream goes on (6.9).
        let ttl = granted.map(|granted| granted.unwrap_or(0));
        Poll::Ready(Some(ttl.map(|ttl| pb::LeaseKeepAliveResponse { ttl, ..answer })))
    }
}

impl Stream for Renewals {
    type Item = Result<pb::LeaseKeepAliveResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let answer = ready!(self.poll_answer(cx));
        self.is_over = !matches!(answer, Some(Ok(_)));
        Poll::Ready(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_time_to_live_follows_the_election_timeout() {
        for (election, heartbeat, seconds) in
            [(1000, 100, 2), (500, 50, 1), (1000, 300, 2), (5000, 500, 8), (50_000, 1, 75)]
        {
            assert_eq!(ttl_min(election, heartbeat), seconds, "{election}/{heartbeat} ms");
        }
    }

    #[test]
    fn rule_1_24_chosen_ids_tell_member_and_time() {
        let (member, unix_ms) = (0x8e9e_05c5_2164_f94d, 0x0198_d5a1_c0fe);
        let ids = LeaseIds::new(member, unix_ms);
        // Two bytes of the member without the top bit, five of the time, one to count.
        let first = 0x794d_98d5_a1c0_fe00;
        let chosen: Vec<i64> = (0..257).map(|_| ids.next()).collect();
        assert_eq!((chosen[0], chosen[1], chosen[255]), (first, first + 1, first + 0xff));
        assert_eq!(chosen[256], 0x794d_98d5_a1c0_ff00, "the count goes on into the time");
    }

    #[test]
    fn rule_1_24_chosen_ids_are_positive_and_rise() {
        for member in [0, 1, 0x8e9e_05c5_2164_694d, u64::MAX] {
            let ids = LeaseIds::new(member, 1_700_000_000_000);
            let (first, second) = (ids.next(), ids.next());
            assert!(first > 0 && second > first, "{first} {second} of member {member:x}");
        }
        assert_eq!(LeaseIds::new(0, 0).next(), 1, "zero is passed over");
    }
}
