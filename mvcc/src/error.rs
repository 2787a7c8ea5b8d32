//! Error types, grouped by what the caller can do about them.
//!
//! * [`Invalid`]: the request is malformed, which can be checked without a store.
//! * [`Rejected`]: the store's state does not allow the request. Every replica returns the same
//!   result, and nothing was changed.
//! * [`Fatal`]: storage has failed or is corrupt, and the store must not be written again. The
//!   exceptions are the errors for which [`Fatal::is_recoverable`] is true: they change nothing,
//!   and the store remains usable.

use std::path::PathBuf;

use bytes::Bytes;
use thiserror::Error;

use crate::record::RECORD_BYTES_MAX;

/// Why a request is invalid regardless of the store's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Invalid {
    /// An operation or a condition has an empty key.
    #[error("key is not provided")]
    EmptyKey,
    /// A put has both `ignore_value` and a value.
    #[error("value is provided")]
    ValueProvided,
    /// A put has both `ignore_lease` and a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// A transaction has too many conditions or operations.
    #[error("too many operations in txn request")]
    TooManyOps,
    /// A transaction puts a key twice, or puts a key and deletes it.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// A transaction contains an empty operation.
    #[error("transaction contains an empty operation")]
    EmptyOperation,
    /// The sort order or sort target is unknown.
    #[error("invalid sort option")]
    SortOption,
    /// A put has more than [`RECORD_BYTES_MAX`](crate::RECORD_BYTES_MAX) bytes.
    #[error(
        "value is too large: the limit is {RECORD_BYTES_MAX} bytes, including a key over 8 KiB"
    )]
    TooLarge,
}

impl Invalid {
    /// As [`Rejected::number`].
    const fn number(self) -> u8 {
        match self {
            Self::EmptyKey => 7,
            Self::ValueProvided => 8,
            Self::LeaseProvided => 9,
            Self::TooManyOps => 10,
            Self::DuplicateKey => 11,
            Self::EmptyOperation => 12,
            Self::SortOption => 13,
            Self::TooLarge => 14,
        }
    }
}

/// Why the store rejects a request. Every replica returns the same result, and nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Rejected {
    /// A put needs an existing key, because of `ignore_value` or `ignore_lease`.
    #[error("key not found")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease to grant already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// The lease TTL exceeds [`crate::LEASE_TTL_MAX`] seconds.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The revision is below the compaction floor.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The request is invalid regardless of the store's state. Its `check` method detects this in
    /// advance.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// A replicated batch is out of order (its changes do not come after this store's revision), or
    /// is inconsistent.
    #[error("replayed changes are invalid or do not come after this store's revision")]
    OutOfPlace,
    /// The write would exceed the quota of a prefix. Only a member of revd sets such quotas.
    #[error("the quota of a prefix is exceeded")]
    OverQuota(u32),
}

impl Rejected {
    /// A stable code from 1 to 127, suitable for storing on disk.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::KeyNotFound => 1,
            Self::LeaseNotFound => 2,
            Self::LeaseExists => 3,
            Self::LeaseTtlTooLarge => 4,
            Self::Compacted => 5,
            Self::FutureRevision => 6,
            Self::Invalid(invalid) => invalid.number(),
            Self::OutOfPlace => 15,
            Self::OverQuota(_) => 16,
        }
    }
}

/// A storage error. Unless [`Fatal::is_recoverable`] is true, memory and disk may no longer agree.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Fatal {
    /// The disk has no space for the write. Nothing was changed, and the store remains usable.
    /// Retry when there is space.
    #[error("the disk is full: {needed_bytes} free bytes are needed, {free_bytes} are left")]
    Full {
        /// Bytes that are guaranteed to be available, in sufficiently large extents.
        free_bytes: u64,
        /// Bytes that the write needs, including the reserve that it must leave free.
        needed_bytes: u64,
    },
    /// A put, a table row or checkpoint metadata is too large to store.
    /// [`Put::check`](crate::Put::check) rejects such a put. Nothing was changed, and the store
    /// remains usable.
    #[error("cannot store {bytes} bytes as {what}: the limit is {limit}")]
    TooLarge {
        /// What was to be stored.
        what: &'static str,
        /// Its length in bytes.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The previous checkpoint is still being written, or its result has not been passed to the
    /// store yet. Nothing was changed, and the store remains usable. Retry later.
    #[error("previous checkpoint is still in progress: pass its result to the store first")]
    CheckpointPending,
    /// A watch response needs more memory than the caller allows; see
    /// [`WatchStream::poll_within`](crate::WatchStream::poll_within). The store remains usable.
    #[error(
        "the events of revision {revision} need {bytes} bytes of memory or more, which is not \
         available; read the keys again and watch from a later revision, or without prev_kv"
    )]
    EventsTooLarge {
        /// The revision of the events.
        revision: i64,
        /// The memory that was denied.
        bytes: usize,
    },
    /// A read has stopped at its limit of work; see [`View::limited`](crate::View::limited). The
    /// store remains usable.
    #[error("the read needs more work than its limit allows; repeat it with a higher limit")]
    WorkLimit,
    /// A B+tree operation failed.
    #[error("the store's B-tree failed: {0}")]
    Tree(#[from] revd_btree::Error),
    /// A record that is in the index is missing from the tree.
    #[error("the record of key {key:?} at revision {main}.{sub} is missing from the B-tree")]
    MissingRecord {
        /// The key of the missing record.
        key: Bytes,
        /// The revision of the record.
        main: u64,
        /// The sub-revision of the record.
        sub: u64,
    },
    /// A record's head or value cannot be decoded.
    #[error("the stored record at revision {main}.{sub} is malformed: {reason}")]
    BadRecord {
        /// The revision of the record.
        main: u64,
        /// The sub-revision of the record.
        sub: u64,
        /// Why the record cannot be read.
        reason: &'static str,
    },
    /// A table row cannot be decoded.
    #[error("a row of the store's tables is malformed: {reason}")]
    BadRow {
        /// The row, and why it cannot be read.
        reason: String,
    },
    /// The store was dropped, so there will be no more changes.
    #[error("the store was closed")]
    Closed,
    /// An earlier failure has left the store in an unknown state.
    #[error("the store accepts no more writes after an earlier failure: reopen it")]
    Poisoned,
}

impl Fatal {
    /// Whether the disk is full. If so, nothing was changed and the store remains usable.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }

    /// Whether the operation was rejected before it changed anything, so that the store remains
    /// usable.
    #[must_use]
    pub fn is_recoverable(&self) -> bool {
        matches!(
            self,
            Self::Full { .. }
                | Self::TooLarge { .. }
                | Self::EventsTooLarge { .. }
                | Self::WorkLimit
                | Self::CheckpointPending
                | Self::Tree(revd_btree::Error::NotCached)
        )
    }

    /// Whether a read has failed only because it may not wait for the disk; see
    /// [`View::cached_only`](crate::View::cached_only).
    #[must_use]
    pub fn is_not_cached(&self) -> bool {
        matches!(self, Self::Tree(revd_btree::Error::NotCached))
    }

    /// Whether the disk has failed to return stored data: it is corrupt ([`Fatal::is_corruption`])
    /// or truncated, or the device has reported a read error, which may be temporary.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        match self {
            Self::Tree(error) => error.is_unreadable(),
            other => other.is_corruption(),
        }
    }

    /// Whether the data on disk is corrupt. Retrying does not help: the store must be replaced.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Tree(error) => matches!(error, revd_btree::Error::Corrupt(_)),
            Self::MissingRecord { .. } | Self::BadRecord { .. } | Self::BadRow { .. } => true,
            Self::Full { .. }
            | Self::TooLarge { .. }
            | Self::EventsTooLarge { .. }
            | Self::WorkLimit
            | Self::CheckpointPending
            | Self::Closed
            | Self::Poisoned => false,
        }
    }

    /// Converts a tree error that occurred before anything was changed, or that deferred a
    /// checkpoint's work to the next checkpoint.
    #[must_use]
    pub fn before_change(error: revd_btree::Error) -> Self {
        match error {
            revd_btree::Error::Full { free_bytes, needed_bytes } => {
                Self::Full { free_bytes, needed_bytes }
            }
            revd_btree::Error::TooLarge { what, bytes, limit } => {
                Self::TooLarge { what, bytes, limit }
            }
            revd_btree::Error::CheckpointPending => Self::CheckpointPending,
            error => Self::Tree(error),
        }
    }

    /// Creates the error for a corrupt row in the application's tables (8 to 15).
    #[must_use]
    pub fn corrupt_row(reason: String) -> Self {
        Self::BadRow { reason }
    }
}

/// Why a read failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The state of the store does not allow the read.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// Storage has failed.
    #[error(transparent)]
    Fatal(#[from] Fatal),
    /// The caller cancelled the read ([`View::cancellable`](crate::View::cancellable)).
    #[error("the read was abandoned")]
    Abandoned,
}

impl From<revd_btree::Error> for ReadError {
    fn from(error: revd_btree::Error) -> Self {
        Self::Fatal(error.into())
    }
}

/// Why a store cannot be opened or created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The tree cannot be opened.
    #[error("cannot open the store's B-tree file: {0}")]
    Tree(#[from] revd_btree::OpenError),
    /// The file is intact, but has an unsupported format version.
    #[error(
        "{} has format {found}, but this release supports {known}: use a newer release",
        file.display()
    )]
    Version {
        /// The file.
        file: PathBuf,
        /// The format of the file.
        found: u8,
        /// The format that this version reads and writes.
        known: u8,
    },
    /// The index cannot be rebuilt, because a record cannot be read.
    #[error("the index cannot be rebuilt: {0}")]
    Rebuild(#[from] Fatal),
}

impl OpenError {
    /// As [`Fatal::is_corruption`].
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            Self::Tree(error) => matches!(error, revd_btree::OpenError::Corrupt(_)),
            Self::Version { .. } => false,
            Self::Rebuild(fatal) => fatal.is_corruption(),
        }
    }
}

/// Whether the store's file is missing, truncated or on unreadable sectors.
#[must_use]
pub fn is_file_lost(error: &OpenError) -> bool {
    let OpenError::Tree(revd_btree::OpenError::Disk(error)) = error else { return false };
    error.is_unreadable() || error.is_not_found()
}

/// Whether a read has failed only because it may not wait for the disk, or not work that long.
#[must_use]
pub fn is_postponement(fatal: &Fatal) -> bool {
    fatal.is_not_cached() || matches!(fatal, Fatal::WorkLimit)
}

impl From<revd_btree::Error> for OpenError {
    fn from(error: revd_btree::Error) -> Self {
        Self::Rebuild(error.into())
    }
}
