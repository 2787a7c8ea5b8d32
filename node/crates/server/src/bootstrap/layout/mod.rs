//! The layout of a data directory, and the crash-safe transitions between layouts.
//!
//! ```text
//! lock                       lock file; every release of revd holds it while running
//! vote                       a placeholder: earlier releases expect their Raft vote here, and
//!                            fail to start on this text
//! member/lock                a second lock file, because `member` may be a separate volume
//! member/revd/               the member's state (`revd_replica::recover`)
//! member/snap                a placeholder file: etcd needs a directory here, so it cannot start
//! member/wal/                empty; k3s and RKE2 recognize an initialized member by it
//! member/etcd-before-revd/   etcd's `snap` and `wal` as of the import
//! member/revd.removed/       the state that a self-managed member has set aside
//! ```
//!
//! A transition is one of the operations in the table below. Each prepares its files in a staging
//! directory below `member`, and has one rename as its commit point. Before that rename the
//! previous state is intact. After the rename, the name of the staging directory tells a server
//! that restarts after a crash which transition to finish; every step can safely be repeated.
//!
//! | transition | staging directory | commit point |
//! |---|---|---|
//! | import from etcd | `revd.import` | etcd's `member/snap` is moved away |
//! | restore | `revd.import` | the file `origin` appears in the staging directory |
//! | upgrade from the flat layout of earlier releases (`upgrade.rs`) | `revd.upgrade` | the placeholder replaces the real `vote` file |
//! | revert to etcd (`revert.rs`) | `revd.revert` | `member/revd` is renamed to `revd.revert` |
//! | starting over (`set_aside.rs`) | `revd.removed` | `member/revd` is renamed to `revd.removed` |

mod etcd_files;
mod files;
mod revert;
mod set_aside;
#[cfg(test)]
mod tests;
mod upgrade;
mod wal_link;

pub(crate) use set_aside::{Review, SetAside};

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use revd_disk::{Disk, Error, Lock};
use revd_member::peer::Origin;
use revd_replica::peer_recovery::DAMAGED;
use revd_replica::recover::TREE_FILE;

use super::directory::{self, DirectoryError, LOCK, MEMBER, VOTE, WAL};

pub(super) use etcd_files::{ETCD_ASIDE, ETCD_BLOCKER, is_etcd_wal};

const STATE: &str = "revd";
const IMPORT: &str = "revd.import";
const UPGRADE: &str = "revd.upgrade";
const REVERT: &str = "revd.revert";

/// The start of [`VOTE_NOTICE`] that identifies it. Later releases must keep it.
const VOTE_NOTICE_ID: &str = "This is not a vote file.";
const VOTE_NOTICE: &str = "\
This is not a vote file. revd keeps this member's state in member/revd.

Earlier releases of revd keep it here, and would start without data. This file stops them.
";

/// What a data directory contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// No member.
    Empty,
    /// An etcd member, perhaps with an import that has not reached its commit point.
    Etcd,
    /// A member in the flat layout of earlier releases, directly in the data directory.
    Flat,
    /// An upgrade from the flat layout that has passed its commit point.
    Upgrading,
    /// A restore that has not reached its commit point.
    Restoring,
    /// An import or restore that has passed its commit point.
    Imported,
    /// A revert to etcd that has passed its commit point.
    Reverting,
    /// A member in `member/revd`.
    Member,
}

/// A locked data directory. Clones share the locks, so that a blocking task cannot outlive them.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// `--wal-dir`
    wal_dir: Option<PathBuf>,
    locks: Arc<(Lock, OnceLock<Lock>)>,
}

impl Layout {
    /// Locks an existing data directory.
    pub(super) fn lock(
        disk: &Arc<dyn Disk>,
        root: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Self, DirectoryError> {
        let failed = |source: Error| match source.is_locked() {
            true => DirectoryError::InUse(root.to_owned()),
            false => DirectoryError::Unwritable { path: root.to_owned(), source },
        };
        let outer = disk.lock(&root.join(LOCK)).map_err(failed)?;
        let (disk, locks) = (Arc::clone(disk), Arc::new((outer, OnceLock::new())));
        let wal_dir = wal_dir.map(Path::to_owned);
        let layout = Self { disk, root: root.to_owned(), wal_dir, locks };
        layout.lock_member().and_then(|()| layout.sync_names()).map_err(failed)?;
        Ok(layout)
    }

    /// Also locks `member` if it exists, because another data directory may have the same volume.
    pub(crate) fn lock_member(&self) -> Result<(), Error> {
        if self.locks.1.get().is_none() {
            match self.disk.lock(&self.member(LOCK)) {
                Err(error) if error.is_not_found() || error.is_full() => {}
                lock => drop(self.locks.1.set(lock?)),
            }
        }
        Ok(())
    }

    /// A process that was killed may have left a step visible but not durable. This one would skip
    /// that step, and a later power cut would undo it.
    fn sync_names(&self) -> Result<(), Error> {
        files::sync_tree(&*self.disk, &self.root.join(MEMBER), 2)?;
        let flat = [upgrade::MOVING_WAL, DAMAGED].map(|name| self.root.join(name));
        let wal_dirs = self.wal_dir.iter().flat_map(|dir| [dir.join(ETCD_ASIDE), dir.clone()]);
        let mut dirs = flat.into_iter().chain(wal_dirs).chain([self.root.clone()]);
        dirs.try_for_each(|dir| files::sync_tree(&*self.disk, &dir, 0))
    }

    pub(super) fn excludes_processes(&self) -> bool {
        self.locks.0.excludes_processes()
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// The data directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The directory with the member's state.
    pub(crate) fn state(&self) -> PathBuf {
        self.member(STATE)
    }

    fn member(&self, name: &str) -> PathBuf {
        self.root.join(MEMBER).join(name)
    }

    /// Determines what the directory contains, without modifying it.
    ///
    /// # Errors
    /// If it contains two members or only a part of one, so that a start would have to guess.
    pub(crate) fn inspect(&self) -> Result<Contents, DirectoryError> {
        self.classify().map_err(|source| self.unwritable(source))?
    }

    fn classify(&self) -> Result<Result<Contents, DirectoryError>, Error> {
        let has = |dir: &str, name: &str| self.disk.exists(&self.member(dir).join(name));
        let conflict = |first, second| Err(DirectoryError::TwoMembers { first, second });
        let (has_state, has_etcd) = (has(STATE, VOTE)?, self.has_etcd_files()?);
        let (has_notice, has_moved_tree) = (self.has_vote_notice()?, has(UPGRADE, TREE_FILE)?);
        let flat_vote = self.root.join(VOTE);
        Ok(if self.disk.exists(&self.member(REVERT))? {
            Ok(Contents::Reverting)
        } else if !has_notice && self.disk.exists(&flat_vote)? {
            if has_state || has_moved_tree {
                conflict(flat_vote, self.member(if has_state { STATE } else { UPGRADE }))
            } else if has_etcd && !self.disk.exists(&self.root.join(revd_etcd::MARK))? {
                Err(DirectoryError::Etcd(self.root.clone()))
            } else {
                Ok(Contents::Flat)
            }
        } else if has_state {
            if has_etcd {
                Err(DirectoryError::PartlyReplaced(self.root.join(MEMBER)))
            } else if !self.disk.exists(&self.snap())? {
                Err(DirectoryError::PartlyRemoved(self.root.join(MEMBER)))
            } else {
                Ok(Contents::Member)
            }
        } else if has(UPGRADE, VOTE)? && (has_notice || has_moved_tree) {
            Ok(Contents::Upgrading)
        } else if has(IMPORT, Origin::FILE_NAME)? && !self.has_etcd_database()? {
            Ok(Contents::Imported)
        } else if has_etcd {
            Ok(Contents::Etcd)
        } else if has(STATE, TREE_FILE)? && has(STATE, revd_replica::identity::FILE_NAME)? {
            // An interrupted first start has not written the second file.
            Err(DirectoryError::NoVote(self.state().join(VOTE)))
        } else if self.has_etcd_aside()? {
            Err(DirectoryError::StateMissing(self.root.join(MEMBER)))
        } else if self.disk.exists(&self.member(IMPORT))? {
            Ok(Contents::Restoring)
        } else {
            Ok(Contents::Empty)
        })
    }

    /// Whether this release has used the directory.
    pub(super) fn is_converted(&self) -> Result<bool, Error> {
        Ok(self.has_vote_notice()? || self.disk.exists(&self.state().join(VOTE))?)
    }

    fn has_vote_notice(&self) -> Result<bool, Error> {
        files::starts_with(&*self.disk, &self.root.join(VOTE), VOTE_NOTICE_ID)
    }

    /// Stops earlier releases. In the flat layout this replaces the vote file.
    fn write_vote_notice(&self) -> Result<(), Error> {
        if self.has_vote_notice()? {
            return Ok(());
        }
        revd_disk::replace_file(&*self.disk, &self.root.join(VOTE), VOTE_NOTICE.as_bytes())
    }

    /// Removes the copied vote of an upgrade that was never committed, because together with the
    /// notice it would look like a committed one.
    fn abandon_upgrade(&self) -> Result<(), Error> {
        files::remove(&*self.disk, &self.member(UPGRADE).join(VOTE))
    }

    /// Prepares [`Layout::state`] for a new member without data. A member that joins a cluster has
    /// no origin.
    pub(crate) fn create(&self, origin: Option<Origin>) -> Result<(), DirectoryError> {
        let (disk, state) = (&*self.disk, self.state());
        let create = || {
            self.abandon_upgrade()?;
            self.write_vote_notice()?;
            disk.create_dir(&state)?;
            self.write_etcd_notice()?;
            self.unblock_etcd()?;
            match origin {
                Some(origin) => origin.store(disk, &state),
                None => files::remove(disk, &state.join(Origin::FILE_NAME)),
            }
        };
        create().map_err(|source| self.unwritable(source))?;
        self.link_wal_dir(&state, false)
    }

    /// Returns the directory in which an import or a restore creates the member's files.
    pub(crate) fn begin_import(&self, from_etcd: bool) -> Result<PathBuf, DirectoryError> {
        let (disk, staging) = (&*self.disk, self.member(IMPORT));
        let begin = || {
            self.abandon_upgrade()?;
            disk.create_dir(&staging)?;
            // An earlier attempt is out of date if etcd has run since.
            files::remove(disk, &staging.join(Origin::FILE_NAME))?;
            files::remove(disk, &staging.join(VOTE))
        };
        begin().map_err(|source| self.unwritable(source))?;
        self.link_wal_dir(&staging, from_etcd)?;
        Ok(staging)
    }

    /// Frees the space of a failed import. Its directory stays, so that no empty member starts.
    pub(crate) fn discard_import(&self) {
        // The caller reports the import's own error, and the next attempt replaces the file.
        drop(files::remove(&*self.disk, &self.member(IMPORT).join("tree.import")));
    }

    /// Makes the files in the directory of [`Layout::begin_import`] the member's state.
    pub(crate) fn commit_import(&self, origin: Origin) -> Result<(), DirectoryError> {
        let stored = origin.store(&*self.disk, &self.member(IMPORT));
        stored.and_then(|()| self.finish_import()).map_err(|source| self.interrupted(source))
    }

    fn finish_import(&self) -> Result<(), Error> {
        self.write_vote_notice()?;
        self.prepare_etcd_aside()?;
        self.move_etcd_aside()?;
        self.publish(IMPORT)
    }

    /// Gives a complete staging directory its final name.
    fn publish(&self, staging: &str) -> Result<(), Error> {
        // An interrupted first start may have left files here.
        files::free_name(&*self.disk, &self.state())?;
        self.disk.rename_dir(&self.member(staging), &self.state())
    }

    /// Completes any transition, and returns the directory with the member's state. For
    /// [`Contents::Empty`] and [`Contents::Etcd`] that state does not exist yet.
    pub(crate) fn resume(&self, contents: Contents) -> Result<PathBuf, DirectoryError> {
        let resumed = match contents {
            Contents::Empty | Contents::Etcd => return Ok(self.state()),
            Contents::Restoring => return Err(DirectoryError::Restoring(self.root.clone())),
            Contents::Reverting => return Err(DirectoryError::Reverting(self.root.clone())),
            Contents::Flat => return self.upgrade(),
            Contents::Upgrading => self.finish_upgrade(),
            Contents::Imported => self.finish_import(),
            // A copy of only `member` lacks the vote notice, and some tools skip empty directories.
            Contents::Member => files::unless_full(self.write_vote_notice())
                .and_then(|()| files::unless_full(self.write_etcd_notice())),
        };
        resumed.map_err(|source| self.interrupted(source))?;
        self.link_wal_dir(&self.state(), false)?;
        Ok(self.state())
    }

    /// Links the WAL of the member in `dir` to `--wal-dir`, or checks that it is there.
    fn link_wal_dir(&self, dir: &Path, from_etcd: bool) -> Result<(), DirectoryError> {
        let (disk, link) = (&*self.disk, dir.join(WAL));
        directory::check_wal_link(disk, &link)?;
        let Some(wal_dir) = &self.wal_dir else { return Ok(()) };
        let is_default = || {
            let (root, wal_dir) = (disk.absolute(&self.root)?, disk.absolute(wal_dir)?);
            let Ok(inside) = wal_dir.strip_prefix(root) else { return Ok(false) };
            // A link would tie copies of the data directory to the original's WAL.
            let defaults = ["", "member", "member/wal", "member/revd", "member/revd/wal"];
            // This was the default in the flat layout.
            let has_moved = inside == Path::new(WAL) && disk.exists(&link)?;
            Ok(has_moved || defaults.iter().any(|name| inside == Path::new(name)))
        };
        if is_default().map_err(|source| self.unwritable(source))? {
            return Ok(());
        }
        directory::link_wal_dir(disk, &link, wal_dir, from_etcd)
    }

    fn unwritable(&self, source: Error) -> DirectoryError {
        DirectoryError::Unwritable { path: self.root.clone(), source }
    }

    fn interrupted(&self, source: Error) -> DirectoryError {
        DirectoryError::Interrupted { path: self.root.clone(), source }
    }
}
