//! The history as a list of *spans*: consecutive records, with their part of `HashKV`.
//!
//! Every record in the index is in one span. Spans are independent of the B+tree's leaves. A pass
//! shrinks and joins them, but never splits them, so it updates the list in place.

use std::ops::Range;

use super::checksum::Checksum;
use crate::index::RecordPos;
use crate::key_value::KeyValueRef;
use crate::view::{hash_record, hashed_len};

/// The size limit of a span with several records. Removing one record reads its whole span, and
/// each span takes 56 bytes of memory.
const SPAN_BYTES: u32 = 32 << 10;

/// The maximum number of spans in one step of a scan. The writer copies them twice.
const STEP_SPANS_MAX: usize = 1024;

/// Searches of the spans are faster in a row, because the spans then stay in the CPU cache.
const UNCOUNTED_MAX: usize = 2048;

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: RecordPos,
    pub(super) last: RecordPos,
    pub(super) checksum: Checksum,
    /// The length of the longest record.
    pub(super) longest: u32,
    /// At least the bytes that become garbage when compaction passes these records.
    pub(super) replaced_bytes: u32,
    /// The bytes of compacted records that a scan has left. The checksum excludes them.
    pub(super) postponed_bytes: u32,
    /// The checksum includes a compacted record.
    pub(super) is_stale: bool,
    /// The checksum lacks a record whose value was not read.
    pub(super) is_unread: bool,
}

impl Span {
    pub(super) fn of(pos: RecordPos, checksum: Checksum) -> Self {
        Self {
            first: pos,
            last: pos,
            checksum,
            longest: checksum.len,
            replaced_bytes: 0,
            postponed_bytes: 0,
            is_stale: false,
            is_unread: false,
        }
    }

    /// A compacted record of `len` bytes.
    pub(super) fn compacted(pos: RecordPos, len: u32) -> Self {
        Self { postponed_bytes: len, ..Self::of(pos, Checksum { crc: 0, len: 0 }) }
    }

    pub(super) fn len(&self) -> u32 {
        self.checksum.len + self.postponed_bytes
    }

    pub(super) fn has_space(&self, len: u32) -> bool {
        self.len() + len <= SPAN_BYTES
    }

    pub(super) fn join(&mut self, next: Self) {
        self.checksum.crc = next.checksum.append_to(self.checksum.crc);
        self.longest = self.longest.max(next.longest);
        self.replaced_bytes = self.replaced_bytes.saturating_add(next.replaced_bytes);
        self.checksum.len += next.checksum.len;
        self.postponed_bytes += next.postponed_bytes;
        self.last = next.last;
        self.is_unread |= next.is_unread;
    }
}

/// What the tree needs for a record whose head and value have `len` bytes.
pub(super) fn unhashed_len(len: usize) -> u32 {
    len as u32 + 12
}

/// All spans, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Spans {
    list: Vec<Span>,
    /// During a scan, the unused part of `list` between the scanned spans and the others.
    gap: Range<usize>,
    /// Whether the last span takes further records.
    is_open: bool,
    /// The bytes that the running scan has read only to complete checksums.
    pub(super) backfilled_bytes: u64,
    /// The sum over all spans.
    pub(crate) postponed_bytes: u64,
    /// Whether the running scan has passed postponed records.
    pub(super) has_passed_postponed: bool,
    /// The arguments of [`Spans::count_replaced`], until there are enough or the span is closed.
    uncounted: Vec<(RecordPos, RecordPos)>,
    scratch: Vec<u8>,
}

impl Spans {
    /// Adds the newest record.
    pub(crate) fn push(&mut self, pos: RecordPos, kv: KeyValueRef<'_>) {
        let at = self.extend(pos, hashed_len(pos, kv));
        let crc = &mut self.list[at].checksum.crc;
        *crc = hash_record(*crc, pos, kv, &mut self.scratch);
    }

    /// Adds the newest record, of about `len` bytes, which a later scan has to read.
    pub(crate) fn push_unread(&mut self, pos: RecordPos, len: usize) {
        let at = self.extend(pos, len as u32);
        self.list[at].is_unread = true;
    }

    /// Adds the newest record, of about `len` bytes, in a store that keeps no checksums.
    pub(crate) fn push_unhashed(&mut self, pos: RecordPos, len: usize) {
        self.extend(pos, unhashed_len(len));
    }

    /// Records that `new` follows `old` in the history of a key.
    pub(crate) fn count_replaced(&mut self, old: RecordPos, new: RecordPos) {
        if !old.is_tombstone() {
            self.uncounted.push((old, new));
        }
        if self.uncounted.len() == UNCOUNTED_MAX {
            self.count_now();
        }
    }

    fn count_now(&mut self) {
        while let Some((old, new)) = self.uncounted.pop() {
            let bytes = self.of_record(old).map_or(0, |span| span.longest);
            if let Some(span) = self.of_record(new) {
                let own = if new.is_tombstone() { span.longest.min(bytes) } else { 0 };
                span.replaced_bytes = span.replaced_bytes.saturating_add(bytes + own);
            }
        }
    }

    /// At least the bytes that a pass to `floor` would remove, by [`Spans::count_replaced`].
    #[cfg(feature = "db")]
    pub(crate) fn garbage_bytes(&self, floor: i64) -> u64 {
        let passed = self.list.iter().take_while(|span| span.first.main as i64 <= floor);
        passed.map(|span| u64::from(span.replaced_bytes)).sum()
    }

    fn of_record(&mut self, pos: RecordPos) -> Option<&mut Span> {
        let is_scanned = self.list[..self.gap.start].last().is_some_and(|span| pos <= span.last);
        let part = if is_scanned { 0..self.gap.start } else { self.gap.end..self.list.len() };
        let at = part.start + self.list[part].partition_point(|span| span.last < pos);
        self.list.get_mut(at)
    }

    fn extend(&mut self, pos: RecordPos, len: u32) -> usize {
        match self.list.last_mut().filter(|span| self.is_open && span.has_space(len)) {
            Some(span) => {
                (span.last, span.longest) = (pos, span.longest.max(len));
                span.checksum.len += len;
            }
            None => self.list.push(Span::of(pos, Checksum { crc: 0, len })),
        }
        self.is_open = true;
        self.list.len() - 1
    }

    /// Makes the next record start a new span, so that a scan can replace all earlier ones.
    pub(crate) fn close(&mut self) {
        self.count_now();
        self.is_open = false;
    }

    /// Marks the spans of these records, which are in ascending order.
    pub(crate) fn mark_stale(&mut self, mut compacted: &[RecordPos]) {
        assert!(self.gap.is_empty(), "spans cannot be searched during a scan");
        while let Some(pos) = compacted.first() {
            let at = self.list.partition_point(|span| span.last < *pos);
            let Some(span) = self.list.get_mut(at) else { return };
            span.is_stale = true;
            compacted = &compacted[compacted.partition_point(|pos| *pos <= span.last)..];
        }
    }

    /// The next spans to scan: those that start at or below `floor`.
    pub(super) fn unscanned(&self, floor: i64) -> &[Span] {
        let rest = &self.list[self.gap.end..];
        let rest = &rest[..rest.len().min(STEP_SPANS_MAX)];
        &rest[..rest.partition_point(|span| span.first.main as i64 <= floor)]
    }

    /// Replaces the first `count` unscanned spans. Returns true if that ends the scan.
    pub(super) fn replace(&mut self, count: usize, new: &[Span], floor: i64) -> bool {
        assert!(new.len() <= count, "a scan has split a span");
        let sum =
            |spans: &[Span]| spans.iter().map(|it| u64::from(it.postponed_bytes)).sum::<u64>();
        let postponed = sum(new);
        self.postponed_bytes += postponed;
        self.postponed_bytes -= sum(&self.list[self.gap.end..][..count]);
        self.has_passed_postponed |= postponed > 0;
        self.list[self.gap.start..][..new.len()].copy_from_slice(new);
        self.gap = self.gap.start + new.len()..self.gap.end + count;
        let is_done = self.unscanned(floor).is_empty();
        if is_done {
            (self.backfilled_bytes, self.has_passed_postponed) = (0, false);
            self.list.drain(std::mem::take(&mut self.gap));
            self.list.shrink_to(2 * self.list.len());
        }
        is_done
    }
}
