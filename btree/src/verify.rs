//! The full integrity check of a B+tree file. It covers both the last checkpoint on disk, and the
//! in-memory state that readers and the writer see.

use crate::cursor::{Cursor, Rows};
use crate::format::{
    BLOCK_BYTES, Commit, FIRST_FREE_BLOCK, LeafTotals, Pointer, Run, SLOT_BLOCKS, Slot, u64_at,
};
use crate::inner::{INNER_KIND, InnerView};
use crate::leaf::{LeafView, Value};
use crate::open::read_commit;
use crate::pages::Pages;
use crate::rows::RowsView;
use crate::{Error, Key, Table, Tree};

const WRONG_MAP: &str = "the allocation map disagrees with the blocks actually in use";

/// What [`Tree::verify`] has checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifyReport {
    /// Records in the durable history.
    pub records: u64,
    /// Rows in the durable tables.
    pub rows: u64,
    /// Nodes of all durable trees.
    pub nodes: u64,
    /// Large values in all durable trees.
    pub extents: u64,
    /// Inner levels of the durable history.
    pub depth: u64,
    /// Bytes of all blocks in the durable checkpoint.
    pub bytes: u64,
    /// Bytes in use in the durable leaves of the history, headers included. Divided by
    /// `leaf_bytes`, this is their fill level.
    pub filled_bytes: u64,
    /// Bytes of the blocks of the durable leaves of the history.
    pub leaf_bytes: u64,
    /// Durable leaves of the history.
    pub leaves: u64,
}

impl Tree {
    /// Reads every byte of the last checkpoint from the disk. Checks the checksums, the order of
    /// the keys, the counts, and that the allocation map has exactly the used blocks. Then reads
    /// the whole current state, published or not, including large values.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] for the first corruption found; [`Error::Disk`].
    pub fn verify(&self) -> Result<VerifyReport, Error> {
        let mut verifier = Verifier::new(&self.pages);
        let commit = verifier.checkpoint(self.sequence)?;
        verifier.check_leaf_totals(&commit)?;
        verifier.check_counts(&commit)?;
        if let Some(run) = verifier.unreachable_blocks(&commit)?.first() {
            return verifier.fail(run.block, WRONG_MAP, 0, 1);
        }
        self.verify_current()?;
        Ok(verifier.report)
    }

    fn verify_current(&self) -> Result<(), Error> {
        let fail = |what, expected, found| Err(self.pages.corrupt(0, what, expected, found));
        let mut last: Option<Key> = None;
        let mut records = self.pending.len() as u64;
        for record in Cursor::new(self.view(), Key::MIN) {
            let record = record?;
            if last.is_some_and(|last| record.key <= last) {
                return fail("records in memory are out of order", 0, record.key.main);
            }
            record.value()?;
            last = Some(record.key);
            records += 1;
        }
        if last > self.last_key {
            return fail(
                "a key is greater than the recorded last key",
                self.last_key.map_or(0, |key| key.main),
                0,
            );
        }
        if records != self.records {
            return fail("the record count in memory is wrong", self.records, records);
        }
        let mut rows = 0;
        for table in (0..Table::COUNT).map(Table) {
            let mut last = None;
            for row in Rows::new(self.view(), table, Key::MIN) {
                let key = row?.0;
                if last.is_some_and(|last| key <= last) {
                    return fail("table rows in memory are out of order", 0, key.main);
                }
                last = Some(key);
                rows += 1;
            }
        }
        if rows != self.rows {
            return fail("the table row count in memory is wrong", self.rows, rows);
        }
        Ok(())
    }
}

/// What a checkpoint accounts for, but none of its readable leaves has.
pub(crate) struct Unaccounted {
    /// The unreadable leaves of the history, in ascending order.
    pub(crate) leaves: Vec<Pointer>,
    pub(crate) records: u64,
    pub(crate) totals: LeafTotals,
    pub(crate) extents: Vec<Run>,
}

impl Unaccounted {
    /// Reads all nodes. The caller must hold the checkpoint's epoch.
    pub(crate) fn find(pages: &Pages, sequence: u64) -> Result<Self, Error> {
        let mut verifier = Verifier { lost: Some(Vec::new()), ..Verifier::new(pages) };
        let commit = verifier.checkpoint(sequence)?;
        let mut totals = commit.leaves;
        totals.replace(verifier.closed, LeafTotals::default());
        Ok(Self {
            extents: verifier.unreachable_blocks(&commit)?,
            leaves: verifier.lost.unwrap_or_default(),
            records: commit.records.saturating_sub(verifier.report.records),
            totals,
        })
    }
}

/// Checks one checkpoint. It reads the file, not the nodes in memory.
struct Verifier<'p> {
    pages: &'p Pages,
    /// One bit for each block that was visited.
    reachable: Vec<u64>,
    /// The last key that was visited.
    last: Option<Key>,
    report: VerifyReport,
    /// The visited leaves before the open one.
    closed: LeafTotals,
    /// If set, gets the unreadable leaves of the history, which are then no error.
    lost: Option<Vec<Pointer>>,
}

impl<'p> Verifier<'p> {
    fn new(pages: &'p Pages) -> Verifier<'p> {
        let words = (pages.blocks() as usize).div_ceil(64);
        let report = VerifyReport::default();
        Verifier {
            pages,
            reachable: vec![0; words],
            last: None,
            report,
            closed: LeafTotals::default(),
            lost: None,
        }
    }

    /// Visits all that a checkpoint refers to.
    fn checkpoint(&mut self, sequence: u64) -> Result<Commit, Error> {
        let block = SLOT_BLOCKS[(sequence % 2) as usize];
        let run = Run { block, blocks: 1 };
        let mut bytes = vec![0; BLOCK_BYTES];
        self.pages.file.read_exact_at(&mut bytes, run.offset())?;
        let slot = Slot::decode(&bytes).filter(|slot| slot.sequence == sequence);
        let corrupt = || {
            self.pages.corrupt(
                block,
                "the root slot does not point to the last checkpoint",
                sequence,
                0,
            )
        };
        let slot = slot.ok_or_else(corrupt)?;
        let commit = read_commit(self.pages, slot)?;
        self.mark_reachable(Run { block: 0, blocks: FIRST_FREE_BLOCK })?;
        self.mark_reachable(slot.commit)?;
        self.history(&commit)?;
        for (_, root) in &commit.tables {
            self.last = None;
            self.table(*root, None)?;
        }
        Ok(commit)
    }

    fn mark_reachable(&mut self, run: Run) -> Result<(), Error> {
        for block in run.block..run.end() {
            let (word, mask) = (block as usize / 64, 1 << (block % 64));
            match self.reachable.get_mut(word) {
                Some(word) if *word & mask == 0 => *word |= mask,
                _ => return self.fail(block, "a block is referenced twice", 1, 2),
            }
        }
        self.report.bytes += run.bytes();
        Ok(())
    }

    fn load(&mut self, pointer: Pointer) -> Result<Vec<u8>, Error> {
        let bytes = self.pages.load(pointer)?;
        self.mark_reachable(pointer.run())?;
        self.report.nodes += 1;
        Ok(bytes)
    }

    /// Checks that keys ascend and are between the separators around them.
    fn check_key_order(&mut self, block: u32, key: Key, high: Option<Key>) -> Result<(), Error> {
        if self.last.is_some_and(|last| key <= last) {
            return self.fail(block, "keys are out of order", 0, key.main);
        }
        if let Some(high) = high.filter(|high| key >= *high) {
            return self.fail(
                block,
                "a key is not less than the separator key of the next node",
                high.main,
                key.main,
            );
        }
        self.last = Some(key);
        Ok(())
    }

    fn history(&mut self, commit: &Commit) -> Result<(), Error> {
        let recent = &commit.recent;
        let firsts = recent.iter().map(|(first, _)| *first).chain([Key::MAX]);
        let mut highs = firsts.clone().skip(1);
        if let Some(base) = commit.base {
            self.history_inner(base, None, None, firsts.clone().next())?;
        }
        for (first, pointer) in recent {
            self.history_leaf(*pointer, *first, highs.next().filter(|high| *high < Key::MAX))?;
        }
        let VerifyReport { leaves: count, leaf_bytes, filled_bytes: bytes, .. } = self.report;
        self.closed = LeafTotals { count, blocks: leaf_bytes / BLOCK_BYTES as u64, bytes };
        if let Some(open) = commit.open {
            self.history_leaf(open, self.last.and_then(Key::next).unwrap_or(Key::MIN), None)?;
        }
        if self.last > commit.last_key {
            let expected = commit.last_key.map_or(0, |key| key.main);
            return self.fail(
                0,
                "a key is greater than the recorded last key",
                expected,
                self.last.map_or(0, |key| key.main),
            );
        }
        Ok(())
    }

    fn history_inner(
        &mut self,
        pointer: Pointer,
        level: Option<u8>,
        low: Option<Key>,
        high: Option<Key>,
    ) -> Result<(), Error> {
        let bytes = self.load(pointer)?;
        let inner = InnerView::parse(&bytes, pointer.block, self.pages)?;
        self.check_inner(inner, pointer.block, level, low)?;
        self.report.depth = self.report.depth.max(u64::from(inner.level()));
        for index in 0..inner.count() {
            let low = inner.key(index);
            let next = (index + 1 < inner.count()).then(|| inner.key(index + 1)).or(high);
            let child = inner
                .child(index)
                .to_link()
                .pointer()
                .expect("the children of a node on disk are also on disk");
            if inner.level() == 1 {
                self.history_leaf(child, low, next)?;
            } else {
                self.history_inner(child, Some(inner.level() - 1), Some(low), next)?;
            }
        }
        Ok(())
    }

    fn history_leaf(&mut self, pointer: Pointer, low: Key, high: Option<Key>) -> Result<(), Error> {
        if let Some(lost) = &mut self.lost
            && self.pages.check_or_repair(pointer).is_err()
        {
            lost.push(pointer);
            return self.mark_reachable(pointer.run());
        }
        let bytes = self.load(pointer)?;
        let leaf = LeafView::parse(&bytes, pointer.block, self.pages)?;
        if self.last.is_some_and(|last| last >= low) {
            return self.fail(pointer.block, "leaves are not in key order", 0, low.main);
        }
        self.report.leaves += 1;
        self.report.leaf_bytes += pointer.run().bytes();
        self.report.filled_bytes += leaf.encoded_len() as u64;
        for index in 0..leaf.count() {
            let record = leaf.record(index, self.pages)?;
            if record.key < low {
                return self.fail(
                    pointer.block,
                    "a key is less than the lower bound of its leaf",
                    low.main,
                    record.key.main,
                );
            }
            self.check_key_order(pointer.block, record.key, high)?;
            self.extent(record.value)?;
            self.report.records += 1;
        }
        Ok(())
    }

    /// Visits a node of a table. `parent` has the expected level and separators, unless this is the
    /// root.
    fn table(
        &mut self,
        pointer: Pointer,
        parent: Option<(u8, Key, Option<Key>)>,
    ) -> Result<(), Error> {
        let bytes = self.load(pointer)?;
        let block = pointer.block;
        let high = parent.and_then(|(_, _, high)| high);
        let is_leaf = match parent {
            Some((level, ..)) => level == 1,
            None => bytes.first() != Some(&INNER_KIND),
        };
        if is_leaf {
            let rows = RowsView::parse(&bytes, block, self.pages)?;
            for index in 0..rows.count() {
                let (key, value) = rows.row(index, self.pages)?;
                if let Some((_, low, _)) = parent.filter(|(_, low, _)| key < *low) {
                    return self.fail(
                        block,
                        "a key is less than the lower bound of its leaf",
                        low.main,
                        key.main,
                    );
                }
                self.check_key_order(block, key, high)?;
                self.extent(value)?;
                self.report.rows += 1;
            }
            return Ok(());
        }
        let inner = InnerView::parse(&bytes, block, self.pages)?;
        let level = parent.map(|(level, ..)| level - 1);
        self.check_inner(inner, block, level, parent.map(|(_, low, _)| low))?;
        for index in 0..inner.count() {
            let next = (index + 1 < inner.count()).then(|| inner.key(index + 1)).or(high);
            let child = inner
                .child(index)
                .to_link()
                .pointer()
                .expect("the children of a node on disk are also on disk");
            self.table(child, Some((inner.level(), inner.key(index), next)))?;
        }
        Ok(())
    }

    fn check_inner(
        &self,
        inner: InnerView<'_>,
        block: u32,
        level: Option<u8>,
        low: Option<Key>,
    ) -> Result<(), Error> {
        if let Some(level) = level.filter(|level| *level != inner.level()) {
            return self.fail(
                block,
                "an inner node has the wrong level",
                u64::from(level),
                u64::from(inner.level()),
            );
        }
        if let Some(low) = low.filter(|low| *low != inner.key(0)) {
            return self.fail(
                block,
                "an inner node's first key differs from the separator key in its parent",
                low.main,
                inner.key(0).main,
            );
        }
        for index in 1..inner.count() {
            if inner.key(index) <= inner.key(index - 1) {
                return self.fail(
                    block,
                    "separator keys are out of order",
                    0,
                    inner.key(index).main,
                );
            }
        }
        Ok(())
    }

    fn extent(&mut self, value: Value<'_>) -> Result<(), Error> {
        if let Value::Disk { pointer, .. } = value {
            if self.lost.is_none() {
                self.pages.check(pointer)?;
            }
            self.mark_reachable(pointer.run())?;
            self.report.extents += 1;
        }
        Ok(())
    }

    /// Compares the visited leaves with the totals in the commit record.
    fn check_leaf_totals(&self, commit: &Commit) -> Result<(), Error> {
        let [expected, found] =
            [commit.leaves, self.closed].map(|it| [it.count, it.blocks, it.bytes]);
        for (expected, found) in expected.into_iter().zip(found) {
            if expected != found {
                return self.fail(
                    0,
                    "the leaf count or total leaf size differs from the commit record",
                    expected,
                    found,
                );
            }
        }
        Ok(())
    }

    fn check_counts(&self, commit: &Commit) -> Result<(), Error> {
        if self.report.records != commit.records {
            return self.fail(
                0,
                "the record count differs from the commit record",
                commit.records,
                self.report.records,
            );
        }
        if self.report.rows != commit.rows {
            return self.fail(
                0,
                "the table row count differs from the commit record",
                commit.rows,
                self.report.rows,
            );
        }
        Ok(())
    }

    /// Compares the visited blocks with the allocation map, and returns the other used ones.
    fn unreachable_blocks(&mut self, commit: &Commit) -> Result<Vec<Run>, Error> {
        let (mut words, mut runs) = (Vec::new(), Vec::<Run>::new());
        for &(block, crc) in &commit.map {
            let pointer = Pointer { block, blocks: 1, crc };
            let bytes = self.pages.load(pointer)?;
            self.mark_reachable(pointer.run())?;
            words.extend(bytes.chunks_exact(8).filter_map(|word| u64_at(word, 0)));
        }
        for block in 0..(words.len() * 64) as u32 {
            match (bit_of(&words, block), bit_of(&self.reachable, block), runs.last_mut()) {
                (false, true, _) => return self.fail(block, WRONG_MAP, 1, 0),
                (true, false, Some(run)) if run.end() == block => run.blocks += 1,
                (true, false, _) => runs.push(Run { block, blocks: 1 }),
                _ => {}
            }
        }
        Ok(runs)
    }

    fn fail<T>(
        &self,
        block: u32,
        what: &'static str,
        expected: u64,
        found: u64,
    ) -> Result<T, Error> {
        Err(self.pages.corrupt(block, what, expected, found))
    }
}

/// The bit of a block in a map of all blocks.
fn bit_of(words: &[u64], block: u32) -> bool {
    words.get(block as usize / 64).is_some_and(|word| word & (1 << (block % 64)) != 0)
}
