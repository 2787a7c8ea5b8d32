//! The driver's counters for `/metrics`: plain atomics, because the hot path writes them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use revd_replica::{Application, Applications, CommandKind, LeaseChange};

use crate::metric::{Histogram, Metric, Value};

/// The number of upper bounds that a [`Histogram`] has by default.
pub const BOUNDS: usize = 14;

/// A millisecond, as histograms count.
const MS: u64 = 1_000_000;

/// A number that is counted, or set to what was counted elsewhere.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    /// Counts something that is under way, until the returned value is dropped.
    #[must_use]
    pub fn hold(&self) -> Held<'_> {
        self.add(1);
        Held(self)
    }

    /// Sets the counter to a value that was counted elsewhere.
    pub(super) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    /// The value of the counter.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Something under way that a [`Counter`] counts.
#[derive(Debug)]
pub struct Held<'a>(&'a Counter);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

/// The table of all counters: the field, the type of the metric, its name among etcd's metrics, its
/// help text. The type of a histogram has its first bound and the number of its bounds.
macro_rules! meters {
    ($(
        $field:ident $shown:ident $(($first:expr, $bounds:literal))? $name:literal $help:literal;
    )+) => {
        /// All counters of one member.
        #[derive(Debug, Default)]
        pub struct Meters {
            $(#[doc = $help] pub $field: meters!(@type $(($first, $bounds))?),)+
        }

        impl Meters {
            /// All counters with their names.
            pub(crate) fn metrics(&self) -> Vec<Metric> {
                vec![$(Metric {
                    name: $name,
                    help: $help,
                    value: meters!(@value $shown, self.$field),
                },)+]
            }
        }
    };
    (@type) => { Counter };
    (@type ($first:expr, $bounds:literal)) => { Histogram<{ $first }, $bounds> };
    (@value counter, $meter:expr) => { Value::Counter($meter.get()) };
    (@value gauge, $meter:expr) => { Value::Gauge($meter.get() as i64) };
    (@value seconds, $meter:expr) => { $meter.value(1e9) };
    (@value milliseconds, $meter:expr) => { $meter.value(1e6) };
    (@value whole, $meter:expr) => { $meter.value(1.0) };
}

meters! {
    leader_changes counter "etcd_server_leader_changes_seen_total"
        "Changes of leader that this member has seen, the first election included.";
    proposals_failed counter "etcd_server_proposals_failed_total"
        "Proposals that failed: refused, timed out or cut off.";
    slow_applies counter "etcd_server_slow_apply_total"
        "Batches of entries and ranges that took longer than --warning-apply-duration.";
    late_heartbeats counter "etcd_server_heartbeat_send_failures_total"
        "Heartbeats that this member sent too late as a leader.";
    slow_read_indexes counter "etcd_server_slow_read_indexes_total"
        "Read indexes that had to be asked for again.";
    failed_read_indexes counter "etcd_server_read_indexes_failed_total"
        "Read indexes that were lost with their leader.";
    wal_sync seconds(MS, 14) "etcd_disk_wal_fsync_duration_seconds"
        "Time until a batch of log entries was durable.";
    wal_bytes gauge "etcd_disk_wal_write_bytes_total"
        "Bytes written to the log.";
    checkpoint seconds(MS, 14) "etcd_disk_backend_commit_duration_seconds"
        "Time to write a checkpoint of the tree.";
    ranges counter "etcd_mvcc_range_total"
        "Ranges answered by this member.";
    puts counter "etcd_mvcc_put_total"
        "Puts applied by this member, those in transactions included.";
    deletes counter "etcd_mvcc_delete_total"
        "Deletes applied by this member, those in transactions included.";
    txns counter "etcd_mvcc_txn_total"
        "Transactions of this member.";
    scrubbed_bytes counter "revd_scrubbed_bytes_total"
        "Bytes of the tree's file that were read again to find rot.";
    compacted_records counter "etcd_debugging_mvcc_db_compaction_keys_total"
        "Records that compactions have removed.";
    sweep_pause milliseconds(MS, 13) "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds"
        "How long each step of a compaction held up everything else.";
    compaction milliseconds(100 * MS, 14)
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds"
        "How long compactions took until nothing was left to remove.";
    compacted_at gauge "etcd_debugging_mvcc_db_compaction_last"
        "When the last compaction had nothing left to remove, in seconds since 1970.";
    put_bytes gauge "etcd_debugging_mvcc_total_put_size_in_bytes"
        "Bytes of the keys and values that this member has applied.";
    defragmentations gauge "etcd_disk_defrag_inflight"
        "Defragmentations under way.";
    defragmentation seconds(100 * MS, 13) "etcd_disk_backend_defrag_duration_seconds"
        "How long defragmentations took.";
    snapshot seconds(10 * MS, 17) "etcd_disk_backend_snapshot_duration_seconds"
        "How long it took to send snapshots to other members.";
    installations gauge "etcd_server_snapshot_apply_in_progress_total"
        "Snapshots from other members that are being installed.";
    hash seconds(10 * MS, 15) "etcd_mvcc_hash_duration_seconds"
        "How long it took to answer Hash.";
    hash_kv seconds(10 * MS, 15) "etcd_mvcc_hash_rev_duration_seconds"
        "How long it took to answer HashKV.";
    promotions counter "etcd_server_learner_promote_successes"
        "Learners that clients have promoted while this member was the leader.";
    leases_granted counter "etcd_debugging_lease_granted_total"
        "Leases that this member has seen granted.";
    leases_revoked counter "etcd_debugging_lease_revoked_total"
        "Leases that this member has seen end, by revocation or by expiry.";
    leases_renewed counter "etcd_debugging_lease_renewed_total"
        "Renewals of leases that this member has granted as a leader.";
    leases_expired counter "etcd_debugging_server_lease_expired_total"
        "Leases that this member has seen expire.";
    lease_ttl whole(1, 24) "etcd_debugging_lease_ttl_total"
        "Granted times of leases, in seconds.";
}

impl Meters {
    /// Counts a batch of applied commands.
    pub(super) fn applied(&self, applied: &Application) {
        for change in &applied.leases {
            match change {
                LeaseChange::Granted { ttl, .. } => {
                    self.leases_granted.add(1);
                    self.lease_ttl.add(ttl.unsigned_abs(), 1);
                }
                LeaseChange::Revoked { .. } => self.leases_revoked.add(1),
                LeaseChange::Checkpointed { .. } | LeaseChange::Stopped | LeaseChange::Resumed => {}
            }
        }
        let [_, expired] = applied.commands[CommandKind::LeaseExpire as usize];
        self.leases_expired.add(expired);
        // The services add those that only read.
        self.txns.add(applied.commands[CommandKind::Txn as usize].iter().sum());
    }

    /// Takes over what the state machine has counted.
    pub(super) fn operations(&self, counted: Applications) {
        self.puts.set(counted.puts);
        self.deletes.set(counted.deletes);
        self.put_bytes.set(counted.put_bytes);
    }

    /// Notes that a compaction has nothing left to remove.
    pub(super) fn compacted(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.compacted_at.set(now.as_secs());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_under_way_counts_until_it_ends() {
        let counter = Counter::default();
        let (first, second) = (counter.hold(), counter.hold());
        drop(first);
        assert_eq!(counter.get(), 1);
        drop(second);
        assert_eq!(counter.get(), 0);
    }
}
