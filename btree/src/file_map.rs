//! The memory mapping of a B+tree file.
//!
//! Normally one mapping covers the largest size that the file may reach. In a process with little
//! free address space, whatever the cause, it grows with the file instead. A mapping cannot
//! move while slices borrow from it, so each time the file outgrows its mapping, this module
//! creates a new, larger mapping. Each reader holds an *epoch*, a reference-counted handle for the
//! period between two checkpoints. The epoch keeps alive the mappings that its readers have used,
//! so an old mapping is unmapped when the last epoch that used it is dropped.

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use parking_lot::Mutex;
use revd_disk::internal::has_address_space;
use revd_disk::{Error, File, Mapping, Operation};

/// A growing mapping gains a quarter of its length at a time, but at least this much.
const STEP_BYTES_MIN: u64 = 64 << 20;

/// The address space that growth leaves to the rest of the process, which would abort if an
/// allocation failed.
const HEADROOM_BYTES: u64 = 256 << 20;

/// The same for opening a file. It is less, so that a small file opens under a tight limit.
const OPEN_HEADROOM_BYTES: u64 = 32 << 20;

/// The address space that a fixed mapping must leave free. Most of such a mapping is never used,
/// so it must not take addresses that the data of other files may need.
const FIXED_HEADROOM_BYTES: u64 = 1 << 40;

/// Held while a file is first mapped, because a test for free addresses briefly occupies them.
static OPENING: Mutex<()> = Mutex::new(());

/// The mapping of one file.
#[derive(Debug)]
pub(crate) enum FileMap {
    Fixed(Mapping),
    Growing { newest: Mutex<Mapping>, bytes_max: u64 },
}

/// The mappings of one file that an epoch keeps alive: a list that only grows, shortest first.
#[derive(Debug, Default)]
pub(crate) struct RetainedMappings(OnceLock<Box<(Mapping, RetainedMappings)>>);

impl FileMap {
    /// Maps a file of `len` bytes that may grow to `bytes_max`.
    pub(crate) fn new(
        file: &dyn File,
        path: &Path,
        len: u64,
        bytes_max: u64,
    ) -> Result<Self, Error> {
        let _opening = OPENING.lock();
        if has_address_space(bytes_max.saturating_add(FIXED_HEADROOM_BYTES)) {
            return file.map(bytes_max).map(Self::Fixed);
        }
        Self::growing(file, path, len, bytes_max)
    }

    fn growing(file: &dyn File, path: &Path, len: u64, bytes_max: u64) -> Result<Self, Error> {
        let len = len.max(STEP_BYTES_MIN).min(bytes_max);
        let needed = len + OPEN_HEADROOM_BYTES;
        if !has_address_space(needed) {
            let text = format!(
                "the process lacks {} MiB of free address space; close other stores, or raise its \
                 limit (ulimit -v, LimitAS)",
                needed >> 20
            );
            let source = io::Error::new(io::ErrorKind::OutOfMemory, text);
            return Err(Error::from_io(Operation::Map, path, source));
        }
        Ok(Self::Growing { newest: Mutex::new(file.map(len)?), bytes_max })
    }

    /// Makes sure that the first `bytes` of the file are mapped. They are at most `bytes_max`.
    ///
    /// # Errors
    ///
    /// There is too little address space. The present mapping stays usable.
    pub(crate) fn extend_to(&self, file: &dyn File, bytes: u64) -> Result<(), Error> {
        let Self::Growing { newest, bytes_max } = self else { return Ok(()) };
        let mut newest = newest.lock();
        if bytes > newest.len() {
            let step = (newest.len() / 4).max(STEP_BYTES_MIN);
            let len = bytes.max(newest.len() + step).min(*bytes_max);
            // The only way to find out whether enough address space is left is to map it.
            drop(file.map(len + HEADROOM_BYTES)?);
            *newest = file.map(len)?;
        }
        Ok(())
    }

    /// A mapping of at least `bytes`, up to which [`FileMap::extend_to`] must have succeeded.
    #[inline]
    pub(crate) fn covering<'a>(
        &'a self,
        bytes: u64,
        retained: &'a RetainedMappings,
    ) -> &'a Mapping {
        match self {
            Self::Fixed(mapping) => mapping,
            Self::Growing { newest, .. } => retained.covering(bytes, newest),
        }
    }
}

impl RetainedMappings {
    fn covering(&self, bytes: u64, newest: &Mutex<Mapping>) -> &Mapping {
        let mut list = self;
        loop {
            let (mapping, rest) = &**list.0.get_or_init(|| {
                let mapping = newest.lock().clone();
                assert!(bytes <= mapping.len(), "the file has grown beyond its memory mapping");
                Box::new((mapping, RetainedMappings::default()))
            });
            if bytes <= mapping.len() {
                return mapping;
            }
            list = rest;
        }
    }
}

#[cfg(test)]
#[cfg(not(miri))]
mod tests {
    use revd_disk::{Access, Disk, Open, Sim};

    use super::*;

    #[test]
    fn an_epoch_keeps_its_mappings_and_a_new_one_starts_with_the_newest() {
        let disk = Sim::new(1);
        let file = disk.open(Path::new("tree"), Open::new_file(Access::Buffered)).unwrap();
        let bytes_max = 2 * STEP_BYTES_MIN + 4096;
        let map = FileMap::growing(&*file, Path::new("tree"), 0, bytes_max).unwrap();
        let epoch = RetainedMappings::default();
        let first = map.covering(1, &epoch);
        assert_eq!(first.len(), STEP_BYTES_MIN);

        map.extend_to(&*file, STEP_BYTES_MIN + 1).unwrap();
        assert_eq!(map.covering(STEP_BYTES_MIN + 1, &epoch).len(), 2 * STEP_BYTES_MIN);
        assert!(std::ptr::eq(map.covering(STEP_BYTES_MIN, &epoch), first));
        assert_eq!(map.covering(1, &RetainedMappings::default()).len(), 2 * STEP_BYTES_MIN);

        map.extend_to(&*file, bytes_max - 1).unwrap();
        assert_eq!(map.covering(bytes_max, &epoch).len(), bytes_max);
    }
}
