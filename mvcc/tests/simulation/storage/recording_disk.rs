//! A simulated disk that saves a copy of its state during every operation that modifies it, before
//! the operation returns. A test can then simulate a crash at each of those moments.

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use revd_disk::{Create, Disk, Error, File, Lock, Mapping, Open, Operation, Sim};

/// The state of the disk during one operation.
pub(crate) struct CrashPoint {
    pub(crate) disk: Sim,
    pub(crate) operation: Operation,
}

/// A [`Sim`] that keeps its state at each change.
#[derive(Clone, Debug)]
pub(crate) struct RecordingDisk {
    pub(crate) sim: Sim,
    points: Arc<Mutex<Vec<CrashPoint>>>,
}

impl std::fmt::Debug for CrashPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.operation.fmt(f)
    }
}

impl RecordingDisk {
    pub(crate) fn new(sim: Sim) -> Self {
        Self { sim, points: Arc::default() }
    }

    /// Returns the crash points recorded since the last call.
    pub(crate) fn take(&self) -> Vec<CrashPoint> {
        std::mem::take(&mut self.points.lock().unwrap())
    }

    fn change<T>(
        &self,
        operation: Operation,
        work: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        // A sync has no effect before it returns, so copy the disk before it. Other changes are
        // pending as soon as they are made, so copy the disk after them.
        let is_sync = matches!(operation, Operation::Sync | Operation::SyncDir);
        let before = is_sync.then(|| self.sim.fork());
        let done = work();
        let disk = before.unwrap_or_else(|| self.sim.fork());
        self.points.lock().unwrap().push(CrashPoint { disk, operation });
        done
    }
}

impl Disk for RecordingDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        let open = || self.sim.open(path, how);
        let is_new = how.create != Create::Existing && !self.sim.exists(path)?;
        let file = if is_new { self.change(Operation::Open, open)? } else { open()? };
        Ok(Arc::new(RecordingFile { file, disk: self.clone() }))
    }

    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.sim.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.change(Operation::Rename, || self.sim.rename(from, to))
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.change(Operation::Remove, || self.sim.remove(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.sim.list(dir)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.sim.exists(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.change(Operation::SyncDir, || self.sim.sync_dir(dir))
    }

    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        self.sim.lock(path)
    }
}

#[derive(Debug)]
struct RecordingFile {
    file: Arc<dyn File>,
    disk: RecordingDisk,
}

impl File for RecordingFile {
    fn len(&self) -> Result<u64, Error> {
        self.file.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        self.file.read_at(buf, offset)
    }

    fn unexpected_end(&self, offset: u64) -> Error {
        self.file.unexpected_end(offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.disk.change(Operation::Write, || self.file.write_at(buf, offset))
    }

    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.disk.change(Operation::Write, || self.file.write_unsynced_at(buf, offset))
    }

    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }

    fn sync_data(&self) -> Result<(), Error> {
        self.disk.change(Operation::Sync, || self.file.sync_data())
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.disk.change(Operation::Allocate, || self.file.allocate(offset, len))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.disk.change(Operation::PunchHole, || self.file.punch_hole(offset, len))
    }

    fn truncate(&self, len: u64) -> Result<(), Error> {
        self.disk.change(Operation::Truncate, || self.file.truncate(len))
    }

    fn allocated(&self) -> Result<u64, Error> {
        self.file.allocated()
    }

    fn mark(&self, at: u64) -> Result<(), Error> {
        self.file.mark(at)
    }

    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        self.file.is_marked(range)
    }

    fn map(&self, len: u64) -> Result<Mapping, Error> {
        self.file.map(len)
    }
}
