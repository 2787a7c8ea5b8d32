//! [`Real`]: the implementation of [`Disk`] for the operating system's file system.
//!
//! It uses the platform-specific calls in `system` where the kernel and the file system support
//! them, and otherwise falls back to the standard library.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::file::MARK_MAX;
use crate::in_process;
use crate::system::{self, uninterrupted};
use crate::{Access, BLOCK, Create, Disk, Error, File, Kind, Lock, Mapping, Open, Operation};

/// The operating system's file system.
#[derive(Clone, Copy, Debug)]
pub struct Real {
    /// Whether platform-specific calls may be used.
    is_native: bool,
    allows_direct: bool,
    syncs: bool,
}

impl Default for Real {
    fn default() -> Real {
        Real { is_native: true, allows_direct: true, syncs: true }
    }
}

impl Real {
    /// The file system of this machine.
    #[must_use]
    pub fn new() -> Real {
        Real::default()
    }

    /// The file system without direct writes: a file opened with [`Access::Direct`] is durable only
    /// after a sync. For tests of a store on such file systems, and for file systems whose direct
    /// writes are slow.
    #[must_use]
    pub fn without_direct() -> Real {
        Real { allows_direct: false, ..Real::default() }
    }

    /// The file system through the standard library only, as where it has no direct writes,
    /// preallocation or hole punching. For tests.
    #[must_use]
    pub fn plain() -> Real {
        Real { is_native: false, ..Real::without_direct() }
    }

    /// The file system without any sync: a power loss or a kernel crash may destroy everything that
    /// was written. A process crash loses nothing. For disposable data, as in tests.
    #[must_use]
    pub fn without_sync() -> Real {
        Real { syncs: false, ..Real::without_direct() }
    }

    /// Makes a platform-specific call, or returns `Unsupported` if those are disabled.
    fn native<T>(self, call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        if self.is_native { uninterrupted(call) } else { Err(io::ErrorKind::Unsupported.into()) }
    }

    fn sync_dir(self, dir: &Path) -> io::Result<()> {
        let dir = open_dir(dir)?;
        if !self.syncs {
            return Ok(());
        }
        match system::sync(&dir, fs::File::sync_all) {
            // This file system cannot sync directories, and there is no alternative.
            Err(error)
                if error.kind() == io::ErrorKind::InvalidInput
                    || system::is_unsupported(&error) =>
            {
                Ok(())
            }
            synced => synced,
        }
    }

    /// Creates the missing directories, and syncs the parent of each: `create_dir` promises
    /// durability.
    fn create_dirs(self, path: &Path) -> io::Result<()> {
        let is_dir =
            || uninterrupted(|| or_current_dir(path).metadata()).is_ok_and(|it| it.is_dir());
        if is_dir() {
            return Ok(());
        }
        let parent = path.parent().unwrap_or(Path::new("/"));
        self.create_dirs(parent)?;
        match fs::DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && is_dir() => Ok(()),
            Err(error) => Err(error),
            Ok(()) => self.sync_dir(parent),
        }
    }

    fn link_dir(self, at: &Path, to: &Path) -> io::Result<Option<PathBuf>> {
        match std::os::unix::fs::symlink(to, at) {
            Ok(()) => self.sync_parent(at).map(|()| None),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let found = fs::canonicalize(at)?;
                let is_there = uninterrupted(|| fs::canonicalize(to)).is_ok_and(|to| to == found);
                Ok((!is_there).then_some(found))
            }
            Err(error) => Err(error),
        }
    }

    fn rename_dir(self, from: &Path, to: &Path) -> io::Result<()> {
        open_dir(from)?;
        // The system call would replace an empty directory.
        if uninterrupted(|| fs::symlink_metadata(to)).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        fs::rename(from, to).map_err(|error| match error.kind() {
            // `from` is a mount point.
            io::ErrorKind::ResourceBusy => io::ErrorKind::CrossesDevices.into(),
            _ => error,
        })?;
        self.sync_parent(to)?;
        self.sync_parent(from)
    }

    fn sync_parent(self, path: &Path) -> io::Result<()> {
        self.sync_dir(path.parent().unwrap_or(Path::new("")))
    }
}

impl Disk for Real {
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        system::free_bytes(path)
    }

    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        std::path::absolute(or_current_dir(path))
            .map_err(|source| Error::from_io(Operation::Absolute, path, source))
    }

    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        RealFile::open(path, how, *self)
            .map(|file| Arc::new(file) as Arc<dyn File>)
            .map_err(|source| Error::from_io(Operation::Open, path, source))
    }

    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        call(Operation::CreateDir, path, || self.create_dirs(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        call(Operation::Rename, from, || {
            reject_directory(fs::symlink_metadata(from)).and_then(|()| fs::rename(from, to))
        })
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        call(Operation::Remove, path, || fs::remove_file(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        let mut names: Vec<_> = call(Operation::List, dir, || {
            fs::read_dir(or_current_dir(dir))?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        })?;
        names.sort_unstable();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        call(Operation::Exists, path, || path.try_exists())
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        call(Operation::SyncDir, dir, || Real::sync_dir(*self, dir))
    }

    fn link_dir(&self, at: &Path, to: &Path) -> Result<Option<PathBuf>, Error> {
        call(Operation::Link, at, || Real::link_dir(*self, at, to))
    }

    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        if !uninterrupted(|| path.symlink_metadata()).is_ok_and(|it| it.is_symlink()) {
            return Ok(None);
        }
        let target = call(Operation::Absolute, path, || fs::read_link(path))?;
        self.absolute(&path.with_file_name(target)).map(Some)
    }

    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        call(Operation::Rename, from, || Real::rename_dir(*self, from, to))
    }

    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        call(Operation::Remove, path, || fs::remove_dir(path).and_then(|()| self.sync_parent(path)))
    }

    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        let failed = |source| Error::from_io(Operation::Lock, path, source);
        let locked = Error::new(Operation::Lock, path, Kind::Locked);
        let file = open_to_lock(path).map_err(failed)?;
        let opened = metadata(&file).map_err(failed)?;
        let lock = match uninterrupted(|| Ok(file.try_lock()?)) {
            Ok(()) => Lock::new(LockedFile(file)),
            Err(source) if source.kind() == io::ErrorKind::WouldBlock => {
                return Err(locked.held_by(system::lock_holder(&file)));
            }
            Err(source) if has_no_locks(&source) => {
                match in_process::lock(file).map_err(failed)? {
                    Some(held) => Lock::within_process(held),
                    None => return Err(locked.held_by(Some(std::process::id()))),
                }
            }
            Err(source) => return Err(failed(source)),
        };
        // The previous holder may have renamed or removed the file after it was opened here.
        let is_opened = |now: fs::Metadata| (now.dev(), now.ino()) == (opened.dev(), opened.ino());
        let current = uninterrupted(|| fs::metadata(or_current_dir(path)));
        if current.is_ok_and(is_opened) { Ok(lock) } else { Err(locked) }
    }
}

/// Runs an operation that can be repeated after an interruption.
fn call<T>(
    operation: Operation,
    path: &Path,
    call: impl FnMut() -> io::Result<T>,
) -> Result<T, Error> {
    uninterrupted(call).map_err(|source| Error::from_io(operation, path, source))
}

fn metadata(file: &fs::File) -> io::Result<fs::Metadata> {
    uninterrupted(|| file.metadata())
}

/// Unlocks a file before closing it. Closing alone would not release the lock while a child process
/// that another thread is starting has a copy of the descriptor.
#[derive(Debug)]
struct LockedFile(fs::File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Only the user that runs the store may read its files.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

fn open_dir(dir: &Path) -> io::Result<fs::File> {
    fs::OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(or_current_dir(dir))
}

/// Maps an empty path to the current directory: the parent of a bare file name is empty, which the
/// operating system does not accept.
fn or_current_dir(dir: &Path) -> &Path {
    if dir.as_os_str().is_empty() { Path::new(".") } else { dir }
}

/// Opens a directory itself, so that locking it leaves no lock file. Otherwise opens or creates a
/// file.
fn open_to_lock(path: &Path) -> io::Result<fs::File> {
    let mut options = fs::OpenOptions::new();
    match options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .open(or_current_dir(path))
    {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => open_dir(path),
        // A failing disk is often mounted read-only, and its files are then salvaged.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            fs::File::open(or_current_dir(path)).or(Err(error))
        }
        opened => opened,
    }
}

/// True for the errors of a file system that has no locks.
fn has_no_locks(error: &io::Error) -> bool {
    system::is_unsupported(error)
        || matches!(error.raw_os_error(), Some(libc::ENOLCK | libc::EINVAL))
}

/// Fails on a directory, for calls that would otherwise do something that [`Disk`] does not
/// promise.
fn reject_directory(metadata: io::Result<fs::Metadata>) -> io::Result<()> {
    if metadata?.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { Ok(()) }
}

#[derive(Debug)]
struct RealFile {
    path: PathBuf,
    /// The fallback if the file system does not support marks. Dropped before the file is closed.
    in_process_mark: in_process::Mark,
    /// For reads, syncs and allocations, and for the writes of a file that is not direct.
    file: fs::File,
    /// For direct I/O. This descriptor is separate, so that most reads need no alignment. The
    /// kernel drops cached pages of a range before and after a direct write to it, so reads through
    /// `file` see the written bytes.
    direct: Option<fs::File>,
    access: Access,
    settings: Real,
    mark: system::Mark,
    /// Set by a failed sync, and by a failed direct write, which is also a sync.
    poisoned: AtomicBool,
}

impl RealFile {
    fn open(path: &Path, how: Open, settings: Real) -> io::Result<RealFile> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(how.access != Access::Read).mode(FILE_MODE);
        match how.create {
            Create::Existing => {}
            Create::New => drop(options.create_new(true)),
            Create::Either => drop(options.create(true).truncate(false)),
        }
        if how.access == Access::Read && how.create != Create::Existing {
            // `OpenOptions` creates a file only with write access. The handle itself never writes.
            options.write(true);
        }
        let file = options.open(path)?;
        if how.access == Access::Read {
            // The operating system opens a directory for reading, and then every read fails.
            reject_directory(metadata(&file))?;
        }
        if settings.is_native && how.create != Create::Existing && metadata(&file)?.len() == 0 {
            system::keep_in_place(&file);
        }
        let wants_direct = how.access == Access::Direct && settings.allows_direct;
        Ok(RealFile {
            path: path.to_owned(),
            in_process_mark: in_process::Mark::new(),
            direct: if wants_direct { system::open_direct(path, &file)? } else { None },
            file,
            access: how.access,
            settings,
            mark: system::Mark::default(),
            poisoned: AtomicBool::new(false),
        })
    }

    fn error(&self, operation: Operation, source: impl Into<io::Error>) -> Error {
        Error::from_io(operation, &self.path, source.into())
    }

    /// Writes all of `buf`. A direct write is durable on return if `synced`.
    fn write(&self, buf: &[u8], offset: u64, synced: bool) -> Result<(), Error> {
        if self.access == Access::Direct {
            // Checked for buffered writes too, so that a mistake shows on every file system.
            assert_aligned(buf, offset);
        }
        self.check_writable(Operation::Write).map_err(|error| error.at(offset))?;
        let written = match &self.direct {
            Some(direct) if synced => write_durably(direct, buf, offset),
            Some(direct) => direct.write_all_at(buf, offset),
            None => self.file.write_all_at(buf, offset),
        };
        written.map_err(|source| {
            let error = self.error(Operation::Write, source).at(offset);
            if self.direct.is_some() && !error.is_full() {
                self.poisoned.store(true, Ordering::Release);
            }
            error
        })
    }

    /// Fails on a handle opened for reading. The operating system might allow the change, because a
    /// handle that creates its file is opened with write access.
    fn check_writable(&self, operation: Operation) -> Result<(), Error> {
        if self.access == Access::Read {
            return Err(self.error(operation, io::Error::from_raw_os_error(libc::EBADF)));
        }
        self.check_poison(operation)
    }

    fn check_poison(&self, operation: Operation) -> Result<(), Error> {
        if self.poisoned.load(Ordering::Acquire) {
            return Err(Error::new(operation, &self.path, Kind::Poisoned));
        }
        Ok(())
    }
}

/// Writes all of `buf` durably: with one system call, or with a write and a sync where that call is
/// unsupported.
fn write_durably(file: &fs::File, buf: &[u8], offset: u64) -> io::Result<()> {
    match system::write_durably(file, buf, offset) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            file.write_all_at(buf, offset)?;
            // After a failed sync even a full disk means that bytes may be lost.
            file.sync_data().map_err(io::Error::other)
        }
        written => written,
    }
}

/// The number of bytes that [`fill`] writes at once.
const FILL_BYTES: u64 = 1 << 20;

/// Reserves disk space by writing: zeros past the end of the file, and the existing bytes within
/// it. If there is not enough space, the file keeps its length.
fn fill(file: &fs::File, offset: u64, len: u64) -> io::Result<()> {
    let end = offset.checked_add(len).ok_or(io::ErrorKind::InvalidInput)?;
    let metadata = metadata(file)?;
    let length = metadata.len();
    let mut bytes = vec![0; FILL_BYTES.min(len) as usize];
    // `blocks` counts in units of 512 bytes on every file system.
    let has_holes = metadata.blocks().saturating_mul(512) < length;
    let mut at = if has_holes { offset } else { offset.max(length) };
    while at < end.min(length) {
        let piece = &mut bytes[..FILL_BYTES.min(end.min(length) - at) as usize];
        file.read_exact_at(piece, at)?;
        file.write_all_at(piece, at)?;
        at += piece.len() as u64;
    }
    bytes.fill(0);
    while at < end {
        let piece = &bytes[..FILL_BYTES.min(end - at) as usize];
        if let Err(error) = file.write_all_at(piece, at) {
            file.set_len(length)?;
            return Err(error);
        }
        at += piece.len() as u64;
    }
    Ok(())
}

impl File for RealFile {
    fn len(&self) -> Result<u64, Error> {
        Ok(call(Operation::Length, &self.path, || self.file.metadata())?.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        let mut read = 0;
        while read < buf.len() {
            let at = offset + read as u64;
            match self.file.read_at(&mut buf[read..], at) {
                Ok(0) => break,
                Ok(more) => read += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.error(Operation::Read, error).at(at)),
            }
        }
        Ok(read)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        let Some(direct) = &self.direct else { return self.read_exact_at(buf, offset) };
        direct.read_exact_at(buf, offset).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.unexpected_end(offset),
            _ => self.error(Operation::Read, error).at(offset),
        })
    }

    fn unexpected_end(&self, offset: u64) -> Error {
        Error::new(Operation::Read, &self.path, Kind::UnexpectedEnd).at(offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.write(buf, offset, true)
    }

    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.write(buf, offset, false)
    }

    fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    fn sync_data(&self) -> Result<(), Error> {
        self.check_poison(Operation::Sync)?;
        if !self.settings.syncs {
            return Ok(());
        }
        system::sync(&self.file, fs::File::sync_data).map_err(|source| {
            self.poisoned.store(true, Ordering::Release);
            self.error(Operation::Sync, source)
        })
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.check_writable(Operation::Allocate).map_err(|error| error.at(offset))?;
        if len == 0 {
            return Ok(());
        }
        let reserved = self.settings.native(|| system::allocate(&self.file, offset, len));
        let reserved = match reserved {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                fill(&self.file, offset, len)
            }
            reserved => reserved,
        };
        reserved.map_err(|source| self.error(Operation::Allocate, source).at(offset))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.check_writable(Operation::PunchHole).map_err(|error| error.at(offset))?;
        if len == 0 {
            return Ok(());
        }
        let punched = self.settings.native(|| system::punch_hole(&self.file, offset, len));
        punched.map_err(|source| self.error(Operation::PunchHole, source).at(offset))
    }

    fn truncate(&self, len: u64) -> Result<(), Error> {
        self.check_writable(Operation::Truncate).map_err(|error| error.at(len))?;
        self.file.set_len(len).map_err(|source| self.error(Operation::Truncate, source).at(len))
    }

    fn allocated(&self) -> Result<u64, Error> {
        // `blocks` counts in units of 512 bytes on every file system.
        Ok(call(Operation::Allocated, &self.path, || self.file.metadata())?.blocks() * 512)
    }

    fn map(&self, len: u64) -> Result<Mapping, Error> {
        call(Operation::Map, &self.path, || Mapping::of_file(&self.file, len, &self.path))
    }

    fn mark(&self, at: u64) -> Result<(), Error> {
        let marked = if at > MARK_MAX {
            Err(io::ErrorKind::InvalidInput.into())
        } else {
            self.settings.native(|| self.mark.set(&self.file, at))
        };
        let marked = match marked {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                // Still return the error, because other processes cannot see this mark.
                self.in_process_mark.set(&self.file, at).and(Err(error))
            }
            marked => marked,
        };
        marked.map_err(|source| self.error(Operation::Mark, source).at(at))
    }

    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        let start = range.start;
        let marked = match self.settings.native(|| self.mark.is_marked(&self.file, range.clone())) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                self.in_process_mark.is_marked(&self.file, &range)
            }
            marked => marked,
        };
        marked.map_err(|source| self.error(Operation::Mark, source).at(start))
    }
}

/// Panics on a misaligned direct write. Without this check, it would fail only on some machines.
pub(crate) fn assert_aligned(buf: &[u8], offset: u64) {
    let address = buf.as_ptr() as usize;
    assert!(
        address.is_multiple_of(BLOCK)
            && buf.len().is_multiple_of(BLOCK)
            && offset.is_multiple_of(BLOCK as u64),
        "a direct write of {} bytes from address {address:#x} to offset {offset} is not aligned",
        buf.len()
    );
}

#[cfg(test)]
#[cfg(not(miri))]
mod tests {
    use super::*;

    #[test]
    fn created_files_and_directories_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let (deep, file) = (dir.path().join("a/b"), dir.path().join("a/file"));
        let disk = Real::new();
        disk.create_dir(&deep).unwrap();
        disk.open(&file, Open::new_file(Access::Direct)).unwrap();
        drop(disk.lock(&dir.path().join("a/lock")).unwrap());
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!(mode(&deep), 0o700);
        assert_eq!(mode(deep.parent().unwrap()), 0o700);
        assert_eq!(mode(&file), 0o600);
        assert_eq!(mode(&dir.path().join("a/lock")), 0o600);
    }

    #[test]
    fn a_failed_sync_poisons_the_handle() {
        let dir = tempfile::tempdir().unwrap();
        let how = Open::new_file(Access::Buffered);
        let mut file = RealFile::open(&dir.path().join("file"), how, Real::new()).unwrap();
        // A pipe cannot be synced.
        let (_reader, pipe) = io::pipe().unwrap();
        file.file = fs::File::from(std::os::fd::OwnedFd::from(pipe));
        assert_eq!(file.sync_data().unwrap_err().kind(), Kind::Io);
        assert_eq!(file.sync_data().unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.write_at(b"x", 0).unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.write_unsynced_at(b"x", 0).unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.truncate(0).unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.allocate(0, 10).unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.punch_hole(0, 10).unwrap_err().kind(), Kind::Poisoned);
    }

    #[test]
    fn without_sync_nothing_is_synced() {
        let dir = tempfile::tempdir().unwrap();
        let how = Open::new_file(Access::Direct);
        let mut file = RealFile::open(&dir.path().join("file"), how, Real::without_sync()).unwrap();
        assert!(!file.is_direct());
        // A pipe cannot be synced, so any attempt would fail.
        let (_reader, pipe) = io::pipe().unwrap();
        file.file = fs::File::from(std::os::fd::OwnedFd::from(pipe));
        file.sync_data().unwrap();
    }

    #[test]
    fn space_is_reserved_by_writing_when_fallocate_is_unavailable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = fs::File::options().read(true).write(true).create_new(true).open(path).unwrap();
        file.write_all_at(b"kept", 3 * FILL_BYTES).unwrap();
        fill(&file, FILL_BYTES, 3 * FILL_BYTES).unwrap();
        let metadata = file.metadata().unwrap();
        assert_eq!(metadata.len(), 4 * FILL_BYTES);
        assert!(metadata.blocks() * 512 >= 3 * FILL_BYTES, "{}", metadata.blocks());
        let mut kept = [1; 5];
        file.read_exact_at(&mut kept, 3 * FILL_BYTES).unwrap();
        assert_eq!(&kept, b"kept\0");
    }

    #[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: direct writes")]
    #[test]
    fn a_failed_direct_write_poisons_the_handle_and_a_full_disk_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let buffer = crate::Buffer::zeroed(BLOCK);
        let mut file = RealFile::open(&path, Open::new_file(Access::Direct), Real::new()).unwrap();
        let full = fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        file.direct = Some(full);
        for _ in 0..2 {
            // `/dev/full` fails synchronous writes with another error.
            assert!(file.write_unsynced_at(&buffer, 0).unwrap_err().is_full());
        }
        file.direct = Some(fs::File::open(&path).unwrap());
        assert_eq!(file.write_at(&buffer, 0).unwrap_err().kind(), Kind::Io);
        assert_eq!(file.write_at(&buffer, 0).unwrap_err().kind(), Kind::Poisoned);
        assert_eq!(file.sync_data().unwrap_err().kind(), Kind::Poisoned);
    }
}
