//! Encodes and decodes the file header, the commit record (which points to a checkpoint's tree
//! roots) and the two root slots (the fixed blocks that point to commit records), as FORMAT.md
//! describes them. The layout of nodes is in [`leaf`](crate::leaf), [`rows`](crate::rows) and
//! [`inner`](crate::inner).
//!
//! All numbers are little-endian. Decoders accept any bytes and return `None` for invalid input.
//! The caller then reports the file and the offset.

use revd_disk::Buffer;

use crate::Key;

/// The version of the format that this crate reads and writes.
pub(crate) const VERSION: u32 = 1;
/// The size of a block, the unit of allocation.
pub(crate) const BLOCK_BYTES: usize = 4096;
/// The block of the header.
pub(crate) const HEADER_BLOCK: u32 = 0;
/// The blocks of the two root slots. The root of checkpoint `n` is in slot `n % 2`.
pub(crate) const SLOT_BLOCKS: [u32; 2] = [1, 2];
/// The first block that can be assigned.
pub(crate) const FIRST_FREE_BLOCK: u32 = 3;

/// The length of a history leaf with small records. With 16 KiB, each leaf wastes half a record on
/// average: 0.9 % with records of 300 B, 3.1 % with 1 KiB (4 KiB would waste 12 %). The open leaf,
/// which each checkpoint writes again, is still cheap to write.
pub(crate) const LEAF_BYTES: usize = 16 * 1024;
/// The maximum length of a table's leaf. Nodes of tables are copied when they change, so they are
/// small.
pub(crate) const ROWS_BYTES: usize = BLOCK_BYTES;
/// The maximum length of an inner node of the history.
pub(crate) const HISTORY_INNER_BYTES: usize = 16 * 1024;
/// The maximum length of an inner node of a table.
pub(crate) const TABLE_INNER_BYTES: usize = BLOCK_BYTES;
/// After a longer value, the offset of the next cell would soon exceed its 16 bits.
const INLINE_VALUE_BYTES_MAX: usize = 63 * 1024;
/// Longer values of tables are stored in an extent.
pub(crate) const INLINE_ROW_BYTES: usize = ROWS_BYTES / 4;

/// An upper bound for records and rows: a file has at most 2^44 bytes, and each record takes
/// several.
const COUNT_MAX: u64 = 1 << 44;
/// The maximum length of a record's head.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum length of a record's value.
pub const VALUE_BYTES_MAX: usize = 64 << 20;
/// The maximum length of a row's value.
pub const ROW_BYTES_MAX: usize = 16 << 20;
/// The maximum length of a checkpoint's metadata.
pub const METADATA_BYTES_MAX: usize = 64 * 1024;
/// The number of blocks that one page of the allocation map covers.
pub(crate) const MAP_PAGE_BLOCKS: u32 = BLOCK_BYTES as u32 * 8;

const HEADER_MAGIC: [u8; 8] = *b"revdtree";
const SLOT_MAGIC: [u8; 8] = *b"revdroot";
pub(crate) const COMMIT_MAGIC: [u8; 8] = *b"revdcomm";

pub(crate) const HEADER_BYTES: usize = 36;
pub(crate) const SLOT_BYTES: usize = 32;
/// The length of an encoded [`Key`].
pub(crate) const KEY_BYTES: usize = 17;
/// The length of an encoded [`Pointer`].
pub(crate) const POINTER_BYTES: usize = 10;

/// The number of blocks that hold `bytes` bytes.
pub(crate) fn blocks_of(bytes: usize) -> u32 {
    bytes.div_ceil(BLOCK_BYTES) as u32
}

/// The checksum of whole blocks or of a record.
pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// Consecutive blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) block: u32,
    pub(crate) blocks: u32,
}

impl Run {
    pub(crate) fn offset(self) -> u64 {
        u64::from(self.block) * BLOCK_BYTES as u64
    }

    pub(crate) fn bytes(self) -> u64 {
        u64::from(self.blocks) * BLOCK_BYTES as u64
    }

    /// The block after the last one.
    pub(crate) fn end(self) -> u32 {
        self.block + self.blocks
    }

    /// The first `blocks` blocks, or all if there are fewer.
    pub(crate) fn first(self, blocks: u64) -> Run {
        Run { blocks: blocks.min(self.blocks.into()) as u32, ..self }
    }

    /// The last `blocks` blocks, or all if there are fewer.
    pub(crate) fn last(self, blocks: u64) -> Run {
        let blocks = self.first(blocks).blocks;
        Run { block: self.end() - blocks, blocks }
    }

    /// Removes the first `blocks` blocks, if there are that many.
    pub(crate) fn split_off_first(&mut self, blocks: u32) -> Option<Run> {
        let rest = self.last(self.blocks.checked_sub(blocks)?.into());
        Some(std::mem::replace(self, rest).first(blocks.into()))
    }
}

pub(crate) fn total_blocks<'a>(runs: impl IntoIterator<Item = &'a Run>) -> u64 {
    runs.into_iter().map(|run| u64::from(run.blocks)).sum()
}

/// The unused end of the last block of `bytes` bytes.
pub(crate) fn padding(bytes: usize) -> usize {
    bytes.next_multiple_of(BLOCK_BYTES) - bytes
}

/// Whether a value of the history is stored in an extent. Sweeps, and scans of keys, skip extents.
/// But an extent takes whole blocks, so a value stays in its leaf where that saves space.
pub(crate) fn is_in_extent(len: usize) -> bool {
    // Two values save a block only if each leaves half of one unused.
    let padding_max = if len > LEAF_BYTES { BLOCK_BYTES / 2 } else { len / 128 };
    len > INLINE_VALUE_BYTES_MAX || (len > BLOCK_BYTES && padding(len) <= padding_max)
}

/// The blocks of a child and their checksum. The child is accepted only if the checksum matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pointer {
    pub(crate) block: u32,
    pub(crate) blocks: u16,
    pub(crate) crc: u32,
}

impl Pointer {
    pub(crate) fn run(self) -> Run {
        Run { block: self.block, blocks: u32::from(self.blocks) }
    }
}

/// Appends encoded values to a record.
pub(crate) trait Encode {
    fn bytes(&mut self, bytes: &[u8]);

    fn u8(&mut self, number: u8) {
        self.bytes(&[number]);
    }

    fn u16(&mut self, number: u16) {
        self.bytes(&number.to_le_bytes());
    }

    fn u32(&mut self, number: u32) {
        self.bytes(&number.to_le_bytes());
    }

    fn u64(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    /// Seven bits per byte, the lowest first. The last byte is below 128.
    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.u8(number as u8 | 0x80);
            number >>= 7;
        }
        self.u8(number as u8);
    }

    fn key(&mut self, key: Key) {
        self.u64(key.main);
        self.u64(key.sub);
        self.u8(key.kind);
    }

    /// `None` is encoded as ten zeros. Block 0 is the header, so no child can be there.
    fn pointer(&mut self, pointer: Option<Pointer>) {
        let pointer = pointer.unwrap_or(Pointer { block: 0, blocks: 0, crc: 0 });
        self.u32(pointer.block);
        self.u16(pointer.blocks);
        self.u32(pointer.crc);
    }
}

impl Encode for Vec<u8> {
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Encode for Buffer {
    fn bytes(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// The number of bytes that [`Encode::varint`] appends.
pub(crate) fn varint_len(number: u64) -> usize {
    (64 - (number | 1).leading_zeros() as usize).div_ceil(7)
}

/// Reads values from an encoded record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decoder<'a> {
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Decoder<'a> {
        Decoder { rest: bytes }
    }

    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub(crate) fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*taken)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Option<u64> {
        // The lengths of inline values take at most two bytes.
        let (number, rest) = match self.rest {
            [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
            [low, high @ ..0x80, rest @ ..] => {
                (u64::from(low & 0x7f) | u64::from(*high) << 7, rest)
            }
            rest => Decoder::new(rest).long_varint()?,
        };
        self.rest = rest;
        Some(number)
    }

    /// Takes `self` by value, so that the caller's decoder can stay in registers.
    fn long_varint(mut self) -> Option<(u64, &'a [u8])> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            if shift == 63 && byte > 1 {
                return None;
            }
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((number, self.rest));
            }
        }
        None
    }

    pub(crate) fn key(&mut self) -> Option<Key> {
        Some(Key { main: self.u64()?, sub: self.u64()?, kind: self.u8()? })
    }

    /// The outer `None` means invalid bytes, the inner `None` an empty pointer.
    pub(crate) fn pointer(&mut self) -> Option<Option<Pointer>> {
        let pointer = Pointer { block: self.u32()?, blocks: self.u16()?, crc: self.u32()? };
        if pointer == (Pointer { block: 0, blocks: 0, crc: 0 }) {
            return Some(None);
        }
        (pointer.block >= FIRST_FREE_BLOCK && pointer.blocks > 0).then_some(Some(pointer))
    }

    fn some_pointer(&mut self) -> Option<Pointer> {
        self.pointer().flatten()
    }
}

/// The number at offset `at`.
#[inline]
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|b| u16::from_le_bytes(*b))
}

/// The number at offset `at`.
#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|b| u32::from_le_bytes(*b))
}

/// The number at offset `at`.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|b| u64::from_le_bytes(*b))
}

/// The contents of the first block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u32,
    pub(crate) store_id: [u8; 16],
}

impl Header {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = HEADER_MAGIC.to_vec();
        bytes.u32(self.version);
        bytes.u32(BLOCK_BYTES as u32);
        bytes.extend_from_slice(&self.store_id);
        bytes.u32(checksum(&bytes));
        bytes.resize(BLOCK_BYTES, 0);
        bytes
    }

    /// `None` if the header is corrupt. The first bytes have the same meaning in every version, and
    /// a checksum protects them, so a corrupt version number is not taken for a newer version. The
    /// rest of the header may differ between versions and is not checked here.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Header> {
        let mut decoder = Decoder::new(bytes);
        let magic: [u8; 8] = decoder.array()?;
        let version = decoder.u32()?;
        let block_bytes = decoder.u32()?;
        let store_id = decoder.array()?;
        let crc = decoder.u32()?;
        if magic != HEADER_MAGIC || crc != checksum(bytes.get(..HEADER_BYTES - 4)?) {
            return None;
        }
        let is_as_written = block_bytes as usize == BLOCK_BYTES
            && bytes.get(HEADER_BYTES..)?.iter().all(|&byte| byte == 0);
        (version != VERSION || is_as_written).then_some(Header { version, store_id })
    }
}

/// A root slot, which points to the commit record of a checkpoint.
///
/// A *vacant* slot points to none. It repeats the checkpoint number of the other slot, so that
/// opening can detect when a later write to the vacant slot was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) sequence: u64,
    pub(crate) commit: Run,
    /// The checksum of all blocks of the commit record.
    pub(crate) crc: u32,
}

impl Slot {
    /// A vacant slot to pair with the slot of checkpoint `sequence`.
    pub(crate) fn vacant(sequence: u64) -> Slot {
        Slot { sequence, commit: Run { block: 0, blocks: 0 }, crc: 0 }
    }

    pub(crate) fn is_vacant(&self) -> bool {
        self.commit.blocks == 0
    }

    /// The index of this slot in [`SLOT_BLOCKS`].
    pub(crate) fn index(&self) -> usize {
        ((self.sequence + u64::from(self.is_vacant())) % 2) as usize
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(BLOCK_BYTES);
        bytes.extend_from_slice(&SLOT_MAGIC);
        bytes.u64(self.sequence);
        bytes.u32(self.commit.block);
        bytes.u32(self.commit.blocks);
        bytes.u32(self.crc);
        bytes.u32(checksum(&bytes));
        bytes.resize(BLOCK_BYTES, 0);
        bytes
    }

    pub(crate) fn decode(block: &[u8]) -> Option<Slot> {
        let mut decoder = Decoder::new(block);
        let magic: [u8; 8] = decoder.array()?;
        let sequence = decoder.u64()?;
        let commit = decoder.u32()?;
        let blocks = decoder.u32()?;
        let crc = decoder.u32()?;
        let valid = magic == SLOT_MAGIC
            && decoder.u32()? == checksum(block.get(..SLOT_BYTES - 4)?)
            && block.get(SLOT_BYTES..)?.iter().all(|&byte| byte == 0)
            && sequence > 0
            && if blocks == 0 { commit == 0 } else { commit >= FIRST_FREE_BLOCK };
        valid.then_some(Slot { sequence, commit: Run { block: commit, blocks }, crc })
    }
}

/// The number and size of the closed leaves of the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeafTotals {
    pub(crate) count: u64,
    /// The number of their blocks.
    pub(crate) blocks: u64,
    /// Their bytes, without the unused end of each last block.
    pub(crate) bytes: u64,
}

impl LeafTotals {
    /// Adds a leaf of this length.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.blocks += u64::from(blocks_of(bytes));
        self.bytes += bytes as u64;
    }

    /// Subtracts `old` and adds `new`.
    pub(crate) fn replace(&mut self, old: LeafTotals, new: LeafTotals) {
        // A corrupt file may hold wrong counts, which only `verify` detects.
        self.count = (self.count + new.count).saturating_sub(old.count);
        self.blocks = (self.blocks + new.blocks).saturating_sub(old.blocks);
        self.bytes = (self.bytes + new.bytes).saturating_sub(old.bytes);
    }
}

/// The commit record: the root of all trees in a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) sequence: u64,
    pub(crate) store_id: [u8; 16],
    /// Records in the history.
    pub(crate) records: u64,
    /// Rows in all tables.
    pub(crate) rows: u64,
    /// The closed leaves of the history.
    pub(crate) leaves: LeafTotals,
    /// The last key ever appended to the history.
    pub(crate) last_key: Option<Key>,
    /// The root of the history's inner nodes.
    pub(crate) base: Option<Pointer>,
    /// The leaf that is still being filled.
    pub(crate) open: Option<Pointer>,
    /// Closed leaves that `base` does not include yet, each with its first key.
    pub(crate) recent: Vec<(Key, Pointer)>,
    /// The roots of all tables with rows, in ascending order of their numbers.
    pub(crate) tables: Vec<(u8, Pointer)>,
    /// The pages of the allocation map: block and checksum of each.
    pub(crate) map: Vec<(u32, u32)>,
    /// The nodes and extents that this checkpoint wrote. Opening verifies each, because a crash
    /// before the sync may have lost any of them.
    pub(crate) manifest: Vec<Pointer>,
    /// The application's checkpoint metadata.
    pub(crate) metadata: Vec<u8>,
}

impl Commit {
    /// The length of an encoded record with this number of parts.
    pub(crate) fn encoded_len(
        recent: usize,
        tables: usize,
        map: usize,
        manifest: usize,
        metadata: usize,
    ) -> usize {
        8 + 8
            + 16
            + 8
            + 8
            + 3 * 8
            + 1
            + KEY_BYTES
            + 2 * POINTER_BYTES
            + 5 * 4
            + recent * (KEY_BYTES + POINTER_BYTES)
            + tables * (1 + POINTER_BYTES)
            + map * 8
            + manifest * POINTER_BYTES
            + metadata
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = COMMIT_MAGIC.to_vec();
        bytes.u64(self.sequence);
        bytes.extend_from_slice(&self.store_id);
        bytes.u64(self.records);
        bytes.u64(self.rows);
        bytes.u64(self.leaves.count);
        bytes.u64(self.leaves.blocks);
        bytes.u64(self.leaves.bytes);
        bytes.push(u8::from(self.last_key.is_some()));
        bytes.key(self.last_key.unwrap_or_default());
        bytes.pointer(self.base);
        bytes.pointer(self.open);
        for len in [self.recent.len(), self.tables.len(), self.map.len(), self.manifest.len()] {
            bytes.u32(len as u32);
        }
        bytes.u32(self.metadata.len() as u32);
        for (key, pointer) in &self.recent {
            bytes.key(*key);
            bytes.pointer(Some(*pointer));
        }
        for (table, pointer) in &self.tables {
            bytes.push(*table);
            bytes.pointer(Some(*pointer));
        }
        for (block, crc) in &self.map {
            bytes.u32(*block);
            bytes.u32(*crc);
        }
        for pointer in &self.manifest {
            bytes.pointer(Some(*pointer));
        }
        bytes.extend_from_slice(&self.metadata);
        bytes
    }

    /// Decodes a record. `bytes` may end with the zeros that fill the last block.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Commit> {
        let mut decoder = Decoder::new(bytes);
        if decoder.array()? != COMMIT_MAGIC {
            return None;
        }
        let mut commit = Commit {
            sequence: decoder.u64()?,
            store_id: decoder.array()?,
            records: decoder.u64()?,
            rows: decoder.u64()?,
            leaves: LeafTotals {
                count: decoder.u64()?,
                blocks: decoder.u64()?,
                bytes: decoder.u64()?,
            },
            ..Commit::default()
        };
        let has_last = decoder.u8()?;
        let last_key = decoder.key()?;
        commit.last_key = (has_last == 1).then_some(last_key);
        commit.base = decoder.pointer()?;
        commit.open = decoder.pointer()?;
        let mut lens = [0; 5];
        for len in &mut lens {
            *len = decoder.u32()? as usize;
        }
        let [recent, tables, map, manifest, metadata] = lens;
        // Checked before memory is allocated for these lengths.
        let len = Commit::encoded_len(recent, tables, map, manifest, metadata);
        if bytes.get(len..)?.iter().any(|&byte| byte != 0) {
            return None;
        }
        for _ in 0..recent {
            commit.recent.push((decoder.key()?, decoder.some_pointer()?));
        }
        for _ in 0..tables {
            commit.tables.push((decoder.u8()?, decoder.some_pointer()?));
        }
        for _ in 0..map {
            commit.map.push((decoder.u32()?, decoder.u32()?));
        }
        for _ in 0..manifest {
            commit.manifest.push(decoder.some_pointer()?);
        }
        commit.metadata = decoder.bytes(metadata)?.to_vec();
        let LeafTotals { count, blocks, bytes } = commit.leaves;
        let is_plausible = commit.records.max(commit.rows) < COUNT_MAX
            && blocks <= u64::from(u32::MAX)
            && count <= blocks
            && bytes <= blocks * BLOCK_BYTES as u64;
        let is_sorted = commit.tables.is_sorted_by(|a, b| a.0 < b.0)
            && commit.tables.iter().all(|(table, _)| *table < crate::Table::COUNT)
            && commit.recent.is_sorted_by(|a, b| a.0 < b.0);
        (has_last <= 1 && is_sorted && is_plausible).then_some(commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_decodes_to_its_number() {
        for number in [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), u64::MAX] {
            let mut bytes = Vec::new();
            bytes.varint(number);
            assert_eq!(bytes.len(), varint_len(number), "{number}");
            assert_eq!(Decoder::new(&bytes).varint(), Some(number));
        }
        assert_eq!(Decoder::new(&[0xff; 10]).varint(), None);
    }

    #[test]
    fn records_decode_and_truncated_ones_are_rejected() {
        let commit = Commit {
            sequence: 9,
            store_id: [7; 16],
            records: 3,
            rows: 2,
            leaves: LeafTotals { count: 2, blocks: 8, bytes: 32_000 },
            last_key: Some(Key::new(5, 6, 1)),
            base: Some(Pointer { block: 77, blocks: 4, crc: 1 }),
            open: None,
            recent: vec![(Key::new(2, 0, 0), Pointer { block: 90, blocks: 4, crc: 2 })],
            tables: vec![(3, Pointer { block: 99, blocks: 1, crc: 3 })],
            map: vec![(100, 4)],
            manifest: vec![Pointer { block: 77, blocks: 4, crc: 1 }],
            metadata: b"applied 12".to_vec(),
        };
        let bytes = commit.encode();
        assert_eq!(Commit::decode(&bytes), Some(commit));
        for len in 0..bytes.len() {
            assert_eq!(Commit::decode(&bytes[..len]), None);
        }
        let slot = Slot { sequence: 9, commit: Run { block: 101, blocks: 1 }, crc: 0xabcd };
        assert_eq!(Slot::decode(&slot.encode()), Some(slot));
        let header = Header { version: VERSION, store_id: [3; 16] };
        assert_eq!(Header::decode(&header.encode()), Some(header));
    }
}
