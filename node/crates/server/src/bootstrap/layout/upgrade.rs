//! Upgrades the flat layout of earlier releases, which kept the member's files at the top of the
//! data directory, by moving those files into `member/revd`.
//!
//! An earlier release treats a directory with a vote file (Raft's term and vote) but no database or
//! WAL as corrupt, and one without a vote file as new. It must therefore not start on a directory
//! whose files have moved. So before any other file moves, the vote file is copied to a staging
//! directory, and one rename replaces the original with a placeholder text that makes earlier
//! releases fail to start.

use std::path::PathBuf;

use revd_disk::{Error, Kind};
use revd_member::peer::{INCARNATIONS_FILE, Origin};
use revd_replica::peer_recovery::DAMAGED;
use revd_replica::recover::TREE_FILE;

use super::{DirectoryError, Layout, UPGRADE, VOTE, WAL, directory, files};

/// The files that hold state, except the vote.
pub(super) const STATE_FILES: [&str; 5] =
    [TREE_FILE, "refill", revd_etcd::MARK, Origin::FILE_NAME, INCARNATIONS_FILE];

/// Incomplete files of an interrupted operation, which a member never reads after a restart.
pub(super) const TEMPORARY_FILES: [&str; 8] = [
    "tree.new",
    "tree.import",
    "tree.fresh",
    "tree.fresh.new",
    "refill.new",
    "origin.new",
    "incarnations.new",
    crate::bootstrap::SOURCE_SNAPSHOT,
];

/// The name of the WAL directory while it moves.
pub(super) const MOVING_WAL: &str = "wal.upgrade";

impl Layout {
    /// Upgrades a flat directory. Returns the directory with the member's state.
    pub(super) fn upgrade(&self) -> Result<PathBuf, DirectoryError> {
        let flat_wal = self.root.join(WAL);
        directory::check_wal_link(&*self.disk, &flat_wal)?;
        match self.prepare_upgrade().and_then(|()| self.write_vote_notice()) {
            Ok(()) => {}
            // A member with a full disk must start, so that the operator can delete and compact.
            Err(error)
                if (error.is_full() || error.kind() == Kind::Unsupported)
                    && self.has_vote_notice().is_ok_and(|is_committed| !is_committed) =>
            {
                tracing::warn!(
                    "data-dir" = %self.root.display(),
                    error = %error,
                    "cannot move the member's files into member/revd; using them where they are, \
                     and retrying at the next start. Until then, do not remove, replace or copy \
                     the directory `member` on its own"
                );
                self.link_wal_dir(&self.root, false)?;
                return Ok(self.root.clone());
            }
            Err(source) => return Err(self.interrupted(source)),
        }
        self.resume(super::Contents::Upgrading)
    }

    /// Does everything that needs disk space, and leaves the flat layout valid.
    fn prepare_upgrade(&self) -> Result<(), Error> {
        let (disk, staging) = (&*self.disk, self.member(UPGRADE));
        self.block_etcd()?;
        disk.create_dir(&self.member(WAL))?;
        // Creating it by a rename tests, before the commit point, that the file system supports
        // directory renames.
        if !disk.exists(&staging)? {
            let temporary = staging.with_added_extension("new");
            disk.create_dir(&temporary)?;
            disk.rename_dir(&temporary, &staging)?;
        }
        self.prepare_etcd_aside()?;
        files::remove(disk, &staging.join(WAL))?;
        if let Some(target) = disk.link_target(&self.root.join(WAL))? {
            disk.link_dir(&staging.join(WAL), &target)?;
        }
        files::copy(disk, &self.root.join(VOTE), &staging.join(VOTE))
    }

    pub(super) fn finish_upgrade(&self) -> Result<(), Error> {
        let (disk, staging) = (&*self.disk, self.member(UPGRADE));
        self.write_vote_notice()?;
        self.move_etcd_aside()?;
        for name in TEMPORARY_FILES {
            files::remove(disk, &self.root.join(name))?;
        }
        for name in STATE_FILES {
            files::move_file(disk, &self.root.join(name), &staging.join(name))?;
        }
        files::move_dir(disk, &self.root.join(DAMAGED), &staging.join(DAMAGED))?;
        self.move_flat_wal()?;
        self.publish(UPGRADE)?;
        tracing::info!(
            "data-dir" = %self.root.display(),
            "moved the member's files into member/revd; revd 0.1.1 no longer starts on them"
        );
        Ok(())
    }

    fn move_flat_wal(&self) -> Result<(), Error> {
        let (disk, log, moving) = (&*self.disk, self.root.join(WAL), self.root.join(MOVING_WAL));
        let new_wal = self.member(UPGRADE).join(WAL);
        if disk.link_target(&log)?.is_some() {
            // `prepare_upgrade` has copied the link.
            files::remove(disk, &log)?;
        } else if disk.exists(&log)? && !disk.exists(&moving)? && !disk.exists(&new_wal)? {
            match disk.rename_dir(&log, &moving) {
                // The operator has mounted a disk for the WAL here, so it stays.
                Err(error) if error.kind() == Kind::OtherDisk => {
                    disk.link_dir(&new_wal, &disk.absolute(&log)?)?;
                }
                renamed => renamed?,
            }
        }
        files::move_dir(disk, &moving, &new_wal)
    }
}
