//! The errors from opening and using a B+tree file, grouped by what the caller can do about them.

use std::fmt;
use std::path::PathBuf;

use crate::Key;

/// Why an operation on an open tree failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The tree cannot grow: the disk, or the address space reserved for the file, has only the
    /// reserve for deletes, sweeps and checkpoints left. Nothing was changed. The call may succeed
    /// after a sweep has freed space.
    #[error(
        "not enough disk space to grow the B+tree file: {free_bytes} bytes are free, \
         {needed_bytes} are needed"
    )]
    Full {
        /// Free bytes that have disk space allocated, in runs of blocks that are long enough.
        free_bytes: u64,
        /// Bytes that must be free: for the next checkpoint, the reserve, and this change.
        needed_bytes: u64,
    },
    /// The file is corrupt.
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    /// The file system failed.
    #[error("{0}")]
    Disk(#[from] revd_disk::Error),
    /// The key is not greater than the last key of the history. Nothing was changed.
    #[error("cannot append key {key}: it must be greater than the last appended key, {last}")]
    OutOfOrder {
        /// The key of the rejected record.
        key: Key,
        /// The last key ever appended.
        last: Key,
    },
    /// A head, a value or checkpoint metadata exceeds its size limit. Nothing was changed.
    #[error("cannot store {bytes} bytes as {what}: the limit is {limit} bytes")]
    TooLarge {
        /// Which of them is too long.
        what: &'static str,
        /// The rejected length.
        bytes: usize,
        /// The maximum length allowed.
        limit: usize,
    },
    /// The previous checkpoint is still in progress: the application has not yet passed its result
    /// to [`Tree::finish_checkpoint`](crate::Tree::finish_checkpoint).
    #[error("cannot start a checkpoint while another is in progress")]
    CheckpointPending,
    /// The swept leaves are no longer part of the tree, because another sweep has replaced them.
    /// Nothing was changed.
    #[error(
        "cannot finish removing records from key {from} onward: a concurrent removal has already \
         replaced the same leaves"
    )]
    StaleSweep {
        /// The first key of the swept range.
        from: Key,
    },
    /// A checkpoint failed. The disk holds the checkpoint before it. Drop this tree and open the
    /// file again.
    #[error("the B+tree cannot be changed because an earlier checkpoint failed; reopen the file")]
    Poisoned,
    /// The read would have to wait for the disk, which [`Pin::may_wait`](crate::Pin::may_wait)
    /// has forbidden.
    #[error("the data is not in the page cache; repeat the read on a thread that may wait")]
    NotCached,
}

impl Error {
    /// Whether the disk has failed to return stored data: it is corrupt or truncated, or the device
    /// has reported a read error.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Corrupt(_)) || matches!(self, Self::Disk(it) if it.is_unreadable())
    }
}

/// Why a tree could not be created or opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The file system failed. Also: the file to open does not exist, or the file to create exists.
    #[error("{0}")]
    Disk(#[from] revd_disk::Error),
    /// Neither root slot points to an intact checkpoint. Holds the first corruption found in the
    /// newest one.
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    /// The file is intact, but this version does not know its format.
    #[error("{} has format version {found}; only version {known} is supported", file.display())]
    Version {
        /// The file.
        file: PathBuf,
        /// The version in the file.
        found: u32,
        /// The version that this crate reads and writes.
        known: u32,
    },
    /// Store ID mismatch: the file belongs to another store.
    #[error("{} belongs to store {found:02x?}, not to {expected:02x?}", file.display())]
    Owner {
        /// The file.
        file: PathBuf,
        /// The store ID in the options.
        expected: [u8; 16],
        /// The store ID in the file.
        found: [u8; 16],
    },
    /// The writer committed a new checkpoint during every attempt to read the file. Retry.
    #[error(
        "cannot read {}: its writer committed a new checkpoint during every attempt; try again",
        file.display()
    )]
    Busy {
        /// The file.
        file: PathBuf,
    },
    /// The options are invalid, or do not fit the file.
    #[error("invalid options: {0}")]
    Options(&'static str),
}

impl OpenError {
    /// Whether a file could not be created because it exists.
    #[must_use]
    pub fn is_existing_file(&self) -> bool {
        matches!(self, Self::Disk(error) if error.kind() == revd_disk::Kind::Exists)
    }
}

impl From<Error> for OpenError {
    fn from(error: Error) -> OpenError {
        match error {
            Error::Disk(error) => OpenError::Disk(error),
            Error::Corrupt(corruption) => OpenError::Corrupt(corruption),
            Error::TooLarge { .. } => {
                OpenError::Options("the initial checkpoint metadata or table row is too long")
            }
            Error::Full { .. } => OpenError::Options(
                "cannot create the B+tree file: the disk is too full, or map_bytes is too small",
            ),
            Error::OutOfOrder { .. } => {
                OpenError::Options("the keys of the initial records are not in ascending order")
            }
            Error::CheckpointPending
            | Error::StaleSweep { .. }
            | Error::Poisoned
            | Error::NotCached => {
                OpenError::Options("a checkpoint, sweep or read of the initial contents failed")
            }
        }
    }
}

/// Corruption in a file: its bytes differ from those that were written. Possible causes are bit
/// rot, a lost or misdirected write, or another application that has written to the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The file.
    pub file: PathBuf,
    /// The offset at which the corrupt structure starts.
    pub offset: u64,
    /// The corrupt structure, and what is wrong with it.
    pub what: &'static str,
    /// The expected value: a checksum, a number or a bound.
    pub expected: u64,
    /// The value in the file.
    pub found: u64,
}

impl std::error::Error for Corruption {}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is corrupt at offset {}: {}: expected {:#x}, found {:#x}",
            self.file.display(),
            self.offset,
            self.what,
            self.expected,
            self.found
        )
    }
}
