//! Limits the space that the member uses but could do without: the WAL's entries for followers, its
//! unused files, the database file's spare blocks, the old data of slow readers, and freed memory.
//! The limits follow the free space of the volumes, so that all this gives way before writes fail.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_replica::raft_log::store::wal_options;
use revd_replica::{Demand, Fatal};

use super::core::Core;
use super::volumes::AMPLE_BYTES;

/// With less free space than this, the database file keeps no spare blocks.
const HEADROOM_BYTES: u64 = 64 << 20;

/// The bytes that the WAL may keep for followers that fall behind, however small the database is.
const CATCH_UP_BYTES_MIN: u64 = 64 << 20;

/// An idle member writes a checkpoint if the WAL has this much beyond the entries for followers.
const IDLE_WAL_BYTES: u64 = 32 << 20;

/// The next writes need space for a new file of the WAL, and for this many checkpoints.
const CHECKPOINTS_AHEAD: u64 = 4;

/// Readers that keep less than this are not worth a cancellation or a checkpoint.
const PINNED_BYTES_MIN: u64 = 1 << 20;

/// How often an idle member looks for readers that have finished.
const READER_INTERVAL: Duration = Duration::from_secs(1);

impl Core {
    /// Updates the limits. Must precede each checkpoint, which applies them to the database file.
    pub(super) fn limit_spare_space(&mut self, now: Instant) -> Result<(), Fatal> {
        let [tree_free, wal_free] = self.jobs.volumes.free_bytes();
        let spare_max = if self.sweeps.is_defragmenting() || self.shared.is_disk_full.load(Relaxed)
        {
            0
        } else {
            tree_free.saturating_sub(HEADROOM_BYTES)
        };
        let time = Duration::from_nanos(self.clock.at(now).0);
        let idle_at = self.machine.keep_spare(time, spare_max).map(|at| now + (at - time));
        if self.machine.has_surplus() {
            self.checkpoints.reclaim(now);
        }
        let tree = self.machine.store().stats().tree;
        let may_be_pinned = tree.retired_bytes >= PINNED_BYTES_MIN;
        self.maintenance.spare_at =
            if may_be_pinned { Some(now + READER_INTERVAL) } else { idle_at };
        if self.needs_space_of(tree.pinned_bytes) {
            self.cancel_slow_readers(now);
        }
        if idle_at.is_none() && self.machine.take_freed_memory() {
            self.jobs.spawn_background(revd_disk::release_free_memory);
        }
        self.limit_wal(wal_free, idle_at.is_none(), now)
    }

    fn bytes_needed_soon(&self) -> u64 {
        wal_options().segment_bytes + CHECKPOINTS_AHEAD * self.machine.store().dirty_bytes()
    }

    fn limit_wal(&mut self, free: u64, is_idle: bool, now: Instant) -> Result<(), Fatal> {
        let own = self.consensus.status().id.0;
        let is_present = |id| id == own || self.shared.connected_peers.of(id).is_some();
        let catch_up = if self.consensus.is_lone() {
            0
        } else if is_idle && self.machine.members().iter().all(|member| is_present(member.id)) {
            CATCH_UP_BYTES_MIN
        } else {
            // Beyond that, a snapshot is smaller than the entries.
            self.machine.store().bytes_in_use().max(CATCH_UP_BYTES_MIN)
        };
        // Only what is missing is released, because a follower may have no room for a snapshot.
        let free = free.saturating_sub(self.margin());
        let bytes_max =
            match (wal_options().segment_bytes + self.bytes_needed_soon()).saturating_sub(free) {
                0 => u64::MAX,
                missing => self.consensus.log().wal().capacity_bytes().saturating_sub(missing),
            };
        self.consensus
            .limit_retention(catch_up.min(bytes_max), bytes_max.max(CATCH_UP_BYTES_MIN))?;
        if is_idle || free < AMPLE_BYTES {
            self.consensus.trim_spare_files();
        }
        let wal = self.consensus.log().wal();
        if is_idle && wal.first_within(catch_up + IDLE_WAL_BYTES) > wal.first_within(u64::MAX) {
            // The checkpoint before the last one still needs these entries.
            match self.machine.renew_checkpoint() {
                Err(fatal) if fatal.is_full() => {}
                done => done?,
            }
            self.checkpoints.reclaim(now);
        }
        self.process_ready(now)
    }

    /// Whether the disk is about to fill up, and has less free space than these `held` bytes.
    pub(super) fn needs_space_of(&self, held: u64) -> bool {
        if self.jobs.volumes.is_ample() {
            return false;
        }
        let ([free, _], tree) = (self.jobs.volumes.free_bytes(), self.machine.store().stats().tree);
        let kept = tree.reserve_bytes + self.margin();
        free.saturating_add(tree.free_bytes).saturating_sub(kept)
            < held.min(self.bytes_needed_soon())
    }

    /// Whether the database file has space for `demand`, if necessary at the cost of slow readers.
    pub(super) fn make_space(&mut self, demand: Demand) -> Result<bool, Fatal> {
        while !self.machine.has_space(demand, None)? {
            if !self.cancel_slow_readers(Instant::now()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends the reads that keep compacted data on a disk that is about to fill up. Ranges go first,
    /// because they are cheaper to repeat. Returns whether there were any.
    pub(super) fn cancel_slow_readers(&mut self, now: Instant) -> bool {
        let store = self.machine.store();
        let bytes = store.stats().tree.pinned_bytes;
        if bytes < PINNED_BYTES_MIN {
            return false;
        }
        let ranges = self.shared.long_reads.cancel_slow(now);
        let snapshots = if ranges == 0 { store.exports() } else { 0 };
        if snapshots > 0 {
            store.release_exports();
        }
        if ranges + snapshots > 0 {
            tracing::warn!(
                ranges,
                snapshots,
                bytes,
                "cancelled slow reads, because they keep compacted data on a disk that is nearly \
                 full; check the archive and the clients that read large ranges or snapshots, or \
                 enlarge the disk"
            );
            self.checkpoints.no_later_than(now);
        }
        ranges + snapshots > 0
    }
}
