//! Merges small segments of changes, so that the number of files hardly grows with the retention.
//!
//! A merged segment covers part of a *block*, a range of sequence numbers between two multiples of
//! the block's size. It never spans a base or an irregular time. So of any two merged segments, one
//! contains the other or they are disjoint, even if two members merge at once. Deleting those that
//! another one contains therefore never breaks the chain.

use std::ops::ControlFlow::Continue;

use super::Job;
use crate::format::{Kind, Segment, SegmentWriter, Stem};
use crate::{Error, Timeline};

/// A restore reads fewer than this many files of either size, because a base follows a large block.
pub(super) const SMALL_BLOCK: u64 = 32;
const LARGE_BLOCK: u64 = SMALL_BLOCK * SMALL_BLOCK;

/// Limits the duration of a job.
const SOURCES_MAX: usize = 10_000;

/// Splits the nodes after the first one where `is_end` is true for a node's number. Each piece
/// starts with the node before it. The nodes after the last such end are left out.
fn pieces(nodes: &[Segment], is_end: impl Fn(usize) -> bool) -> Vec<&[Segment]> {
    let mut start = 0;
    let ends = (1..nodes.len()).filter(|at| is_end(*at));
    ends.map(|end| &nodes[std::mem::replace(&mut start, end)..=end]).collect()
}

impl Job {
    /// Merges what is due, and adds corrupt files to `damage`. Returns whether more is due.
    pub(super) fn merge(
        &self,
        timeline: &Timeline,
        damage: &mut Vec<Error>,
    ) -> Result<bool, Error> {
        let mut sources = 0;
        for (number, chain) in timeline.chains.iter().enumerate() {
            let (nodes, has_ended) = (&chain.nodes, number + 1 < timeline.chains.len());
            let is_end = |at: usize| {
                let has_base = chain.bases.binary_search_by_key(&at, |(node, _)| *node).is_ok();
                has_base || self.ends_block(nodes, at, LARGE_BLOCK)
            };
            let last = nodes.len() - 1;
            for piece in pieces(nodes, |at| is_end(at) || at == last) {
                let is_open = piece.last() == nodes.last() && !has_ended && !is_end(last);
                sources += match !is_open && self.is_worth_merging(piece) {
                    true => self.write_merged(piece, damage)?,
                    false => self.merge_block(piece, damage)?,
                };
                if sources >= SOURCES_MAX {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Merges the complete small blocks after the first node. Returns the number of their segments.
    pub(super) fn merge_block(
        &self,
        nodes: &[Segment],
        damage: &mut Vec<Error>,
    ) -> Result<usize, Error> {
        let mut blocks = pieces(nodes, |at| self.ends_block(nodes, at, SMALL_BLOCK));
        blocks.retain(|block| self.is_worth_merging(block));
        blocks.into_iter().map(|block| self.write_merged(block, damage)).sum()
    }

    /// A segment with an irregular time stays alone, because readers need its period.
    fn ends_block(&self, nodes: &[Segment], at: usize, size: u64) -> bool {
        let is_irregular = |at: usize| {
            let Some([before, node]) = nodes.get(at - 1..=at) else { return false };
            let step = node.stem.time.checked_sub(before.stem.time);
            node.stem.kind == Kind::Changes && step.is_none_or(|it| it > self.options.step_ms_max())
        };
        nodes[at].stem.sequence.is_multiple_of(size) || is_irregular(at) || is_irregular(at + 1)
    }

    /// Larger files would become about as many parts.
    fn is_worth_merging(&self, piece: &[Segment]) -> bool {
        let (sources, bytes_max) = (&piece[1..], self.options.part_bytes as u64 / 16);
        let bytes: u64 = sources.iter().map(|it| it.bytes).sum();
        sources.len() > 1 && bytes <= sources.len() as u64 * bytes_max
    }

    /// Returns the number of segments that it has merged.
    fn write_merged(&self, piece: &[Segment], damage: &mut Vec<Error>) -> Result<usize, Error> {
        let (sources, last) = (&piece[1..], piece[piece.len() - 1]);
        let count = sources.iter().map(|it| it.stem.count()).sum();
        let (kind, parent) = (Kind::Merged { last: last.state(), count }, piece[0].state());
        let stem = Stem { kind, parent, ..last.stem };
        let mut writer =
            SegmentWriter::new(&self.archive, &self.timeline, stem, self.options.part_bytes);
        let mut push = |record, _: &str| writer.push(&record).map(Continue);
        match self.archive.read(&self.timeline, sources, &mut push) {
            Ok(()) => return writer.finish().map(|_| sources.len()),
            Err(error @ Error::Corrupt { .. }) => damage.push(error),
            // The operator has retired their key, and they will expire.
            Err(Error::Unreadable { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(0)
    }
}
