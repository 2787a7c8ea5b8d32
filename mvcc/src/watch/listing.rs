//! *Listings*: the positions of a topic's events in the history, as the key index has them.
//!
//! The index is ordered by key, and events are sent by revision. So a listing is complete only
//! after a *walk* over all changed keys of the topic. A long walk is taken in steps, by whichever
//! stream is polled, and all watchers of the topic share it. Between steps it pins nothing.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::history::History;
use super::topic::Topic;
use crate::index::RecordPos;
use crate::lock::Mutex;
use crate::planted::{Bug, planted};
use crate::work;

/// The maximum number of positions in all shared listings of a hub. They take about 48 MiB. At the
/// limit, listings cover fewer revisions, and watchers scan the history for the others.
const POSITIONS_MAX: usize = 2 << 20;

/// How many of the newest shared listings a watcher searches for one that it can use.
const SEARCHED_MAX: usize = 1024;

/// The hub keeps this many complete listings after their watchers have caught up, if they have at
/// most [`KEPT_POSITIONS_MAX`] positions. A filter can leave a long walk with so few events that
/// they do not make up for repeating it for the next watcher.
const KEPT_MAX: usize = 16;
const KEPT_POSITIONS_MAX: usize = 1024;

/// The positions of all events of a topic in the revisions `first..=last`.
#[derive(Debug)]
pub(super) struct Listing {
    first: i64,
    last: i64,
    positions: BTreeSet<RecordPos>,
    /// The key and revision at which the walk continues; `None` once it is complete.
    resume: Option<(Bytes, i64)>,
    /// Whether `last` was lowered for lack of space.
    is_truncated: bool,
    /// The work that the walk has taken.
    cost: usize,
}

impl Listing {
    /// An incomplete listing from revision `first` up to the store's revision.
    pub(super) fn new(topic: &Topic, first: i64, history: &dyn History) -> Self {
        let resume = Some((topic.span.start().clone(), first));
        let (last, positions) = (history.revision(), BTreeSet::new());
        Self { first, last, positions, resume, is_truncated: false, cost: 0 }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.resume.is_none()
    }

    pub(super) fn first(&self) -> i64 {
        self.first
    }

    pub(super) fn last(&self) -> i64 {
        self.last
    }

    /// The cost of the walk, if the listing could not hold all that the walk has found.
    pub(super) fn truncated_cost(&self) -> Option<usize> {
        self.is_truncated.then_some(self.cost)
    }

    /// The positions from revision `from` on.
    pub(super) fn positions(&self, from: i64) -> impl Iterator<Item = RecordPos> {
        self.positions.range(first_of(from.min(self.last + 1))..).copied()
    }

    /// Continues the walk for about `units` of work. Beyond `len_max` positions, it drops the last
    /// revisions.
    pub(super) fn walk(
        &mut self,
        topic: &Topic,
        history: &dyn History,
        units: usize,
        len_max: usize,
    ) {
        let Some((start, start_revision)) = self.resume.take() else { return };
        let (began, end) = (work::done(), topic.span.end());
        let mut has_advanced = false;
        history.changed_keys((&start, end.as_deref()), self.first, &mut |key, positions| {
            let from = if key == start { start_revision } else { self.first };
            let mut revision = 0;
            positions(from as u64, &mut |pos| {
                // A step ends between two revisions of a key, so that the next one knows where.
                let is_boundary = std::mem::replace(&mut revision, pos.main) != pos.main;
                if is_boundary && has_advanced && work::done() - began >= units as u64 {
                    let skipped = if planted(Bug::ResumeAfterKey) { &b"\0"[..] } else { b"" };
                    self.resume = Some(([key, skipped].concat().into(), pos.main as i64));
                    return false;
                }
                work::add(1);
                has_advanced = true;
                if pos.main as i64 <= self.last && topic.filter.admits(!pos.is_tombstone()) {
                    self.insert(pos, len_max);
                }
                pos.main as i64 <= self.last
            });
            self.resume.is_none() && self.first <= self.last
        });
        self.cost += (work::done() - began) as usize;
    }

    fn insert(&mut self, pos: RecordPos, len_max: usize) {
        self.positions.insert(pos);
        if self.positions.len() > len_max
            && let Some(newest) = self.positions.last().map(|pos| pos.main as i64)
        {
            self.positions.split_off(&first_of(newest));
            self.last = newest - i64::from(!planted(Bug::ListDroppedRevision));
            self.is_truncated = true;
        }
    }
}

/// The lowest position in a revision.
fn first_of(revision: i64) -> RecordPos {
    RecordPos::new(revision as u64, 0, false)
}

/// A listing that the watchers of all streams can use and advance.
#[derive(Debug)]
pub(super) struct SharedListing {
    topic: Topic,
    /// Locked for one step of the walk, or to copy the positions of one read.
    pub(super) listing: Mutex<Listing>,
    /// The count of the [`Listings`] that this belongs to.
    held: Arc<AtomicUsize>,
}

impl Drop for SharedListing {
    fn drop(&mut self) {
        self.held.fetch_sub(self.listing.lock().positions.len(), Relaxed);
    }
}

/// The shared listings of one store.
#[derive(Debug, Default)]
pub(super) struct Listings {
    /// The number of positions in them. Concurrent steps may exceed the limit by one step each.
    held: Arc<AtomicUsize>,
    /// The newest listings, which exist as long as a watcher or `kept` refers to them.
    newest: Mutex<VecDeque<Weak<SharedListing>>>,
    kept: Mutex<VecDeque<Arc<SharedListing>>>,
}

impl Listings {
    /// A listing of `topic` that includes revision `next`, as far as is known yet.
    pub(super) fn find(&self, topic: &Topic, next: i64) -> Option<Arc<SharedListing>> {
        let newest: Vec<_> = self.newest.lock().iter().rev().filter_map(Weak::upgrade).collect();
        work::add(newest.len() / 4);
        newest.into_iter().filter(|shared| shared.topic == *topic).find(|shared| {
            let listing = shared.listing.lock();
            (listing.first <= next || planted(Bug::ShareLaterListing)) && next <= listing.last
        })
    }

    /// Like [`Listings::find`], but starts a listing if there is none.
    pub(super) fn find_or_start(
        &self,
        topic: &Topic,
        next: i64,
        history: &dyn History,
    ) -> Arc<SharedListing> {
        self.find(topic, next).unwrap_or_else(|| {
            let listing = Mutex::new(Listing::new(topic, next, history));
            let held = Arc::clone(&self.held);
            let shared = Arc::new(SharedListing { topic: topic.clone(), listing, held });
            let mut newest = self.newest.lock();
            newest.retain(|other| other.strong_count() > 0);
            push_bounded(&mut newest, Arc::downgrade(&shared), SEARCHED_MAX);
            shared
        })
    }

    /// Whether the listing is of this store, and not of one that it has replaced.
    pub(super) fn owns(&self, shared: &SharedListing) -> bool {
        Arc::ptr_eq(&self.held, &shared.held)
    }

    /// Takes a step of [`Listing::walk`], unless the listing is complete. Returns whether it was.
    pub(super) fn advance(
        &self,
        shared: &Arc<SharedListing>,
        history: &dyn History,
        units: usize,
        len_max: usize,
    ) -> bool {
        let mut listing = shared.listing.lock();
        if listing.is_complete() {
            return true;
        }
        let before = listing.positions.len();
        let free = POSITIONS_MAX.saturating_sub(self.held.load(Relaxed));
        listing.walk(&shared.topic, history, units, len_max.min(before + free));
        let after = listing.positions.len();
        self.held.fetch_add(after, Relaxed);
        self.held.fetch_sub(before, Relaxed);
        let is_kept = listing.is_complete() && !listing.is_truncated && after <= KEPT_POSITIONS_MAX;
        drop(listing);
        if is_kept {
            let _oldest = push_bounded(&mut self.kept.lock(), Arc::clone(shared), KEPT_MAX);
        }
        false
    }

    /// Whether only the kept listings count for the limit, as they should without watchers.
    #[cfg(test)]
    pub(super) fn is_accounted_for(&self) -> bool {
        let kept = self.kept.lock().iter().map(|it| it.listing.lock().positions.len()).sum();
        self.held.load(Relaxed) == kept
    }
}

/// Appends `item`. Beyond `len_max` items, removes and returns the first.
fn push_bounded<T>(items: &mut VecDeque<T>, item: T, len_max: usize) -> Option<T> {
    items.push_back(item);
    if items.len() > len_max { items.pop_front() } else { None }
}
