//! Startup and crash recovery: opens the member in a data directory, or bootstraps a new one.
//!
//! ```text
//! <data dir>/vote    identity, term and vote; written last, so it marks a complete bootstrap
//! <data dir>/tree    the database (the "tree"): the replicated state as of the last checkpoint
//! <data dir>/wal/    the Raft log
//! ```
//!
//! A directory without a vote file is treated as new, even if an interrupted bootstrap has left
//! other files: the member has not voted or acknowledged anything yet.
//!
//! A bootstrapped member starts with an empty tree at index 0. Entry 1, in term 1, adds the initial
//! members. It is committed by definition, and is applied as soon as it is in the log. An initial
//! member writes it during bootstrap; a joining member receives it from the leader. A member that
//! joins early can therefore get the whole history from the log. If the tree's latest checkpoint is
//! unusable and the one before it is the initial, empty checkpoint, entry 1 is applied again.
//!
//! Recovery opens the tree and then the WAL, and checks that they match. If the tree's last applied
//! entry is n:
//!
//! | the WAL | the tree was built from | result |
//! |---|---|---|
//! | starts at n + 1 | either | Raft gets all entries |
//! | starts at or before n, ends at or after n | the log | Raft gets the entries after n |
//! | starts at or before n | a snapshot | the WAL is reset |
//! | ends before n | the log | corruption: durable entries are missing |
//! | starts after n + 1 | either | corruption |
//!
//! Installing a snapshot replaces the tree and then empties the WAL. The reset in the third row
//! completes an installation that crashed between those steps. It also discards any entries after
//! n, because they may never have been committed.
//!
//! Corrupt files are quarantined if the member can recover the data from its peers.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::Store;
use revd_raft::{
    Config, Configuration, Entry, EntryKind, HardState, Index, InitialState, NodeId, Position,
    Raft, StartError, Term,
};

use crate::checkpoint_meta::{CheckpointMeta, Origin};
use crate::command::entry::Author;
use crate::command::{Command, Membership, RequestId};
use crate::consensus::{Committed, Consensus, Retention};
use crate::error::OpenError;
use crate::job::{JobDone, TreeDone};
use crate::peer_recovery::{self, Lost, PeerRecovery};
use crate::planted::{Bug, planted};
use crate::raft_log::commit::{self, CommitFile};
use crate::raft_log::store::{self, LogStore, Record};
use crate::raft_log::vote::{self, Identity, VoteFile};
use crate::snapshot::{Incoming, TreeFile};
use crate::state::hash::StateHash;
use crate::state::jump;
use crate::state::machine::Machine;
use crate::state::members::{Member, Members};

/// The name of the tree file in the data directory.
pub const TREE_FILE: &str = crate::snapshot::TREE_FILE;

/// The temporary name of a new tree that replaces a quarantined one.
const FRESH_FILE: &str = "tree.fresh";

/// The position of the entry that adds the initial members.
const BOOTSTRAP_POSITION: Position = Position { index: Index(1), term: Term(1) };

/// The settings for opening a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The identity of a new member. An existing member keeps the identity in its vote file.
    pub identity: Identity,
    /// The initial members, if this member is one of them. Empty if it joins an existing cluster.
    pub founders: Vec<Member>,
    /// The Raft configuration. Its id is overridden by the identity.
    pub raft: Config,
    /// The WAL options. Their owner is overridden by the identity.
    pub log: revd_wal::Options,
    /// The key space options. Their owner is overridden by the identity.
    pub store: revd_mvcc::store::StoreOptions,
    /// How much of the log to retain.
    pub retention: Retention,
    /// The RNG seed.
    pub seed: u64,
    /// The time of this start, in Unix milliseconds. Without it, terms rise only by one.
    pub unix_ms: Option<u64>,
}

/// What was found when the member was opened.
#[derive(Clone, Debug)]
pub struct Report {
    /// Whether the member was created by this call.
    pub is_new: bool,
    /// The identity of the member.
    pub identity: Identity,
    /// The last entry applied to the tree.
    pub applied: Position,
    /// The last index in the WAL.
    pub last: Index,
    /// Whether the newest checkpoint was corrupt, so that the previous one was used.
    pub fell_back: bool,
    /// Whether the key index came from its image.
    pub used_image: bool,
    /// How many records were read from the tree for it.
    pub records_read: u64,
    /// The state of the WAL's tail, such as a torn write.
    pub log: revd_wal::Recovery,
    /// Whether the member is recovering lost data from its peers.
    pub is_refilled: bool,
    /// The corruption that this call found, if it quarantined files.
    pub damage: Option<String>,
}

/// An open member, ready to run.
#[derive(Debug)]
pub struct Opened {
    /// Consensus, before its first tick.
    pub consensus: Consensus,
    /// The state machine, as of the last checkpoint.
    pub machine: Machine,
    /// The leases, for the [`crate::Lessor`].
    pub leases: Vec<(i64, revd_mvcc::store::Lease)>,
    /// What was found on disk.
    pub report: Report,
}

/// Opens the member in `dir`, or bootstraps a new one there. If the WAL is corrupt and the other
/// members form a quorum without this one, quarantines the WAL and starts recovery from peers.
///
/// # Errors
/// [`OpenError`]; corrupt files are left unchanged. If the tree is corrupt ([`OpenError::lost`]),
/// this function cannot tell whether the other members form a quorum. A caller that knows they do
/// calls [`peer_recovery::begin`] and opens the member again.
pub fn open(disk: Arc<dyn Disk>, dir: &Path, settings: Settings) -> Result<Opened, OpenError> {
    // The path must stay valid while the member runs, even if the working directory changes.
    let dir = &*disk.absolute(dir)?;
    match open_once(&disk, dir, settings.clone()) {
        Err(error) if error.lost() == Some(Lost::Log) => {
            peer_recovery::begin(&*disk, dir, Lost::Log)?;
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
    // A new member cannot have been rolled back.
    settings.unix_ms.take_if(|_| is_new);
    let created = is_new.then(|| bootstrap(disk, dir, &settings)).transpose()?;
    let vote = VoteFile::open(&**disk, dir)?;
    let identity = vote.identity();
    let peer_recovery = PeerRecovery::open(disk, dir)?;
    let is_refilled = peer_recovery.is_some();
    settings.store.owner = identity.owner();
    settings.raft.id = NodeId(identity.member);
    let path = dir.join(TREE_FILE);
    let file = TreeFile::new(Arc::clone(disk), path, settings.store.clone());
    Incoming::clear(&file)?;
    if is_refilled && !disk.exists(&file.path)? {
        recreate_tree(&file)?;
    }
    let (store, opened) = Store::open(Arc::clone(disk), &file.path, file.options.clone())?;
    if opened.fell_back && planted(Bug::GiveUpRootBefore) {
        return Err(revd_mvcc::store::Fatal::corrupt_row("the newest root".to_owned()).into());
    }
    let leases = store.leases().filter(|_| !planted(Bug::ForgetLeases));
    let leases = leases.map(|(id, lease)| (id.0, lease)).collect();
    let meta = read_checkpoint_meta(&store)?;
    let mut machine = Machine::new(store, meta.clone(), file)?;
    let log = match created {
        // Opening it again would read its whole first segment.
        Some((wal, recovery)) => Ok((LogStore::new(wal, vote), recovery)),
        None => LogStore::open(Arc::clone(disk), dir, vote, settings.log.clone()),
    };
    let commit = CommitFile::new(Arc::clone(disk), dir, identity).read();
    let started = log.and_then(|(log, recovery)| {
        let is_torn = matches!(recovery.end, revd_wal::End::Torn { .. });
        let consensus =
            start_consensus(log, is_torn, &settings, &meta, &mut machine, commit, peer_recovery)?;
        Ok((consensus, recovery))
    });
    let (consensus, log) = started.map_err(|error| require_peer_quorum(error, &settings, &meta))?;
    let report = Report {
        is_new,
        identity,
        applied: machine.applied(),
        last: Index(consensus.log().wal().bounds().1),
        fell_back: opened.fell_back,
        used_image: opened.used_image,
        records_read: opened.records,
        log,
        is_refilled,
        damage: None,
    };
    Ok(Opened { consensus, machine, leases, report })
}

/// Reads the tree's checkpoint metadata.
///
/// In data directories of earlier releases, an initial member's first, empty checkpoint has
/// index 1. Such a checkpoint is recognised by having no members, and is treated as index 0.
pub(crate) fn read_checkpoint_meta(store: &Store) -> Result<CheckpointMeta, OpenError> {
    let meta = CheckpointMeta::decode(store.checkpoint_metadata())?;
    let is_legacy_empty =
        meta.applied == BOOTSTRAP_POSITION && Members::load(store)?.iter().len() == 0;
    Ok(if is_legacy_empty { initial_meta(meta.configuration) } else { meta })
}

/// The checkpoint metadata of an empty tree. For an initial member it already has the
/// configuration, which tells whether recovery from peers is possible.
fn initial_meta(configuration: Configuration) -> CheckpointMeta {
    let (hash_algorithm, state_hash) = StateHash::new().to_meta();
    let applied = Position::default();
    CheckpointMeta {
        origin: Origin::Grown,
        has_limits: false,
        applied,
        hash_algorithm,
        state_hash,
        configuration,
    }
}

/// Makes WAL corruption unrecoverable if the other members have no quorum without this one.
fn require_peer_quorum(error: OpenError, settings: &Settings, meta: &CheckpointMeta) -> OpenError {
    if error.lost().is_none()
        || peer_recovery::is_dispensable(&meta.configuration, settings.raft.id)
    {
        return error;
    }
    OpenError::Alone { source: Box::new(error) }
}

/// Starts Raft from the entries after the last applied one.
fn start_consensus(
    log: LogStore,
    is_torn: bool,
    settings: &Settings,
    meta: &CheckpointMeta,
    machine: &mut Machine,
    commit: Option<Position>,
    peer_recovery: Option<PeerRecovery>,
) -> Result<Consensus, OpenError> {
    match join(&log, meta) {
        // The WAL is new, and must start after the tree's last applied entry.
        Err(error) if peer_recovery.is_some() && error.lost().is_some() => {
            // The older checkpoint needs entries that are gone, so overwrite it with the current
            // state.
            machine.renew_checkpoint()?;
            checkpoint(machine)?;
            log.wal().reset(meta.applied.index.0 + 1)?;
        }
        joined => joined?,
    }
    if machine.applied() == Position::default() {
        for record in log.wal().replay(BOOTSTRAP_POSITION.index.0)?.take(1) {
            let (index, record) = record?;
            let bootstrap_entry =
                store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
            apply(machine, vec![Committed::read(bootstrap_entry)])?;
        }
    }
    let (mut config, applied) = (settings.raft.clone(), machine.applied());
    let configuration = machine.configuration().clone();
    let has_learners = !configuration.learners().is_empty();
    let (mut last, mut is_only_voter) = (applied, configuration.voters() == [config.id]);
    let mut restart = InitialState::new(&config, log.hard_state(), applied, configuration);
    restart.set_first_index(Index(log.wal().bounds().0));
    for record in log.wal().replay(applied.index.0 + 1)? {
        let (index, record) = record?;
        let entry = store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
        last = Position::new(entry.index, entry.term);
        is_only_voter &= entry.kind != EntryKind::Configuration;
        restart.push(entry)?;
    }
    if let Some(commit) = commit {
        // The only voter commits nothing before its own write is durable, so that write was
        // complete and is damaged. Other members may learn of a commit first.
        if is_torn && is_only_voter && commit::is_missing(commit, last) {
            return Err(OpenError::LastWrite { last: last.index.0, committed: commit.index.0 });
        }
        restart.committed(commit);
    }
    if peer_recovery.is_some() && !planted(Bug::ForgetRefill) {
        restart.recovering_until_confirmed();
    }
    // A single member shares its entries with no other, and counts its terms as etcd does. But
    // after a restore, its clients have seen later terms.
    let is_restored = meta.origin == Origin::Restored || last.term == BOOTSTRAP_POSITION.term;
    if let Some(unix_ms) = settings.unix_ms
        && (!is_only_voter || has_learners || is_restored)
    {
        config.campaign_term_min = jump::first_term(log.hard_state().term, unix_ms, settings.seed);
    }
    let raft = Raft::new(config, restart, settings.seed).map_err(|error| match error {
        StartError::AheadOfTerm { .. } => OpenError::OlderThanLog(error),
        error => error.into(),
    })?;
    Ok(Consensus::new(raft, Arc::new(log), settings.retention, peer_recovery))
}

/// Applies log entries. Here a full disk is an error, because startup needs all of them applied.
pub(crate) fn apply(machine: &mut Machine, entries: Vec<Committed>) -> Result<(), OpenError> {
    match machine.apply_entries(entries, &|_| false)?.stalled_by {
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

/// Creates a new member's directory, or removes the leftovers of an interrupted bootstrap.
///
/// # Panics
/// If the directory already holds a member.
pub(crate) fn clear(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    disk.create_dir(dir)?;
    assert!(!disk.exists(&dir.join(vote::FILE_NAME))?, "the directory already holds a member");
    for leftover in [TREE_FILE, "tree.new"].map(|name| dir.join(name)) {
        if disk.exists(&leftover)? {
            disk.remove(&leftover)?;
        }
    }
    let log = dir.join(store::FOLDER);
    if disk.exists(&log)? {
        for name in disk.list(&log)?.into_iter().filter(|it| !it.starts_with('.')) {
            disk.remove(&log.join(name))?;
        }
    }
    Ok(())
}

/// Creates the files of a new member, the vote file last. Returns the open WAL and its state.
fn bootstrap(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    settings: &Settings,
) -> Result<(revd_wal::Wal, revd_wal::Recovery), OpenError> {
    clear(&**disk, dir)?;
    let (tree, log) = (dir.join(TREE_FILE), dir.join(store::FOLDER));
    let founders = &settings.founders;
    let voters = founders.iter().map(|member| NodeId(member.id));
    let configuration = Configuration::new(voters, []).map_err(OpenError::Founders)?;
    let (mut store_options, mut log_options) = (settings.store.clone(), settings.log.clone());
    store_options.owner = settings.identity.owner();
    log_options.owner = settings.identity.owner();
    let file = TreeFile::new(Arc::clone(disk), tree, store_options);
    let meta = initial_meta(configuration);
    let store = create_tree(&file, &file.path, &meta)?;
    let (log, mut recovery) = revd_wal::Wal::open(Arc::clone(disk), &log, log_options)?;
    let mut machine = Machine::new(store, meta, file)?;
    if !founders.is_empty() {
        let bootstrap_entry = bootstrap_entry(founders);
        log.append(BOOTSTRAP_POSITION.index.0, &[Record::of(&bootstrap_entry)])?;
        (recovery.last, recovery.batches) = (BOOTSTRAP_POSITION.index.0, 1);
        apply(&mut machine, vec![Committed::read(bootstrap_entry)])?;
        checkpoint(&mut machine)?;
    }
    let state = HardState { term: machine.applied().term, vote: None };
    VoteFile::create(&**disk, dir, settings.identity, state)?;
    Ok((log, recovery))
}

/// Creates an empty tree to replace a quarantined one.
fn recreate_tree(file: &TreeFile) -> Result<(), OpenError> {
    let TreeFile { disk, path, .. } = file;
    let dir = path.parent().expect("the database path has a parent directory");
    for leftover in [FRESH_FILE, "tree.fresh.new"].map(|name| dir.join(name)) {
        if disk.exists(&leftover)? {
            disk.remove(&leftover)?;
        }
    }
    let fresh = dir.join(FRESH_FILE);
    drop(create_tree(file, &fresh, &initial_meta(Configuration::default()))?);
    disk.rename(&fresh, path)?;
    Ok(disk.sync_dir(dir)?)
}

/// Creates an empty tree.
fn create_tree(file: &TreeFile, path: &Path, meta: &CheckpointMeta) -> Result<Store, OpenError> {
    let TreeFile { disk, options, .. } = file;
    Ok(Store::create(Arc::clone(disk), path, options.clone(), &meta.encode())?)
}

/// The entry that adds the initial members.
fn bootstrap_entry(founders: &[Member]) -> Entry {
    let found = Command::Membership(Membership::Found(founders.to_vec()));
    let Position { index, term } = BOOTSTRAP_POSITION;
    let data = found.encode(RequestId(0), &Author::default());
    Entry { term, index, kind: EntryKind::Configuration, data }
}

/// Checks that the WAL and the tree match. Resets a WAL that predates an installed snapshot.
pub(crate) fn join(log: &LogStore, meta: &CheckpointMeta) -> Result<(), OpenError> {
    let applied = meta.applied.index.0;
    let (first, last) = log.wal().bounds();
    if meta.origin != Origin::Grown && first <= applied {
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
