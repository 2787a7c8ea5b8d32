//! A simulated in-memory disk with fault injection, for deterministic simulation tests.
//!
//! It guarantees the contract of [`Disk`] and nothing more: a crash may lose any unsynced change,
//! wholly or partly, in any order. The sequence of calls and the seeds determine everything that
//! happens.

mod content;
mod directory;
mod fault;
mod file;
mod inode;
mod latency;
mod names;
mod random_faults;
mod state;
mod survival;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use fault::{Effect, Fault};
pub use random_faults::Chances;
pub use survival::Survivors;

use crate::{BLOCK, Disk, Error, File, Kind, Lock, Open, Operation};
use file::SimFile;
use inode::Inode;
use names::Found;
use random_faults::FaultPicker;
use state::{Locked, State};

/// A simulated disk. A clone is another handle of the same disk; [`Sim::fork`] makes a separate
/// disk.
///
/// # Crashes
///
/// [`Sim::crash`] cuts the power between two operations, [`Sim::crash_at`] in the middle of one.
/// When the power returns, the seed decides for each pending sector and each pending change of a
/// directory whether it has survived. All earlier handles, locks and faults are gone.
///
/// ```
/// use std::path::Path;
/// use revd_disk::{Access, Disk, Open, Sim};
///
/// # fn main() -> Result<(), revd_disk::Error> {
/// let (dir, path) = (Path::new("/data"), Path::new("/data/file"));
/// let disk = Sim::new(1);
/// disk.create_dir(dir)?;
/// let file = disk.open(path, Open::new_file(Access::Buffered))?;
/// file.write_at(b"durable", 0)?;
/// file.sync_data()?;
/// disk.sync_dir(dir)?;
/// file.write_at(b"pending", 4096)?;
///
/// disk.crash(2);
/// assert!(file.len().unwrap_err().is_crashed());
/// let mut content = [0; 7];
/// disk.open(path, Open::read())?.read_exact_at(&mut content, 0)?;
/// assert_eq!(&content, b"durable");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Sim {
    state: Arc<Mutex<State>>,
}

impl Sim {
    /// An empty disk without a size limit. The seed determines the outcome of faults, such as which
    /// sectors a torn write keeps.
    #[must_use]
    pub fn new(seed: u64) -> Sim {
        Sim { state: Arc::new(Mutex::new(State::new(seed))) }
    }

    /// An independent copy of the disk, with its pending changes but without its locks. Forks let a
    /// test examine several outcomes of one crash.
    #[must_use]
    pub fn fork(&self) -> Sim {
        Sim { state: Arc::new(Mutex::new(self.state.lock().fork())) }
    }

    /// The number of changes so far: creations, renames, removals, writes, syncs, allocations,
    /// holes and truncations. Failed changes count, reads do not.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// Cuts the power in the middle of the change that starts when [`Sim::operations`] is `moment`.
    /// That change and all later operations fail with [`Kind::Crashed`] until [`Sim::recover`].
    /// What the change would have written is pending.
    pub fn crash_at(&self, moment: u64) {
        self.state.lock().crash_at = Some(moment);
    }

    /// Cuts the power now: every operation fails until [`Sim::recover`].
    pub fn cut_power(&self) {
        self.state.lock().crashed = true;
    }

    /// The change during which [`Sim::crash_at`] cut the power, with its path (for a rename the old
    /// path). `None` once the power is back.
    #[must_use]
    pub fn crashed_in(&self) -> Option<(Operation, PathBuf)> {
        self.state.lock().crashed_in.clone()
    }

    /// Restores the power after it was cut. The seed decides which pending changes have survived;
    /// the result counts them.
    pub fn recover(&self, seed: u64) -> Survivors {
        self.state.lock().recover(seed)
    }

    /// Cuts the power and restores it, like [`Sim::cut_power`] and [`Sim::recover`].
    pub fn crash(&self, seed: u64) -> Survivors {
        self.recover(seed)
    }

    /// Kills the process while the machine keeps running. Handles and locks are invalidated.
    /// Pending changes stay pending, and are visible when the files are opened again.
    pub fn kill(&self) {
        self.state.lock().kill();
    }

    /// Injects a fault. If several faults match an operation, the one injected first applies.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Injects faults at random, determined by the seed, until [`Sim::heal`] or the next power
    /// loss. Replaces the rates of an earlier call. Faults added with [`Sim::inject`] take
    /// precedence.
    ///
    /// ```
    /// use std::path::Path;
    /// use revd_disk::{Access, Chances, Disk, Open, Sim};
    ///
    /// # fn main() -> Result<(), revd_disk::Error> {
    /// let disk = Sim::new(1);
    /// let file = disk.open(Path::new("/file"), Open::new_file(Access::Buffered))?;
    /// disk.fail_by_chance(42, Chances { write_error: 250_000, ..Chances::default() });
    /// let failed = (0..100).filter(|round| file.write_at(b"x", *round).is_err()).count();
    /// assert!((10..40).contains(&failed));
    /// # Ok(())
    /// # }
    /// ```
    pub fn fail_by_chance(&self, seed: u64, chances: Chances) {
        self.state.lock().fault_picker = Some(FaultPicker::new(seed, chances));
    }

    /// Removes all targeted and random faults, and the limit of [`Sim::set_capacity`].
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.faults.clear();
        state.fault_picker = None;
        state.capacity = u64::MAX;
    }

    /// The time that all operations so far would have taken on a real disk, in nanoseconds,
    /// including the delays of [`Effect::Slow`]. The simulated disk itself never blocks. A
    /// simulator reads this before and after a piece of work to decide when the work completes in
    /// virtual time.
    ///
    /// A read counts 50 µs, a sync or synchronous write 100 µs, any other change 5 µs, and anything
    /// else 1 µs. Reads and writes add 1 ns for every 2 bytes.
    #[must_use]
    pub fn busy(&self) -> u64 {
        self.state.lock().busy
    }

    /// Limits the total disk space of all files, in bytes. Files use whole blocks. An operation
    /// that needs more space fails with [`Kind::Full`].
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity = bytes;
    }

    /// Makes each write need as much free space as it is long, also where the file has its space
    /// already. ZFS behaves like that, and so do XFS and btrfs for blocks that a copy shares.
    pub fn copy_on_write(&self) {
        self.state.lock().copies_on_write = true;
    }

    /// Behaves like a file system without direct writes: files opened from now on with
    /// [`Access::Direct`](crate::Access::Direct) are durable only after a sync.
    pub fn refuse_direct(&self) {
        self.state.lock().refuses_direct = true;
    }

    /// The total disk space of all files, in bytes.
    #[must_use]
    pub fn allocated(&self) -> u64 {
        self.state.lock().allocated()
    }

    /// Simulates a lack of memory: the mappings of a file report none of its blocks as cached,
    /// until [`Mapping::prefetch`](crate::Mapping::prefetch) loads them again.
    ///
    /// # Errors
    ///
    /// If the file does not exist.
    pub fn evict(&self, path: &Path) -> Result<(), Error> {
        self.tamper(path, 0, 0, Inode::evict)
    }

    /// Simulates bit rot: flips the bits of `mask` in the stored byte at `offset`.
    ///
    /// # Errors
    ///
    /// If the file does not exist or ends before that byte.
    pub fn damage(&self, path: &Path, offset: u64, mask: u8) -> Result<(), Error> {
        self.tamper(path, offset, 1, |inode| inode.damage(offset, mask))
    }

    /// Replaces the stored bytes at `offset`. Earlier bytes from the same offset simulate a lost
    /// write, and bytes from another offset a misdirected one.
    ///
    /// # Errors
    ///
    /// If the file does not exist or ends before the end of the bytes.
    pub fn overwrite(&self, path: &Path, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        self.tamper(path, offset, bytes.len() as u64, |inode| inode.overwrite(offset, bytes))
    }

    /// Swaps two stored blocks of a file. Blocks are counted from 0.
    ///
    /// # Errors
    ///
    /// If the file does not exist or ends before the end of one of the blocks.
    pub fn swap_blocks(&self, path: &Path, one: u64, other: u64) -> Result<(), Error> {
        let block = BLOCK as u64;
        self.tamper(path, one.max(other).saturating_mul(block), block, |inode| {
            let (mut first, mut second) = ([0; BLOCK], [0; BLOCK]);
            inode.read(&mut first, one * block);
            inode.read(&mut second, other * block);
            inode.overwrite(one * block, &second);
            inode.overwrite(other * block, &first);
        })
    }

    /// Changes stored bytes directly: this does not count as an operation, and no fault applies.
    fn tamper(
        &self,
        path: &Path,
        offset: u64,
        len: u64,
        work: impl FnOnce(&mut Inode),
    ) -> Result<(), Error> {
        let error = |kind| Error::new(Operation::Write, path, kind).at(offset);
        let mut state = self.state.lock();
        if state.crashed {
            return Err(error(Kind::Crashed));
        }
        let Found::File(id) = state.names.find(path) else {
            return Err(error(Kind::NotFound));
        };
        if offset.checked_add(len).is_none_or(|end| end > state.inode(id).len()) {
            return Err(error(Kind::UnexpectedEnd));
        }
        work(state.inode(id));
        Ok(())
    }
}

impl Disk for Sim {
    fn free_bytes(&self, _: &Path) -> Option<u64> {
        let state = self.state.lock();
        (state.capacity < u64::MAX).then(|| state.capacity.saturating_sub(state.allocated()))
    }

    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        let mut state = self.state.lock();
        let inode = state.open(Operation::Open, path, how)?;
        let file = SimFile::new(&self.state, &mut state, inode, path.to_owned(), how.access);
        Ok(Arc::new(file))
    }

    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.state.lock().create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.state.lock().rename(from, to)
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.state.lock().remove(path)
    }

    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        self.state.lock().rename_dir(from, to)
    }

    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        self.state.lock().remove_dir(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.state.lock().list(dir)
    }

    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.state.lock().exists(path)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.state.lock().sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        let mut state = self.state.lock();
        let locked = state.lock(path)?;
        let (state, epoch) = (Arc::clone(&self.state), state.epoch);
        Ok(Lock::new(SimLock { state, epoch, locked }))
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        f.debug_struct("Sim")
            .field("epoch", &state.epoch)
            .field("operations", &state.operations)
            .field("crashed", &state.crashed)
            .finish_non_exhaustive()
    }
}

/// A lock taken in `epoch`. A later epoch has released it already.
#[derive(Debug)]
struct SimLock {
    state: Arc<Mutex<State>>,
    epoch: u64,
    locked: Locked,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.epoch == self.epoch {
            state.unlock(&self.locked);
        }
    }
}
