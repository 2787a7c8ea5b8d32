//! Tests a cluster of three server processes: every member serves calls, any member may be killed,
//! and no acknowledged write is lost.

mod degraded;
mod failover;
mod outcomes;
mod passwords;
mod read_replicas;
mod storage;
mod tokens;

use std::time::Duration;

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    DefragmentRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
    MemberListRequest, MoveLeaderRequest, RangeRequest, StatusRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use revd_api::mvccpb::KeyValue;
use tokio_stream::StreamExt;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::support::cluster::{Cluster, WAIT_TIMEOUT, get, put, put_with_retry};
use crate::support::writers::Writers;

const WRITERS: usize = 32;
const PUTS: usize = 3_000;

#[tokio::test]
async fn each_member_accepts_writes_and_reads_all_of_them() {
    let mut cluster = Cluster::start(3);
    for n in 0..3 {
        let mut kv = cluster.kv(n).await;
        put(&mut kv, &format!("k{n}"), &format!("v{n}")).await.expect("any member accepts a put");
    }
    for n in 0..3 {
        let mut kv = cluster.kv(n).await;
        for k in 0..3 {
            assert_eq!(get(&mut kv, &format!("k{k}"), false).await, Some(format!("v{k}")));
        }
        let mut members = ClusterClient::new(cluster.connect(n).await);
        let list = members.member_list(MemberListRequest::default()).await.expect("a list");
        let mut names: Vec<_> = list.into_inner().members.into_iter().map(|m| m.name).collect();
        names.sort();
        assert_eq!(names, ["m0", "m1", "m2"]);
    }
}

#[tokio::test]
async fn the_cluster_survives_a_killed_member_which_then_rejoins() {
    let mut cluster = Cluster::start(3);
    let mut written = Vec::new();
    for turn in 0..6 {
        // Kills the leader and a follower in turn.
        let leader = cluster.leader().await;
        let victim = if turn % 2 == 0 { leader } else { (leader + 1) % 3 };
        let before = format!("before/{turn}");
        put(&mut cluster.kv(leader).await, &before, "x").await.expect("the leader accepts a put");
        cluster.kill(victim);
        let other = (victim + 1) % 3;
        let mut kv = cluster.kv(other).await;
        let during = format!("during/{turn}");
        put_with_retry(&mut kv, &during, "x").await;
        written.extend([before, during]);
        cluster.start_member(victim);
        let mut kv = cluster.kv(victim).await;
        for key in &written {
            assert_eq!(get(&mut kv, key, false).await.as_deref(), Some("x"), "{key}, turn {turn}");
        }
    }
}

/// Clients write through one member while leadership is transferred to it and back. Finally the
/// leader is killed.
#[tokio::test]
async fn no_write_fails_or_repeats_when_the_leader_changes() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let stays = (leader + 1) % 3;
    let mut kv = cluster.kv(stays).await;
    let writers = Writers::start(WRITERS, |writer, work| {
        let mut kv = kv.clone();
        async move {
            let mut written = 0;
            while work.is_running() {
                let key = format!("{writer}/{written}");
                put(&mut kv, &key, "x").await.expect("a write outlives the leader");
                work.record_put();
                written += 1;
            }
            written
        }
    });
    for (from, to) in [(leader, stays), (stays, leader)] {
        writers.until_more(PUTS).await;
        let move_leader = MoveLeaderRequest { target_id: cluster.id(to).await };
        let mut client = MaintenanceClient::new(cluster.connect(from).await);
        client.move_leader(move_leader).await.expect("it moves");
    }
    writers.until_more(PUTS).await;
    cluster.kill(leader);
    writers.until_more(PUTS).await;
    let written: i64 = writers.stop().await.into_iter().sum();
    let all = RangeRequest { key: "0".into(), range_end: ":".into(), ..RangeRequest::default() };
    let found = kv.range(all).await.expect("a quorum is there").into_inner();
    assert_eq!(found.count, written);
    let is_once = |kv: Result<KeyValue, _>| kv.expect("a record").version == 1;
    assert!(found.kvs.iter().all(is_once), "a write was carried out twice");
}

/// Under write load there is always another checkpoint to write.
#[tokio::test]
async fn defragmentation_finishes_under_write_load() {
    let mut cluster = Cluster::start(1);
    let kv = cluster.kv(0).await;
    let writers = Writers::start(WRITERS, |writer, work| {
        let mut kv = kv.clone();
        async move {
            while work.is_running() {
                put(&mut kv, &writer.to_string(), "x").await.expect("it accepts a put");
                work.record_put();
            }
        }
    });
    writers.until(PUTS).await;
    let mut maintenance = MaintenanceClient::new(cluster.connect(0).await);
    let done =
        tokio::time::timeout(WAIT_TIMEOUT, maintenance.defragment(DefragmentRequest {})).await;
    done.expect("it ends").expect("it succeeds");
    writers.stop().await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn without_a_quorum_only_serializable_reads_are_served() {
    let mut cluster = Cluster::start(3);
    put(&mut cluster.kv(0).await, "k", "v").await.expect("a quorum is there");
    for n in 0..3 {
        assert_eq!(get(&mut cluster.kv(n).await, "k", false).await.as_deref(), Some("v"));
    }
    cluster.kill(1);
    cluster.kill(2);
    let mut kv = cluster.kv(0).await;
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    let (put, left) = tokio::join!(
        put(&mut kv, "k", "lost"),
        leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 1, keys: false }),
    );
    // Only the leader knows a lease's remaining TTL.
    let left = left.expect_err("only a leader knows");
    assert_eq!((left.code(), left.message()), (Code::Unavailable, "etcdserver: no leader"));
    let failed = put.expect_err("one of three is no quorum");
    // The code depends on whether this member still considers itself the leader or knows of none.
    assert!([Code::DeadlineExceeded, Code::Unavailable].contains(&failed.code()), "{failed}");
    let read = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let failed = kv.range(read).await.expect_err("a linearizable read needs a quorum");
    let expected = (Code::Unavailable, "etcdserver: request timed out");
    assert_eq!((failed.code(), failed.message()), expected);
    assert_eq!(get(&mut kv, "k", true).await.as_deref(), Some("v"));
    cluster.start_member(1);
    put_with_retry(&mut kv, "k", "again").await;
    assert_eq!(get(&mut cluster.kv(1).await, "k", false).await.as_deref(), Some("again"));
}

#[tokio::test]
async fn leadership_moves_on_demand() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut ids = Vec::new();
    for n in 0..3 {
        let mut client = MaintenanceClient::new(cluster.connect(n).await);
        let status = client.status(StatusRequest {}).await.expect("a status").into_inner();
        ids.push(status.header.expect("a header").member_id);
    }
    let next = (leader + 1) % 3;
    let to = |target_id| MoveLeaderRequest { target_id };
    let mut follower = MaintenanceClient::new(cluster.connect(next).await);
    let failed = follower.move_leader(to(ids[next])).await.expect_err("it does not lead");
    assert_eq!(failed.message(), "etcdserver: not leader");
    let mut client = MaintenanceClient::new(cluster.connect(leader).await);
    let failed = client.move_leader(to(7)).await.expect_err("no member has this id");
    assert_eq!(failed.message(), "etcdserver: bad leader transferee");
    client.move_leader(to(ids[leader])).await.expect("it leads already");
    client.move_leader(to(ids[next])).await.expect("it moves");
    assert_eq!(cluster.leader().await, next);
}

#[tokio::test]
async fn rule_6_12_leases_are_kept_alive_through_any_member() {
    let mut cluster = Cluster::start(3);
    let mut lease = LeaseClient::new(cluster.connect(0).await);
    let grant = LeaseGrantRequest { id: 7, ttl: 60 };
    lease.lease_grant(grant).await.expect("any member grants");
    for n in 0..3 {
        let mut lease = LeaseClient::new(cluster.connect(n).await);
        // This member may not have applied the grant yet, but the leader has.
        let requests = tokio_stream::iter([LeaseKeepAliveRequest { id: 7 }]);
        let mut responses = lease.lease_keep_alive(requests).await.expect("a stream").into_inner();
        let response = responses.message().await.expect("a response").expect("one");
        assert_eq!((response.id, response.ttl), (7, 60), "through m{n}");
        let request = |id| LeaseTimeToLiveRequest { id, keys: false };
        let left = lease.lease_time_to_live(request(7)).await.expect("a response").into_inner();
        assert_eq!(left.granted_ttl, 60);
        assert!((58..=60).contains(&left.ttl), "{} s left", left.ttl);
        let none = lease.lease_time_to_live(request(8)).await.expect("a response").into_inner();
        assert_eq!(none.ttl, -1, "no such lease, through m{n}");
    }
}

/// Watches the prefix `pods/` from a revision. The client's side of the stream stays open.
async fn watch_pods(
    channel: Channel,
    start_revision: i64,
    needs_leader: bool,
) -> Result<Streaming<WatchResponse>, Status> {
    let (key, range_end) = ("pods/".into(), "pods0".into());
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let mut request = Request::new(requests);
    if needs_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("text"));
    }
    Ok(WatchClient::new(channel).watch(request).await?.into_inner())
}

/// Watches until there is an event for `pods/last`. If the stream breaks, resumes on the next
/// member after the last revision seen, as client libraries do. Returns the revisions and keys, and
/// the number of members used.
async fn follow_pods(urls: Vec<String>) -> (Vec<(i64, String)>, usize) {
    let (mut seen, mut members) = (Vec::new(), 0);
    for url in urls.iter().cycle() {
        let next = seen.last().map_or(1, |(revision, _)| revision + 1);
        let endpoint = tonic::transport::Endpoint::from_shared(url.clone()).expect("a valid URL");
        let Ok(mut stream) = watch_pods(endpoint.connect_lazy(), next, true).await else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        members += 1;
        while let Ok(Some(response)) = stream.message().await {
            for event in response.decode_events().expect("events") {
                let kv = event.kv.expect("a record");
                seen.push((kv.mod_revision, String::from_utf8(kv.key.to_vec()).expect("text")));
            }
            if seen.last().is_some_and(|(_, key)| key == "pods/last") {
                return (seen, members);
            }
        }
    }
    unreachable!("the members are tried again and again")
}

#[tokio::test]
async fn a_watch_resumed_after_a_leader_crash_loses_and_repeats_nothing() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader().await;
    let mut urls = cluster.client_urls();
    urls.rotate_left(leader);
    let moved = tokio::spawn(follow_pods(urls.clone()));
    let mut kv = cluster.kv((leader + 1) % 3).await;
    for n in 0..400 {
        if n == 200 {
            cluster.kill(leader);
        }
        put_with_retry(&mut kv, &format!("pods/{n}"), "x").await;
    }
    put_with_retry(&mut kv, "pods/last", "x").await;
    let (seen, members) = moved.await.expect("the watch comes to its end");
    let (all, _) = follow_pods(urls.split_off(1)).await;
    assert!(members > 1 && all.len() > 400, "{members} members, {} events", all.len());
    assert_eq!(seen, all);
}

#[tokio::test]
async fn rule_5_43_streams_that_need_a_leader_end_without_one() {
    let fast = ["--heartbeat-interval=50", "--election-timeout=500"];
    let mut cluster = Cluster::start_with(3, &fast);
    let leader = cluster.leader().await;
    let rest = (leader + 1) % 3;
    put(&mut cluster.kv(rest).await, "pods/a", "x").await.expect("there is a leader");
    let mut watch = watch_pods(cluster.connect(rest).await, 0, true).await.expect("a stream");
    let mut patient = watch_pods(cluster.connect(rest).await, 0, false).await.expect("a stream");
    let mut request = Request::new(tokio_stream::pending::<LeaseKeepAliveRequest>());
    request.metadata_mut().insert("hasleader", "true".parse().expect("text"));
    let mut lease = LeaseClient::new(cluster.connect(rest).await);
    let mut renewals = lease.lease_keep_alive(request).await.expect("a stream").into_inner();
    for stream in [&mut watch, &mut patient] {
        assert!(stream.message().await.expect("a response").expect("one").created);
    }
    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    for ended in [watch.message().await.map(drop), renewals.message().await.map(drop)] {
        let status = ended.expect_err("there is no leader");
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
    cluster.start_member(leader);
    put_with_retry(&mut cluster.kv(rest).await, "pods/b", "x").await;
    let event = patient.message().await.expect("it has stayed open").expect("an event");
    assert_eq!(event.events.len(), 1);
}
