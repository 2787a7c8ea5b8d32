//! Tests cluster discovery through the v3 and v2 APIs, with revd and Debian's etcd as the discovery
//! service.

use std::process::Stdio;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{MemberListRequest, PutRequest, RangeRequest};
use revd_requires::requires;
use revd_server::config::{Discovery, Service, Urls};
use revd_server::internal::{self, DiscoveryError};
use tonic::transport::Channel;

use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::users::{PASSWORD, add_users};
use crate::support::v2::{send, wait_for_v2};
use crate::support::{self, Server, free_port, revd, scratch};

async fn put(kv: &mut KvClient<Channel>, key: &str, value: &str) {
    let start = Instant::now();
    loop {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        match kv.put(PutRequest { key, value, ..PutRequest::default() }).await {
            Ok(_) => return,
            Err(status) => assert!(start.elapsed() < WAIT_TIMEOUT, "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Flags of a member that uses discovery. The empty `--initial-cluster` replaces the one that the
/// test's server sets.
fn flags<'a>(name: &'a str, endpoints: &'a str, token: &'a str) -> Vec<&'a str> {
    let mut flags = vec!["--name", name, "--initial-cluster="];
    flags.extend(["--discovery-endpoints", endpoints, "--discovery-token", token]);
    flags
}

/// Starts a member that must fail, and returns the reason in its last line.
fn rejected(endpoints: &str, token: &str) -> String {
    let (dir, peer) = (scratch(), format!("http://127.0.0.1:{}", free_port()));
    let client = format!("http://127.0.0.1:{}", free_port());
    let output = revd()
        .current_dir(dir.path())
        .args(flags("late", endpoints, token))
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    let line: serde_json::Value = serde_json::from_str(stderr.lines().last().unwrap()).unwrap();
    assert_eq!(line["msg"], "discovery failed");
    line["error"].as_str().unwrap().to_owned()
}

/// Three members find each other in a running cluster. A fourth finds that the new cluster is full.
async fn find_each_other(mut registry: Server) {
    let mut kv = KvClient::new(registry.connect().await);
    let url = registry.client_url.clone();
    // Nothing listens on the first endpoint, so the member must try the next one.
    let endpoints = format!("127.0.0.1:{},{url}", free_port());
    assert!(rejected(&endpoints, "t").contains("no size of the cluster is written at /_etcd/"));
    put(&mut kv, "/_etcd/registry/t/_config/size", "many").await;
    let bad = rejected(&endpoints, "t");
    assert!(bad.ends_with("/_etcd/registry/t/_config/size is \"many\""), "{bad}");
    put(&mut kv, "/_etcd/registry/t/_config/size", "3").await;

    let dirs = [scratch(), scratch(), scratch()];
    let start = |n: usize| {
        let name = format!("m{n}");
        Server::start_with(revd(), dirs[n].path(), &flags(&name, &endpoints, "t"))
    };
    let mut members: Vec<Server> = (0..3).map(start).collect();
    for member in &mut members {
        let mut kv = KvClient::new(member.connect().await);
        put(&mut kv, "k", "v").await;
        let list = MemberListRequest { linearizable: true };
        let list = ClusterClient::new(member.connect().await).member_list(list).await.unwrap();
        assert_eq!(list.into_inner().members.len(), 3);
    }
    assert!(rejected(&endpoints, "t").contains("discovery: cluster is full"));
    let prefix = "/_etcd/registry/t/members/";
    let all = RangeRequest {
        key: prefix.into(),
        range_end: "/_etcd/registry/t/members0".into(),
        ..RangeRequest::default()
    };
    let kvs = kv.range(all).await.unwrap().into_inner().kvs.decode().unwrap();
    assert_eq!(kvs.len(), 3, "the fourth has not registered");
    // From now on, the new cluster does not need the running one.
    registry.kill();
    put(&mut KvClient::new(members[0].connect().await), "k", "w").await;
}

#[tokio::test]
async fn members_find_each_other_in_revd() {
    let dir = scratch();
    find_each_other(Server::start(dir.path())).await;
}

#[requires(etcd)]
#[tokio::test]
async fn members_find_each_other_in_etcd() {
    let dir = scratch();
    find_each_other(Server::start_with(support::command("etcd"), dir.path(), &[])).await;
}

#[tokio::test]
async fn discovery_works_with_authentication() {
    let dirs = [scratch(), scratch()];
    let mut registry = Server::start_with(revd(), dirs[0].path(), &["--bcrypt-cost=4"]);
    let channel = registry.connect().await;
    put(&mut KvClient::new(channel.clone()), "/_etcd/registry/t/_config/size", "1").await;
    add_users(channel, "finder", "/_etcd/registry/").await.unwrap();
    let url = registry.client_url.clone();
    let nobody = rejected(&url, "t");
    assert!(nobody.contains("user name is empty"), "{nobody}");
    assert!(nobody.contains("Check --discovery-user"), "{nobody}");

    let mut member = revd();
    member.env("ETCD_DISCOVERY_PASSWORD", PASSWORD).args(["--discovery-user", "finder"]);
    let mut member = Server::start_with(member, dirs[1].path(), &flags("m", &url, "t"));
    put(&mut KvClient::new(member.connect().await), "k", "v").await;
}

/// The settings of a member after discovery at `url`.
async fn discover(url: &str, name: &str) -> Result<revd_server::Config, DiscoveryError> {
    let mut config = revd_server::Config::default();
    config.name = name.to_owned();
    config.initial_advertise_peer_urls = Urls::parse(&format!("http://{name}:2380")).unwrap();
    let (url, proxy) = (url.to_owned(), String::new());
    config.discovery = Some(Discovery::Service(Service { url, proxy }));
    internal::discover(&mut config).await.map(|()| config)
}

#[requires(etcd)]
#[tokio::test]
async fn members_find_each_other_in_the_v2_api() {
    for program in ["etcd", env!("CARGO_BIN_EXE_revd")] {
        let dir = scratch();
        let server =
            Server::start_with(support::command(program), dir.path(), &["--enable-v2=true"]);
        find_each_other_by_v2(server).await;
    }
}

async fn find_each_other_by_v2(mut server: Server) {
    server.connect().await;
    wait_for_v2(&server.client_url);
    let url = &format!("{}/v2/keys/clusters/one", server.client_url);
    let missing = discover(url, "m1").await.unwrap_err();
    assert_eq!(missing, DiscoveryError::NoSize(format!("{url}/_config/size")));
    let set = support::command("etcdctl")
        .env("ETCDCTL_API", "2")
        .args(["--no-sync", "--endpoints", &server.client_url])
        .args(["set", "/clusters/one/_config/size", "2"])
        .output()
        .unwrap();
    assert!(set.status.success(), "{set:?}");

    let (first, second) = tokio::join!(discover(url, "m1"), discover(url, "m2"));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert_eq!(first.initial_cluster, second.initial_cluster);
    assert_eq!(&first.initial_cluster_token, url);
    assert_eq!(internal::found(&first).unwrap().founders.len(), 2);
    assert_eq!(discover(url, "m3").await.unwrap_err(), DiscoveryError::Full);
    // A member that has lost its data directory must not bootstrap the cluster again.
    let again = discover(url, "m1").await.unwrap_err();
    assert!(matches!(again, DiscoveryError::DuplicateId { .. }), "{again}");
}

/// Requests a new discovery URL from revd.
async fn new_directory(registry: &mut Server, size: usize) -> String {
    registry.connect().await;
    wait_for_v2(&registry.client_url);
    let mut response = send(&registry.client_url, &format!("GET /new?size={size}"));
    let url = response.rest();
    assert!(url.contains("/v2/keys/_etcd/registry/"), "{} {url:?}", response.status);
    url
}

#[requires(etcd)]
#[tokio::test]
async fn revd_creates_discovery_urls_for_revd_and_etcd_clusters() {
    let dir = scratch();
    let mut registry = Server::start_with(revd(), dir.path(), &["--enable-v2"]);
    for program in ["etcd", env!("CARGO_BIN_EXE_revd")] {
        let url = new_directory(&mut registry, 2).await;
        let dirs = [scratch(), scratch()];
        let start = |n: usize| {
            let name = format!("m{n}");
            let flags = ["--name", &name, "--initial-cluster=", "--discovery", &url];
            Server::start_with(support::command(program), dirs[n].path(), &flags)
        };
        let mut members = [start(0), start(1)];
        for member in &mut members {
            put(&mut KvClient::new(member.connect().await), "k", "v").await;
            let list = MemberListRequest::default();
            let list = ClusterClient::new(member.connect().await).member_list(list).await.unwrap();
            assert_eq!(list.into_inner().members.len(), 2, "{program}");
        }
    }
}
