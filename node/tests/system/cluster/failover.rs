//! A frozen leader is replaced early, and a leader whose disk hangs is not.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{LeaseGrantRequest, LeaseTimeToLiveRequest, MoveLeaderRequest};
use revd_requires::requires;
use rustix::process::Signal;

use crate::support::cluster::{Cluster, get, put, put_with_retry};
use crate::support::disk::SmallDisk;
use crate::support::{self, v2};

/// The threshold falls after 45 s without long delays, which other tests can cause.
const CALM_TIMEOUT: Duration = Duration::from_secs(300);

fn metric(url: &str, name: &str) -> f64 {
    let page = v2::send(url, "GET /metrics").rest();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {page}"))
}

/// The election timeout is long, so that a busy machine cannot blur the difference.
#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_frozen_leader_is_replaced_early_and_no_call_at_a_follower_fails() {
    let mut cluster = Cluster::start_with(3, &["--election-timeout=10000", "--fast-failover"]);
    cluster.leader().await;
    let (urls, start) = (cluster.client_urls(), Instant::now());
    while urls.iter().any(|url| metric(url, "revd_failover_threshold_seconds") > 3.0) {
        assert!(start.elapsed() < CALM_TIMEOUT, "the threshold stays high");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (mut writer, mut reader) = (cluster.kv(follower).await, cluster.kv(follower).await);
    let mut leases = LeaseClient::new(cluster.connect(follower).await);
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.expect("a lease");
    put(&mut writer, "before", "x").await.expect("a put");

    cluster.server(leader).signal(Signal::STOP);
    let (written, read, lease) = tokio::join!(
        put(&mut writer, "during", "x"),
        get(&mut reader, "before", false),
        leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 7, keys: false }),
    );
    // The old leader would still name itself right after it resumes.
    let is_elected = cluster.status(follower).await.leader == cluster.id(follower).await;
    let successor = if is_elected { follower } else { (leader + 2) % 3 };
    cluster.server(leader).signal(Signal::CONT);
    written.expect("the put is proposed again");
    assert_eq!(read.as_deref(), Some("x"));
    assert_eq!(lease.expect("it goes to the new leader").into_inner().granted_ttl, 600);

    // This line appears only if the old leader is back before the election timeout.
    cluster.server(successor).logs("replaced a leader that had only paused").await;
    assert_eq!(get(&mut cluster.kv(leader).await, "during", false).await.as_deref(), Some("x"));
}

/// Blocks all writes to a file system until it is dropped.
pub(super) struct Frozen<'a>(&'a Path);

impl<'a> Frozen<'a> {
    pub(super) fn new(mount: &'a Path) -> Self {
        let status = Command::new("fsfreeze").arg("--freeze").arg(mount).status();
        assert!(status.expect("fsfreeze runs").success());
        Self(mount)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        drop(Command::new("fsfreeze").arg("--unfreeze").arg(self.0).status());
    }
}

#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_leader_whose_wal_hangs_sends_heartbeats_and_counts_only_other_disks() {
    let dir = support::scratch();
    let disk = SmallDisk::new(dir.path(), 100);
    let flags = ["--election-timeout=3000", "--experimental-hand-over-if-slow=false"];
    let mut cluster = Cluster::configure(3, "http", &flags);
    cluster.start_member_with(0, &[&format!("--wal-dir={}", disk.data().display())]);
    (1..3).for_each(|n| cluster.start_member(n));
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "before", "x").await;
    let (leader, target_id) = (cluster.leader().await, cluster.id(0).await);
    let mut maintenance = MaintenanceClient::new(cluster.connect(leader).await);
    maintenance.move_leader(MoveLeaderRequest { target_id }).await.expect("it moves");
    put_with_retry(&mut kv, "before", "x").await;
    let term = cluster.status(0).await.raft_term;

    let frozen = Frozen::new(disk.path());
    put(&mut kv, "hanging", "x").await.expect("the followers are a quorum");
    // A linearizable read at the leader needs a round of heartbeats.
    assert_eq!(get(&mut kv, "hanging", false).await.as_deref(), Some("x"));
    cluster.kill(2);
    let error = put(&mut kv, "one copy", "x").await.expect_err("only one disk has the entry");
    assert!(error.message().contains("timed out"), "{error}");
    drop(frozen);

    put(&mut kv, "after", "x").await.expect("two disks work");
    assert_eq!(cluster.status(1).await.raft_term, term);
}
