//! Recovery from peers: a member that has lost data quarantines its corrupt files and receives the
//! missing data from the other members. File names call this a *refill*. Below, the *tree* is the
//! member's database file.
//!
//! ```text
//! <data dir>/refill     marker: a recovery is in progress
//! <data dir>/damaged/   the quarantined files; see `set_aside`
//! ```
//!
//! If the WAL is on a separate disk, its files are renamed in place to `*.damaged`.
//!
//! | lost | quarantined | the member restarts |
//! |---|---|---|
//! | the WAL | the WAL | from the state in its tree |
//! | the tree | the tree and the WAL | empty, but with its own id, term and vote |
//!
//! In both cases the log lacks entries that the member has acknowledged. Until recovery is
//! complete, across any number of restarts, the member therefore does not vote, acknowledge entries
//! or campaign (see recovery in `revd_raft`).
//!
//! An intact tree whose state hash differs from the majority's is treated as lost, too. A lost tree
//! is never rebuilt from an intact WAL: the WAL alone does not identify the cluster's members, and
//! one recovery path is simpler than two.
//!
//! The marker records which files still have to be quarantined. Each step is idempotent, so it can
//! be repeated after a crash:
//!
//! 1. The files of the previous recovery are deleted if they are redundant, and otherwise get a
//!    number. Then the marker is persisted.
//! 2. The corrupt files are moved one by one, without overwriting files that were already moved.
//! 3. The marker is updated to say that all files are moved. Any tree or WAL found later is new.
//! 4. When Raft reports that the member has caught up, the marker is removed. Recovery is complete
//!    once that removal is durable. Only then may the member help others to recover.
//!
//! Only data that a majority also has is discarded. A member is never recovered this way if it is
//! the only member, or if the others need it for a quorum ([`is_dispensable`]).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Kind, Open};
use revd_raft::{Configuration, NodeId};

pub use crate::error::causes::Lost;
use crate::raft_log::store;
use crate::set_aside;
use crate::snapshot::TREE_FILE;

/// The name of the marker file in the data directory.
const MARKER_FILE: &str = "refill";
/// The name of the quarantine directory for corrupt files.
pub const DAMAGED: &str = "damaged";
/// The suffix of a corrupt file that is quarantined in place.
pub(crate) const QUARANTINE_SUFFIX: &str = ".damaged";

impl Lost {
    const fn text(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Tree | Self::State => "tree",
        }
    }
}

/// Whether the other members form a quorum without this one, which recovery from peers requires. A
/// member whose configuration has no voters has joined a cluster that worked without it.
#[must_use]
pub fn is_dispensable(configuration: &Configuration, member: NodeId) -> bool {
    let is_quorum = |voters: &[NodeId]| {
        let others = voters.iter().filter(|voter| **voter != member).count();
        2 * others > voters.len() || voters.is_empty()
    };
    let (voters, outgoing) = (configuration.voters(), configuration.outgoing());
    is_quorum(voters) && is_quorum(outgoing)
}

/// Marks a stopped member for recovery from peers at its next start.
///
/// # Errors
/// An I/O error. The member is then either unchanged or marked for recovery.
pub fn begin(disk: &dyn Disk, dir: &Path, lost: Lost) -> Result<(), revd_disk::Error> {
    let marked = read(disk, dir)?;
    if marked.is_none() {
        let quarantine_dir = dir.join(DAMAGED);
        clear_quarantine(disk, dir)?;
        disk.create_dir(&quarantine_dir)?;
        set_aside::record_end(disk, dir, &quarantine_dir, lost == Lost::State)?;
    }
    let lost = match marked {
        Some(Some(Lost::Tree)) => Lost::Tree,
        _ => lost,
    };
    write(disk, dir, Some(lost))
}

/// Makes the names of the files that the previous recovery has quarantined available.
fn clear_quarantine(disk: &dyn Disk, dir: &Path) -> Result<(), revd_disk::Error> {
    let (quarantine_dir, log) = (dir.join(DAMAGED), dir.join(store::FOLDER));
    let list = |dir| if disk.exists(dir)? { disk.list(dir) } else { Ok(Vec::new()) };
    let in_place = list(&log)?.into_iter().filter(|name| name.ends_with(QUARANTINE_SUFFIX));
    let mut in_place = in_place.map(|name| log.join(name));
    if set_aside::must_keep(disk, &quarantine_dir)? {
        let kept = set_aside::unused_name(disk, &quarantine_dir)?;
        let number = kept.extension().unwrap_or_default();
        in_place.try_for_each(|path| disk.rename(&path, &path.with_added_extension(number)))?;
        return disk.rename_dir(&quarantine_dir, &kept);
    }
    let mut names = list(&quarantine_dir)?;
    names.sort_by_key(|name| set_aside::deletion_order(name));
    let mut files = in_place.chain(names.iter().map(|name| quarantine_dir.join(name)));
    files.try_for_each(|path| disk.remove(&path))
}

/// Whether recovery from peers is in progress.
///
/// # Errors
/// An I/O error.
pub fn is_under_way(disk: &dyn Disk, dir: &Path) -> Result<bool, revd_disk::Error> {
    disk.exists(&dir.join(MARKER_FILE))
}

/// A recovery from peers that is in progress.
#[derive(Clone, Debug)]
pub(crate) struct PeerRecovery {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl PeerRecovery {
    /// Resumes a recovery by quarantining the remaining corrupt files. `None` if none is in
    /// progress.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<Self>, revd_disk::Error> {
        let Some(lost) = read(&**disk, dir)? else { return Ok(None) };
        if let Some(lost) = lost {
            if lost == Lost::Tree {
                quarantine(&**disk, dir, dir, &[TREE_FILE.to_owned()])?;
            }
            let log = dir.join(store::FOLDER);
            if disk.exists(&log)? {
                quarantine(&**disk, dir, &log, &disk.list(&log)?)?;
            }
            write(&**disk, dir, None)?;
        }
        Ok(Some(Self { disk: Arc::clone(disk), dir: dir.to_owned() }))
    }

    /// Durably records that recovery is complete.
    pub(crate) fn end(&self) -> Result<(), revd_disk::Error> {
        self.disk.remove(&self.dir.join(MARKER_FILE))?;
        self.disk.sync_dir(&self.dir)
    }
}

/// Moves files from `source_dir` into quarantine, skipping those that do not exist.
fn quarantine(
    disk: &dyn Disk,
    dir: &Path,
    source_dir: &Path,
    names: &[String],
) -> Result<(), revd_disk::Error> {
    let quarantine_dir = dir.join(DAMAGED);
    // Hidden files belong to the directory, and not to the WAL in it.
    for name in names.iter().filter(|it| !it.contains(QUARANTINE_SUFFIX) && !it.starts_with('.')) {
        let (from, to) = (source_dir.join(name), quarantine_dir.join(name));
        if !disk.exists(&from)? {
            continue;
        }
        if disk.exists(&to)? {
            disk.remove(&from)?;
            continue;
        }
        match disk.rename(&from, &to) {
            Err(error) if error.kind() == Kind::OtherDisk => {
                disk.rename(&from, &source_dir.join(format!("{name}{QUARANTINE_SUFFIX}")))?;
            }
            moved => moved?,
        }
    }
    disk.sync_dir(&quarantine_dir)?;
    disk.sync_dir(source_dir)
}

/// Reads the marker. `None`: there is no marker. `Some(None)`: all corrupt files are quarantined. A
/// corrupt marker does not say what was lost, so both the tree and the WAL are quarantined.
fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Option<Lost>>, revd_disk::Error> {
    let path = dir.join(MARKER_FILE);
    if !disk.exists(&path)? {
        return Ok(None);
    }
    let file = disk.open(&path, Open::read())?;
    let mut bytes = vec![0; usize::try_from(file.len()?.min(16)).unwrap_or(0)];
    file.read_exact_at(&mut bytes, 0)?;
    let lost = if bytes == Lost::Log.text().as_bytes() { Lost::Log } else { Lost::Tree };
    Ok(Some(Some(lost).filter(|_| !bytes.is_empty())))
}

fn write(disk: &dyn Disk, dir: &Path, lost: Option<Lost>) -> Result<(), revd_disk::Error> {
    let temporary = dir.join("refill.new");
    if disk.exists(&temporary)? {
        disk.remove(&temporary)?;
    }
    let file = disk.open(&temporary, Open::new_file(Access::Buffered))?;
    file.write_at(lost.map_or("", Lost::text).as_bytes(), 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &dir.join(MARKER_FILE))?;
    disk.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /dev/shm")]
    fn a_wal_on_another_disk_is_quarantined_in_place() {
        let (dir, other) = (tempfile::tempdir(), tempfile::tempdir_in("/dev/shm"));
        let (dir, other) = (dir.unwrap(), other.unwrap());
        let disk: Arc<dyn Disk> = Arc::new(revd_disk::Real::new());
        let log = dir.path().join(store::FOLDER);
        disk.link_dir(&log, other.path()).unwrap();
        // The files of the first round are redundant, and those of the second are not.
        let expected = [&["1.wal.damaged"][..], &["1.wal.damaged", "1.wal.damaged.1"]];
        for round in 0..3 {
            drop(disk.open(&log.join("1.wal"), Open::new_file(Access::Buffered)).unwrap());
            begin(&*disk, dir.path(), Lost::Log).unwrap();
            // The second time, the files are already quarantined.
            for _ in 0..2 {
                let peer_recovery = PeerRecovery::open(&disk, dir.path()).unwrap().unwrap();
                let mut names = disk.list(&log).unwrap();
                names.sort();
                assert_eq!(names, expected[round / 2], "round {round}");
                write(&*disk, dir.path(), Some(Lost::Log)).unwrap();
                drop(peer_recovery);
            }
            disk.remove(&dir.path().join(MARKER_FILE)).unwrap();
            if round == 0 {
                set_aside::mark_redundant(&*disk, &dir.path().join(DAMAGED)).unwrap();
            }
        }
    }
}
