//! Makes the files of a revd member from those of etcd.
//!
//! [`take_over`] goes on with the directory of an etcd member as the same member: same ids, same
//! revisions, history, leases and users. [`restore`] begins a new cluster with a snapshot. Neither
//! changes what it reads. [`follow`] has a cluster follow a running etcd instead, until it takes
//! its place.
//!
//! # How a member goes on
//!
//! etcd writes to its log at once, and to its database later. So a member that was killed has
//! entries that the database lacks.
//!
//! ```text
//!  member/snap/db   ──► the tree, with everything up to entry n
//!  member/wal       ──► the log, from entry n + 1 on: each entry as a command of ours, under its
//!                       index and term
//! ```
//!
//! The member starts like any other with a tree and a log, and consensus decides what is committed.
//! So of several members, whose logs end in different places, those with the newest log bring the
//! others up to it, as etcd would. Only committed membership changes, and the entries before them,
//! are applied here: the members that they have removed will never vote again.

mod database;
mod entry;
mod error;
pub mod follow;
mod members;
mod own;
mod replay;
mod survey;
mod v2;
mod wal;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Open};
use revd_raft::{HardState, Index, Position, Term};
use revd_replica::command::AlarmType;
use revd_replica::v2::Heritage;
use revd_replica::{Beginning, Identity, Member, NewMember};

pub use error::Error;

use database::Source;
use members::Roster;
use replay::Replay;
use survey::Survey;
use wal::Log;

/// The file in the data directory of revd that says where etcd's log ended when it was taken over.
pub const MARK: &str = "from-etcd";

/// The largest index or term that is accepted. No cluster gets there, and sums of such numbers
/// cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// The files of an etcd member.
#[derive(Clone, Debug)]
pub struct Directory {
    data: PathBuf,
    log: PathBuf,
    max_learners: u32,
}

/// How far the work has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// So many records of the history are copied.
    Records(u64),
    /// So many entries of the log are copied.
    Entries(u64),
}

/// What was taken over.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Taken {
    /// Who the member is.
    pub identity: Identity,
    /// The last entry in the tree.
    pub applied: u64,
    /// The last entry of the log.
    pub last: u64,
    /// Whether there were keys of the v2 API.
    pub has_v2_keys: bool,
}

/// How a new cluster begins.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The member whose files are made.
    pub identity: Identity,
    /// All members.
    pub founders: Vec<Member>,
    /// By how much the revision rises above that of the snapshot. Everything before is compacted
    /// then, so that clients which have seen later revisions notice.
    pub bump: Option<u64>,
    /// Whether the snapshot may lack its hash, like a copy of a data directory's file.
    pub skip_hash_check: bool,
}

fn position(index: u64, term: u64) -> Position {
    Position { index: Index(index), term: Term(term) }
}

impl Directory {
    /// The files below a data directory. The log may have a place of its own.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let data = data_dir.join("member");
        let log = wal_dir.map_or_else(|| data.join("wal"), Path::to_owned);
        Self { data, log, max_learners: 1 }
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

    /// Opens the database. If the member was stopped while it took over a state from its leader,
    /// that is in another file.
    fn database(&self, disk: &Arc<dyn Disk>, survey: &Survey) -> Result<Source, Error> {
        let (path, received) = (self.snapshot_file("db"), survey.snapshot());
        // Until its first snapshot, etcd can rebuild the database from the WAL.
        if received.index.0 == 0
            && (!disk.exists(&path)? || disk.open(&path, Open::read())?.len()? == 0)
        {
            return Ok(Source::empty(&path));
        }
        let usual = Source::open(disk, &path)?;
        if received.index.0 <= usual.meta.index {
            return Ok(usual);
        }
        let path = self.snapshot_file(&format!("{:016x}.snap.db", received.index.0));
        if !disk.exists(&path)? {
            return Err(Error::Gap { found: received.index.0, needed: usual.meta.index });
        }
        Source::open(disk, &path)
    }

    /// The newest v2 snapshot that is readable and that the log continues, as etcd up to 3.5 picks
    /// it: its index, members and keys. The start of the log counts as an empty one.
    fn v2_snapshot(
        &self,
        disk: &Arc<dyn Disk>,
        survey: &Survey,
    ) -> Result<(u64, Roster, Heritage), Error> {
        let mut newest_error = None;
        let is_usable = |index: u64| survey.check_reaches(index).is_ok();
        for at in survey.snapshots().filter(|at| at.index.0 > 0 && is_usable(at.index.0)) {
            let path = self.snapshot_file(&members::snapshot_name(at));
            let damaged = |what| Error::Damaged { path: path.clone(), what };
            let read = members::stored(disk, &path).and_then(|store| {
                let roster = Roster::from_store(&store).map_err(damaged)?;
                Ok((at.index.0, roster, v2::heritage(&store).map_err(damaged)?))
            });
            match read {
                Ok(read) => return Ok(read),
                Err(error) => newest_error = newest_error.or(Some(error)),
            }
        }
        survey.check_reaches(0).map_err(|gap| newest_error.unwrap_or(gap))?;
        Ok((0, Roster::default(), Heritage::new(0)))
    }

    /// The state next to the database, as of entry `applied`.
    fn replay(
        &self,
        disk: &Arc<dyn Disk>,
        log: &Log,
        (source, survey): (&Source, &Survey),
        applied: u64,
    ) -> Result<Replay, Error> {
        // Until a restored member has run, its database may name the members of the old cluster.
        let (known, roster, v2_keys) =
            if source.meta.knows_members && source.meta.index > survey.founded() {
                (source.meta.index, source.roster()?, None)
            } else {
                let (known, roster, keys) = self.v2_snapshot(disk, survey)?;
                (known, roster, Some(keys).filter(|keys| !keys.is_empty() || survey.has_v2_keys()))
            };
        let (version, max_learners) = (source.meta.version, self.max_learners);
        let mut replay = Replay { roster, v2_keys, version, max_learners };
        survey.read(log, known + 1..=applied, &mut |entry| replay.apply(entry).map(drop))?;
        Ok(replay)
    }
}

/// Makes the files of a member in `dir` that goes on where an etcd member has stopped.
///
/// # Errors
/// [`Error`]. `dir` has no member then, and the next attempt begins anew.
///
/// # Panics
/// `dir` has a member.
pub fn take_over(
    disk: &Arc<dyn Disk>,
    from: &Directory,
    dir: &Path,
    progress: &mut dyn FnMut(Progress),
) -> Result<Taken, Error> {
    let log = Log::find(Arc::clone(disk), &from.log)?;
    let survey = Survey::of(&log)?;
    let identity = survey.identity().ok_or_else(|| Error::NoLog(from.log.clone()))?;
    let source = from.database(disk, &survey)?;
    let meta = source.meta;
    // The first entries bring the first members, without whom there is no state.
    let index = meta.index.max(survey.founded());
    // A log that was copied before the database may end earlier.
    let applied = survey.position(index).unwrap_or_else(|| {
        let term = if meta.term == 0 { survey.state().term.0 } else { meta.term };
        position(index, term)
    });
    survey.check_reaches(index)?;
    let last = survey.last().index.0.max(index);
    if last == 0 {
        return Err(Error::EmptyLog(from.log.clone()));
    }
    let mut replay = from.replay(disk, &log, (&source, &survey), index)?;
    if replay.roster.members.is_empty() {
        let what = "nothing says who the members are".to_owned();
        return Err(Error::Damaged { path: from.log.clone(), what });
    }

    let mut member = NewMember::begin(Arc::clone(disk), dir, identity)?;
    let beginning = Beginning {
        applied,
        members: replay.roster.members.values().cloned().collect(),
        removed: replay.roster.removed.iter().copied().collect(),
        alarms: source.alarms()?,
        accounts: source.accounts()?,
        compactions: source.copy(None, member.keys(), progress)?,
    };
    if let Some(keys) = &replay.v2_keys {
        member.v2_nodes(keys)?;
    }
    let mut copy = member.log(beginning)?;
    survey.read(&log, index + 1..=last, &mut |entry| {
        let (command, author) = replay.translate(entry)?;
        Ok(copy.push(entry.position(), &command, &author)?)
    })?;
    progress(Progress::Entries(last - index));
    let committed = survey.last_committed_change();
    if committed > index {
        copy.apply_committed(Index(committed))?;
    }
    mark(&**disk, dir, log.end()?)?;
    copy.finish(survey.state())?;
    let has_v2_keys = replay.v2_keys.is_some();
    Ok(Taken { identity, applied: index.max(committed), last, has_v2_keys })
}

/// Makes the files of a member in `dir` that founds a new cluster with the content of a snapshot,
/// of etcd or in the own form of revd. All founders use the same one.
///
/// # Errors
/// [`Error`]. `dir` has no member then, and the next attempt begins anew.
///
/// # Panics
/// `dir` has a member.
pub fn restore(
    disk: &Arc<dyn Disk>,
    snapshot: &Path,
    dir: &Path,
    cluster: NewCluster,
    progress: &mut dyn FnMut(Progress),
) -> Result<(), Error> {
    if own::is_of_revd(&**disk, snapshot)? {
        return own::restore(disk, snapshot, dir, cluster);
    }
    let NewCluster { identity, founders, bump, skip_hash_check } = cluster;
    let source = Source::open(disk, snapshot)?;
    if !skip_hash_check {
        source.verify()?;
    }
    let mut alarms = source.alarms()?;
    // The new cluster has other disks.
    alarms.retain(|alarm| alarm.alarm != AlarmType::NoSpace);
    let mut member = NewMember::begin(Arc::clone(disk), dir, identity)?;
    let beginning = Beginning {
        applied: position(1, 1),
        members: founders,
        removed: Vec::new(),
        alarms,
        accounts: source.accounts()?,
        compactions: source.copy(bump, member.keys(), progress)?,
    };
    Ok(member.log(beginning)?.finish(HardState::default())?)
}

/// Notes where etcd's log has ended.
fn mark(disk: &dyn Disk, dir: &Path, end: Position) -> Result<(), Error> {
    let file = disk.open(&dir.join(MARK), Open::either(Access::Buffered))?;
    file.truncate(0)?;
    file.write_at(text(end).as_bytes(), 0)?;
    file.sync_data()?;
    Ok(disk.sync_dir(dir)?)
}

fn text(end: Position) -> String {
    format!("entry {} of term {}\n", end.index, end.term.0)
}

/// Whether etcd has written to its own files since they were taken over into `dir`. Then the member
/// in `dir` must not go on: it lacks what etcd has acknowledged.
///
/// # Errors
/// [`Error`]
pub fn has_gone_on(disk: &Arc<dyn Disk>, from: &Directory, dir: &Path) -> Result<bool, Error> {
    let mark = dir.join(MARK);
    if !disk.exists(&mark)? || !disk.exists(&from.log)? {
        return Ok(false);
    }
    let file = disk.open(&mark, Open::read())?;
    let mut found = vec![0; file.len()? as usize];
    file.read_exact_at(&mut found, 0)?;
    let end = Log::find(Arc::clone(disk), &from.log)?.end()?;
    Ok(found != text(end).as_bytes())
}

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
