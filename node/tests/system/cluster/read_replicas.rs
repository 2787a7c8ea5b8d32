//! Learners that serve clients. The guide's examples and the robustness checker cover more calls.

use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};
use revd_requires::requires;
use rustix::process::Signal;
use tokio_stream::StreamExt;

use crate::advice::shell;
use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};
use crate::support::http;

/// Adds and starts a learner, and waits until it has started.
async fn add_learner(cluster: &mut Cluster, flags: &[&str]) -> usize {
    let (n, _) = eventually(async || cluster.add(0, true).await).await;
    cluster.start_member_with(n, flags);
    cluster.server(n).logs("ready to serve client requests").await;
    n
}

async fn is_ready(cluster: &Cluster, n: usize) -> bool {
    let (method, path) = ("GET".to_owned(), "/readyz".to_owned());
    let request = http::Request { method, path, headers: Vec::new(), body: None };
    let client = http::Client::new(&cluster.client_urls()[n]);
    client.send(&request).await.unwrap().1 == b"ok\n"
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn eight_replicas_serve_reads_are_not_promoted_and_are_not_needed_for_writes() {
    let mut cluster =
        Cluster::start_with(1, &["--max-learners=9", "--experimental-promote-learners"]);
    for _ in 0..8 {
        add_learner(&mut cluster, &["--read-replica"]).await;
    }
    for n in 1..=8 {
        put(&mut cluster.kv(n).await, "key", &n.to_string()).await.unwrap();
        assert_eq!(get(&mut cluster.kv(9 - n).await, "key", false).await, Some(n.to_string()));
        assert!(is_ready(&cluster, n).await);
    }
    (1..=8).for_each(|n| cluster.server(n).signal(Signal::STOP));
    put(&mut cluster.kv(0).await, "key", "alone").await.unwrap();
    (1..=8).for_each(|n| cluster.server(n).signal(Signal::CONT));
    // The leader has passed over the others by the time that it promotes this one.
    let last = add_learner(&mut cluster, &[]).await;
    eventually(async || put(&mut cluster.kv(last).await, "key", "voter").await).await;
    assert_eq!(cluster.list(0).await.iter().filter(|it| it.is_learner).count(), 8);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_replica_without_its_leader_ends_watches_that_require_one_and_is_not_ready() {
    let mut cluster = Cluster::start(1);
    let replica = add_learner(&mut cluster, &["--read-replica"]).await;
    let create = WatchCreateRequest { key: "key".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request =
        tonic::Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut client = WatchClient::new(cluster.connect(replica).await);
    let mut responses = client.watch(request).await.unwrap().into_inner();
    assert!(responses.next().await.unwrap().unwrap().created);
    // Its connections stay open, as in a partition.
    cluster.server(0).signal(Signal::STOP);
    assert_eq!(responses.next().await.unwrap().unwrap_err().message(), "etcdserver: no leader");
    assert!(!is_ready(&cluster, replica).await);
    cluster.server(0).signal(Signal::CONT);
    put_with_retry(&mut cluster.kv(replica).await, "key", "value").await;
    assert!(is_ready(&cluster, replica).await);
}

#[tokio::test]
async fn progress_at_a_replica_covers_the_writes_before_the_request() {
    // A paused replica must not lose its leader, however slow the machine is.
    let mut cluster = Cluster::start_with(1, &["--election-timeout=30000"]);
    let replica = add_learner(&mut cluster, &["--read-replica"]).await;
    let (sender, requests) = tokio::sync::mpsc::unbounded_channel();
    let send = |request| sender.send(WatchRequest { request_union: Some(request) }).unwrap();
    let create = WatchCreateRequest { key: "quiet".into(), ..WatchCreateRequest::default() };
    send(RequestUnion::CreateRequest(create));
    let mut client = WatchClient::new(cluster.connect(replica).await);
    let requests = tokio_stream::wrappers::UnboundedReceiverStream::new(requests);
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    let mut revision = async || responses.next().await.unwrap().unwrap().header.unwrap().revision;
    let (first, mut voter) = (revision().await, cluster.kv(0).await);
    for writes in 1..=20 {
        cluster.server(replica).signal(Signal::STOP);
        put(&mut voter, "busy", "value").await.unwrap();
        send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        cluster.server(replica).signal(Signal::CONT);
        assert_eq!(revision().await, first + writes);
    }
}

#[requires(curl)]
#[tokio::test]
async fn a_replica_serves_leases_locks_elections_logins_and_json() {
    let mut cluster = Cluster::start_with(2, &["--bcrypt-cost=4"]);
    let replica = add_learner(&mut cluster, &["--read-replica"]).await;
    let url = &cluster.client_urls()[replica];
    let script = format!(
        r#"export ETCDCTL_ENDPOINTS={url}
        lease=$(revctl lease grant 60 | cut -d' ' -f2)
        revctl lease keep-alive --once $lease; revctl lease timetolive $lease
        revctl lock job echo locked
        curl -sf {url}/v3/election/campaign -d "{{\"name\":\"ZQ==\",\"lease\":\"$((0x$lease))\"}}"
        revctl doctor || true
        revctl user add root:secret; revctl user grant-role root root; revctl auth enable
        revctl --user root:secret put key value"#
    );
    let output = shell(env!("CARGO_TARGET_TMPDIR").as_ref(), &script);
    for text in ["keepalived", "remaining", "locked", r#""leader":{"#, "three voters", "\nOK\n"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert!(!output.contains("promote"), "{output}");
}
