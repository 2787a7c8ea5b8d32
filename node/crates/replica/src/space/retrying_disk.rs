//! Retries a member's file operations after a shortage of descriptors or of space.
//!
//! An operation waits for a descriptor. To the rest of the member that is a slow disk: it reports
//! the stall, and gives up leadership. Space comes from a [`ReserveFile`], but not to preallocate.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Disk, Error, File, Lock, Mapping, Open};

use super::reserve_file::ReserveFile;
use crate::snapshot::TREE_FILE;

/// Wraps the disk of a member.
#[derive(Debug)]
pub struct RetryingDisk {
    /// The wrapped disk.
    pub disk: Arc<dyn Disk>,
    /// The files whose space is released when their volume is full.
    pub reserves: Vec<Arc<ReserveFile>>,
    /// Identifies the volume of a directory.
    pub volume_of: fn(&Path) -> Option<u64>,
    /// Returns when an operation that has found no descriptor is to be retried.
    pub backoff: fn(&Error),
}

impl RetryingDisk {
    fn retry<T>(&self, operation: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
        loop {
            match operation() {
                Err(error) if error.is_out_of_descriptors() => (self.backoff)(&error),
                result => return result,
            }
        }
    }
}

impl Disk for RetryingDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        let open = || self.retry(|| self.disk.open(path, how));
        let volume = || path.parent().and_then(self.volume_of);
        let Some(reserve) = self.reserves.iter().find(|it| (self.volume_of)(&it.dir) == volume())
        else {
            return open();
        };
        // The event loop retries the writes of these two itself.
        let can_wait = path.file_stem().is_some_and(|it| it == TREE_FILE)
            || path.extension().is_some_and(|it| it == "wal");
        let file = reserve.retry(can_wait, open)?;
        Ok(Arc::new(RetryingFile { file, reserve: Arc::clone(reserve), can_wait }))
    }

    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.retry(|| self.disk.create_dir(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.retry(|| self.disk.list(dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.retry(|| self.disk.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        self.retry(|| self.disk.lock(path))
    }

    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        self.disk.absolute(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.disk.rename(from, to)
    }

    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.disk.rename_dir(from, to)
    }

    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove_dir(path)
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.disk.exists(path)
    }

    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        self.disk.link_target(path)
    }
}

#[derive(Debug)]
struct RetryingFile {
    file: Arc<dyn File>,
    reserve: Arc<ReserveFile>,
    can_wait: bool,
}

impl File for RetryingFile {
    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.reserve.retry(self.can_wait, || self.file.write_at(buf, offset))
    }

    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.reserve.retry(self.can_wait, || self.file.write_unsynced_at(buf, offset))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.reserve.retry(false, || self.file.punch_hole(offset, len))
    }

    fn len(&self) -> Result<u64, Error> {
        self.file.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        self.file.read_at(buf, offset)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        self.file.read_uncached_at(buf, offset)
    }

    fn unexpected_end(&self, offset: u64) -> Error {
        self.file.unexpected_end(offset)
    }

    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }

    fn sync_data(&self) -> Result<(), Error> {
        self.file.sync_data()
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.file.allocate(offset, len)
    }

    fn truncate(&self, len: u64) -> Result<(), Error> {
        self.file.truncate(len)
    }

    fn allocated(&self) -> Result<u64, Error> {
        self.file.allocated()
    }

    fn map(&self, len: u64) -> Result<Mapping, Error> {
        self.file.map(len)
    }

    fn mark(&self, at: u64) -> Result<(), Error> {
        self.file.mark(at)
    }

    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        self.file.is_marked(range)
    }
}
