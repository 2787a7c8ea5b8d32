//! The tree as a list of *spans*: consecutive records, with the dead ones among them, and with the
//! others' part of `HashKV`.
//!
//! Every record in the index is in one span. Spans are independent of the B+tree's leaves. A pass
//! shrinks and joins them, but never splits them, so it updates the list in place.

use std::ops::Range;

use super::checksum::Checksum;
use super::pace::SHARES;
use super::sizes::Amount;
use crate::encode::{put_varint, take_varint};
use crate::index::{PackedPos, RecordPos};
use crate::key_value::KeyValueRef;
use crate::options::StoreOptions;
use crate::view::{hash_record, hashed_len};

/// Neighbouring spans of about this size are a *region*, which is swept as a whole. Smaller ones
/// would free scattered blocks, and each jump in the file costs as much as writing 30 KB.
const REGION_BYTES: u32 = 512 << 10;

/// The size limit of a span with a checksum and several records. Removing one record reads its
/// whole span, and each span takes 80 bytes of memory. Other spans are as large as a region.
const HASHED_SPAN_BYTES: u32 = 32 << 10;

/// The maximum number of spans in one step of a scan. The writer copies them twice.
const STEP_SPANS_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) first: RecordPos,
    pub(super) last: RecordPos,
    /// Of the records that were not dead at the last scan.
    pub(super) checksum: Checksum,
    /// The space of all records, of the dead ones, and of the dead tombstones.
    pub(super) bytes: u32,
    pub(super) dead_bytes: u32,
    tombstone_bytes: u32,
    /// The dead records, in any order. If there are too many, a scan asks the index instead.
    pub(super) dead: Option<Vec<PackedPos>>,
    /// The checksum includes a dead record.
    pub(super) is_stale: bool,
    /// The checksum lacks a record whose value was not read.
    pub(super) is_unread: bool,
    /// The running pass is to sweep it.
    pub(super) is_selected: bool,
}

impl Span {
    /// A span without records yet.
    pub(super) fn at(pos: RecordPos) -> Self {
        Self {
            first: pos,
            last: pos,
            checksum: Checksum { crc: 0, len: 0 },
            bytes: 0,
            dead_bytes: 0,
            tombstone_bytes: 0,
            dead: Some(Vec::new()),
            is_stale: false,
            is_unread: false,
            is_selected: false,
        }
    }

    pub(super) fn push(&mut self, pos: RecordPos) {
        (self.last, self.bytes) = (pos, self.bytes + space(pos));
    }

    pub(super) fn add_dead(&mut self, pos: RecordPos) {
        // The record may have been removed with an unreadable leaf, and so not be counted.
        self.dead_bytes += space(pos);
        self.bytes = self.bytes.max(self.dead_bytes);
        self.tombstone_bytes += if pos.is_tombstone() { space(pos) } else { 0 };
        self.dead.iter_mut().for_each(|dead| dead.push(pos.pack()));
    }

    /// The same bounds, with only the records that are not dead.
    pub(super) fn without_dead(&self) -> Self {
        Self { last: self.last, bytes: self.bytes - self.dead_bytes, ..Self::at(self.first) }
    }

    pub(super) fn without_list(&self) -> Self {
        Self { dead: None, ..*self }
    }

    fn listed(&self) -> u64 {
        self.dead.as_ref().map_or(0, |dead| dead.len() as u64)
    }

    fn join(&mut self, next: Self) {
        self.checksum.extend(next.checksum);
        self.last = next.last;
        self.bytes += next.bytes;
        self.dead_bytes += next.dead_bytes;
        self.tombstone_bytes += next.tombstone_bytes;
        self.dead = self.dead.take().zip(next.dead).map(|lists| <[_; 2]>::from(lists).concat());
        self.is_stale |= next.is_stale;
        self.is_unread |= next.is_unread;
    }
}

pub(super) fn space(pos: RecordPos) -> u32 {
    Amount::of(pos).space() as u32
}

/// The sums of the dead records in all spans.
#[derive(Debug, Default)]
struct Dead {
    bytes: u64,
    tombstone_bytes: u64,
    listed: u64,
}

impl Dead {
    /// `sign` is 1 to add a span, and -1 to subtract it.
    fn count(&mut self, span: &Span, sign: i64) {
        let add = |sum: &mut u64, term: u64| *sum = sum.wrapping_add_signed(sign * term as i64);
        add(&mut self.bytes, span.dead_bytes.into());
        add(&mut self.tombstone_bytes, span.tombstone_bytes.into());
        add(&mut self.listed, span.listed());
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
    pub(super) has_checksums: bool,
    dead: Dead,
    /// The span of the last dead record.
    last_found: usize,
    scratch: Vec<u8>,
}

impl Spans {
    pub(crate) fn new(options: &StoreOptions) -> Self {
        Self { has_checksums: options.records_hashes, ..Self::default() }
    }

    fn span_bytes(&self) -> u32 {
        if self.has_checksums { HASHED_SPAN_BYTES } else { REGION_BYTES }
    }

    /// Adds the newest record. Without `kv`, a later scan has to read it for its checksum.
    pub(crate) fn push(&mut self, pos: RecordPos, kv: Option<KeyValueRef<'_>>) {
        let bytes_max = self.span_bytes();
        let has_space = |span: &Span| span.bytes + space(pos) <= bytes_max;
        if !(std::mem::replace(&mut self.is_open, true) && self.list.last().is_some_and(has_space))
        {
            self.list.push(Span::at(pos));
        }
        let span = self.list.last_mut().expect("a span is open");
        span.push(pos);
        match kv {
            _ if !self.has_checksums => {}
            None => span.is_unread = true,
            Some(kv) => {
                span.checksum.crc = hash_record(span.checksum.crc, pos, kv, &mut self.scratch);
                span.checksum.len += hashed_len(pos, kv);
            }
        }
    }

    /// Makes the next record start a new span, so that a scan can replace all earlier ones.
    pub(super) fn close(&mut self) {
        self.is_open = false;
    }

    /// Records that a record has left the index. The spans list up to `listed_max` of them.
    pub(crate) fn add_dead(&mut self, pos: RecordPos, listed_max: u64) {
        assert!(self.gap.is_empty(), "spans cannot be searched during a scan");
        if !self.list.get(self.last_found).is_some_and(|it| (it.first..=it.last).contains(&pos)) {
            self.last_found = self.find(pos);
        }
        // An unreadable leaf may be removed before the index is trimmed.
        let Some(span) = self.list.get_mut(self.last_found).filter(|span| span.first <= pos) else {
            return;
        };
        let is_listed = self.dead.listed < listed_max;
        self.dead.count(span, -1);
        span.dead.take_if(|_| !is_listed);
        span.add_dead(pos);
        span.is_stale = self.has_checksums;
        self.dead.count(span, 1);
    }

    /// The first span that ends at or after `pos`. It is fast shortly after the last one found.
    fn find(&self, pos: RecordPos) -> usize {
        let is_before = |span: &Span| span.last < pos;
        let hint = self.last_found.saturating_sub(1);
        let (mut low, mut len) =
            (if self.list.get(hint).is_some_and(is_before) { hint } else { 0 }, 1);
        while self.list.get(low + len).is_some_and(is_before) {
            (low, len) = (low + len, 2 * len);
        }
        low + self.list[low..self.list.len().min(low + len)].partition_point(is_before)
    }

    pub(super) fn dead_bytes(&self) -> u64 {
        self.dead.bytes
    }

    /// Each region, with its dead bytes and their share of it, from 0 to [`SHARES`].
    fn regions(&mut self) -> impl Iterator<Item = (&mut [Span], u64, usize)> {
        let mut filled = 0;
        let regions = self.list.chunk_by_mut(move |last, next| {
            filled += last.bytes;
            filled *= u32::from(filled + next.bytes <= REGION_BYTES);
            filled > 0
        });
        regions.map(|spans| {
            let sum = |of: fn(&Span) -> u32| spans.iter().map(|it| u64::from(of(it))).sum::<u64>();
            let (dead, all) = (sum(|span| span.dead_bytes), sum(|span| span.bytes));
            (spans, dead, (dead * SHARES as u64 / all.max(1)) as usize)
        })
    }

    /// Selects the regions with the most dead bytes until at most `bytes` are left, and all that
    /// have `share_max`. A span with only dead records costs nothing, and is selected too.
    pub(super) fn select(&mut self, bytes: u64, share_max: usize) {
        let mut by_share = [0; SHARES + 1];
        self.regions().for_each(|(_, dead, share)| by_share[share] += dead);
        // Tombstones stay while an earlier record does. Once they matter, everything must go.
        let mut left = self.dead.tombstone_bytes;
        let share_max = if 3 * left >= bytes { 0 } else { share_max };
        let is_too_much = |more: &u64| {
            left += more;
            left > bytes
        };
        let wanted = by_share.iter().position(is_too_much).unwrap_or(SHARES).min(share_max);
        for (spans, _, share) in self.regions() {
            for span in spans {
                let is_worth_it = share >= wanted || span.dead_bytes == span.bytes;
                span.is_selected = span.dead_bytes > 0 && is_worth_it;
            }
        }
    }

    /// The last revision in the spans that start at or below `floor`, while no scan runs.
    pub(super) fn last_revision(&self, floor: i64) -> i64 {
        let count = self.list.partition_point(|span| span.first.main as i64 <= floor);
        self.list[..count].last().map_or(0, |span| span.last.main as i64)
    }

    /// The next spans to scan: those that start at or below `floor`.
    pub(super) fn unscanned(&self, floor: i64) -> &[Span] {
        let rest = &self.list[self.gap.end..];
        let rest = &rest[..rest.len().min(STEP_SPANS_MAX)];
        &rest[..rest.partition_point(|span| span.first.main as i64 <= floor)]
    }

    /// Passes the next unscanned span. If the scan has `read` it, that is what is left of it.
    pub(super) fn pass(&mut self, read: Option<Option<Span>>) {
        let next = &mut self.list[self.gap.end];
        let old = std::mem::replace(next, Span::at(next.last));
        self.gap.end += 1;
        self.dead.count(&old, -1);
        let Some(span) = read.unwrap_or(Some(old)) else { return };
        let bytes_max = self.span_bytes();
        match self.list[..self.gap.start].last_mut() {
            Some(last) if last.bytes + span.bytes <= bytes_max => {
                self.dead.count(last, -1);
                last.join(span);
                self.dead.count(last, 1);
            }
            _ => {
                self.dead.count(&span, 1);
                self.list[self.gap.start] = span;
                self.gap.start += 1;
            }
        }
    }

    pub(super) fn end_scan(&mut self) {
        self.list.drain(std::mem::take(&mut self.gap));
        self.list.shrink_to(2 * self.list.len());
    }
}

/// The form that an [image](crate::image) has. It lacks the lists of dead records.
impl Spans {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint((self.list.len() - self.gap.len()) as u64, out);
        let mut base = 0;
        for span in self.list[..self.gap.start].iter().chain(&self.list[self.gap.end..]) {
            span.first.encode(base, out);
            span.last.encode(span.first.main, out);
            base = span.last.main;
            let Span { checksum: Checksum { crc, len }, bytes, dead_bytes, .. } = *span;
            let flags = u32::from(span.is_stale) | u32::from(span.is_unread) << 1;
            for number in [crc, len, bytes.max(1), dead_bytes, span.tombstone_bytes, flags] {
                put_varint(number.into(), out);
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8], options: &StoreOptions) -> Option<Self> {
        let (mut spans, mut base) = (Self::new(options), 0);
        for _ in 0..take_varint(rest)? {
            let first = RecordPos::decode(base, rest)?;
            let last = RecordPos::decode(first.main, rest)?;
            base = last.main;
            let mut numbers = [0; 6];
            for number in &mut numbers {
                *number = take_varint(rest)?.try_into().ok()?;
            }
            let [crc, len, bytes, dead_bytes, tombstone_bytes, flags] = numbers;
            (bytes > 0 && bytes >= dead_bytes).then_some(())?;
            let span = Span {
                first,
                last,
                checksum: Checksum { crc, len },
                bytes,
                dead_bytes,
                tombstone_bytes,
                dead: (dead_bytes == 0).then(Vec::new),
                is_stale: flags & 1 > 0,
                is_unread: flags & 2 > 0,
                is_selected: false,
            };
            spans.dead.count(&span, 1);
            spans.list.push(span);
        }
        Some(spans)
    }
}
