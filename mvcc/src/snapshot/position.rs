//! The position at which an interrupted snapshot stream resumes.

use revd_btree::Key;

const FORMAT: u8 = 1;

/// The progress of an import, which the exporter needs in order to resume.
///
/// A stream can be resumed only within the history. The table rows before it are few, and only they
/// may differ between two snapshots with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The snapshot id.
    pub(super) id: u64,
    /// The last imported history record.
    pub(super) after: Key,
    /// The number of cells up to that record.
    pub(super) cells: u64,
    /// The stream hash up to that record.
    pub(super) hash: u64,
}

impl SnapshotPosition {
    /// The length of an encoded position.
    pub const BYTES: usize = 42;

    /// Encodes the position for the exporter: format 1, then id, main, sub (u64 each), kind (u8),
    /// cells, hash (u64 each), little-endian.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[0] = FORMAT;
        let numbers = [
            (1, self.id),
            (9, self.after.main),
            (17, self.after.sub),
            (26, self.cells),
            (34, self.hash),
        ];
        for (at, number) in numbers {
            bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
        }
        bytes[25] = self.after.kind;
        bytes
    }

    /// Decodes a position; `None` if `bytes` is invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::BYTES] = bytes.try_into().ok()?;
        let number = |at: usize| {
            u64::from_le_bytes(bytes[at..at + 8].try_into().expect("the slice is 8 bytes long"))
        };
        let after = Key { main: number(9), sub: number(17), kind: bytes[25] };
        let position = Self { id: number(1), after, cells: number(26), hash: number(34) };
        (bytes[0] == FORMAT).then_some(position)
    }
}
