//! The *scrub*: a checksum scan that rereads all stored data in bounded steps, to detect bit rot.
//!
//! Ordinary reads verify a node only the first time after the file is opened. A scrub finds
//! corruption that happens later, or in data that is never read. It reads each node and each large
//! value from the disk, bypassing the page cache if the file system allows that, and verifies the
//! checksum stored in the parent node. Each step needs only a read snapshot (`Pin`), and does not
//! involve the writer.

use std::collections::BTreeSet;

use revd_disk::Buffer;

use crate::damage::{Damage, Place};
use crate::format::{Pointer, checksum};
use crate::inner::{Child, level_of};
use crate::leaf::{LeafView, Value};
use crate::link::Link;
use crate::pages::{Pages, ReadScope};
use crate::rows::RowsView;
use crate::view::View;
use crate::{Error, Key, Pin, Table};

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

/// As [`Pin::scrub`], but repairs what it can, adds other damage to `found`, and continues.
///
/// # Errors
/// If the disk fails in another way.
pub fn find_damage(
    pin: &Pin<'_>,
    at: ScrubPosition,
    max_bytes: u64,
    found: &mut Vec<Damage>,
) -> Result<ScrubProgress, Error> {
    scrub(pin.view(), at, max_bytes, Some(found))
}

impl Place {
    /// Where a scrub reads this first.
    #[must_use]
    pub fn position(&self) -> ScrubPosition {
        match self {
            Self::Value(key, _) => ScrubPosition { tree: 0, key: *key },
            Self::Records(range) => ScrubPosition { tree: 0, key: range.start },
            Self::Rows(table, key) => ScrubPosition { tree: table.0 + 1, key: *key },
        }
    }
}

/// Scrubs a state from `at` on. Reads at least one leaf, and stops once `max_bytes` were read.
/// With `found`, damage is no error: it is repaired, or added to that list.
pub(crate) fn scrub(
    view: View<'_>,
    at: ScrubPosition,
    max_bytes: u64,
    found: Option<&mut Vec<Damage>>,
) -> Result<ScrubProgress, Error> {
    let View { pages, scope, .. } = view;
    let mut scrubber = Scrubber {
        pages,
        scope,
        inner: BTreeSet::new(),
        bytes: 0,
        high: None,
        low: Key::MIN,
        found,
    };
    let mut at = at;
    while at.tree <= Table::COUNT {
        (scrubber.low, scrubber.high) = (Key::MIN, None);
        let table = at.tree.checked_sub(1).map(Table);
        let read = match table {
            None => scrubber.history(view, at.key),
            Some(table) => scrubber.leaf_below(&view.tables[table.index()], at.key, true),
        };
        let high = scrubber.high.filter(|high| *high > at.key);
        let records = Place::Records(scrubber.low..high.unwrap_or(Key::MAX));
        scrubber.record(read, || table.map_or(records, |table| Place::Rows(table, at.key)))?;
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
    /// The separator after the node that was read last, or that could not be read.
    high: Option<Key>,
    /// The separator before it.
    low: Key,
    found: Option<&'a mut Vec<Damage>>,
}

impl Scrubber<'_> {
    fn record(
        &mut self,
        read: Result<(), Error>,
        place: impl FnOnce() -> Place,
    ) -> Result<(), Error> {
        match (read, &mut self.found) {
            (Err(error), Some(found)) if error.is_unreadable() => {
                found.push(Damage { place: place(), cause: error.to_string() });
                Ok(())
            }
            (read, _) => read,
        }
    }

    fn repair(&self, pointer: Pointer, error: Error) -> Result<Vec<u8>, Error> {
        if self.found.is_some() { self.pages.repair(pointer, error) } else { Err(error) }
    }

    /// Reads the leaf of the history that holds `key`.
    fn history(&mut self, view: View<'_>, key: Key) -> Result<(), Error> {
        let open = view.open.filter(|(_, parts)| *parts > 0);
        if let Some((leaf, parts)) = open
            && leaf.first <= key
        {
            return self.values(leaf.view_of(parts));
        }
        let listed = |index| if index < view.recent_len { view.recent.get(index) } else { None };
        let after = view.recent.partition_point(view.recent_len, |recent| recent.first <= key);
        self.high = listed(after).map(|recent| recent.first).or(open.map(|(leaf, _)| leaf.first));
        let Some(recent) = after.checked_sub(1).and_then(listed) else {
            return self.leaf_below(view.base, key, false);
        };
        self.low = recent.first;
        match &recent.link {
            // A pending checkpoint may have assigned blocks to this leaf without writing them yet,
            // so only its values are read.
            Link::Leaf(leaf) => self.values(leaf.view())?,
            Link::Disk(pointer) => self.history_leaf(*pointer)?,
            other => unreachable!("expected a link to a leaf with records, found {other:?}"),
        }
        Ok(())
    }

    /// Reads the leaf of a tree that holds `key`, and the nodes above it, as far as they are on
    /// disk.
    fn leaf_below(&mut self, root: &Link, key: Key, is_table: bool) -> Result<(), Error> {
        if matches!(root, Link::Empty) {
            return Ok(());
        }
        let mut level = level_of(root, self.pages, self.scope)?;
        let mut child = Child::Link(root);
        while level > 0 {
            if let Some(pointer) = child.on_disk()
                && self.inner.insert(pointer.block)
            {
                self.read(pointer)?;
            }
            let node = child.inner(Some(level), self.pages, self.scope)?;
            let index = node.position(key);
            self.low = node.key(index);
            if index + 1 < node.count() {
                self.high = Some(node.key(index + 1));
            }
            child = node.child(index);
            level -= 1;
        }
        if self.high.is_some_and(|high| high <= key) {
            return Err(self.pages.corrupt(0, "leaves are not in key order", key.main, 0));
        }
        match child.on_disk() {
            Some(pointer) if is_table => self.rows(pointer)?,
            Some(pointer) => self.history_leaf(pointer)?,
            // A sweep's new leaf keeps the large values of the old ones.
            None => {
                if let Child::Link(Link::Leaf(leaf)) = child {
                    self.values(leaf.view())?;
                }
            }
        }
        Ok(())
    }

    fn history_leaf(&mut self, pointer: Pointer) -> Result<(), Error> {
        let bytes = self.read(pointer)?;
        self.values(LeafView::parse(&bytes, pointer.block, self.pages)?)
    }

    /// Reads the large values of a leaf, which may itself be in memory.
    fn values(&mut self, leaf: LeafView<'_>) -> Result<(), Error> {
        for index in 0..leaf.count() {
            let record = leaf.record(index, self.pages)?;
            let read = self.value(record.value);
            self.record(read, || Place::Value(record.key, record.head.to_vec()))?;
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
            Value::Disk { pointer, .. } => {
                self.check(pointer).or_else(|it| self.repair(pointer, it).map(drop))
            }
            Value::Inline(_) | Value::Memory(_) => Ok(()),
        }
    }

    /// Reads and verifies a node, which is small enough for a single read.
    fn read(&mut self, pointer: Pointer) -> Result<Buffer, Error> {
        self.pages.check_bounds(pointer)?;
        let run = pointer.run();
        let mut bytes = Buffer::zeroed(run.bytes() as usize);
        self.bytes += run.bytes();
        self.pages.uncached_file().read_uncached_at(&mut bytes, run.offset())?;
        if let Err(error) = self.pages.compare(pointer, checksum(&bytes)) {
            bytes.copy_from_slice(&self.repair(pointer, error)?);
        }
        self.pages.check_if_unreadable(pointer)?;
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
        self.pages.compare(pointer, hasher.finalize())?;
        self.pages.check_if_unreadable(pointer)
    }
}
