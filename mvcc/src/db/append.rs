//! Appends a large group to the WAL without the writer's lock, so that the next one is applied
//! during the sync.
//!
//! At most one group is in flight. Its thread publishes it when it is durable, and the next commit
//! and the next checkpoint wait for that. So the WAL has the groups in order, and no checkpoint is
//! ahead of it. If the WAL has no space, the next commit saves both groups in a checkpoint.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use revd_wal::Wal;

use super::error::Result;
use super::format::{Group, Progress};
use super::writer::{Writer, logged_bytes};
use crate::store::{Change, Staged};

/// A smaller group is applied faster than another thread can be woken.
const GROUP_BYTES_MIN: usize = 32 << 10;

/// The result of a commit, for all threads that wait for it.
pub(super) type Committed = Arc<OnceLock<Result<()>>>;

/// Locked while a group is in flight, and then holds the outcome. Taken after the writer's lock.
pub(super) type AppendSlot = Arc<Mutex<Option<Outcome>>>;

type Outcome = Result<(), (revd_wal::Error, Unlogged)>;

/// A group that the WAL has rejected.
pub(super) struct Unlogged {
    pub(super) staged: Staged,
    pub(super) committed: Committed,
}

/// A group that is about to be appended.
#[must_use = "the writes are neither durable nor visible until it has run"]
pub(super) struct Append {
    wal: Arc<Wal>,
    progress: Progress,
    group: Group,
    staged: Staged,
    entry: Option<Vec<u8>>,
}

fn encode(group: &Group, number: u64, changes: &[Change]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(logged_bytes(changes).sum());
    group.encode(number, changes, &mut entry);
    entry
}

impl Writer {
    /// Whether the applied writes are worth an [`Append`]. Leases start their timers at a commit,
    /// for which they need the writer.
    pub(super) fn may_overlap(&self) -> bool {
        let mut bytes = 0;
        self.syncs
            && self.group.granted.is_empty()
            && self.group.deadlines.is_empty()
            && logged_bytes(self.store.unpublished()).any(|more| {
                bytes += more;
                bytes >= GROUP_BYTES_MIN
            })
    }

    /// Begins the commit of the applied writes. `None` if [`Writer::commit`] has to do that.
    pub(super) fn begin_append(&mut self) -> Option<Append> {
        self.limit_history();
        // This thread would wait anyway. Otherwise the lock is what limits the rate.
        let number = self.progress.groups + 1;
        let is_early = self.append.is_locked() && self.may_log();
        let entry = is_early.then(|| encode(&self.group, number, self.store.unpublished()));
        self.finish_append();
        let is_ready = self.check_writable().is_ok() && self.rejected.is_none();
        if !(is_ready && self.may_overlap() && self.may_log()) {
            return None;
        }
        self.progress.groups = number;
        let (group, staged) = (std::mem::take(&mut self.group), self.store.take_unpublished());
        Some(Append { wal: Arc::clone(&self.wal), progress: self.progress, group, staged, entry })
    }

    /// Waits for the group in flight, if there is one.
    pub(super) fn finish_append(&mut self) {
        let Some(outcome) = self.append.lock().take() else { return };
        let appended = outcome.map_err(|(error, unlogged)| {
            self.rejected = Some(unlogged);
            error
        });
        // `check_writable` reports a failure.
        let _ = self.appended(1, appended).map_err(|error| self.fail(error));
    }
}

impl Append {
    /// Makes the group durable and visible. If this returns false, a commit must follow.
    pub(super) fn run(self, slot: &mut Option<Outcome>, committed: &Committed) -> bool {
        let Self { wal, progress, group, staged, entry } = self;
        let entry = entry.unwrap_or_else(|| encode(&group, progress.groups, &staged.changes));
        let outcome = match wal.append(progress.next_index, &[entry]) {
            Ok(()) => {
                staged.publish(|| {});
                committed.get_or_init(|| Ok(()));
                Ok(())
            }
            Err(error) => Err((error, Unlogged { staged, committed: Arc::clone(committed) })),
        };
        slot.insert(outcome).is_ok()
    }
}
