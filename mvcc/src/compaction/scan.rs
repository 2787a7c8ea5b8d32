//! Computes a compaction's hash from the spans, and finds the garbage in the stale ones.

use std::cell::LazyCell;
use std::iter::from_fn;
use std::ops::Range;
use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::checksum::Checksum;
use super::spans::{Span, Spans, unhashed_len};
use super::{Found, Garbage};
use crate::error::Fatal;
use crate::index::{Entries, Map, RecordPos};
use crate::options::Options;
use crate::planted::{Bug, planted};
use crate::record::{self, tree_key};
use crate::view::{HashState, View, hash_record, hashed_len};

/// Opening a store skips its large values, so their checksums are unknown. A pass reads them up to
/// about this many bytes. If more are left, it records no hash, like a pass that a
/// restart has interrupted: otherwise it would free no space until it had read the whole file.
const BACKFILL_BYTES_MAX: u64 = 32 << 20;

/// A sweep pays if it removes at least one of this many bytes. It then writes at most twice what it
/// frees.
pub(crate) const SWEEP_PAYS_ONE_IN: u64 = 3;

/// The target of a pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Floor {
    pub(crate) revision: i64,
    /// The floor before this one, on which the hash depends. `None` if the pass records no hash.
    pub(crate) previous: Option<i64>,
    /// Whether the pass may leave records whose sweep does not pay.
    pub(crate) may_postpone: bool,
}

impl Floor {
    /// A pass that removes all compacted records, and records no hash.
    pub(crate) fn complete(revision: i64) -> Self {
        Self { revision, previous: None, may_postpone: false }
    }

    pub(crate) fn start_hash(self, keys: &Map<Entries>) -> Option<HashState> {
        let floor = self.revision as u64;
        let keeps_any = || keys.range(b"", None).any(|(_, entry)| entry.survivor(floor).is_some());
        Some(HashState::new(self.previous?, self.revision, keeps_any()))
    }
}

/// One step of a scan.
#[derive(Debug)]
pub(crate) struct Scan {
    floor: i64,
    spans: Vec<Span>,
    /// All compacted records in the spans except the postponed ones, if they are known.
    found: Option<Arc<Found>>,
    has_checksums: bool,
    may_postpone: bool,
    has_passed_postponed: bool,
    hash: Option<HashState>,
    bytes_max: u64,
    records_max: u64,
    backfilled_bytes: u64,
}

/// The result of a [`Scan`].
#[derive(Debug, Default)]
pub(crate) struct ScanResult {
    floor: i64,
    has_checksums: bool,
    may_postpone: bool,
    has_passed_postponed: bool,
    /// How many spans were scanned, and what is left of them.
    count: usize,
    spans: Vec<Span>,
    garbage: Vec<Range<Key>>,
    /// No record has been kept since the last range of garbage.
    is_in_garbage: bool,
    pub(crate) hash: Option<HashState>,
    pub(crate) bytes_read: u64,
    records_read: u64,
    backfilled_bytes: u64,
}

impl Scan {
    pub(crate) fn new(
        spans: &Spans,
        found: Option<Arc<Found>>,
        Floor { revision: floor, may_postpone, .. }: Floor,
        hash: Option<HashState>,
        limits: &Options,
    ) -> Self {
        let (bytes_max, records_max) = (limits.sweep_bytes as u64, limits.sweep_revisions);
        Self {
            floor,
            spans: spans.unscanned(floor).to_vec(),
            found,
            has_checksums: !limits.is_for_db,
            may_postpone,
            has_passed_postponed: spans.has_passed_postponed,
            hash,
            bytes_max,
            records_max,
            backfilled_bytes: spans.backfilled_bytes,
        }
    }

    pub(super) fn first(&self) -> Key {
        self.spans.first().map_or(Key::MIN, |span| tree_key(span.first))
    }

    pub(crate) fn run(self, view: &View) -> Result<ScanResult, Fatal> {
        let Self { floor, hash, has_checksums, may_postpone, has_passed_postponed, .. } = self;
        let mut done = ScanResult {
            floor,
            hash,
            has_checksums,
            may_postpone,
            has_passed_postponed,
            ..ScanResult::default()
        };
        // A copy of the index slows the writer down.
        let (pin, snapshot) = (view.pin(), LazyCell::new(|| view.snapshot()));
        let first = self.spans.first().map(|span| span.first);
        let mut found = self.found.as_ref().zip(first).map(|(it, first)| it.from(first).peekable());
        let mut classify = |span: &Span, pos: RecordPos, key: &[u8]| {
            let entry = || snapshot.keys.get(key);
            let is_kept = match found.as_mut().filter(|_| span.postponed_bytes == 0) {
                _ if pos.main as i64 > floor => return (true, false),
                Some(found) => from_fn(|| found.next_if(|it| *it <= pos)).last() != Some(pos),
                None => entry().and_then(|it| it.survivor(floor as u64)) == Some(pos),
            };
            (is_kept, hash.is_some_and(|hash| is_kept || hash.covers(pos, entry)))
        };
        let may_backfill = self.backfilled_bytes < BACKFILL_BYTES_MAX;
        let has_garbage = |span: &Span| {
            span.is_stale
                || span.last.main as i64 > floor
                || (span.postponed_bytes > 0 && !may_postpone)
        };
        let must_read = |span: &Span| has_garbage(span) || (span.is_unread && may_backfill);
        let mut bytes = 0;
        let ahead = self.spans.iter().filter(|span| must_read(span)).take_while(|span| {
            bytes += u64::from(span.len());
            bytes <= self.bytes_max
        });
        pin.prefetch(ahead.flat_map(|span| [span.first, span.last]).map(tree_key));
        for span in self.spans {
            let rest = if must_read(&span) {
                if !has_garbage(&span) {
                    done.backfilled_bytes += u64::from(span.checksum.len);
                }
                let records = done.read(span, &mut classify, &pin)?;
                done.remove_compacted(records)
            } else {
                done.hash.take_if(|_| span.is_unread);
                done.add_to_hash(span.checksum);
                done.is_in_garbage = false;
                Some(span)
            };
            done.has_passed_postponed |= rest.is_some_and(|rest| rest.postponed_bytes > 0);
            // What later records have replaced is left for the next pass.
            let replaced_bytes =
                if span.last.main as i64 > floor { span.replaced_bytes } else { 0 };
            let rest = rest.map(|rest| Span { replaced_bytes, ..rest });
            match (done.spans.last_mut(), rest) {
                (Some(last), Some(rest)) if last.has_space(rest.len()) => last.join(rest),
                _ => done.spans.extend(rest),
            }
            done.count += 1;
            if done.bytes_read >= self.bytes_max || done.records_read >= self.records_max {
                break;
            }
        }
        Ok(done)
    }
}

impl ScanResult {
    /// Stores the results. Returns true if the scan is complete.
    pub(crate) fn apply(self, spans: &mut Spans, garbage: &mut Garbage) -> bool {
        self.garbage.into_iter().for_each(|range| garbage.insert(range));
        spans.backfilled_bytes += self.backfilled_bytes;
        spans.replace(self.count, &self.spans, self.floor)
    }

    /// Reads a span, and returns one for each of its records. `classify` says whether a record is
    /// kept, and whether it is hashed.
    fn read(
        &mut self,
        span: Span,
        classify: &mut impl FnMut(&Span, RecordPos, &[u8]) -> (bool, bool),
        pin: &Pin<'_>,
    ) -> Result<Vec<Span>, Fatal> {
        let (mut records, mut scratch) = (Vec::new(), Vec::new());
        let values_end = if self.has_checksums { tree_key(span.last) } else { Key::MIN };
        for stored in pin.history(tree_key(span.first)).with_values(values_end) {
            let stored = stored?;
            crate::work::add(1);
            let pos = record::pos(stored.key)?;
            // A sweep of retained records may have removed the span's last one.
            if pos > span.last {
                break;
            }
            let len = stored.head.len() + stored.value_len();
            self.bytes_read += len as u64;
            self.records_read += 1;

            let (is_kept, is_hashed) = classify(&span, pos, record::user_key(&stored)?);
            let kv =
                (self.has_checksums && (is_kept || is_hashed)).then(|| record::key_value(&stored));
            // A damaged value costs only the hash. Removing it is what cures the store.
            let is_unread = matches!(&kv, Some(Err(error)) if error.is_unreadable());
            let checksum = match kv.filter(|_| !is_unread).transpose()? {
                Some(kv) => Checksum {
                    crc: hash_record(0, pos, kv, &mut scratch),
                    len: hashed_len(pos, kv),
                },
                None => Checksum { crc: 0, len: unhashed_len(len) },
            };
            self.hash.take_if(|_| is_unread);
            if is_hashed {
                self.add_to_hash(checksum);
            }
            records.push(match is_kept {
                true => Span { is_unread, ..Span::of(pos, checksum) },
                false => Span::compacted(pos, unhashed_len(len)),
            });
            // The next record may be in another leaf.
            if pos == span.last {
                break;
            }
        }
        Ok(records)
    }

    /// Adds the compacted ones of a span's records to the garbage, and joins the others.
    fn remove_compacted(&mut self, records: Vec<Span>) -> Option<Span> {
        // Without its tombstone, a postponed put would bring its key back at the next start.
        let keeps_tombstones = self.has_passed_postponed && !planted(Bug::TombstoneBeforePostponed);
        let is_removable =
            |it: &Span| it.postponed_bytes > 0 && !(keeps_tombstones && it.first.is_tombstone());
        let bytes = |it: &Span| u64::from(it.len());
        let removable: u64 = records.iter().filter(|it| is_removable(it)).map(bytes).sum();
        let is_swept =
            !self.may_postpone || SWEEP_PAYS_ONE_IN * removable >= records.iter().map(bytes).sum();
        let mut rest = None::<Span>;
        for record in records {
            let is_removed = is_swept && is_removable(&record);
            match &mut rest {
                _ if is_removed => self.add_garbage(tree_key(record.first)),
                Some(rest) => rest.join(record),
                None => rest = Some(record),
            }
            self.is_in_garbage = is_removed;
        }
        rest
    }

    fn add_to_hash(&mut self, checksum: Checksum) {
        if let Some(hash) = &mut self.hash {
            hash.crc = checksum.append_to(hash.crc);
        }
    }

    fn add_garbage(&mut self, key: Key) {
        let end = key.next().expect("no record has the largest key");
        match self.garbage.last_mut().filter(|_| self.is_in_garbage) {
            Some(range) => range.end = end,
            None => self.garbage.push(key..end),
        }
    }
}
