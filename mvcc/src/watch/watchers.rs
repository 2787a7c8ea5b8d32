//! The set of watchers on one stream, addressable by watch id and by internal handle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::request::Watch;
use super::topic::Topic;
use crate::planted::{Bug, planted};

/// Some clients never cancel a watcher that compaction has ended, so older ids are released.
const RESERVED_IDS_MAX: usize = 1024;

/// An unsynced watcher leaves the hub's index after this many revisions. A stream that keeps up
/// overall often falls behind by fewer, and visiting those costs less than leaving and returning.
const MISSED_REVISIONS_MAX: u8 = 16;

/// The entry in the hub's index that a watcher has given up: its topic and serial number.
pub(super) type Ended = (Topic, u64);

/// One watcher. Only its last four fields change.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) topic: Topic,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    progress_notify: bool,
    /// The requested start; 0 means "from now on". No progress is reported below it.
    start_revision: i64,
    /// The watcher needs no event below this revision. Later ones may be queued already, or have
    /// been read by its group.
    next: i64,
    /// `None` while it is synced. Otherwise it reads the history, and this counts the revisions
    /// that the hub has offered in vain.
    missed: Option<u8>,
    /// Its serial number in the hub's index. A synced watcher has one.
    subscription: Option<u64>,
    /// The watcher has had no event since the last progress interval.
    is_quiet: bool,
}

impl Watcher {
    /// An unsynced watcher.
    pub(super) fn new(id: i64, topic: Topic, watch: &Watch, next: i64) -> Self {
        let Watch { prev_kv, fragment, progress_notify, start_revision, .. } = *watch;
        Self {
            id,
            topic,
            prev_kv,
            fragment,
            progress_notify,
            start_revision,
            next,
            missed: Some(0),
            subscription: None,
            is_quiet: true,
        }
    }

    pub(super) fn next(&self) -> i64 {
        self.next
    }

    pub(super) fn is_synced(&self) -> bool {
        self.missed.is_none()
    }

    pub(super) fn subscription(&self) -> Option<u64> {
        self.subscription
    }

    /// The lowest revision of the hub that can be reported as progress while it is synced. It may
    /// have read the history past the hub's revision, which would be stale progress.
    fn progress_min(&self) -> i64 {
        self.start_revision.max(self.next - 1)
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
    Watcher(Watcher),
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
    /// The number of unsynced watchers, in this stream and in all streams of the hub.
    unsynced: usize,
    all_unsynced: Arc<AtomicUsize>,
    /// [`Watcher::progress_min`] and the slot of the watchers that were ahead of the hub when they
    /// became synced. So a progress request visits no watcher.
    ahead: BTreeSet<(i64, u32)>,
    /// The ids that were most recently reserved, oldest first.
    reserved: VecDeque<i64>,
    /// The next id to try when the stream assigns one. It never decreases.
    next_id: i64,
}

impl WatcherSet {
    pub(super) fn new(all_unsynced: Arc<AtomicUsize>) -> Self {
        Self { all_unsynced, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn is_in_use(&self, id: i64) -> bool {
        self.ids.contains_key(&id)
    }

    pub(super) fn get(&self, handle: WatcherHandle) -> Option<&Watcher> {
        match self.slots.get(handle.slot as usize) {
            Some(Some((serial, watcher))) if *serial == handle.serial => Some(watcher),
            _ => None,
        }
    }

    fn get_mut(&mut self, handle: WatcherHandle) -> Option<&mut Watcher> {
        match self.slots.get_mut(handle.slot as usize) {
            Some(Some((serial, watcher))) if *serial == handle.serial => Some(watcher),
            _ => None,
        }
    }

    /// The active watchers with an id of at least `from`, synced or not, in ascending id order.
    pub(super) fn handles(&self, from: i64) -> impl Iterator<Item = WatcherHandle> {
        self.ids.range(from..).filter_map(|(_, state)| {
            crate::work::add(1);
            match state {
                IdState::Watching(handle) => Some(*handle),
                IdState::Reserved => None,
            }
        })
    }

    /// Makes an unsynced watcher synced from revision `next` on, when the hub is at `published`.
    pub(super) fn sync(&mut self, handle: WatcherHandle, next: i64, serial: u64, published: i64) {
        let Some(watcher) = self.get_mut(handle) else { return };
        assert!(!watcher.is_synced(), "watcher {} is synced already", watcher.id);
        (watcher.next, watcher.missed, watcher.subscription) = (next, None, Some(serial));
        let progress_min = watcher.progress_min();
        if progress_min > published {
            self.ahead.insert((progress_min, handle.slot));
        }
        self.count_unsynced(false);
    }

    /// Makes a watcher unsynced from revision `next` on. Returns whether it was synced.
    pub(super) fn unsync(&mut self, handle: WatcherHandle, next: i64) -> bool {
        let Some(watcher) = self.get_mut(handle).filter(|it| it.is_synced()) else { return false };
        let progress_min = watcher.progress_min();
        (watcher.next, watcher.missed) = (watcher.next.max(next), Some(0));
        self.ahead.remove(&(progress_min, handle.slot));
        self.count_unsynced(true);
        true
    }

    /// Counts a revision that an unsynced watcher was offered. After too many, it unsubscribes.
    pub(super) fn miss(&mut self, handle: WatcherHandle) -> Option<Ended> {
        let missed = self.get_mut(handle)?.missed.as_mut()?;
        *missed += 1;
        if *missed < MISSED_REVISIONS_MAX { None } else { self.unsubscribe(handle) }
    }

    /// Gives up the entry of an unsynced watcher, which the caller removes from the hub's index.
    pub(super) fn unsubscribe(&mut self, handle: WatcherHandle) -> Option<Ended> {
        let watcher = self.get_mut(handle)?;
        assert!(!watcher.is_synced(), "watcher {} would miss events", watcher.id);
        watcher.subscription.take().map(|serial| (watcher.topic.clone(), serial))
    }

    fn count_unsynced(&mut self, is_added: bool) {
        if is_added {
            self.unsynced += 1;
            self.all_unsynced.fetch_add(1, Relaxed);
        } else {
            self.unsynced -= 1;
            self.all_unsynced.fetch_sub(1, Relaxed);
        }
    }

    /// Records that a watcher is sent events.
    pub(super) fn note_event(&mut self, handle: WatcherHandle) {
        if let Some(watcher) = self.get_mut(handle) {
            watcher.is_quiet = false;
        }
    }

    /// Starts a watcher's next progress interval. Returns its id if it is due a notification for
    /// `published`, the hub's revision: it requested them, has had no event in the last interval,
    /// and was offered everything up to that revision.
    pub(super) fn end_interval(&mut self, handle: WatcherHandle, published: i64) -> Option<i64> {
        let watcher = self.get_mut(handle)?;
        let was_quiet = std::mem::replace(&mut watcher.is_quiet, true);
        let has_seen = watcher.is_synced() && watcher.progress_min() <= published;
        (watcher.progress_notify && was_quiet && has_seen).then_some(watcher.id)
    }

    /// True if there are watchers, and all of them were offered everything up to `published`.
    pub(super) fn have_all_seen(&self, published: i64) -> bool {
        let have_seen = self.unsynced == 0 && self.ahead.last().is_none_or(|it| it.0 <= published);
        self.len() > 0 && (have_seen || planted(Bug::ProgressWhileBehind))
    }

    /// Chooses an unused id, counting up from 0.
    pub(super) fn choose_id(&mut self) -> i64 {
        while self.is_in_use(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Adds a new watcher, which is unsynced.
    pub(super) fn insert(&mut self, serial: u64, watcher: Watcher) -> WatcherHandle {
        let id = watcher.id;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 watchers fit in memory")
        });
        let handle = WatcherHandle { slot, serial };
        self.count_unsynced(true);
        self.slots[slot as usize] = Some((serial, watcher));
        let before = self.ids.insert(id, IdState::Watching(handle));
        assert!(before.is_none(), "watch id {id} was already in use: {before:?}");
        handle
    }

    /// Removes an id because the client has cancelled it; `None` if it was not in use.
    pub(super) fn remove(&mut self, id: i64) -> Option<Removed> {
        match self.ids.remove(&id)? {
            IdState::Watching(handle) => Some(Removed::Watcher(self.vacate(handle)?)),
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
        match watcher.is_synced() {
            true => _ = self.ahead.remove(&(watcher.progress_min(), handle.slot)),
            false => self.count_unsynced(false),
        }
        Some(watcher)
    }
}
