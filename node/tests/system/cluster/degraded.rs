//! What the clients and the operator of a degraded member see, and leader priorities.
//! `faults::matrix` tests that the other members keep serving.

use revd_api::etcdserverpb::compare::{CompareResult, TargetUnion};
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, MoveLeaderRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse, request_op,
};
use revd_api::health::health_check_response::ServingStatus;
use revd_api::health::{HealthCheckRequest, health_client::HealthClient};
use revd_client::{Client, Connection, Options};
use revd_requires::requires;
use rustix::process::Signal;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::{Request, Streaming};

use super::failover::Frozen;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, eventually, get, put_with_retry};
use crate::support::disk::SmallDisk;
use crate::support::proxies::Proxy;
use crate::support::{self, v2};

/// The long transaction compares each of `KEYS` keys `OPERATIONS` times.
const KEYS: usize = 50_000;
const OPERATIONS: usize = 2_000;

fn requiring_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

/// Watches the key "during" with `hasleader`. Unlike a client library, it does not resume.
async fn watch(url: String) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest { key: "during".into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = requiring_leader(tokio_stream::once(create).chain(tokio_stream::pending()));
    let mut client = WatchClient::new(Connection::open(Options::new([url])).await.unwrap());
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

/// Waits until member `n` leads, as member `asked` sees it.
async fn await_leader(cluster: &mut Cluster, n: usize, asked: usize) {
    let id = cluster.id(n).await;
    eventually(async || match cluster.status(asked).await.leader {
        leader if leader == id => Ok(()),
        leader => Err(format!("{leader:x} leads, and not member {n}")),
    })
    .await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn leadership_goes_to_the_running_member_with_the_highest_priority() {
    let mut cluster = Cluster::configure(3, "http", &[]);
    let priorities = ["--leader-priority=-1", "--leader-priority=5", "--leader-priority=0"];
    (0..3).for_each(|n| cluster.start_member_with(n, &[priorities[n]]));
    await_leader(&mut cluster, 1, 0).await;
    cluster.kill(1);
    await_leader(&mut cluster, 2, 0).await;
    cluster.start_member_with(1, &[priorities[1]]);
    await_leader(&mut cluster, 1, 0).await;
    cluster.server(2).logs("a member with a higher --leader-priority").await;
}

#[tokio::test]
async fn calls_that_require_a_leader_outlast_a_prompt_election() {
    // Calls wait for half of this, which a busy machine may need.
    let mut cluster = Cluster::start_with(3, &["--election-timeout=4000"]);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "before", "x").await;
    let transfers = async {
        for _ in 0..20 {
            let leader = cluster.leader().await;
            let target_id = cluster.id((leader + 1) % 3).await;
            let mut maintenance = MaintenanceClient::new(cluster.connect(leader).await);
            maintenance.move_leader(MoveLeaderRequest { target_id }).await.unwrap();
        }
    };
    let reads = async {
        let range = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        loop {
            kv.range(requiring_leader(range.clone())).await.unwrap();
        }
    };
    tokio::select! {
        () = transfers => {}
        () = reads => {}
    }
}

#[tokio::test]
async fn a_member_that_hears_from_no_other_reports_that_it_does_not_serve() {
    let mut cluster = Cluster::start(3);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "before", "x").await;
    let mut health = HealthClient::new(cluster.connect(0).await);
    let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut next_status = async || health.message().await.unwrap().unwrap().status;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);

    (1..3).for_each(|n| cluster.server(n).signal(Signal::STOP));
    assert_eq!(next_status().await, ServingStatus::NotServing as i32);
    let error = kv.put(requiring_leader(PutRequest::default())).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: no leader");

    (1..3).for_each(|n| cluster.server(n).signal(Signal::CONT));
    assert_eq!(next_status().await, ServingStatus::Serving as i32);
    put_with_retry(&mut kv, "after", "x").await;
}

/// Its log is on that disk too.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_leader_whose_disk_hangs_sends_away_only_the_clients_that_have_other_endpoints() {
    let dir = support::scratch();
    let disk = SmallDisk::new(dir.path(), 100);
    let mut cluster = Cluster::configure(3, "http", &[]);
    let wal = format!("--wal-dir={}", disk.data().display());
    let log = format!("--log-outputs=stderr,{}", disk.path().join("log").display());
    cluster.start_member_with(0, &[&wal, &log, "--leader-priority=1"]);
    (1..3).for_each(|n| cluster.start_member(n));
    await_leader(&mut cluster, 0, 1).await;
    let target_id = cluster.id(0).await;
    let (mut sick, mut healthy) = (cluster.kv(0).await, cluster.kv(1).await);
    let urls = cluster.client_urls();
    let proxy = Proxy::start("grpc-proxy", dir.path(), &["--endpoints", &urls.join(",")]);
    let mut proxied_watch = watch(format!("http://{}", proxy.address)).await;
    let mut direct_watch = watch(urls[0].clone()).await;
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    let mut health = HealthClient::new(cluster.connect(0).await);
    let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut next_status = async || health.message().await.unwrap().unwrap().status;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);

    let frozen = Frozen::new(disk.path());
    put_with_retry(&mut healthy, "hanging", "x").await;
    assert_eq!(next_status().await, ServingStatus::NotServing as i32);
    let renewal = || requiring_leader(tokio_stream::once(LeaseKeepAliveRequest { id: 7 }));
    // There is no leader for a moment, while leadership moves.
    let mut renewed = eventually(async || leases.lease_keep_alive(renewal()).await).await;
    assert_eq!(renewed.get_mut().message().await.unwrap().unwrap().ttl, 600);
    let page = |path: &str| v2::send(&cluster.client_urls()[0], &format!("GET {path}")).rest();
    assert!(page("/readyz").contains("the member is degraded (wal_write)"));
    assert!(page("/livez").contains("ok"));
    assert!(page("/metrics").contains("revd_member_degraded{cause=\"wal_write\"} 1"));
    let with_failover = Client::new(Connection::open(Options::new(urls)).await.unwrap());
    with_failover.put("during", "x").await.unwrap();
    let proxied = timeout(WAIT_TIMEOUT, proxied_watch.message()).await.unwrap();
    assert!(!proxied.unwrap().unwrap().canceled);
    eventually(async || {
        let leader = cluster.status(1).await.leader;
        let n = if leader == cluster.id(1).await { 1 } else { 2 };
        let mut maintenance = MaintenanceClient::new(cluster.connect(n).await);
        match maintenance.move_leader(MoveLeaderRequest { target_id }).await {
            Err(status) if status.message() == "etcdserver: bad leader transferee" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    drop(frozen);
    assert!(!direct_watch.message().await.unwrap().unwrap().canceled);
    cluster.server(0).logs("its WAL writes are slow or hang").await;
    cluster.server(0).logs("makes less progress than the others").await;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);
    put_with_retry(&mut sick, "after", "x").await;
    assert_eq!(get(&mut sick, "during", false).await.as_deref(), Some("x"));
    await_leader(&mut cluster, 0, 1).await;
}

/// etcd would have exited, so its clients would not keep waiting for that member either.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_member_whose_disk_stays_full_forwards_only_renewals_and_exits_when_removed() {
    let dir = support::scratch();
    let disk = SmallDisk::new(dir.path(), 100);
    let mut cluster = Cluster::configure(3, "http", &[]);
    cluster.members[0].data_dir = disk.data();
    cluster.start_rest().unwrap();
    let (mut sick, mut healthy) = (cluster.kv(0).await, cluster.kv(1).await);
    put_with_retry(&mut sick, "before", "x").await;
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    let mut watch = watch(cluster.members[0].client_url()).await;
    let id = cluster.id(0).await;

    disk.fill();
    // Uses up the space that the member has preallocated.
    let value = "x".repeat(1 << 20);
    for _ in 0..100 {
        put_with_retry(&mut healthy, "large", &value).await;
    }
    let ended = timeout(WAIT_TIMEOUT, watch.message()).await.unwrap();
    let put = sick.put(PutRequest { key: "rejected".into(), ..Default::default() }).await;
    assert_eq!(ended.unwrap_err().message(), "etcdserver: no leader");
    let rejected = put.unwrap_err();
    assert!(rejected.message().contains("the disk of this member is full"), "{rejected}");
    let renewal = requiring_leader(tokio_stream::once(LeaseKeepAliveRequest { id: 7 }));
    let mut renewed = leases.lease_keep_alive(renewal).await.unwrap();
    assert_eq!(renewed.get_mut().message().await.unwrap().unwrap().ttl, 600);

    cluster.remove_with_retry(1, id).await;
    let (status, log) = cluster.server(0).ended().await;
    assert_eq!(status.code(), Some(0), "{log}");
}

/// It cannot apply its own publication, and is not degraded, because no other quorum exists.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_needed_member_that_restarts_on_its_full_disk_admits_clients() {
    let dir = support::scratch();
    let disk = SmallDisk::new(dir.path(), 100);
    let mut cluster = Cluster::configure(3, "http", &[]);
    cluster.members[0].data_dir = disk.data();
    // With space for its WAL, it still helps to elect a leader and to commit.
    let wal = format!("--wal-dir={}", dir.path().join("wal").display());
    cluster.start_member_with(0, &[&wal]);
    (1..3).for_each(|n| cluster.start_member(n));
    put_with_retry(&mut cluster.kv(0).await, "before", "x").await;
    disk.fill();
    let (mut healthy, value) = (cluster.kv(1).await, "x".repeat(1 << 20));
    for _ in 0..40 {
        put_with_retry(&mut healthy, "large", &value).await;
    }
    cluster.server(0).logs("writes in progress are stalled").await;

    [2, 0].into_iter().for_each(|n| cluster.kill(n));
    cluster.start_member_with(0, &[&wal]);
    let read = async { get(&mut cluster.kv(0).await, "before", true).await };
    assert_eq!(timeout(WAIT_TIMEOUT, read).await.unwrap().as_deref(), Some("x"));
}

/// Every member applies the transaction on its core thread, for several election timeouts.
#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn renewals_complete_and_the_leader_stays_during_a_long_transaction() {
    let mut cluster = Cluster::start_with(3, &[&format!("--max-txn-ops={OPERATIONS}")]);
    let leader = cluster.leader().await;
    let mut kv = cluster.kv(leader).await;
    for batch in 0..KEYS / OPERATIONS {
        let put = |n| PutRequest { key: format!("p/{batch}/{n}").into(), ..Default::default() };
        let op = |n| RequestOp { request: Some(request_op::Request::RequestPut(put(n))) };
        kv.txn(TxnRequest { success: (0..OPERATIONS).map(op).collect(), ..Default::default() })
            .await
            .unwrap();
    }
    let mut leases = LeaseClient::new(cluster.connect((leader + 1) % 3).await);
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 60 }).await.unwrap();
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
    let mut responses = leases.lease_keep_alive(stream).await.unwrap().into_inner();
    let before = cluster.status(leader).await;

    let exists = Compare {
        result: CompareResult::Greater.into(),
        key: "p/".into(),
        range_end: "p0".into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Default::default()
    };
    let put = PutRequest { key: "done".into(), ..Default::default() };
    let success = vec![RequestOp { request: Some(request_op::Request::RequestPut(put)) }];
    let txn = TxnRequest { compare: vec![exists; OPERATIONS], success, ..Default::default() };
    // On a slow machine, the call times out and the transaction is still applied.
    tokio::spawn(async move { kv.txn(txn).await });
    let (mut reader, mut renewals) = (cluster.kv(leader).await, 0);
    while get(&mut reader, "done", true).await.is_none() {
        requests.send(LeaseKeepAliveRequest { id: 7 }).await.unwrap();
        assert_eq!(responses.message().await.unwrap().unwrap().ttl, 60);
        renewals += 1;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    println!("{renewals} renewals");
    put_with_retry(&mut reader, "after", "x").await;
    assert_eq!(cluster.status(leader).await.raft_term, before.raft_term);
}

/// The renewal is sent in time, but the member reads it only after the deadline.
#[tokio::test]
async fn a_pause_of_a_single_member_ends_no_lease_that_was_renewed_meanwhile() {
    let mut cluster = Cluster::start(1);
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 2 }).await.unwrap();
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
    let mut responses = leases.lease_keep_alive(stream).await.unwrap().into_inner();

    cluster.server(0).signal(Signal::STOP);
    requests.send(LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    // The fault itself: the pause outlasts the TTL.
    tokio::time::sleep(std::time::Duration::from_millis(3_500)).await;
    cluster.server(0).signal(Signal::CONT);
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 2);
}
