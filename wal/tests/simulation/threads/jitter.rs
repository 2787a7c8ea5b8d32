//! A disk wrapper that delays operations at random, to vary how threads interleave.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use revd_disk::{Disk, Error, File, Lock, Mapping, Open};

/// Spreads a number over all bits.
pub(crate) fn mix(number: u64) -> u64 {
    let mixed = (number ^ (number >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 32)
}

/// Random delays, drawn from a seed.
#[derive(Debug)]
struct Pause {
    seed: u64,
    drawn: AtomicU64,
}

impl Pause {
    fn take(&self) {
        let drawn = mix(self.seed ^ self.drawn.fetch_add(1, Ordering::Relaxed));
        match drawn % 8 {
            0 => thread::sleep(Duration::from_micros(drawn / 8 % 500)),
            1 | 2 => thread::yield_now(),
            _ => {}
        }
    }
}

#[derive(Debug)]
pub(crate) struct JitterDisk<D> {
    disk: D,
    pause: Arc<Pause>,
}

impl<D: Disk> JitterDisk<D> {
    pub(crate) fn new(disk: D, seed: u64) -> JitterDisk<D> {
        JitterDisk { disk, pause: Arc::new(Pause { seed, drawn: AtomicU64::new(0) }) }
    }

    fn disk(&self) -> &D {
        self.pause.take();
        &self.disk
    }
}

impl<D: Disk> Disk for JitterDisk<D> {
    fn absolute(&self, path: &Path) -> Result<PathBuf, Error> {
        self.disk().absolute(path)
    }
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        let file = self.disk().open(path, how)?;
        Ok(Arc::new(JitterFile { file, pause: Arc::clone(&self.pause) }))
    }
    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.disk().create_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.disk().rename(from, to)
    }
    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.disk().remove(path)
    }
    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.disk().list(dir)
    }
    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.disk().exists(path)
    }
    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.disk().sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        self.disk().lock(path)
    }
}

#[derive(Debug)]
struct JitterFile {
    file: Arc<dyn File>,
    pause: Arc<Pause>,
}

impl JitterFile {
    fn file(&self) -> &dyn File {
        self.pause.take();
        &*self.file
    }
}

impl File for JitterFile {
    fn len(&self) -> Result<u64, Error> {
        self.file.len()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        self.file().read_at(buf, offset)
    }
    fn unexpected_end(&self, offset: u64) -> Error {
        self.file.unexpected_end(offset)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.file().write_at(buf, offset)
    }
    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.file().write_unsynced_at(buf, offset)
    }
    fn is_direct(&self) -> bool {
        self.file.is_direct()
    }
    fn sync_data(&self) -> Result<(), Error> {
        self.file().sync_data()
    }
    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.file().allocate(offset, len)
    }
    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        self.file().punch_hole(offset, len)
    }
    fn truncate(&self, len: u64) -> Result<(), Error> {
        self.file().truncate(len)
    }
    fn allocated(&self) -> Result<u64, Error> {
        self.file.allocated()
    }
    fn map(&self, len: u64) -> Result<Mapping, Error> {
        self.file().map(len)
    }
    fn mark(&self, at: u64) -> Result<(), Error> {
        self.file.mark(at)
    }
    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        self.file.is_marked(range)
    }
}
