//! Startup and shutdown log lines. Many use etcd's messages, which operators' scripts match.

use std::time::Duration;

use revd_member::{Handle, names};
use revd_net::fields::{list, took};

use crate::ETCD_VERSION;
use crate::bootstrap::DataDir;
use crate::config::Config;

pub(super) fn directory(directory: &DataDir) {
    let path = directory.path().display();
    if directory.is_new() {
        tracing::info!(
            "data-dir" = %path,
            "dir-type" = "empty",
            "Initialize and start etcd server"
        );
    } else {
        tracing::info!(
            "data-dir" = %path,
            "dir-type" = "member",
            "server has already been initialized"
        );
    }
    if !directory.excludes_processes() {
        tracing::warn!(
            "data-dir" = %path,
            "the file system has no locks; make sure that no other process uses this directory"
        );
    }
    for name in directory.strays() {
        tracing::warn!(
            filename = %name,
            "data-dir" = %path,
            "found invalid file under data directory"
        );
    }
}

/// Logs the settings that revd shares with etcd, under etcd's names.
pub(super) fn config(config: &Config, directory: &DataDir) {
    tracing::info!(
        "etcd-version" = ETCD_VERSION,
        "revd-version" = env!("CARGO_PKG_VERSION"),
        "max-cpu-available" = std::thread::available_parallelism().map_or(1, usize::from),
        "member-initialized" = !directory.is_new(),
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "wal-dir" = config.wal_dir.as_ref().map(|dir| tracing::field::display(dir.display())),
        "heartbeat-interval" = took(config.member.heartbeat_interval),
        "election-timeout" = took(config.member.election_timeout),
        "fast-failover" = config.member.has_fast_failover(),
        "initial-advertise-peer-urls" = list(&config.initial_advertise_peer_urls).as_slice(),
        "listen-peer-urls" = list(&config.listen_peer_urls).as_slice(),
        "advertise-client-urls" = list(&config.advertise_client_urls).as_slice(),
        "listen-client-urls" = list(&config.listen_client_urls).as_slice(),
        "listen-metrics-urls" = list(&config.listen_metrics_urls).as_slice(),
        "initial-cluster" = config.initial_cluster,
        "initial-cluster-state" = config.initial_cluster_state.as_str(),
        "initial-cluster-token" = config.initial_cluster_token,
        "quota-backend-bytes" = config.reloadable.quota_backend_bytes,
        "auto-compaction-mode" = config.reloadable.auto_compaction.mode.as_str(),
        "auto-compaction-retention" = config.reloadable.auto_compaction.retention,
        "max-request-bytes" = config.member.max_request_bytes,
        "max-txn-ops" = config.reloadable.max_txn_ops,
        "pre-vote" = config.member.pre_vote,
        "starting an etcd server"
    );
}

/// Logs a failed attempt to publish the member, which took `elapsed`. It is a warning only if there
/// is no known cause: the member warns of a missing quorum itself, and installing a snapshot is
/// slow and fails pending proposals.
pub(super) fn not_published(member: &Handle, error: &str, elapsed: Duration) {
    const MESSAGE: &str = "failed to publish local member to cluster through raft";
    let timeout = member.request_timeout();
    let gets_snapshot =
        member.snapshot_receiver().is_receiving() || member.counters().installations.get() > 0;
    if elapsed >= timeout && member.status().leader != 0 && !gets_snapshot {
        tracing::warn!(error, "publish-timeout" = took(timeout), "{MESSAGE}");
    } else {
        tracing::info!(error, "publish-timeout" = took(timeout), "{MESSAGE}");
    }
}

/// Logs that clients are served without a leader. The member warns if that persists.
pub(super) fn no_leader(member: &Handle) {
    let (status, members) = (member.status(), member.members());
    let is_connected = |id: &u64| member.is_connected(*id);
    let missing: Vec<_> =
        members.iter().map(|peer| peer.id).filter(|id| !is_connected(id)).collect();
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", status.member_id),
        "missing-member-ids" = list(missing.iter().map(|id| format!("{id:x}"))).as_slice(),
        "missing-member-names" = names::list(&missing).as_slice(),
        "there is no leader, because too few members are running; serving requests that need no \
         leader"
    );
}

/// Warns that disk syncs are disabled.
pub(super) fn without_sync() {
    tracing::warn!(
        "disk syncs are disabled: a machine failure loses acknowledged writes, and possibly all \
         data"
    );
}

/// Logs that the ports now route requests to the member.
pub(super) fn serving(config: &Config, member: &Handle) {
    tracing::info!(
        "local-member-id" = %format_args!("{:x}", member.status().member_id),
        "initial-advertise-peer-urls" = list(&config.initial_advertise_peer_urls).as_slice(),
        "listen-peer-urls" = list(&config.listen_peer_urls).as_slice(),
        "advertise-client-urls" = list(&config.advertise_client_urls).as_slice(),
        "listen-client-urls" = list(&config.listen_client_urls).as_slice(),
        "now serving peer/client/metrics"
    );
}

/// Logs the first or the last line of a shutdown.
pub(super) fn shutdown(config: &Config, message: &'static str) {
    tracing::info!(
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "advertise-peer-urls" = list(&config.initial_advertise_peer_urls).as_slice(),
        "advertise-client-urls" = list(&config.advertise_client_urls).as_slice(),
        "{message}"
    );
}

/// Warns if the client memory budget cannot hold the largest request (see
/// docs/reference/limits.md).
pub(super) fn small_budget(config: &Config) {
    let needed = 8 * u64::from(config.member.max_request_bytes);
    if let Some(budget) =
        crate::config::client_bytes(&config.reloadable).filter(|budget| *budget < needed)
    {
        tracing::warn!(
            budget,
            needed,
            "--experimental-max-client-bytes is less than 8 times --max-request-bytes, so large \
             requests or all connections will be rejected; raise it"
        );
    }
}

/// Warns of each active alarm. It may have been raised before this start, or by another member, so
/// this log output may not mention it otherwise.
pub(super) fn alarms(member: &Handle) {
    for alarm in member.alarms().iter() {
        let message = match alarm.alarm {
            revd_replica::AlarmType::NoSpace => {
                "the alarm NOSPACE is active, so writes are rejected; check the free disk space \
                 and the quota of the member that raised it"
            }
            _ => "the alarm CORRUPT is active; see the log of the member that raised it",
        };
        tracing::warn!("member-id" = %format_args!("{:x}", alarm.member), "{message}");
    }
}

pub(super) fn voting_read_replica(member: &Handle) {
    if member.options().read_replica && !member.status().is_learner {
        tracing::warn!(
            "--read-replica has no effect, because this member is a voter and counts towards the \
             quorum; if that is not intended, remove it and add it again with --read-replica"
        );
    }
}
