//! Removes records from the history, which is the append-only B+tree of records. One such operation
//! is a *sweep*: it reads a range of consecutive leaves, and copies the records to keep into new,
//! full leaves, which replace the leaves that it read.
//!
//! A sweep reads only *closed* leaves, which take no more appends and never change. So a [`Sweep`]
//! can do all the copying on any thread while the writer continues. The writer only selects the
//! leaves beforehand and installs the new leaves afterwards, which just updates pointers.
//!
//! A leaf that loses no record is rewritten only to merge all of it with a neighbour. Moving just a
//! part would leave it underfull in turn, and the rewriting would cascade through all later leaves.
//! So the last block of each rewritten series of leaves is partly empty. A *repack* removes that
//! padding: it is a sweep that keeps all records, and moves them regardless.

mod plan;
pub(crate) mod unreadable;

use std::ops::Range;
use std::sync::Arc;

use crate::format::{BLOCK_BYTES, LEAF_BYTES, LeafTotals, Pointer, Run, blocks_of, total_blocks};
use crate::history::{HistoryEdit, preload_inner_nodes};
use crate::inner::{Child, Replacement};
use crate::leaf::{Extent, LeafPart, LeafSize, LeafView, MemLeaf, RawRecord, Value};
use crate::link::Link;
use crate::pages::{Epoch, Pages};
use crate::{Error, Key, Tree};

/// A leaf of at most this many bytes is merged with its neighbour, if both fit into one leaf.
const SMALL_LEAF_BYTES: usize = LEAF_BYTES / 4 * 3;

/// A job that removes records from a bounded range of leaves; see [`Tree::plan_sweep`].
#[derive(Debug)]
#[must_use = "no records are removed until `Sweep::run` is called"]
pub struct Sweep {
    pages: Arc<Pages>,
    /// The leaves with their separators. There is at least one.
    leaves: Replacement,
    /// The separator of the leaf after the last one, if there is one.
    next: Option<Key>,
    /// The exclusive end of the key range. Equal to `next`, if that is set.
    end: Key,
    /// The error that prevented the leaves from being listed.
    planning_error: Option<Error>,
    /// The root of the history when the sweep was planned, for preloading inner nodes.
    base: Link,
    /// Keeps the blocks of the leaves and inner nodes from being reused: see the pin rule in
    /// [`pages`](crate::pages).
    epoch: Arc<Epoch>,
    /// The checkpoint with which that epoch began.
    sequence: u64,
}

/// The new leaves that a [`Sweep`] has built. Pass them to [`Tree::apply_sweep`].
#[derive(Debug)]
#[must_use = "no records are removed until this is passed to `Tree::apply_sweep`"]
pub struct SweepResult {
    /// The leaves that were read.
    old: Replacement,
    /// The leaves that replace them, including those of `old` that are unchanged.
    new: Replacement,
    dropped: Vec<RemovedExtent>,
    /// The sizes of `old` and of `new`.
    before: LeafTotals,
    after: LeafTotals,
    next: Option<Key>,
    kept: u64,
    removed: u64,
}

/// The extent of a removed record.
#[derive(Debug)]
enum RemovedExtent {
    Memory(Arc<Extent>),
    Disk(Run),
}

impl Tree {
    /// Replaces the swept leaves by the new ones. The next checkpoint makes the change durable, and
    /// a later one frees the old blocks. On a full disk it may use the reserved space (see
    /// [`Reserve`](crate::Reserve)). Changes only pointers, and copies each inner node above the
    /// leaves at most once per checkpoint. So the cost depends on the number of swept leaves.
    ///
    /// # Errors
    ///
    /// - [`Error::StaleSweep`]: the tree no longer has the leaves that were swept. Nothing was
    ///   changed.
    /// - [`Error::Poisoned`].
    /// - [`Error::Corrupt`] or [`Error::Disk`]: inner nodes cannot be read. The tree is then
    ///   poisoned.
    pub fn apply_sweep(&mut self, swept: SweepResult) -> Result<(), Error> {
        self.check_usable()?;
        let Some(&(low, _)) = swept.old.first() else { return Ok(()) };
        let mut edit = HistoryEdit {
            pages: &self.pages,
            scope: self.epoch.scope(),
            changes: &mut self.changes,
        };
        // Another sweep may have replaced these leaves since this one was planned.
        let mut wanted = swept.old.len();
        let (live, high) = edit.leaves(&self.base, low, |_| {
            let more = wanted > 0;
            wanted -= usize::from(more);
            more
        })?;
        let is_same =
            |((a, old), (b, live)): (&(Key, Link), &(Key, Link))| a == b && old.is_same(live);
        if live.len() != swept.old.len() || !swept.old.iter().zip(&live).all(is_same) {
            return Err(Error::StaleSweep { from: low });
        }
        // Unchanged leaves keep their blocks, so they count neither as dirty nor as freed.
        let is_kept = |link: &Link| swept.new.iter().any(|(_, new)| new.is_same(link));
        let (kept, replaced): (Vec<_>, Vec<_>) =
            live.into_iter().map(|(_, link)| link).partition(is_kept);
        if replaced.is_empty() {
            return Ok(());
        }
        let is_new = |link: &&(Key, Link)| !kept.iter().any(|kept| kept.is_same(&link.1));
        for (_, link) in swept.new.iter().filter(is_new) {
            if let Link::Leaf(leaf) = link {
                let blocks = blocks_of(leaf.encoded_len(leaf.parts.len()));
                self.allocator.claim(blocks);
                self.dirty.blocks += u64::from(blocks);
            }
        }
        // Readers and checkpoints may still use the old blocks, so they are only queued to be
        // freed.
        let retired = edit.changes.retired.len();
        replaced.iter().for_each(|link| edit.changes.retire(link));
        edit.changes.retired.extend(swept.dropped.iter().filter_map(|dropped| match dropped {
            RemovedExtent::Memory(extent) => extent.location.run(),
            RemovedExtent::Disk(run) => Some(*run),
        }));
        self.dirty.swept_blocks += total_blocks(&edit.changes.retired[retired..]);
        let done = edit.replace(&mut self.base, low, high, swept.new);
        if done.is_err() {
            // A part of the range may now be in the tree twice, or missing.
            self.pages.poison();
        }
        done?;
        // A corrupt file may hold a wrong record count, which only `verify` detects.
        self.records = self.records.saturating_sub(swept.removed);
        self.leaves.replace(swept.before, swept.after);
        self.mark_changed();
        Ok(())
    }
}

impl Sweep {
    /// The range of keys: the first key, and the key after the last one.
    #[must_use]
    pub fn range(&self) -> (Key, Key) {
        (self.leaves[0].0, self.end)
    }

    /// Excludes the leaves that begin at or after `end`, but keeps the first two, so that the sweep
    /// can still merge small leaves.
    pub fn before(mut self, end: Key) -> Self {
        let kept = self.leaves.partition_point(|(first, _)| *first < end).max(2);
        if let Some(&(next, _)) = self.leaves.get(kept) {
            self.leaves.truncate(kept);
            (self.next, self.end) = (Some(next), next);
        }
        self
    }

    /// Reads the leaves, and copies the records for which `keep` returns true into new leaves.
    /// `keep` gets each record's key and `head`, as passed to [`Tree::append`]. Extents are not
    /// read: they stay in place or are freed. Also reads the inner nodes that the
    /// writer will need next, so that the writer does not wait for the disk.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if a leaf cannot be read.
    pub fn run(self, keep: &mut dyn FnMut(Key, &[u8]) -> bool) -> Result<SweepResult, Error> {
        self.run_with(LeafPacker::default(), keep, &mut |_, _, error| Err(error))
    }

    /// Copies all records into leaves that are as full as appended ones. The result changes nothing
    /// unless that saves a block. Unreadable leaves stay as they are.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if the leaves cannot be listed or decoded.
    pub fn repack(self) -> Result<SweepResult, Error> {
        let (packer, next) = (LeafPacker { moves_all: true, ..LeafPacker::default() }, self.next);
        let packed = self.run_with(packer, &mut |_, _| true, &mut |_, _, _| Ok(true))?;
        if packed.after.blocks < packed.before.blocks {
            return Ok(packed);
        }
        Ok(SweepResult { new: packed.old.clone(), after: packed.before, next, ..packed })
    }

    /// `keep_unreadable` decides for a whole leaf, by the keys that it may have.
    fn run_with(
        mut self,
        mut leaves: LeafPacker,
        keep: &mut dyn FnMut(Key, &[u8]) -> bool,
        keep_unreadable: &mut dyn FnMut(Range<Key>, Pointer, Error) -> Result<bool, Error>,
    ) -> Result<SweepResult, Error> {
        if let Some(error) = self.planning_error.take() {
            return Err(error);
        }
        let on_disk = self.leaves.iter().filter_map(|(_, link)| Child::Link(link).on_disk());
        self.pages.prefetch(on_disk, self.epoch.scope());
        let highs = self.leaves.iter().skip(1).map(|(low, _)| *low).chain([self.end]);
        for ((low, link), high) in self.leaves.iter().zip(highs) {
            let bytes;
            let view = match link {
                Link::Leaf(leaf) => leaf.view(),
                link => {
                    let pointer =
                        link.pointer().expect("a leaf that is not in memory has a disk location");
                    let loaded = self.pages.load_unless_cached(pointer, self.epoch.scope());
                    bytes =
                        match loaded.or_else(|it| self.pages.repair(pointer, it).map(Into::into)) {
                            Err(error) if error.is_unreadable() => {
                                if keep_unreadable(*low..high, pointer, error)? {
                                    leaves.keep_unreadable(*low, link);
                                }
                                continue;
                            }
                            bytes => bytes?,
                        };
                    LeafView::parse(&bytes, pointer.block, &self.pages)?
                }
            };
            leaves.add(*low, link, view, &self.pages, keep)?;
        }
        if leaves.last.zip(self.next).is_some_and(|(last, next)| last >= next) {
            let next = self.next.map_or(0, |next| next.main);
            return Err(self.pages.corrupt(0, "leaves are not in key order", next, 0));
        }
        leaves.finish();
        preload_inner_nodes(
            &self.base,
            self.leaves[0].0,
            self.next,
            &self.pages,
            self.epoch.scope(),
        );
        let last = leaves.last_partial.filter(|_| self.next.is_some());
        Ok(SweepResult {
            old: self.leaves,
            new: leaves.done,
            dropped: leaves.dropped,
            before: leaves.before,
            after: leaves.after,
            next: last.or(self.next),
            kept: leaves.kept,
            removed: leaves.removed,
        })
    }
}

impl SweepResult {
    /// The key from which to plan the next sweep. `None` if there was no closed leaf after these.
    /// The key may be within this range, because the next sweep continues to fill a new leaf that
    /// is not full.
    #[must_use]
    pub fn next(&self) -> Option<Key> {
        self.next
    }

    /// The size of the leaves that were read.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.before.bytes
    }

    /// The unused bytes in the blocks of the resulting leaves. A [repack](Sweep::repack) of them
    /// saves no more than that.
    #[must_use]
    pub fn padding_bytes(&self) -> u64 {
        self.after.blocks * BLOCK_BYTES as u64 - self.after.bytes
    }

    /// The number of records that were kept.
    #[must_use]
    pub fn kept(&self) -> u64 {
        self.kept
    }

    /// The number of records that were removed.
    #[must_use]
    pub fn removed(&self) -> u64 {
        self.removed
    }
}

/// Packs the records that a sweep keeps into new leaves.
#[derive(Default)]
struct LeafPacker {
    /// Whether it also splits leaves that lose no record.
    moves_all: bool,
    done: Replacement,
    filling: Option<(LeafSize, LeafPart)>,
    /// The old leaf, while the leaf being filled has exactly its records. Reusing it saves a write.
    unchanged: Option<(Key, Link)>,
    /// The first key of the last leaf, if that leaf is small.
    last_partial: Option<Key>,
    /// The key of the last record read.
    last: Option<Key>,
    dropped: Vec<RemovedExtent>,
    before: LeafTotals,
    after: LeafTotals,
    kept: u64,
    removed: u64,
}

impl LeafPacker {
    /// Adds the records to keep from an old leaf.
    fn add(
        &mut self,
        low: Key,
        link: &Link,
        view: LeafView<'_>,
        pages: &Pages,
        keep: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Error> {
        let mut kept = Vec::with_capacity(view.count());
        let block = link.run().map_or(0, |run| run.block);
        if self.last.is_some_and(|last| last >= low) {
            return Err(pages.corrupt(block, "leaves are not in key order", 0, low.main));
        }
        for index in 0..view.count() {
            let record = view.record(index, pages)?;
            // The new leaves need ascending keys, which a corrupt file may not have.
            if record.key < low || self.last.is_some_and(|last| last >= record.key) {
                return Err(pages.corrupt(
                    block,
                    "keys are out of order",
                    low.main,
                    record.key.main,
                ));
            }
            self.last = Some(record.key);
            if keep(record.key, record.head) {
                kept.push(record);
                continue;
            }
            self.removed += 1;
            match record.value {
                Value::Inline(_) => {}
                Value::Memory(extent) => self.dropped.push(RemovedExtent::Memory(extent.clone())),
                Value::Disk { pointer, .. } => {
                    self.dropped.push(RemovedExtent::Disk(pointer.run()))
                }
            }
        }
        self.kept += kept.len() as u64;
        self.before.add(view.encoded_len());
        let may_stay = kept.len() == view.count() && !self.moves_all;
        if may_stay && view.encoded_len() > SMALL_LEAF_BYTES {
            self.finish();
            self.after.add(view.encoded_len());
            self.done.push((low, link.clone()));
            self.last_partial = None;
            return Ok(());
        }
        let Some(last) = kept.last() else { return Ok(()) };
        let bytes: usize = kept.iter().map(RawRecord::encoded_len).sum();
        let fits = self.filling.as_ref().is_some_and(|(size, _)| {
            size.bytes + bytes <= LEAF_BYTES && size.has_space(last.key, bytes)
        });
        // Start a new leaf, to avoid rewriting an unchanged leaf (this one or the previous one) for
        // only a partial merge.
        if !fits && (may_stay || self.unchanged.is_some()) {
            self.finish();
        }
        let begins = self.filling.is_none();
        for record in &kept {
            self.push(record);
        }
        self.unchanged = (begins && may_stay).then(|| (low, link.clone()));
        Ok(())
    }

    fn keep_unreadable(&mut self, low: Key, link: &Link) {
        self.finish();
        self.done.push((low, link.clone()));
        self.last_partial = None;
    }

    fn push(&mut self, record: &RawRecord<'_>) {
        let len = record.encoded_len();
        if self.filling.as_ref().is_some_and(|(size, _)| !size.has_space(record.key, len)) {
            self.finish();
        }
        let (size, part) = self
            .filling
            .get_or_insert_with(|| (LeafSize::new(record.key), LeafPart::for_leaf(len)));
        size.add(len);
        part.push(record);
        self.unchanged = None;
    }

    /// Closes the leaf that is being filled.
    fn finish(&mut self) {
        let Some((size, part)) = self.filling.take() else { return };
        self.after.add(size.bytes);
        self.last_partial = (size.bytes <= SMALL_LEAF_BYTES).then_some(size.first);
        let new = self.unchanged.take();
        self.done.push(
            new.unwrap_or_else(|| (size.first, Link::Leaf(MemLeaf::from_sweep(size.first, part)))),
        );
    }
}
