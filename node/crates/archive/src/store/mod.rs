//! Where an archive's files are kept: a directory, or S3.

mod directory;
mod location;
#[cfg(feature = "s3")]
mod s3;

use std::io;

use bytes::Bytes;

pub use directory::Directory;
pub use location::Location;

/// No file of an archive is larger. Stores do not load more.
pub(crate) const FILE_BYTES_MAX: usize = 128 << 20;

/// Receives the reason for which a request is retried.
pub(crate) type OnRetry = std::sync::Arc<dyn Fn(&str) + Send + Sync>;

/// A set of immutable files, whose names are ASCII paths with `/` as the separator.
///
/// Several processes may use a store at once. No name is ever written with two contents, so a store
/// needs neither locks nor conditional writes. Any method may fail, or block for long.
pub trait Store: Send + Sync {
    /// The location for messages, without credentials or a trailing slash.
    fn url(&self) -> String;

    /// Creates a file, atomically and durably. After an error the file may exist, or appear later.
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()>;

    /// Reads a file. Returns `None` if it does not exist.
    fn get(&self, name: &str) -> io::Result<Option<Bytes>>;

    /// Deletes a file durably, because readers rely on the order of deletions. Succeeds if it does
    /// not exist.
    fn delete(&self, name: &str) -> io::Result<()>;

    /// Returns the names of the top-level directories, and possibly of other entries.
    fn directories(&self) -> io::Result<Vec<String>>;

    /// Visits the full names of all files below the directory `dir` that sort after the full name
    /// `after`, in any order. A directory that does not exist is empty.
    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()>;

    /// How many files to read at once.
    fn concurrency(&self) -> usize {
        1
    }

    /// Whether the files are on a file system. Its requests are free, but it looks empty while it
    /// is unmounted.
    fn is_mounted(&self) -> bool {
        false
    }
}
