//! The free space for the database file and for the WAL. The job thread measures it, because a
//! query may hang with its disk.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_replica::raft_log::store::FOLDER;
use revd_replica::recovery::recover::TREE_FILE;

/// With this much free space, a volume is far from full.
pub(super) const AMPLE_BYTES: u64 = 256 << 20;

/// ext4 keeps up to this much of its free space from root too.
const METADATA_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(super) struct Volumes {
    free: [(PathBuf, AtomicU64); 2],
    tree: PathBuf,
    capacity: AtomicU64,
}

impl Volumes {
    pub(super) fn new(dir: &Path) -> Arc<Self> {
        let free = [dir.to_owned(), dir.join(FOLDER)].map(|dir| (dir, u64::MAX.into()));
        Arc::new(Self { free, tree: dir.join(TREE_FILE), capacity: u64::MAX.into() })
    }

    pub(super) fn measure(&self, bytes_in_use: u64) {
        for (dir, free) in &self.free {
            free.store(usable_bytes(dir).unwrap_or(u64::MAX), Relaxed);
        }
        let allocated = self.tree.metadata().map_or(u64::MAX, |file| file.blocks() * 512);
        // A file system that compresses allocates less than is in use.
        let own = allocated.max(bytes_in_use);
        self.capacity.store(own.saturating_add(self.free_bytes()[0]), Relaxed);
    }

    pub(super) fn free_bytes(&self) -> [u64; 2] {
        self.free.each_ref().map(|(_, free)| free.load(Relaxed))
    }

    /// Whether the database file's volume is far from full.
    pub(super) fn is_ample(&self) -> bool {
        self.free_bytes()[0] >= AMPLE_BYTES
    }

    /// The size that the database file can reach. Unlike the free space, this stays valid while the
    /// file grows.
    pub(super) fn capacity(&self) -> u64 {
        self.capacity.load(Relaxed)
    }
}

/// Unlike [`revd_disk::free_bytes`], this includes the blocks that are reserved for root if the
/// member runs as root. It would otherwise reject writes that fit.
fn usable_bytes(dir: &Path) -> Option<u64> {
    let system = rustix::fs::statvfs(dir).ok().filter(|it| it.f_blocks > 0)?;
    let [free, available] =
        [system.f_bfree, system.f_bavail].map(|blocks| blocks.saturating_mul(system.f_frsize));
    let for_root = if rustix::process::geteuid().is_root() { free } else { 0 };
    Some(for_root.saturating_sub(METADATA_BYTES).max(available))
}
