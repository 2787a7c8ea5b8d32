//! Counts the events of the event loop, for the metrics.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use revd_replica::event_loop::{Event, State};

use crate::handle::Shared;

#[inline]
pub(super) fn count(event: &Event<'_>, state: State<'_>, shared: &Shared) {
    let (meters, storage) = (&shared.meters, &shared.storage_meters);
    match *event {
        Event::Status => meters.operations(state.machine.counted()),
        Event::Sizes { size, in_use } => {
            shared.db_size.store(size as i64, Relaxed);
            shared.db_in_use.store(in_use as i64, Relaxed);
        }
        Event::IterationEnded { delayed_proposals, failover_threshold, .. } => {
            shared.delayed_proposals.set(delayed_proposals);
            shared.failover_threshold.set(failover_threshold);
            let store = state.machine.store();
            let backlog = store.compacted().max(0) - store.finished_compaction().max(0);
            storage.compaction_backlog.set(backlog.max(0) as u64);
        }
        Event::Received(message) => shared.statistics.received(message),
        Event::Written { bytes, took } => count_wal_write(bytes as u64, took, state, shared),
        Event::Applied { result, took, .. } => {
            meters.slow_applies.add(u64::from(took > shared.config.options.warning_apply));
            shared.durations.applied(result.commands(), took);
            meters.applied(result);
        }
        Event::Renewed(count) => meters.leases_renewed.add(count as u64),
        Event::ReadIndexFailed => meters.failed_read_indexes.add(1),
        Event::ReadIndexOverdue(_) => meters.slow_read_indexes.add(1),
        Event::RoleChanged { before }
            if state.role.leader.is_some_and(|it| Some(it) != before.leader) =>
        {
            shared.has_had_leader.store(true, Relaxed);
            meters.leader_changes.add(1);
            shared.statistics.record_leader_change();
        }
        Event::HeartbeatLate { .. } => meters.late_heartbeats.add(1),
        Event::LeaderSuspected { .. } => shared.leader_suspicions.add(1),
        Event::NeedlessElection { .. } => shared.needless_elections.add(1),
        Event::Resigned(_) => shared.automatic_transfers.add(1),
        Event::SnapshotSent { took } => meters.snapshot.record(took),
        Event::Installing(_) => meters.installations.set(1),
        Event::Installed(_) => meters.installations.set(0),
        Event::Checkpointed { bytes, swept_bytes } => {
            storage.compaction.add(swept_bytes);
            storage.checkpoint.add(bytes - swept_bytes);
        }
        Event::Swept { removed, bytes_read, core_time } => {
            meters.compacted_records.add(removed);
            storage.compaction_read.add(bytes_read);
            meters.sweep_pause.record(core_time);
        }
        Event::Compacted { took } => {
            meters.compaction.record(took);
            meters.compacted();
        }
        Event::ReadFaults { repaired, unreadable } => {
            shared.storage_meters.damaged_reads.add(repaired + unreadable)
        }
        Event::OldEntriesDamaged(_) => shared.storage_meters.damaged_reads.add(1),
        Event::Damage(report) => shared.storage_meters.is_damaged.set(report.is_some().into()),
        Event::Scrubbed { bytes, .. } => meters.scrubbed_bytes.add(bytes),
        _ => {}
    }
}

fn count_wal_write(entry_bytes: u64, took: Duration, state: State<'_>, shared: &Shared) {
    let (meters, wal) = (&shared.meters, state.consensus.log().wal().bytes_written());
    meters.wal_bytes.add(entry_bytes);
    meters.wal_sync.record(took);
    shared.storage_meters.wal_padding.set(wal.batches.saturating_sub(meters.wal_bytes.get()));
    shared.storage_meters.wal_zeros.set(wal.zeros);
}
