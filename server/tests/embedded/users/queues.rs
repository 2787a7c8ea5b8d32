//! Locks and elections through the services of the server, with users and without.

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
use revd_server::server::Channel;
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

use crate::users::world::{World, shown};

/// The longest wait of a test. Whatever has not happened by then will not happen.
const PATIENCE: Duration = Duration::from_secs(60);

/// Somebody who calls, with a token or without.
#[derive(Clone)]
struct Caller {
    channel: Channel,
    token: Option<String>,
}

type Answer<T> = Result<T, Status>;

impl Caller {
    fn nobody(world: &World) -> Self {
        Self { channel: world.server.channel(), token: None }
    }

    async fn user(world: &World, name: &str) -> Self {
        Self { token: Some(world.token(name).await), ..Self::nobody(world) }
    }

    fn ask<T>(&self, message: T) -> tonic::Request<T> {
        shown(message, self.token.as_deref())
    }

    async fn lease(&self, id: i64) -> i64 {
        let grant = self.ask(pb::LeaseGrantRequest { id, ttl: 600 });
        LeaseClient::new(self.channel.clone()).lease_grant(grant).await.unwrap().into_inner().id
    }

    async fn revoke(&self, id: i64) {
        let revoke = self.ask(pb::LeaseRevokeRequest { id });
        LeaseClient::new(self.channel.clone()).lease_revoke(revoke).await.unwrap();
    }

    async fn lock(&self, name: &str, lease: i64) -> Answer<LockResponse> {
        let lock = self.ask(LockRequest { name: name.to_owned().into(), lease });
        Ok(LockClient::new(self.channel.clone()).lock(lock).await?.into_inner())
    }

    /// Begins to wait for a lock, and returns when the key is in the queue.
    async fn waits(&self, name: &'static str, lease: i64) -> JoinHandle<Answer<LockResponse>> {
        let caller = self.clone();
        let waits = tokio::spawn(async move { caller.lock(name, lease).await });
        self.until_queue(name, |keys| has(keys, lease)).await;
        waits
    }

    async fn unlock(&self, key: &[u8]) -> Answer<i64> {
        let unlock = self.ask(UnlockRequest { key: key.to_vec().into() });
        let answer = LockClient::new(self.channel.clone()).unlock(unlock).await?;
        Ok(answer.into_inner().header.unwrap().revision)
    }

    fn elections(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel.clone())
    }

    async fn campaign(&self, lease: i64, value: &str) -> Answer<CampaignResponse> {
        let (name, value) = ("e".into(), value.to_owned().into());
        let campaign = self.ask(CampaignRequest { name, lease, value });
        Ok(self.elections().campaign(campaign).await?.into_inner())
    }

    async fn proclaim(&self, leader: LeaderKey, value: &str) -> Answer<()> {
        let (leader, value) = (Some(leader), value.to_owned().into());
        let proclaim = self.ask(ProclaimRequest { leader, value });
        self.elections().proclaim(proclaim).await.map(drop)
    }

    async fn resign(&self, leader: LeaderKey) -> Answer<()> {
        let resign = self.ask(ResignRequest { leader: Some(leader) });
        self.elections().resign(resign).await.map(drop)
    }

    async fn leader(&self, name: &str) -> Answer<KeyValue> {
        let leader = self.ask(LeaderRequest { name: name.to_owned().into() });
        Ok(self.elections().leader(leader).await?.into_inner().kv.unwrap())
    }

    async fn observe(&self, name: &str) -> Answer<Streaming<LeaderResponse>> {
        let observe = self.ask(LeaderRequest { name: name.to_owned().into() });
        Ok(self.elections().observe(observe).await?.into_inner())
    }

    /// The keys of a queue, in the order of their creation, and the revision.
    async fn queue(&self, name: &str) -> (Vec<KeyValue>, i64) {
        let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
        let range = self.ask(pb::RangeRequest { key, range_end, ..Default::default() });
        let answer = KvClient::new(self.channel.clone()).range(range).await.unwrap().into_inner();
        let mut keys = answer.kvs.decode().unwrap();
        keys.sort_by_key(|kv| kv.create_revision);
        (keys, answer.header.unwrap().revision)
    }

    async fn until_queue(&self, name: &str, is_so: impl Fn(&[KeyValue]) -> bool) {
        let begun = Instant::now();
        loop {
            let (keys, _) = self.queue(name).await;
            if is_so(&keys) {
                return;
            }
            assert!(begun.elapsed() < PATIENCE, "the queue stays as it is: {keys:?}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn has(keys: &[KeyValue], lease: i64) -> bool {
    keys.iter().any(|kv| kv.lease == lease)
}

/// The code and the text of a refusal.
fn refusal<T>(answer: Answer<T>) -> (Code, String) {
    let status = answer.map(drop).expect_err("it is refused");
    (status.code(), status.message().to_owned())
}

fn unknown(text: &str) -> (Code, String) {
    (Code::Unknown, text.to_owned())
}

#[tokio::test]
async fn rule_11_2_11_3_11_5_11_11_a_lock_is_a_key_below_its_name() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    // Keys that only begin with the name do not matter.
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
    let ask = pb::LeaseTimeToLiveRequest { id: keys[0].lease, keys: false };
    let left = LeaseClient::new(world.server.channel()).lease_time_to_live(ask).await.unwrap();
    assert_eq!(left.into_inner().granted_ttl, 60);
    world.server.stop().await;
}

#[tokio::test]
async fn rule_11_1_23_2_23_9_a_lease_must_exist_and_a_name_need_not() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    for lease in [7, -1] {
        let refused = refusal(caller.lock("name", lease).await);
        assert_eq!(refused, unknown("etcdserver: requested lease not found"));
    }
    assert_eq!(caller.queue("name").await, (Vec::new(), 1), "nothing is created");
    assert!(caller.lock("", 0).await.unwrap().key.starts_with(b"/"));
    world.server.stop().await;
}

#[tokio::test]
async fn rule_11_4_11_6_11_9_11_10_11_18_whoever_came_first_is_next() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    let mut waiting = VecDeque::new();
    // Their keys are in another order than their arrival.
    for lease in [5, 9, 3, 7] {
        caller.lease(lease).await;
        waiting.push_back((lease, caller.waits("name", lease).await));
    }
    let mut freed = None;
    while let Some((lease, waits)) = waiting.pop_front() {
        let lock = waits.await.unwrap().unwrap();
        assert_eq!(lock.key, format!("name/{lease:x}"));
        let shown = lock.header.unwrap().revision;
        assert!(freed.is_none_or(|freed| freed == shown), "as of the release: {freed:?} {shown}");
        assert!(waiting.iter().all(|(_, waits)| !waits.is_finished()), "only one has it");
        // A lease that ends is as good as a release.
        if lease == 9 {
            caller.revoke(lease).await;
            freed = Some(caller.queue("name").await.1);
        } else {
            freed = Some(caller.unlock(&lock.key).await.unwrap());
        }
    }
    caller.unlock(b"name/5").await.expect("a key that is not there is no error");
    assert_eq!(refusal(caller.unlock(b"").await), unknown("etcdserver: key is not provided"));
    world.server.stop().await;
}

#[tokio::test]
async fn rule_11_7_23_4_23_10_who_gives_up_leaves_the_queue_also_with_users() {
    let world = World::closed(&[(Readwrite, "name/", "name0")]).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let first = ada.lock("name", ada.lease(1).await).await.unwrap();
    for lease in [2, 3, 4] {
        ada.lease(lease).await;
    }
    let (gone, late) = (ada.waits("name", 2).await, ada.waits("name", 4).await);
    // The caller may do nothing any more when it gives up.
    let revoke = pb::AuthUserRevokeRoleRequest { name: "ada".into(), role: "role".into() };
    world.change("UserRevokeRole", &revoke, root.token.as_deref().unwrap()).await;
    late.abort();
    root.until_queue("name", |keys| !has(keys, 4)).await;
    let grant = pb::AuthUserGrantRoleRequest { user: "ada".into(), role: "role".into() };
    world.change("UserGrantRole", &grant, root.token.as_deref().unwrap()).await;
    let next = ada.waits("name", 3).await;
    gone.abort();
    root.until_queue("name", |keys| !has(keys, 2)).await;
    root.unlock(&first.key).await.unwrap();
    assert_eq!(next.await.unwrap().unwrap().key, "name/3");

    let mut deadline = ada.ask(LockRequest { name: "name".into(), lease: ada.lease(5).await });
    deadline.set_timeout(Duration::from_millis(50));
    let late = LockClient::new(world.server.channel()).lock(deadline).await;
    assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
    root.until_queue("name", |keys| !has(keys, 5)).await;
    // What was won stays.
    assert_eq!(root.queue("name").await.0.len(), 1);
    world.server.stop().await;
}

#[tokio::test]
async fn rule_11_8_23_3_who_loses_its_lease_is_told_at_once() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    for lease in 1..=6 {
        caller.lease(lease).await;
    }
    caller.lock("name", 1).await.unwrap();
    let (expired, deleted) = (caller.waits("name", 2).await, caller.waits("name", 3).await);
    caller.revoke(2).await;
    assert_eq!(refusal(expired.await.unwrap()), unknown("mutex: session is expired"));
    caller.unlock(b"name/3").await.unwrap();
    assert_eq!(refusal(deleted.await.unwrap()), unknown("mutex: session is expired"));

    caller.campaign(4, "four").await.unwrap();
    let candidate = caller.clone();
    let campaign = tokio::spawn(async move { candidate.campaign(5, "five").await });
    caller.until_queue("e", |keys| has(keys, 5)).await;
    caller.revoke(5).await;
    assert_eq!(refusal(campaign.await.unwrap()), unknown("election: not leader"));
    assert_eq!(caller.leader("e").await.unwrap().value, "four");
    world.server.stop().await;
}

#[tokio::test]
async fn rule_11_12_11_13_11_14_11_15_11_16_23_8_a_leader_proclaims_and_resigns() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    assert_eq!(refusal(caller.leader("e").await), unknown("election: no leader"));
    let lease = caller.lease(0xa).await;
    let won = caller.campaign(lease, "one").await.unwrap();
    let (leader, revision) = (won.leader.unwrap(), won.header.unwrap().revision);
    let key = LeaderKey { name: "e".into(), key: "e/a".into(), rev: revision, lease };
    assert_eq!(leader, key);

    // With another value, a campaign proclaims. Its header is that of the look before.
    let again = caller.campaign(lease, "two").await.unwrap();
    assert_eq!((again.leader, again.header.unwrap().revision), (Some(key.clone()), revision));
    assert_eq!(caller.leader("e").await.unwrap().value, "two");

    // Without a lease, the key keeps its own, and no other lease comes into being.
    caller.proclaim(LeaderKey { lease: 0, ..key.clone() }, "three").await.unwrap();
    let found = caller.leader("e").await.unwrap();
    assert_eq!((&found.value[..], found.lease), (&b"three"[..], lease));
    let leases = LeaseClient::new(world.server.channel());
    let leases = leases.clone().lease_leases(pb::LeaseLeasesRequest {}).await.unwrap();
    assert_eq!(leases.into_inner().leases.len(), 1);

    let stale = LeaderKey { rev: revision - 1, ..key.clone() };
    assert_eq!(refusal(caller.proclaim(stale.clone(), "x").await), unknown("election: not leader"));
    caller.resign(stale).await.expect("this changes nothing");
    assert_eq!(caller.leader("e").await.unwrap(), found);
    let lost = LeaderKey { lease: 99, ..key.clone() };
    let refused = refusal(caller.proclaim(lost, "x").await);
    assert_eq!(refused, unknown("etcdserver: requested lease not found"));
    let nothing = refusal(caller.proclaim(LeaderKey::default(), "x").await);
    assert_eq!(nothing, unknown("etcdserver: key is not provided"));
    let missing = caller.elections().resign(ResignRequest { leader: None }).await;
    assert_eq!(refusal(missing), unknown("\"leader\" field must be provided"));
    caller.resign(LeaderKey { lease: 0, ..key }).await.unwrap();
    assert_eq!(refusal(caller.leader("e").await), unknown("election: no leader"));
    world.server.stop().await;
}

/// What an observer is told next: a value, and the revision in the header.
async fn told(observer: &mut Streaming<LeaderResponse>) -> (String, i64) {
    let told = observer.message().await.unwrap().expect("the stream goes on");
    let value = String::from_utf8(told.kv.unwrap().value.to_vec()).unwrap();
    (value, told.header.unwrap().revision)
}

#[tokio::test]
async fn rule_11_17_23_7_an_observer_sees_each_leader_and_what_it_proclaims() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    let (first, second) = (caller.lease(1).await, caller.lease(2).await);
    let mut early = caller.observe("e").await.unwrap();
    let leader = caller.campaign(first, "one").await.unwrap().leader.unwrap();
    assert_eq!(told(&mut early).await, ("one".to_owned(), leader.rev));
    let candidate = caller.clone();
    let next = tokio::spawn(async move { candidate.campaign(second, "two").await });
    caller.until_queue("e", |keys| has(keys, second)).await;
    // Whoever joins now hears the same, under the present revision.
    let mut late = caller.observe("e").await.unwrap();
    assert_eq!(told(&mut late).await, ("one".to_owned(), caller.queue("e").await.1));
    for value in ["one and a half", "one and a half"] {
        caller.proclaim(leader.clone(), value).await.unwrap();
        let revision = caller.queue("e").await.1;
        for observer in [&mut early, &mut late] {
            assert_eq!(told(observer).await, (value.to_owned(), revision));
        }
    }
    caller.resign(leader).await.unwrap();
    next.await.unwrap().unwrap();
    for observer in [&mut early, &mut late] {
        assert_eq!(told(observer).await.0, "two");
    }
    world.server.stop().await;
}

#[tokio::test]
async fn rule_23_1_23_5_23_6_each_call_has_the_rights_of_its_own_caller() {
    let permissions =
        [(Readwrite, "e/", "e0"), (Read, "seen/", "seen0"), (Write, "written/", "written0")];
    let world = World::closed(&permissions).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let denied = unknown("etcdserver: permission denied");
    for name in ["seen", "written", "others"] {
        assert_eq!(refusal(ada.lock(name, 0).await), denied, "{name}");
    }
    assert_eq!(refusal(ada.unlock(b"seen/1").await), denied);
    ada.unlock(b"written/1").await.unwrap();
    assert_eq!(refusal(ada.leader("seen").await), unknown("election: no leader"));
    assert_eq!(refusal(ada.leader("others").await), denied);
    // An observer without permission is told so; in etcd its stream ends as if all were well.
    assert_eq!(refusal(ada.observe("others").await), denied);
    let nobody = Caller::nobody(&world);
    assert_eq!(refusal(nobody.lock("e", 0).await), unknown("etcdserver: user name is empty"));
    let stranger = Caller { token: Some("abc".to_owned()), ..nobody };
    assert_eq!(refusal(stranger.lock("e", 0).await), unknown("etcdserver: invalid auth token"));

    // Two users wait and watch side by side, each with its own rights.
    let held = root.lock("others", 0).await.unwrap();
    let waits = root.waits("others", root.lease(8).await).await;
    let mut observer = ada.observe("e").await.unwrap();
    let leader = ada.campaign(ada.lease(9).await, "one").await.unwrap().leader.unwrap();
    assert_eq!(told(&mut observer).await.0, "one");
    root.unlock(&held.key).await.unwrap();
    assert_eq!(waits.await.unwrap().unwrap().key, "others/8");
    ada.proclaim(leader, "two").await.unwrap();
    assert_eq!(told(&mut observer).await.0, "two");
    world.server.stop().await;
}

#[tokio::test]
async fn who_waits_stays_who_it_is_when_users_change() {
    let world = World::closed(&[(Readwrite, "name/", "name0")]).await;
    let (ada, root) = (Caller::user(&world, "ada").await, Caller::user(&world, "root").await);
    let token = root.token.clone().unwrap();
    let held = root.lock("name", 0).await.unwrap();
    let waits = ada.waits("name", ada.lease(2).await).await;
    let denied = ada.waits("name", ada.lease(3).await).await;
    let password = pb::AuthUserChangePasswordRequest {
        name: "ada".into(),
        password: "new".into(),
        ..Default::default()
    };
    world.change("UserChangePassword", &password, &token).await;
    root.unlock(&held.key).await.unwrap();
    assert_eq!(waits.await.unwrap().unwrap().key, "name/2");
    // Its permissions are those of now.
    let revoke = pb::AuthUserRevokeRoleRequest { name: "ada".into(), role: "role".into() };
    world.change("UserRevokeRole", &revoke, &token).await;
    root.unlock(b"name/2").await.unwrap();
    assert_eq!(refusal(denied.await.unwrap()), unknown("etcdserver: permission denied"));
    root.until_queue("name", <[KeyValue]>::is_empty).await;
    world.server.stop().await;
}

#[tokio::test]
async fn a_wait_ends_with_the_server() {
    let world = World::open().await;
    let caller = Caller::nobody(&world);
    caller.lock("name", 0).await.unwrap();
    let waits = caller.waits("name", caller.lease(2).await).await;
    let mut observer = caller.observe("name").await.unwrap();
    assert_eq!(told(&mut observer).await.0, "");
    world.server.stop().await;
    assert_eq!(refusal(waits.await.unwrap()), unknown("etcdserver: server stopped"));
    assert_eq!(refusal(observer.message().await), unknown("etcdserver: server stopped"));
}
