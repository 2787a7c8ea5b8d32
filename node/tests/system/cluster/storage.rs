//! Tests what members store and report between checkpoints, and across restarts.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;

use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};
use crate::support::etcds::last_release;

async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    eventually(async || is_done().await.then_some(()).ok_or(what)).await;
}

#[tokio::test]
async fn a_killed_member_without_a_quorum_serves_its_last_write() {
    let mut cluster = Cluster::start(3);
    for n in 0..3 {
        put_with_retry(&mut cluster.kv(n).await, "key", "first").await;
    }
    // Of two members, both must have the entry in their WAL.
    cluster.kill(2);
    put_with_retry(&mut cluster.kv(0).await, "key", "last").await;
    cluster.wait_for_commit_file(0).await;
    (0..2).for_each(|n| cluster.kill(n));
    cluster.start_member(0);
    assert_eq!(get(&mut cluster.kv(0).await, "key", true).await.as_deref(), Some("last"));
}

#[tokio::test]
async fn the_hash_changes_with_the_data_but_not_with_a_restart() {
    let mut cluster = Cluster::start(1);
    let hash = async |cluster: &mut Cluster| {
        let mut client = MaintenanceClient::new(cluster.connect(0).await);
        client.hash(pb::HashRequest {}).await.unwrap().into_inner().hash
    };
    let empty = hash(&mut cluster).await;
    put(&mut cluster.kv(0).await, "key", "value").await.unwrap();
    let with_key = hash(&mut cluster).await;
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    leases.lease_grant(pb::LeaseGrantRequest { id: 1, ttl: 3_600 }).await.unwrap();
    let with_lease = hash(&mut cluster).await;
    assert!(empty != with_key && with_key != with_lease);
    cluster.kill(0);
    cluster.start_member(0);
    assert_eq!(hash(&mut cluster).await, with_lease);
}

#[tokio::test]
async fn a_put_through_a_peer_raises_the_alarm_of_a_member_with_a_lower_quota() {
    let mut cluster = Cluster::configure(2, "http", &[]);
    cluster.start_member(0);
    cluster.start_member_with(1, &["--quota-backend-bytes=100000"]);
    let alarm =
        pb::AlarmMember { member_id: cluster.id(1).await, alarm: pb::AlarmType::Nospace as i32 };
    put(&mut cluster.kv(0).await, "large", &"v".repeat(100_000)).await.unwrap();
    let mut client = MaintenanceClient::new(cluster.connect(0).await);
    until("the alarm", async || {
        client.alarm(pb::AlarmRequest::default()).await.unwrap().into_inner().alarms == [alarm]
    })
    .await;
    let rejected = put(&mut cluster.kv(0).await, "small", "v").await.unwrap_err();
    assert_eq!(rejected.code(), tonic::Code::ResourceExhausted);
}

#[tokio::test]
async fn further_compactions_cut_a_long_pause_short() {
    let mut cluster = Cluster::start_with(1, &["--compaction-sleep-interval=1h"]);
    let mut kv = cluster.kv(0).await;
    for revision in 2..60 {
        put(&mut kv, "key", &"v".repeat(100_000)).await.unwrap();
        kv.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    }
    until("free space", async || cluster.status(0).await.db_size_in_use < 2_000_000).await;
}

#[requires(last_release)]
#[tokio::test]
async fn the_last_release_and_this_one_take_turns_at_compacting_the_same_files() {
    let mut cluster = Cluster::configure(2, "http", &[]);
    let (mut model, mut revision) =
        (std::collections::BTreeMap::<String, Option<String>>::new(), 0);
    for round in 0..5 {
        cluster.start_program(round % 2, last_release());
        cluster.start_member(1 - round % 2);
        cluster.leader().await;
        let mut hashes = Vec::new();
        for n in 0..2 {
            let mut kv = cluster.kv(n).await;
            for (key, value) in &model {
                assert_eq!(get(&mut kv, key, false).await, *value, "{key} in round {round}");
            }
            let mut client = MaintenanceClient::new(cluster.connect(n).await);
            let hashed = client.hash_kv(pb::HashKvRequest { revision }).await;
            hashes.push(hashed.unwrap().into_inner().hash);
        }
        assert_eq!(hashes[0], hashes[1]);

        let mut kv = cluster.kv(0).await;
        for n in (0..300).step_by(round + 1) {
            let (key, value) = (format!("key {n}"), round.to_string().repeat(20 * n));
            put_with_retry(&mut kv, &key, &value).await;
            let is_deleted = n % 7 == round;
            if is_deleted {
                let delete =
                    pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
                kv.delete_range(delete).await.unwrap();
            }
            model.insert(key, (!is_deleted).then_some(value));
        }
        revision = cluster.status(0).await.header.unwrap().revision;
        // Without `physical`, the other release has to finish the compaction.
        let compaction = pb::CompactionRequest { revision: revision - 1, physical: round < 2 };
        kv.compact(compaction).await.unwrap();
        (0..2).for_each(|n| cluster.kill(n));
    }
}
