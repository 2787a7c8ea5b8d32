//! Moves etcd's files to `member/etcd-before-revd` after revd has imported them, and prevents etcd
//! from starting on the data directory afterwards.

use std::path::PathBuf;

use revd_disk::{Access, Error, Lock, Open};

use super::{DirectoryError, Layout, MEMBER, WAL, files};

/// The directory with etcd's files as of the import, in `member` and in `--wal-dir`.
pub(in crate::bootstrap) const ETCD_ASIDE: &str = "etcd-before-revd";

/// etcd does not start in a data directory that contains both this name and `member`. An empty file
/// with this name blocks etcd while `member/snap` is neither etcd's directory nor the notice.
pub(in crate::bootstrap) const ETCD_BLOCKER: &str = "proxy";

pub(super) const SNAP: &str = "snap";

const ETCD_NOTICE: &str = "\
This member runs revd. Its state is in the directory `revd` next to this file.

etcd needs a directory here, so this file stops it from starting with stale or empty data.
There is no member/snap/db to copy: make backups with `etcdctl snapshot save`.

If there is a directory `etcd-before-revd`, it has etcd's files as of the move to revd.
`revd revert-to-etcd` puts them back, which drops all later writes.
";

/// Whether a file in a WAL directory is etcd's. revd's segments have no `-` in their names.
pub(in crate::bootstrap) fn is_etcd_wal(name: &str) -> bool {
    let is_segment = name.contains('-') && (name.ends_with(".wal") || name.ends_with(".broken"));
    is_segment || name == "0.tmp" || name == "1.tmp"
}

impl Layout {
    pub(super) fn snap(&self) -> PathBuf {
        self.member(SNAP)
    }

    /// Whether etcd's `member/snap` directory is in place.
    pub(crate) fn has_etcd_database(&self) -> Result<bool, Error> {
        files::is_dir(&*self.disk, &self.snap())
    }

    pub(super) fn has_etcd_files(&self) -> Result<bool, Error> {
        Ok(self.has_default_etcd_wal()? || self.has_etcd_database()?)
    }

    fn has_default_etcd_wal(&self) -> Result<bool, Error> {
        Ok(files::list(&*self.disk, &self.member(WAL))?.iter().any(|name| is_etcd_wal(name)))
    }

    /// Whether `member/wal` has an etcd WAL although `--wal-dir` names another directory.
    pub(crate) fn has_unused_etcd_wal(&self) -> Result<bool, Error> {
        Ok(self.etcd_wal_dirs()?.len() > 1 && self.has_default_etcd_wal()?)
    }

    pub(super) fn has_etcd_aside(&self) -> Result<bool, Error> {
        self.disk.exists(&self.member(ETCD_ASIDE).join(SNAP))
    }

    /// Takes the lock that etcd holds on its database, so that no files move under a running etcd.
    pub(crate) fn lock_etcd(&self) -> Result<Option<Lock>, DirectoryError> {
        let database = self.snap().join("db");
        // The import reports a database that is missing or cannot be opened.
        if !self.disk.exists(&database).unwrap_or(false) {
            return Ok(None);
        }
        match self.disk.lock(&database) {
            Err(error) if error.is_locked() => Err(DirectoryError::EtcdRunning(self.root.clone())),
            lock => Ok(lock.ok()),
        }
    }

    pub(super) fn block_etcd(&self) -> Result<(), Error> {
        let blocker = self.root.join(ETCD_BLOCKER);
        if !self.disk.exists(&blocker)? {
            self.disk.open(&blocker, Open::new_file(Access::Buffered))?;
        }
        self.disk.sync_dir(&self.root)
    }

    pub(super) fn unblock_etcd(&self) -> Result<(), Error> {
        let blocker = self.root.join(ETCD_BLOCKER);
        // Anything but an empty file belongs to the operator.
        match self.disk.open(&blocker, Open::read()) {
            Ok(file) if file.len()? == 0 => files::remove(&*self.disk, &blocker),
            _ => Ok(()),
        }
    }

    /// Creates `member/snap` as a file, and `member/wal`.
    pub(super) fn write_etcd_notice(&self) -> Result<(), Error> {
        let file = self.disk.open(&self.snap(), Open::either(Access::Buffered))?;
        if !files::starts_with(&*self.disk, &self.snap(), ETCD_NOTICE)? {
            // An empty file stops etcd just as well.
            files::unless_full(file.write_at(ETCD_NOTICE.as_bytes(), 0))?;
        }
        files::unless_full(file.sync_data())?;
        self.disk.sync_dir(&self.root.join(MEMBER))?;
        self.disk.create_dir(&self.member(WAL))
    }

    /// The directories that may hold etcd's WAL, each with the directory for its moved files.
    pub(super) fn etcd_wal_dirs(&self) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let default = self.member(WAL);
        let mut dirs = vec![(default.clone(), self.member(ETCD_ASIDE).join(WAL))];
        if let Some(dir) = &self.wal_dir
            && self.disk.absolute(dir)? != self.disk.absolute(&default)?
        {
            dirs.push((dir.clone(), dir.join(ETCD_ASIDE)));
        }
        Ok(dirs)
    }

    /// Does the part of [`Layout::move_etcd_aside`] that needs disk space.
    pub(super) fn prepare_etcd_aside(&self) -> Result<(), Error> {
        let disk = &*self.disk;
        if self.has_etcd_database()? {
            let mut wal_dirs = self.etcd_wal_dirs()?;
            // The files of an earlier import are kept under a numbered name.
            if self.has_etcd_aside()? {
                files::free_name(disk, &self.member(ETCD_ASIDE))?;
            }
            disk.create_dir(&self.member(ETCD_ASIDE))?;
            wal_dirs.retain(|(dir, _)| {
                files::list(disk, dir).is_ok_and(|names| names.iter().any(|n| is_etcd_wal(n)))
            });
            for (_, aside) in wal_dirs {
                if !files::list(disk, &aside)?.is_empty() {
                    files::free_name(disk, &aside)?;
                }
                disk.create_dir(&aside)?;
            }
        }
        self.block_etcd()
    }

    /// Replaces etcd's files, if there are any, with the notice. The database moves first, because
    /// etcd and earlier releases would accept it with only a part of its WAL.
    pub(super) fn move_etcd_aside(&self) -> Result<(), Error> {
        if self.has_etcd_database()? {
            self.disk.create_dir(&self.member(ETCD_ASIDE))?;
            self.disk.rename_dir(&self.snap(), &self.member(ETCD_ASIDE).join(SNAP))?;
        }
        self.write_etcd_notice()?;
        for (dir, aside) in self.etcd_wal_dirs()? {
            files::move_files(&*self.disk, &dir, &aside, is_etcd_wal)?;
        }
        self.unblock_etcd()
    }

    /// The reverse of [`Layout::move_etcd_aside`], except that etcd stays blocked, and the emptied
    /// directories remain.
    pub(super) fn move_etcd_back(&self) -> Result<(), Error> {
        for (dir, aside) in self.etcd_wal_dirs()? {
            files::move_files(&*self.disk, &aside, &dir, is_etcd_wal)?;
        }
        if self.has_etcd_aside()? {
            self.block_etcd()?;
            files::remove(&*self.disk, &self.snap())?;
            self.disk.rename_dir(&self.member(ETCD_ASIDE).join(SNAP), &self.snap())?;
        }
        Ok(())
    }
}
