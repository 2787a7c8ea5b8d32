//! The sparse in-memory index that maps entry indexes to segments and file offsets.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::format::{BatchHeader, BatchKind};
use crate::scanner::BatchBoundary;
use crate::segment::Segment;

/// A position where a reader can start. From here entries follow in order, up to the index of the
/// next point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeekPoint {
    pub(crate) index: u64,
    pub(crate) sequence: u64,
    /// The offset of the batch that begins with entry `index`.
    pub(crate) offset: u64,
}

/// The distance between points. A reader skips at most this many bytes, and one batch, before it
/// finds an entry. The index takes 24 bytes of memory for each 16 KiB of log. A segment that was
/// not read since the log was opened has a point only at its start.
const POINT_SPACING_BYTES: u64 = 16 << 10;

/// A sparse index of the log.
///
/// # Invariants
///
/// - Points ascend in index, and in position (sequence, offset).
/// - If the log has entries, the first point is at the first entry, or at a removed one before it.
/// - Each segment with entries has a point at its first entry. The first entry after a truncation
///   has a point too, so that a reader skips the truncation and the entries that it removed.
#[derive(Debug)]
pub(crate) struct Index {
    /// The log appends to the last segment.
    pub(crate) segments: VecDeque<Arc<Segment>>,
    points: SeekPoints,
    /// The index of the next entry.
    pub(crate) next: u64,
    /// The entries below this index were removed, even if a segment still has them.
    floor: u64,
    /// What was appended since the log was opened.
    pub(crate) appended: WriteCounters,
}

/// Points in ascending order.
#[derive(Debug, Default)]
pub(crate) struct SeekPoints {
    sorted: VecDeque<SeekPoint>,
    /// True if the last batch was a truncation.
    after_truncation: bool,
}

impl SeekPoints {
    /// Records a batch at `offset` in the segment `sequence`.
    pub(crate) fn record(&mut self, header: &BatchHeader, sequence: u64, offset: u64) {
        match header.kind {
            BatchKind::Entries => {
                let near = |last: &SeekPoint| {
                    last.sequence == sequence && offset - last.offset < POINT_SPACING_BYTES
                };
                if self.after_truncation || !self.sorted.back().is_some_and(near) {
                    self.sorted.push_back(SeekPoint { index: header.first, sequence, offset });
                }
                self.after_truncation = false;
            }
            BatchKind::Truncation => {
                let kept = self.sorted.partition_point(|point| point.index < header.first);
                self.sorted.truncate(kept);
                self.after_truncation = true;
            }
        }
    }
}

/// Counters of what was appended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteCounters {
    pub(crate) zeroed_bytes: u64,
    pub(crate) batches: u64,
    pub(crate) entries: u64,
    pub(crate) writes: u64,
    pub(crate) bytes: u64,
    /// A moving average, in which the newest batch has a weight of 1/16.
    pub(crate) mean_batch_bytes: u64,
}

impl WriteCounters {
    /// Counts a batch that took `writes` writes.
    pub(crate) fn record(&mut self, header: &BatchHeader, writes: u64) {
        self.batches += 1;
        self.entries += u64::from(header.count);
        self.bytes += header.padded();
        self.writes += writes;
        self.mean_batch_bytes = (15 * self.mean_batch_bytes + header.padded()) / 16;
    }
}

impl Index {
    /// An index of these segments. It has no points until their batches are recorded.
    pub(crate) fn new(segments: VecDeque<Arc<Segment>>) -> Index {
        let next = segments.front().expect("a WAL has at least one segment").start().next;
        let (points, appended) = (SeekPoints::default(), WriteCounters::default());
        Index { segments, points, next, floor: 0, appended }
    }

    /// The index of the first entry, or of the next one if there is none.
    pub(crate) fn first(&self) -> u64 {
        self.points.sorted.front().map_or(self.next, |point| point.index).max(self.floor)
    }

    /// Hides the entries below `before`.
    pub(crate) fn remove_prefix(&mut self, before: u64) {
        self.floor = before.min(self.next);
    }

    pub(crate) fn active(&self) -> &Arc<Segment> {
        self.segments.back().expect("a WAL has at least one segment")
    }

    /// The disk space of the segments, in bytes.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.capacity()).sum()
    }

    /// The first entry of the oldest segment that fits into `bytes` together with all newer ones.
    pub(crate) fn first_within(&self, bytes: u64) -> u64 {
        let mut left = bytes;
        let newest_first = self.segments.iter().rev().enumerate();
        let kept = newest_first.take_while(|(age, segment)| {
            let fits = segment.capacity() <= left;
            left = left.saturating_sub(segment.capacity());
            fits || *age == 0
        });
        let oldest = kept.last().map_or(0, |(_, segment)| segment.sequence());
        let at = self.points.sorted.partition_point(|point| point.sequence < oldest);
        self.points.sorted.get(at).map_or(self.next, |point| point.index).max(self.floor)
    }

    /// Records a durable batch at `offset` in the segment `sequence`.
    pub(crate) fn record(&mut self, header: &BatchHeader, sequence: u64, offset: u64) {
        self.points.record(header, sequence, offset);
        self.next = match header.kind {
            BatchKind::Entries => header.next_index(),
            BatchKind::Truncation => header.first,
        };
    }

    /// Records a sealed segment that was not read: it holds the entries up to `next`, and no
    /// truncation.
    pub(crate) fn record_unread(&mut self, segment: &Segment, next: u64) {
        let BatchBoundary { offset, next: index, .. } = segment.start();
        if index < next {
            let point = SeekPoint { index, sequence: segment.sequence(), offset };
            self.points.sorted.push_back(point);
            self.points.after_truncation = false;
        }
        self.next = next;
    }

    /// The segment with entry `index`, and its successor, if the segment was not read yet and the
    /// entry is not its first one.
    pub(crate) fn unread(&self, index: u64) -> Option<(Arc<Segment>, Arc<Segment>)> {
        let points = &self.points.sorted;
        let after = points.partition_point(|point| point.index <= index);
        let point = points.get(after.checked_sub(1)?)?;
        let oldest = self.segments.front()?.sequence();
        let position = usize::try_from(point.sequence - oldest).ok()?;
        let (segment, successor) = (self.segments.get(position)?, self.segments.get(position + 1)?);
        let wanted = !segment.is_verified() && point.index < index;
        wanted.then(|| (Arc::clone(segment), Arc::clone(successor)))
    }

    /// Replaces the points of a segment by `points`, except those of entries that the log no longer
    /// has.
    pub(crate) fn replace_points(&mut self, sequence: u64, points: SeekPoints) {
        let all = &mut self.points.sorted;
        let from = all.partition_point(|point| point.sequence < sequence);
        let to = all.partition_point(|point| point.sequence <= sequence);
        if from == to {
            return;
        }
        let later = all.split_off(to);
        all.truncate(from);
        let end = later.front().map_or(self.next, |point| point.index);
        all.extend(points.sorted.into_iter().filter(|point| point.index < end));
        all.extend(later);
    }

    /// Removes the oldest segment from the index, unless it has an entry from `before` on.
    pub(crate) fn release_oldest(&mut self, before: u64) -> Option<Arc<Segment>> {
        if self.segments.len() < 2 {
            return None;
        }
        let oldest = self.segments.front()?.sequence();
        let points = &mut self.points.sorted;
        let kept = points.partition_point(|point| point.sequence <= oldest);
        let first_after = points.get(kept).map_or(self.next, |point| point.index);
        if first_after > before {
            return None;
        }
        points.drain(..kept);
        self.segments.pop_front()
    }

    /// Adds a new, empty segment, in which the log continues.
    pub(crate) fn push(&mut self, segment: Arc<Segment>) {
        self.segments.push_back(segment);
    }

    /// Replaces all segments by the first one of a reset log, and returns the old ones.
    pub(crate) fn restart(&mut self, origin: Arc<Segment>) -> VecDeque<Arc<Segment>> {
        self.points = SeekPoints::default();
        (self.next, self.floor) = (origin.start().next, 0);
        std::mem::replace(&mut self.segments, VecDeque::from([origin]))
    }

    /// The segments and points that a reader of the entries from `first` on needs.
    pub(crate) fn read_plan(&self, first: u64) -> (VecDeque<Arc<Segment>>, VecDeque<SeekPoint>) {
        let points = &self.points.sorted;
        let after = points.partition_point(|point| point.index <= first);
        let points: VecDeque<SeekPoint> =
            points.range(after.saturating_sub(1)..).copied().collect();
        let active = self.active().sequence();
        let oldest = points.front().map_or(active, |point| point.sequence);
        let segments = self.segments.iter().filter(|segment| segment.sequence() >= oldest);
        (segments.cloned().collect(), points)
    }
}
