//! The errors of opening and using a WAL, grouped by what the caller can do about them.

use std::path::PathBuf;

use revd_disk as disk;
use thiserror::Error;

use crate::format::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX, VERSION};
use crate::options::InvalidOptions;
use crate::state::METADATA_BYTES_MAX;

/// The log cannot be opened. Nothing on the disk was changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// An option is out of its range.
    #[error("invalid WAL options: {0}")]
    Options(#[from] InvalidOptions),
    /// An operation of the disk failed.
    #[error("{0}")]
    Disk(#[from] disk::Error),
    /// Durable data is corrupt. Nothing was changed; see [`repair`](crate::repair).
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    /// There is no log in the directory. [`Wal::open`](crate::Wal::open) creates one instead.
    #[error("there is no WAL in {}", dir.display())]
    Absent {
        /// The directory.
        dir: PathBuf,
    },
    /// Store ID mismatch: the log belongs to another store.
    #[error(
        "{} belongs to a different store: expected store ID {expected:02x?}, found {found:02x?}",
        path.display()
    )]
    Foreign {
        /// The segment with the other store ID.
        path: PathBuf,
        /// The store ID in the options.
        expected: [u8; 16],
        /// The store ID in the segment header.
        found: [u8; 16],
    },
    /// The log was written by another version of this crate.
    #[error("{} has format version {found}; only version {VERSION} is supported", path.display())]
    Version {
        /// The segment with the other version.
        path: PathBuf,
        /// The version in its header.
        found: u32,
    },
}

/// An operation on an open log failed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// An operation of the disk failed. After [`Error::is_full`], or if a file could not be
    /// created, the log is as it was before, and the same call may succeed later. After any other
    /// error all changes may fail with [`Error::Poisoned`].
    #[error("{0}")]
    Disk(#[from] disk::Error),
    /// An earlier write or sync failed, so it is unknown what is on the disk. The log must be
    /// opened again.
    #[error("a write or sync of the WAL failed; check the disk and its free space, and reopen it")]
    Poisoned,
    /// Entries must be appended in order, without a gap.
    #[error("cannot append entry {found}: the next index in the WAL is {expected}")]
    OutOfOrder {
        /// The index of the next entry.
        expected: u64,
        /// The index in the call.
        found: u64,
    },
    /// The log does not have these entries, or has released them.
    #[error("entry {found} is not in the WAL, which holds entries {first} to {last}")]
    Missing {
        /// The requested index.
        found: u64,
        /// The index of the first entry in the log.
        first: u64,
        /// The index of the last entry in the log; `first - 1` if the log is empty.
        last: u64,
    },
    /// An entry is longer than [`ENTRY_BYTES_MAX`], or a batch is longer than [`BATCH_BYTES_MAX`].
    /// Nothing was changed, and the log can still be used.
    #[error(
        "cannot append {bytes} bytes: the limit is {ENTRY_BYTES_MAX} bytes per entry and \
         {BATCH_BYTES_MAX} per batch; nothing was appended"
    )]
    TooLarge {
        /// The length of the entry or batch.
        bytes: u64,
    },
    /// Durable data is corrupt.
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    /// The metadata is longer than [`METADATA_BYTES_MAX`]. Nothing was changed.
    #[error("cannot store {bytes} bytes as the WAL's metadata: the limit is {METADATA_BYTES_MAX}")]
    MetadataTooLarge {
        /// Its length.
        bytes: usize,
    },
}

impl Error {
    /// True if the disk is full. The log is then as it was before the call.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Error::Disk(error) if error.is_full())
    }
}

/// Durable bytes are not what was written: bits have flipped, the disk has lost or misplaced a
/// write, or a file is missing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{} is damaged at offset {offset}: {what}: expected {expected:#x}, found {found:#x}",
    path.display()
)]
pub struct Corruption {
    /// The file of the segment.
    pub path: PathBuf,
    /// The file offset at which the corrupt header or batch starts.
    pub offset: u64,
    /// The value that is wrong.
    pub what: &'static str,
    /// The value that was expected.
    pub expected: u64,
    /// The value that was found.
    pub found: u64,
}
