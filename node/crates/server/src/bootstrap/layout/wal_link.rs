//! Keeps a member's link to a separate WAL right when either directory is moved or copied.
//!
//! `--wal-dir` wins over the link. But a copy of the data directory has the same link as its
//! original, so the WAL has a file that names its *owner*: the member's directory that used it
//! last. While that exists and links to the WAL, no other may use it.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use revd_disk::Disk;
use revd_wal::Part;

use super::{Layout, files};
use crate::bootstrap::directory::{DirectoryError, VOTE, WAL};

/// Earlier releases ignore hidden files.
const OWNER: &str = ".owner";

impl Layout {
    /// Points the link of an existing member to the WAL in `--wal-dir`, if there is one.
    ///
    /// # Errors
    /// If the member would use a WAL that is not its own. Nothing is changed then.
    pub(in crate::bootstrap) fn update_wal_link(&self) -> Result<(), DirectoryError> {
        let (disk, failed) = (&*self.disk, |source| self.unwritable(source));
        let dir =
            if self.is_converted().map_err(failed)? { self.state() } else { self.root.clone() };
        if !disk.exists(&dir.join(VOTE)).map_err(failed)? {
            return Ok(());
        }
        let link = disk.absolute(&dir.join(WAL)).map_err(failed)?;
        let linked = disk.link_target(&link).map_err(failed)?.unwrap_or(link.clone());
        let has_log = |dir: &PathBuf| revd_wal::exists(disk, dir).unwrap_or(false);
        let named = self.wal_dir.iter().flat_map(|dir| [dir.join(WAL), dir.clone()]).find(has_log);
        let wal = disk.absolute(named.as_ref().unwrap_or(&linked)).map_err(failed)?;
        // Only a WAL that was behind a link names an owner. This one is no copy of the directory's.
        if linked == link && has_log(&link) && owner(&link).is_none() && owner(&wal).is_some() {
            return Err(DirectoryError::LogOfFormer { named: wal, found: link });
        }
        if let Some(owner) = other_owner(&wal, &dir) {
            return Err(DirectoryError::LogOfOther { wal, owner });
        }
        if wal == linked || is_same(&wal, &linked) {
            return Ok(());
        }
        // The original of a copy may have continued.
        if let Some((id, end)) =
            other_owner(&linked, &dir).map_or_else(|| end_of(disk, &linked), |_| None)
            && end_of(disk, &wal).is_none_or(|named| named.0 != id || named.1 < end)
        {
            return Err(DirectoryError::LogOutdated { named: wal, found: linked });
        }
        // Without the link, a start with the same flag repeats this.
        let free = if linked == link { files::free_name } else { files::remove };
        free(disk, &link).and_then(|()| disk.link_dir(&link, &wal)).map_err(failed)?;
        tracing::info!(from = %linked.display(), to = %wal.display(), "the WAL has moved");
        Ok(())
    }

    /// Records that the member in `dir` has opened its WAL.
    pub(crate) fn own_wal(&self, dir: &Path) -> Result<(), DirectoryError> {
        let own = || {
            let (disk, dir) = (&*self.disk, self.disk.absolute(dir)?);
            let wal = disk.link_target(&dir.join(WAL))?;
            let Some(wal) = wal.filter(|wal| owner(wal).as_ref() != Some(&dir)) else {
                return Ok(());
            };
            revd_disk::replace_file(disk, &wal.join(OWNER), dir.as_os_str().as_bytes())
        };
        files::unless_full(own()).map_err(|source| self.unwritable(source))
    }
}

fn owner(wal: &Path) -> Option<PathBuf> {
    std::fs::read(wal.join(OWNER)).ok().map(|path| OsString::from_vec(path).into())
}

fn other_owner(wal: &Path, own: &Path) -> Option<PathBuf> {
    owner(wal).filter(|owner| !is_same(owner, own) && is_same(&owner.join(WAL), wal))
}

/// Links and mounts give a directory several paths.
fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some_and(|one| Some(one) == id(other))
}

/// The IDs of an intact WAL's member, and the segment and the offset of its last write.
fn end_of(disk: &dyn Disk, wal: &Path) -> Option<([u8; 16], (u64, u64))> {
    let (mut id, mut end) = ([0; 16], (0, 0));
    let inspected = revd_wal::inspect(disk, wal, &mut |part| match part {
        Part::Segment { owner, sequence, .. } => (id, end) = (owner, (sequence, 0)),
        Part::Batch { offset, .. } => end.1 = offset,
        _ => {}
    });
    inspected.ok().map(|_| (id, end))
}
