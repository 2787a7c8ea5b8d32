//! Tests `/metrics`: its names and types compared with etcd's, and its values under load.

use std::collections::BTreeMap;
use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_requires::requires;
use tonic::transport::Channel;

use super::{WAIT_TIMEOUT, get};
use crate::support::etcds::Release;
use crate::support::{self, Server, scratch};

/// Prefixes of the etcd metrics that do not apply to revd, with the reasons.
const NOT_APPLICABLE: &[(&str, &str)] = &[
    ("go_", "numbers of Go's runtime"),
    ("promhttp_", "numbers of Go's library for metrics"),
    ("etcd_server_go_version", "there is no Go"),
    ("etcd_grpc_proxy_", "there is no proxy"),
    ("etcd_debugging_store_", "there is no v2 store"),
    ("etcd_debugging_snap_", "no snapshots are saved beside the log"),
    ("etcd_snap_", "a received snapshot is written as it comes, see etcd_network_snapshot_"),
    ("etcd_debugging_disk_backend_commit_", "the steps in which bbolt commits"),
    ("etcd_debugging_mvcc_index_compaction_", "the index is compacted with the tree"),
    ("etcd_debugging_server_watch_send_loop_", "no loop sends: connections poll for responses"),
    ("etcd_mvcc_db_open_read_transactions", "readers keep no transaction open"),
];

/// The metrics that must change under load: those in the alerts and dashboards of etcd's monitoring
/// mixin, and some more.
const MOVING: &[&str] = &[
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "grpc_server_handled_total{grpc_code=\"OK\",PUT}",
    "grpc_server_handling_seconds_bucket{PUT,le=\"+Inf\"}",
    "grpc_server_started_total{WATCH}",
    "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}",
    "etcd_disk_wal_write_bytes_total",
    "etcd_disk_backend_commit_duration_seconds_bucket{le=\"+Inf\"}",
    "etcd_disk_backend_defrag_duration_seconds_count",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_mvcc_hash_duration_seconds_count",
    "etcd_mvcc_hash_rev_duration_seconds_count",
    "etcd_mvcc_txn_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_server_apply_duration_seconds_count{version=\"v3\",op=\"Put\",success=\"true\"}",
    "etcd_server_request_duration_seconds_count{type=\"Put\",success=\"true\"}",
    "etcd_server_request_duration_seconds_count{type=\"Range\",success=\"true\"}",
    "etcd_server_request_duration_seconds_count{type=\"Compaction\",success=\"false\"}",
    "etcd_server_range_duration_seconds_count{success=\"true\"}",
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_renewed_total",
    "etcd_debugging_lease_ttl_total_sum",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_db_compaction_last",
    "process_resident_memory_bytes",
];

struct Scraped {
    port: u16,
    channel: Channel,
    _server: Server,
}

async fn start(program: impl AsRef<std::ffi::OsStr>, dir: &std::path::Path) -> Scraped {
    let flags = ["--metrics", "extensive"];
    let mut server = Server::start_with(support::command(program), dir, &flags);
    let channel = server.connect().await;
    let port = server.client_url.rsplit(':').next().unwrap().parse().unwrap();
    Scraped { port, channel, _server: server }
}

impl Scraped {
    /// The names of all metrics, with their types.
    fn types(&self) -> BTreeMap<String, String> {
        let (_, page) = get(self.port, "/metrics");
        let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        types.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect()
    }

    fn numbers(&self) -> BTreeMap<String, f64> {
        let (_, page) = get(self.port, "/metrics");
        let lines = page.lines().filter(|line| !line.starts_with('#'));
        let numbers = lines.filter_map(|line| line.rsplit_once(' '));
        numbers.map(|(name, number)| (name.to_owned(), number.parse().unwrap())).collect()
    }

    async fn put(&self, key: &str) {
        let value = vec![b'v'; 10_000].into();
        let put = pb::PutRequest { key: key.to_owned().into(), value, ..Default::default() };
        let mut kv = KvClient::new(self.channel.clone());
        let start = Instant::now();
        // The first call may come before the election.
        while let Err(status) = kv.put(put.clone()).await {
            assert!(start.elapsed() < WAIT_TIMEOUT, "{status}");
        }
    }

    async fn range(&self) {
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        KvClient::new(self.channel.clone()).range(range).await.unwrap();
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn the_names_and_types_are_those_of_the_newest_etcd() {
    let dirs = [scratch(), scratch()];
    let etcd = start(Release::Newest.program("etcd"), dirs[0].path()).await;
    let revd = start(env!("CARGO_BIN_EXE_revd"), dirs[1].path()).await;
    for server in [&etcd, &revd] {
        // Some metrics appear only after their first event.
        server.put("k").await;
        server.range().await;
    }
    let (theirs, ours) = (etcd.types(), revd.types());
    let reason = |name: &str| NOT_APPLICABLE.iter().find(|(start, _)| name.starts_with(start));
    let missing: Vec<_> = theirs
        .iter()
        .filter(|(name, kind)| reason(name).is_none() && ours.get(*name) != Some(kind))
        .map(|(name, kind)| format!("{name}: {kind} there, {:?} here", ours.get(name)))
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
    for (start, why) in NOT_APPLICABLE {
        let is_theirs = theirs.keys().any(|name| name.starts_with(start));
        assert!(is_theirs, "etcd has no {start} any more ({why})");
        let is_ours = ours.keys().any(|name| name.starts_with(start));
        assert!(!is_ours, "revd has {start}, although: {why}");
    }
}

/// Exercises everything that these metrics count. Returns an open watch stream.
async fn work(server: &Scraped) -> tonic::Streaming<pb::WatchResponse> {
    let channel = || server.channel.clone();
    let watch = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let request_union = Some(RequestUnion::CreateRequest(watch));
    let requests = tokio_stream::iter([pb::WatchRequest { request_union }]);
    let requests = tokio_stream::StreamExt::chain(requests, tokio_stream::pending());
    let mut events = WatchClient::new(channel()).watch(requests).await.unwrap().into_inner();
    assert!(events.message().await.unwrap().unwrap().created);
    for _ in 0..10 {
        server.put("k").await;
    }
    server.range().await;
    events.message().await.unwrap();

    let mut maintenance = MaintenanceClient::new(channel());
    maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    maintenance.hash(pb::HashRequest {}).await.unwrap();
    maintenance.hash_kv(pb::HashKvRequest::default()).await.unwrap();

    let mut kv = KvClient::new(channel());
    kv.txn(pb::TxnRequest::default()).await.unwrap();
    let compact = pb::CompactionRequest { revision: 8, physical: true };
    kv.compact(compact).await.unwrap();
    kv.compact(compact).await.unwrap_err();

    let mut leases = LeaseClient::new(channel());
    let lease = pb::LeaseGrantRequest { ttl: 100, id: 7 };
    leases.lease_grant(lease).await.unwrap();
    let renewal = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let mut renewed = leases.lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 100);
    leases.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
    events
}

#[tokio::test]
#[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
async fn the_metrics_for_alerts_and_dashboards_change_under_load() {
    let dir = scratch();
    let server = start(env!("CARGO_BIN_EXE_revd"), dir.path()).await;
    let before = server.numbers();
    let _watcher = work(&server).await;
    let label = |method: &str, service: &str, kind: &str| {
        format!("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
    };
    let put = label("Put", "etcdserverpb.KV", "unary");
    let watch = label("Watch", "etcdserverpb.Watch", "bidi_stream");
    let start = Instant::now();
    loop {
        let now = server.numbers();
        let of = |numbers: &BTreeMap<String, f64>, name: &str| numbers.get(name).copied();
        let still: Vec<String> = MOVING
            .iter()
            .map(|name| name.replace("PUT", &put).replace("WATCH", &watch))
            // The election may be over before the first scrape, so only require a positive value.
            .filter(|name| of(&now, name).is_none_or(|n| n <= 0.0))
            .chain(MOVING[1..5].iter().map(|name| name.replace("PUT", &put)).filter(|name| {
                of(&now, name).unwrap_or_default() <= of(&before, name).unwrap_or_default()
            }))
            .collect();
        assert_eq!(of(&now, "etcd_server_has_leader"), Some(1.0));
        assert_eq!(of(&now, "etcd_server_quota_backend_bytes"), Some(2_147_483_648.0));
        assert_eq!(of(&now, "etcd_server_proposals_failed_total"), Some(0.0));
        if still.is_empty() {
            return;
        }
        // A checkpoint follows a write after a moment.
        assert!(start.elapsed() < WAIT_TIMEOUT, "these stand still: {still:#?}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}
