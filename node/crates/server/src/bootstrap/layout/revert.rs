//! `revd revert-to-etcd`: restores the files that etcd had before the import, and moves revd's
//! state aside.

use std::path::PathBuf;

use revd_disk::{Error, Kind, Operation};

use super::{Contents, DirectoryError, ETCD_ASIDE, Layout, REVERT, VOTE, WAL, files, is_etcd_wal};

/// The directory in `member` that keeps revd's state after a revert.
const REVD_ASIDE: &str = "revd-before-revert";

/// The name of the WAL directory while it is collected from `--wal-dir`.
const MOVING_WAL: &str = "wal.revert";

impl Layout {
    /// Returns the data directory to etcd. The result is where revd's state is kept, if there was
    /// any.
    pub(crate) fn revert(&self) -> Result<Option<PathBuf>, DirectoryError> {
        let interrupted = |source| self.interrupted(source);
        let contents = match self.inspect() {
            Err(DirectoryError::StateMissing(_)) => Contents::Empty,
            contents => contents?,
        };
        let _etcd_lock = self.lock_etcd()?;
        if contents == Contents::Etcd {
            // An import was interrupted before its commit point, or the command is repeated.
            return self.remove_guards().map(|()| None).map_err(interrupted);
        }
        if contents != Contents::Reverting {
            let has_files = || Ok(self.has_etcd_aside()? || self.has_etcd_database()?);
            if !has_files().map_err(interrupted)? {
                return Err(DirectoryError::NoEtcdFiles(self.root.clone()));
            }
            if self.resume(contents)? != self.state() {
                return Err(interrupted(Error::new(
                    Operation::CreateDir,
                    &self.state(),
                    Kind::Full,
                )));
            }
        }
        if !self.has_etcd_wal().map_err(interrupted)? {
            return Err(DirectoryError::NoEtcdWal(self.root.clone()));
        }
        if contents != Contents::Reverting {
            self.commit_revert().map_err(interrupted)?;
        }
        self.finish_revert().map(Some).map_err(interrupted)
    }

    /// Whether etcd's WAL is in the configured directory, moved aside or not. Without it etcd would
    /// bootstrap a new cluster on the old database.
    fn has_etcd_wal(&self) -> Result<bool, Error> {
        for dir in self.etcd_wal_dirs()?.into_iter().flat_map(<[PathBuf; 2]>::from) {
            if files::list(&*self.disk, &dir)?.iter().any(|name| is_etcd_wal(name)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn commit_revert(&self) -> Result<(), Error> {
        match self.disk.exists(&self.state())? {
            true => self.disk.rename_dir(&self.state(), &self.member(REVERT)),
            false => self.disk.create_dir(&self.member(REVERT)),
        }
    }

    fn finish_revert(&self) -> Result<PathBuf, Error> {
        let (disk, staging, aside) = (&*self.disk, self.member(REVERT), self.member(ETCD_ASIDE));
        // Take the WAL out of `--wal-dir`, so that the kept state is complete and a later import
        // finds that directory free.
        let (log, moving) = (staging.join(WAL), staging.join(MOVING_WAL));
        if let Some(target) = disk.link_target(&log)? {
            files::move_files(disk, &target, &moving, |name| !is_etcd_wal(name))?;
            files::remove(disk, &log)?;
        }
        files::move_dir(disk, &moving, &log)?;

        self.move_etcd_back()?;
        for (_, moved) in self.etcd_wal_dirs()? {
            files::remove_if_empty(disk, &moved)?;
        }
        files::remove_if_empty(disk, &aside)?;
        self.remove_guards()?;
        let kept = files::unused_name(disk, &self.member(REVD_ASIDE))?;
        disk.rename_dir(&staging, &kept)?;
        Ok(kept)
    }

    fn remove_guards(&self) -> Result<(), Error> {
        self.unblock_etcd()?;
        if self.has_vote_notice()? {
            files::remove(&*self.disk, &self.root.join(VOTE))?;
        }
        Ok(())
    }
}
