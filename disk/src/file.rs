//! The [`File`] trait: positional reads and writes, syncs, space allocation and memory mapping.

use std::fmt::Debug;
use std::ops::Range;

use crate::{Error, Mapping};

/// An open file. Used as `Arc<dyn File>`. All methods may be called concurrently; writes to
/// disjoint ranges do not affect each other.
///
/// [`Disk`](crate::Disk) documents what is durable when.
pub trait File: Debug + Send + Sync {
    /// The length in bytes.
    ///
    /// # Errors
    ///
    /// If the system call fails.
    fn len(&self) -> Result<u64, Error>;

    /// True if the file has no bytes.
    ///
    /// # Errors
    ///
    /// As [`File::len`].
    fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.len()? == 0)
    }

    /// Reads at `offset` until `buf` is full or the file ends, and returns the number of bytes
    /// read.
    ///
    /// # Errors
    ///
    /// If the device cannot read the range.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error>;

    /// Fills `buf` with the bytes at `offset`.
    ///
    /// # Errors
    ///
    /// [`Kind::UnexpectedEnd`](crate::Kind::UnexpectedEnd) if the file ends before `buf` is full;
    /// else as [`File::read_at`].
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        let read = self.read_at(buf, offset)?;
        if read < buf.len() { Err(self.unexpected_end(offset + read as u64)) } else { Ok(()) }
    }

    /// As [`File::read_exact_at`], but a direct file bypasses the page cache. The range and `buf`
    /// must then be aligned as for [`File::write_at`].
    ///
    /// # Errors
    ///
    /// As [`File::read_exact_at`].
    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> Result<(), Error> {
        self.read_exact_at(buf, offset)
    }

    /// The error for a file that ends at `offset`, before the end of the range to be read.
    fn unexpected_end(&self, offset: u64) -> Error;

    /// Writes all of `buf` at `offset`, and grows the file if needed. If the file was opened with
    /// [`Access::Direct`](crate::Access::Direct), `offset` and the address and length of `buf` must
    /// be multiples of [`BLOCK`](crate::BLOCK), as those of a padded [`Buffer`](crate::Buffer) are.
    ///
    /// # Errors
    ///
    /// After any error, some of the bytes may have been written. After [`Error::is_full`] the
    /// caller may try again later; any other error poisons a direct file. A handle opened with
    /// [`Access::Read`](crate::Access::Read) cannot write.
    ///
    /// # Panics
    ///
    /// On a misaligned write to a file opened with `Access::Direct`.
    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error>;

    /// As [`File::write_at`], but the bytes are durable only after [`File::sync_data`], on a direct
    /// file too. For several writes before one sync.
    ///
    /// # Errors
    ///
    /// As [`File::write_at`].
    ///
    /// # Panics
    ///
    /// As [`File::write_at`].
    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.write_at(buf, offset)
    }

    /// True if every `write_at` is durable when it returns, without a call of `sync_data`.
    fn is_direct(&self) -> bool;

    /// Makes all earlier writes and the file length durable.
    ///
    /// # Errors
    ///
    /// Any error poisons the file: later changes and syncs through this handle fail, because it is
    /// unknown which of the pending writes were lost.
    fn sync_data(&self) -> Result<(), Error>;

    /// Reserves disk space for a range. Bytes of the range that were never written read as zeros.
    /// The file grows to the end of the range if it is shorter. The range must not be written
    /// concurrently.
    ///
    /// On copy-on-write file systems (ZFS, or btrfs after a snapshot), a later write may still find
    /// the disk full.
    ///
    /// # Errors
    ///
    /// [`Error::is_full`] if there is not enough disk space. A handle opened with
    /// [`Access::Read`](crate::Access::Read) cannot allocate.
    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error>;

    /// Frees the disk space of a range, which reads as zeros from then on. The length is unchanged.
    ///
    /// # Errors
    ///
    /// If the file system does not support holes. A handle opened with
    /// [`Access::Read`](crate::Access::Read) cannot punch them.
    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error>;

    /// Shortens or grows the file to `len` bytes. New bytes read as zeros.
    ///
    /// # Errors
    ///
    /// If the system call fails. A handle opened with [`Access::Read`](crate::Access::Read) cannot
    /// truncate.
    fn truncate(&self, len: u64) -> Result<(), Error>;

    /// The disk space that the file takes, in bytes.
    ///
    /// # Errors
    ///
    /// If the system call fails.
    fn allocated(&self) -> Result<u64, Error>;

    /// Maps `[0, len)` for reading. The mapping reflects all later writes. `len` may exceed the
    /// length of the file, so that the mapping also covers later growth. The caller must not read
    /// the mapping past the end of the file: that raises SIGBUS.
    ///
    /// # Errors
    ///
    /// If the process does not have enough address space.
    fn map(&self, len: u64) -> Result<Mapping, Error>;

    /// Sets this handle's *mark*, an advisory shared lock, at offset `at`. Other handles and
    /// processes can see the mark with [`File::is_marked`]; it has no other effect. A reader uses
    /// it to tell a writer which parts of the file are still in use; the two agree on what the
    /// offsets mean.
    ///
    /// `at` may be far past the end of the file, up to [`i64::MAX`]` - 1`. A handle has one mark: a
    /// second call sets the new mark first and then removes the old one. The mark is also removed
    /// when the handle is dropped or the process exits. Read-only handles can set marks too.
    ///
    /// # Errors
    ///
    /// If `at` is too large. [`Kind::Unsupported`](crate::Kind::Unsupported) if the file system
    /// does not support marks: the mark is still set, but only this process sees it.
    fn mark(&self, at: u64) -> Result<(), Error>;

    /// True if any other handle of this file, in this process or another, has its mark in `range`.
    /// If the file system does not support marks, this finds only the marks of this process.
    ///
    /// # Errors
    ///
    /// If the system call fails.
    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error>;
}

/// The largest offset that can be marked. File offsets are signed 64-bit numbers, and the end of
/// the locked range has to fit too.
pub(crate) const MARK_MAX: u64 = i64::MAX as u64 - 1;
