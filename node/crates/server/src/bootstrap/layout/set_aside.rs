//! Empties the data directory of a self-managed member that starts over. Its files move to
//! `member/revd.removed`, and replace those that were set aside before. Those, and the corrupt
//! files of a recovery from peers, stay only while the volume has ample space.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Disk, Error, Open};
use revd_replica::peer_recovery::DAMAGED;

use super::{DirectoryError, ETCD_ASIDE, IMPORT, Layout, WAL, files};

const SET_ASIDE: &str = "revd.removed";

/// Where the files of a WAL in `--wal-dir` are kept, next to the link to that directory.
const MOVED_WAL: &str = "wal.moved";

/// Data that was set aside stays while the free space is this many times its size. That leaves room
/// for the same data from the peers, for its growth, and for a snapshot next to it.
const FREE_FACTOR: u64 = 4;

/// The places of data that was set aside. Unlike a [`Layout`], it does not hold the lock, which
/// must be free as soon as a server instance has stopped.
#[derive(Clone)]
pub(crate) struct SetAside(Arc<dyn Disk>, [PathBuf; 2]);

impl SetAside {
    /// Deletes the data if space is short. Returns whether any is left.
    pub(crate) fn limit(self) -> Result<bool, Error> {
        let (disk, mut is_left) = (&*self.0, false);
        for path in self.1 {
            let Some(free) = revd_disk::free_bytes(&path) else { continue };
            let bytes = tree_bytes(disk, &path)?;
            if free >= bytes.saturating_mul(FREE_FACTOR) {
                is_left |= bytes > 0;
                continue;
            }
            tracing::warn!(
                path = %path.display(),
                bytes,
                "free-bytes" = free,
                "deleting the data that was set aside, because the member needs the space"
            );
            remove_tree(disk, &path)?;
        }
        Ok(is_left)
    }
}

impl Layout {
    pub(crate) fn set_aside_data(&self) -> SetAside {
        SetAside(Arc::clone(&self.disk), [self.member(SET_ASIDE), self.state().join(DAMAGED)])
    }

    /// Moves the stopped member's files away, and returns where they are.
    pub(crate) fn set_aside(&self) -> Result<PathBuf, DirectoryError> {
        let (disk, aside) = (&*self.disk, self.member(SET_ASIDE));
        let set_aside = || {
            remove_tree(disk, &aside)?;
            // Without `member/revd`, etcd's files would look like a directory that lacks its state.
            if disk.exists(&self.member(ETCD_ASIDE))? {
                let target = files::unused_name(disk, &self.state().join(ETCD_ASIDE))?;
                disk.rename_dir(&self.member(ETCD_ASIDE), &target)?;
            }
            disk.rename_dir(&self.state(), &aside)
        };
        set_aside().map_err(|source| self.interrupted(source))?;
        self.clear_leftovers()?;
        Ok(aside)
    }

    /// In a directory without a member, completes [`Layout::set_aside`] and removes an unfinished
    /// restore, because either may still occupy `--wal-dir`.
    pub(crate) fn clear_leftovers(&self) -> Result<(), DirectoryError> {
        let (disk, aside, import) = (&*self.disk, self.member(SET_ASIDE), self.member(IMPORT));
        let clear = || {
            if disk.link_target(&aside.join(WAL))?.is_some() {
                files::move_files(disk, &aside.join(WAL), &aside.join(MOVED_WAL), |_| true)?;
                files::remove(disk, &aside.join(WAL))?;
            }
            for name in files::list(disk, &import.join(WAL))? {
                files::remove(disk, &import.join(WAL).join(name))?;
            }
            remove_tree(disk, &import)
        };
        clear().map_err(|source| self.interrupted(source))
    }
}

/// The size of a file, or of the files in a directory. Does not follow links.
fn tree_bytes(disk: &dyn Disk, path: &Path) -> Result<u64, Error> {
    if disk.link_target(path)?.is_some() {
        Ok(0)
    } else if files::is_dir(disk, path)? {
        disk.list(path)?.iter().map(|name| tree_bytes(disk, &path.join(name))).sum()
    } else {
        disk.open(path, Open::read())?.len()
    }
}

/// Removes a file or a directory with its contents. Does not follow links.
fn remove_tree(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.link_target(path)?.is_some() || !files::is_dir(disk, path)? {
        return files::remove(disk, path);
    }
    disk.list(path)?.iter().try_for_each(|name| remove_tree(disk, &path.join(name)))?;
    disk.remove_dir(path)
}
