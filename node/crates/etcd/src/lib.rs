//! Migration from etcd: imports a data directory, restores a snapshot, or replicates a running
//! cluster.
//!
//! - [`import`] converts an etcd member's data directory into the same member of revd, with the
//!   same IDs, revisions, history, leases and users.
//! - [`restore`] bootstraps a new cluster from a snapshot.
//! - [`follow`] implements live migration: it replicates a running etcd until cutover.
//!
//! etcd's files are never modified.
//!
//! # How an import works
//!
//! etcd writes an entry to its WAL immediately, and to its database later. A member that was killed
//! therefore has entries that its database lacks.
//!
//! ```text
//!  member/snap/db   ──► revd's database, with everything up to entry n
//!  member/wal       ──► the Raft log from entry n + 1 on: each entry is translated to a revd
//!                       command, and keeps its index and term
//! ```
//!
//! The member then starts like any other, and Raft decides what is committed. If the members' logs
//! end at different indexes, the elected leader brings the others up to date, as in etcd. The
//! import itself applies the log only up to the last committed membership change. Such changes must
//! be applied before the first election. Otherwise the election could need the vote of a member
//! that was already removed, and that will never vote again.

mod database;
mod entry;
mod error;
pub mod follow;
mod handle;
mod members;
mod native_snapshot;
pub mod numbers;
mod replay;
mod v2;
mod wal;
mod wal_summary;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Open};
use revd_raft::{HardState, Index, Position, Term};
use revd_replica::command::AlarmType;
use revd_replica::v2::V2Import;
use revd_replica::{Beginning, Command, Identity, Member, NewMember};

pub use error::Error;
pub use handle::RestoreHandle;

use database::EtcdDatabase;
use members::Roster;
use replay::Replay;
use wal::Wal;
use wal_summary::WalSummary;

/// The file in revd's data directory that records where etcd's WAL ended at the time of the import.
pub const MARK: &str = "from-etcd";

/// The largest accepted index or term. No real cluster reaches it, and sums of such numbers cannot
/// overflow.
const INDEX_MAX: u64 = 1 << 62;

/// The location of an etcd member's files.
#[derive(Clone, Debug)]
pub struct Directory {
    data: PathBuf,
    wal: PathBuf,
    max_learners: u32,
}

/// The progress of an import or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The number of key history records copied so far.
    Records(u64),
    /// The number of WAL entries copied.
    Entries(u64),
}

/// The result of an [`import`].
#[derive(Clone, Copy, Debug)]
pub struct ImportReport {
    /// The member and cluster IDs.
    pub identity: Identity,
    /// The index of the last entry applied to the tree.
    pub applied: u64,
    /// The index of the last entry in the Raft log.
    pub last: u64,
    /// Whether the member had v2 API keys.
    pub has_v2_keys: bool,
}

/// The parameters of a [`restore`].
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The IDs of the member to create, and of its cluster.
    pub identity: Identity,
    /// The initial members.
    pub founders: Vec<Member>,
    /// The amount by which to raise the snapshot's revision, and so compact all earlier ones; 0
    /// changes nothing. With `None`, the first leader raises the revision, and the history stays.
    pub bump: Option<u64>,
    /// Whether to skip the hash check, as is needed for a `db` file copied from a data directory.
    pub skip_hash_check: bool,
}

fn position(index: u64, term: u64) -> Position {
    Position { index: Index(index), term: Term(term) }
}

impl Directory {
    /// Takes etcd's `--data-dir` and, if it was set, its `--wal-dir`.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let data = data_dir.join("member");
        let wal = wal_dir.map_or_else(|| data.join("wal"), Path::to_owned);
        Self { data, wal, max_learners: 1 }
    }

    /// Sets the `--max-learners` with which etcd 3.6 or later has run; the default is 1. etcd logs
    /// a request for one more learner and then rejects it, and its files do not record the limit.
    #[must_use]
    pub const fn with_max_learners(mut self, max_learners: u32) -> Self {
        self.max_learners = max_learners;
        self
    }

    fn snapshot_file(&self, name: &str) -> PathBuf {
        self.data.join("snap").join(name)
    }

    /// Opens the database. If the member was stopped while installing a snapshot from its leader,
    /// that is the received `.snap.db` file.
    fn database(&self, disk: &Arc<dyn Disk>, summary: &WalSummary) -> Result<EtcdDatabase, Error> {
        let (path, received) = (self.snapshot_file("db"), summary.snapshot());
        // Until its first snapshot, etcd can rebuild the database from the WAL.
        if received.index.0 == 0
            && (!disk.exists(&path)? || disk.open(&path, Open::read())?.len()? == 0)
        {
            return Ok(EtcdDatabase::empty(&path));
        }
        let database = EtcdDatabase::open(disk, &path)?;
        if received.index.0 <= database.meta.index {
            return Ok(database);
        }
        let path = self.snapshot_file(&format!("{:016x}.snap.db", received.index.0));
        if !disk.exists(&path)? {
            return Err(Error::Gap { found: received.index.0, needed: database.meta.index });
        }
        EtcdDatabase::open(disk, &path)
    }

    /// Returns the index, members and keys of the newest readable v2 snapshot from which the WAL
    /// continues, which is how etcd up to 3.5 chooses it. The start of the log counts as an empty
    /// snapshot.
    fn v2_snapshot(
        &self,
        disk: &Arc<dyn Disk>,
        summary: &WalSummary,
    ) -> Result<(u64, Roster, V2Import), Error> {
        let mut newest_error = None;
        let is_usable = |index: u64| summary.check_continues_after(index).is_ok();
        for at in summary.snapshots().filter(|at| at.index.0 > 0 && is_usable(at.index.0)) {
            let path = self.snapshot_file(&members::snapshot_name(at));
            let corrupt = |what| Error::Damaged { path: path.clone(), what };
            let read = members::read_v2_store(disk, &path).and_then(|store| {
                let roster = Roster::from_store(&store).map_err(corrupt)?;
                Ok((at.index.0, roster, v2::read_keys(&store).map_err(corrupt)?))
            });
            match read {
                Ok(read) => return Ok(read),
                Err(error) => newest_error = newest_error.or(Some(error)),
            }
        }
        summary.check_continues_after(0).map_err(|gap| newest_error.unwrap_or(gap))?;
        Ok((0, Roster::default(), V2Import::new(0)))
    }

    /// Reconstructs the members, cluster version and v2 keys as of entry `applied`.
    fn replay(
        &self,
        disk: &Arc<dyn Disk>,
        wal: &Wal,
        source: &EtcdDatabase,
        summary: &WalSummary,
        applied: u64,
    ) -> Result<Replay, Error> {
        // Until a restored member has run, its database may name the members of the old cluster.
        let (known, roster, v2_keys) =
            if source.meta.has_members && source.meta.index > summary.last_bootstrap_index() {
                (source.meta.index, source.roster()?, None)
            } else {
                let (known, roster, keys) = self.v2_snapshot(disk, summary)?;
                (known, roster, Some(keys).filter(|keys| !keys.is_empty() || summary.has_v2_keys()))
            };
        let (version, max_learners) = (source.meta.version, self.max_learners);
        let mut replay = Replay { roster, v2_keys, version, max_learners };
        summary.read(wal, known + 1..=applied, &mut |entry| replay.apply(entry).map(drop))?;
        Ok(replay)
    }
}

/// Imports a stopped etcd member: creates the files of the same member for revd in `dir`.
///
/// # Errors
/// [`Error`]. `dir` then contains no member, and the next attempt starts from scratch.
///
/// # Panics
/// `dir` already contains a member.
pub fn import(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    dir: &Path,
    progress: &mut dyn FnMut(Progress),
) -> Result<ImportReport, Error> {
    import_member(disk, from, dir, progress).map_err(|error| match error {
        Error::Entry { index, what } => {
            Error::Entry { index, what: format!("{what} (in {})", from.wal.display()) }
        }
        other => other,
    })
}

fn import_member(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    dir: &Path,
    progress: &mut dyn FnMut(Progress),
) -> Result<ImportReport, Error> {
    let wal = Wal::find(Arc::clone(disk), &from.wal)?;
    let summary = WalSummary::of(&wal)?;
    let identity = summary.identity().ok_or_else(|| Error::NoLog(from.wal.clone()))?;
    let source = from.database(disk, &summary)?;
    let meta = source.meta;
    // The bootstrap entries add the initial members, without which there is no valid state.
    let index = meta.index.max(summary.last_bootstrap_index());
    // A WAL that was copied before the database may end at a lower index.
    let applied = summary.position(index).unwrap_or_else(|| {
        let term = if meta.term == 0 { summary.state().term.0 } else { meta.term };
        position(index, term)
    });
    summary.check_continues_after(index)?;
    let last = summary.last().index.0.max(index);
    if last == 0 {
        return Err(Error::EmptyLog(from.wal.clone()));
    }
    let mut replay = from.replay(disk, &wal, &source, &summary, index)?;
    if replay.roster.members.is_empty() {
        let what = "neither the WAL nor a snapshot lists the cluster's members".to_owned();
        return Err(Error::Damaged { path: from.wal.clone(), what });
    }

    let mut member = NewMember::begin(Arc::clone(disk), dir, identity)?;
    // Only `etcdutl snapshot restore` leaves data in front of the first entries.
    let is_at_start = index == summary.last_bootstrap_index();
    let restored_v2_keys = if is_at_start { source.v2_keys()? } else { None };
    let beginning = Beginning {
        applied,
        members: replay.roster.members.values().cloned().collect(),
        removed: replay.roster.removed.iter().copied().collect(),
        alarms: source.alarms()?,
        accounts: source.accounts()?,
        steps_back: is_at_start && source.ends_with_write()?,
        compactions: source.copy(None, member.keys(), progress, &RestoreHandle::default())?,
    };
    let v2_keys = restored_v2_keys.as_ref().or(replay.v2_keys.as_ref());
    let has_v2_keys = v2_keys.is_some();
    v2_keys.into_iter().try_for_each(|keys| member.v2_nodes(keys))?;
    if is_at_start {
        member.limits(&source.limits()?)?;
    }
    let mut copy = member.log(beginning)?;
    summary.read(&wal, index + 1..=last, &mut |entry| {
        let (command, author) = replay.translate(entry)?;
        Ok(copy.append(entry.position(), &command, &author)?)
    })?;
    progress(Progress::Entries(last - index));
    let committed = summary.last_committed_change();
    if committed > index {
        copy.apply_committed(Index(committed))?;
    }
    write_mark(&**disk, dir, wal.end()?)?;
    copy.finish(summary.state())?;
    Ok(ImportReport { identity, applied: index.max(committed), last, has_v2_keys })
}

/// Creates a member of a new cluster in `dir` from a snapshot in etcd's or revd's own format. All
/// initial members must use the same snapshot.
///
/// # Errors
/// [`Error`]. `dir` then contains no member, and the next attempt starts from scratch.
///
/// # Panics
/// `dir` already contains a member.
pub fn restore(
    disk: &Arc<dyn Disk>,
    snapshot: &Path,
    dir: &Path,
    cluster: NewCluster,
    progress: &mut dyn FnMut(Progress),
) -> Result<(), Error> {
    restore_with(disk, snapshot, dir, cluster, progress, &RestoreHandle::default())
}

/// Orders the snapshots of one cluster by their contents: returns the revision, and a number that
/// grows with changes to users, or 0. It reads only a few pages, and does not verify the rest.
///
/// # Errors
/// [`Error`] if the file cannot be read, or is not a snapshot.
pub fn snapshot_rank(disk: &Arc<dyn Disk>, snapshot: &Path) -> Result<(i64, u64), Error> {
    if native_snapshot::is_native(&**disk, snapshot)? {
        return Ok((native_snapshot::revision(&**disk, snapshot)?, 0));
    }
    let database = EtcdDatabase::open(disk, snapshot)?;
    // Only etcd stores its Raft index in a snapshot.
    let users = database.accounts()?.map_or(0, |accounts| accounts.revision);
    Ok((database.revision()?, database.meta.index.saturating_add(users)))
}

/// Like [`restore`], with a handle through which another thread can cancel it.
///
/// # Errors
/// As [`restore`].
///
/// # Panics
/// As [`restore`].
pub fn restore_with(
    disk: &Arc<dyn Disk>,
    snapshot: &Path,
    dir: &Path,
    cluster: NewCluster,
    progress: &mut dyn FnMut(Progress),
    handle: &RestoreHandle,
) -> Result<(), Error> {
    if native_snapshot::is_native(&**disk, snapshot)? {
        return native_snapshot::restore(disk, snapshot, dir, cluster, handle);
    }
    let NewCluster { identity, founders, bump, skip_hash_check } = cluster;
    let source = EtcdDatabase::open(disk, snapshot)?;
    if !skip_hash_check {
        source.verify()?;
    }
    let mut alarms = source.alarms()?;
    // The old cluster's NOSPACE alarms do not apply to the new disks.
    alarms.retain(|alarm| alarm.alarm != AlarmType::NoSpace);
    let mut member = NewMember::begin(Arc::clone(disk), dir, identity)?;
    let beginning = Beginning {
        applied: position(1, 1),
        members: founders,
        removed: Vec::new(),
        alarms,
        accounts: source.accounts()?,
        compactions: source.copy(bump.filter(|it| *it > 0), member.keys(), progress, handle)?,
        steps_back: bump.is_none(),
    };
    source.v2_keys()?.iter().try_for_each(|keys| member.v2_nodes(keys))?;
    member.limits(&source.limits()?)?;
    Ok(member.log(beginning)?.finish(HardState::default())?)
}

/// Calls `visit` for each current entry in the WAL of a stopped etcd member, with the revd command
/// that corresponds to it. A new leader's empty entry has no command.
///
/// # Errors
/// [`Error`]
pub fn visit_log(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    visit: &mut dyn FnMut(Position, Option<Command>),
) -> Result<(), Error> {
    let wal = Wal::find(Arc::clone(disk), &from.wal)?;
    WalSummary::of(&wal)?.read(&wal, 1..=INDEX_MAX, &mut |entry| {
        let translated = (!entry.data.is_empty()).then(|| entry::translate(entry, false));
        visit(entry.position(), translated.transpose()?.map(|(command, _)| command));
        Ok(())
    })
}

/// Records the end of etcd's WAL in the [`MARK`] file.
fn write_mark(disk: &dyn Disk, dir: &Path, end: Position) -> Result<(), Error> {
    let file = disk.open(&dir.join(MARK), Open::either(Access::Buffered))?;
    file.truncate(0)?;
    file.write_at(mark_text(end).as_bytes(), 0)?;
    file.sync_data()?;
    Ok(disk.sync_dir(dir)?)
}

fn mark_text(end: Position) -> String {
    format!("entry {} of term {}\n", end.index, end.term.0)
}

/// Whether etcd has written to its WAL since it was imported into `dir`. If so, the member in `dir`
/// must not start, because it lacks writes that etcd acknowledged.
///
/// # Errors
/// [`Error`]
pub fn has_changed_since_import(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    dir: &Path,
) -> Result<bool, Error> {
    let mark = dir.join(MARK);
    if !disk.exists(&mark)? || !disk.exists(&from.wal)? {
        return Ok(false);
    }
    let file = disk.open(&mark, Open::read())?;
    let mut found = vec![0; file.len()? as usize];
    file.read_exact_at(&mut found, 0)?;
    let end = Wal::find(Arc::clone(disk), &from.wal)?.end()?;
    Ok(found != mark_text(end).as_bytes())
}
