//! Decides when a pass starts and what it sweeps, and advances it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use revd_btree::Key;

use super::garbage::Garbage;
use super::pace::{Allowance, Pace};
use super::scan::{PassHash, Progress, Scan, ScanResult};
use super::sizes::{Amount, Sizes};
use super::{Spans, Step};
use crate::index::{Front, KeyIndex, RecordPos};
use crate::key_value::KeyValueRef;
use crate::lock::RwLock;
use crate::options::StoreOptions;
use crate::planted::{Bug, planted};
use crate::view::{COMPACTION_HASHES_MAX, KvHash, View};

/// The spans list up to this many dead records per key. Beyond that, lookups in the index are
/// cheap, and the lists would take more memory than it does.
const LISTED_PER_KEY: u64 = 2;
/// A store with few keys lists this many, which take 1.5 MB.
const LISTED_MIN: u64 = 1 << 17;

/// A step takes this many records from the queue for each key that it may visit.
const TRIMMED_PER_KEY: usize = 4;

/// Finding a leaf of the index costs as much as a visit to this many of its tombstones.
const LEAF_VISITS: usize = 8;

/// What a pass is to do.
#[derive(Clone, Copy, Debug)]
struct Request {
    floor: i64,
    /// The floor before this one, on which the hash depends. `None` if the pass records no hash.
    previous: Option<i64>,
    /// Whether it must postpone nothing.
    is_complete: bool,
}

#[derive(Debug)]
pub(crate) enum Phase {
    StartHash(i64),
    /// Takes the replaced records from the front of the queue.
    Trim,
    /// Removes the deleted keys from this one on. It is second, so that a put is dead no later than
    /// its tombstone. After the last key, it removes the replaced tombstones.
    TrimTombstones(Option<Vec<u8>>),
    /// With whether the spans to sweep are selected.
    Scan(bool),
    Finish,
}

#[derive(Debug)]
struct Pass {
    request: Request,
    phase: Phase,
    progress: Progress,
    has_complete_lists: bool,
    pace: Pace,
}

/// The state of compaction.
#[derive(Debug)]
pub(crate) struct Compaction {
    /// -1 if the store was never compacted.
    pub(crate) floor: i64,
    /// The floor of the last finished pass. The index keeps all records that are compacted only at
    /// later floors, so that a pass finds them there.
    pub(crate) finished: i64,
    pub(crate) allowance: Allowance,
    pub(crate) sizes: Sizes,
    /// What the scan has selected for the sweeps.
    pub(crate) garbage: Garbage,
    spans: Spans,
    /// The tombstones in the queue, each with the revision that has replaced it. A compaction may
    /// remove one long before it reaches the front.
    replaced_tombstones: BTreeMap<RecordPos, u64>,
    pass: Option<Pass>,
    /// The requested passes that have not started, oldest first.
    waiting: VecDeque<Request>,
}

impl Compaction {
    /// The state after opening. The rebuilt index has no compacted records, but the file may. Their
    /// pass has no hash, because some may be gone.
    pub(crate) fn resume(
        (floor, finished): (i64, i64),
        mut spans: Spans,
        keys: &KeyIndex,
        revision: i64,
    ) -> Self {
        spans.close();
        let is_unfinished = floor > finished || spans.dead_bytes() > 0;
        let request = Request { floor, previous: None, is_complete: false };
        Self {
            floor,
            finished,
            allowance: Allowance::NONE,
            sizes: Sizes::of(keys, revision),
            garbage: Garbage::default(),
            spans,
            replaced_tombstones: keys.queue().records().filter(|it| it.0.is_tombstone()).collect(),
            pass: None,
            waiting: is_unfinished.then_some(request).into_iter().collect(),
        }
    }

    /// Appends the spans and the garbage, for an [image](crate::image).
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.spans.encode(out);
        self.garbage.encode(out);
    }

    /// Adds the newest record, which follows `before` in the history of its key.
    pub(crate) fn add(&mut self, pos: RecordPos, before: Option<RecordPos>, kv: KeyValueRef<'_>) {
        self.spans.push(pos, Some(kv));
        self.sizes.add(pos, before);
        if let Some(tombstone) = before.filter(|before| before.is_tombstone()) {
            self.replaced_tombstones.insert(tombstone, pos.main);
        }
        self.pass.iter_mut().for_each(|pass| pass.pace.written(Amount::of(pos).space()));
    }

    pub(crate) fn raise_floor(&mut self, floor: i64) {
        if self.spans.has_checksums {
            // Skip the oldest waiting pass: the next one also removes its records, and its hash
            // would be evicted anyway.
            if self.waiting.len() == COMPACTION_HASHES_MAX {
                self.waiting.pop_front();
            }
            // Revision 0 has no hash, because it means the newest revision in a `HashKV` request.
            let previous = (floor > 0).then_some(self.floor);
            self.waiting.push_back(Request { floor, previous, is_complete: false });
            // So its pass can start as soon as the floor is published.
            self.spans.close();
        }
        self.floor = floor;
        self.sizes.compact(floor);
    }

    /// Returns false if it would remove nothing more. For a store without hashes.
    #[cfg(feature = "db")]
    pub(crate) fn request_complete_pass(&mut self) -> bool {
        let is_requested = self.requests().any(|it| it.is_complete && it.floor == self.floor);
        let is_needed = !is_requested && (self.floor > self.finished || self.postponed_bytes() > 0);
        if is_needed {
            self.waiting =
                [Request { floor: self.floor, previous: None, is_complete: true }].into();
        }
        is_needed
    }

    fn requests(&self) -> impl Iterator<Item = &Request> {
        self.pass.iter().map(|pass| &pass.request).chain(&self.waiting)
    }

    /// The number of passes that are running or waiting.
    pub(crate) fn unfinished(&self) -> usize {
        self.waiting.len() + usize::from(self.pass.is_some())
    }

    /// Whether no pass to `revision`, or to an earlier one, is running or waiting.
    pub(crate) fn has_passed(&self, revision: i64) -> bool {
        revision <= self.finished && self.requests().all(|request| request.floor > revision)
    }

    pub(crate) fn postponed_bytes(&self) -> u64 {
        self.spans.dead_bytes()
    }

    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.postponed_bytes() + self.sizes.untrimmed().space()
    }

    /// Whether a pass is running or due.
    pub(crate) fn has_work(&self) -> bool {
        let needed = self.sizes.needed();
        self.unfinished() > 0
            || self.garbage_bytes() >= self.allowance.due_bytes(needed)
            || self.sizes.untrimmed().records >= self.allowance.untrimmed_records(needed).max(1)
    }

    /// The bytes that may be written before the next step. Negative if that is overdue.
    pub(crate) fn credit(&self) -> i64 {
        match &self.pass {
            Some(pass) => pass.pace.credit(),
            None if self.has_work() => -1,
            None => i64::MAX,
        }
    }

    /// Starts a pass if one is due. Its floor must be published, so that no read needs what it
    /// removes. So must the records of its spans, which the scan replaces by what it can read.
    pub(crate) fn start_pass(&mut self, published: &View, has_unpublished: bool, deleted: u64) {
        let unrequested = Request { floor: self.floor, previous: None, is_complete: false };
        let request = self.waiting.front().copied().unwrap_or(unrequested);
        let last_revision = self.spans.last_revision(request.floor);
        let is_published =
            request.floor <= published.compacted() && last_revision <= published.revision().0;
        if !(self.has_work() && is_published) {
            return;
        }
        let (needed, untrimmed) = (self.sizes.needed(), self.sizes.untrimmed());
        let allowed = self.allowance.bytes(needed) / self.waiting.len().max(1) as u64;
        let pace = Pace::new(allowed, self.garbage_bytes(), needed, untrimmed.records + deleted);
        let phase = match request.previous {
            Some(previous) => Phase::StartHash(previous),
            None if untrimmed.records == 0 && request.floor == self.finished => Phase::Scan(false),
            None => Phase::Trim,
        };
        // The scan reads the published tree. The garbage of earlier passes is still there if it is
        // retained, or if its sweep is not published.
        let has_complete_lists = !has_unpublished && !self.garbage.has_any_before(Key::MAX);
        let progress = Progress::default();
        self.pass = Some(Pass { request, phase, progress, has_complete_lists, pace });
        self.waiting.pop_front();
        self.spans.close();
    }

    /// The floor and the phase of the running pass.
    pub(crate) fn phase(&self) -> Option<(i64, &Phase)> {
        self.pass.as_ref().map(|pass| (pass.request.floor, &pass.phase))
    }

    pub(crate) fn plan(&mut self, limits: &StoreOptions, keys: &KeyIndex) -> Option<Step> {
        let Pass { request, phase, progress, has_complete_lists, .. } = self.pass.as_mut()?;
        Some(match phase {
            Phase::StartHash(previous) => Step::StartHash(*previous, request.floor),
            Phase::Trim => {
                let len_max = limits.sweep_keys.max(1).saturating_mul(TRIMMED_PER_KEY);
                Step::Trim(Arc::clone(keys.queue()), request.floor.max(0) as u64, len_max)
            }
            Phase::TrimTombstones(_) | Phase::Finish => Step::InWriter,
            Phase::Scan(is_selected) => {
                if !std::mem::replace(is_selected, true) {
                    let allowed = self.allowance.bytes(self.sizes.needed());
                    let left = if request.is_complete { 0 } else { allowed / 4 * 3 };
                    self.spans.select(left, self.allowance.share_max);
                }
                let target = (request.floor, *has_complete_lists);
                Step::Scan(Scan::new(&self.spans, target, progress.clone(), limits))
            }
        })
    }

    pub(crate) fn hash_started(&mut self, hash: PassHash) {
        let pass = running(&mut self.pass);
        (pass.progress.hash, pass.phase) = (Some(hash), Phase::Trim);
    }

    /// The writer has removed these records from the queue.
    pub(crate) fn trimmed(&mut self, front: Front, keys: &KeyIndex) {
        let pass = running(&mut self.pass);
        pass.pace.trimmed(front.records.len() as u64);
        if front.is_complete {
            let has_tombstones = keys.weight().deleted > 0 || !self.replaced_tombstones.is_empty();
            let first = Phase::TrimTombstones(Some(Vec::new()));
            pass.phase = if has_tombstones { first } else { Phase::Scan(false) };
        }
        self.add_dead(front.records, keys.weight().live);
    }

    /// One step of [`Phase::TrimTombstones`], which visits about `left` tombstones.
    pub(crate) fn trim_tombstones(&mut self, keys: &RwLock<KeyIndex>, mut left: usize) {
        let (pass, mut dead) = (running(&mut self.pass), Vec::new());
        let (floor, Phase::TrimTombstones(from)) = (pass.request.floor as u64, &mut pass.phase)
        else {
            unreachable!("a pass changes only through the results of its own jobs")
        };
        while left > 0
            && let Some(key) = from.take()
            && let Some((next, seen)) = keys.write().remove_deleted(floor, &key, &mut dead)
        {
            pass.pace.trimmed(seen as u64);
            (*from, left) = (Some(next), left.saturating_sub(seen.max(LEAF_VISITS)));
        }
        let mut last = None;
        while left > 0
            && let Some(first) = self.replaced_tombstones.first_entry()
            && first.key().main < floor
        {
            let (pos, replaced_at) = first.remove_entry();
            // Otherwise it has left with the front of the queue.
            if replaced_at > floor && !planted(Bug::KeepReplacedTombstones) {
                pass.pace.trimmed(1);
                dead.push(*last.insert(pos));
            }
            left -= 1;
        }
        last.into_iter().for_each(|last| keys.write().remove_replaced_tombstones(last));
        if left > 0 {
            pass.phase = Phase::Scan(false);
        }
        dead.sort_unstable();
        self.add_dead(dead, keys.read().weight().live);
    }

    /// These records, in ascending order, have left an index that has this many `keys`.
    fn add_dead(&mut self, records: Vec<RecordPos>, keys: u64) {
        for pos in records {
            self.sizes.trim(pos);
            self.spans.add_dead(pos, LISTED_MIN.max(LISTED_PER_KEY * keys));
        }
    }

    pub(crate) fn scanned(&mut self, done: ScanResult) {
        let pass = running(&mut self.pass);
        pass.pace.scanned(done.kept_bytes, done.removed_bytes);
        pass.progress = done.progress;
        done.garbage.into_iter().for_each(|range| self.garbage.insert(range));
        done.spans.into_iter().for_each(|read| self.spans.pass(read));
        if self.spans.unscanned(pass.request.floor).is_empty() {
            self.spans.end_scan();
            pass.phase = Phase::Finish;
        }
    }

    /// The unfinished passes will not see these records, which their hashes would cover.
    pub(crate) fn add_unread_garbage(&mut self, ranges: Vec<Range<Key>>) {
        ranges.into_iter().for_each(|range| self.garbage.insert(range));
        self.waiting.iter_mut().for_each(|request| request.previous = None);
        if let Some(pass) = self.pass.as_mut().filter(|pass| !matches!(pass.phase, Phase::Finish)) {
            pass.progress.hash = None;
            if let Phase::StartHash(_) = pass.phase {
                pass.phase = Phase::Trim;
            }
        }
    }

    /// Ends the pass, and returns its hash.
    pub(crate) fn finish(&mut self) -> Option<KvHash> {
        let pass = self.pass.take()?;
        self.finished = pass.request.floor;
        Some(pass.progress.hash?.state.hashed())
    }
}

fn running(pass: &mut Option<Pass>) -> &mut Pass {
    pass.as_mut().expect("a pass ends only through the result of its own job")
}
