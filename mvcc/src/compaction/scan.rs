//! Lists the ranges of the dead records in spans, and computes a compaction's hash. It reads a span
//! only for its checksum, or if that has no list.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::checksum::Checksum;
use super::spans::{Span, Spans, space};
use crate::error::Fatal;
use crate::index::RecordPos;
use crate::options::StoreOptions;
use crate::planted::{Bug, planted};
use crate::record::{self, tree_key};
use crate::view::{HashState, Snapshot, View, hash_record, hashed_len};

/// Opening a store skips its large values, so their checksums are unknown. A pass reads them up to
/// about this many bytes. If more are left, it records no hash, like a pass that a
/// restart has interrupted: otherwise it would free no space until it had read the whole file.
const BACKFILL_BYTES_MAX: u64 = 32 << 20;

/// The unfinished hash of a compaction.
#[derive(Clone, Debug)]
pub(crate) struct PassHash {
    pub(super) state: HashState,
    /// If no record survives, etcd hashes those that had survived the previous compaction. Only the
    /// untrimmed index knows them.
    untrimmed: Option<Arc<Snapshot>>,
}

impl PassHash {
    pub(super) fn start(previous: i64, floor: i64, state: Arc<Snapshot>) -> Self {
        let keeps_any = state.keys.range(b"", None).any(|it| it.1.survivor(floor as u64).is_some());
        let untrimmed = (!keeps_any).then_some(state);
        Self { state: HashState::new(previous, floor, keeps_any), untrimmed }
    }

    fn covers_dead(&self, pos: RecordPos, key: &[u8]) -> bool {
        self.state.covers(pos, || self.untrimmed.as_ref()?.keys.get(key))
    }
}

/// What one step of a scan passes on to the next.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) hash: Option<PassHash>,
    /// The bytes that were read only to complete checksums.
    backfilled_bytes: u64,
    has_passed_postponed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Skip,
    Hash,
    Backfill,
    Sweep,
    /// Sweeps the listed records, without reading the span.
    SweepListed,
}

impl Action {
    fn reads(self) -> bool {
        !matches!(self, Self::Skip | Self::SweepListed)
    }
}

/// One step of a scan.
#[derive(Debug)]
pub(crate) struct Scan {
    floor: i64,
    spans: Vec<(Span, Action)>,
    has_checksums: bool,
    records_max: u64,
    progress: Progress,
}

/// The result of a [`Scan`].
#[derive(Debug, Default)]
pub(crate) struct ScanResult {
    /// The arguments for [`Spans::pass`].
    pub(super) spans: Vec<Option<Option<Span>>>,
    pub(super) garbage: Vec<Range<Key>>,
    /// No record has been kept since the last range of garbage.
    is_in_garbage: bool,
    pub(super) progress: Progress,
    pub(super) bytes_read: u64,
    pub(super) kept_bytes: u64,
    pub(super) removed_bytes: u64,
    records_read: u64,
}

impl Scan {
    /// Plans to sweep the next spans that are selected. Unless `has_complete_lists`, the tree may
    /// have dead records that no span lists.
    pub(super) fn new(
        spans: &Spans,
        (floor, has_complete_lists): (i64, bool),
        progress: Progress,
        limits: &StoreOptions,
    ) -> Self {
        let (mut planned, mut bytes) = (Vec::new(), 0);
        for span in spans.unscanned(floor) {
            let action = if span.is_selected && span.dead.is_some() && !spans.has_checksums {
                Action::SweepListed
            } else if span.is_selected {
                Action::Sweep
            } else if span.is_stale || (progress.hash.is_some() && span.last.main as i64 > floor) {
                Action::Hash
            } else if span.is_unread && progress.backfilled_bytes < BACKFILL_BYTES_MAX {
                Action::Backfill
            } else {
                Action::Skip
            };
            let needs_list =
                action == Action::SweepListed || (action.reads() && has_complete_lists);
            planned.push((if needs_list { span.clone() } else { span.without_list() }, action));
            bytes += if action == Action::Skip { 0 } else { span.bytes as usize };
            if bytes >= limits.sweep_bytes.max(1) {
                break;
            }
        }
        let (has_checksums, records_max) = (spans.has_checksums, limits.sweep_revisions);
        Self { floor, spans: planned, has_checksums, records_max, progress }
    }

    pub(super) fn first(&self) -> Key {
        self.spans.first().map_or(Key::MIN, |(span, _)| tree_key(span.first))
    }

    pub(super) fn run(mut self, view: &View) -> Result<ScanResult, Fatal> {
        let progress = std::mem::take(&mut self.progress);
        let mut done = ScanResult { progress, ..ScanResult::default() };
        // A copy of the index slows the writer down.
        let (pin, snapshot) = (view.pin(), LazyCell::new(|| view.snapshot()));
        let read = self.spans.iter().filter(|(_, action)| action.reads());
        pin.prefetch(read.flat_map(|(span, _)| [span.first, span.last]).map(tree_key));
        for (span, action) in &self.spans {
            let sorted = span.dead.as_ref().map(|dead| {
                let mut sorted = Vec::from_iter(dead.iter().copied().map(RecordPos::unpack));
                // The list consists of a few sorted runs.
                sorted.sort_by_key(|pos| pos.number());
                sorted
            });
            let mut dead = sorted.as_ref().map(|sorted| sorted.iter().copied().peekable());
            let is_dead = |pos: RecordPos, key: &[u8]| match &mut dead {
                _ if pos.main as i64 > self.floor => false,
                Some(dead) => {
                    while dead.next_if(|it| *it < pos).is_some() {}
                    dead.peek() == Some(&pos)
                }
                None => {
                    snapshot.keys.get(key).and_then(|it| it.survivor(self.floor as u64))
                        != Some(pos)
                }
            };
            let rest = match action {
                Action::Skip => {
                    done.skip(span);
                    None
                }
                Action::SweepListed => Some(Some(done.sweep(span, sorted.iter().flatten()))),
                _ => Some(self.read(span, *action, is_dead, &pin, &mut done)?),
            };
            if *action == Action::Backfill {
                done.progress.backfilled_bytes += u64::from(span.bytes);
            }
            let left = rest.as_ref().map_or(Some(span), Option::as_ref);
            done.progress.has_passed_postponed |= left.is_some_and(|left| left.dead_bytes > 0);
            done.spans.push(rest);
            if done.records_read >= self.records_max {
                break;
            }
        }
        Ok(done)
    }

    /// Reads a span, and returns what is left of it.
    fn read(
        &self,
        span: &Span,
        action: Action,
        mut is_dead: impl FnMut(RecordPos, &[u8]) -> bool,
        pin: &Pin<'_>,
        done: &mut ScanResult,
    ) -> Result<Option<Span>, Fatal> {
        let (mut rest, mut scratch) = (None::<Span>, Vec::new());
        let values_end = if self.has_checksums { tree_key(span.last) } else { Key::MIN };
        for stored in pin.history(tree_key(span.first)).with_values(values_end) {
            let stored = stored?;
            crate::work::add(1);
            let pos = record::pos(stored.key)?;
            // A sweep of retained records may have removed the span's last one.
            if pos > span.last {
                break;
            }
            done.bytes_read += (stored.head.len() + stored.value_len()) as u64;
            done.records_read += 1;

            let key = record::user_key(&stored)?;
            let (pos, is_dead) = (pos.with_bytes(record::len(&stored, key)), is_dead(pos, key));
            let hash = done.progress.hash.as_ref().filter(|_| pos.main as i64 <= self.floor);
            let is_hashed = hash.is_some_and(|hash| !is_dead || hash.covers_dead(pos, key));
            let kv =
                (self.has_checksums && (is_hashed || !is_dead)).then(|| record::key_value(&stored));
            // A damaged value costs only the hash. Removing it is what cures the store.
            let is_unread = matches!(&kv, Some(Err(error)) if error.is_unreadable());
            done.progress.hash.take_if(|_| is_unread);
            let checksum = kv.filter(|_| !is_unread).transpose()?.map(|kv| Checksum {
                crc: hash_record(0, pos, kv, &mut scratch),
                len: hashed_len(pos, kv),
            });
            checksum.filter(|_| is_hashed).into_iter().for_each(|it| done.add_to_hash(it));

            if is_dead && action == Action::Sweep && done.may_remove(pos) {
                done.add_garbage(pos);
            } else {
                let rest = rest.get_or_insert_with(|| Span::at(pos));
                rest.push(pos);
                match checksum {
                    _ if is_dead => rest.add_dead(pos),
                    Some(checksum) => rest.checksum.extend(checksum),
                    None => rest.is_unread |= is_unread,
                }
                done.is_in_garbage = false;
            }
            // The next record may be in another leaf.
            if pos == span.last {
                break;
            }
        }
        done.kept_bytes += rest.as_ref().map_or(0, |rest| rest.bytes.into());
        Ok(rest)
    }
}

impl ScanResult {
    /// Without its tombstone, a postponed put would bring its key back at the next start.
    fn may_remove(&self, pos: RecordPos) -> bool {
        !(pos.is_tombstone() && self.progress.has_passed_postponed)
            || planted(Bug::TombstoneBeforePostponed)
    }

    /// Returns what is left of the span. Its bounds stay, even if that seems to be nothing.
    fn sweep<'a>(&mut self, span: &Span, dead: impl Iterator<Item = &'a RecordPos>) -> Span {
        let (mut rest, mut next) = (span.without_dead(), None);
        for &pos in dead {
            self.records_read += 1;
            if self.may_remove(pos) {
                self.is_in_garbage = next == Some((pos.main, pos.sub()));
                next = Some((pos.main, pos.sub() + 1));
                self.add_garbage(pos);
            } else {
                rest.bytes += space(pos);
                rest.add_dead(pos);
            }
        }
        self.is_in_garbage = false;
        self.kept_bytes += u64::from(rest.bytes);
        rest
    }

    fn skip(&mut self, span: &Span) {
        self.progress.hash.take_if(|_| span.is_unread);
        self.add_to_hash(span.checksum);
        self.is_in_garbage = false;
    }

    fn add_to_hash(&mut self, checksum: Checksum) {
        if let Some(hash) = &mut self.progress.hash {
            hash.state.crc = checksum.append_to(hash.state.crc);
        }
    }

    fn add_garbage(&mut self, pos: RecordPos) {
        let key = tree_key(pos);
        let end = key.next().expect("no record has the largest key");
        match self.garbage.last_mut().filter(|_| self.is_in_garbage) {
            Some(range) => range.end = end,
            None => self.garbage.push(key..end),
        }
        self.is_in_garbage = true;
        self.removed_bytes += u64::from(space(pos));
    }
}
