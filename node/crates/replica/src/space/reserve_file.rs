//! A file that only occupies space, and shrinks when another write finds the disk full.
//!
//! The WAL and the database preallocate what deletions and compactions need. But on XFS and btrfs,
//! a copy or a snapshot may share those blocks, and overwriting them then needs new ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use revd_disk::{Access, Disk, Error, File, Open};

/// Earlier releases ignore hidden files.
const FILE_NAME: &str = ".reserve";

/// The file shrinks in this many steps, because another process may take whatever is free.
const STEPS: u64 = 32;

/// These last steps are for the writes that cannot wait.
const URGENT_STEPS: u64 = 8;

/// The file of one volume.
#[derive(Debug)]
pub struct ReserveFile {
    /// The directory that has it.
    pub dir: PathBuf,
    file: Mutex<Arc<dyn File>>,
    step_bytes: u64,
    /// The event loop reads this, and must not wait for the disk.
    steps: AtomicU64,
}

impl ReserveFile {
    /// Opens a file for `bytes`, on a volume with `free` bytes.
    ///
    /// # Errors
    /// If there is no such file, and it would take more than half of the free space.
    pub fn open(disk: &dyn Disk, dir: &Path, bytes: u64, free: u64) -> Result<Self, Error> {
        let has_room = free >= 2 * bytes;
        let how = if has_room { Open::either } else { Open::existing };
        let file = disk.open(&dir.join(FILE_NAME), how(Access::Buffered))?;
        if has_room {
            // A copy of the file has holes or shared blocks.
            file.truncate(0)?;
        }
        let (dir, step_bytes) = (disk.absolute(dir)?, bytes / STEPS);
        let steps = (file.len()? / step_bytes).min(STEPS).into();
        let reserve = Self { dir, file: Mutex::new(file), step_bytes, steps };
        reserve.refill(free);
        Ok(reserve)
    }

    /// Whether it has released space. The member then admits no new data.
    pub fn is_used(&self) -> bool {
        self.steps.load(Relaxed) < STEPS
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
        let (file, steps) = (self.file.lock(), self.steps.load(Relaxed));
        let has_shrunk = steps > if can_wait { URGENT_STEPS } else { 0 }
            && file.truncate((steps - 1) * self.step_bytes).is_ok();
        self.steps.store(steps - u64::from(has_shrunk), Relaxed);
        has_shrunk
    }

    /// Takes back the released space, if that leaves some of the `free` bytes for writes.
    pub fn refill(&self, free: u64) {
        let (file, step) = (self.file.lock(), self.step_bytes);
        let len = || self.steps.load(Relaxed) * step;
        let has_space = free.saturating_add(len()) >= (STEPS + 2) * step;
        // btrfs frees an extent only as a whole.
        while has_space && self.is_used() && file.allocate(len(), step).is_ok() {
            self.steps.fetch_add(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_BYTES: u64 = 1 << 20;
    const BYTES: u64 = STEPS * STEP_BYTES;
    const URGENT_BYTES: u64 = URGENT_STEPS * STEP_BYTES;

    #[test]
    fn writes_that_can_wait_leave_some_for_the_others() {
        let disk = revd_disk::Sim::new(1);
        let open = |free| ReserveFile::open(&disk, Path::new("/"), BYTES, free);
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
