//! Empties the data directory of a self-managed member that starts over. Its files move to
//! `member/revd.removed`. Those, and the corrupt files of a recovery from peers, are deleted when
//! their name or their space is needed, but only if they are [redundant](set_aside).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Disk, Error, Open};
use revd_replica::peer_recovery::DAMAGED;
use revd_replica::set_aside::{self, End};

use super::{DirectoryError, ETCD_ASIDE, IMPORT, Layout, WAL, files};

const SET_ASIDE: &str = "revd.removed";

/// Where the files of a WAL in `--wal-dir` are kept, next to the link to that directory.
const MOVED_WAL: &str = "wal.moved";

/// Redundant data stays while the free space is this many times its size. That leaves room
/// for the same data from the peers, for its growth, and for a snapshot next to it.
const FREE_FACTOR: u64 = 4;

/// A place for data that was set aside. Unlike a [`Layout`], it does not hold the lock, which must
/// be free as soon as a server instance has stopped.
#[derive(Clone)]
pub(crate) struct SetAside(Arc<dyn Disk>, PathBuf);

/// The state of a [`SetAside`].
pub(crate) enum Review {
    Gone,
    Redundant,
    Kept { end: Option<End>, needs_space: bool },
}

impl SetAside {
    pub(crate) fn path(&self) -> &Path {
        &self.1
    }

    /// Deletes redundant data if space is short. `is_redundant` reports that it is.
    pub(crate) fn review(&self, is_redundant: bool) -> Result<Review, Error> {
        let (disk, path) = (&*self.0, &self.1);
        let Some(free) = revd_disk::free_bytes(path) else { return Ok(Review::Gone) };
        let (bytes, must_keep) = (tree_bytes(disk, path)?, set_aside::must_keep(disk, path)?);
        if must_keep && !is_redundant {
            return Ok(Review::Kept { end: set_aside::end(disk, path), needs_space: free < bytes });
        }
        if free >= bytes.saturating_mul(FREE_FACTOR) {
            if must_keep {
                set_aside::mark_redundant(disk, path)?;
            }
            return Ok(if bytes > 0 { Review::Redundant } else { Review::Gone });
        }
        tracing::warn!(
            path = %path.display(),
            bytes,
            "free-bytes" = free,
            "deleting the data that was set aside, because the member needs the space and the \
             cluster has all its writes"
        );
        remove_tree(disk, path).map(|()| Review::Gone)
    }
}

impl Layout {
    pub(crate) fn set_aside_data(&self) -> [SetAside; 2] {
        let paths = [self.member(SET_ASIDE), self.state().join(DAMAGED)];
        paths.map(|path| SetAside(Arc::clone(&self.disk), path))
    }

    /// Moves the stopped member's files away, and returns where they are. No leader has written to
    /// a member that `is_unused`.
    pub(crate) fn set_aside(&self, is_unused: bool) -> Result<PathBuf, DirectoryError> {
        let (disk, aside, state) = (&*self.disk, self.member(SET_ASIDE), self.state());
        let set_aside = || {
            match set_aside::must_keep(disk, &aside)? {
                true => files::free_name(disk, &aside)?,
                false => remove_tree(disk, &aside)?,
            }
            let mut has_other_data = false;
            for name in disk.list(&state)?.iter().filter(|name| name.starts_with(DAMAGED)) {
                has_other_data |= set_aside::must_keep(disk, &state.join(name))?;
            }
            // Without `member/revd`, etcd's files would look like a directory that lacks its state.
            if disk.exists(&self.member(ETCD_ASIDE))? {
                let target = files::unused_name(disk, &self.state().join(ETCD_ASIDE))?;
                disk.rename_dir(&self.member(ETCD_ASIDE), &target)?;
            }
            set_aside::record_end(disk, &state, &state, has_other_data)?;
            if is_unused && !has_other_data {
                set_aside::mark_redundant(disk, &state)?;
            }
            disk.rename_dir(&state, &aside)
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
    let mut names = disk.list(path)?;
    names.sort_by_key(|name| set_aside::deletion_order(name));
    names.iter().try_for_each(|name| remove_tree(disk, &path.join(name)))?;
    disk.remove_dir(path)
}
