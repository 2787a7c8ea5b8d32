//! A disk wrapper with which a test records, delays, blocks or fails operations.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Create, Disk, Error, File, Lock, Mapping, Open, Operation};

/// A call of a [`Disk`] or [`File`] method. Fields that do not apply are zero or empty.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The kind of call. Variants of a method, such as `rename` and `rename_dir`, share one.
    pub operation: Operation,
    /// The path. For an open file, the path under which it was opened.
    pub path: &'a Path,
    /// The destination of a rename or of a new link.
    pub target: Option<&'a Path>,
    /// How the file is being opened, or was opened.
    pub how: Option<Open>,
    /// The start of the range in the file.
    pub offset: u64,
    /// The length of the range, or the file's length after a truncation.
    pub len: u64,
    /// The bytes to write.
    pub data: &'a [u8],
    /// True for [`File::write_unsynced_at`].
    pub is_unsynced: bool,
}

impl<'a> Call<'a> {
    fn new(operation: Operation, path: &'a Path) -> Self {
        let (target, how) = (None, None);
        Self { operation, path, target, how, offset: 0, len: 0, data: &[], is_unsynced: false }
    }

    fn to(self, target: &'a Path) -> Self {
        Self { target: Some(target), ..self }
    }

    /// True for a method of [`File`], false for one of [`Disk`].
    pub fn is_on_file(&self) -> bool {
        self.how.is_some() && self.operation != Operation::Open
    }

    /// Whether the call is about to modify or sync `disk`. An open does so if it creates the file.
    ///
    /// # Errors
    /// If `disk` cannot look up the file.
    pub fn is_change(&self, disk: &dyn Disk) -> Result<bool, Error> {
        use Operation::*;
        let may_create = self.how.is_some_and(|how| how.create != Create::Existing);
        Ok(match self.operation {
            Open => may_create && !disk.exists(self.path)?,
            Lock => !disk.exists(self.path)?,
            Link => self.target.is_some(),
            CreateDir | Rename | Remove | SyncDir => true,
            Write | Sync | Allocate | PunchHole | Truncate => true,
            _ => false,
        })
    }
}

/// Forwards the call to the wrapped disk.
pub type Forward<'a> = &'a mut dyn FnMut() -> Result<(), Error>;

type Hook = dyn Fn(&Call<'_>, Forward<'_>) -> Result<(), Error> + Send + Sync;

/// Wraps a disk and its files, and passes every call that can fail to a hook, on the caller's
/// thread. Reads from a [`Mapping`] are not calls.
#[derive(Clone)]
pub struct HookedDisk {
    disk: Arc<dyn Disk>,
    hook: Arc<Hook>,
}

impl HookedDisk {
    /// Runs `hook` before each call. If the hook fails, the call fails without reaching `disk`.
    pub fn before(
        disk: impl Disk + 'static,
        hook: impl Fn(&Call<'_>) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Self {
        Self::around(disk, move |call, forward| hook(call).and_then(|()| forward()))
    }

    /// Runs `hook` instead of each call. The hook must forward the call successfully, or fail.
    pub fn around(
        disk: impl Disk + 'static,
        hook: impl Fn(&Call<'_>, Forward<'_>) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Self {
        Self { disk: Arc::new(disk), hook: Arc::new(hook) }
    }

    fn run<T>(&self, call: Call, mut work: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        let mut output = None;
        (self.hook)(&call, &mut || work().map(|value| output = Some(value)))?;
        Ok(output.expect("a hook that succeeds has forwarded the call"))
    }
}

impl fmt::Debug for HookedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.disk.fmt(f)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the wrapped disk")]
impl Disk for HookedDisk {
    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        self.run(Call::new(Operation::Absolute, path), || self.disk.absolute(path))
    }
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        let call = Call { how: Some(how), ..Call::new(Operation::Open, path) };
        let file = self.run(call, || self.disk.open(path, how))?;
        Ok(Arc::new(HookedFile { disk: self.clone(), file, path: path.to_owned(), how }))
    }
    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::CreateDir, path), || self.disk.create_dir(path))
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::Rename, from).to(to), || self.disk.rename(from, to))
    }
    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::Rename, from).to(to), || self.disk.rename_dir(from, to))
    }
    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::Remove, path), || self.disk.remove(path))
    }
    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::Remove, path), || self.disk.remove_dir(path))
    }
    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.run(Call::new(Operation::List, dir), || self.disk.list(dir))
    }
    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.run(Call::new(Operation::Exists, path), || self.disk.exists(path))
    }
    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.run(Call::new(Operation::SyncDir, dir), || self.disk.sync_dir(dir))
    }
    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        self.run(Call::new(Operation::Lock, path), || self.disk.lock(path))
    }
    fn link_dir(&self, at: &Path, to: &Path) -> Result<Option<PathBuf>, Error> {
        self.run(Call::new(Operation::Link, at).to(to), || self.disk.link_dir(at, to))
    }
    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        self.run(Call::new(Operation::Link, path), || self.disk.link_target(path))
    }
}

#[derive(Debug)]
struct HookedFile {
    disk: HookedDisk,
    file: Arc<dyn File>,
    path: PathBuf,
    how: Open,
}

impl HookedFile {
    fn call(&self, operation: Operation, offset: u64, len: u64) -> Call<'_> {
        Call { how: Some(self.how), offset, len, ..Call::new(operation, &self.path) }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the wrapped file")]
impl File for HookedFile {
    fn len(&self) -> Result<u64, Error> {
        self.disk.run(self.call(Operation::Length, 0, 0), || self.file.len())
    }
    fn is_empty(&self) -> Result<bool, Error> {
        self.disk.run(self.call(Operation::Length, 0, 0), || self.file.is_empty())
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        let call = self.call(Operation::Read, offset, buf.len() as u64);
        self.disk.run(call, || self.file.read_at(buf, offset))
    }
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        let call = self.call(Operation::Read, offset, buf.len() as u64);
        self.disk.run(call, || self.file.read_exact_at(buf, offset))
    }
    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        let call = self.call(Operation::Read, offset, buf.len() as u64);
        self.disk.run(call, || self.file.read_uncached_at(buf, offset))
    }
    fn unexpected_end(&self, offset: u64) -> Error {
        self.file.unexpected_end(offset)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> Result<(), Error> {
        let call = self.call(Operation::Write, offset, data.len() as u64);
        self.disk.run(Call { data, ..call }, || self.file.write_at(data, offset))
    }
    fn write_unsynced_at(&self, data: &[u8], offset: u64) -> Result<(), Error> {
        let call = self.call(Operation::Write, offset, data.len() as u64);
        let call = Call { data, is_unsynced: true, ..call };
        self.disk.run(call, || self.file.write_unsynced_at(data, offset))
    }
    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }
    fn sync_data(&self) -> Result<(), Error> {
        self.disk.run(self.call(Operation::Sync, 0, 0), || self.file.sync_data())
    }
    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        let call = self.call(Operation::Allocate, offset, len);
        self.disk.run(call, || self.file.allocate(offset, len))
    }
    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        let call = self.call(Operation::PunchHole, offset, len);
        self.disk.run(call, || self.file.punch_hole(offset, len))
    }
    fn truncate(&self, len: u64) -> Result<(), Error> {
        self.disk.run(self.call(Operation::Truncate, 0, len), || self.file.truncate(len))
    }
    fn allocated(&self) -> Result<u64, Error> {
        self.disk.run(self.call(Operation::Allocated, 0, 0), || self.file.allocated())
    }
    fn map(&self, len: u64) -> Result<Mapping, Error> {
        self.disk.run(self.call(Operation::Map, 0, len), || self.file.map(len))
    }
    fn mark(&self, at: u64) -> Result<(), Error> {
        self.disk.run(self.call(Operation::Mark, at, 0), || self.file.mark(at))
    }
    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        let call = self.call(Operation::Mark, range.start, range.end.saturating_sub(range.start));
        self.disk.run(call, || self.file.is_marked(range.clone()))
    }
}

#[cfg(test)]
mod tests {
    use revd_disk::{Access, Kind, Sim};

    use super::*;

    #[test]
    fn a_call_that_the_hook_fails_does_not_reach_the_disk() {
        let disk = HookedDisk::before(Sim::new(1), |call| match (call.offset, call.data) {
            (2, b"cd") => Err(Error::new(call.operation, call.path, Kind::Full)),
            _ => Ok(()),
        });
        let file = disk.open(Path::new("/file"), Open::new_file(Access::Buffered)).unwrap();
        file.write_at(b"ab", 0).unwrap();
        assert!(file.write_at(b"cd", 2).unwrap_err().is_full());
        assert_eq!(file.len().unwrap(), 2);
    }
}
