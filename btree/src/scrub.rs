//! The *scrub*: a checksum scan that rereads all stored data in bounded steps, to detect bit rot.
//!
//! Ordinary reads verify a node only the first time after the file is opened. A scrub finds
//! corruption that happens later, or in data that is never read. It reads each node and each large
//! value from the disk, bypassing the page cache if the file system allows that, and verifies the
//! checksum stored in the parent node. Each step needs only a read snapshot (`Pin`), and does not
//! involve the writer.

use std::collections::BTreeSet;

use revd_disk::Buffer;

use crate::format::{Pointer, checksum};
use crate::inner::{Child, level_of};
use crate::leaf::{LeafView, Value};
use crate::link::Link;
use crate::pages::{Pages, ReadScope};
use crate::rows::RowsView;
use crate::view::View;
use crate::{Error, Key, Table};

/// The number of bytes to read at once.
const READ_BYTES: u64 = 1 << 20;

/// The position of a scrub. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubPosition {
    /// 0 for the history; for a table, its number plus one.
    tree: u8,
    key: Key,
}

/// The result of one step of a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Where the next step begins; `None` after the last step.
    pub next: Option<ScrubPosition>,
    /// The number of bytes read.
    pub bytes: u64,
}

/// Scrubs a state from `at` on. Reads at least one leaf, and stops once `max_bytes` were read.
pub(crate) fn scrub(
    view: View<'_>,
    at: ScrubPosition,
    max_bytes: u64,
) -> Result<ScrubProgress, Error> {
    let View { pages, scope, .. } = view;
    let mut scrubber = Scrubber { pages, scope, inner: BTreeSet::new(), bytes: 0 };
    let mut at = at;
    while at.tree <= Table::COUNT {
        let high = match at.tree.checked_sub(1) {
            None => scrubber.history(view, at.key)?,
            Some(table) => scrubber.leaf_below(&view.tables[usize::from(table)], at.key, true)?,
        };
        at = match high {
            Some(key) => ScrubPosition { key, ..at },
            None => ScrubPosition { tree: at.tree + 1, key: Key::MIN },
        };
        if scrubber.bytes >= max_bytes {
            break;
        }
    }
    let next = (at.tree <= Table::COUNT).then_some(at);
    Ok(ScrubProgress { next, bytes: scrubber.bytes })
}

struct Scrubber<'a> {
    pages: &'a Pages,
    scope: ReadScope<'a>,
    /// The inner nodes that this step has already read.
    inner: BTreeSet<u32>,
    bytes: u64,
}

impl Scrubber<'_> {
    /// Reads the leaf of the history that holds `key`. Returns the separator of the next leaf.
    fn history(&mut self, view: View<'_>, key: Key) -> Result<Option<Key>, Error> {
        let open = view.open.filter(|(_, parts)| *parts > 0);
        if let Some((leaf, parts)) = open
            && leaf.first <= key
        {
            self.values(leaf.view_of(parts))?;
            return Ok(None);
        }
        let listed = |index| if index < view.recent_len { view.recent.get(index) } else { None };
        let after = view.recent.partition_point(view.recent_len, |recent| recent.first <= key);
        let next = listed(after).map(|recent| recent.first).or(open.map(|(leaf, _)| leaf.first));
        let Some(recent) = after.checked_sub(1).and_then(listed) else {
            return Ok(self.leaf_below(view.base, key, false)?.or(next));
        };
        match &recent.link {
            // A pending checkpoint may have assigned blocks to this leaf without writing them yet,
            // so only its values are read.
            Link::Leaf(leaf) => self.values(leaf.view())?,
            Link::Disk(pointer) => self.history_leaf(*pointer)?,
            other => unreachable!("expected a link to a leaf with records, found {other:?}"),
        }
        Ok(next)
    }

    /// Reads the leaf of a tree that holds `key`, and the nodes above it, as far as they are on
    /// disk. Returns the separator of the next leaf.
    fn leaf_below(&mut self, root: &Link, key: Key, is_table: bool) -> Result<Option<Key>, Error> {
        if matches!(root, Link::Empty) {
            return Ok(None);
        }
        let mut level = level_of(root, self.pages, self.scope)?;
        let mut child = Child::Link(root);
        let mut high = None;
        while level > 0 {
            if let Some(pointer) = child.on_disk()
                && self.inner.insert(pointer.block)
            {
                self.read(pointer)?;
            }
            let node = child.inner(Some(level), self.pages, self.scope)?;
            let index = node.position(key);
            if index + 1 < node.count() {
                high = Some(node.key(index + 1));
            }
            child = node.child(index);
            level -= 1;
        }
        if high.is_some_and(|high| high <= key) {
            return Err(self.pages.corrupt(0, "leaves are not in key order", key.main, 0));
        }
        match child.on_disk() {
            Some(pointer) if is_table => self.rows(pointer)?,
            Some(pointer) => self.history_leaf(pointer)?,
            None => {}
        }
        Ok(high)
    }

    fn history_leaf(&mut self, pointer: Pointer) -> Result<(), Error> {
        let bytes = self.read(pointer)?;
        self.values(LeafView::parse(&bytes, pointer.block, self.pages)?)
    }

    /// Reads the large values of a leaf, which may itself be in memory.
    fn values(&mut self, leaf: LeafView<'_>) -> Result<(), Error> {
        for index in 0..leaf.count() {
            self.value(leaf.record(index, self.pages)?.value)?;
        }
        Ok(())
    }

    fn rows(&mut self, pointer: Pointer) -> Result<(), Error> {
        let bytes = self.read(pointer)?;
        let rows = RowsView::parse(&bytes, pointer.block, self.pages)?;
        for index in 0..rows.count() {
            self.value(rows.row(index, self.pages)?.1)?;
        }
        Ok(())
    }

    fn value(&mut self, value: Value<'_>) -> Result<(), Error> {
        match value {
            Value::Disk { pointer, .. } => self.check(pointer),
            Value::Inline(_) | Value::Memory(_) => Ok(()),
        }
    }

    /// Reads and verifies a node, which is small enough for a single read.
    fn read(&mut self, pointer: Pointer) -> Result<Buffer, Error> {
        self.pages.check_bounds(pointer)?;
        let run = pointer.run();
        let mut bytes = Buffer::zeroed(run.bytes() as usize);
        self.pages.uncached_file().read_uncached_at(&mut bytes, run.offset())?;
        self.bytes += run.bytes();
        self.pages.compare(pointer, checksum(&bytes))?;
        Ok(bytes)
    }

    /// Verifies an extent, in parts to bound memory use.
    fn check(&mut self, pointer: Pointer) -> Result<(), Error> {
        self.pages.check_bounds(pointer)?;
        let run = pointer.run();
        let mut bytes = Buffer::zeroed(READ_BYTES.min(run.bytes()) as usize);
        let mut hasher = crc32fast::Hasher::new();
        let mut done = 0;
        while done < run.bytes() {
            let len = bytes.len().min((run.bytes() - done) as usize);
            self.pages.uncached_file().read_uncached_at(&mut bytes[..len], run.offset() + done)?;
            hasher.update(&bytes[..len]);
            done += len as u64;
        }
        self.bytes += run.bytes();
        self.pages.compare(pointer, hasher.finalize())
    }
}
