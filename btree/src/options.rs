//! The options for opening a B+tree file, and the recovery report that opening returns.

use crate::format::{BLOCK_BYTES, FIRST_FREE_BLOCK};
use crate::{Corruption, OpenError};

/// How a file is created or opened.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The store ID. Opening a file that was created with another ID fails, which detects mixed-up
    /// files.
    pub owner: [u8; 16],
    /// Address space to reserve for the file, in bytes, and so the largest size of the file.
    /// Reserved space that is not used costs neither memory nor disk. If less than 1 TiB of address
    /// space would remain, it is reserved in steps, as the file grows. Default: 64 GiB.
    pub map_bytes: u64,
    /// The size limit of the *reserve*: disk space that appends and puts may not use, so that
    /// checkpoints, deletes and sweeps still work on a full disk. Up to this limit, the reserve is
    /// 1/32 of the bytes in use, at least 4 MiB, and what
    /// [`Tree::reserve_for`](crate::Tree::reserve_for) adds. Default: 64 MiB.
    pub reserve_bytes: u64,
    /// Keeps the previous checkpoint reachable, so that opening falls back to it if the newest one
    /// is corrupt, and sets [`OpenReport::fell_back`]. That discards durable changes, so enable it
    /// only if you can replay them from a WAL. It protects the checkpoints that are written while
    /// it is enabled. Default: false, so that such corruption is an error.
    pub allows_fallback: bool,
}

impl Default for Options {
    /// The default options, with a store ID of zeros.
    fn default() -> Options {
        Options::new([0; 16])
    }
}

impl Options {
    /// The default options for the store with this ID.
    #[must_use]
    pub fn new(store_id: [u8; 16]) -> Options {
        Options {
            owner: store_id,
            map_bytes: 64 << 30,
            reserve_bytes: 64 << 20,
            allows_fallback: false,
        }
    }

    /// Checks that the options are consistent.
    ///
    /// # Errors
    ///
    /// [`OpenError::Options`] names the first option that is invalid.
    pub fn validate(&self) -> Result<(), OpenError> {
        let least = u64::from(FIRST_FREE_BLOCK + 16) * BLOCK_BYTES as u64;
        if self.map_bytes < least {
            return Err(OpenError::Options("map_bytes is too small even for an empty B+tree file"));
        }
        if self.map_bytes / BLOCK_BYTES as u64 > u64::from(u32::MAX) {
            return Err(OpenError::Options("map_bytes exceeds the maximum file size of 16 TiB"));
        }
        if self.reserve_bytes > self.map_bytes / 2 {
            return Err(OpenError::Options("reserve_bytes is more than half of map_bytes"));
        }
        Ok(())
    }
}

/// What [`Tree::open`](crate::Tree::open) found in the file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OpenReport {
    /// The number of the checkpoint that was opened. Checkpoints are counted from 1.
    pub sequence: u64,
    /// True if the newest checkpoint is corrupt and the tree was opened with the one before it.
    /// After a crash this is normal: the crash interrupted the write of the newest. With
    /// [`Options::allows_fallback`], acknowledged state may be lost instead.
    pub fell_back: bool,
    /// The corruption that caused the fallback.
    pub damage: Option<Corruption>,
}
