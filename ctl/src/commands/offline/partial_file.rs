//! A file that gets its final name only once it is complete and durable.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A single sync of gigabytes would stall the WAL of a member on the same disk.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

/// The temporary file `NAME.part`. It is removed on drop, unless it has been renamed.
pub(crate) struct PartialFile {
    pub(crate) path: PathBuf,
    pub(crate) file: File,
    unsynced_bytes: usize,
}

impl PartialFile {
    /// Creates the file with mode 0600. An existing one is replaced, not reused: it may have a
    /// wider mode, be open in another process, or be a symbolic link.
    pub(crate) fn create(target: &Path) -> io::Result<Self> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { path: path.into(), file, unsynced_bytes: 0 })
    }

    /// Appends to the file, and syncs it at intervals.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Whether `path` still refers to this file. A concurrent write to the same target replaces it.
    fn owns_path(&self) -> bool {
        let inodes = self.file.metadata().ok().zip(self.path.symlink_metadata().ok());
        inodes.is_some_and(|(open, named)| open.ino() == named.ino())
    }

    pub(crate) fn rename(self, target: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        if !self.owns_path() {
            return Err(io::Error::other("another process is writing to the same path"));
        }
        std::fs::rename(&self.path, target)?;
        let directory = target.parent().filter(|parent| !parent.as_os_str().is_empty());
        match File::open(directory.unwrap_or(Path::new("."))) {
            Ok(directory) => directory.sync_all(),
            // A backup directory may be writable but not readable, and then cannot be synced.
            Err(_) => Ok(()),
        }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if self.owns_path() {
            // The error that caused the drop matters more than this one.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
