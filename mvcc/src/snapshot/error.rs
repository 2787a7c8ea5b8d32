//! Errors of snapshot export and import.

use thiserror::Error;

use crate::error::{Fatal, OpenError};

/// Why an export failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The store has cancelled its exports
    /// ([`Store::release_exports`](crate::Store::release_exports)).
    #[error("snapshot export was cancelled to free disk space, or because the store was replaced")]
    Released,
    /// The store has reached its limit of concurrent exports.
    #[error("too many concurrent snapshot exports: the limit is {0}")]
    TooMany(usize),
    /// The application's metadata is too long for a snapshot.
    #[error("snapshot metadata of {bytes} bytes exceeds the limit of {limit}")]
    NoteTooLong {
        /// The length of the metadata.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The position belongs to another snapshot.
    #[error("cannot resume snapshot {expected:016x} from a position in snapshot {found:016x}")]
    OtherSnapshot {
        /// The id of this snapshot.
        expected: u64,
        /// The id of the other snapshot.
        found: u64,
    },
    /// Storage failed.
    #[error(transparent)]
    Fatal(#[from] Fatal),
}

/// Why a chunk was rejected. The import is unchanged. A *cell* is one table row or one version of a
/// key; the messages call both records.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChunkError {
    /// The chunk is truncated or has trailing bytes.
    #[error("snapshot chunk has {found} bytes, expected {expected}")]
    Length {
        /// The length that the header declares, or the header's size if it is truncated itself.
        expected: usize,
        /// The number of bytes.
        found: usize,
    },
    /// The data does not start with the chunk magic number.
    #[error("not a snapshot chunk: wrong magic number")]
    Magic,
    /// The format of the chunk is unknown.
    #[error("snapshot chunk has format {found}, but this release supports format {known}")]
    Format {
        /// The format of the chunk.
        found: u8,
        /// The format that this crate reads and writes.
        known: u8,
    },
    /// The length in the header exceeds the limit.
    #[error("snapshot chunk declares {bytes} bytes, which exceeds the limit of {limit}")]
    TooLarge {
        /// The length of the payload according to the header.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The checksum does not match, so the chunk is corrupt.
    #[error("snapshot chunk is corrupt: stored checksum {found:08x}, computed {expected:08x}")]
    Checksum {
        /// The computed checksum.
        expected: u32,
        /// The checksum stored in the chunk.
        found: u32,
    },
    /// The chunk belongs to another snapshot.
    #[error("received a chunk of snapshot {found:016x} while importing {expected:016x}")]
    OtherSnapshot {
        /// The id of the snapshot that is being imported.
        expected: u64,
        /// The snapshot id in the chunk.
        found: u64,
    },
    /// A chunk is missing, repeated or out of order.
    #[error("snapshot chunk is out of order: it starts at record {found}, expected {expected}")]
    OutOfOrder {
        /// The number of cells imported so far.
        expected: u64,
        /// The number of cells that precede this chunk.
        found: u64,
    },
    /// The imported cells differ from those that the exporter sent before this chunk.
    #[error("snapshot hash after {cells} records is {found:016x}, expected {expected:016x}")]
    Hash {
        /// The number of cells imported so far.
        cells: u64,
        /// The hash of the imported cells.
        expected: u64,
        /// The hash in the chunk.
        found: u64,
    },
    /// The checksums are correct, but the content is invalid.
    #[error("the snapshot is malformed at record {cell}: {what}")]
    Malformed {
        /// The index of the cell, from 0.
        cell: u64,
        /// Why it is invalid.
        what: &'static str,
    },
    /// The snapshot is already complete.
    #[error("a chunk arrived after the end of the snapshot")]
    Ended,
}

/// Why an import failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The chunk was rejected. Nothing was changed, and the import can continue with the correct
    /// chunk.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// A record is invalid.
    #[error("the record at revision {main}.{sub} is invalid: {what}")]
    Record {
        /// The revision.
        main: u64,
        /// The sub-revision.
        sub: u64,
        /// Why it is invalid.
        what: &'static str,
    },
    /// The staging file cannot be created.
    #[error("cannot create the snapshot's staging file: {0}")]
    Create(#[from] OpenError),
    /// The staging file cannot be found, removed or renamed.
    #[error("cannot access, remove or install the snapshot's staging file: {0}")]
    Disk(#[from] revd_disk::Error),
    /// A write to the tree failed, because the disk is full or has failed. This import cannot
    /// continue; [`Import::begin`](crate::Import::begin) resumes from what is durable.
    #[error("cannot write the snapshot: {0}")]
    Write(#[from] revd_btree::Error),
    /// An earlier write has failed.
    #[error("an earlier write failed: restart the snapshot import")]
    Failed,
    /// The last chunk has not arrived yet.
    #[error("the snapshot is incomplete: only {cells} records were received")]
    Unfinished {
        /// The number of table rows and key versions imported so far.
        cells: u64,
    },
}

impl ImportError {
    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        match self {
            Self::Write(revd_btree::Error::Full { .. }) => true,
            Self::Disk(error)
            | Self::Write(revd_btree::Error::Disk(error))
            | Self::Create(OpenError::Tree(revd_btree::OpenError::Disk(error))) => error.is_full(),
            _ => false,
        }
    }
}
