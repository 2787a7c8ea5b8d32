//! A member's counters for `/metrics`. They are plain atomics, because the hot path updates them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use revd_replica::{Applications, ApplyResult, CommandType, LeaseChange};

use super::{Histogram, Metric, Value};

/// The number of upper bounds that a [`Histogram`] has by default.
pub const BOUNDS: usize = 14;

/// Histogram bounds are in nanoseconds.
const NANOS_PER_MS: u64 = 1_000_000;

/// An atomic counter or gauge.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    /// Increments the counter until the returned guard is dropped, to count work in progress.
    #[must_use]
    pub fn hold(&self) -> Held<'_> {
        self.add(1);
        Held(self)
    }

    /// Sets the counter to a total that is maintained elsewhere.
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A guard that decrements its [`Counter`] when it is dropped.
#[derive(Debug)]
pub struct Held<'a>(&'a Counter);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

/// Defines [`Meters`] from a table. Each row has the field, the metric type, the metric name and
/// the help text. A histogram's type also gives its first bound and its number of bounds.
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
            /// Returns the current value of every counter.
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
        "Leader changes seen, including the first election.";
    proposals_failed counter "etcd_server_proposals_failed_total"
        "Proposals that were dropped, timed out or were interrupted.";
    slow_applies counter "etcd_server_slow_apply_total"
        "Applied batches and range reads that took longer than --warning-apply-duration.";
    late_heartbeats counter "etcd_server_heartbeat_send_failures_total"
        "Heartbeats that this member sent late as the leader.";
    slow_read_indexes counter "etcd_server_slow_read_indexes_total"
        "Read index requests that timed out and were retried.";
    failed_read_indexes counter "etcd_server_read_indexes_failed_total"
        "Read index requests that failed because the leader changed.";
    wal_sync seconds(NANOS_PER_MS, 14) "etcd_disk_wal_fsync_duration_seconds"
        "Latency of writing and syncing a batch of WAL entries.";
    wal_bytes gauge "etcd_disk_wal_write_bytes_total"
        "Bytes written to the WAL.";
    checkpoint seconds(NANOS_PER_MS, 14) "etcd_disk_backend_commit_duration_seconds"
        "Latency of database checkpoints.";
    ranges counter "etcd_mvcc_range_total"
        "Range requests served by this member.";
    puts counter "etcd_mvcc_put_total"
        "Puts applied by this member, including those in transactions.";
    deletes counter "etcd_mvcc_delete_total"
        "Deletes applied by this member, including those in transactions.";
    txns counter "etcd_mvcc_txn_total"
        "Transactions executed by this member.";
    scrubbed_bytes counter "revd_scrubbed_bytes_total"
        "Bytes of the database file that the background checksum scan (scrub) has verified.";
    compacted_records counter "etcd_debugging_mvcc_db_compaction_keys_total"
        "Records that compactions have removed.";
    sweep_pause milliseconds(NANOS_PER_MS, 13)
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds"
        "How long each compaction step blocked request processing.";
    compaction milliseconds(100 * NANOS_PER_MS, 14)
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds"
        "Total duration of compactions, including physical removal.";
    compacted_at gauge "etcd_debugging_mvcc_db_compaction_last"
        "Unix time at which the last compaction finished, in seconds.";
    put_bytes gauge "etcd_debugging_mvcc_total_put_size_in_bytes"
        "Bytes of the keys and values that this member has applied.";
    defragmentations gauge "etcd_disk_defrag_inflight"
        "Defragmentations in progress.";
    defragmentation seconds(100 * NANOS_PER_MS, 13) "etcd_disk_backend_defrag_duration_seconds"
        "How long defragmentations took.";
    snapshot seconds(10 * NANOS_PER_MS, 17) "etcd_disk_backend_snapshot_duration_seconds"
        "How long it took to send snapshots to other members.";
    installations gauge "etcd_server_snapshot_apply_in_progress_total"
        "Snapshots from other members that are being installed.";
    hash seconds(10 * NANOS_PER_MS, 15) "etcd_mvcc_hash_duration_seconds"
        "Latency of Hash requests.";
    hash_kv seconds(10 * NANOS_PER_MS, 15) "etcd_mvcc_hash_rev_duration_seconds"
        "Latency of HashKV requests.";
    promotions counter "etcd_server_learner_promote_successes"
        "Learners that clients have promoted while this member was the leader.";
    leases_granted counter "etcd_debugging_lease_granted_total"
        "Lease grants applied by this member.";
    leases_revoked counter "etcd_debugging_lease_revoked_total"
        "Lease revocations applied by this member, including expiries.";
    leases_renewed counter "etcd_debugging_lease_renewed_total"
        "Lease renewals served by this member as the leader.";
    leases_expired counter "etcd_debugging_server_lease_expired_total"
        "Lease expiries applied by this member.";
    lease_ttl whole(1, 24) "etcd_debugging_lease_ttl_total"
        "TTLs of granted leases, in seconds.";
}

impl Meters {
    /// Updates the counters for a batch of applied commands.
    pub(crate) fn applied(&self, applied: &ApplyResult) {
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
        self.leases_expired.add(expired_leases(applied.commands(), &applied.leases));
        // The gRPC services count the read-only transactions.
        self.txns.add(applied.commands()[CommandType::Txn as usize].iter().sum());
    }

    /// Copies the totals that the state machine maintains.
    pub(crate) fn operations(&self, counted: Applications) {
        self.puts.set(counted.puts);
        self.deletes.set(counted.deletes);
        self.put_bytes.set(counted.put_bytes);
    }

    /// Records the time at which a compaction finished.
    pub(crate) fn compacted(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.compacted_at.set(now.as_secs());
    }
}

/// An expiry also succeeds if its lease is gone or its term is over, and then revokes nothing.
fn expired_leases(commands: &[[u64; 2]], changes: &[LeaseChange]) -> u64 {
    let [_, expiries] = commands[CommandType::LeaseExpire as usize];
    let [_, by_clients] = commands[CommandType::LeaseRevoke as usize];
    let revoked = changes.iter().filter(|it| matches!(it, LeaseChange::Revoked { .. })).count();
    expiries.min((revoked as u64).saturating_sub(by_clients))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_count_lasts_until_the_guard_is_dropped() {
        let counter = Counter::default();
        let (first, second) = (counter.hold(), counter.hold());
        drop(first);
        assert_eq!(counter.get(), 1);
        drop(second);
        assert_eq!(counter.get(), 0);
    }

    #[test]
    fn an_expiry_that_revokes_nothing_is_not_counted() {
        let mut commands = [[0; 2]; CommandType::COUNT];
        commands[CommandType::LeaseExpire as usize] = [0, 3];
        commands[CommandType::LeaseRevoke as usize] = [1, 1];
        assert_eq!(expired_leases(&commands, &[1, 2].map(|id| LeaseChange::Revoked { id })), 1);
    }
}
