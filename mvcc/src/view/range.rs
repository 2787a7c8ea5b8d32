//! Ranges: find the records in the index, sort them, apply the limit, and copy them once, from the
//! page into the answer.
//!
//! The index alone answers counts, existence and mod revisions, and for newest records also create
//! revisions and versions. The head of a record is read only for those numbers of an older record,
//! or for the lease. Its value is read only to return it or to sort by it.
//!
//! The cost of a range depends on the records that it returns, and on deleted and newer keys
//! between them, if the keys can be counted without visiting them. This is so at the newest
//! revision and at recent ones. A range with a limit and an order of its own visits all keys, but
//! holds at most twice as many records as the limit.

use std::cmp::Ordering;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;

use super::cursor::{Proceed, ReadCost};
use crate::answer::Ranged;
use crate::encode::{encode_range_element, range_element_len};
use crate::error::Fatal;
use crate::index::{Entries, Map, Recent, Version};
use crate::key_value::{KeyValueRef, Revision};
use crate::record::Records;
use crate::request::{Range, SortOrder, SortTarget};

/// An ordered range with fewer records does not drop the excess ones.
const FOUND_MIN: usize = 1024;

/// The state that a read uses: a published one, or the writer's own.
pub(crate) struct Reading<'a> {
    pub(crate) keys: &'a Map<Entries>,
    /// Describes recent changes of `keys`.
    pub(crate) recent: &'a Recent,
    pub(crate) records: Records<'a>,
    /// The newest revision in `keys`, which is also the one in the header of answers.
    pub(crate) revision: i64,
    /// When this is true, a read may stop at any record, because its result is not used.
    pub(crate) abandoned: Option<&'a AtomicBool>,
    /// The same when this returns false.
    pub(crate) proceed: Option<Proceed<'a>>,
    /// If set, a range of several keys sees only this many changes of the revision that it reads.
    pub(crate) sub_end: Option<u64>,
}

/// A record for the answer.
#[derive(Clone, Copy)]
pub(super) struct Found<'a> {
    pub(super) key: &'a [u8],
    pub(super) version: Version,
    /// Set only if the records are sorted by value.
    pub(super) value: &'a [u8],
}

/// Whether a walk over the index goes on.
#[derive(PartialEq)]
enum Walk {
    On,
    Stop,
}

/// The result of a walk over the index.
struct Walked<'a> {
    found: Vec<Found<'a>>,
    /// The number of visible keys, without regard to filters.
    visible: u64,
}

impl<'a> Reading<'a> {
    pub(crate) fn new(
        keys: &'a Map<Entries>,
        recent: &'a Recent,
        records: Records<'a>,
        revision: i64,
    ) -> Self {
        Self { keys, recent, records, revision, abandoned: None, proceed: None, sub_end: None }
    }

    /// Answers `range` at revision `at`, which must exist and must not be compacted.
    pub(crate) fn range(&self, range: &Range, at: u64) -> Result<Ranged, Fatal> {
        let revision = Revision(self.revision);
        if range.count_only {
            let count = self.counted(range, at)?;
            return Ok(Ranged { count, revision, ..Ranged::default() });
        }
        let count = self.count(range, at);
        let Walked { found, visible } = self.walk(range, at, count.is_some())?;
        let (kvs, returned, more) = self.collect(range, found, usize::MAX)?;
        Ok(Ranged { kvs, returned, more, count: count.unwrap_or(visible as i64), revision })
    }

    /// Answers the beginning of `range`; see [`View::piece`](crate::View::piece).
    pub(crate) fn piece(
        &self,
        range: &Range,
        at: u64,
        bytes_max: usize,
        is_counted: bool,
    ) -> Result<Ranged, Fatal> {
        let revision = Revision(self.revision);
        let count = if is_counted { self.counted(range, at)? } else { 0 };
        if range.count_only {
            return Ok(Ranged { count, revision, ..Ranged::default() });
        }
        let Walked { found, .. } = self.walk(range, at, true)?;
        let (kvs, returned, more) = self.collect(range, found, bytes_max)?;
        Ok(Ranged { kvs, returned, more, count, revision })
    }

    /// The records of `range` in the order of the response, then its `count` and its `more`.
    pub(super) fn sorted<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
    ) -> Result<(Vec<Found<'s>>, i64, bool), Fatal> {
        let count = self.count(range, at);
        let Walked { mut found, visible } = self.walk(range, at, count.is_some())?;
        if !self.may(ReadCost::Visit) {
            found.clear();
        }
        order(range, &mut found);
        let more = found.len() > limit(range);
        found.truncate(limit(range));
        Ok((found, count.unwrap_or(visible as i64), more))
    }

    /// The record of `key` that is visible at revision `at`.
    pub(crate) fn get(&self, key: &[u8], at: u64) -> Result<Option<KeyValueRef<'_>>, Fatal> {
        let version = self.keys.get(key).and_then(|entry| entry.visible_at(at));
        version.map(|version| self.records.load(key, version.place)).transpose()
    }

    /// Calls `each` with all records of a range that are visible at revision `at`, in the order of
    /// their keys, until it returns false or the read is abandoned.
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
        let entries = if self.is_newest(at) {
            self.keys.range_live(&range.key, end)
        } else {
            self.keys.range(&range.key, end)
        };
        for (key, entry) in entries {
            if self.is_abandoned() || !self.may(ReadCost::Visit) {
                break;
            }
            let visible = match self.sub_end {
                None => entry.visible_at(at),
                Some(sub_end) => entry.visible_within(at, sub_end),
            };
            if let Some(version) = visible
                && !each(key, version)?
            {
                break;
            }
        }
        Ok(())
    }

    fn is_abandoned(&self) -> bool {
        self.abandoned.is_some_and(|abandoned| abandoned.load(Relaxed))
    }

    fn may(&self, cost: ReadCost) -> bool {
        self.proceed.is_none_or(|proceed| proceed(cost))
    }

    fn is_newest(&self, at: u64) -> bool {
        at as i64 >= self.revision && self.sub_end.is_none()
    }

    /// The number of keys in the range, if it can be found without visiting them: the number now,
    /// less the growth since.
    pub(super) fn count(&self, range: &Range, at: u64) -> Option<i64> {
        let interval = range.interval();
        if interval.is_single() || self.sub_end.is_some() {
            return None;
        }
        if interval.is_empty() {
            return Some(0);
        }
        let end = interval.end().map(|end| &end[..]);
        let growth =
            if self.is_newest(at) { 0 } else { self.recent.growth(at, &range.key, end)? };
        Some(self.keys.count(&range.key, end) as i64 - growth)
    }

    pub(super) fn counted(&self, range: &Range, at: u64) -> Result<i64, Fatal> {
        self.count(range, at).map_or_else(|| self.count_by_walk(range, at), Ok)
    }

    fn count_by_walk(&self, range: &Range, at: u64) -> Result<i64, Fatal> {
        let mut count = 0;
        self.visit(range, at, &mut |_, _| {
            count += 1;
            Ok(true)
        })?;
        Ok(count)
    }

    /// Finds the records that pass the filters and may be returned, in the order of their keys. It
    /// visits the whole range, unless the keys are counted already.
    fn walk<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
        is_counted: bool,
    ) -> Result<Walked<'s>, Fatal> {
        let mut walked = Walked { found: Vec::new(), visible: 0 };
        let cap = cap(range);
        self.visit(range, at, &mut |key, version| {
            let walk = self.step(range, cap, &mut walked, Found { key, version, value: &[] })?;
            Ok(walk == Walk::On || !is_counted)
        })?;
        Ok(walked)
    }

    fn step<'s>(
        &'s self,
        range: &Range,
        cap: usize,
        walked: &mut Walked<'s>,
        found: Found<'s>,
    ) -> Result<Walk, Fatal> {
        walked.visible += 1;
        if walked.found.len() >= cap {
            return Ok(Walk::Stop);
        }
        if let Some(mut found) = self.look(range, found)? {
            if range.sort_target == SortTarget::Value {
                found.value = self.records.load(found.key, found.version.place)?.value;
            }
            if walked.found.len() == walked.found.capacity() {
                // The list doubles, and growing or sorting it takes as much again.
                let bytes = 4 * walked.found.len().max(2) * size_of::<Found<'_>>();
                if !self.may(ReadCost::SortMemory(bytes)) {
                    return Ok(Walk::Stop);
                }
            }
            walked.found.push(found);
            shorten(range, &mut walked.found);
        }
        Ok(if walked.found.len() >= cap { Walk::Stop } else { Walk::On })
    }

    /// Passes a record through the filters, with the numbers that the answer needs.
    pub(super) fn look<'s>(
        &self,
        range: &Range,
        mut found: Found<'s>,
    ) -> Result<Option<Found<'s>>, Fatal> {
        let by_create = range.min_create_revision != 0 || range.max_create_revision != 0;
        let sorted = matches!(range.sort_target, SortTarget::Version | SortTarget::Create);
        if by_create || sorted || range.keys_only {
            found.version.known = Some(self.generation(found)?);
        }
        Ok(passes(range, found.version).then_some(found))
    }

    /// The create revision and the version of a record.
    fn generation(&self, found: Found<'_>) -> Result<(u64, u64), Fatal> {
        if let Some(known) = found.version.known {
            return Ok(known);
        }
        let meta = self.records.load_head(found.key, found.version.place)?;
        Ok((meta.create, meta.version))
    }

    /// Sorts the records, cuts them to the limit and to `bytes_max`, and encodes them. The first
    /// record is always included.
    fn collect(
        &self,
        range: &Range,
        mut found: Vec<Found<'_>>,
        bytes_max: usize,
    ) -> Result<(Bytes, usize, bool), Fatal> {
        order(range, &mut found);
        let mut more = found.len() > limit(range);
        found.truncate(limit(range));
        let mut records = Vec::with_capacity(found.len());
        let mut bytes = 0;
        for found in &found {
            if self.is_abandoned() {
                break;
            }
            let kv = self.returned(range, found)?;
            let after = bytes + range_element_len(kv);
            if after > bytes_max && !records.is_empty() {
                more = true;
                break;
            }
            bytes = after;
            records.push(kv);
        }
        let mut out = Vec::with_capacity(bytes);
        for kv in records.iter().take_while(|_| !self.is_abandoned()) {
            encode_range_element(*kv, &mut out);
        }
        Ok((out.into(), records.len(), more))
    }

    /// A record as the answer has it.
    pub(super) fn returned<'s>(
        &'s self,
        range: &Range,
        found: &Found<'s>,
    ) -> Result<KeyValueRef<'s>, Fatal> {
        if range.sort_target == SortTarget::Value && range.keys_only {
            let kv = self.records.load(found.key, found.version.place)?;
            return Ok(KeyValueRef { value: &[], ..kv });
        }
        if range.keys_only {
            return self.bare(found);
        }
        self.records.load(found.key, found.version.place)
    }

    /// A record without its value (rule 2.13). For a newest record, the index knows everything
    /// except the lease. So the head is read only if there may be one.
    fn bare<'s>(&self, found: &Found<'s>) -> Result<KeyValueRef<'s>, Fatal> {
        let Version { place, known, may_be_leased } = found.version;
        let (create, version) = known.expect("filled in by the walk for keys_only");
        let lease = if may_be_leased { self.records.load_head(found.key, place)?.lease } else { 0 };
        Ok(KeyValueRef {
            key: found.key,
            value: &[],
            create_revision: create as i64,
            mod_revision: place.main as i64,
            version: version as i64,
            lease,
        })
    }
}

/// Drops records that the limit will remove, once an ordered range has found twice as many.
fn shorten(range: &Range, found: &mut Vec<Found<'_>>) {
    let kept = limit(range).saturating_add(1);
    if cap(range) == usize::MAX && found.len() >= kept.saturating_mul(2).max(FOUND_MIN) {
        order(range, found);
        found.truncate(kept);
        // Later records must come after equal ones, as in the order of keys.
        if is_by_falling_key(range) {
            found.reverse();
        }
    }
}

fn is_by_falling_key(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order == SortOrder::Descend
}

pub(super) fn limit(range: &Range) -> usize {
    match usize::try_from(range.limit) {
        Ok(limit) if limit > 0 => limit,
        _ => usize::MAX,
    }
}

/// Whether the records are returned in the order of their keys, as the index has them.
pub(super) fn is_in_order(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order != SortOrder::Descend
}

/// How many records to look for. One more than the limit shows whether there are more. An explicit
/// order needs all records (rule 2.16). With order NONE and another target than the key, only the
/// records within the limit are sorted, unless there are filters (rule 2.15).
fn cap(range: &Range) -> usize {
    let unordered = range.sort_order == SortOrder::None && !range.has_filters();
    if is_in_order(range) || unordered { limit(range).saturating_add(1) } else { usize::MAX }
}

fn passes(range: &Range, version: Version) -> bool {
    let modified = version.place.main as i64;
    let created = version.known.map_or(0, |(create, _)| create as i64);
    (range.min_mod_revision == 0 || modified >= range.min_mod_revision)
        && (range.max_mod_revision == 0 || modified <= range.max_mod_revision)
        && (range.min_create_revision == 0 || created >= range.min_create_revision)
        && (range.max_create_revision == 0 || created <= range.max_create_revision)
}

/// Sorts the records. They come in the order of their keys, and equal ones keep it.
fn order(range: &Range, found: &mut [Found<'_>]) {
    let generation = |found: &Found<'_>| found.version.known.unwrap_or_default();
    match range.sort_target {
        SortTarget::Key if is_by_falling_key(range) => found.reverse(),
        SortTarget::Version => {
            sort(found, range.sort_order, |a, b| generation(a).1.cmp(&generation(b).1));
        }
        SortTarget::Create => {
            sort(found, range.sort_order, |a, b| generation(a).0.cmp(&generation(b).0));
        }
        SortTarget::Mod => {
            let main = |found: &Found<'_>| found.version.place.main;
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
