//! The [`Disk`] trait: path operations, open modes and file locks.

use std::any::Any;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{Error, File, Kind, Operation};

/// A file system, real or simulated. Used as `Arc<dyn Disk>`.
///
/// Both implementations keep this contract about what survives a power loss:
///
/// - The **content** of a file (its bytes and length) is durable once [`File::sync_data`] has
///   returned. If [`File::is_direct`] is true, written bytes are durable once [`File::write_at`]
///   has returned. Until then each 512-byte sector of each write may survive or not, independently
///   of all others.
/// - The **entries** of a directory (created, renamed and removed files) are durable once
///   [`Disk::sync_dir`] of that directory has returned. Until then each change of an entry may
///   survive or not, independently of all others; a rename is atomic.
/// - A directory created by [`Disk::create_dir`] is durable once the call has returned.
pub trait Disk: Debug + Send + Sync {
    /// Returns a path that stays valid after the process changes its current directory. A store
    /// calls this once, when it is opened, and uses the result from then on.
    ///
    /// A disk without a current directory, such as [`Sim`](crate::Sim), returns `path` itself. So
    /// does this default method: a disk that wraps another one has to forward the call.
    ///
    /// # Errors
    ///
    /// If the current directory no longer exists.
    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        Ok(path.to_owned())
    }

    /// Opens or creates a file. A created file has mode 0600; its directory entry is durable only
    /// after [`Disk::sync_dir`].
    ///
    /// # Errors
    ///
    /// If the file exists or is missing, contrary to `how`; if `path` is a directory; or if the
    /// system call fails.
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error>;

    /// Creates a directory and its missing parents, with mode 0700. They are durable on return.
    /// Succeeds if the directory already exists.
    ///
    /// # Errors
    ///
    /// If a component of the path is a file, or if a system call fails.
    fn create_dir(&self, path: &Path) -> Result<(), Error>;

    /// Renames a file atomically. An existing file at `to` is replaced.
    ///
    /// # Errors
    ///
    /// If `from` does not exist, if `from` or `to` is a directory, if the parent directory of `to`
    /// does not exist, or if the system call fails.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error>;

    /// Removes a file. Open handles stay usable.
    ///
    /// # Errors
    ///
    /// If `path` does not exist or is a directory, or if the system call fails.
    fn remove(&self, path: &Path) -> Result<(), Error>;

    /// Lists the names in a directory, sorted. Bytes that are not UTF-8 become replacement
    /// characters.
    ///
    /// # Errors
    ///
    /// If `dir` is not a directory, or if a system call fails.
    fn list(&self, dir: &Path) -> Result<Vec<String>, Error>;

    /// True if there is a file or directory at `path`.
    ///
    /// # Errors
    ///
    /// If the system call fails.
    fn exists(&self, path: &Path) -> Result<bool, Error>;

    /// Makes the entries of a directory durable.
    ///
    /// # Errors
    ///
    /// If `dir` is not a directory. After any other error it is unknown which entries would survive
    /// a power loss.
    fn sync_dir(&self, dir: &Path) -> Result<(), Error>;

    /// Takes an exclusive lock on the file or directory at `path`, without blocking. If nothing
    /// exists there, an empty file is created. The lock is released when it is dropped or the
    /// process exits. It is advisory: it affects only other calls of `lock`. On a file system
    /// without locks it affects only calls in this process; see [`Lock::excludes_processes`].
    ///
    /// # Errors
    ///
    /// [`Error::is_locked`] if another process, or this one, already holds the lock;
    /// [`Error::holder`] identifies the process.
    fn lock(&self, path: &Path) -> Result<Lock, Error>;

    /// Durably creates a symbolic link at `at` to the directory `to`, unless `at` already exists.
    /// Returns `None` if `at` resolves to `to` afterwards, and otherwise the path that it resolves
    /// to.
    ///
    /// # Errors
    ///
    /// [`Kind::Unsupported`](crate::Kind::Unsupported) if the disk has no symbolic links, like
    /// [`Sim`](crate::Sim). Otherwise, if a system call fails.
    fn link_dir(&self, at: &Path, to: &Path) -> Result<Option<PathBuf>, Error> {
        let _ = to;
        Err(Error::new(Operation::Link, at, Kind::Unsupported))
    }

    /// The absolute target of the symbolic link at `path`, whether or not the target exists. `None`
    /// if there is no link. A disk that wraps another one has to forward the call.
    ///
    /// # Errors
    ///
    /// If the system call fails.
    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        let _ = path;
        Ok(None)
    }

    /// Renames a directory atomically, and syncs both parent directories.
    ///
    /// # Errors
    ///
    /// If `from` is not a directory, or if `to` exists or has no parent.
    /// [`Kind::OtherDisk`](crate::Kind::OtherDisk) if `to` is on another file system or `from` is a
    /// mount point. This default method returns [`Kind::Unsupported`](crate::Kind::Unsupported).
    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let _ = to;
        Err(Error::new(Operation::Rename, from, Kind::Unsupported))
    }

    /// Removes an empty directory, and syncs its parent.
    ///
    /// # Errors
    ///
    /// If `path` is not an empty directory. This default method returns
    /// [`Kind::Unsupported`](crate::Kind::Unsupported).
    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        Err(Error::new(Operation::Remove, path, Kind::Unsupported))
    }

    /// The free space on the file system of `path`. `None` if it is unknown or unlimited.
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        let _ = path;
        None
    }
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Open {
    /// Whether the file must exist.
    pub create: Create,
    /// What the handle will be used for.
    pub access: Access,
}

impl Open {
    /// An existing file, for reading only.
    #[must_use]
    pub const fn read() -> Open {
        Open { create: Create::Existing, access: Access::Read }
    }

    /// An existing file.
    #[must_use]
    pub const fn existing(access: Access) -> Open {
        Open { create: Create::Existing, access }
    }

    /// A file that must not exist yet.
    #[must_use]
    pub const fn new_file(access: Access) -> Open {
        Open { create: Create::New, access }
    }

    /// A file that is created if it does not exist.
    #[must_use]
    pub const fn either(access: Access) -> Open {
        Open { create: Create::Either, access }
    }
}

/// Whether a file must exist when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Create {
    /// The file must exist.
    Existing,
    /// The file must not exist, and is created.
    New,
    /// The file is created if it does not exist.
    Either,
}

/// What a handle can be used for, and when its writes are durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading only.
    Read,
    /// Reading and writing through the page cache. Writes are durable after [`File::sync_data`].
    Buffered,
    /// Reads use the page cache and writes bypass it (`O_DIRECT`): a write is durable when it
    /// returns. Writes must be aligned, reads need not be. If the file system does not support
    /// direct writes, the file behaves like `Buffered` and [`File::is_direct`] is false; writes
    /// must still be aligned.
    Direct,
}

/// An exclusive lock on a file or directory, released on drop.
#[derive(Debug)]
#[must_use = "the lock is released as soon as this is dropped"]
pub struct Lock {
    _held: Box<dyn Held>,
    excludes_processes: bool,
}

impl Lock {
    /// A lock that lasts until `held` is dropped.
    pub fn new(held: impl Any + Debug + Send + Sync) -> Lock {
        Lock { _held: Box::new(held), excludes_processes: true }
    }

    /// Like [`Lock::new`], but for a lock that other processes cannot see.
    pub(crate) fn within_process(held: impl Any + Debug + Send + Sync) -> Lock {
        Lock { excludes_processes: false, ..Lock::new(held) }
    }

    /// False if the file system does not support locks, so that this lock does not exclude other
    /// processes.
    #[must_use]
    pub fn excludes_processes(&self) -> bool {
        self.excludes_processes
    }
}

/// A value whose drop releases the lock.
trait Held: Debug + Send + Sync {}

impl<T: Debug + Send + Sync> Held for T {}
