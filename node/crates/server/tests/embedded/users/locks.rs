//! Tests of the lock and election services, with and without authentication.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use revd_api::authpb::permission::Type::{Read, Readwrite, Write};
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::mvccpb::KeyValue;
use revd_api::v3electionpb::election_client::ElectionClient;
use revd_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ResignRequest,
};
use revd_api::v3lockpb::lock_client::LockClient;
use revd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use revd_server::Channel;
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

use crate::users::world::{World, with_token};

/// How long a test waits for an expected event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client, with or without an auth token.
#[derive(Clone)]
struct Caller {
    channel: Channel,
    token: Option<String>,
}

type CallResult<T> = Result<T, Status>;

impl Caller {
    fn anonymous(world: &World) -> Self {
        Self { channel: world.server.channel(), token: None }
    }

    async fn user(world: &World, name: &str) -> Self {
        Self { token: Some(world.token(name).await), ..Self::anonymous(world) }
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        with_token(message, self.token.as_deref())
    }

    async fn lease(&self, id: i64) -> i64 {
        let grant = self.request(pb::LeaseGrantRequest { id, ttl: 600 });
        LeaseClient::new(self.channel.clone()).lease_grant(grant).await.unwrap().into_inner().id
    }

    async fn revoke(&self, id: i64) {
        let revoke = self.request(pb::LeaseRevokeRequest { id });
        LeaseClient::new(self.channel.clone()).lease_revoke(revoke).await.unwrap();
    }

    async fn lock(&self, name: &str, lease: i64) -> CallResult<LockResponse> {
        let lock = self.request(LockRequest { name: name.to_owned().into(), lease });
        Ok(LockClient::new(self.channel.clone()).lock(lock).await?.into_inner())
    }

    /// Starts a `Lock` call in the background, and returns once its key is in the queue.
    async fn enqueue(
        &self,
        name: &'static str,
        lease: i64,
    ) -> JoinHandle<CallResult<LockResponse>> {
        let caller = self.clone();
        let waiter = tokio::spawn(async move { caller.lock(name, lease).await });
        self.wait_for_queue(name, |keys| has(keys, lease)).await;
        waiter
    }

    async fn unlock(&self, key: &[u8]) -> CallResult<i64> {
        let unlock = self.request(UnlockRequest { key: key.to_vec().into() });
        let response = LockClient::new(self.channel.clone()).unlock(unlock).await?;
        Ok(response.into_inner().header.unwrap().revision)
    }

    fn elections(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel.clone())
    }

    async fn campaign(&self, lease: i64, value: &str) -> CallResult<CampaignResponse> {
        let (name, value) = ("e".into(), value.to_owned().into());
        let campaign = self.request(CampaignRequest { name, lease, value });
        Ok(self.elections().campaign(campaign).await?.into_inner())
    }

    async fn proclaim(&self, leader: LeaderKey, value: &str) -> CallResult<()> {
        let (leader, value) = (Some(leader), value.to_owned().into());
        let proclaim = self.request(ProclaimRequest { leader, value });
        self.elections().proclaim(proclaim).await.map(drop)
    }

    async fn resign(&self, leader: LeaderKey) -> CallResult<()> {
        let resign = self.request(ResignRequest { leader: Some(leader) });
        self.elections().resign(resign).await.map(drop)
    }

    async fn leader(&self, name: &str) -> CallResult<KeyValue> {
        let leader = self.request(LeaderRequest { name: name.to_owned().into() });
        Ok(self.elections().leader(leader).await?.into_inner().kv.unwrap())
    }

    async fn observe(&self, name: &str) -> CallResult<Streaming<LeaderResponse>> {
        let observe = self.request(LeaderRequest { name: name.to_owned().into() });
        Ok(self.elections().observe(observe).await?.into_inner())
    }

    /// The keys of a wait queue in creation order, and the current revision.
    async fn queue(&self, name: &str) -> (Vec<KeyValue>, i64) {
        let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
        let range = self.request(pb::RangeRequest { key, range_end, ..Default::default() });
        let response = KvClient::new(self.channel.clone()).range(range).await.unwrap().into_inner();
        let mut keys = response.kvs.decode().unwrap();
        keys.sort_by_key(|kv| kv.create_revision);
        (keys, response.header.unwrap().revision)
    }

    async fn wait_for_queue(&self, name: &str, condition: impl Fn(&[KeyValue]) -> bool) {
        let started = Instant::now();
        loop {
            let (keys, _) = self.queue(name).await;
            if condition(&keys) {
                return;
            }
            assert!(started.elapsed() < TIMEOUT, "the queue did not change: {keys:?}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn has(keys: &[KeyValue], lease: i64) -> bool {
    keys.iter().any(|kv| kv.lease == lease)
}

/// The code and message of a call that must have failed.
fn error_of<T>(response: CallResult<T>) -> (Code, String) {
    let status = response.map(drop).expect_err("the call fails");
    (status.code(), status.message().to_owned())
}

fn unknown(text: &str) -> (Code, String) {
    (Code::Unknown, text.to_owned())
}

#[tokio::test]
async fn a_lock_is_a_key_below_its_name() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    // A lock whose name merely starts with this name does not interfere.
    caller.lock("name0", 0).await.unwrap();
    let lease = caller.lease(0x1f).await;
    let lock = caller.lock("name", lease).await.unwrap();
    assert_eq!(lock.key, "name/1f");
    let (keys, revision) = caller.queue("name").await;
    assert_eq!((keys.len(), &keys[0].value[..], keys[0].lease), (1, &b""[..], 0x1f));
    let again = caller.lock("name", lease).await.unwrap();
    assert_eq!((again.key, again.header.unwrap().revision), (lock.key, revision));

    let key = caller.lock("other", 0).await.unwrap().key;
    let (keys, _) = caller.queue("other").await;
    assert_eq!(key, format!("other/{:x}", keys[0].lease));
    let request = pb::LeaseTimeToLiveRequest { id: keys[0].lease, keys: false };
    let left = LeaseClient::new(world.server.channel()).lease_time_to_live(request).await.unwrap();
    assert_eq!(left.into_inner().granted_ttl, 60);
    world.server.stop().await;
}

#[tokio::test]
async fn a_lease_must_exist_and_a_name_need_not() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    for lease in [7, -1] {
        let error = error_of(caller.lock("name", lease).await);
        assert_eq!(error, unknown("etcdserver: requested lease not found"));
    }
    assert_eq!(caller.queue("name").await, (Vec::new(), 1), "nothing is created");
    assert!(caller.lock("", 0).await.unwrap().key.starts_with(b"/"));
    world.server.stop().await;
}

#[tokio::test]
async fn waiters_acquire_the_lock_in_fifo_order() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    let mut waiting = VecDeque::new();
    // The arrival order differs from the key order.
    for lease in [5, 9, 3, 7] {
        caller.lease(lease).await;
        waiting.push_back((lease, caller.enqueue("name", lease).await));
    }
    let mut freed = None;
    while let Some((lease, waiter)) = waiting.pop_front() {
        let lock = waiter.await.unwrap().unwrap();
        assert_eq!(lock.key, format!("name/{lease:x}"));
        let revision = lock.header.unwrap().revision;
        assert!(
            freed.is_none_or(|freed| freed == revision),
            "as of the release: {freed:?} {revision}"
        );
        assert!(waiting.iter().all(|(_, waiter)| !waiter.is_finished()), "only one has it");
        // Revoking the lease also releases the lock.
        if lease == 9 {
            caller.revoke(lease).await;
            freed = Some(caller.queue("name").await.1);
        } else {
            freed = Some(caller.unlock(&lock.key).await.unwrap());
        }
    }
    caller.unlock(b"name/5").await.expect("a key that is not there is no error");
    assert_eq!(error_of(caller.unlock(b"").await), unknown("etcdserver: key is not provided"));
    world.server.stop().await;
}

#[tokio::test]
async fn a_cancelled_waiter_leaves_the_queue_with_auth_enabled() {
    let world = World::with_auth(&[(Readwrite, "name/", "name0")]).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let first = ada.lock("name", ada.lease(1).await).await.unwrap();
    for lease in [2, 3, 4] {
        ada.lease(lease).await;
    }
    let (gone, late) = (ada.enqueue("name", 2).await, ada.enqueue("name", 4).await);
    // The waiter has lost all permissions by the time it cancels.
    let revoke = pb::AuthUserRevokeRoleRequest { name: "ada".into(), role: "role".into() };
    world.change("UserRevokeRole", &revoke, root.token.as_deref().unwrap()).await;
    late.abort();
    root.wait_for_queue("name", |keys| !has(keys, 4)).await;
    let grant = pb::AuthUserGrantRoleRequest { user: "ada".into(), role: "role".into() };
    world.change("UserGrantRole", &grant, root.token.as_deref().unwrap()).await;
    let next = ada.enqueue("name", 3).await;
    gone.abort();
    root.wait_for_queue("name", |keys| !has(keys, 2)).await;
    root.unlock(&first.key).await.unwrap();
    assert_eq!(next.await.unwrap().unwrap().key, "name/3");

    let mut deadline = ada.request(LockRequest { name: "name".into(), lease: ada.lease(5).await });
    deadline.set_timeout(Duration::from_millis(50));
    let late = LockClient::new(world.server.channel()).lock(deadline).await;
    assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
    root.wait_for_queue("name", |keys| !has(keys, 5)).await;
    // The key of the lock holder remains.
    assert_eq!(root.queue("name").await.0.len(), 1);
    world.server.stop().await;
}

#[tokio::test]
async fn a_waiter_that_loses_its_lease_fails_immediately() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    for lease in 1..=6 {
        caller.lease(lease).await;
    }
    caller.lock("name", 1).await.unwrap();
    let (expired, deleted) = (caller.enqueue("name", 2).await, caller.enqueue("name", 3).await);
    caller.revoke(2).await;
    assert_eq!(error_of(expired.await.unwrap()), unknown("mutex: session is expired"));
    caller.unlock(b"name/3").await.unwrap();
    assert_eq!(error_of(deleted.await.unwrap()), unknown("mutex: session is expired"));

    caller.campaign(4, "four").await.unwrap();
    let candidate = caller.clone();
    let campaign = tokio::spawn(async move { candidate.campaign(5, "five").await });
    caller.wait_for_queue("e", |keys| has(keys, 5)).await;
    caller.revoke(5).await;
    assert_eq!(error_of(campaign.await.unwrap()), unknown("election: not leader"));
    assert_eq!(caller.leader("e").await.unwrap().value, "four");
    world.server.stop().await;
}

#[tokio::test]
async fn a_leader_proclaims_and_resigns() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    assert_eq!(error_of(caller.leader("e").await), unknown("election: no leader"));
    let lease = caller.lease(0xa).await;
    let won = caller.campaign(lease, "one").await.unwrap();
    let (leader, revision) = (won.leader.unwrap(), won.header.unwrap().revision);
    let key = LeaderKey { name: "e".into(), key: "e/a".into(), rev: revision, lease };
    assert_eq!(leader, key);

    // Campaigning again with another value proclaims it. The header has the revision before that
    // write.
    let again = caller.campaign(lease, "two").await.unwrap();
    assert_eq!((again.leader, again.header.unwrap().revision), (Some(key.clone()), revision));
    assert_eq!(caller.leader("e").await.unwrap().value, "two");

    // With lease 0, the key keeps its lease, and no new lease is granted.
    caller.proclaim(LeaderKey { lease: 0, ..key.clone() }, "three").await.unwrap();
    let found = caller.leader("e").await.unwrap();
    assert_eq!((&found.value[..], found.lease), (&b"three"[..], lease));
    let leases = LeaseClient::new(world.server.channel());
    let leases = leases.clone().lease_leases(pb::LeaseLeasesRequest {}).await.unwrap();
    assert_eq!(leases.into_inner().leases.len(), 1);

    let stale = LeaderKey { rev: revision - 1, ..key.clone() };
    assert_eq!(
        error_of(caller.proclaim(stale.clone(), "x").await),
        unknown("election: not leader")
    );
    caller.resign(stale).await.expect("this changes nothing");
    assert_eq!(caller.leader("e").await.unwrap(), found);
    let lost = LeaderKey { lease: 99, ..key.clone() };
    let error = error_of(caller.proclaim(lost, "x").await);
    assert_eq!(error, unknown("etcdserver: requested lease not found"));
    let nothing = error_of(caller.proclaim(LeaderKey::default(), "x").await);
    assert_eq!(nothing, unknown("etcdserver: key is not provided"));
    let missing = caller.elections().resign(ResignRequest { leader: None }).await;
    assert_eq!(error_of(missing), unknown("\"leader\" field must be provided"));
    caller.resign(LeaderKey { lease: 0, ..key }).await.unwrap();
    assert_eq!(error_of(caller.leader("e").await), unknown("election: no leader"));
    world.server.stop().await;
}

/// An observer's next response: the leader's value, and the revision in the header.
async fn next_leader(observer: &mut Streaming<LeaderResponse>) -> (String, i64) {
    let response = observer.message().await.unwrap().expect("the stream is open");
    let value = String::from_utf8(response.kv.unwrap().value.to_vec()).unwrap();
    (value, response.header.unwrap().revision)
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_what_it_proclaims() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    let (first, second) = (caller.lease(1).await, caller.lease(2).await);
    let mut early = caller.observe("e").await.unwrap();
    let leader = caller.campaign(first, "one").await.unwrap().leader.unwrap();
    assert_eq!(next_leader(&mut early).await, ("one".to_owned(), leader.rev));
    let candidate = caller.clone();
    let next = tokio::spawn(async move { candidate.campaign(second, "two").await });
    caller.wait_for_queue("e", |keys| has(keys, second)).await;
    // A late observer gets the same leader, with the current revision.
    let mut late = caller.observe("e").await.unwrap();
    assert_eq!(next_leader(&mut late).await, ("one".to_owned(), caller.queue("e").await.1));
    for value in ["one and a half", "one and a half"] {
        caller.proclaim(leader.clone(), value).await.unwrap();
        let revision = caller.queue("e").await.1;
        for observer in [&mut early, &mut late] {
            assert_eq!(next_leader(observer).await, (value.to_owned(), revision));
        }
    }
    caller.resign(leader).await.unwrap();
    next.await.unwrap().unwrap();
    for observer in [&mut early, &mut late] {
        assert_eq!(next_leader(observer).await.0, "two");
    }
    world.server.stop().await;
}

#[tokio::test]
async fn each_call_has_the_permissions_of_its_caller() {
    let permissions =
        [(Readwrite, "e/", "e0"), (Read, "seen/", "seen0"), (Write, "written/", "written0")];
    let world = World::with_auth(&permissions).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let denied = unknown("etcdserver: permission denied");
    for name in ["seen", "written", "others"] {
        assert_eq!(error_of(ada.lock(name, 0).await), denied, "{name}");
    }
    assert_eq!(error_of(ada.unlock(b"seen/1").await), denied);
    ada.unlock(b"written/1").await.unwrap();
    assert_eq!(error_of(ada.leader("seen").await), unknown("election: no leader"));
    assert_eq!(error_of(ada.leader("others").await), denied);
    // An observer without permission gets an error. In etcd, its stream ends without one.
    assert_eq!(error_of(ada.observe("others").await), denied);
    let anonymous = Caller::anonymous(&world);
    assert_eq!(error_of(anonymous.lock("e", 0).await), unknown("etcdserver: user name is empty"));
    let stranger = Caller { token: Some("abc".to_owned()), ..anonymous };
    assert_eq!(error_of(stranger.lock("e", 0).await), unknown("etcdserver: invalid auth token"));

    // Two users wait and observe concurrently, each with its own permissions.
    let held = root.lock("others", 0).await.unwrap();
    let waiter = root.enqueue("others", root.lease(8).await).await;
    let mut observer = ada.observe("e").await.unwrap();
    let leader = ada.campaign(ada.lease(9).await, "one").await.unwrap().leader.unwrap();
    assert_eq!(next_leader(&mut observer).await.0, "one");
    root.unlock(&held.key).await.unwrap();
    assert_eq!(waiter.await.unwrap().unwrap().key, "others/8");
    ada.proclaim(leader, "two").await.unwrap();
    assert_eq!(next_leader(&mut observer).await.0, "two");
    world.server.stop().await;
}

#[tokio::test]
async fn a_waiter_keeps_its_identity_when_users_change() {
    let world = World::with_auth(&[(Readwrite, "name/", "name0")]).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let token = root.token.clone().unwrap();
    let held = root.lock("name", 0).await.unwrap();
    let waiter = ada.enqueue("name", ada.lease(2).await).await;
    let denied = ada.enqueue("name", ada.lease(3).await).await;
    world.change("RoleAdd", &pb::AuthRoleAddRequest { name: "other".into() }, &token).await;
    root.unlock(&held.key).await.unwrap();
    assert_eq!(waiter.await.unwrap().unwrap().key, "name/2");
    // A waiter is authorized with its user's current permissions.
    let revoke = pb::AuthUserRevokeRoleRequest { name: "ada".into(), role: "role".into() };
    world.change("UserRevokeRole", &revoke, &token).await;
    root.unlock(b"name/2").await.unwrap();
    assert_eq!(error_of(denied.await.unwrap()), unknown("etcdserver: permission denied"));
    root.wait_for_queue("name", <[KeyValue]>::is_empty).await;
    world.server.stop().await;
}

#[tokio::test]
async fn a_password_change_ends_a_waiter_and_removes_its_key() {
    let world = World::with_auth(&[(Readwrite, "name/", "name0")]).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    root.lock("name", 0).await.unwrap();
    let waiter = ada.enqueue("name", ada.lease(2).await).await;
    let (name, password) = ("ada".into(), "new".into());
    let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    world.change("UserChangePassword", &change, root.token.as_ref().unwrap()).await;
    waiter.await.unwrap().unwrap_err();
    root.wait_for_queue("name", |queue| queue.len() == 1).await;
    world.server.stop().await;
}

#[tokio::test]
async fn waiters_and_observers_fail_when_the_server_stops() {
    let world = World::without_auth().await;
    let caller = Caller::anonymous(&world);
    caller.lock("name", 0).await.unwrap();
    let waiter = caller.enqueue("name", caller.lease(2).await).await;
    let mut observer = caller.observe("name").await.unwrap();
    assert_eq!(next_leader(&mut observer).await.0, "");
    world.server.stop().await;
    assert_eq!(error_of(waiter.await.unwrap()), unknown("etcdserver: server stopped"));
    assert_eq!(error_of(observer.message().await), unknown("etcdserver: server stopped"));
}
