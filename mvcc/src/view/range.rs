//! Range queries: find the records in the index, sort them, apply the limit, and copy them once,
//! from their B+tree page into the response.
//!
//! Counts, existence and mod revisions come from the index, as do the create revision and version
//! of a key's newest record. A record's metadata is read from the B+tree only to get the lease, or
//! the create revision and version of an older record. A value is read only if the query returns
//! values or sorts by value.
//!
//! At the newest revision and at recent ones, keys can be counted without visiting them; at older
//! ones, a count visits the leaves of the range that have changed since. The cost of a range
//! otherwise depends only on the records that it returns, and on the index entries between
//! them that it must skip: keys that were deleted, or not yet created, at the requested revision. A
//! range with a limit that is not sorted by key visits all keys, but holds at most twice as many
//! records as the limit.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;

use super::cursor::{Proceed, ReadCost};
use crate::encode::{encode_range_element, range_element_len};
use crate::error::Fatal;
use crate::index::{KeyIndex, RecentChanges, Version};
use crate::key_value::{KeyValueRef, Revision};
use crate::record::{Records, tree_key};
use crate::request::{Range, SortOrder, SortTarget};
use crate::response::RangeResponse;
use crate::work::WorkLimit;

/// A sorted range does not drop excess records until it has found at least this many.
const TRIM_LEN_MIN: usize = 1024;

/// How many keys a range looks ahead after a page cache miss.
pub(super) const PREFETCH_KEYS_MAX: usize = 256;

/// The state that a read uses: a published one, or the writer's own.
pub(crate) struct ReadContext<'a> {
    pub(crate) keys: Cow<'a, KeyIndex>,
    /// Recently created and deleted keys.
    pub(crate) recent: &'a RecentChanges,
    pub(crate) records: Records<'a>,
    /// The newest revision that may be read, which also goes into response headers.
    pub(crate) revision: i64,
    /// When this is true, the read may stop at any record, because its result is discarded.
    pub(crate) cancelled: Option<&'a AtomicBool>,
    /// The read may also stop when this returns false.
    pub(crate) proceed: Option<Proceed<'a>>,
    /// A visit or a count beyond it fails.
    pub(crate) limit: WorkLimit,
    /// If set, a multi-key range sees only the first `sub_end` changes of the revision that it
    /// reads.
    pub(crate) sub_end: Option<u64>,
}

/// A record selected for the response.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) key: &'a [u8],
    pub(super) version: Version,
    /// Set only if the records are sorted by value.
    pub(super) value: &'a [u8],
}

/// Whether an index scan continues.
#[derive(PartialEq)]
enum Walk {
    Continue,
    Stop,
}

/// The result of an index scan.
struct IndexScan<'a> {
    found: Vec<Candidate<'a>>,
    /// The number of visible keys, without regard to filters.
    visible: u64,
}

impl<'a> ReadContext<'a> {
    pub(crate) fn new(
        keys: Cow<'a, KeyIndex>,
        recent: &'a RecentChanges,
        records: Records<'a>,
        revision: i64,
    ) -> Self {
        let limit = WorkLimit::NONE;
        Self {
            keys,
            recent,
            records,
            revision,
            cancelled: None,
            proceed: None,
            limit,
            sub_end: None,
        }
    }

    /// Executes `range` at revision `at`, which must exist and must not be compacted.
    pub(crate) fn range(&self, range: &Range, at: u64) -> Result<RangeResponse, Fatal> {
        let revision = Revision(self.revision);
        if range.count_only {
            let count = self.count_keys(range, at)?;
            return Ok(RangeResponse { count, revision, ..RangeResponse::default() });
        }
        let count = self.count(range, at)?;
        let IndexScan { found, visible } = self.walk(range, at, count.is_some())?;
        let (kvs, returned, more) = self.collect(range, found, usize::MAX)?;
        Ok(RangeResponse { kvs, returned, more, count: count.unwrap_or(visible as i64), revision })
    }

    /// Reads the start of `range`; see [`View::range_chunk`](crate::View::range_chunk).
    pub(crate) fn range_chunk(
        &self,
        range: &Range,
        at: u64,
        bytes_max: usize,
        is_counted: bool,
    ) -> Result<RangeResponse, Fatal> {
        let revision = Revision(self.revision);
        let count = if is_counted { self.count_keys(range, at)? } else { 0 };
        if range.count_only {
            return Ok(RangeResponse { count, revision, ..RangeResponse::default() });
        }
        let IndexScan { found, .. } = self.walk(range, at, true)?;
        let (kvs, returned, more) = self.collect(range, found, bytes_max)?;
        Ok(RangeResponse { kvs, returned, more, count, revision })
    }

    /// Returns the records of `range` in response order, and the response's `count` and `more`.
    pub(super) fn sorted<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
    ) -> Result<(Vec<Candidate<'s>>, i64, bool), Fatal> {
        let count = self.count(range, at)?;
        let IndexScan { mut found, visible } = self.walk(range, at, count.is_some())?;
        if !self.may_proceed(ReadCost::Visit) {
            found.clear();
        }
        self.limit.check(1)?;
        sort_candidates(range, &mut found);
        let more = found.len() > limit(range);
        found.truncate(limit(range));
        Ok((found, count.unwrap_or(visible as i64), more))
    }

    /// Checks that the tree has each record of the index that a compaction at `floor` keeps.
    pub(crate) fn verify(&self, floor: i64) -> Result<(), Fatal> {
        let floor = u64::try_from(floor).unwrap_or(0);
        for (key, entry) in self.keys.range(b"", None) {
            let kept = entry.since(floor + 1).chain(entry.survivor(floor));
            // The index of a view may have records that are not published yet.
            for pos in kept.filter(|pos| pos.main <= self.revision as u64) {
                let meta = self.records.load_head(key, pos)?;
                if pos == entry.pos() && (meta.create, meta.version) != entry.generation() {
                    let reason = "its create revision or version differs from the index";
                    return Err(Fatal::BadRecord { main: pos.main, sub: pos.sub(), reason });
                }
            }
        }
        Ok(())
    }

    /// The record of `key` that is visible at revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: u64) -> Result<Option<KeyValueRef<'_>>, Fatal> {
        let version = self.keys.get(key).and_then(|entry| entry.visible_at(at));
        version.map(|version| self.records.load(key, version.pos)).transpose()
    }

    /// Calls `each` with all records of a range that are visible at revision `at`, by ascending
    /// or, if requested, descending key, until it returns false or the read is cancelled.
    pub(crate) fn visit<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
        each: &mut dyn FnMut(&'s [u8], Version) -> Result<bool, Fatal>,
    ) -> Result<(), Fatal> {
        let interval = range.interval();
        if interval.is_single() {
            if let Some(version) = self.keys.get(&range.key).and_then(|e| e.visible_at(at)) {
                each(&range.key, version)?;
            }
            return Ok(());
        }
        if interval.is_empty() {
            return Ok(());
        }
        let end = interval.end().map(|_| &range.range_end[..]);
        let (bounds, mut continues) = ((&range.key[..], end), Ok(true));
        let complete = at - u64::from(self.sub_end.is_some());
        self.keys.visit(bounds, is_descending_by_key(range), complete, &mut |key, entry| {
            if self.is_cancelled() || !self.may_proceed(ReadCost::Visit) {
                return false;
            }
            if let Err(exceeded) = self.limit.check(1) {
                continues = Err(exceeded);
                return false;
            }
            let visible = match self.sub_end {
                None => entry.visible_at(at),
                Some(sub_end) => entry.visible_within(at, sub_end),
            };
            if let Some(version) = visible {
                continues = each(key, version);
            }
            matches!(continues, Ok(true))
        });
        continues.map(drop)
    }

    fn is_cancelled(&self) -> bool {
        self.cancelled.is_some_and(|cancelled| cancelled.load(Relaxed))
    }

    fn may_proceed(&self, cost: ReadCost) -> bool {
        self.proceed.is_none_or(|proceed| proceed(cost))
    }

    /// The number of keys in the range, if it can be computed without visiting each: at a recent
    /// revision, the current count minus the growth since `at`.
    pub(super) fn count(&self, range: &Range, at: u64) -> Result<Option<i64>, Fatal> {
        let interval = range.interval();
        if interval.is_single() || self.sub_end.is_some() {
            return Ok(None);
        }
        if interval.is_empty() {
            return Ok(Some(0));
        }
        let end = interval.end().map(|end| &end[..]);
        let newest = at.max(self.revision as u64);
        let growth = if at == newest { Some(0) } else { self.recent.growth(at, &range.key, end) };
        let count = match growth {
            Some(growth) => self.keys.count((&range.key, end), newest, self.limit)? as i64 - growth,
            None => self.keys.count((&range.key, end), at, self.limit)? as i64,
        };
        if !range.count_only {
            // If the visits and loads cannot fit within the limit, this stops the read before them.
            self.limit.check(candidates_max(range).min(count as usize).saturating_mul(2))?;
        }
        Ok(Some(count))
    }

    pub(super) fn count_keys(&self, range: &Range, at: u64) -> Result<i64, Fatal> {
        self.count(range, at)?.map_or_else(|| self.count_by_walk(range, at), Ok)
    }

    fn count_by_walk(&self, range: &Range, at: u64) -> Result<i64, Fatal> {
        let mut count = 0;
        self.visit(range, at, &mut |_, _| {
            count += 1;
            Ok(true)
        })?;
        Ok(count)
    }

    /// Finds the records that pass the filters and may be returned, in key order. Visits the whole
    /// range unless the keys are already counted.
    fn walk<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
        is_counted: bool,
    ) -> Result<IndexScan<'s>, Fatal> {
        let mut walked = IndexScan { found: Vec::new(), visible: 0 };
        let len_max = candidates_max(range);
        self.visit(range, at, &mut |key, version| {
            let walk =
                self.step(range, len_max, &mut walked, Candidate { key, version, value: &[] })?;
            Ok(walk == Walk::Continue || !is_counted)
        })?;
        Ok(walked)
    }

    fn step<'s>(
        &'s self,
        range: &Range,
        len_max: usize,
        walked: &mut IndexScan<'s>,
        found: Candidate<'s>,
    ) -> Result<Walk, Fatal> {
        walked.visible += 1;
        if walked.found.len() >= len_max {
            return Ok(Walk::Stop);
        }
        if let Some(mut found) = self.filter(range, found)? {
            if range.sort_target == SortTarget::Value {
                found.value = self.records.load(found.key, found.version.pos)?.value;
            }
            if walked.found.len() == walked.found.capacity() {
                // The list doubles, and growing or sorting it temporarily needs the same amount
                // again.
                let bytes = 4 * walked.found.len().max(2) * size_of::<Candidate<'_>>();
                if !self.may_proceed(ReadCost::SortMemory(bytes)) {
                    return Ok(Walk::Stop);
                }
            }
            walked.found.push(found);
            drop_beyond_limit(range, &mut walked.found);
        }
        Ok(if walked.found.len() >= len_max { Walk::Stop } else { Walk::Continue })
    }

    /// Applies the revision filters to a record, loading its create revision and version if needed.
    pub(super) fn filter<'s>(
        &self,
        range: &Range,
        mut found: Candidate<'s>,
    ) -> Result<Option<Candidate<'s>>, Fatal> {
        let by_create = range.min_create_revision != 0 || range.max_create_revision != 0;
        let sorted = matches!(range.sort_target, SortTarget::Version | SortTarget::Create);
        if by_create || sorted || range.keys_only {
            found.version.generation = Some(self.generation(found)?);
        }
        Ok(passes_filters(range, found.version).then_some(found))
    }

    /// The create revision and the version of a record.
    fn generation(&self, found: Candidate<'_>) -> Result<(u64, u64), Fatal> {
        if let Some(known) = found.version.generation {
            return Ok(known);
        }
        let meta = self.records.load_head(found.key, found.version.pos)?;
        Ok((meta.create, meta.version))
    }

    /// Sorts the records, truncates them to the limit and to `bytes_max`, and encodes them. The
    /// first record is always included.
    fn collect<'s>(
        &'s self,
        range: &Range,
        mut found: Vec<Candidate<'s>>,
        bytes_max: usize,
    ) -> Result<(Bytes, usize, bool), Fatal> {
        sort_candidates(range, &mut found);
        let mut more = found.len() > limit(range);
        found.truncate(limit(range));
        let mut records = Vec::with_capacity(found.len());
        let mut bytes = 0;
        self.preload(range, &found, &mut |record| {
            if self.is_cancelled() {
                return Ok(false);
            }
            let kv = self.load_preloaded(range, record)?;
            let after = bytes + range_element_len(kv);
            if after > bytes_max && !records.is_empty() {
                more = true;
                return Ok(false);
            }
            bytes = after;
            records.push(kv);
            Ok(true)
        })?;
        let mut out = Vec::with_capacity(bytes);
        for kv in records.iter().take_while(|_| !self.is_cancelled()) {
            encode_range_element(*kv, &mut out);
        }
        Ok((out.into(), records.len(), more))
    }

    /// Loads a record as it appears in the response.
    pub(super) fn load_for_response<'s>(
        &'s self,
        range: &Range,
        found: &Candidate<'s>,
    ) -> Result<KeyValueRef<'s>, Fatal> {
        if range.sort_target == SortTarget::Value && range.keys_only {
            let kv = self.records.load(found.key, found.version.pos)?;
            return Ok(KeyValueRef { value: &[], ..kv });
        }
        if range.keys_only {
            return self.load_without_value(found);
        }
        if !range.range_end.is_empty() && is_in_order(range) && !range.has_filters() {
            match self.records.load_cached(found.key, found.version.pos) {
                Some(kv) => return Ok(kv),
                None => self.prefetch(range, found.key),
            }
        }
        self.records.load(found.key, found.version.pos)
    }

    /// Loads the next records of a range together, because they are scattered over the file.
    #[cold]
    fn prefetch(&self, range: &Range, from: &[u8]) {
        let end = range.interval().end().map(|_| &range.range_end[..]);
        let at = super::revision_of(range, self.revision);
        let entries = self.keys.range(from, end).take(PREFETCH_KEYS_MAX);
        let versions = entries.filter_map(|(_, entry)| entry.visible_at(at)).take(limit(range));
        self.records.pin().prefetch(versions.map(|version| tree_key(version.pos)));
    }

    /// A record without its value, for `keys_only`. For a key's newest record, the index has
    /// everything except the lease, so the head is read only if there may be one.
    fn load_without_value<'s>(&self, found: &Candidate<'s>) -> Result<KeyValueRef<'s>, Fatal> {
        let Version { pos, generation, may_be_leased } = found.version;
        let (create, version) =
            generation.expect("a keys_only index scan sets create revision and version");
        let lease = if may_be_leased { self.records.load_head(found.key, pos)?.lease } else { 0 };
        Ok(KeyValueRef {
            key: found.key,
            value: &[],
            create_revision: create as i64,
            mod_revision: pos.main as i64,
            version: version as i64,
            lease,
        })
    }
}

/// Drops records beyond the limit, once a sorted range has found twice as many.
fn drop_beyond_limit(range: &Range, found: &mut Vec<Candidate<'_>>) {
    let kept = limit(range).saturating_add(1);
    if candidates_max(range) == usize::MAX
        && found.len() >= kept.saturating_mul(2).max(TRIM_LEN_MIN)
    {
        sort_candidates(range, found);
        found.truncate(kept);
    }
}

fn is_descending_by_key(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order == SortOrder::Descend
}

pub(super) fn limit(range: &Range) -> usize {
    match usize::try_from(range.limit) {
        Ok(limit) if limit > 0 => limit,
        _ => usize::MAX,
    }
}

/// Whether the records are returned in ascending key order, as the index stores them.
pub(super) fn is_in_order(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order != SortOrder::Descend
}

/// The number of records to collect: one more than the limit shows whether there are more. A
/// sort by another field needs all. As in etcd, with order NONE and a target other than the
/// key, only the collected records are sorted, unless there are filters.
fn candidates_max(range: &Range) -> usize {
    let unordered = range.sort_order == SortOrder::None && !range.has_filters();
    let is_by_key = range.sort_target == SortTarget::Key;
    if is_by_key || unordered { limit(range).saturating_add(1) } else { usize::MAX }
}

fn passes_filters(range: &Range, version: Version) -> bool {
    let modified = version.pos.main as i64;
    let created = version.generation.map_or(0, |(create, _)| create as i64);
    (range.min_mod_revision == 0 || modified >= range.min_mod_revision)
        && (range.max_mod_revision == 0 || modified <= range.max_mod_revision)
        && (range.min_create_revision == 0 || created >= range.min_create_revision)
        && (range.max_create_revision == 0 || created <= range.max_create_revision)
}

/// Sorts the records stably. They arrive sorted by key.
fn sort_candidates(range: &Range, found: &mut [Candidate<'_>]) {
    let generation = |found: &Candidate<'_>| found.version.generation.unwrap_or_default();
    match range.sort_target {
        SortTarget::Version => {
            sort(found, range.sort_order, |a, b| generation(a).1.cmp(&generation(b).1));
        }
        SortTarget::Create => {
            sort(found, range.sort_order, |a, b| generation(a).0.cmp(&generation(b).0));
        }
        SortTarget::Mod => {
            let main = |found: &Candidate<'_>| found.version.pos.main;
            sort(found, range.sort_order, |a, b| main(a).cmp(&main(b)));
        }
        SortTarget::Value => sort(found, range.sort_order, |a, b| a.value.cmp(b.value)),
        SortTarget::Key | SortTarget::Unknown(_) => {}
    }
}

fn sort<T>(items: &mut [T], order: SortOrder, mut compare: impl FnMut(&T, &T) -> Ordering) {
    if order == SortOrder::Descend {
        items.sort_by(|a, b| compare(b, a));
    } else {
        items.sort_by(compare);
    }
}

#[cfg(test)]
#[path = "range_tests.rs"]
pub(super) mod tests;
