//! Learners that serve clients. The guide's examples and the robustness checker cover more calls.

use std::time::Duration;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use revd_requires::requires;
use rustix::process::Signal;
use tokio::task::spawn_blocking;
use tokio_stream::StreamExt;

use crate::advice::shell;
use crate::robustness::links::{Links, Sent};
use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};
use crate::support::etcds::last_release;
use crate::support::{Server, free_port, http};

/// Adds and starts a learner, and waits until it has started.
async fn add_learner(cluster: &mut Cluster, flags: &[&str]) -> usize {
    let (n, _) = eventually(async || cluster.add(0, true).await).await;
    cluster.start_member_with(n, flags);
    cluster.server(n).logs("ready to serve client requests").await;
    n
}

async fn page(cluster: &Cluster, n: usize, method: &str, path: &str) -> String {
    let (method, path) = (method.to_owned(), path.to_owned());
    let request = http::Request { method, path, headers: Vec::new(), body: None };
    let client = http::Client::new(&cluster.members[n].client_url());
    // A replica that is cut off closes the connections that it has.
    String::from_utf8(eventually(async || client.send(&request).await).await.1.to_vec()).unwrap()
}

async fn is_ready(cluster: &Cluster, n: usize) -> bool {
    page(cluster, n, "GET", "/readyz").await == "ok\n"
}

async fn lag_seconds(cluster: &Cluster) -> u64 {
    let metrics = page(cluster, 3, "GET", "/metrics").await;
    let lag = metrics.lines().find_map(|it| it.strip_prefix("revd_member_lag_seconds "));
    lag.unwrap().parse().unwrap()
}

/// Three voters and the replica 3, whose links can be cut.
async fn start_with_relays() -> (Cluster, Links) {
    let (mut cluster, mut links) = (Cluster::configure(3, "http", &[]), Links::default());
    cluster.flags.extend(["--read-replica", "--strict-reconfig-check=false"].map(String::from));
    for n in 0..4 {
        if n == 3 {
            eventually(async || cluster.add(0, true).await).await;
        }
        let port = free_port();
        cluster.members[n].flags.push(format!("--listen-peer-urls=http://127.0.0.1:{port}"));
        cluster.start_member(n);
        links.add(cluster.server(n).id(), cluster.members[n].ports.1, port).await;
    }
    put_with_retry(&mut cluster.kv(3).await, "key", "first").await;
    (cluster, links)
}

/// Cuts links until `observe` has finished.
async fn while_cut(links: &Links, cut: &[[usize; 2]], observe: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = links.cut(cut, Duration::from_secs(60), Sent::ArrivesLate) => panic!("timed out"),
        () = observe => links.heal(),
    }
}

/// A watch of `key`, which has been created.
async fn watch(
    cluster: &mut Cluster,
    n: usize,
    requires_leader: bool,
) -> tonic::Streaming<WatchResponse> {
    let create = WatchCreateRequest { key: "key".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut requests =
        tonic::Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
    if requires_leader {
        requests.metadata_mut().insert("hasleader", "true".parse().unwrap());
    }
    let mut client = WatchClient::new(cluster.connect(n).await);
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    assert!(responses.next().await.unwrap().unwrap().created);
    responses
}

#[tokio::test]
async fn the_role_needs_no_flag_and_a_promotion_needs_a_confirmation() {
    let mut cluster = Cluster::start(1);
    put_with_retry(&mut cluster.kv(0).await, "key", "value").await;
    let (voter, mut member) = (cluster.client_urls().remove(0), cluster.next_member().unwrap());
    let revctl = |words: &str| {
        let script = format!("revctl --endpoints {voter} {words} 2>&1 || echo failed");
        shell(env!("CARGO_TARGET_TMPDIR").as_ref(), &script)
    };
    let added = revctl(&format!("member add m1 --read-replica --peer-urls {}", member.peer_url()));
    assert!(added.contains("added as read replica") && !added.contains("ETCD_READ"), "{added}");
    let id = added.split_whitespace().nth(1).unwrap();
    member.initial_cluster =
        format!("m0={},m1={}", cluster.members[0].peer_url(), member.peer_url());
    cluster.members.push(member);
    cluster.start_member(1);
    put_with_retry(&mut cluster.kv(1).await, "key", "replica").await;
    // The flag gives a learner the role, which outlasts the flag. Neither uses up --max-learners.
    let flagged = add_learner(&mut cluster, &["--read-replica"]).await;
    cluster.kill(flagged);
    cluster.start_member(flagged);
    put_with_retry(&mut cluster.kv(flagged).await, "key", "flagged").await;
    let (_, learner) = cluster.add(0, true).await.unwrap();
    cluster.remove(0, learner).await.unwrap();

    assert_eq!(revctl("member list").matches(", true, read replica\n").count(), 2);
    assert!(revctl("doctor").contains("Read replicas: m"));
    let rejected = revctl(&format!("member promote {id}"));
    assert!(rejected.contains(&format!("member promote --read-replica {id}`")), "{rejected}");
    assert!(revctl(&format!("member promote --read-replica {id}")).contains("promoted in"));
    assert_eq!(revctl("member list").matches("read replica").count(), 1);
}

#[requires(last_release)]
#[tokio::test]
async fn a_replica_serves_during_an_upgrade_and_a_rollback_in_either_order() {
    let mut cluster = Cluster::configure(1, "http", &[]);
    let (old, new) = (last_release(), cluster.program.clone());
    cluster.run(&old).await;
    cluster.add(0, true).await.unwrap();
    cluster.members[1].flags.push("--read-replica".to_owned());
    let steps = [(1, &old), (1, &new), (0, &new), (1, &old), (0, &old), (0, &new), (1, &new)];
    for (step, (n, program)) in steps.into_iter().enumerate() {
        cluster.members[n].server.take().map(Server::terminate);
        cluster.start_program(n, program);
        let (mut kv, value) = (cluster.kv(1).await, step.to_string());
        eventually(async || put(&mut kv, "key", &value).await).await;
        assert_eq!(get(&mut cluster.kv(0).await, "key", false).await, Some(value));
        assert!(is_ready(&cluster, 1).await);
    }
    eventually(async || {
        let members = cluster.list(0).await;
        members.iter().any(|it| it.is_read_replica).then_some(()).ok_or(format!("{members:?}"))
    })
    .await;
    cluster.members[1].flags.pop();
    cluster.run(&new).await;
    put_with_retry(&mut cluster.kv(1).await, "key", "without the flag").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_replica_that_is_cut_off_closes_its_connections_until_it_is_back() {
    let (mut cluster, links) = start_with_relays().await;
    let mut responses = watch(&mut cluster, 3, false).await;
    while_cut(&links, &[[3, 0], [3, 1], [3, 2]], async {
        responses.next().await.unwrap().unwrap_err();
        let rejected = page(&cluster, 3, "POST", "/v3/maintenance/status").await;
        assert!(rejected.contains("cannot reach a leader"), "{rejected}");
        let channel = tonic::transport::Endpoint::new(cluster.client_urls().remove(3)).unwrap();
        let request = RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
        KvClient::new(channel.connect_lazy()).range(request).await.unwrap_err();
        assert!(lag_seconds(&cluster).await >= 2);
        let waits = page(&cluster, 3, "GET", "/livez?verbose").await;
        assert!(waits.contains("the member waits: this read replica cannot reach"), "{waits}");
        // The relays need this thread.
        let doctor = format!("revctl --endpoints {} doctor || :", cluster.members[0].client_url());
        let report = spawn_blocking(move || shell(env!("CARGO_TARGET_TMPDIR").as_ref(), &doctor));
        let report = report.await.unwrap();
        assert!(report.contains("m3 runs, but takes no part in the cluster"), "{report}");
    })
    .await;
    cluster.server(3).logs("accepts clients again").await;
    put_with_retry(&mut cluster.kv(3).await, "key", "second").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_replica_that_reaches_a_voter_stays_in_service() {
    let (mut cluster, links) = start_with_relays().await;
    let (mut responses, leader) = (watch(&mut cluster, 3, false).await, cluster.leader().await);
    while_cut(&links, &[[3, leader]], async {
        eventually(async || (cluster.leader().await != leader).then_some(()).ok_or("it stays"))
            .await;
        put_with_retry(&mut cluster.kv(leader).await, "key", "second").await;
        assert_eq!(responses.next().await.unwrap().unwrap().decode_events().unwrap().len(), 1);
    })
    .await;

    // Without a quorum, no other member would serve its clients better.
    let mut kv = cluster.kv(3).await;
    (0..3).filter(|n| *n != leader).for_each(|n| cluster.kill(n));
    eventually(async || (lag_seconds(&cluster).await >= 7).then_some(()).ok_or("it lags less"))
        .await;
    assert_eq!(get(&mut kv, "key", true).await.as_deref(), Some("second"));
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
    let mut responses = watch(&mut cluster, replica, true).await;
    // Its connections stay open, as in a partition.
    cluster.server(0).signal(Signal::STOP);
    // Go's client resumes a watch after a lost connection, but not after this error.
    assert_ne!(responses.next().await.unwrap().unwrap_err().message(), "etcdserver: no leader");
    cluster.server(replica).logs("has closed its client connections").await;
    assert!(!is_ready(&cluster, replica).await);
    cluster.server(0).signal(Signal::CONT);
    cluster.server(replica).logs("accepts clients again").await;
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
