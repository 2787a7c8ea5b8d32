//! Limits the space that the member uses but could do without: the WAL's entries for followers, its
//! unused files, the database file's spare blocks, the image of the key index, the old data of slow
//! readers, and freed memory. The limits follow the free space of the volumes, so that all this
//! gives way before writes fail. If one fails regardless, the policy decides what to give up.

use std::time::Duration;

use revd_mvcc::store::ImageTime;

use super::host::FAR_FROM_FULL_BYTES;
use super::{Context, Effect, Event, Host};
use crate::raft_log::store::wal_options;
use crate::space::policy::Reclaimable;
use crate::{Fatal, Now};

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

/// Frees what the policy gives up. Sweeps and the limits below ask it themselves.
pub(super) fn reclaim(cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    if cx.space.gives_up(Reclaimable::Unused) {
        cx.consensus.shrink_log()?;
    }
    if cx.space.gives_up(Reclaimable::Readers) {
        cancel_slow_readers(cx);
    }
    if cx.space.gives_up(Reclaimable::Followers) {
        cx.consensus.give_up_spare()?;
    }
    if cx.space.wants_checkpoints() {
        cx.machine.recheck_space();
        cx.consensus.prepare();
        renew_checkpoint(cx)?;
        cx.checkpoints.no_later_than(cx.now);
    }
    Ok(())
}

/// Whether readers keep space that they will release, or lose once they count as slow.
pub(super) fn awaits_readers(cx: &Context<impl Host>) -> bool {
    cx.space.gives_up(Reclaimable::Readers)
        && cx.machine.store().stats().tree.pinned_bytes >= PINNED_BYTES_MIN
}

/// Makes the next checkpoint replace the one before the last, which still needs old entries.
pub(super) fn renew_checkpoint(cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    cx.machine.renew_checkpoint().or_else(|fatal| if fatal.is_full() { Ok(()) } else { Err(fatal) })
}

/// Updates the limits, and returns when to do so again. Must precede each checkpoint, which applies
/// them to the database file.
pub(super) fn limit_spare_space(
    is_defragmenting: bool,
    cx: &mut Context<impl Host>,
) -> Result<Option<Now>, Fatal> {
    let spare_max = match is_defragmenting || cx.space.gives_up(Reclaimable::Unused) {
        true => 0,
        false => cx.host.volumes().tree_free.saturating_sub(HEADROOM_BYTES),
    };
    let idle_at = cx.machine.keep_spare(cx.now - Now(0), spare_max).map(|at| Now(0) + at);
    if cx.machine.has_surplus() {
        cx.checkpoints.reclaim(cx.now);
    }
    let tree = cx.machine.store().stats().tree;
    if needs_space_of(tree.pinned_bytes, cx) {
        cancel_slow_readers(cx);
    }
    if idle_at.is_none() && cx.machine.take_freed_memory() {
        cx.perform(Effect::ReleaseMemory);
    }
    update_image(ImageTime::Running, cx)?;
    limit_wal(idle_at.is_none(), cx)?;
    let may_be_pinned = tree.retired_bytes >= PINNED_BYTES_MIN;
    Ok(if may_be_pinned { Some(cx.now + READER_INTERVAL) } else { idle_at })
}

/// Starts to write or remove the image of the key index, if that is due.
pub(super) fn update_image(time: ImageTime, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    let free = if cx.space.gives_up(Reclaimable::Unused) { 0 } else { cx.host.volumes().tree_free };
    // Request IDs count up from a random number.
    if let Some(job) = cx.machine.plan_image(time, free, || cx.shared.next_request_id().0)? {
        cx.host.start_image(job);
        // It is valid from the next checkpoint on, which also measures the free space again.
        cx.checkpoints.no_later_than(cx.now);
    }
    Ok(())
}

fn bytes_needed_soon(cx: &Context<impl Host>) -> u64 {
    wal_options().segment_bytes + CHECKPOINTS_AHEAD * cx.machine.store().dirty_bytes()
}

fn limit_wal(is_idle: bool, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    let is_present = |id| id == cx.id || cx.host.is_connected(id);
    let catch_up = if cx.consensus.is_lone() {
        0
    } else if is_idle && cx.machine.configuration().members().into_iter().all(is_present) {
        CATCH_UP_BYTES_MIN
    } else {
        // Beyond that, a snapshot is smaller than the entries.
        cx.quota_bytes().max(CATCH_UP_BYTES_MIN)
    };
    // Only what is missing is released, because a follower may have no room for a snapshot.
    let free = cx.host.volumes().wal_free.saturating_sub(cx.margin_bytes());
    let bytes_max = match (wal_options().segment_bytes + bytes_needed_soon(cx)).saturating_sub(free)
    {
        0 => u64::MAX,
        missing => cx.consensus.log().wal().capacity_bytes().saturating_sub(missing),
    };
    cx.consensus.limit_retention(catch_up.min(bytes_max), bytes_max.max(CATCH_UP_BYTES_MIN))?;
    if is_idle || free < FAR_FROM_FULL_BYTES {
        cx.consensus.trim_spare_files();
    }
    let wal = cx.consensus.log().wal();
    if is_idle && wal.first_within(catch_up + IDLE_WAL_BYTES) > wal.first_within(u64::MAX) {
        renew_checkpoint(cx)?;
        cx.checkpoints.reclaim(cx.now);
    }
    Ok(())
}

/// Whether the disk is about to fill up, and has less free space than these `held` bytes.
pub(super) fn needs_space_of(held: u64, cx: &Context<impl Host>) -> bool {
    let volumes = cx.host.volumes();
    if volumes.is_far_from_full() {
        return false;
    }
    let tree = cx.machine.store().stats().tree;
    let free = (volumes.tree_free + tree.free_bytes)
        .saturating_sub(tree.reserve_bytes + cx.margin_bytes());
    free < held.min(bytes_needed_soon(cx))
}

/// Ends the reads that keep compacted data on a disk that is about to fill up. Ranges go first,
/// because they are cheaper to repeat.
fn cancel_slow_readers(cx: &mut Context<impl Host>) {
    let store = cx.machine.store();
    let bytes = store.stats().tree.pinned_bytes;
    if bytes < PINNED_BYTES_MIN {
        return;
    }
    let ranges = cx.host.cancel_slow_ranges();
    let snapshots = if ranges == 0 { store.exports() } else { 0 };
    if snapshots > 0 {
        store.release_exports();
    }
    if ranges + snapshots > 0 {
        cx.emit(Event::SlowReadsCancelled { ranges, snapshots, bytes });
        cx.checkpoints.no_later_than(cx.now);
    }
}
