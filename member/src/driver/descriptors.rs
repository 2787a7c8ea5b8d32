//! Makes a member's file operations wait while the process or the system is out of descriptors.
//!
//! To the rest of the member that is a slow disk: it reports the stall, and gives up leadership.

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::{Disk, Error, File, Lock, Open};
use rustix::io::Errno;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct RetryingDisk(pub(super) Arc<dyn Disk>);

fn is_shortage(error: &Error) -> bool {
    let number = error.source().and_then(|cause| Errno::from_io_error(cause.downcast_ref()?));
    matches!(number, Some(Errno::MFILE | Errno::NFILE))
}

fn retry<T>(operation: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
    loop {
        match operation() {
            Err(error) if is_shortage(&error) => {
                super::logging::no_descriptor(&error, Instant::now())
            }
            result => return result,
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

impl Disk for RetryingDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        retry(|| self.0.open(path, how))
    }

    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        retry(|| self.0.create_dir(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        retry(|| self.0.list(dir))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        retry(|| self.0.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        retry(|| self.0.lock(path))
    }

    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        self.0.absolute(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.0.remove(path)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.0.exists(path)
    }

    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        self.0.link_target(path)
    }
}
