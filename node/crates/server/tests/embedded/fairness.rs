//! Tests of fair admission. A blocked WAL keeps writes in flight, so no result depends on timing.

use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::{self as pb};
use revd_disk::{Operation, Sim};
use revd_net::connection::Connection;
use revd_server::config::Urls;
use revd_server::{Config, Server};
use revd_sim::disk::HookedDisk;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinHandle;
use tonic::{Code, Request};

use crate::ports::{self, Grpc};

/// Ten writes of this size fill the largest window.
const LARGE_BYTES: usize = 1 << 20;

struct Fixture {
    /// WAL writes wait while this is locked.
    wal: Arc<parking_lot::Mutex<()>>,
    server: Server,
    urls: Urls,
    _dir: TempDir,
}

impl Fixture {
    async fn start(set: impl FnOnce(&mut Config)) -> Self {
        let (dir, wal) = (tempfile::tempdir_in("/tmp").unwrap(), Arc::default());
        let mut config = ports::member(dir.path(), 0, 1);
        // This raises the request timeout, which a slow machine could otherwise reach.
        config.member.election_timeout = Duration::from_millis(30_000);
        set(&mut config);
        let lock: Arc<parking_lot::Mutex<()>> = Arc::clone(&wal);
        let disk = HookedDisk::before(Sim::new(1), move |call| {
            if call.operation == Operation::Write && call.path.iter().any(|part| part == "wal") {
                drop(lock.lock());
            }
            Ok(())
        });
        let urls = config.listen_client_urls.clone();
        let server = Server::start_on(Arc::new(disk), config).await.unwrap();
        Self { wal, server, urls, _dir: dir }
    }

    /// Blocks the WAL until the result is dropped.
    fn block_wal(&self) -> std::sync::mpsc::Sender<()> {
        let (unblock, unblocked) = std::sync::mpsc::channel();
        let (wal, blocked) = (Arc::clone(&self.wal), Arc::new(std::sync::Barrier::new(2)));
        let barrier = Arc::clone(&blocked);
        std::thread::spawn(move || {
            let _guard = wal.lock();
            barrier.wait();
            let _ = unblocked.recv();
        });
        blocked.wait();
        unblock
    }

    async fn connect(&self) -> Grpc {
        ports::channel(&self.urls).await
    }

    /// Waits until this many writes are in flight, and this many are queued.
    async fn wait_for(&self, in_flight: usize, queued: usize) {
        let pending = format!("\netcd_server_proposals_pending {in_flight}\n");
        ports::wait_for_body(&self.urls, "/metrics", &pending).await;
        let length = format!("\nrevd_write_queue_length {queued}\n");
        ports::wait_for_body(&self.urls, "/metrics", &length).await;
    }

    /// Enables authentication, and returns a token for each user. All have the role `root`.
    async fn tokens(&self) -> [String; 2] {
        let mut auth = AuthClient::new(self.server.channel());
        let (names, mut tokens) = (["root", "ada"], Vec::new());
        auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await.unwrap();
        for name in names {
            let (user, password, role) = (name.to_owned(), name.into(), "root".into());
            let add = pb::AuthUserAddRequest { name: name.into(), password, ..Default::default() };
            auth.user_add(add).await.unwrap();
            auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.unwrap();
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        for name in names {
            let login = pb::AuthenticateRequest { name: name.into(), password: name.into() };
            tokens.push(auth.authenticate(login).await.unwrap().into_inner().token);
        }
        tokens.try_into().unwrap()
    }
}

fn origin() -> http::Uri {
    http::Uri::from_static("http://localhost")
}

/// Starts a put, which returns its revision.
fn put(channel: &Grpc, token: Option<&str>, bytes: usize) -> JoinHandle<i64> {
    let put =
        pb::PutRequest { key: "k".into(), value: vec![7; bytes].into(), ..Default::default() };
    let (mut kv, mut request) =
        (KvClient::with_origin(channel.clone(), origin()), Request::new(put));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    tokio::spawn(async move { kv.put(request).await.unwrap().get_ref().header.unwrap().revision })
}

#[tokio::test]
async fn another_connection_and_a_compaction_overtake_a_flood() {
    let fixture = Fixture::start(|_| {}).await;
    let (greedy, modest) = (fixture.connect().await, fixture.connect().await);
    let blocked = fixture.block_wal();
    let flood: Vec<_> = (0..20).map(|_| put(&greedy, None, LARGE_BYTES)).collect();
    fixture.wait_for(10, 10).await;
    let small = put(&modest, None, 1);
    fixture.wait_for(11, 10).await;
    let mut kv = KvClient::with_origin(greedy, origin());
    let compact = pb::CompactionRequest { revision: 1, physical: false };
    let compacted = tokio::spawn(async move { kv.compact(compact).await });
    fixture.wait_for(12, 10).await;
    drop(blocked);
    assert_eq!(small.await.unwrap(), 1 + 10 + 1);
    compacted.await.unwrap().unwrap();
    for put in flood {
        put.await.unwrap();
    }
    ports::wait_for_body(&fixture.urls, "/metrics", "revd_write_queue_wait_seconds_count 10\n")
        .await;
}

#[tokio::test]
async fn a_user_has_one_share_on_all_connections() {
    let fixture = Fixture::start(|config| config.auth.bcrypt_cost = 4).await;
    let [greedy, modest] = fixture.tokens().await;
    let blocked = fixture.block_wal();
    for _ in 0..12 {
        put(&fixture.connect().await, Some(&greedy), LARGE_BYTES);
    }
    fixture.wait_for(10, 2).await;
    let shared = fixture.connect().await;
    let queued = put(&shared, Some(&greedy), 1);
    fixture.wait_for(10, 3).await;
    let admitted = put(&shared, Some(&modest), 1);
    fixture.wait_for(11, 3).await;
    drop(blocked);
    assert_eq!(admitted.await.unwrap(), 1 + 10 + 1);
    assert!(queued.await.unwrap() > 1 + 10 + 1);
}

#[tokio::test]
async fn cancelled_calls_leave_the_queue_but_not_the_window() {
    let fixture = Fixture::start(|_| {}).await;
    let (channel, blocked) = (fixture.connect().await, fixture.block_wal());
    let flood: Vec<_> = (0..12).map(|_| put(&channel, None, LARGE_BYTES)).collect();
    fixture.wait_for(10, 2).await;
    flood.iter().for_each(JoinHandle::abort);
    fixture.wait_for(0, 0).await;
    let next = put(&channel, None, 1);
    fixture.wait_for(0, 1).await;
    drop(blocked);
    assert_eq!(next.await.unwrap(), 1 + 10 + 1);
}

#[tokio::test]
async fn a_queued_write_times_out_and_is_not_applied() {
    let fixture =
        Fixture::start(|config| config.member.election_timeout = Duration::from_millis(300)).await;
    let (channel, blocked) = (fixture.connect().await, fixture.block_wal());
    let value = vec![7; LARGE_BYTES].into();
    let request = pb::PutRequest { key: "k".into(), value, ..Default::default() };
    let call =
        async |_| KvClient::with_origin(channel.clone(), origin()).put(request.clone()).await;
    let results = futures_util::future::join_all((0..12).map(call)).await;
    let errors = Vec::from_iter(results.into_iter().map(Result::unwrap_err));
    let count = |text| errors.iter().filter(|error| error.message() == text).count();
    // Only the writes that have left the queue may still be applied.
    assert_eq!(count("etcdserver: request timed out"), 10);
    assert_eq!(count("etcdserver: too many requests"), 2);
    fixture.wait_for(0, 0).await;
    drop(blocked);
    assert!(put(&channel, None, 1).await.unwrap() <= 1 + 10 + 1);
}

#[tokio::test]
async fn json_and_v2_writes_are_queued_too() {
    let fixture = Fixture::start(|config| config.enable_v2 = true).await;
    let (channel, blocked) = (fixture.connect().await, fixture.block_wal());
    let flood: Vec<_> = (0..10).map(|_| put(&channel, None, LARGE_BYTES)).collect();
    fixture.wait_for(10, 0).await;
    // Too large for the reserve.
    let value = "a".repeat(200_000);
    let mut streams = Vec::new();
    for (line, kind, body) in [
        ("POST /v3/kv/put", "json", format!(r#"{{"key":"aw==","value":"{value}"}}"#)),
        ("PUT /v2/keys/k", "x-www-form-urlencoded", format!("value={value}")),
    ] {
        let url = fixture.urls.iter().next().unwrap();
        let mut stream = Connection::dial(url.as_str()).await.unwrap();
        let head = format!("{line} HTTP/1.1\r\nhost: a\r\ncontent-type: application/{kind}");
        let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        streams.push(stream);
        fixture.wait_for(10, streams.len()).await;
    }
    drop(blocked);
    for put in flood {
        put.await.unwrap();
    }
    fixture.wait_for(0, 0).await;
}

#[tokio::test]
async fn priority_calls_work_on_a_connection_without_memory() {
    let fixture = Fixture::start(|config| config.reloadable.max_client_bytes = 1 << 20).await;
    let channel = fixture.connect().await;
    let mut lease = LeaseClient::with_origin(channel.clone(), origin());
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 600 };
    lease.lease_grant(grant).await.unwrap();
    let (mut watch, mut watches) =
        (WatchClient::with_origin(channel.clone(), origin()), Vec::new());
    let rejected = loop {
        match watch.watch(tokio_stream::pending::<pb::WatchRequest>()).await {
            Ok(stream) => watches.push(stream),
            Err(status) => break status,
        }
    };
    assert_eq!(rejected.code(), Code::ResourceExhausted);
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 1 });
    let mut renewed = lease.lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
    let compact = pb::CompactionRequest { revision: 1, physical: false };
    KvClient::with_origin(channel.clone(), origin()).compact(compact).await.unwrap();
    let mut cluster = ClusterClient::with_origin(channel, origin());
    cluster.member_list(pb::MemberListRequest::default()).await.unwrap();
}
