//! Collects a member's metrics: its counters, and gauges that are computed at each scrape.

use revd_mvcc::store::HubStats;
use revd_replica::Member;
use revd_replica::health::Cause;

use super::Handle;
use crate::metric::{Durations, Family, Meters, Metric, PromotionFailures, Value, escaped};
use crate::peer::client::version::REVD_VERSION;

type Gauge<T> = (&'static str, &'static str, fn(&T) -> i64);

/// Gauges that are read from the member's state at each scrape: name, help text and getter.
const GAUGES: &[Gauge<Handle>] = &[
    ("etcd_server_proposals_committed_total", "Index of the last committed entry.", |member| {
        member.status().commit as i64
    }),
    ("etcd_server_proposals_applied_total", "Index of the last applied entry.", |member| {
        member.status().applied as i64
    }),
    ("etcd_server_proposals_pending", "Proposals waiting for a response.", |member| {
        member.sizes().proposals_pending
    }),
    ("revd_is_read_replica", "Whether this member is a learner that serves clients.", |member| {
        member.status().is_read_replica.into()
    }),
    (
        "revd_member_lag_seconds",
        "For how long this member has been unable to confirm that it has all committed entries.",
        |member| (member.shared.health.with(|it, now| it.lag(now)) / 1_000_000_000) as i64,
    ),
    ("etcd_server_quota_backend_bytes", "Storage quota in bytes.", |member| member.sizes().quota),
    ("etcd_mvcc_db_total_size_in_bytes", "Size of the database file in bytes.", |member| {
        member.sizes().db_size
    }),
    (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Bytes of the database file that are in use.",
        |member| member.sizes().db_in_use,
    ),
    ("revd_auto_compaction_enabled", "Whether this member has a retention.", |member| {
        member.reloadable().auto_compaction.retain().is_some().into()
    }),
    ("revd_leases", "Leases that exist.", |member| member.view().lease_count() as i64),
    ("revd_failover_enabled", "Whether fast failover is enabled on this member.", |member| {
        member.options().has_fast_failover().into()
    }),
    ("revd_log_last_index", "Index of the last entry in this member's Raft log.", |member| {
        member.last_position().index.0 as i64
    }),
    ("revd_log_last_term", "Term of the last entry in this member's Raft log.", |member| {
        member.last_position().term.0 as i64
    }),
    ("revd_leader_priority", "This member's --leader-priority.", |member| {
        member.options().leader_priority.into()
    }),
    (
        "revd_member_unavailable",
        "Whether this member is degraded so far that clients should use the other members.",
        |member| member.is_unavailable().into(),
    ),
    ("etcd_debugging_mvcc_keys_total", "Live keys.", |member| member.sizes().keys),
    ("etcd_debugging_mvcc_current_revision", "Current revision.", |member| {
        member.view().revision().0
    }),
    ("etcd_debugging_mvcc_compact_revision", "Last compacted revision.", |member| {
        member.view().compacted()
    }),
];

/// Gauges for watches.
const WATCH_GAUGES: &[Gauge<HubStats>] = &[
    ("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.", |stats| stats.streams as i64),
    ("etcd_debugging_mvcc_watcher_total", "Active watchers.", |stats| stats.watchers as i64),
    (
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watchers that are catching up from history.",
        |stats| stats.behind as i64,
    ),
    ("etcd_debugging_mvcc_pending_events_total", "Watch responses waiting to be sent.", |stats| {
        stats.waiting as i64
    }),
];

fn read<T>(rows: &[Gauge<T>], from: &T) -> impl Iterator<Item = Metric> {
    rows.iter().map(|&(name, help, read)| Metric { name, help, value: Value::Gauge(read(from)) })
}

fn by_cause(name: &'static str, help: &'static str, current: Option<Cause>) -> Family {
    let row = |cause: &Cause| {
        (format!("cause=\"{}\"", cause.name()), Value::Gauge((current == Some(*cause)).into()))
    };
    Family { name, help, rows: Cause::ALL.iter().map(row).collect() }
}

impl Handle {
    /// Returns the member's counters.
    pub fn counters(&self) -> &Meters {
        &self.shared.meters
    }

    pub(crate) fn promotion_failures(&self) -> &PromotionFailures {
        &self.shared.promotion_failures
    }

    /// Returns the member's latency histograms.
    pub fn durations(&self) -> &Durations {
        &self.shared.durations
    }

    /// Returns all metrics that have no labels.
    #[must_use]
    pub fn metrics(&self) -> Vec<Metric> {
        let mut all = Meters::metrics(self.counters());
        all.extend(read(GAUGES, self));
        all.extend(self.shared.storage_meters.metrics(self.view().cold_reads()));
        all.push(Metric {
            name: "etcd_disk_wal_write_duration_seconds",
            help: "Same as etcd_disk_wal_fsync_duration_seconds: WAL writes are synchronous.",
            value: self.counters().wal_sync.value(1e9),
        });
        all.push(Metric {
            name: "revd_proposals_delayed_total",
            help: "Proposals that this member delayed as the leader, to batch them with others.",
            value: Value::Counter(self.shared.delayed_proposals.get()),
        });
        all.push(Metric {
            name: "revd_failover_suspicions_total",
            help: "Times that this member suspected a silent leader before the election timeout.",
            value: Value::Counter(self.shared.leader_suspicions.get()),
        });
        all.push(Metric {
            name: "revd_failover_needless_elections_total",
            help: "Early elections whose old leader was heard again within the election timeout.",
            value: Value::Counter(self.shared.needless_elections.get()),
        });
        all.push(Metric {
            name: "revd_leader_automatic_transfers_total",
            help: "Times that this member gave up leadership for health, connectivity or priority.",
            value: Value::Counter(self.shared.automatic_transfers.get()),
        });
        let watch_stats = self.hub().stats();
        all.extend(read(WATCH_GAUGES, &watch_stats));
        all.push(Metric {
            name: "etcd_debugging_mvcc_events_total",
            help: "Events delivered to synced watchers.",
            value: Value::Counter(watch_stats.events),
        });
        all
    }

    /// Returns all metrics that have labels.
    #[must_use]
    pub fn families(&self) -> Vec<Family> {
        let mut all = self.durations().families();
        all.extend(self.peer_traffic().families());
        all.extend([self.promotion_failures().family(), self.member_versions()]);
        all.push(self.shared.storage_meters.family(&self.counters().wal_bytes));
        all.push(by_cause(
            "revd_member_degraded",
            "1 for what keeps this member from making progress, if the other members do make it.",
            self.fault().map(|fault| fault.cause),
        ));
        all.push(by_cause(
            "revd_member_stalled",
            "1 for this member's own work that has stalled, even if that of all members has.",
            self.stall(),
        ));
        all
    }

    fn member_versions(&self) -> Family {
        let own = self.status().member_id;
        let row = |member: &Member| {
            let version = match member.id == own {
                true => Some(REVD_VERSION.to_owned()),
                false => self.peer_traffic().version(member.id),
            };
            let (id, name) = (member.id, escaped(&member.name));
            let version = escaped(version.as_deref().unwrap_or("unknown"));
            (format!("id=\"{id:x}\",name=\"{name}\",version=\"{version}\""), Value::Gauge(1))
        };
        Family {
            name: "revd_member_info",
            help: "The revd version of each member, or unknown for a disconnected member.",
            rows: self.members().iter().map(row).collect(),
        }
    }
}
