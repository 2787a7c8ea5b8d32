//! Items of the first release, which `revd` re-exports under their original paths.

#![allow(deprecated)]

use std::io;

use http::Request;
use revd_member::Handle;
use revd_member::metric::{Buckets, Metric, Value};
use revd_replica::Alarm;
use tokio::net::TcpListener;

use crate::config::{Url, Urls};
use crate::http::listen::{ListenError, Sockets};
use crate::rpc::errors::Refusal;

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
    /// Changes of leader seen since the start.
    pub leader_changes: u64,
    /// Batches of entries and ranges that took too long.
    pub slow_applies: u64,
    /// Heartbeats that this member sent too late as a leader.
    pub late_heartbeats: u64,
    /// Read indexes that were requested again.
    pub slow_read_indexes: u64,
    /// Read indexes that were lost with their leader.
    pub failed_read_indexes: u64,
    /// Index of the last committed entry.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Proposals that wait for their response.
    pub pending: i64,
    /// Proposals that failed.
    pub failed: u64,
    /// Bytes of the tree's file.
    pub db_bytes: i64,
    /// Of these, bytes in use.
    pub db_bytes_in_use: i64,
    /// The quota in force; 0 when there is none.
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
    /// Bytes appended to the log.
    pub wal_bytes: u64,
    /// How long making entries durable took.
    pub wal_sync: Histogram,
    /// How long writing a checkpoint took.
    pub checkpoint: Histogram,
    /// How long each step of compaction held up everything else, in milliseconds.
    pub sweep_pause: Histogram,
    /// How long compactions took, in milliseconds.
    pub compaction: Histogram,
    /// Records that compactions have removed.
    pub compacted_records: u64,
    /// Bytes of the tree that were read again to detect corruption.
    pub scrubbed_bytes: u64,
    /// Active alarms: the member, and etcd's number of the type.
    pub alarms: Vec<(u64, i32)>,
}

impl From<&Handle> for Numbers {
    fn from(member: &Handle) -> Self {
        let (status, sizes, meters) = (member.status(), member.sizes(), member.meters());
        let metrics = member.metrics();
        let histogram = |name| match metrics.iter().find(|metric| metric.name == name) {
            Some(Metric { value: Value::Histogram(buckets), .. }) => buckets.clone(),
            _ => unreachable!("every member has the histogram {name}"),
        };
        let alarm = |alarm: &Alarm| (alarm.member, i32::from(alarm.alarm.number()));
        Self {
            leader_changes: meters.leader_changes.get(),
            slow_applies: meters.slow_applies.get(),
            late_heartbeats: meters.late_heartbeats.get(),
            slow_read_indexes: meters.slow_read_indexes.get(),
            failed_read_indexes: meters.failed_read_indexes.get(),
            committed: status.commit,
            applied: status.applied,
            pending: sizes.proposals_pending,
            failed: meters.proposals_failed.get(),
            db_bytes: sizes.db_size,
            db_bytes_in_use: sizes.db_in_use,
            quota: sizes.quota,
            ranges: meters.ranges.get(),
            puts: meters.puts.get(),
            deletes: meters.deletes.get(),
            txns: meters.txns.get(),
            keys: sizes.keys,
            revision: member.view().revision().0,
            compacted: member.view().compacted(),
            wal_bytes: meters.wal_bytes.get(),
            wal_sync: histogram("etcd_disk_wal_fsync_duration_seconds"),
            checkpoint: histogram("etcd_disk_backend_commit_duration_seconds"),
            sweep_pause: histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds"),
            compaction: histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds"),
            compacted_records: meters.compacted_records.get(),
            scrubbed_bytes: meters.scrubbed_bytes.get(),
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
        let address = url.listen_address().ok_or_else(|| io::Error::other("it is not an address"));
        let listener = address.and_then(|address| Sockets::default().open(address, false));
        listener.map_err(|source| ListenError { url: url.clone(), source })
    };
    urls.iter().map(bind).collect()
}

/// Whether a gRPC call ends without the client closing it, so that a shutdown can wait for it.
#[deprecated(note = "use `revd_server::grpc::traffic::Method::ends_by_itself`")]
pub fn ends_by_itself<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    !["/Watch", "/LeaseKeepAlive", "/Observe"].iter().any(|method| path.ends_with(method))
}

impl From<Refusal> for tonic::Status {
    fn from(refusal: Refusal) -> Self {
        Self::new(tonic::Code::from_i32(refusal.code() as i32), refusal.text())
    }
}
