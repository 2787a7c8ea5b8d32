//! Record positions (main revision, sub-revision and tombstone flag), and their encodings.
//!
//! A packed position takes 12 bytes, where a struct with a `u64` and a `u32` takes 16.

use std::cmp::Ordering;

use crate::encode::{put_varint, take_varint};

/// The low half of `main`, its high half with the size in the top byte, and `sub_and_kind`.
pub(crate) type PackedPos = [u32; 3];

/// A size keeps this many bits after its highest one.
const SIZE_BITS: u32 = 3;

/// The position of a record in the history tree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordPos {
    pub(crate) main: u64,
    /// `sub << 1`, plus 1 for a tombstone. This takes half the space of two fields.
    pub(super) sub_and_kind: u32,
    /// See [`RecordPos::bytes`]. It takes a byte that is unused otherwise, and is not compared.
    pub(super) size: u8,
}

impl PartialEq for RecordPos {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RecordPos {}

impl PartialOrd for RecordPos {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RecordPos {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.main, self.sub_and_kind).cmp(&(other.main, other.sub_and_kind))
    }
}

/// Numbers the values that have `bits` bits after their highest one, and rounds others down.
pub(crate) fn to_class(number: u64, bits: u32) -> u64 {
    let shift = (number | 1 << bits).ilog2() - bits;
    (u64::from(shift) << bits) + (number >> shift)
}

/// The lowest number of a class of [`to_class`].
pub(crate) fn from_class(class: u64, bits: u32) -> u64 {
    let shift = (class >> bits).saturating_sub(1);
    (class - (shift << bits)) << shift
}

impl RecordPos {
    /// The exclusive upper bound on revisions, so that they fit in 7 bytes. At 1,000,000 revisions
    /// per second it is reached after more than 2,000 years.
    pub(crate) const MAIN_END: u64 = 1 << 56;
    /// The exclusive upper bound on sub-revisions.
    pub(crate) const SUB_END: u64 = 1 << 31;

    /// # Panics
    /// If `main` or `sub` is out of bounds. Callers validate numbers read from a file first.
    pub(crate) fn new(main: u64, sub: u64, is_tombstone: bool) -> Self {
        assert!(main < Self::MAIN_END, "revision {main} is out of bounds");
        assert!(sub < Self::SUB_END, "sub-revision {sub} of revision {main} is out of bounds");
        Self { main, sub_and_kind: (sub as u32) << 1 | u32::from(is_tombstone), size: 0 }
    }

    /// Adds the size of the record's key and value.
    pub(crate) fn with_bytes(self, bytes: usize) -> Self {
        Self { size: to_class(bytes as u64, SIZE_BITS) as u8, ..self }
    }

    /// The size of the record's key and value, rounded down by up to a ninth. Only the positions in
    /// the index have it.
    pub(crate) fn bytes(self) -> u64 {
        from_class(self.size.into(), SIZE_BITS)
    }

    /// The same size, rounded up by less than an eighth. Quotas count it, so all members of a
    /// cluster must agree on the classes.
    pub(crate) fn bytes_max(self) -> u64 {
        from_class(u64::from(self.size) + 1, SIZE_BITS) - 1
    }

    pub(crate) fn sub(self) -> u64 {
        u64::from(self.sub_and_kind >> 1)
    }

    pub(crate) fn is_tombstone(self) -> bool {
        self.sub_and_kind & 1 == 1
    }

    /// A 12-byte encoding whose byte order matches the order of positions.
    pub(crate) fn sortable(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&self.main.to_be_bytes());
        bytes[8..].copy_from_slice(&self.sub_and_kind.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`RecordPos::sortable`].
    pub(crate) fn from_sortable(bytes: [u8; 12]) -> Self {
        let [main @ .., a, b, c, d] = bytes;
        let sub_and_kind = u32::from_be_bytes([a, b, c, d]);
        Self { main: u64::from_be_bytes(main), sub_and_kind, size: 0 }
    }

    /// Appends the form that an image has. Its revision counts from `base`.
    pub(crate) fn encode(self, base: u64, out: &mut Vec<u8>) {
        put_varint(self.main - base, out);
        put_varint(self.sub_and_kind.into(), out);
        out.push(self.size);
    }

    /// Consumes the output of [`RecordPos::encode`].
    #[inline(always)]
    pub(crate) fn decode(base: u64, rest: &mut &[u8]) -> Option<Self> {
        let main = base.checked_add(take_varint(rest)?).filter(|main| *main < Self::MAIN_END)?;
        let sub_and_kind = take_varint(rest)?.try_into().ok()?;
        Some(Self { main, sub_and_kind, size: *rest.split_off_first()? })
    }

    /// A number that has the order of the positions, and sorts faster.
    pub(crate) fn number(self) -> u128 {
        u128::from(self.main) << u32::BITS | u128::from(self.sub_and_kind)
    }

    pub(crate) fn pack(self) -> PackedPos {
        let both = self.main + u64::from(self.size) * Self::MAIN_END;
        [both as u32, (both >> 32) as u32, self.sub_and_kind]
    }

    pub(crate) fn unpack([low, high, sub_and_kind]: PackedPos) -> Self {
        let both = u64::from(high) << 32 | u64::from(low);
        Self { main: both % Self::MAIN_END, sub_and_kind, size: (both / Self::MAIN_END) as u8 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_rounded_down_by_up_to_a_ninth() {
        let last = RecordPos::new(RecordPos::MAIN_END - 1, 7, true);
        for bytes in (0..5_000).chain([65_535, 65_536, 1 << 27, (1 << 32) - 1]) {
            let pos = RecordPos::unpack(last.with_bytes(bytes as usize).pack());
            assert!(pos == last && (bytes - bytes / 9..=bytes).contains(&pos.bytes()), "{bytes}");
        }
    }
}
