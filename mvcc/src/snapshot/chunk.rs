//! The framing of a snapshot chunk. All numbers are little-endian.
//!
//! A snapshot stream consists of an *opening* chunk with the snapshot's metadata, chunks of *cells*
//! (table rows and versions of keys), and an empty *closing* chunk.
//!
//! | offset | size | meaning |
//! |---|---|---|
//! | 0 | 8 | `revdsnap` |
//! | 8 | 1 | format, 1 |
//! | 9 | 1 | kind: 0 opening, 1 cells, 2 closing |
//! | 10 | 2 | zeros |
//! | 12 | 4 | length of the payload |
//! | 16 | 8 | snapshot id: the hash of the opening's payload |
//! | 24 | 8 | number of cells in all earlier chunks |
//! | 32 | 8 | hash of the stream before this chunk |
//! | 40 | | payload |
//! | | 4 | CRC-32C of everything before it |

use revd_btree::{HEAD_BYTES_MAX, VALUE_BYTES_MAX};

use super::error::ChunkError;
use super::extend_hash;

const MAGIC: &[u8; 8] = b"revdsnap";
pub(super) const FORMAT: u8 = 1;
/// The size of a chunk header, which is enough to determine the chunk's length.
pub const SNAPSHOT_HEADER_BYTES: usize = 40;
const CHECKSUM_BYTES: usize = 4;
/// The largest size that can be requested for a chunk. A single cell may be longer.
pub(super) const BUDGET_MAX: usize = 64 << 20;
/// The size of the largest cell: the largest value and head, plus the cell's own fields.
const PAYLOAD_MAX: usize = VALUE_BYTES_MAX + HEAD_BYTES_MAX + 64;
/// The maximum size of the application's metadata. An import stores it, together with its progress,
/// in the tree's size-limited checkpoint metadata.
pub(super) const METADATA_BYTES_MAX: usize = 60 << 10;

/// The kind of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The first chunk: revision, floor and metadata.
    Opening,
    /// At least one cell.
    Cells,
    /// The last chunk. Its count and hash are those of the whole stream.
    Closing,
}

/// The position of a chunk in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamPos {
    pub(super) id: u64,
    pub(super) cells: u64,
    pub(super) hash: u64,
}

/// A chunk whose checksum has been verified.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk<'a> {
    pub(super) kind: Kind,
    pub(super) before: StreamPos,
    pub(super) payload: &'a [u8],
}

/// Allocates a chunk buffer, with the header zeroed and capacity for `payload` bytes.
pub(super) fn new_buffer(payload: usize) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(SNAPSHOT_HEADER_BYTES + payload + CHECKSUM_BYTES);
    buffer.resize(SNAPSHOT_HEADER_BYTES, 0);
    buffer
}

/// Fills in the header and checksum of a buffer from [`new_buffer`], after the payload was
/// appended.
pub(super) fn seal(mut buffer: Vec<u8>, kind: Kind, before: StreamPos) -> Vec<u8> {
    let payload = buffer.len() - SNAPSHOT_HEADER_BYTES;
    let len = u32::try_from(payload).expect("a payload is at most 65 MiB long");
    buffer[..8].copy_from_slice(MAGIC);
    buffer[8] = FORMAT;
    buffer[9] = kind as u8;
    buffer[12..16].copy_from_slice(&len.to_le_bytes());
    buffer[16..24].copy_from_slice(&before.id.to_le_bytes());
    buffer[24..32].copy_from_slice(&before.cells.to_le_bytes());
    buffer[32..40].copy_from_slice(&before.hash.to_le_bytes());
    let checksum = crc32c::crc32c(&buffer);
    buffer.extend_from_slice(&checksum.to_le_bytes());
    buffer
}

/// Returns the length of the chunk that starts with `header`. Use it to read chunks from a file or
/// a connection.
///
/// # Errors
/// [`ChunkError`] if `header` is shorter than [`SNAPSHOT_HEADER_BYTES`], or is not a valid chunk
/// header.
pub fn snapshot_chunk_len(header: &[u8]) -> Result<usize, ChunkError> {
    if header.len() < SNAPSHOT_HEADER_BYTES {
        let expected = SNAPSHOT_HEADER_BYTES;
        return Err(ChunkError::Length { expected, found: header.len() });
    }
    if header[..8] != *MAGIC {
        return Err(ChunkError::Magic);
    }
    if header[8] != FORMAT {
        return Err(ChunkError::Format { found: header[8], known: FORMAT });
    }
    let len = header[12..16].try_into().map(u32::from_le_bytes).expect("the slice is 4 bytes long");
    let payload = usize::try_from(len).unwrap_or(usize::MAX);
    if payload > PAYLOAD_MAX {
        return Err(ChunkError::TooLarge { bytes: payload, limit: PAYLOAD_MAX });
    }
    Ok(SNAPSHOT_HEADER_BYTES + payload + CHECKSUM_BYTES)
}

/// Returns the revision of the snapshot whose first chunk is `bytes`.
///
/// # Errors
/// [`ChunkError`] if the chunk is corrupt, or is not the first one.
pub fn snapshot_revision(bytes: &[u8]) -> Result<i64, ChunkError> {
    let opening = match Chunk::open(bytes)? {
        Chunk { kind: Kind::Opening, payload, .. } => Opening::decode(payload),
        _ => Err("the stream does not start with its first chunk"),
    };
    opening.map(|it| it.revision).map_err(|what| ChunkError::Malformed { cell: 0, what })
}

impl<'a> Chunk<'a> {
    /// Parses a chunk and verifies its checksum.
    pub(super) fn open(bytes: &'a [u8]) -> Result<Self, ChunkError> {
        let expected = snapshot_chunk_len(bytes)?;
        if bytes.len() != expected {
            return Err(ChunkError::Length { expected, found: bytes.len() });
        }
        let (sealed, checksum) = bytes.split_at(expected - CHECKSUM_BYTES);
        let found = checksum.try_into().map(u32::from_le_bytes).expect("the slice is 4 bytes long");
        let expected = crc32c::crc32c(sealed);
        if found != expected {
            return Err(ChunkError::Checksum { expected, found });
        }
        let number = |at: usize| {
            u64::from_le_bytes(bytes[at..at + 8].try_into().expect("the slice is 8 bytes long"))
        };
        let before = StreamPos { id: number(16), cells: number(24), hash: number(32) };
        let malformed = |what| ChunkError::Malformed { cell: before.cells, what };
        let kind = match sealed[9] {
            0 => Kind::Opening,
            1 => Kind::Cells,
            2 => Kind::Closing,
            _ => return Err(malformed("unknown kind of chunk")),
        };
        if sealed[10..12] != [0, 0] {
            return Err(malformed("reserved header bytes are not zero"));
        }
        Ok(Self { kind, before, payload: &sealed[SNAPSHOT_HEADER_BYTES..] })
    }
}

/// The payload of the first chunk: revision i64, compaction floor i64, and the application's
/// metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Opening {
    pub(super) revision: i64,
    /// The compaction floor; -1 if the store was never compacted.
    pub(super) compacted: i64,
    pub(super) metadata: Vec<u8>,
}

impl Opening {
    pub(super) fn encode(&self) -> Vec<u8> {
        let numbers = [self.revision.to_le_bytes(), self.compacted.to_le_bytes()];
        [&numbers.concat()[..], &self.metadata].concat()
    }

    /// Decodes the payload of the first chunk. The error says what is wrong.
    pub(super) fn decode(payload: &[u8]) -> Result<Self, &'static str> {
        let short = "the first chunk's payload is truncated";
        let (revision, rest) = payload.split_first_chunk().ok_or(short)?;
        let (compacted, metadata) = rest.split_first_chunk().ok_or(short)?;
        let (revision, compacted) = (i64::from_le_bytes(*revision), i64::from_le_bytes(*compacted));
        if revision < 1 || compacted < -1 || compacted > revision {
            return Err("the first chunk has an invalid revision or compact revision");
        }
        if metadata.len() > METADATA_BYTES_MAX {
            return Err("the application's snapshot metadata is too long");
        }
        Ok(Self { revision, compacted, metadata: metadata.to_vec() })
    }

    /// The snapshot id, which is also the initial value of the stream hash.
    pub(super) fn id(&self) -> u64 {
        extend_hash(0, &self.encode())
    }
}
