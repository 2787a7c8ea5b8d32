//! What the clients and the operator of a degraded member see, and leader priorities.
//! `faults::matrix` tests that the other members keep serving.

use revd_api::etcdserverpb::compare::{CompareResult, TargetUnion};
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, MoveLeaderRequest, PutRequest, RequestOp,
    TxnRequest, WatchRequest, request_op,
};
use revd_api::health::health_check_response::ServingStatus;
use revd_api::health::{HealthCheckRequest, health_client::HealthClient};
use revd_requires::requires;
use rustix::process::Signal;
use tonic::{Code, Request};

use super::failover::Frozen;
use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};
use crate::support::disk::SmallDisk;
use crate::support::{self, v2};

/// The long transaction compares each of `KEYS` keys `OPERATIONS` times.
const KEYS: usize = 50_000;
const OPERATIONS: usize = 2_000;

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
async fn a_member_that_hears_from_no_other_sends_its_clients_elsewhere() {
    let mut cluster = Cluster::start(3);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "before", "x").await;
    let mut health = HealthClient::new(cluster.connect(0).await);
    let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut next_status = async || health.message().await.unwrap().unwrap().status;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);

    (1..3).for_each(|n| cluster.server(n).signal(Signal::STOP));
    assert_eq!(next_status().await, ServingStatus::NotServing as i32);
    assert_eq!(put(&mut kv, "k", "v").await.unwrap_err().message(), "etcdserver: no leader");

    (1..3).for_each(|n| cluster.server(n).signal(Signal::CONT));
    assert_eq!(next_status().await, ServingStatus::Serving as i32);
    put_with_retry(&mut kv, "after", "x").await;
}

/// Its log is on that disk too.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_leader_whose_disk_hangs_sends_its_clients_elsewhere_until_the_disk_is_back() {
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
    let mut watch = Request::new(tokio_stream::pending::<WatchRequest>());
    watch.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut watch = WatchClient::new(cluster.connect(0).await).watch(watch).await.unwrap();
    let mut health = HealthClient::new(cluster.connect(0).await);
    let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut next_status = async || health.message().await.unwrap().unwrap().status;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);

    let frozen = Frozen::new(disk.path());
    put_with_retry(&mut healthy, "hanging", "x").await;
    assert_eq!(next_status().await, ServingStatus::NotServing as i32);
    for error in [watch.get_mut().message().await.err(), put(&mut sick, "k", "v").await.err()] {
        let error = error.expect("the call fails");
        assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
    let page = |path: &str| v2::send(&cluster.client_urls()[0], &format!("GET {path}")).rest();
    assert!(page("/readyz").contains("the member is degraded (wal_write)"));
    assert!(page("/livez").contains("ok"));
    assert!(page("/metrics").contains("revd_member_degraded{cause=\"wal_write\"} 1"));
    put_with_retry(&mut healthy, "during", "x").await;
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
    cluster.server(0).logs("its WAL writes are slow or hang").await;
    cluster.server(0).logs("makes less progress than the others").await;
    assert_eq!(next_status().await, ServingStatus::Serving as i32);
    put_with_retry(&mut sick, "after", "x").await;
    assert_eq!(get(&mut sick, "during", false).await.as_deref(), Some("x"));
    await_leader(&mut cluster, 0, 1).await;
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
