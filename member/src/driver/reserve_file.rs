//! A file that only occupies space, and shrinks when another write finds the disk full.
//!
//! The WAL and the database preallocate what deletions and compactions need. But on XFS and btrfs,
//! a copy or a snapshot may share those blocks, and overwriting them then needs new ones.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use revd_disk::{Access, Disk, Error, File, Open, free_bytes};
use revd_replica::raft_log::store::FOLDER;

/// Earlier releases ignore hidden files.
const FILE_NAME: &str = ".reserve";

const BYTES: u64 = 32 << 20;

/// The file shrinks in steps, because another process may take whatever is free.
const STEP_BYTES: u64 = 1 << 20;

/// These last bytes are for the writes that cannot wait.
const URGENT_BYTES: u64 = 8 << 20;

#[derive(Debug)]
pub(super) struct ReserveFile {
    dir: PathBuf,
    file: Mutex<Arc<dyn File>>,
    /// The event loop reads this, and must not wait for the disk.
    len: AtomicU64,
}

impl ReserveFile {
    /// Opens one on each volume of the member in `dir` that needs it.
    pub(super) fn open_all(disk: &dyn Disk, dir: &Path) -> Vec<Arc<Self>> {
        let mut dirs = vec![dir.to_owned(), dir.join(FOLDER)];
        dirs.dedup_by_key(|dir| device(dir));
        dirs.retain(|dir| revd_disk::internal::shares_blocks(dir));
        let open = |dir: &PathBuf| Self::open(disk, dir, free_bytes(dir)?).ok().map(Arc::new);
        dirs.iter().filter_map(open).collect()
    }

    /// Fails if there is no such file, and no ample space for one.
    fn open(disk: &dyn Disk, dir: &Path, free: u64) -> Result<Self, Error> {
        let is_ample = free >= 2 * BYTES;
        let how = if is_ample { Open::either } else { Open::existing };
        let file = disk.open(&dir.join(FILE_NAME), how(Access::Buffered))?;
        if is_ample {
            // A copy of the file has holes or shared blocks.
            file.truncate(0)?;
        }
        let len = file.len()?.min(BYTES).into();
        let reserve = Self { dir: disk.absolute(dir)?, file: Mutex::new(file), len };
        reserve.grow(free);
        Ok(reserve)
    }

    pub(super) fn is_on_volume_of(&self, file: &Path) -> bool {
        file.parent().and_then(device) == device(&self.dir)
    }

    pub(super) fn is_used(&self) -> bool {
        self.len.load(Relaxed) < BYTES
    }

    /// Repeats `write` while it finds the disk full, and this file can make room.
    pub(super) fn retry<T>(
        &self,
        can_wait: bool,
        write: impl Fn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            match write() {
                Err(error) if error.is_full() && self.shrink(can_wait) => {}
                result => return result,
            }
        }
    }

    fn shrink(&self, can_wait: bool) -> bool {
        let (file, before) = (self.file.lock(), self.len.load(Relaxed));
        let len = before.saturating_sub(STEP_BYTES).max(if can_wait { URGENT_BYTES } else { 0 });
        let has_shrunk = len < before && file.truncate(len).is_ok();
        self.len.store(if has_shrunk { len } else { before }, Relaxed);
        has_shrunk
    }

    /// Takes back the released space, once that leaves some for writes.
    pub(super) fn refill(&self) {
        if self.is_used() {
            self.grow(free_bytes(&self.dir).unwrap_or(0));
        }
    }

    fn grow(&self, free: u64) {
        let file = self.file.lock();
        let len = || self.len.load(Relaxed);
        let has_space = free.saturating_add(len()) >= BYTES + 2 * STEP_BYTES;
        // btrfs frees an extent only as a whole.
        while has_space && self.is_used() && file.allocate(len(), STEP_BYTES).is_ok() {
            self.len.fetch_add(STEP_BYTES, Relaxed);
        }
    }
}

fn device(dir: &Path) -> Option<u64> {
    dir.metadata().ok().map(|it| it.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_that_can_wait_leave_some_for_the_others() {
        let disk = revd_disk::Sim::new(1);
        let open = |free| ReserveFile::open(&disk, Path::new("/"), free);
        assert!(open(BYTES).is_err(), "a small volume is left to the data");
        let reserve = open(2 * BYTES).unwrap();
        let file = disk.open(Path::new("/data"), Open::new_file(Access::Buffered)).unwrap();
        disk.set_capacity(disk.allocated());
        for (can_wait, len) in [(true, BYTES - URGENT_BYTES), (false, BYTES)] {
            while reserve.retry(can_wait, || file.allocate(file.len()?, STEP_BYTES)).is_ok() {}
            assert_eq!(file.len().unwrap(), len);
        }
        file.truncate(0).unwrap();
        assert_eq!(
            [0, BYTES, BYTES + URGENT_BYTES].map(|free| open(free).unwrap().is_used()),
            [true, true, false]
        );
    }
}
