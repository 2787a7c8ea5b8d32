//! Leaves of the history, which is the append-only B+tree of records. Leaves are filled from left
//! to right and do not change once they are full.
//!
//! A record has a key (`main`, `sub`, `kind`), a *head* (application bytes that describe the value)
//! and a value. A large value is stored outside the leaf, in consecutive blocks (an *extent*). On
//! disk (see FORMAT.md), a leaf consists of:
//!
//! 1. a header: node type u8 (1), a zero byte, record count u16, end offset of the data u32, and
//!    `base` u64, which is the `main` of the first key;
//! 2. one *slot* for each record: `main - base` as u32, and the offset of the record's cell as u16.
//!    The two are adjacent, so a lookup that guesses the right slot reads only one cache line;
//! 3. one *cell* for each record: `sub` (varint), `kind` u8, the head's length (varint), twice the
//!    value's length plus one if the value is in an extent (varint), the head, and then either the
//!    value or the extent's first block u32 and checksum u32.
//!
//! In memory, a leaf is an append-only list ([`AppendOnlyVec`]) of *parts*. A part holds the
//! records that one call of `publish` made visible to readers. That call adds the part to the
//! leaf, and copies no earlier records.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use revd_disk::internal::prefetch_line;

use crate::append_only_vec::AppendOnlyVec;
use crate::format::{
    BLOCK_BYTES, Decoder, Encode, LEAF_BYTES, Pointer, blocks_of, padding, u16_at, u32_at, u64_at,
    varint_len,
};
use crate::link::DiskLocation;
use crate::pages::Pages;
use crate::{Error, Key};

/// The first byte of a history leaf.
pub(crate) const LEAF_KIND: u8 = 1;
const HEADER_BYTES: usize = 16;
/// The length of a slot: `main - base` (the *delta*) and the offset of the cell.
const SLOT_BYTES: usize = 6;
/// A lookup compares this many records from its estimate on, before it uses a binary search.
const NEAR_RECORDS: usize = 4;
/// The length of a cache line.
const CACHE_LINE_BYTES: usize = 64;
/// The length of an extent's first block and checksum in a cell.
const EXTENT_POINTER_BYTES: usize = 8;
/// The value of [`Slot::extent`] if the record has no extent in memory.
const NO_EXTENT: u32 = u32::MAX;

/// A large value that is in memory until a checkpoint has written it.
#[derive(Debug)]
pub(crate) struct Extent {
    pub(crate) bytes: Vec<u8>,
    pub(crate) location: DiskLocation,
}

impl Extent {
    pub(crate) fn new(bytes: &[u8]) -> Arc<Extent> {
        Arc::new(Extent { bytes: bytes.to_vec(), location: DiskLocation::default() })
    }

    pub(crate) fn blocks(&self) -> u32 {
        blocks_of(self.bytes.len())
    }

    /// The pointer to an extent of `len` bytes. A cell omits the block count, which `len` implies.
    pub(crate) fn pointer(block: u32, crc: u32, len: usize) -> Option<Pointer> {
        let blocks = u16::try_from(len.div_ceil(BLOCK_BYTES)).ok()?;
        Some(Pointer { block, blocks, crc })
    }
}

/// The value of a record or row: inline, in an extent in memory, or in an extent on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Inline(&'a [u8]),
    Memory(&'a Arc<Extent>),
    Disk { pointer: Pointer, len: usize },
}

impl Value<'_> {
    pub(crate) fn len(self) -> usize {
        match self {
            Value::Inline(bytes) => bytes.len(),
            Value::Memory(extent) => extent.bytes.len(),
            Value::Disk { len, .. } => len,
        }
    }

    /// The number of bytes that the value takes in a cell.
    pub(crate) fn inline_len(self) -> usize {
        match self {
            Value::Inline(bytes) => bytes.len(),
            Value::Memory(_) | Value::Disk { .. } => EXTENT_POINTER_BYTES,
        }
    }

    /// The length and kind of the value, as encoded in a cell.
    pub(crate) fn tag(self) -> u64 {
        (self.len() as u64) << 1 | u64::from(!matches!(self, Value::Inline(_)))
    }

    /// Appends the value field of a cell. An extent that is not written yet gets zeros, which
    /// [`LeafPart::encode_cells`] replaces later.
    pub(crate) fn encode(self, out: &mut impl Encode) {
        match self {
            Value::Inline(bytes) => out.bytes(bytes),
            Value::Memory(extent) => {
                let pointer = extent.location.pointer();
                out.u32(pointer.map_or(0, |pointer| pointer.block));
                out.u32(pointer.map_or(0, |pointer| pointer.crc));
            }
            Value::Disk { pointer, .. } => {
                out.u32(pointer.block);
                out.u32(pointer.crc);
            }
        }
    }

    /// Decodes the value in a cell, after its tag.
    #[inline]
    pub(crate) fn decode<'a>(tag: u64, cell: &mut Decoder<'a>) -> Option<Value<'a>> {
        let len = usize::try_from(tag >> 1).ok()?;
        if tag & 1 == 0 {
            return Some(Value::Inline(cell.bytes(len)?));
        }
        let pointer = Extent::pointer(cell.u32()?, cell.u32()?, len)?;
        Some(Value::Disk { pointer, len })
    }
}

/// A record, in memory or on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawRecord<'a> {
    pub(crate) key: Key,
    pub(crate) head: &'a [u8],
    pub(crate) value: Value<'a>,
}

impl RawRecord<'_> {
    /// The number of bytes that the record takes in a leaf, including its slot.
    pub(crate) fn encoded_len(&self) -> usize {
        let value = self.value;
        SLOT_BYTES
            + varint_len(self.key.sub)
            + 1
            + varint_len(self.head.len() as u64)
            + varint_len(value.tag())
            + self.head.len()
            + value.inline_len()
    }
}

/// A part of a leaf in memory: the records that were published together, or all records of a leaf
/// that a sweep built or that was read from disk.
#[derive(Debug, Default)]
pub(crate) struct LeafPart {
    /// The number of records in earlier parts of the leaf.
    start: usize,
    slots: Vec<Slot>,
    cells: Vec<u8>,
    extents: Vec<Arc<Extent>>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    key: Key,
    offset: u32,
    /// An index into [`LeafPart::extents`], or [`NO_EXTENT`].
    extent: u32,
}

impl LeafPart {
    /// An empty part that follows `start` records of its leaf.
    pub(crate) fn after(start: usize) -> LeafPart {
        LeafPart { start, ..LeafPart::default() }
    }

    /// An empty part with the memory for a leaf of records that take `encoded_len` bytes each.
    pub(crate) fn for_leaf(encoded_len: usize) -> LeafPart {
        let slots = Vec::with_capacity(LEAF_BYTES / encoded_len + 1);
        LeafPart { slots, cells: Vec::with_capacity(LEAF_BYTES), ..LeafPart::default() }
    }

    /// Takes the records, and leaves an empty part that follows `start` records. The result has
    /// little unused capacity, because it stays in memory until the next checkpoint.
    pub(crate) fn take(&mut self, start: usize) -> LeafPart {
        let start = std::mem::replace(&mut self.start, start);
        let extents = std::mem::take(&mut self.extents);
        let (slots, cells) = (take_compact(&mut self.slots), take_compact(&mut self.cells));
        LeafPart { start, slots, cells, extents }
    }

    /// Makes this empty part the first one of a new leaf.
    pub(crate) fn restart(&mut self) {
        debug_assert!(
            self.slots.is_empty(),
            "cannot start a new leaf: {} pending records were not added to the previous leaf",
            self.slots.len()
        );
        self.start = 0;
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The total length of the cells.
    pub(crate) fn cell_bytes(&self) -> usize {
        self.cells.len()
    }

    pub(crate) fn extents(&self) -> &[Arc<Extent>] {
        &self.extents
    }

    pub(crate) fn push(&mut self, record: &RawRecord<'_>) {
        let mut slot = Slot { key: record.key, offset: self.cells.len() as u32, extent: NO_EXTENT };
        if let Value::Memory(extent) = record.value {
            slot.extent = self.extents.len() as u32;
            self.extents.push(extent.clone());
        }
        self.slots.push(slot);
        self.cells.varint(record.key.sub);
        self.cells.push(record.key.kind);
        self.cells.varint(record.head.len() as u64);
        self.cells.varint(record.value.tag());
        self.cells.extend_from_slice(record.head);
        record.value.encode(&mut self.cells);
    }

    /// The record at `index`, which must be below the length.
    pub(crate) fn record(&self, index: usize) -> RawRecord<'_> {
        let slot = self.slots[index];
        let mut cell = Decoder::new(&self.cells[slot.offset as usize..]);
        let mut decode = || {
            let _sub = cell.varint()?;
            let _kind = cell.u8()?;
            let head_len = cell.varint()?;
            let tag = cell.varint()?;
            let head = cell.bytes(head_len as usize)?;
            let value = match self.extents.get(slot.extent as usize) {
                Some(extent) => Value::Memory(extent),
                None => Value::decode(tag, &mut cell)?,
            };
            Some(RawRecord { key: slot.key, head, value })
        };
        decode().expect("a record that was encoded in memory can be decoded")
    }

    /// The first record whose key is at least `key`.
    pub(crate) fn lower_bound(&self, key: Key) -> usize {
        self.slots.partition_point(|slot| slot.key < key)
    }

    /// Appends the cells, and fills in the pointers of the extents, which are known by now.
    fn encode_cells(&self, out: &mut impl Encode) {
        let mut done = 0;
        for (index, slot) in self.slots.iter().enumerate() {
            let Some(extent) = self.extents.get(slot.extent as usize) else { continue };
            let end = self.slots.get(index + 1).map_or(self.cells.len(), |s| s.offset as usize);
            let pointer = extent
                .location
                .pointer()
                .expect("large values are written before the leaf that points to them");
            out.bytes(&self.cells[done..end - EXTENT_POINTER_BYTES]);
            out.u32(pointer.block);
            out.u32(pointer.crc);
            done = end;
        }
        out.bytes(&self.cells[done..]);
    }
}

/// Full leaves keep the capacity of their buffers. These are then all alike, so the allocator hands
/// out those of written leaves again, without splitting or merging any.
fn is_compact<T>(buffer: &Vec<T>) -> bool {
    buffer.capacity() <= buffer.len() + buffer.len() / 8
}

/// Moves the elements into a vector with little spare capacity, and leaves `buffer` ready for as
/// many again. Copies them if necessary, because shrinking in place would fragment the heap.
fn take_compact<T: Copy>(buffer: &mut Vec<T>) -> Vec<T> {
    if is_compact(buffer) {
        return std::mem::replace(buffer, Vec::with_capacity(buffer.capacity()));
    }
    let compact = buffer.clone();
    buffer.clear();
    // With this capacity, full leaves are moved instead of copied.
    buffer.shrink_to(LEAF_BYTES / size_of::<T>());
    compact
}

/// The parts of a leaf in memory: at most 4,088. A leaf with that many is closed.
pub(crate) type LeafParts = AppendOnlyVec<LeafPart, 9>;

/// A leaf in memory. A view of it shows the records of the first `n` parts.
#[derive(Debug)]
pub(crate) struct MemLeaf {
    pub(crate) location: DiskLocation,
    /// The first key. Deltas are relative to its `main`.
    pub(crate) first: Key,
    pub(crate) parts: LeafParts,
    /// Whether a sweep made this leaf from others.
    pub(crate) is_from_sweep: bool,
}

impl MemLeaf {
    pub(crate) fn new(first: Key) -> MemLeaf {
        MemLeaf {
            location: DiskLocation::default(),
            first,
            parts: AppendOnlyVec::new(),
            is_from_sweep: false,
        }
    }

    /// Creates a leaf from the records that a sweep keeps. Nothing is appended to it later.
    pub(crate) fn from_sweep(first: Key, mut part: LeafPart) -> Arc<MemLeaf> {
        if !is_compact(&part.cells) {
            part.cells.shrink_to_fit();
        }
        let leaf = MemLeaf { is_from_sweep: true, ..MemLeaf::new(first) };
        leaf.parts.push(part);
        Arc::new(leaf)
    }

    /// A view of all records.
    pub(crate) fn view(&self) -> LeafView<'_> {
        self.view_of(self.parts.len())
    }

    /// A view of the first `parts` parts.
    pub(crate) fn view_of(&self, parts: usize) -> LeafView<'_> {
        let last = parts.checked_sub(1).and_then(|last| self.parts.get(last));
        LeafView::Memory { leaf: self, parts, count: last.map_or(0, |s| s.start + s.len()) }
    }

    /// The length on disk of the first `parts` parts.
    pub(crate) fn encoded_len(&self, parts: usize) -> usize {
        let cells: usize = self.parts.iter(parts).map(LeafPart::cell_bytes).sum();
        HEADER_BYTES + SLOT_BYTES * self.view_of(parts).count() + cells
    }

    /// The extents in memory that belong to the first `parts` parts.
    pub(crate) fn extents(&self, parts: usize) -> impl Iterator<Item = &Arc<Extent>> {
        self.parts.iter(parts).flat_map(LeafPart::extents)
    }

    /// Appends the first `parts` parts, encoded as a page.
    pub(crate) fn encode(&self, parts: usize, out: &mut impl Encode) {
        let count = self.view_of(parts).count();
        out.bytes(&[LEAF_KIND, 0]);
        out.u16(count as u16);
        out.u32(self.encoded_len(parts) as u32);
        out.u64(self.first.main);
        let mut cells = HEADER_BYTES + SLOT_BYTES * count;
        for part in self.parts.iter(parts) {
            for slot in &part.slots {
                let delta = (slot.key.main - self.first.main) as u32;
                let offset = (cells + slot.offset as usize) as u16;
                let mut bytes = [0; SLOT_BYTES];
                bytes[..4].copy_from_slice(&delta.to_le_bytes());
                bytes[4..].copy_from_slice(&offset.to_le_bytes());
                out.bytes(&bytes);
            }
            cells += part.cell_bytes();
        }
        for part in self.parts.iter(parts) {
            part.encode_cells(out);
        }
    }
}

/// The size of a leaf that is being filled, for deciding whether another record fits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafSize {
    pub(crate) first: Key,
    pub(crate) bytes: usize,
    pub(crate) count: usize,
}

impl LeafSize {
    /// An empty leaf that begins with `first`.
    pub(crate) fn new(first: Key) -> LeafSize {
        LeafSize { first, bytes: HEADER_BYTES, count: 0 }
    }

    /// Whether the leaf takes a record of `encoded_len` bytes. It grows beyond [`LEAF_BYTES`] while
    /// its padding exceeds 1/8 of its length, or if two records then need one block less.
    pub(crate) fn has_space(&self, key: Key, encoded_len: usize) -> bool {
        let saves_space = || {
            let saves_block =
                padding(self.bytes) + padding(HEADER_BYTES + encoded_len) + HEADER_BYTES
                    >= BLOCK_BYTES;
            padding(self.bytes) > self.bytes / 8 || (self.count == 1 && saves_block)
        };
        let is_encodable = self.bytes + SLOT_BYTES <= usize::from(u16::MAX)
            && key.main - self.first.main <= u64::from(u32::MAX);
        self.count == 0
            || (is_encodable && (self.bytes + encoded_len <= LEAF_BYTES || saves_space()))
    }

    pub(crate) fn add(&mut self, encoded_len: usize) {
        self.bytes += encoded_len;
        self.count += 1;
    }
}

/// A leaf, in memory or on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeafView<'a> {
    Memory { leaf: &'a MemLeaf, parts: usize, count: usize },
    Disk(DiskLeaf<'a>),
}

/// An encoded history leaf, searched in place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskLeaf<'a> {
    block: u32,
    base: u64,
    count: usize,
    /// The page, without the unused end after the last cell.
    bytes: &'a [u8],
}

impl<'a> LeafView<'a> {
    /// Checks that a page is a history leaf. `block` is its block, for errors.
    pub(crate) fn parse(bytes: &'a [u8], block: u32, pages: &Pages) -> Result<Self, Error> {
        let view = DiskLeaf::parse(bytes, block).map(LeafView::Disk);
        view.ok_or_else(|| {
            pages.corrupt(
                block,
                "the block is not a valid leaf with records",
                u64::from(LEAF_KIND),
                0,
            )
        })
    }

    #[inline]
    pub(crate) fn count(self) -> usize {
        match self {
            LeafView::Memory { count, .. } => count,
            LeafView::Disk(leaf) => leaf.count,
        }
    }

    /// The record at `index`, which must be below the count.
    pub(crate) fn record(self, index: usize, pages: &Pages) -> Result<RawRecord<'a>, Error> {
        match self {
            LeafView::Memory { leaf, parts, .. } => {
                let at = leaf.parts.partition_point(parts, |s| s.start <= index) - 1;
                let part = leaf.parts.get(at).expect("the index from partition_point is in bounds");
                Ok(part.record(index - part.start))
            }
            LeafView::Disk(leaf) => leaf.record(index).ok_or_else(|| {
                pages.corrupt(leaf.block, "a record in a leaf cannot be decoded", index as u64, 0)
            }),
        }
    }

    /// The first record whose key is at least `key`.
    pub(crate) fn lower_bound(self, key: Key, pages: &Pages) -> Result<usize, Error> {
        match self {
            LeafView::Memory { leaf, parts, .. } => {
                let after = leaf.parts.partition_point(parts, |s| {
                    s.slots.first().is_some_and(|slot| slot.key <= key)
                });
                let Some(before) = after.checked_sub(1) else { return Ok(0) };
                let part =
                    leaf.parts.get(before).expect("the index from partition_point is in bounds");
                Ok(part.start + part.lower_bound(key))
            }
            LeafView::Disk(leaf) => leaf.lower_bound(key).ok_or_else(|| {
                pages.corrupt(leaf.block, "a record in a leaf cannot be decoded", key.main, 0)
            }),
        }
    }

    /// The length on disk, without the unused end of the last block.
    pub(crate) fn encoded_len(self) -> usize {
        match self {
            LeafView::Memory { leaf, parts, .. } => leaf.encoded_len(parts),
            LeafView::Disk(leaf) => leaf.bytes.len(),
        }
    }
}

impl<'a> DiskLeaf<'a> {
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8], block: u32) -> Option<Self> {
        let count = usize::from(u16_at(bytes, 2)?);
        let end = u32_at(bytes, 4)? as usize;
        let base = u64_at(bytes, 8)?;
        let bytes = bytes.get(..end)?;
        let valid = bytes.first() == Some(&LEAF_KIND)
            && count > 0
            && end >= HEADER_BYTES + count * SLOT_BYTES;
        valid.then_some(DiskLeaf { block, base, count, bytes })
    }

    #[inline]
    fn delta(&self, index: usize) -> Option<u32> {
        u32_at(self.bytes, HEADER_BYTES + SLOT_BYTES * index)
    }

    #[inline]
    fn offset(&self, index: usize) -> Option<usize> {
        u16_at(self.bytes, HEADER_BYTES + SLOT_BYTES * index + 4).map(usize::from)
    }

    #[inline(always)]
    fn key_and_rest(&self, index: usize) -> Option<(Key, Decoder<'a>)> {
        let start = self.offset(index)?;
        let end = if index + 1 < self.count { self.offset(index + 1)? } else { self.bytes.len() };
        let mut cell = Decoder::new(self.bytes.get(start..end)?);
        let main = self.base.checked_add(u64::from(self.delta(index)?))?;
        let key = Key { main, sub: cell.varint()?, kind: cell.u8()? };
        Some((key, cell))
    }

    /// Starts loading the cell at `index` into the CPU cache, if there is one.
    #[inline]
    pub(crate) fn prefetch(&self, index: usize) {
        if index < self.count
            && let Some(byte) = self.offset(index).and_then(|offset| self.bytes.get(offset))
        {
            prefetch_line(byte);
        }
    }

    #[inline(always)]
    pub(crate) fn record(&self, index: usize) -> Option<RawRecord<'a>> {
        let (key, mut cell) = self.key_and_rest(index)?;
        let head_len = usize::try_from(cell.varint()?).ok()?;
        let tag = cell.varint()?;
        let head = cell.bytes(head_len)?;
        let value = Value::decode(tag, &mut cell)?;
        cell.rest().is_empty().then_some(RawRecord { key, head, value })
    }

    /// Starts loading the first bytes of that cell, and its end if it is short.
    #[inline]
    pub(crate) fn prefetch_cell(&self, index: usize) {
        let cell = self.offset(index).and_then(|offset| self.bytes.get(offset..));
        cell.unwrap_or_default().iter().step_by(CACHE_LINE_BYTES).take(4).for_each(prefetch_line);
    }

    /// The probable index of `key`, from the slots and the separators alone. It is below the count.
    #[inline]
    pub(crate) fn estimate(&self, key: Key, Range { start, end }: &Range<Key>) -> Option<usize> {
        let same = if start.main == end.main { 0..self.count } else { self.with_main(key.main)? };
        let first = if start.main == key.main { start.sub } else { 0 };
        let mut offset = key.sub.saturating_sub(first);
        if end.main == key.main {
            // Sweeps leave gaps.
            offset =
                offset.saturating_mul(same.len() as u64) / end.sub.saturating_sub(first).max(1);
        }
        Some(same.start + offset.min(same.len().checked_sub(1)? as u64) as usize)
    }

    /// The record with this key. `None` if there is none, or if the leaf is corrupt.
    #[inline]
    pub(crate) fn find_near(&self, key: Key, mut index: usize) -> Option<RawRecord<'a>> {
        for _ in 0..NEAR_RECORDS {
            let record = self.record(index)?;
            index = match record.key.cmp(&key) {
                Ordering::Equal => return Some(record),
                Ordering::Less => Some(index + 1).filter(|next| *next < self.count)?,
                Ordering::Greater => index.checked_sub(1)?,
            };
        }
        let index = self.lower_bound(key).filter(|index| *index < self.count)?;
        self.record(index).filter(|record| record.key == key)
    }

    /// The indexes of the records with this `main`.
    #[inline]
    fn with_main(&self, main: u64) -> Option<Range<usize>> {
        let Some(delta) = main.checked_sub(self.base) else { return Some(0..0) };
        let Ok(delta) = u32::try_from(delta) else { return Some(self.count..self.count) };
        // Usually each `main` has exactly one record, and none is missing. The delta is then the
        // index of the record, and no search is needed.
        let guess = delta as usize;
        let is_match = guess < self.count && self.delta(guess)? == delta;
        let low = match guess.checked_sub(1) {
            None if is_match => 0,
            Some(before) if is_match && self.delta(before)? < delta => guess,
            _ => self.lower_bound_delta(delta)?,
        };
        let mut high = low;
        while high < self.count && self.delta(high)? == delta {
            high += 1;
        }
        Some(low..high)
    }

    fn lower_bound(&self, key: Key) -> Option<usize> {
        let Range { start: mut low, end: mut high } = self.with_main(key.main)?;
        while low < high {
            let middle = low.midpoint(high);
            if self.key_and_rest(middle)?.0 < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Some(low)
    }

    /// The first record whose delta is at least `wanted`.
    fn lower_bound_delta(&self, wanted: u32) -> Option<usize> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            if self.delta(middle)? < wanted {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Some(low)
    }
}

/// Starts loading what [`DiskLeaf::estimate`] will probably read.
#[inline]
pub(crate) fn prefetch_slots(bytes: &[u8], key: Key, keys: &Range<Key>) {
    if keys.start.main == keys.end.main {
        let index = key.sub.wrapping_sub(keys.start.sub) as u16;
        let slot = bytes.get(HEADER_BYTES + SLOT_BYTES * usize::from(index));
        bytes.first().into_iter().chain(slot).for_each(prefetch_line);
    } else {
        bytes.iter().step_by(CACHE_LINE_BYTES).take(8).for_each(prefetch_line);
    }
}

/// Prefetches the bytes of a leaf that a lookup of `main` will need: the header, the slot, and both
/// ends of the cell. `mains` is the range of the leaf's `main` parts. If all are equal, pass the
/// `sub` parts instead.
///
/// Each of these is usually a cache miss, and each holds the position of the next, so a lookup
/// would wait for one miss after the other. If the keys are dense and the records have similar
/// lengths, the range predicts where all of them are, and the CPU loads them in parallel. Otherwise
/// some loads are useless, but nothing waits for them.
#[inline]
pub(crate) fn prefetch_record(bytes: &[u8], main: u64, mains: Range<u64>) {
    let (index, count) = (main.wrapping_sub(mains.start), mains.end.wrapping_sub(mains.start));
    if index >= count || count > (bytes.len() / SLOT_BYTES) as u64 {
        return;
    }
    let (index, count) = (index as usize, count as usize);
    let slot = HEADER_BYTES + SLOT_BYTES * index;
    // On average, half a record's space at the end is unused.
    let cells = HEADER_BYTES + SLOT_BYTES * count;
    let len = bytes.len().saturating_sub(cells) * 2 / (count * 2 + 1);
    let (start, end) = (cells + len * index, cells + len * (index + 1));
    let previous_line = |at: usize| at.saturating_sub(CACHE_LINE_BYTES);
    for at in
        [0, slot, previous_line(start), start, start + CACHE_LINE_BYTES, previous_line(end), end]
    {
        bytes.get(at).into_iter().for_each(prefetch_line);
    }
}

/// Copies a leaf from disk into memory, to append to it. `block` is its block, for errors.
pub(crate) fn reopen(
    view: LeafView<'_>,
    block: u32,
    pages: &Pages,
) -> Result<(MemLeaf, LeafSize), Error> {
    let first = view.record(0, pages)?.key;
    let mut size = LeafSize::new(first);
    let mut part = LeafPart::default();
    for index in 0..view.count() {
        let record = view.record(index, pages)?;
        if part.slots.last().is_some_and(|slot| slot.key >= record.key) {
            return Err(pages.corrupt(
                block,
                "the keys of the newest leaf are out of order",
                index as u64,
                0,
            ));
        }
        size.add(record.encoded_len());
        part.push(&record);
    }
    let leaf = MemLeaf::new(first);
    leaf.parts.push(part);
    Ok((leaf, size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_leaf(mains: &[u64]) -> Vec<u8> {
        let first = Key::new(mains[0], 0, 0);
        let mut part = LeafPart::default();
        for (sub, &main) in mains.iter().enumerate() {
            let key = Key::new(main, sub as u64, 1);
            part.push(&RawRecord { key, head: b"head", value: Value::Inline(b"value") });
        }
        let mut bytes = Vec::new();
        MemLeaf::from_sweep(first, part).encode(1, &mut bytes);
        bytes
    }

    #[test]
    fn a_lookup_matches_a_linear_search() {
        let dense: Vec<u64> = (100..400).collect();
        let skewed: Vec<u64> = (0..200).map(|i| 10 + i * i * i / 7).collect();
        let equal = vec![7; 50];
        for mains in [dense, skewed, equal, vec![3], vec![3, 1_000_000]] {
            let bytes = disk_leaf(&mains);
            let leaf = DiskLeaf { block: 9, base: mains[0], count: mains.len(), bytes: &bytes };
            for main in (0..500).chain(mains.iter().flat_map(|&m| [m - 1, m, m + 1])) {
                for sub in [0, 1, 25, 49, u64::MAX] {
                    let key = Key::new(main, sub, 1);
                    let wanted = mains
                        .iter()
                        .enumerate()
                        .position(|(sub, &main)| Key::new(main, sub as u64, 1) >= key);
                    assert_eq!(leaf.lower_bound(key), Some(wanted.unwrap_or(mains.len())), "{key}");
                }
            }
        }
    }

    #[test]
    fn records_round_trip_through_a_part() {
        let extent = Extent::new(&[5; 9000]);
        let mut part = LeafPart::default();
        let records = [
            RawRecord { key: Key::new(1, 0, 0), head: b"", value: Value::Inline(b"") },
            RawRecord { key: Key::new(1, 1, 9), head: b"a", value: Value::Memory(&extent) },
            RawRecord { key: Key::new(9, 0, 1), head: b"bc", value: Value::Inline(b"xyz") },
        ];
        let mut len = 0;
        for record in &records {
            part.push(record);
            len += record.encoded_len();
        }
        assert_eq!(len, part.cell_bytes() + SLOT_BYTES * 3);
        for (index, record) in records.iter().enumerate() {
            let found = part.record(index);
            assert_eq!((found.key, found.head), (record.key, record.head));
            assert_eq!(found.value.len(), record.value.len());
            assert_eq!(part.lower_bound(record.key), index);
        }
    }
}
