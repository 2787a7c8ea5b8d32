//! The set of watchers on one stream, addressable by watch id and by internal handle.

use std::collections::{BTreeMap, VecDeque};

use super::key_index::Span;

/// Some clients never cancel a watcher that compaction has ended, so older ids are released.
const RESERVED_IDS_MAX: usize = 1024;

/// The kinds of changes that a watcher does not want.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl Filter {
    pub(super) fn admits(self, is_put: bool) -> bool {
        if is_put { !self.no_put } else { !self.no_delete }
    }
}

/// One watcher. Only its last three fields change.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) span: Span,
    pub(super) filter: Filter,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    pub(super) progress_notify: bool,
    /// The requested start; 0 means "from now on". No progress is reported below it.
    pub(super) start_revision: i64,
    /// The watcher needs no event below this revision. This is exact while the watcher is unsynced.
    /// While it is synced this is a lower bound, because later events may already be queued.
    pub(super) next: i64,
    /// The watcher gets no live events, but reads the history from `next` on.
    pub(super) is_unsynced: bool,
    /// The watcher has had no event since the last progress interval.
    pub(super) is_quiet: bool,
}

impl Watcher {
    /// Whether the watcher was offered every event up to `published`, the hub's revision, and that
    /// is not before its start revision.
    pub(super) fn has_seen(&self, published: i64) -> bool {
        let has_started = published >= self.start_revision;
        // The watcher may have read the history past the hub's revision, which would then be stale
        // progress.
        let is_current = published >= self.next - 1;
        !self.is_unsynced && has_started && is_current
    }
}

/// Identifies one watcher. Slots are reused, but serial numbers are unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WatcherHandle {
    pub(super) slot: u32,
    pub(super) serial: u64,
}

/// The state of a watch id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdState {
    Watching(WatcherHandle),
    /// Compaction has cancelled the watcher. As in etcd, the id stays in use until the client
    /// cancels it too.
    Reserved,
}

/// What was removed together with an id.
#[derive(Debug)]
pub(super) enum Removed {
    /// An active watcher.
    Watcher(WatcherHandle, Watcher),
    /// Only the id, because compaction had already cancelled the watcher.
    Reservation,
}

/// The watchers of one stream.
///
/// Invariant: each id in the state `Watching` refers to an occupied slot with the same serial
/// number, and each occupied slot belongs to one such id.
#[derive(Debug, Default)]
pub(super) struct WatcherSet {
    ids: BTreeMap<i64, IdState>,
    slots: Vec<Option<(u64, Watcher)>>,
    free: Vec<u32>,
    /// The ids that were most recently reserved, oldest first.
    reserved: VecDeque<i64>,
    /// The next id to try when the stream assigns one. It never decreases.
    next_id: i64,
}

impl WatcherSet {
    pub(super) fn is_in_use(&self, id: i64) -> bool {
        self.ids.contains_key(&id)
    }

    pub(super) fn get(&self, handle: WatcherHandle) -> Option<&Watcher> {
        match self.slots.get(handle.slot as usize) {
            Some(Some((serial, watcher))) if *serial == handle.serial => Some(watcher),
            _ => None,
        }
    }

    pub(super) fn get_mut(&mut self, handle: WatcherHandle) -> Option<&mut Watcher> {
        match self.slots.get_mut(handle.slot as usize) {
            Some(Some((serial, watcher))) if *serial == handle.serial => Some(watcher),
            _ => None,
        }
    }

    /// All active watchers, synced or not, in ascending id order.
    pub(super) fn handles(&self) -> impl Iterator<Item = WatcherHandle> {
        self.ids.values().inspect(|_| crate::work::add(1)).filter_map(|state| match state {
            IdState::Watching(handle) => Some(*handle),
            IdState::Reserved => None,
        })
    }

    /// Chooses an unused id, counting up from 0.
    pub(super) fn choose_id(&mut self) -> i64 {
        while self.is_in_use(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn insert(&mut self, serial: u64, watcher: Watcher) -> WatcherHandle {
        let id = watcher.id;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 watchers fit in memory")
        });
        let handle = WatcherHandle { slot, serial };
        self.slots[slot as usize] = Some((serial, watcher));
        let before = self.ids.insert(id, IdState::Watching(handle));
        assert!(before.is_none(), "watch id {id} was already in use: {before:?}");
        handle
    }

    /// Removes an id because the client has cancelled it; `None` if it was not in use.
    pub(super) fn remove(&mut self, id: i64) -> Option<Removed> {
        match self.ids.remove(&id)? {
            IdState::Watching(handle) => Some(Removed::Watcher(handle, self.vacate(handle)?)),
            IdState::Reserved => Some(Removed::Reservation),
        }
    }

    /// Cancels a watcher because of compaction. Its id stays in use.
    pub(super) fn retire(&mut self, handle: WatcherHandle) -> Option<Watcher> {
        let watcher = self.vacate(handle)?;
        self.ids.insert(watcher.id, IdState::Reserved);
        if self.reserved.len() == RESERVED_IDS_MAX
            && let Some(oldest) = self.reserved.pop_front()
            && oldest != watcher.id
            && self.ids.get(&oldest) == Some(&IdState::Reserved)
        {
            self.ids.remove(&oldest);
        }
        self.reserved.push_back(watcher.id);
        Some(watcher)
    }

    fn vacate(&mut self, handle: WatcherHandle) -> Option<Watcher> {
        self.get(handle)?;
        self.free.push(handle.slot);
        let (_, watcher) = self.slots[handle.slot as usize].take()?;
        Some(watcher)
    }
}
