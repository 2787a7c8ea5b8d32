//! File locks and marks (advisory shared locks on single file offsets) that are visible only within
//! this process. They are the fallback for platforms and file systems without file locks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Device and inode number, which are unique while the file is open.
type Identity = (u64, u64);

static LOCKED: Mutex<BTreeSet<Identity>> = Mutex::new(BTreeSet::new());
static MARKS: Mutex<Vec<Entry>> = Mutex::new(Vec::new());
static HANDLES: AtomicU64 = AtomicU64::new(0);

fn identity(file: &File) -> io::Result<Identity> {
    crate::system::uninterrupted(|| file.metadata())
        .map(|metadata| (metadata.dev(), metadata.ino()))
}

/// A lock within this process, released on drop.
#[derive(Debug)]
pub(crate) struct Locked {
    identity: Identity,
    /// Keeps the inode number from being reused for another file.
    _file: File,
}

/// Locks a file. `None` if it is locked already.
pub(crate) fn lock(file: File) -> io::Result<Option<Locked>> {
    let identity = identity(&file)?;
    Ok(LOCKED.lock().insert(identity).then_some(Locked { identity, _file: file }))
}

impl Drop for Locked {
    fn drop(&mut self) {
        LOCKED.lock().remove(&self.identity);
    }
}

#[derive(Debug)]
struct Entry {
    file: Identity,
    handle: u64,
    at: u64,
}

/// The mark of one open file, removed on drop. Every call must pass the same `file`.
#[derive(Debug)]
pub(crate) struct Mark {
    handle: u64,
}

impl Mark {
    pub(crate) fn new() -> Mark {
        Mark { handle: HANDLES.fetch_add(1, Ordering::Relaxed) }
    }

    /// Sets the mark, and removes the earlier one.
    pub(crate) fn set(&self, file: &File, at: u64) -> io::Result<()> {
        let file = identity(file)?;
        let mut marks = MARKS.lock();
        marks.retain(|mark| mark.handle != self.handle);
        marks.push(Entry { file, handle: self.handle, at });
        Ok(())
    }

    /// True if another handle has a mark in `range`.
    pub(crate) fn is_marked(&self, file: &File, range: &Range<u64>) -> io::Result<bool> {
        let file = identity(file)?;
        let is_seen = |mark: &Entry| {
            mark.file == file && mark.handle != self.handle && range.contains(&mark.at)
        };
        Ok(MARKS.lock().iter().any(is_seen))
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        MARKS.lock().retain(|mark| mark.handle != self.handle);
    }
}
