//! The free space for the database file and for the WAL. The job thread measures it, because a
//! query may hang with its disk.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_disk::{Disk, free_bytes};
use revd_replica::event_loop::Volumes;
use revd_replica::raft_log::store::FOLDER;
use revd_replica::recovery::recover::TREE_FILE;
use revd_replica::{ReserveFile, RetryingDisk};

const RESERVE_FILE_BYTES: u64 = 32 << 20;

/// The time between two attempts to get a file descriptor.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct VolumeMeter {
    dir: PathBuf,
    latest: Mutex<Volumes>,
    reserves: Vec<Arc<ReserveFile>>,
}

impl VolumeMeter {
    /// Also returns the disk for the member in `dir`, with a reserve file where one is needed.
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path) -> (Arc<Self>, Arc<dyn Disk>) {
        let volume_of = |dir: &Path| dir.metadata().ok().map(|it| it.dev());
        let mut dirs = vec![dir.to_owned(), dir.join(FOLDER)];
        dirs.dedup_by_key(|dir| volume_of(dir));
        dirs.retain(|dir| revd_disk::internal::shares_blocks(dir));
        let open = |dir: &PathBuf| {
            ReserveFile::open(&*disk, dir, RESERVE_FILE_BYTES, free_bytes(dir)?).ok().map(Arc::new)
        };
        let reserves = Vec::from_iter(dirs.iter().filter_map(open));
        let backoff = |error: &revd_disk::Error| {
            super::logging::no_descriptor(error, Instant::now());
            std::thread::sleep(RETRY_INTERVAL);
        };
        let disk = RetryingDisk { disk, reserves: reserves.clone(), volume_of, backoff };
        let meter = Self { dir: dir.to_owned(), latest: Mutex::new(Volumes::UNKNOWN), reserves };
        (Arc::new(meter), Arc::new(disk))
    }

    pub(super) fn measure(&self, bytes_in_use: u64) {
        for reserve in self.reserves.iter().filter(|it| it.is_used()) {
            reserve.refill(free_bytes(&reserve.dir).unwrap_or(0));
        }
        let [tree_free, wal_free] =
            [&self.dir, &self.dir.join(FOLDER)].map(|dir| free_bytes(dir).unwrap_or(u64::MAX));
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
