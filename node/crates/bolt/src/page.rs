//! bbolt's page format.
//!
//! A page starts with a 16-byte header, followed by one 16-byte element for each record or child,
//! and then the keys and values. Content that does not fit continues in overflow pages directly
//! after it.
//!
//! | offset | header | leaf element | branch element |
//! |---|---|---|---|
//! | 0 | u64 page number | u32 flags, u32 key offset | u32 key offset, u32 key length |
//! | 8 | u16 type, u16 count | u32 key length | u64 child page number |
//! | 12 | u32 overflow pages | u32 value length | |
//!
//! Key offsets are relative to the start of the element.

/// The sizes of the page header and of each element.
pub(crate) const HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;

/// The page types.
pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
pub(crate) const META: u16 = 4;

/// The flag of a record whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;

/// The size of a bucket header: its root page number, and a sequence that etcd does not use.
pub(crate) const BUCKET_HEADER_BYTES: usize = 16;

/// The byte order of the machine that wrote the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ByteOrder {
    Little,
    Big,
}

impl ByteOrder {
    /// This and the following functions read a number at an offset, which must be in bounds.
    pub(crate) fn u16(self, bytes: &[u8], at: usize) -> u16 {
        let bytes = array(bytes, at);
        if self == Self::Little { u16::from_le_bytes(bytes) } else { u16::from_be_bytes(bytes) }
    }

    pub(crate) fn u32(self, bytes: &[u8], at: usize) -> u32 {
        let bytes = array(bytes, at);
        if self == Self::Little { u32::from_le_bytes(bytes) } else { u32::from_be_bytes(bytes) }
    }

    pub(crate) fn u64(self, bytes: &[u8], at: usize) -> u64 {
        let bytes = array(bytes, at);
        if self == Self::Little { u64::from_le_bytes(bytes) } else { u64::from_be_bytes(bytes) }
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the slice is exactly N bytes long")
}

/// Writes the header of a page.
pub(crate) fn write_header(out: &mut Vec<u8>, number: u64, kind: u16, count: usize, overflow: u64) {
    out.extend(number.to_le_bytes());
    out.extend(kind.to_le_bytes());
    out.extend(u16::try_from(count).expect("a page's element count fits in a u16").to_le_bytes());
    out.extend(
        u32::try_from(overflow).expect("the overflow page count fits in a u32").to_le_bytes(),
    );
}
