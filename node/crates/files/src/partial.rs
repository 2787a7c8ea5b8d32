//! A file that gets its final name only once it is complete and durable.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// A single sync of gigabytes would stall the WAL of a member on the same disk.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

/// The temporary file `NAME.part`. It is removed on drop, unless it has been renamed.
///
/// The name is not random, so that a signal handler or the next run can remove the file.
#[derive(Debug)]
pub struct PartialFile {
    path: PathBuf,
    target: PathBuf,
    file: File,
    unsynced_bytes: usize,
}

impl PartialFile {
    /// Creates the file with mode 0600. An existing one is replaced, not reused: it may have a
    /// wider mode, be open in another process, or be a symbolic link.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn create(target: &Path) -> io::Result<Self> {
        let path = Self::path_for(target);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { path, target: target.to_owned(), file, unsynced_bytes: 0 })
    }

    /// The temporary name for this final name.
    #[must_use]
    pub fn path_for(target: &Path) -> PathBuf {
        target.with_added_extension("part")
    }

    /// The open file.
    #[must_use]
    pub const fn file(&self) -> &File {
        &self.file
    }

    /// Appends to the file, and syncs it at intervals.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            sync(&self.file)?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Whether `path` still refers to this file. A concurrent write to the same target replaces it.
    fn owns_path(&self) -> bool {
        let inodes = self.file.metadata().ok().zip(self.path.symlink_metadata().ok());
        inodes.is_some_and(|(open, named)| open.ino() == named.ino())
    }

    /// Makes the file durable under its final name, which it takes from any other file.
    ///
    /// # Errors
    /// The file cannot be synced or renamed, or another process is writing to the same name.
    pub fn rename(self) -> io::Result<()> {
        self.finish(|from, to| std::fs::rename(from, to))
    }

    /// Like [`Self::rename`], but fails if the name exists.
    pub(crate) fn rename_to_new(self) -> io::Result<()> {
        // Shared folders have no atomic call for this. `finish` detects another writer of ours.
        self.finish(|from, to| match to.symlink_metadata() {
            Ok(_) => Err(Errno::EXIST.into()),
            Err(_) => std::fs::rename(from, to),
        })
    }

    fn finish(self, rename: fn(&Path, &Path) -> io::Result<()>) -> io::Result<()> {
        sync(&self.file)?;
        if !self.owns_path() {
            return Err(io::Error::other("another process is writing to the same path"));
        }
        rename(&self.path, &self.target)?;
        let directory = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        // A backup directory may be writable but not readable, and then cannot be synced.
        let Ok(directory) = File::open(directory.unwrap_or(Path::new("."))) else { return Ok(()) };
        // Some shared folders cannot sync any directory.
        sync(&directory).or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
    }
}

/// On macOS, `sync_all` uses `F_FULLFSYNC`, which network file systems reject.
fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if is_unsupported(&error) => Ok(rustix::fs::fsync(file)?),
        synced => synced,
    }
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTSUP | Errno::NOTTY | Errno::INVAL))
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if self.owns_path() {
            // The error that caused the drop matters more than this one.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
