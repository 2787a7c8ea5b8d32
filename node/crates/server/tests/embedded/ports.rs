//! Tests of how a server's listeners respond during startup, without a leader, and at shutdown.
//!
//! The client, metrics and peer listeners are all Unix sockets here.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_disk::Sim;
use revd_mvcc::Put;
use revd_net::connection::Connection;
use revd_replica::{Caller, Command};
use revd_server::config::{Discovery, Registry, Urls};
use revd_server::member::memory::MemoryGuard;
use revd_server::{Config, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;
use tonic::body::Body;

/// How long a test waits for an expected event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of member `n` of a new cluster, with its sockets in `dir`.
pub fn member(dir: &Path, n: usize, size: usize) -> Config {
    let url = |name: &str, n: usize| format!("unix://{}/{name}{n}", dir.display());
    let urls = |name: &str| Urls::parse(&url(name, n)).expect("the URL of a socket");
    let members = (0..size).map(|n| format!("m{n}={}", url("peer", n)));
    let mut config = Config::new(format!("m{n}"), "data");
    config.initial_cluster = members.collect::<Vec<_>>().join(",");
    config.listen_peer_urls = urls("peer");
    config.initial_advertise_peer_urls = urls("peer");
    config.listen_client_urls = urls("client");
    config.advertise_client_urls = urls("client");
    config.listen_metrics_urls = urls("metrics");
    config.member.heartbeat_interval = Duration::from_millis(30);
    config.member.election_timeout = Duration::from_millis(300);
    config
}

/// Starts a server on its own simulated disk.
fn start(config: Config) -> tokio::task::JoinHandle<Server> {
    let disk = Arc::new(Sim::new(1));
    tokio::spawn(async move { Server::start_on(disk, config).await.expect("the server starts") })
}

/// Sends a GET request. Returns the status and the body, or `None` if the connection fails.
async fn get(urls: &Urls, host: &str, path: &str) -> Option<(u16, String)> {
    request(urls, host, &format!("GET {path}")).await
}

async fn request(urls: &Urls, host: &str, what: &str) -> Option<(u16, String)> {
    let url = urls.iter().next().expect("there is a URL");
    let mut stream = Connection::dial(url.as_str()).await.ok()?;
    let request = format!("{what} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// Polls `path` until the body contains `expected`. Returns the status of that response.
pub async fn wait_for_body(urls: &Urls, path: &str, expected: &str) -> u16 {
    let start = Instant::now();
    loop {
        let response = get(urls, "a", path).await;
        if let Some((status, body)) = &response
            && body.contains(expected)
        {
            return *status;
        }
        assert!(
            start.elapsed() < TIMEOUT,
            "{expected:?} is not in the response to {path}: {response:?}"
        );
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// A gRPC connection over a socket.
#[derive(Clone)]
pub struct Grpc(http2::SendRequest<Body>);

impl tower_service::Service<http::Request<Body>> for Grpc {
    type Response = http::Response<Body>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.0.send_request(request);
        Box::pin(async move { Ok(response.await?.map(Body::new)) })
    }
}

pub async fn channel(urls: &Urls) -> Grpc {
    let url = urls.iter().next().expect("there is a URL");
    let stream = Connection::dial(url.as_str()).await.expect("the server is listening");
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = handshake.expect("the connection is new");
    tokio::spawn(connection);
    Grpc(sender)
}

async fn connect(urls: &Urls) -> KvClient<Grpc> {
    KvClient::with_origin(channel(urls).await, http::Uri::from_static("http://localhost"))
}

fn put() -> PutRequest {
    PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_quorum_serves_requests_that_need_no_leader() {
    let dir = tempfile::tempdir_in("/tmp").expect("a directory");
    let configs = [0, 1, 2].map(|n| member(dir.path(), n, 3));
    let first = start(configs[0].clone());
    for urls in [&configs[0].listen_metrics_urls, &configs[0].listen_client_urls] {
        assert_eq!(wait_for_body(urls, "/health", "RAFT NO LEADER").await, 503);
        assert_eq!(get(urls, "a", "/livez").await, Some((200, "ok\n".to_owned())));
        let line = "[-]linearizable_read failed: range error: etcdserver: no leader\n";
        assert_eq!(wait_for_body(urls, "/readyz", line).await, 503);
        assert_eq!(wait_for_body(urls, "/metrics", "\netcd_server_has_leader 0\n").await, 200);
    }
    let mut kv = connect(&configs[0].listen_client_urls).await;
    let key = || "k".into();
    let serializable = RangeRequest { key: key(), serializable: true, ..Default::default() };
    assert_eq!(kv.range(serializable).await.expect("it needs no leader").into_inner().count, 0);
    // The first call waits for a leader and times out. Later calls then fail immediately.
    kv.put(put()).await.expect_err("there is no leader");
    let error = kv.put(put()).await.expect_err("there is no leader");
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
    let linearizable = RangeRequest { key: key(), ..Default::default() };
    assert_eq!(kv.range(linearizable).await.expect_err("as above").code(), Code::Unavailable);

    let others = [start(configs[1].clone()), start(configs[2].clone())];
    let first = first.await.expect("it starts once its peers are up");
    kv.put(put()).await.expect("there is a leader");
    let [second, third] = others;
    let (second, third) = (second.await.expect("it starts"), third.await.expect("it starts"));
    assert_eq!(wait_for_body(&configs[2].listen_client_urls, "/health", "true").await, 200);

    // Members that stop together must not wait to transfer leadership to each other. Such a
    // transfer would take the whole request timeout to fail.
    let limit = configs[0].member.request_timeout();
    let stops = async { tokio::join!(first.stop(), second.stop(), third.stop()) };
    assert!(tokio::time::timeout(limit / 2, stops).await.is_ok(), "a member waits for the others");
    let left = std::fs::read_dir(dir.path()).expect("it is there").count();
    assert_eq!(left, 0, "the files of the sockets are removed");
}

#[tokio::test]
async fn health_checks_report_that_discovery_is_in_progress() {
    let dir = tempfile::tempdir_in("/tmp").expect("a directory");
    let mut config = member(dir.path(), 0, 1);
    // A discovery service that never responds.
    let registry = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    config.discovery = Some(Discovery::Registry(Registry {
        tls: Default::default(),
        endpoints: vec![registry.local_addr().expect("an address").to_string()],
        token: "t".to_owned(),
        dial_timeout: TIMEOUT,
        request_timeout: TIMEOUT,
    }));
    let urls = config.listen_client_urls.clone();
    let starting = start(config);
    assert_eq!(
        wait_for_body(&urls, "/health", "STARTING: looking for the other members").await,
        503
    );
    assert_eq!(wait_for_body(&urls, "/readyz", "the member is starting").await, 503);
    let error = "{\"code\":14,\"message\":\"the member is starting\"}".to_owned();
    assert_eq!(request(&urls, "a", "POST /v3/kv/range").await, Some((503, error)));
    assert_eq!(get(&urls, "a", "/livez").await, Some((200, "ok\n".to_owned())));
    starting.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_and_grpc_may_have_ports_of_their_own() {
    let dir = tempfile::tempdir_in("/tmp").expect("a directory");
    let mut config = member(dir.path(), 0, 1);
    let http = Urls::parse(&format!("unix://{}/http", dir.path().display())).expect("a URL");
    config.listen_client_http_urls = http.clone();
    config.host_whitelist = vec!["here".to_owned()];
    let (clients, metrics) =
        (config.listen_client_urls.clone(), config.listen_metrics_urls.clone());
    let server = start(config.clone()).await.expect("it starts");
    let status = async |urls, host| get(urls, host, "/health").await.map(|(status, _)| status);
    assert_eq!(status(&http, "here:1").await, Some(200));
    assert_eq!(status(&http, "there").await, Some(421));
    assert_eq!(status(&metrics, "there").await, Some(200), "monitoring is not restricted");
    let (code, why) = get(&clients, "here", "/health").await.expect("a response");
    assert!(code == 404 && why.contains("serves only gRPC"), "{why}");
    connect(&clients).await.put(put()).await.expect("it is gRPC");
    connect(&http).await.put(put()).await.expect_err("gRPC is not served there");

    config.listen_client_http_urls = clients;
    let error =
        Server::start_on(Arc::new(Sim::new(1)), config).await.err().expect("the start fails");
    assert!(error.to_string().starts_with("cannot bind both --listen-client-urls and"));
    server.stop().await;
}

#[tokio::test]
async fn a_cancelled_proposal_keeps_its_reservation_while_it_is_in_the_log() {
    let dir = tempfile::tempdir_in("/tmp").expect("a directory");
    let disks = [1, 2].map(|seed| Arc::new(Sim::new(seed)));
    let start = async |n: usize| {
        let (disk, mut config) = (Arc::clone(&disks[n]), member(dir.path(), n, 2));
        config.member.election_timeout = Duration::from_millis(1_000);
        Server::start_on(disk, config).await.expect("the server starts")
    };
    let mut servers = Vec::from(<[Server; 2]>::from(tokio::join!(start(0), start(1))));
    servers[0].member().barrier().await.expect("there is a leader");
    let leads =
        |server: &Server| server.member().status().leader == server.member().status().member_id;
    let follower = usize::from(leads(&servers[0]));
    servers.remove(follower).stop().await;

    let (leader, reservation) = (servers[0].member(), Arc::new(()));
    let command = || Command::Put(Put::new("k", "v"));
    let guard = MemoryGuard::new(Arc::clone(&reservation));
    guard.sync_scope(|| drop(leader.write(&Caller::Internal, command())));
    leader.lease_ids().await.expect("the core has taken the proposal by now");
    // On a very busy machine the leader may already have stepped down, and then drops the proposal
    // at once.
    let is_in_log = leads(&servers[0]);
    leader.write(&Caller::Internal, command()).await.expect_err("there is no quorum");
    assert!(!is_in_log || Arc::strong_count(&reservation) == 2, "it was released too early");

    servers.push(start(follower).await);
    let end = Instant::now() + TIMEOUT;
    while Arc::strong_count(&reservation) > 1 {
        assert!(Instant::now() < end, "it is never released");
        let _ = leader.write(&Caller::Internal, command()).await;
    }
    for server in servers {
        server.stop().await;
    }
}
