//! Tests that open watches and election observers are cancelled when their user loses the
//! permission, and only then, and that a watch stream does this work in steps.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost::Message;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::v3electionpb::election_client::ElectionClient;
use revd_api::v3electionpb::{CampaignRequest, LeaderRequest};
use revd_disk::Sim;
use revd_mvcc::internal::work;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::codegen::Service;

use super::world::{NO_PASSWORD, World, grant, with_token};

const TIMEOUT: Duration = Duration::from_secs(30);

const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// Many times what a stream may do in one step.
const MANY: usize = 20_000;

/// An in-process stream may do a few steps before another task runs.
const WAIT_UNITS_MAX: u64 = 16_384;

/// A task that is always ready. It shares the test's only thread with the in-process calls.
struct Bystander {
    task: JoinHandle<()>,
    /// The most work that the thread has done between two polls of the task.
    longest_wait: Arc<AtomicU64>,
}

impl Bystander {
    fn start() -> Self {
        let longest_wait = Arc::new(AtomicU64::new(0));
        let (longest, mut before) = (Arc::clone(&longest_wait), work::done());
        let task = tokio::spawn(poll_fn(move |cx| {
            longest.fetch_max(work::done() - before, Relaxed);
            before = work::done();
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        Self { task, longest_wait }
    }

    async fn assert_short_waits(self) {
        tokio::task::yield_now().await;
        self.task.abort();
        let units = self.longest_wait.load(Relaxed);
        assert!((1_000..=WAIT_UNITS_MAX).contains(&units), "waited for {units} units of work");
    }
}

struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Stream {
    /// Opens a stream with a watcher on each key. Their ids count from 0.
    async fn open(world: &World, token: Option<&str>, keys: &[&'static str]) -> Self {
        let (requests, sent) = mpsc::channel(keys.len());
        let mut client = WatchClient::new(world.server.channel());
        let responses = client.watch(with_token(ReceiverStream::new(sent), token)).await;
        let mut stream = Self { requests, responses: responses.unwrap().into_inner() };
        for key in keys {
            stream.requests.send(create(key)).await.unwrap();
        }
        for _ in keys {
            let created = stream.next().await;
            assert!(created.created && !created.canceled, "{created:?}");
        }
        stream
    }

    async fn create(&mut self, key: &'static str) -> pb::WatchResponse {
        self.requests.send(create(key)).await.unwrap();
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

fn create(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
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

/// Opens a stream with these watchers. Before it is polled again, revokes the permission for `a`
/// but not that for `b`, and then writes to `written`.
async fn revoked_stream(keys: &[&'static str], written: &'static str) -> (World, Stream) {
    let world = World::with_auth(&[(Type::Read, "a", ""), (Type::Read, "b", "")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let stream = Stream::open(&world, Some(&ada), keys).await;
    let changes = async {
        world.change("RoleRevokePermission", &revoke("a", ""), &root).await;
        put(&world, written, &root).await;
    };
    // This blocks the thread on which the stream runs.
    std::thread::scope(|scope| {
        scope.spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(changes));
    });
    (world, stream)
}

#[tokio::test]
async fn many_idle_watchers_are_checked_in_steps_and_dropped_on_another_thread() {
    let (world, mut stream) = revoked_stream(&[vec!["b"; MANY], vec!["a"]].concat(), "c").await;
    let bystander = Bystander::start();
    assert_eq!(stream.cancellation().await, (MANY as i64, DENIED.to_owned()));
    drop(stream);
    let dropped = async {
        loop {
            // Counting the watchers is work too, so another thread does it.
            let hub = world.server.member().hub().clone();
            if tokio::task::spawn_blocking(move || hub.stats().watchers).await.unwrap() == 0 {
                break;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, dropped).await.expect("the watchers are dropped");
    bystander.assert_short_waits().await;
    world.server.stop().await;
}

#[tokio::test]
async fn a_revoked_watcher_that_no_step_has_reached_gets_no_event() {
    let (world, mut stream) = revoked_stream(&[vec!["b"; MANY], vec!["a"]].concat(), "a").await;
    assert_eq!(stream.cancellation().await, (MANY as i64, DENIED.to_owned()));
    world.server.stop().await;
}

#[tokio::test]
async fn the_events_of_many_revoked_watchers_are_discarded_in_steps() {
    let (world, mut stream) = revoked_stream(&vec!["a"; MANY], "a").await;
    let (bystander, mut ids) = (Bystander::start(), BTreeSet::new());
    while ids.len() < MANY {
        let (id, reason) = stream.cancellation().await;
        assert!(ids.insert(id) && reason == DENIED, "{id}: {reason}");
    }
    bystander.assert_short_waits().await;
    world.server.stop().await;
}

#[tokio::test]
async fn requests_without_a_response_are_processed_in_steps() {
    let world = World::without_auth().await;
    let framed = |request: pb::WatchRequest| {
        [vec![0, 0, 0, 0, request.encoded_len() as u8], request.encode_to_vec()].concat()
    };
    // One frame, because a gRPC client would yield between the requests.
    let body = [framed(pb::WatchRequest::default()).repeat(2 * MANY), framed(create("a"))].concat();
    let request = http::Request::post("/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc")
        .body(Full::new(Bytes::from(body)));
    let bystander = Bystander::start();
    let mut body = world.server.channel().call(request.unwrap()).await.unwrap().into_body();
    let frame = tokio::time::timeout(TIMEOUT, body.frame()).await.expect("a response arrives");
    let message = frame.unwrap().unwrap().into_data().unwrap();
    assert!(pb::WatchResponse::decode(&message[5..]).unwrap().created);
    bystander.assert_short_waits().await;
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
        name: "root".into(),
        password: "root's password".into(),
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

/// Servers with revd's own tokens and with JWTs, in which `ada` may use all keys.
async fn with_each_kind_of_token(test: impl AsyncFn(&World)) {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, [7; 32]).unwrap();
    for kind in ["simple", &format!("jwt,sign-method=HS256,priv-key={}", key.path().display())] {
        let world = World::on(Sim::new(1), |config| config.auth.token = kind.into()).await;
        world.enable_auth(&[(Type::Readwrite, "\0", "\0")]).await;
        test(&world).await;
        world.server.stop().await;
    }
}

fn new_password(user: &str) -> pb::AuthUserChangePasswordRequest {
    let (name, password) = (user.into(), format!("{user}'s password"));
    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() }
}

#[tokio::test]
async fn a_password_change_ends_the_streams_and_the_tokens_of_that_user() {
    with_each_kind_of_token(async |world| {
        let (ada, root) = (world.token("ada").await, world.token("root").await);
        let mut election = ElectionClient::new(world.server.channel());
        let campaign = CampaignRequest { name: "e".into(), lease: 0, value: "first".into() };
        election.campaign(with_token(campaign, Some(&root))).await.unwrap();
        let observed = election.observe(with_token(LeaderRequest { name: "e".into() }, Some(&ada)));
        let mut observed = observed.await.unwrap().into_inner();
        observed.message().await.unwrap();
        let mut stream = Stream::open(world, Some(&ada), &["a"]).await;
        let mut other = Stream::open(world, Some(&root), &["a"]).await;

        world.change("UserChangePassword", &new_password("ada"), &root).await;
        put(world, "a", &root).await;
        assert_eq!(stream.responses.message().await.unwrap_err().code(), tonic::Code::Unavailable);
        tokio::time::timeout(TIMEOUT, observed.message()).await.expect("it ends").unwrap_err();
        assert_eq!(other.event().await, 0);
        Stream::open(world, Some(&world.token("ada").await), &["a"]).await;

        world.change("UserChangePassword", &new_password("root"), &root).await;
        let again = "/etcdserverpb.Auth/UserChangePassword";
        let rejected = world.outcome(again, &new_password("root"), Some(&root)).await;
        assert_eq!(rejected.unwrap_err(), "etcdserver: invalid auth token");
    })
    .await;
}

#[tokio::test]
async fn changes_to_one_user_fail_no_call_of_another() {
    with_each_kind_of_token(async |world| {
        let (ada, root) = (world.token("ada").await, world.token("root").await);
        let is_changing = std::cell::Cell::new(true);
        let changes = async {
            for n in 0..100 {
                let name = format!("user{n}");
                let add =
                    pb::AuthUserAddRequest { name, options: NO_PASSWORD, ..Default::default() };
                world.change("UserAdd", &add, &root).await;
            }
            is_changing.set(false);
        };
        let calls = async {
            while is_changing.get() {
                put(world, "a", &ada).await;
                let get = pb::RangeRequest { key: "a".into(), ..Default::default() };
                world.outcome("/etcdserverpb.KV/Range", &get, Some(&ada)).await.unwrap();
            }
        };
        tokio::join!(changes, calls);
    })
    .await;
}
