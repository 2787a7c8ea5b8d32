//! Numbers for monitoring a member. Each is one row of a table: its name among etcd's metrics, its
//! help text, and where the number comes from.

mod durations;
mod histogram;
mod promotions;

use revd_mvcc::HubStats;
use revd_replica::Member;

use crate::driver::{Handle, Meters};
use crate::questions::version::REVD_VERSION;
pub(crate) use promotions::PromotionFailures;

pub use durations::{Durations, Operation};
pub use histogram::Histogram;

/// A named number for monitoring.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// The name among etcd's metrics.
    pub name: &'static str,
    /// The help text, one sentence.
    pub help: &'static str,
    /// The number now.
    pub value: Value,
}

/// The value of a [`Metric`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A number that only grows.
    Counter(u64),
    /// A number that can shrink, or that etcd shows as if it could.
    Gauge(i64),
    /// How many observations fell into each bucket.
    Histogram(Buckets),
}

/// Numbers that have their name in common, and differ in their labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The name among etcd's metrics.
    pub name: &'static str,
    /// The help text, one sentence.
    pub help: &'static str,
    /// Each number with its labels, as `name="value",name="value"`. All are of one type. As in
    /// etcd, a number appears only once there is something to count.
    pub rows: Vec<(String, Value)>,
}

/// Observations in buckets, and their sum.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Buckets {
    /// The upper bounds of all buckets but the last, which has none.
    pub bounds: Vec<f64>,
    /// The number of observations in each bucket: one more number than there are bounds.
    pub counts: Vec<u64>,
    /// The sum of all observations.
    pub sum: f64,
}

type Gauge<T> = (&'static str, &'static str, fn(&T) -> i64);

/// The numbers that are read from the member when they are asked for, instead of being counted.
const GAUGES: &[Gauge<Handle>] = &[
    ("etcd_server_proposals_committed_total", "Index of the last committed entry.", |member| {
        member.status().commit as i64
    }),
    ("etcd_server_proposals_applied_total", "Index of the last applied entry.", |member| {
        member.status().applied as i64
    }),
    ("etcd_server_proposals_pending", "Proposals that wait for an answer.", |member| {
        member.sizes().proposals_pending
    }),
    ("etcd_server_quota_backend_bytes", "Quota of the storage in bytes.", |member| {
        member.sizes().quota
    }),
    ("etcd_mvcc_db_total_size_in_bytes", "Size of the tree's file.", |member| {
        member.sizes().db_size
    }),
    (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Bytes of the tree's file that are in use.",
        |member| member.sizes().db_in_use,
    ),
    ("etcd_debugging_mvcc_keys_total", "Live keys.", |member| member.sizes().keys),
    ("etcd_debugging_mvcc_current_revision", "Current revision.", |member| {
        member.view().revision().0
    }),
    ("etcd_debugging_mvcc_compact_revision", "Last compacted revision.", |member| {
        member.view().compacted()
    }),
];

/// The numbers about watching.
const WATCHING: &[Gauge<HubStats>] = &[
    ("etcd_debugging_mvcc_watch_stream_total", "Open streams for watching.", |stats| {
        stats.streams as i64
    }),
    ("etcd_debugging_mvcc_watcher_total", "Watchers on these streams.", |stats| {
        stats.watchers as i64
    }),
    ("etcd_debugging_mvcc_slow_watcher_total", "Watchers that read the history.", |stats| {
        stats.behind as i64
    }),
    (
        "etcd_debugging_mvcc_pending_events_total",
        "Responses with events that wait for their clients.",
        |stats| stats.waiting as i64,
    ),
];

fn read<T>(rows: &[Gauge<T>], from: &T) -> impl Iterator<Item = Metric> {
    rows.iter().map(|&(name, help, read)| Metric { name, help, value: Value::Gauge(read(from)) })
}

impl Handle {
    /// All numbers of this member that have no labels.
    #[must_use]
    pub fn metrics(&self) -> Vec<Metric> {
        let mut all = Meters::metrics(self.meters());
        all.extend(read(GAUGES, self));
        all.push(Metric {
            name: "etcd_disk_wal_write_duration_seconds",
            help: "As etcd_disk_wal_fsync_duration_seconds: a write is durable when it returns.",
            value: self.meters().wal_sync.value(1e9),
        });
        let watching = self.hub().stats();
        all.extend(read(WATCHING, &watching));
        all.push(Metric {
            name: "etcd_debugging_mvcc_events_total",
            help: "Events that watchers were given as they happened.",
            value: Value::Counter(watching.events),
        });
        all
    }

    /// All numbers of this member that have labels.
    #[must_use]
    pub fn families(&self) -> Vec<Family> {
        let mut all = self.durations().families();
        all.extend(self.peer_traffic().families());
        all.extend([self.promotion_failures().family(), self.member_versions()]);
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
            help: "The revd version of each member; unknown while it is not connected.",
            rows: self.members().iter().map(row).collect(),
        }
    }
}

/// A text as the value of a label.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
