//! The WAL directory, and the lock that keeps it from being opened twice.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Disk, Error as DiskError, Lock};

/// The directory of an open log. Everything that reads or writes files of the log shares it.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) disk: Arc<dyn Disk>,
    /// An absolute path, so that the process may change its current directory.
    pub(crate) dir: PathBuf,
    /// Keeps a second log out of the directory until the last reader is dropped: the second log
    /// would reuse the files.
    _lock: Option<Lock>,
}

impl Directory {
    /// Creates the directory if it does not exist, and locks it.
    pub(crate) fn lock(disk: Arc<dyn Disk>, dir: &Path) -> Result<Arc<Directory>, DiskError> {
        let dir = disk.absolute(dir)?;
        disk.create_dir(&dir)?;
        let lock = disk.lock(&dir)?;
        Ok(Arc::new(Directory { disk, dir, _lock: Some(lock) }))
    }

    /// The directory of a log that is only read.
    pub(crate) fn unlocked(disk: Arc<dyn Disk>, dir: &Path) -> Result<Arc<Directory>, DiskError> {
        Ok(Arc::new(Directory { dir: disk.absolute(dir)?, disk, _lock: None }))
    }
}
