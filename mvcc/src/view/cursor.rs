//! A cursor over the key-value pairs of a response. It computes their total encoded size first, and
//! then copies them into the response a chunk at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::Snapshot;
use super::range::{Candidate, PREFETCH_KEYS_MAX, ReadContext, is_in_order, limit};
use crate::encode::{encode_element, range_element_len};
use crate::error::Fatal;
use crate::index::{RecordPos, Version};
use crate::key_value::KeyValueRef;
use crate::record::{Records, tree_key};
use crate::request::Range;
use crate::response::RangeResponse;
use crate::work::WorkLimit;

/// Work that a read is about to do. See [`DeferredReads::measure`](crate::DeferredReads::measure).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadCost {
    /// It visits one more key of the index.
    Visit,
    /// It adds a record of this many bytes to the response.
    Record(usize),
    /// It needs this many bytes of memory in total for sorting, until measuring is complete.
    SortMemory(usize),
}

/// Decides whether a read may continue.
pub(crate) type Proceed<'a> = &'a dyn Fn(ReadCost) -> bool;

/// The part of the history that a read sees.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) at: u64,
    /// Inside a transaction: the number of changes of revision `at` that are visible.
    pub(crate) sub_end: Option<u64>,
}

impl Scope {
    fn read_context<'a>(&'a self, records: Records<'a>) -> ReadContext<'a> {
        ReadContext { sub_end: self.sub_end, ..self.snapshot.read_context(records) }
    }
}

/// The records of a response that were not copied yet.
#[derive(Debug)]
pub(super) struct Cursor {
    remaining: Remaining,
    /// The encoded size of these records.
    pub(super) bytes: usize,
    /// An upper bound on the encoded size of one record.
    pub(super) largest: usize,
    /// Their number.
    count: usize,
}

#[derive(Debug)]
enum Remaining {
    /// The records of this range, in the order of the index.
    InOrder(Scope, Box<Range>),
    Listed {
        positions: VecDeque<RecordPos>,
        keys_only: bool,
    },
}

/// Adds up the records of a response.
#[derive(Default)]
struct Totals {
    response: RangeResponse,
    bytes: usize,
    largest: usize,
}

impl Totals {
    fn add(&mut self, kv: KeyValueRef<'_>, proceed: Proceed<'_>) -> bool {
        let length = range_element_len(kv);
        self.response.returned += 1;
        self.bytes += length;
        self.largest = self.largest.max(length);
        proceed(ReadCost::Record(length))
    }

    fn finish(self, remaining: Remaining) -> (RangeResponse, Cursor) {
        let Self { response, bytes, largest } = self;
        let count = response.returned;
        (response, Cursor { remaining, bytes, largest, count })
    }
}

impl Cursor {
    /// A cursor over `count` records of a range in key order, which total `bytes` and are each at
    /// most `largest` bytes.
    pub(super) fn in_order(
        scope: Scope,
        range: Range,
        count: usize,
        (bytes, largest): (usize, usize),
    ) -> Self {
        Self { remaining: Remaining::InOrder(scope, Box::new(range)), bytes, largest, count }
    }

    /// The memory of the list that [`Cursor::release_index`] would make.
    pub(super) fn list_bytes(&self) -> usize {
        match self.remaining {
            Remaining::InOrder(..) => self.count * size_of::<RecordPos>(),
            Remaining::Listed { .. } => 0,
        }
    }

    /// Replaces the copy of the key index with a list of the records' positions.
    pub(super) fn release_index(&mut self, records: Records<'_>) -> Result<(), Fatal> {
        let Remaining::InOrder(scope, range) = &self.remaining else { return Ok(()) };
        let (context, mut positions) =
            (scope.read_context(records), VecDeque::with_capacity(self.count));
        if self.count > 0 {
            context.visit(range, scope.at, &mut |key, version| {
                let found = context.filter(range, Candidate { key, version, value: &[] })?;
                positions.extend(found.map(|found| found.version.pos));
                Ok(positions.len() < self.count)
            })?;
        }
        drop(context);
        assert_eq!(positions.len(), self.count, "a range ended before its precomputed size");
        self.remaining = Remaining::Listed { positions, keys_only: range.keys_only };
        Ok(())
    }

    /// Measures a range of one key, whose visible record is `version`.
    pub(super) fn of_key(
        context: &ReadContext<'_>,
        range: &Range,
        version: Option<Version>,
        proceed: Proceed<'_>,
    ) -> Result<(RangeResponse, Self), Fatal> {
        let (mut totals, mut positions) = (Totals::default(), VecDeque::new());
        totals.response.count = i64::from(version.is_some());
        if let Some(version) = version.filter(|_| !range.count_only)
            && let Some(found) =
                context.filter(range, Candidate { key: &range.key, version, value: &[] })?
        {
            totals.add(context.load_for_response(range, &found)?, proceed);
            positions.push_back(version.pos);
        }
        Ok(totals.finish(Remaining::Listed { positions, keys_only: range.keys_only }))
    }

    /// Measures a range. The result is incomplete if `proceed` has returned false.
    pub(super) fn of_range(
        scope: &Scope,
        records: Records<'_>,
        range: &Range,
        limit: WorkLimit,
        proceed: Proceed<'_>,
    ) -> Result<(RangeResponse, Self), Fatal> {
        let context = ReadContext { proceed: Some(proceed), limit, ..scope.read_context(records) };
        let (mut totals, mut positions) = (Totals::default(), VecDeque::new());
        if range.count_only {
            totals.response.count = context.count_keys(range, scope.at)?;
        } else if is_in_order(range) {
            measure_in_order(&context, range, scope.at, &mut totals, proceed)?;
            // The request's keys are slices of its whole message. Copy them, so that the message
            // can be freed.
            let range = Range {
                key: Bytes::copy_from_slice(&range.key),
                range_end: Bytes::copy_from_slice(&range.range_end),
                ..range.clone()
            };
            return Ok(totals.finish(Remaining::InOrder(scope.clone(), Box::new(range))));
        } else {
            let found;
            (found, totals.response.count, totals.response.more) =
                context.sorted(range, scope.at)?;
            positions.reserve_exact(found.len());
            for found in &found {
                positions.push_back(found.version.pos);
                if !totals.add(context.load_for_response(range, found)?, proceed) {
                    break;
                }
            }
        }
        Ok(totals.finish(Remaining::Listed { positions, keys_only: range.keys_only }))
    }

    /// The bytes that this cursor has allocated.
    pub(super) fn memory(&self) -> usize {
        match &self.remaining {
            Remaining::InOrder(_, range) => {
                size_of::<Range>() + range.key.len() + range.range_end.len()
            }
            Remaining::Listed { positions, .. } => positions.capacity() * size_of::<RecordPos>(),
        }
    }

    /// Appends records as elements of the protobuf field `field`, as long as `out` stays within
    /// `bytes_max`. If `out` is empty, it gets at least one.
    pub(super) fn append(
        &mut self,
        records: Records<'_>,
        field: u8,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Fatal> {
        let Self { remaining, bytes, count, .. } = self;
        if *bytes == 0 {
            return Ok(());
        }
        // `None` if the record does not fit; otherwise whether more records follow.
        let mut copy = |kv: KeyValueRef<'_>| {
            let length = range_element_len(kv);
            (out.is_empty() || out.len() + length <= bytes_max).then(|| {
                encode_element(field, kv, out);
                *count -= 1;
                *bytes =
                    bytes.checked_sub(length).expect("the records fit in their precomputed size");
                *bytes > 0
            })
        };
        match remaining {
            Remaining::Listed { positions, keys_only } => {
                let cached = records.cached_only();
                while let Some(&pos) = positions.front() {
                    let kv = cached.load_at(pos, *keys_only).or_else(|_| {
                        let next = positions.iter().take(PREFETCH_KEYS_MAX);
                        records.pin().prefetch(next.map(|pos| tree_key(*pos)));
                        records.load_at(pos, *keys_only)
                    })?;
                    if copy(kv).is_none() {
                        break;
                    }
                    positions.pop_front();
                }
            }
            Remaining::InOrder(scope, range) => {
                let (context, mut next) = (scope.read_context(records), None);
                context.visit_preloaded(range, scope.at, &mut |record| {
                    let Some(record) = context.filter_preloaded(range, record)? else {
                        return Ok(true);
                    };
                    let copied = copy(context.load_preloaded(range, record)?);
                    next = copied.is_none().then(|| Bytes::copy_from_slice(record.found.key));
                    Ok(copied == Some(true))
                })?;
                assert!(
                    next.is_some() || *bytes == 0,
                    "a range ended before its precomputed size was reached"
                );
                range.key = next.unwrap_or_default();
            }
        }
        Ok(())
    }
}

fn measure_in_order(
    context: &ReadContext<'_>,
    range: &Range,
    at: u64,
    totals: &mut Totals,
    proceed: Proceed<'_>,
) -> Result<(), Fatal> {
    let (count, mut visible) = (context.count(range, at)?, 0);
    context.visit_preloaded(range, at, &mut |record| {
        visible += 1;
        if totals.response.more {
            return Ok(true);
        }
        let Some(record) = context.filter_preloaded(range, record)? else {
            return Ok(true);
        };
        if totals.response.returned == limit(range) {
            totals.response.more = true;
            return Ok(count.is_none());
        }
        Ok(totals.add(context.load_preloaded(range, record)?, proceed))
    })?;
    totals.response.count = count.unwrap_or(visible);
    Ok(())
}
