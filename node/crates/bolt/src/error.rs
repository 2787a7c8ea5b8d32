//! The errors of reading a bbolt file.

/// An error from reading a bbolt file.
///
/// Only [`Error::Disk`] names the path, because a [`Database`](crate::Database) reads from an open
/// file. Add the path when you report the other variants.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file system operation failed.
    #[error(transparent)]
    Disk(#[from] revd_disk::Error),
    /// Neither of the two meta pages is valid.
    #[error(
        "the file is not an etcd database, or both of its meta pages are corrupt; use another copy"
    )]
    NoDatabase,
    /// The file is truncated.
    #[error("the file is truncated: expected {needed} bytes, found {len}; copy it again")]
    Short {
        /// The length of the file.
        len: u64,
        /// The length that the meta page requires.
        needed: u64,
    },
    /// A page is corrupt.
    #[error("page {page} is corrupt ({what}); use another copy")]
    Damaged {
        /// The number of the page.
        page: u64,
        /// What is wrong.
        what: &'static str,
    },
    /// The file has no trailing hash. Only snapshots have one.
    #[error(
        "the file has no trailing hash: it is not a snapshot, or it is truncated. If it is a \
         database that was copied from a data directory, skip the hash check"
    )]
    NoHash,
    /// The file does not match its trailing hash.
    #[error("the file does not match its SHA-256 hash; use another copy")]
    WrongHash,
}
