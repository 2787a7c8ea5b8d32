//! Tests that open watches and election observers are cancelled when their user loses the
//! permission, and only then.

use std::time::Duration;

use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::v3electionpb::election_client::ElectionClient;
use revd_api::v3electionpb::{CampaignRequest, LeaderRequest};
use revd_disk::Sim;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::world::{World, grant, with_token};

const TIMEOUT: Duration = Duration::from_secs(30);

const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Stream {
    /// Opens a stream with a watcher on each key. Their ids count from 0.
    async fn open(world: &World, token: Option<&str>, keys: &[&'static str]) -> Self {
        let (requests, sent) = mpsc::channel(4);
        let mut client = WatchClient::new(world.server.channel());
        let responses = client.watch(with_token(ReceiverStream::new(sent), token)).await;
        let mut stream = Self { requests, responses: responses.unwrap().into_inner() };
        for key in keys {
            let created = stream.create(key).await;
            assert!(created.created && !created.canceled, "{created:?}");
        }
        stream
    }

    async fn create(&mut self, key: &'static str) -> pb::WatchResponse {
        let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
        let request_union = Some(RequestUnion::CreateRequest(create));
        self.requests.send(pb::WatchRequest { request_union }).await.unwrap();
        self.next().await
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let next = tokio::time::timeout(TIMEOUT, self.responses.message()).await;
        next.expect("a response arrives").unwrap().unwrap()
    }

    /// The next response must be a cancellation. Returns the watcher's id and the reason.
    async fn cancellation(&mut self) -> (i64, String) {
        let response = self.next().await;
        assert!(response.canceled && !response.created, "{response:?}");
        assert!(response.events.is_empty(), "{response:?}");
        (response.watch_id, response.cancel_reason)
    }

    /// The next response must have an event. Returns the watcher's id.
    async fn event(&mut self) -> i64 {
        let response = self.next().await;
        assert!(!response.canceled && !response.events.is_empty(), "{response:?}");
        response.watch_id
    }
}

async fn put(world: &World, key: &'static str, token: &str) {
    let put = pb::PutRequest { key: key.into(), ..Default::default() };
    world.outcome("/etcdserverpb.KV/Put", &put, Some(token)).await.unwrap();
}

fn revoke(key: &'static str, end: &'static str) -> pb::AuthRoleRevokePermissionRequest {
    let (role, key, range_end) = ("role".into(), key.into(), end.into());
    pb::AuthRoleRevokePermissionRequest { role, key, range_end }
}

#[tokio::test]
async fn a_revoked_permission_cancels_only_the_watchers_that_need_it() {
    let world = World::with_auth(&[(Type::Read, "a", ""), (Type::Read, "b", "")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let mut stream = Stream::open(&world, Some(&ada), &["a", "b", "a"]).await;
    world.change("RoleRevokePermission", &revoke("a", ""), &root).await;
    put(&world, "a", &root).await;
    let mut cancelled = [stream.cancellation().await, stream.cancellation().await];
    cancelled.sort();
    assert_eq!(cancelled, [(0, DENIED.to_owned()), (2, DENIED.to_owned())]);
    put(&world, "b", &root).await;
    assert_eq!(stream.event().await, 1);
    world.server.stop().await;
}

#[tokio::test]
async fn rule_5_46_and_5_47_every_loss_of_the_permission_cancels_an_idle_watcher() {
    for loss in ["user", "role", "role of the user", "type of the permission"] {
        let world = World::with_auth(&[(Type::Read, "a", "")]).await;
        let (ada, root) = (world.token("ada").await, world.token("root").await);
        let mut stream = Stream::open(&world, Some(&ada), &["a"]).await;
        let (name, role) = ("ada".to_owned(), "role".to_owned());
        match loss {
            "user" => world.change("UserDelete", &pb::AuthUserDeleteRequest { name }, &root).await,
            "role" => world.change("RoleDelete", &pb::AuthRoleDeleteRequest { role }, &root).await,
            "role of the user" => {
                let revoke = pb::AuthUserRevokeRoleRequest { name, role };
                world.change("UserRevokeRole", &revoke, &root).await;
            }
            _ => world.change("RoleGrantPermission", &grant(Type::Write, "a", ""), &root).await,
        }
        assert_eq!(stream.cancellation().await, (0, DENIED.to_owned()), "{loss}");
        let invalid = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        let rejected = stream.create("a").await;
        assert!(rejected.created && rejected.canceled, "{loss}");
        assert_eq!(rejected.cancel_reason, if loss == "user" { invalid } else { DENIED }, "{loss}");
        world.server.stop().await;
    }
}

#[tokio::test]
async fn enabling_authentication_cancels_anonymous_watchers() {
    let world = World::without_auth().await;
    let mut stream = Stream::open(&world, None, &["a"]).await;
    world.enable_auth(&[]).await;
    put(&world, "a", &world.token("root").await).await;
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_eq!(stream.cancellation().await, (0, reason.to_owned()));
    world.server.stop().await;
}

#[tokio::test]
async fn a_watcher_outlives_its_token_and_unrelated_changes() {
    let world = World::on(Sim::new(1), |config| config.auth.token_ttl = 2).await;
    world.enable_auth(&[(Type::Read, "a", "")]).await;
    let mut stream = Stream::open(&world, Some(&world.token("ada").await), &["a"]).await;
    // Each use renews a token, so the attempts are further apart than its lifetime.
    while !stream.create("b").await.cancel_reason.ends_with("invalid auth token") {
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    let password = pb::AuthUserChangePasswordRequest {
        name: "ada".into(),
        password: "new".into(),
        ..Default::default()
    };
    world.change("UserChangePassword", &password, &world.token("root").await).await;
    put(&world, "a", &world.token("root").await).await;
    assert_eq!(stream.event().await, 0);
    world.change("AuthDisable", &pb::AuthDisableRequest {}, &world.token("root").await).await;
    put(&world, "a", "").await;
    assert_eq!(stream.event().await, 0);
    world.server.stop().await;
}

#[tokio::test]
async fn an_observer_ends_when_its_user_loses_the_permission() {
    let world = World::with_auth(&[(Type::Read, "e/", "e0")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let mut election = ElectionClient::new(world.server.channel());
    let campaign = CampaignRequest { name: "e".into(), lease: 0, value: "first".into() };
    election.campaign(with_token(campaign, Some(&root))).await.unwrap();
    let observed =
        election.observe(with_token(LeaderRequest { name: "e".into() }, Some(&ada))).await;
    let mut observed = observed.unwrap().into_inner();
    assert_eq!(observed.message().await.unwrap().unwrap().kv.unwrap().value, "first");
    world.change("RoleRevokePermission", &revoke("e/", "e0"), &root).await;
    let end = tokio::time::timeout(TIMEOUT, observed.message()).await.expect("it ends");
    assert!(end.as_ref().is_err_and(|end| end.message().contains("permission denied")), "{end:?}");
    world.server.stop().await;
}
