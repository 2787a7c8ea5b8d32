//! All errors, by what the caller can do about them.
//!
//! * [`Invalid`]: the request contradicts itself. The check needs no store.
//! * [`Rejected`]: the store's state does not allow the request. Every replica gives the same
//!   answer, and nothing was changed.
//! * [`Fatal`]: storage has failed or is damaged, and the store must not be written any more. The
//!   exception is [`Fatal::is_refusal`]: then nothing was changed.

use std::path::PathBuf;

use bytes::Bytes;
use thiserror::Error;

use crate::record::RECORD_BYTES_MAX;

/// Why a request is invalid for every store.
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
    /// An operation of a transaction has no content.
    #[error("operation of a transaction without content")]
    EmptyOperation,
    /// The number of a sort order or sort target is unknown.
    #[error("invalid sort option")]
    SortOption,
    /// A put has more than [`RECORD_BYTES_MAX`](crate::RECORD_BYTES_MAX) bytes.
    #[error("a value, or a long key with its value, has more than {RECORD_BYTES_MAX} bytes")]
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

/// Why the store refuses a request. Every replica gives the same answer, and nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum Rejected {
    /// A put needs an existing key, because of `ignore_value` or `ignore_lease`.
    #[error("key not found")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease to grant exists already.
    #[error("lease already exists")]
    LeaseExists,
    /// The time to live of a lease is longer than [`crate::LEASE_TTL_MAX`] seconds.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The revision is below the compaction floor.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// The request is invalid for every store. Its `check` finds this beforehand.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// Changes of another store do not follow on this one's revision, or contradict themselves.
    #[error("the changes of the other store do not follow on this store's revision")]
    OutOfPlace,
}

impl Rejected {
    /// A number from 1 to 127 for use in files. It never changes.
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
        }
    }
}

/// Storage has failed, so memory and disk may not agree any more.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Fatal {
    /// The disk has no room for the write. Nothing was changed, and the store goes on. The same
    /// call succeeds when there is room.
    #[error("the disk is full: {needed_bytes} free bytes are needed, {free_bytes} are left")]
    Full {
        /// Free bytes that are certain to be available, in sufficiently long pieces.
        free_bytes: u64,
        /// Free bytes that the write needs, including those that must be held back.
        needed_bytes: u64,
    },
    /// A put, a row or a note is too long to be stored. [`Put::check`](crate::Put::check) refuses
    /// such a put. Nothing was changed, and the store goes on.
    #[error("cannot store {bytes} bytes as {what}: the limit is {limit}")]
    TooLarge {
        /// What was to be stored.
        what: &'static str,
        /// Its length in bytes.
        bytes: usize,
        /// The greatest allowed length.
        limit: usize,
    },
    /// The last checkpoint is still being written, or its result was not handed back yet. Nothing
    /// was changed, and the store goes on. Try again later.
    #[error("the last checkpoint is not finished: hand its result back before the next")]
    CheckpointPending,
    /// The events of a watcher need more memory than its caller allows; see
    /// [`WatchStream::poll_within`](crate::WatchStream::poll_within). The store goes on.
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
    /// An operation of the tree failed.
    #[error("the history tree failed: {0}")]
    Tree(#[from] revd_btree::Error),
    /// A record that is in the index is missing from the tree.
    #[error("record ({main}, {sub}) of key {key:?} is missing from the history tree")]
    MissingRecord {
        /// The key of the missing record.
        key: Bytes,
        /// The revision of the record.
        main: u64,
        /// The number of the record within its revision.
        sub: u64,
    },
    /// The head or the value of a record cannot be read.
    #[error("record ({main}, {sub}) of the history tree is malformed: {reason}")]
    BadRecord {
        /// The revision of the record.
        main: u64,
        /// The number of the record within its revision.
        sub: u64,
        /// Why the record cannot be read.
        reason: &'static str,
    },
    /// A row of a table cannot be read.
    #[error("a row of the store's tables is malformed: {reason}")]
    BadRow {
        /// The row, and why it cannot be read.
        reason: String,
    },
    /// The store was dropped, so there will be no more changes.
    #[error("the store was closed")]
    Closed,
    /// An earlier failure has left the store in an unknown state.
    #[error("the store failed before and takes no more writes")]
    Poisoned,
}

impl Fatal {
    /// True if the disk is full. Then nothing was changed, and the store goes on.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }

    /// True if nothing was changed. Then the store goes on.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Full { .. }
                | Self::TooLarge { .. }
                | Self::EventsTooLarge { .. }
                | Self::CheckpointPending
        )
    }

    /// True if the disk returns other bytes than were written. It does not help to read or write
    /// again: the store must be replaced.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Tree(error) => matches!(error, revd_btree::Error::Corrupt(_)),
            Self::MissingRecord { .. } | Self::BadRecord { .. } | Self::BadRow { .. } => true,
            Self::Full { .. }
            | Self::TooLarge { .. }
            | Self::EventsTooLarge { .. }
            | Self::CheckpointPending
            | Self::Closed
            | Self::Poisoned => false,
        }
    }

    /// Converts an error that the tree returned before anything was changed, or that left its
    /// checkpoint to the next one.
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

    /// The error for a row in the owner's tables 8 to 15 that cannot be read, with the reason.
    #[must_use]
    pub fn damaged(reason: String) -> Self {
        Self::BadRow { reason }
    }
}

/// Why a read has no answer.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The state of the store does not allow the read.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// Storage has failed.
    #[error(transparent)]
    Fatal(#[from] Fatal),
    /// The caller no longer wants the answer ([`View::until`](crate::View::until)).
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
    #[error("the history tree cannot be opened: {0}")]
    Tree(#[from] revd_btree::OpenError),
    /// The file is intact, but an unknown version has written it.
    #[error("{} has format {found}, this program knows {known}: start a newer one", file.display())]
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
    /// As [`Fatal::is_damage`].
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Tree(error) => matches!(error, revd_btree::OpenError::Corrupt(_)),
            Self::Version { .. } => false,
            Self::Rebuild(fatal) => fatal.is_damage(),
        }
    }
}

impl From<revd_btree::Error> for OpenError {
    fn from(error: revd_btree::Error) -> Self {
        Self::Rebuild(error.into())
    }
}
