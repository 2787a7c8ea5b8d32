//! Creates a member's data directory from imported state: a backup, or etcd's files.
//!
//! The state corresponds to a log index, and the log starts after that index. The log does not
//! contain the imported data, so a member that joins later always receives that data in a Raft
//! snapshot.
//!
//! As in every bootstrap, the vote file (the member's identity, term and vote) is written last.
//! Until it exists the directory holds no member, and the next attempt starts from scratch.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use revd_btree::Key;
use revd_disk::Disk;
use revd_mvcc::Store;
use revd_mvcc::store::{BulkLoader, CompactionProgress, Fatal, Import, ReadError};
use revd_raft::{Configuration, Entry, HardState, Index, NodeId, Position};
use revd_wal::Wal;
use xxhash_rust::xxh3::Xxh3;

use crate::auth::{AUTH, Accounts};
use crate::checkpoint_meta::{CheckpointMeta, Origin};
use crate::command::entry::{self, Author};
use crate::command::{Alarm, Command, RequestId};
use crate::error::OpenError;
use crate::raft_log::store::{self, Record};
use crate::raft_log::vote::{Identity, VoteFile};
use crate::recovery::force_new_cluster;
use crate::recovery::recover::{self, TREE_FILE};
use crate::snapshot::TreeFile;
use crate::state::alarms::alarm_key;
use crate::state::hash::StateHash;
use crate::state::machine::Machine;
use crate::state::members::{self, ALARMS, Member};
use crate::state::tenancy::{LIMITS_ROW, TENANCY};
use crate::tenancy::{self, Limits};
use crate::v2::{V2, V2Import};

/// The number of entry bytes to collect for one WAL append.
const APPEND_BATCH_BYTES: usize = 1 << 20;

/// A new member's initial state, apart from its keys and leases.
#[derive(Clone, Debug, Default)]
pub struct Beginning {
    /// The last entry included in the state.
    pub applied: Position,
    /// The voters and learners.
    pub members: Vec<Member>,
    /// The ids of removed members.
    pub removed: Vec<u64>,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// Users and roles, if there ever were any.
    pub accounts: Option<Accounts>,
    /// How far the history was compacted.
    pub compactions: CompactionProgress,
    /// Whether clients may have seen later states, so that the revision must jump.
    pub steps_back: bool,
}

/// A hash of the initial state of the member in `dir`, which has not run yet: its position in the
/// Raft log, keys, history, leases and users. Members that were restored from the same snapshot
/// with the same command have the same fingerprint.
///
/// # Errors
/// [`OpenError`]
pub fn fingerprint(disk: Arc<dyn Disk>, dir: &Path) -> Result<u64, OpenError> {
    let options =
        revd_mvcc::store::StoreOptions::new(VoteFile::open(&*disk, dir)?.identity().owner());
    let (store, _) = Store::open(disk, &dir.join(TREE_FILE), options)?;
    let view = store.view();
    let keys = view.hash_kv(0).map_err(|error| match error {
        ReadError::Fatal(fatal) => fatal,
        other => Fatal::corrupt_row(format!("cannot hash the new database: {other}")),
    })?;
    let mut hash = Xxh3::new();
    let meta = recover::read_checkpoint_meta(&store)?;
    hash.update(&meta.applied.index.0.to_le_bytes());
    if meta.origin == Origin::Restored {
        hash.update(b"jump");
    }
    hash.update(&keys.hash.to_le_bytes());
    let leases = store.leases().flat_map(|(id, lease)| [id.0, lease.ttl]);
    for number in [keys.hash_revision, view.compacted()].into_iter().chain(leases) {
        hash.update(&number.to_le_bytes());
    }
    store.scan_rows(AUTH, Key::MIN, &mut |_, row| {
        hash.update(row);
        true
    })?;
    hash.update(&store.row(TENANCY, LIMITS_ROW)?.unwrap_or_default());
    Ok(hash.digest())
}

/// A member being imported, in the first phase: writing its keys.
#[derive(Debug)]
pub struct NewMember {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    keys: BulkLoader,
    has_limits: bool,
}

impl NewMember {
    /// Starts an import with an empty tree, removing any leftovers of an earlier attempt.
    ///
    /// # Errors
    /// [`OpenError`]
    ///
    /// # Panics
    /// If the directory already holds a member.
    pub fn begin(disk: Arc<dyn Disk>, dir: &Path, identity: Identity) -> Result<Self, OpenError> {
        let dir = disk.absolute(dir)?;
        recover::clear(&*disk, &dir)?;
        let options = revd_mvcc::store::StoreOptions::new(identity.owner());
        let keys = BulkLoader::begin(Arc::clone(&disk), &dir.join(TREE_FILE), &options)?;
        Ok(Self { disk, dir, identity, keys, has_limits: false })
    }

    /// Starts an import from a backup in revd's native format, which `next` returns chunk by chunk.
    /// This imports all keys, leases, users and v2 nodes. Also returns how far the history is
    /// compacted.
    ///
    /// # Errors
    /// [`OpenError`], including errors from `next`.
    pub fn begin_with(
        disk: Arc<dyn Disk>,
        dir: &Path,
        identity: Identity,
        next: &mut dyn FnMut() -> Result<Option<Vec<u8>>, OpenError>,
    ) -> Result<(Self, CompactionProgress), OpenError> {
        let dir = disk.absolute(dir)?;
        recover::clear(&*disk, &dir)?;
        let (path, options) =
            (dir.join(TREE_FILE), revd_mvcc::store::StoreOptions::new(identity.owner()));
        Import::clear(&*disk, &path)?;
        let mut import = Import::begin(Arc::clone(&disk), &path, options)?;
        while let Some(chunk) = next()? {
            import.push(&chunk)?;
        }
        let has_limits = import.is_complete() && import.row(TENANCY, LIMITS_ROW)?.is_some();
        let (keys, compactions) = import.into_bulk_loader()?;
        Ok((Self { disk, dir, identity, keys, has_limits }, compactions))
    }

    /// The writer for the key history and the leases.
    pub const fn keys(&mut self) -> &mut BulkLoader {
        &mut self.keys
    }

    /// Imports the nodes of the v2 store.
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn v2_nodes(&mut self, import: &V2Import) -> Result<(), OpenError> {
        for (key, value) in import.rows() {
            self.keys.row(V2, key, &value)?;
        }
        Ok(())
    }

    /// Imports quotas and limits, which [`tenancy::decode`] has checked.
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn limits(&mut self, limits: &Limits) -> Result<(), OpenError> {
        if !tenancy::is_empty(limits) {
            self.keys.row(TENANCY, LIMITS_ROW, &limits.encode_to_vec())?;
            self.has_limits = true;
        }
        Ok(())
    }

    /// Completes the tree, and returns the writer for the log entries that follow it.
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn log(self, beginning: Beginning) -> Result<NewLog, OpenError> {
        let Self { disk, dir, identity, mut keys, has_limits } = self;
        let Beginning { applied, members, removed, alarms, accounts, compactions, steps_back } =
            beginning;
        let ids = |is_learner| {
            let these = members.iter().filter(move |member| member.is_learner == is_learner);
            these.map(|member| NodeId(member.id))
        };
        let configuration = Configuration::new(ids(false), ids(true));
        let configuration = configuration.map_err(OpenError::Founders)?;
        for (table, key, value) in members::rows(members, removed) {
            keys.row(table, key, &value)?;
        }
        for alarm in alarms {
            keys.row(ALARMS, alarm_key(alarm), &[])?;
        }
        for (key, value) in accounts.into_iter().flat_map(Accounts::into_rows) {
            keys.row(AUTH, key, &value)?;
        }
        let (hash_algorithm, state_hash) = StateHash::at_next_term().to_meta();
        let origin = if steps_back { Origin::Restored } else { Origin::Installed };
        let meta = CheckpointMeta {
            origin,
            has_limits,
            applied,
            hash_algorithm,
            state_hash,
            configuration,
        };
        keys.finish(compactions, &meta.encode())?;
        let mut options = crate::raft_log::store::wal_options();
        options.owner = identity.owner();
        options.salt_seed = identity.member ^ applied.index.0;
        let (wal, _) = Wal::open(Arc::clone(&disk), &dir.join(store::FOLDER), options)?;
        wal.reset(applied.index.0 + 1)?;
        Ok(NewLog { disk, dir, identity, wal, last: applied, batch: Vec::new(), bytes: 0 })
    }
}

/// A member being imported, in the second phase: appending entries to its log.
#[derive(Debug)]
pub struct NewLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    wal: Wal,
    last: Position,
    batch: Vec<Entry>,
    bytes: usize,
}

impl NewLog {
    /// Appends an entry. As in Raft, an entry with an existing index replaces that entry and all
    /// later ones.
    ///
    /// # Errors
    /// [`OpenError`]
    ///
    /// # Panics
    /// If the entry leaves a gap, or replaces one that is already applied to the tree.
    pub fn append(
        &mut self,
        position: Position,
        command: &Command,
        author: &Author,
    ) -> Result<(), OpenError> {
        let (begin, next) = (self.wal.bounds().0, self.last.index.next());
        assert!(begin <= position.index.0, "entry {} is already applied", position.index);
        assert!(position.index <= next, "log entries are missing before entry {}", position.index);
        if position.index < next {
            self.flush()?;
            self.wal.truncate_suffix(position.index.0)?;
        }
        let kind = entry::consensus_kind(command);
        let data = command.encode(RequestId(0), author);
        self.last = position;
        self.bytes += data.len();
        self.batch.push(Entry { term: position.term, index: position.index, kind, data });
        if self.bytes >= APPEND_BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), OpenError> {
        if let Some(first) = self.batch.first() {
            let records: Vec<Record<'_>> = self.batch.iter().map(Record::of).collect();
            self.wal.append(first.index.0, &records)?;
        }
        (self.batch, self.bytes) = (Vec::new(), 0);
        Ok(())
    }

    /// Applies the entries up to `committed`, which the caller knows to be committed. Raft does not
    /// persist its commit index, so it would otherwise need the votes of removed members to learn
    /// of their removal. These entries must not be replaced afterwards.
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn apply_committed(&mut self, committed: Index) -> Result<(), OpenError> {
        self.flush()?;
        let options = revd_mvcc::store::StoreOptions::new(self.identity.owner());
        let file = TreeFile::new(Arc::clone(&self.disk), self.dir.join(TREE_FILE), options);
        let (store, _) = Store::open(Arc::clone(&self.disk), &file.path, file.options.clone())?;
        let meta = recover::read_checkpoint_meta(&store)?;
        let mut machine = Machine::new(store, meta, file)?;
        force_new_cluster::apply_through(&mut machine, &self.wal, committed)?;
        recover::checkpoint(&mut machine)
    }

    /// Completes the import by writing the vote file.
    ///
    /// # Errors
    /// [`OpenError`]
    pub fn finish(mut self, mut state: HardState) -> Result<(), OpenError> {
        self.flush()?;
        if state.term < self.last.term {
            state = HardState { term: self.last.term, vote: None };
        }
        VoteFile::create(&*self.disk, &self.dir, self.identity, state)?;
        Ok(())
    }
}
