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
/// each span takes 48 bytes of memory.
const SPAN_BYTES: u32 = 32 << 10;

/// The maximum number of spans in one step of a scan. The writer copies them twice.
const STEP_SPANS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: RecordPos,
    pub(super) last: RecordPos,
    pub(super) checksum: Checksum,
    /// The checksum includes a compacted record.
    pub(super) is_stale: bool,
    /// The checksum lacks a record whose value was not read.
    pub(super) is_unread: bool,
}

impl Span {
    pub(super) fn of(pos: RecordPos, checksum: Checksum) -> Self {
        Self { first: pos, last: pos, checksum, is_stale: false, is_unread: false }
    }

    pub(super) fn has_space(&self, len: u32) -> bool {
        self.checksum.len + len <= SPAN_BYTES
    }

    pub(super) fn join(&mut self, next: Self) {
        self.checksum.crc = next.checksum.append_to(self.checksum.crc);
        self.checksum.len += next.checksum.len;
        self.last = next.last;
        self.is_unread |= next.is_unread;
    }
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

    fn extend(&mut self, pos: RecordPos, len: u32) -> usize {
        match self.list.last_mut().filter(|span| self.is_open && span.has_space(len)) {
            Some(span) => (span.last, span.checksum.len) = (pos, span.checksum.len + len),
            None => self.list.push(Span::of(pos, Checksum { crc: 0, len })),
        }
        self.is_open = true;
        self.list.len() - 1
    }

    /// Makes the next record start a new span, so that a scan can replace all earlier ones.
    pub(crate) fn close(&mut self) {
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
        self.list[self.gap.start..][..new.len()].copy_from_slice(new);
        self.gap = self.gap.start + new.len()..self.gap.end + count;
        let is_done = self.unscanned(floor).is_empty();
        if is_done {
            self.backfilled_bytes = 0;
            self.list.drain(std::mem::take(&mut self.gap));
            self.list.shrink_to(2 * self.list.len());
        }
        is_done
    }
}
