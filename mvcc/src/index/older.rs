//! The positions (revision and sub-revision) of all versions of a key except the newest, in
//! ascending order.
//!
//! A short history is stored inline in the leaf; see [`entry`](super::entry). A long history is a
//! list of arrays (*runs*) that copies of the index share, plus a short tail of the latest
//! positions. Each run is at most half as long as the previous one. Adding a record copies at most
//! the tail and a few pointers, however long the history is. Lookups take logarithmic time.

use std::sync::Arc;

use super::position::{PackedPositions, RecordPos, WORDS};

/// The maximum number of positions in the tail.
const TAIL_LEN_MAX: usize = 16;
/// Runs of this length are no longer merged, which bounds the cost of adding one record.
const RUN_LEN_MAX: usize = 64 * 1024;

/// The create revision and the version of a key's newest record.
pub(super) type Generation = (u64, u64);

/// The out-of-line history of a key with many records, and its current generation.
#[derive(Clone, Debug)]
pub(super) struct LongHistory {
    pub(super) generation: Generation,
    /// Each run is at least twice as long as the next, unless both have reached [`RUN_LEN_MAX`].
    runs: Vec<Arc<[u32]>>,
    tail: Vec<u32>,
    len: usize,
}

impl LongHistory {
    pub(super) fn new(generation: Generation, positions: impl Iterator<Item = RecordPos>) -> Self {
        let tail: Vec<u32> = positions.flat_map(RecordPos::pack).collect();
        let len = tail.len() / WORDS;
        let mut many = Self { generation, runs: Vec::new(), tail, len };
        many.seal_tail();
        many
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[cfg(test)]
    pub(super) fn runs(&self) -> usize {
        self.runs.len()
    }

    pub(super) fn push(&mut self, pos: RecordPos) {
        if self.tail.capacity() - self.tail.len() < WORDS {
            self.tail.reserve_exact(4 * WORDS);
        }
        self.tail.extend_from_slice(&pos.pack());
        self.len += 1;
        if self.tail.len() >= WORDS * TAIL_LEN_MAX {
            self.seal_tail();
        }
    }

    fn seal_tail(&mut self) {
        let mut run = std::mem::take(&mut self.tail);
        while let Some(last) = self.runs.last()
            && last.len() < 2 * run.len()
            && last.len() < WORDS * RUN_LEN_MAX
        {
            run.splice(0..0, last.iter().copied());
            self.runs.pop();
        }
        if self.runs.len() == self.runs.capacity() {
            self.runs.reserve_exact(1);
        }
        self.runs.push(run.into());
    }

    pub(super) fn older(&self) -> OlderRecords<'_> {
        OlderRecords { runs: &self.runs, tail: PackedPositions(&self.tail) }
    }

    /// The positions after `base`, and `base` itself if `keep_base` is true.
    pub(super) fn after(&self, base: RecordPos, keep_base: bool) -> Self {
        let is_dropped = |pos: RecordPos| pos < base || (pos == base && !keep_base);
        let mut kept =
            Self { generation: self.generation, runs: Vec::new(), tail: Vec::new(), len: 0 };
        for run in &self.runs {
            let positions = PackedPositions(run);
            match positions.partition_point(is_dropped) {
                0 => kept.runs.push(Arc::clone(run)),
                from if from < positions.len() => kept.runs.push(positions.from(from).0.into()),
                _ => {}
            }
        }
        let tail = PackedPositions(&self.tail);
        kept.tail = tail.from(tail.partition_point(is_dropped)).0.to_vec();
        kept.len = kept.older().len();
        kept
    }
}

/// The older records of a key, wherever they are stored.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OlderRecords<'a> {
    runs: &'a [Arc<[u32]>],
    tail: PackedPositions<'a>,
}

impl<'a> OlderRecords<'a> {
    pub(super) fn inline(tail: PackedPositions<'a>) -> Self {
        Self { runs: &[], tail }
    }

    pub(super) fn slices(self) -> impl DoubleEndedIterator<Item = PackedPositions<'a>> {
        self.runs.iter().map(|run| PackedPositions(run)).chain([self.tail])
    }

    pub(super) fn len(self) -> usize {
        self.slices().map(PackedPositions::len).sum()
    }

    pub(super) fn get(self, mut at: usize) -> Option<RecordPos> {
        for run in self.runs.iter().map(|run| PackedPositions(run)) {
            match at.checked_sub(run.len()) {
                Some(later) => at = later,
                None => return run.get(at),
            }
        }
        self.tail.get(at)
    }

    /// The newest record at or below `revision`.
    pub(super) fn at(self, revision: u64) -> Option<RecordPos> {
        let is_reached =
            |slice: &PackedPositions<'_>| slice.first().is_some_and(|p| p.main <= revision);
        let slice = self.slices().rev().find(is_reached)?;
        slice.get(slice.partition_point(|pos| pos.main <= revision) - 1)
    }

    /// All records from `revision` on.
    pub(super) fn since(self, revision: u64) -> impl Iterator<Item = RecordPos> + use<'a> {
        self.slices()
            .filter(move |slice| slice.last().is_some_and(|last| last.main >= revision))
            .flat_map(move |slice| {
                slice.from(slice.partition_point(|pos| pos.main < revision)).iter()
            })
    }

    pub(super) fn iter(self) -> impl Iterator<Item = RecordPos> + use<'a> {
        self.slices().flat_map(PackedPositions::iter)
    }
}
