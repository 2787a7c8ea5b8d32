//! Types and functions from the public API of revd's first release. They are kept for
//! compatibility, and the `revd` crate re-exports them under their original paths.

#![allow(deprecated)]

use std::io;

use http::Request;
use revd_member::Handle;
use revd_member::metric::{Buckets, Metric, Value};
use revd_replica::Alarm;
use tokio::net::TcpListener;

use crate::config::{Url, Urls};
use crate::errors::EtcdError;
use crate::transport::listen::{ListenError, Sockets};

/// One member of the cluster.
#[deprecated(note = "use `revd_replica::Member`")]
pub type MemberRecord = revd_replica::Member;

/// The bounds, counts and sum of a histogram.
#[deprecated(note = "use `revd_member::metric::Buckets`")]
pub type Histogram = Buckets;

/// A snapshot of a member's main metrics, taken with `Numbers::from(&handle)`.
#[deprecated(note = "use `Handle::metrics`")]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Numbers {
    /// Leader changes seen since startup.
    pub leader_changes: u64,
    /// Applied batches and range reads that were slow.
    pub slow_applies: u64,
    /// Heartbeats that this member sent late as the leader.
    pub late_heartbeats: u64,
    /// Read index requests that were retried.
    pub slow_read_indexes: u64,
    /// Read index requests that failed because the leader changed.
    pub failed_read_indexes: u64,
    /// Index of the last committed entry.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Proposals waiting for a response.
    pub pending: i64,
    /// Proposals that failed.
    pub failed: u64,
    /// Size of the database file in bytes.
    pub db_bytes: i64,
    /// Bytes of the database file that are in use.
    pub db_bytes_in_use: i64,
    /// The storage quota in bytes; 0 if there is none.
    pub quota: i64,
    /// Ranges served.
    pub ranges: u64,
    /// Puts applied.
    pub puts: u64,
    /// Deletes applied.
    pub deletes: u64,
    /// Transactions.
    pub txns: u64,
    /// Live keys.
    pub keys: i64,
    /// Revision of the last published change.
    pub revision: i64,
    /// Revision of the last compaction, -1 when there was none.
    pub compacted: i64,
    /// Bytes written to the WAL.
    pub wal_bytes: u64,
    /// Latency of WAL writes, including the sync.
    pub wal_sync: Histogram,
    /// Latency of checkpoints.
    pub checkpoint: Histogram,
    /// How long each compaction step blocked request processing, in milliseconds.
    pub sweep_pause: Histogram,
    /// How long compactions took, in milliseconds.
    pub compaction: Histogram,
    /// Records that compactions have removed.
    pub compacted_records: u64,
    /// Bytes of the database that the scrub has checked for corruption.
    pub scrubbed_bytes: u64,
    /// Active alarms, each as a member id and etcd's `AlarmType` number.
    pub alarms: Vec<(u64, i32)>,
}

impl From<&Handle> for Numbers {
    fn from(member: &Handle) -> Self {
        let (status, sizes, counters) = (member.status(), member.sizes(), member.meters());
        let metrics = member.metrics();
        let histogram = |name| match metrics.iter().find(|metric| metric.name == name) {
            Some(Metric { value: Value::Histogram(buckets), .. }) => buckets.clone(),
            _ => unreachable!("every member has the histogram {name}"),
        };
        let alarm = |alarm: &Alarm| (alarm.member, i32::from(alarm.alarm.number()));
        Self {
            leader_changes: counters.leader_changes.get(),
            slow_applies: counters.slow_applies.get(),
            late_heartbeats: counters.late_heartbeats.get(),
            slow_read_indexes: counters.slow_read_indexes.get(),
            failed_read_indexes: counters.failed_read_indexes.get(),
            committed: status.commit,
            applied: status.applied,
            pending: sizes.proposals_pending,
            failed: counters.proposals_failed.get(),
            db_bytes: sizes.db_size,
            db_bytes_in_use: sizes.db_in_use,
            quota: sizes.quota,
            ranges: counters.ranges.get(),
            puts: counters.puts.get(),
            deletes: counters.deletes.get(),
            txns: counters.txns.get(),
            keys: sizes.keys,
            revision: member.view().revision().0,
            compacted: member.view().compacted(),
            wal_bytes: counters.wal_bytes.get(),
            wal_sync: histogram("etcd_disk_wal_fsync_duration_seconds"),
            checkpoint: histogram("etcd_disk_backend_commit_duration_seconds"),
            sweep_pause: histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds"),
            compaction: histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds"),
            compacted_records: counters.compacted_records.get(),
            scrubbed_bytes: counters.scrubbed_bytes.get(),
            alarms: member.alarms().iter().map(alarm).collect(),
        }
    }
}

/// Listens on the TCP address of each URL.
///
/// # Errors
/// [`ListenError`] for the first address that cannot be bound; the other sockets are closed.
#[deprecated(note = "use `revd_server::http::listen::Sockets::listen`")]
pub fn bind(urls: &Urls) -> Result<Vec<TcpListener>, ListenError> {
    let bind = |url: &Url| {
        let address =
            url.listen_address().ok_or_else(|| io::Error::other("the host is not an IP address"));
        let listener = address.and_then(|address| Sockets::default().open(address, false));
        listener.map_err(|source| ListenError { url: url.clone(), source })
    };
    urls.iter().map(bind).collect()
}

/// Whether a gRPC call completes without the client closing it, so that graceful shutdown can wait
/// for it.
#[deprecated(note = "use `revd_server::grpc::traffic::Method::ends_by_itself`")]
pub fn ends_by_itself<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    !["/Watch", "/LeaseKeepAlive", "/Observe"].iter().any(|method| path.ends_with(method))
}

impl From<EtcdError> for tonic::Status {
    fn from(error: EtcdError) -> Self {
        Self::new(tonic::Code::from_i32(error.code() as i32), error.text())
    }
}
