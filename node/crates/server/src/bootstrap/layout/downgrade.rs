//! Moves a member's files back into the flat layout, so that the previous release can start.
//!
//! This is the upgrade in reverse, with the same staging directory. Until the real vote file
//! replaces the placeholder, the directory looks like an interrupted upgrade: the previous release
//! does not start, and this one moves everything into `member/revd` again.

use revd_disk::{Error, Kind};
use revd_replica::peer_recovery::DAMAGED;

use super::directory::PROBE;
use super::etcd_files::SNAP;
use super::upgrade::{MOVING_WAL, STATE_FILES, TEMPORARY_FILES};
use super::{DirectoryError, ETCD_ASIDE, LOCK, Layout, MEMBER, UPGRADE, VOTE, WAL, files};

/// The new name of a `member` directory that still has files of no use to the previous release.
const UNUSED_MEMBER: &str = "member.unused";

impl Layout {
    /// The directory must have a member, and no unfinished transition. It may be flat already.
    pub(crate) fn downgrade(&self) -> Result<(), DirectoryError> {
        let interrupted = |source| self.interrupted(source);
        if !self.is_member_movable().map_err(interrupted)? {
            return Err(DirectoryError::SeparateMember(self.root.join(MEMBER)));
        }
        // The blocker stays, because etcd would take a flat directory for an empty one.
        self.block_etcd().map_err(interrupted)?;
        let layout = self.with_linked_wal_dir().map_err(interrupted)?;
        if self.disk.exists(&self.state().join(VOTE)).map_err(interrupted)? {
            layout.move_state_to_top().map_err(interrupted)?;
        }
        layout.clear_member().map_err(interrupted)
    }

    /// `--wal-dir` is optional once the WAL is linked, but etcd's WAL must be found there too.
    fn with_linked_wal_dir(&self) -> Result<Self, Error> {
        let mut wal_dir = self.wal_dir.clone();
        for dir in [self.state(), self.root.clone()] {
            let target = self.disk.link_target(&dir.join(WAL))?;
            wal_dir = wal_dir.or_else(|| Some(target?.parent()?.to_owned()));
        }
        Ok(Self { wal_dir, ..self.clone() })
    }

    /// Whether `member` is absent, or an ordinary directory on the data directory's file system.
    fn is_member_movable(&self) -> Result<bool, Error> {
        let (disk, member, probe) = (&*self.disk, self.root.join(MEMBER), self.member(PROBE));
        if disk.link_target(&member)?.is_some() {
            return Ok(false);
        }
        if !disk.exists(&member)? {
            return Ok(true);
        }
        revd_disk::replace_file(disk, &probe, &[])?;
        match disk.rename(&probe, &self.root.join(PROBE)) {
            Err(error) if error.kind() == Kind::OtherDisk => {
                files::remove(disk, &probe).map(|()| false)
            }
            renamed => renamed.and_then(|()| {
                disk.sync_dir(&member)?;
                files::remove(disk, &self.root.join(PROBE)).map(|()| true)
            }),
        }
    }

    fn move_state_to_top(&self) -> Result<(), Error> {
        let (disk, staging) = (&*self.disk, self.member(UPGRADE));
        files::free_name(disk, &staging)?;
        disk.rename_dir(&self.state(), &staging)?;
        for name in STATE_FILES {
            files::move_file(disk, &staging.join(name), &self.root.join(name))?;
        }
        files::move_dir(disk, &staging.join(DAMAGED), &self.root.join(DAMAGED))?;
        let (wal, flat_wal) = (staging.join(WAL), self.root.join(WAL));
        match disk.link_target(&wal)? {
            // The operator has mounted a disk for the WAL here.
            Some(target) if target == disk.absolute(&flat_wal)? => {}
            // The old link stays until after the commit point, because an upgrade relies on it.
            Some(target) => drop(disk.link_dir(&flat_wal, &target)?),
            None => {
                files::remove_if_empty(disk, &flat_wal)?;
                files::move_dir(disk, &wal, &self.root.join(MOVING_WAL))?;
                disk.rename_dir(&self.root.join(MOVING_WAL), &flat_wal)?;
            }
        }
        // The previous release compares an imported member with etcd's files in their old places.
        if disk.exists(&self.root.join(revd_etcd::MARK))? {
            self.move_etcd_back()?;
        }
        files::move_file(disk, &staging.join(VOTE), &self.root.join(VOTE))
    }

    /// The previous release rejects a `member` directory, unless it has etcd's files or the WAL.
    fn clear_member(&self) -> Result<(), Error> {
        let (disk, member, staging) = (&*self.disk, self.root.join(MEMBER), self.member(UPGRADE));
        for name in TEMPORARY_FILES.into_iter().chain([VOTE, WAL]) {
            files::remove(disk, &staging.join(name))?;
        }
        for (_, aside) in self.etcd_wal_dirs()? {
            files::remove_if_empty(disk, &aside)?;
        }
        let has_etcd = self.has_etcd_database()?;
        if !has_etcd {
            files::remove(disk, &self.member(SNAP))?;
        }
        files::remove(disk, &self.member(LOCK))?;
        for name in [UPGRADE, ETCD_ASIDE, WAL] {
            files::remove_if_empty(disk, &self.member(name))?;
        }
        files::remove_if_empty(disk, &member)?;
        let absolute = disk.absolute(&member)?;
        let wal_target = disk.link_target(&self.root.join(WAL))?;
        let has_wal = wal_target.is_some_and(|target| target.starts_with(absolute));
        if disk.exists(&member)? && !has_etcd && !has_wal {
            disk.rename_dir(&member, &files::unused_name(disk, &self.root.join(UNUSED_MEMBER))?)?;
        }
        Ok(())
    }
}
