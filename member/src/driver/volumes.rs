//! The free space for the database file and for the WAL. The job thread measures it, because a
//! query may hang with its disk.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use revd_replica::internal::Volumes;
use revd_replica::raft_log::store::FOLDER;
use revd_replica::recovery::recover::TREE_FILE;

use super::reserve_file::ReserveFile;

/// ext4 keeps up to this much of its free space from root too.
const METADATA_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(super) struct VolumeMeter {
    dir: PathBuf,
    latest: Mutex<Volumes>,
    reserves: Vec<Arc<ReserveFile>>,
}

impl VolumeMeter {
    pub(super) fn new(dir: &Path, reserves: Vec<Arc<ReserveFile>>) -> Arc<Self> {
        Arc::new(Self { dir: dir.to_owned(), latest: Mutex::new(Volumes::UNKNOWN), reserves })
    }

    pub(super) fn measure(&self, bytes_in_use: u64) {
        self.reserves.iter().for_each(|it| it.refill());
        let [tree_free, wal_free] =
            [&self.dir, &self.dir.join(FOLDER)].map(|dir| usable_bytes(dir).unwrap_or(u64::MAX));
        let allocated =
            self.dir.join(TREE_FILE).metadata().map_or(u64::MAX, |it| it.blocks() * 512);
        // A file system that compresses allocates less than is in use.
        let tree_capacity = allocated.max(bytes_in_use).saturating_add(tree_free);
        *self.latest.lock() = Volumes { tree_free, wal_free, tree_capacity, uses_reserve: false };
    }

    pub(super) fn latest(&self) -> Volumes {
        Volumes { uses_reserve: self.reserves.iter().any(|it| it.is_used()), ..*self.latest.lock() }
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
