//! Selects the leaves of a sweep: all from some key on, or only those with given keys.

use std::ops::Range;

use super::{SMALL_LEAF_BYTES, Sweep};
use crate::history::HistoryEdit;
use crate::inner::{Child, Replacement};
use crate::link::Link;
use crate::view::{Seek, descend};
use crate::{Error, Key, Tree};

impl Tree {
    /// Plans the sweep of some closed leaves, from the one that holds `from` on. Takes leaves of
    /// `max_bytes` in total, but at least two if there are two. The open leaf is never swept.
    /// `None` if there is no closed leaf from `from` on.
    ///
    /// Several sweeps may be planned and run at once if their ranges do not overlap.
    ///
    /// Reads only the inner nodes above the leaves. These are usually in memory: each checkpoint
    /// leaves the inner nodes that it wrote in the page cache, and [`Sweep::run`] reads those for
    /// the next sweep. Only the first plan after open, or after the system has dropped these pages,
    /// waits for the disk, once for each level.
    pub fn plan_sweep(&mut self, from: Key, max_bytes: usize) -> Option<Sweep> {
        let mut planned = self.leaves_from(from, max_bytes);
        // A sweep replaces only leaves that the inner nodes list, so add the recent leaves once it
        // reaches them.
        if self.recent.len() > 0 && matches!(planned, Ok((_, None))) {
            planned = self.index_recent_leaves().and_then(|()| self.leaves_from(from, max_bytes));
        }
        let open = self.open.as_ref().map(|open| open.leaf.first);
        let ((leaves, next), planning_error) = match planned {
            Ok(planned) => (planned, None),
            Err(error) => ((vec![(from, Link::Empty)], None), Some(error)),
        };
        if leaves.is_empty() || open.is_some_and(|open| open <= from) {
            return None;
        }
        Some(Sweep { planning_error, ..self.sweep_of(leaves, next) })
    }

    /// Plans sweeps of only those leaves that overlap `ranges`, and of their small neighbours. So
    /// the cost follows what is removed, not the length of the history. Closes the open leaf if a
    /// range reaches it.
    ///
    /// The sweeps are in ascending order, and do not overlap. They take leaves of about `max_bytes`
    /// in total, so ranges may remain after the [`Sweep::range`] of the last one. There is at least
    /// one sweep if the ranges hold any record. After they are applied, each new leaf and its
    /// neighbour together hold more than 12 KiB.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if an inner node cannot be read.
    ///
    /// # Panics
    ///
    /// If `ranges` are not sorted by their start.
    pub fn plan_sweeps(
        &mut self,
        mut ranges: &[Range<Key>],
        max_bytes: usize,
    ) -> Result<Vec<Sweep>, Error> {
        assert!(ranges.is_sorted_by_key(|range| range.start), "the ranges to sweep are not sorted");
        if let Some(open) = &self.open
            && ranges.iter().any(|range| range.end > open.leaf.first)
        {
            self.close_leaf();
        }
        self.index_recent_leaves()?;
        let (mut sweeps, mut budget) = (Vec::new(), max_bytes.max(1));
        while budget > 0
            && let Some(sweep) = self.plan_adjacent(&mut ranges, &mut budget)?
        {
            sweeps.push(sweep);
        }
        Ok(sweeps)
    }

    /// Plans the sweep of adjacent leaves from the first range on, and consumes what it covers.
    fn plan_adjacent(
        &self,
        ranges: &mut &[Range<Key>],
        budget: &mut usize,
    ) -> Result<Option<Sweep>, Error> {
        let find = |seek| descend(Child::Link(&self.base), seek, &self.pages, self.epoch.scope());
        let is_small = |link: &Link| leaf_bytes(link) <= SMALL_LEAF_BYTES;
        let Some(range) = ranges.first() else { return Ok(None) };
        let Some(mut leaf) = find(Seek::At(range.start))? else { return Ok(None) };
        let before = find(Seek::Before(leaf.low))?.map(|leaf| (leaf.low, leaf.child.to_link()));
        let mut leaves = Vec::from_iter(before.filter(|(_, link)| is_small(link)));
        let (first, mut previous_overlaps) = (leaf.low, false);
        loop {
            let link = leaf.child.to_link();
            let overlaps = leaf.low == first
                || ranges
                    .first()
                    .is_some_and(|range| leaf.high.is_none_or(|high| range.start < high));
            let is_taken =
                if overlaps { *budget > 0 } else { previous_overlaps && is_small(&link) };
            if !is_taken {
                return Ok(Some(self.sweep_of(leaves, Some(leaf.low))));
            }
            *budget = budget.saturating_sub(leaf_bytes(&link));
            leaves.push((leaf.low, link));
            previous_overlaps = overlaps;

            let is_covered = |range: &&Range<Key>| leaf.high.is_none_or(|high| range.end <= high);
            *ranges = &ranges[ranges.iter().take_while(is_covered).count()..];
            let Some(high) = leaf.high else { return Ok(Some(self.sweep_of(leaves, None))) };
            leaf = find(Seek::At(high))?.filter(|next| next.low > leaf.low).ok_or_else(|| {
                self.pages.corrupt(0, "leaves are not in key order", high.main, leaf.low.main)
            })?;
        }
    }

    fn sweep_of(&self, leaves: Replacement, next: Option<Key>) -> Sweep {
        let open = self.open.as_ref().map(|open| open.leaf.first);
        let end = next.or(open).or(self.last_key.and_then(Key::next)).unwrap_or(Key::MAX);
        let (pages, base, epoch) = (self.pages.clone(), self.base.clone(), self.epoch.clone());
        Sweep {
            pages,
            leaves,
            next,
            end,
            planning_error: None,
            base,
            epoch,
            sequence: self.sequence,
        }
    }

    /// The leaves below the inner nodes, from the one that holds `from` on.
    fn leaves_from(
        &mut self,
        from: Key,
        max_bytes: usize,
    ) -> Result<(Replacement, Option<Key>), Error> {
        let edit = HistoryEdit {
            pages: &self.pages,
            scope: self.epoch.scope(),
            changes: &mut self.changes,
        };
        let (mut leaves, mut bytes) = (0, 0);
        edit.leaves(&self.base, from, |link| {
            bytes += leaf_bytes(link);
            leaves += 1;
            leaves <= 2 || bytes <= max_bytes
        })
    }
}

fn leaf_bytes(link: &Link) -> usize {
    match link {
        Link::Leaf(leaf) => leaf.encoded_len(leaf.parts.len()),
        link => link.run().map_or(0, |run| run.bytes() as usize),
    }
}
