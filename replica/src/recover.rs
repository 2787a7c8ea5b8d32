//! Opens a member from its data directory: creates a new member, or recovers an existing one.
//!
//! ```text
//! <data dir>/vote    identity, term and vote; made last, so it marks a complete bootstrap
//! <data dir>/tree    the replicated state as of the last checkpoint
//! <data dir>/wal/    the log
//! ```
//!
//! A directory without a vote file is new, even if an interrupted bootstrap has left other files:
//! the member has not yet promised anything.
//!
//! Every member begins with an empty tree, at entry 0. Entry 1 of term 1 founds the cluster with
//! its first members. This entry is committed from the start and applied as soon as it is in the
//! log. A founder writes it when it makes its files; a member that joins gets it from the leader.
//! So a member that joins early can get the whole history from the log alone. If a tree falls back
//! to its first, empty root, entry 1 is applied again from the log.
//!
//! Recovery opens the tree, then the log, and checks that the two fit. Let the tree's state end at
//! entry n:
//!
//! | the log | the tree comes from | result |
//! |---|---|---|
//! | begins at n + 1 | either | consensus gets all entries |
//! | begins at n or before, ends at n or later | the log | consensus gets the entries behind n |
//! | begins at n or before | a snapshot | the log is reset |
//! | ends before n | the log | corruption: durable entries are missing |
//! | begins behind n + 1 | either | corruption |
//!
//! The log is reset because a crash interrupted the installation of the snapshot before the log was
//! emptied. That log may reach beyond the snapshot, with entries that were never committed.
//!
//! Damaged files are set aside if other members can restore the data: see [`crate::refill`].

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::Store;
use revd_raft::{
    Config, Configuration, Entry, EntryKind, HardState, Index, NodeId, Position, Raft, Restart,
    Term,
};

use crate::command::{Command, Membership, RequestId};
use crate::consensus::{Committed, Consensus, Retention};
use crate::entry::{self, Author};
use crate::error::OpenError;
use crate::job::{JobDone, TreeDone};
use crate::log_store::{self, LogStore, Record};
use crate::machine::Machine;
use crate::members::{Member, Members};
use crate::note::{Note, Origin};
use crate::planted::{Bug, planted};
use crate::refill::{self, Lost, Refill};
use crate::snapshot::{Incoming, TreeFile};
use crate::state_hash::StateHash;
use crate::vote::{self, Identity, VoteFile};

/// The file of the tree in the data directory.
pub const TREE_FILE: &str = "tree";

/// The temporary name of a new tree that replaces one that was set aside.
const FRESH_FILE: &str = "tree.fresh";

/// The entry that founds the cluster.
const FOUNDING: Position = Position { index: Index(1), term: Term(1) };

/// The settings for opening a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The identity of a new member. An existing member keeps the identity in its vote file.
    pub identity: Identity,
    /// The founding members, if this member is one of them. Empty if it joins an existing cluster.
    pub founders: Vec<Member>,
    /// The settings of consensus. The id comes from the identity.
    pub raft: Config,
    /// The settings of the log. The owner comes from the identity.
    pub log: revd_wal::Options,
    /// The settings of the key space. The owner comes from the identity.
    pub store: revd_mvcc::Options,
    /// How much of the log to keep.
    pub retention: Retention,
    /// The seed for random numbers.
    pub seed: u64,
}

/// What was found when the member was opened.
#[derive(Clone, Debug)]
pub struct Report {
    /// Whether the member was created by this call.
    pub is_new: bool,
    /// The identity of the member.
    pub identity: Identity,
    /// The last entry whose effects the tree holds.
    pub applied: Position,
    /// The last entry of the log.
    pub last: Index,
    /// Whether the newest checkpoint was damaged, so that the one before it was used.
    pub fell_back: bool,
    /// The state in which the end of the log was found.
    pub log: revd_wal::Recovery,
    /// Whether the member is being refilled: see [`crate::refill`].
    pub is_refilled: bool,
    /// The damage that was found by this call, if the damaged files were set aside.
    pub damage: Option<String>,
}

/// An open member, ready to run.
#[derive(Debug)]
pub struct Opened {
    /// Consensus, before its first tick.
    pub consensus: Consensus,
    /// The machine, with the state of the last checkpoint.
    pub machine: Machine,
    /// The leases, for the [`crate::Lessor`].
    pub leases: Vec<(i64, revd_mvcc::Lease)>,
    /// What was found.
    pub report: Report,
}

/// Opens the member in `dir`, or creates a new one there. If the log is damaged and the other
/// members are a majority without this one, sets the log aside and begins a refill.
///
/// # Errors
/// [`OpenError`]. Damaged files are not changed. If the tree is damaged, this function cannot know
/// whether the other members are a majority. A caller that finds out calls [`refill::begin`] and
/// opens the member again ([`OpenError::lost`]).
pub fn open(disk: Arc<dyn Disk>, dir: &Path, settings: Settings) -> Result<Opened, OpenError> {
    // The path must stay valid while the member runs, even if the working directory changes.
    let dir = &*disk.absolute(dir)?;
    match open_once(&disk, dir, settings.clone()) {
        Err(error) if error.lost() == Some(Lost::Log) => {
            refill::begin(&*disk, dir, Lost::Log)?;
            let mut opened = open_once(&disk, dir, settings)?;
            opened.report.damage = Some(error.to_string());
            Ok(opened)
        }
        opened => opened,
    }
}

fn open_once(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    mut settings: Settings,
) -> Result<Opened, OpenError> {
    let is_new = !disk.exists(&dir.join(vote::FILE_NAME))?;
    if is_new {
        bootstrap(disk, dir, &settings)?;
    }
    let vote = VoteFile::open(&**disk, dir)?;
    let identity = vote.identity();
    let refill = Refill::open(disk, dir)?;
    let is_refilled = refill.is_some();
    settings.store.owner = identity.owner();
    settings.raft.id = NodeId(identity.member);
    let path = dir.join(TREE_FILE);
    let file = TreeFile::new(Arc::clone(disk), path, settings.store.clone());
    Incoming::clear(&file)?;
    if is_refilled && !disk.exists(&file.path)? {
        renew_tree(&file)?;
    }
    let (store, opened) = Store::open(Arc::clone(disk), &file.path, file.options.clone())?;
    if opened.fell_back && planted(Bug::GiveUpRootBefore) {
        return Err(revd_mvcc::Fatal::damaged("its newest root".to_owned()).into());
    }
    let leases = store.leases().filter(|_| !planted(Bug::ForgetLeases));
    let leases = leases.map(|(id, lease)| (id.0, lease)).collect();
    let note = read_note(&store)?;
    let mut machine = Machine::new(store, note.clone(), file)?;
    let begun = begin_consensus(disk, dir, vote, &settings, &note, &mut machine, refill);
    let (consensus, log) = begun.map_err(|error| unless_spare(error, &settings, &note))?;
    let report = Report {
        is_new,
        identity,
        applied: machine.applied(),
        last: Index(consensus.log().wal().bounds().1),
        fell_back: opened.fell_back,
        log,
        is_refilled,
        damage: None,
    };
    Ok(Opened { consensus, machine, leases, report })
}

/// The note of the tree's checkpoint.
///
/// Earlier versions gave a founder's first, empty checkpoint the index of the founding entry. Such
/// a checkpoint is recognised by its lack of members, and treated as one before entry 1.
pub(crate) fn read_note(store: &Store) -> Result<Note, OpenError> {
    let note = Note::decode(store.note())?;
    let is_claim = note.applied == FOUNDING && Members::load(store)?.iter().len() == 0;
    Ok(if is_claim { at_birth(note.configuration) } else { note })
}

/// The note of an empty tree. A founder's note already has the configuration, which tells whether
/// other members could refill this one.
fn at_birth(configuration: Configuration) -> Note {
    let (hash_algorithm, state_hash) = StateHash::new().to_note();
    let applied = Position::default();
    Note { origin: Origin::Grown, applied, hash_algorithm, state_hash, configuration }
}

/// Marks a damaged log as fatal if the other members are no majority without this one.
fn unless_spare(error: OpenError, settings: &Settings, note: &Note) -> OpenError {
    if error.lost().is_none() || refill::is_spare(&note.configuration, settings.raft.id) {
        return error;
    }
    OpenError::Alone { source: Box::new(error) }
}

/// Opens the log and starts consensus from it, behind the entries that the machine has applied.
fn begin_consensus(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    vote: VoteFile,
    settings: &Settings,
    note: &Note,
    machine: &mut Machine,
    refill: Option<Refill>,
) -> Result<(Consensus, revd_wal::Recovery), OpenError> {
    let (log, recovery) = LogStore::open(Arc::clone(disk), dir, vote, settings.log.clone())?;
    match join(&log, note) {
        // The log is new and must begin behind the tree's state.
        Err(error) if refill.is_some() && error.lost().is_some() => {
            // The older checkpoint needs entries that are gone, so a second one like the newest
            // replaces it.
            machine.renew_checkpoint()?;
            checkpoint(machine)?;
            log.wal().reset(note.applied.index.0 + 1)?;
        }
        joined => joined?,
    }
    if machine.applied() == Position::default() {
        for record in log.wal().replay(FOUNDING.index.0)?.take(1) {
            let (index, record) = record?;
            let founding = log_store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
            apply(machine, vec![Committed::read(founding)])?;
        }
    }
    let (config, applied) = (settings.raft.clone(), machine.applied());
    let configuration = machine.configuration().clone();
    let mut restart = Restart::new(&config, log.hard_state(), applied, configuration);
    restart.log_begins_at(Index(log.wal().bounds().0));
    for record in log.wal().replay(applied.index.0 + 1)? {
        let (index, record) = record?;
        let entry = log_store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
        restart.push(entry)?;
    }
    if refill.is_some() && !planted(Bug::ForgetRefill) {
        restart.recovering_until_told();
    }
    let raft = Raft::new(config, restart, settings.seed)?;
    Ok((Consensus::new(raft, Arc::new(log), settings.retention, refill), recovery))
}

/// Applies entries of the log. A full disk is an error here: the member needs all of them.
pub(crate) fn apply(machine: &mut Machine, entries: Vec<Committed>) -> Result<(), OpenError> {
    match machine.apply_deferred(entries, &|_| false)?.0.stalled_by {
        None => Ok(()),
        Some(full) => Err(full.into()),
    }
}

/// Writes a checkpoint of the applied state.
pub(crate) fn checkpoint(machine: &mut Machine) -> Result<(), OpenError> {
    if let Some(checkpoint) = machine.checkpoint(machine.applied().index)?
        && let JobDone::Tree(done) = checkpoint.run()?
    {
        if let TreeDone::Unwritten(full) = done {
            return Err(full.into());
        }
        machine.done(done)?;
    }
    Ok(())
}

/// Makes the directory of a new member, or removes what an interrupted bootstrap has left there.
///
/// # Panics
/// The directory has a member.
pub(crate) fn clear(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    disk.create_dir(dir)?;
    assert!(!disk.exists(&dir.join(vote::FILE_NAME))?, "a member is never cleared away");
    for leftover in [TREE_FILE, "tree.new"].map(|name| dir.join(name)) {
        if disk.exists(&leftover)? {
            disk.remove(&leftover)?;
        }
    }
    let log = dir.join(log_store::FOLDER);
    if disk.exists(&log)? {
        for name in disk.list(&log)? {
            disk.remove(&log.join(name))?;
        }
    }
    Ok(())
}

/// Creates the files of a new member, the vote file last.
fn bootstrap(disk: &Arc<dyn Disk>, dir: &Path, settings: &Settings) -> Result<(), OpenError> {
    clear(&**disk, dir)?;
    let (tree, log) = (dir.join(TREE_FILE), dir.join(log_store::FOLDER));
    let founders = &settings.founders;
    let voters = founders.iter().map(|founder| NodeId(founder.id));
    let configuration = Configuration::new(voters, []).map_err(OpenError::Founders)?;
    let (mut store_options, mut log_options) = (settings.store.clone(), settings.log.clone());
    store_options.owner = settings.identity.owner();
    log_options.owner = settings.identity.owner();
    let file = TreeFile::new(Arc::clone(disk), tree, store_options);
    let birth = at_birth(configuration);
    let store = create_tree(&file, &file.path, &birth)?;
    let (log, _) = revd_wal::Wal::open(Arc::clone(disk), &log, log_options)?;
    let mut machine = Machine::new(store, birth, file)?;
    if !founders.is_empty() {
        let founding = founding(founders);
        log.append(FOUNDING.index.0, &[Record::of(&founding)])?;
        apply(&mut machine, vec![Committed::read(founding)])?;
        checkpoint(&mut machine)?;
    }
    let state = HardState { term: machine.applied().term, vote: None };
    VoteFile::create(&**disk, dir, settings.identity, state)?;
    Ok(())
}

/// Puts an empty tree in the place of one that was set aside.
fn renew_tree(file: &TreeFile) -> Result<(), OpenError> {
    let TreeFile { disk, path, .. } = file;
    let dir = path.parent().expect("the tree lies in the data directory");
    for leftover in [FRESH_FILE, "tree.fresh.new"].map(|name| dir.join(name)) {
        if disk.exists(&leftover)? {
            disk.remove(&leftover)?;
        }
    }
    let fresh = dir.join(FRESH_FILE);
    drop(create_tree(file, &fresh, &at_birth(Configuration::default()))?);
    disk.rename(&fresh, path)?;
    Ok(disk.sync_dir(dir)?)
}

/// Creates an empty tree.
fn create_tree(file: &TreeFile, path: &Path, birth: &Note) -> Result<Store, OpenError> {
    let TreeFile { disk, options, .. } = file;
    Ok(Store::create(Arc::clone(disk), path, options.clone(), &birth.encode())?)
}

/// The entry that founds the cluster.
fn founding(founders: &[Member]) -> Entry {
    let found = Command::Membership(Membership::Found(founders.to_vec()));
    let Position { index, term } = FOUNDING;
    let data = entry::encode(&found, RequestId(0), &Author::default());
    Entry { term, index, kind: EntryKind::Configuration, data }
}

/// Checks that log and tree fit together. Resets the log if the tree comes from a snapshot.
pub(crate) fn join(log: &LogStore, note: &Note) -> Result<(), OpenError> {
    let applied = note.applied.index.0;
    let (first, last) = log.wal().bounds();
    if note.origin == Origin::Installed && first <= applied {
        return Ok(log.wal().reset(applied + 1)?);
    }
    if last < applied {
        return Err(OpenError::LogTooShort { last, applied });
    }
    if first > applied + 1 {
        return Err(OpenError::LogTooLate { first, needed: applied + 1 });
    }
    Ok(())
}
