//! Disaster recovery (`--force-new-cluster`): turns one surviving member into a single-member
//! cluster after quorum is permanently lost.
//!
//! The operator chooses the survivor with the most up-to-date log. Its whole log is treated as
//! committed and applied, including trailing entries whose commit status can no longer be
//! determined. One more entry, in a new term, then removes all other members and makes this one the
//! only voter. Each step is crash-safe:
//!
//! 1. The new term is stored. A term without a vote is always valid.
//! 2. The entry that removes the other members is appended, uncommitted. After a crash, the next
//!    attempt applies it with the rest of the log.
//! 3. A checkpoint of the database stores the result, which completes the operation. It replaces
//!    the log, and makes the revision jump at the next election.
//!
//! The cluster keeps its id, so a removed member that comes back is recognised and told to stop.
//! The survivor's log may lack the addition of some members, so it cannot list those as removed. To
//! cover them, the cluster has a *generation* counter, which this operation increments: an unknown
//! member from an earlier generation is also treated as removed.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::Store;
use revd_mvcc::store::StoreOptions;
use revd_raft::{Entry, EntryKind, HardState, Index, NodeId, Persist, PersistNumber, Term};
use revd_wal::Wal;

use crate::command::caller::Caller;
use crate::command::entry::Author;
use crate::command::{Command, Membership, RequestId};
use crate::consensus::Committed;
use crate::error::OpenError;
use crate::identity::Record;
use crate::peer_recovery;
use crate::planted::{Bug, planted};
use crate::raft_log::store::{self, LogStore};
use crate::raft_log::vote::{self, Identity, VoteFile};
use crate::recovery::recover::{self, Settings, TREE_FILE};
use crate::snapshot::TreeFile;
use crate::state::machine::Machine;
use crate::state::members::{Member, Members};

/// The number of entries applied per batch.
const APPLY_BATCH_ENTRIES: usize = 1_000;

/// The result of [`survive`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survival {
    /// The surviving member.
    pub identity: Identity,
    /// The members that were removed.
    pub removed: Vec<Member>,
    /// The index of the entry that removed them.
    pub index: u64,
}

/// Makes the stopped member in `dir` the only member of its cluster. `peer_urls` is used if the
/// member does not know its own peer URLs. Returns `None` if there is no member in `dir`.
///
/// # Errors
/// [`OpenError`], including when the member itself was removed from its cluster.
pub fn survive(
    disk: Arc<dyn Disk>,
    dir: &Path,
    settings: &Settings,
    peer_urls: &[String],
) -> Result<Option<Survival>, OpenError> {
    if !disk.exists(&dir.join(vote::FILE_NAME))? {
        return Ok(None);
    }
    if peer_recovery::is_under_way(&*disk, dir)? {
        return Err(OpenError::Refilled);
    }
    let vote = VoteFile::open(&*disk, dir)?;
    let (identity, hard_state) = (vote.identity(), vote.state());
    let own = NodeId(identity.member);
    let mut options = settings.store.clone();
    options.owner = identity.owner();
    let file = TreeFile::new(Arc::clone(&disk), dir.join(TREE_FILE), options);
    let (store, _) = Store::open(Arc::clone(&disk), &file.path, file.options.clone())?;
    let meta = recover::read_checkpoint_meta(&store)?;
    let (log, _) = LogStore::open(disk, dir, vote, settings.log.clone())?;
    recover::join(&log, &meta)?;
    let mut machine = Machine::new(store, meta, file)?;
    apply_through(&mut machine, log.wal(), Index(u64::MAX))?;

    if machine.members().was_removed(own.0) {
        return Err(OpenError::Removed(own.0));
    }
    let removed = machine.members().iter().filter(|member| member.id != own.0).cloned().collect();
    let survivor = Member { id: own.0, peer_urls: peer_urls.to_vec(), ..Member::default() };
    let index = remove_others(&mut machine, &log, hard_state.term.next(), survivor)?;
    Ok(Some(Survival { identity, removed, index: index.0 }))
}

/// Whether `--force-new-cluster` must be ignored, because it was set at the previous start too.
///
/// # Errors
/// An I/O error.
pub fn has_acted(disk: &Arc<dyn Disk>, dir: &Path) -> Result<bool, revd_disk::Error> {
    let Some(record) = Record::load(&**disk, dir)? else { return Ok(false) };
    // Release 0.1.5 does not record the flag. It is more likely left over than needed again.
    let was_set = record.has_force_flag.or_else(|| has_grown_since_forced(disk, dir));
    Ok(was_set == Some(true) && !planted(Bug::ForceAtEachStart))
}

fn has_grown_since_forced(disk: &Arc<dyn Disk>, dir: &Path) -> Option<bool> {
    let options = StoreOptions::new(VoteFile::open(&**disk, dir).ok()?.identity().owner());
    let (store, _) = Store::open(Arc::clone(disk), &dir.join(TREE_FILE), options).ok()?;
    let members = Members::load(&store).ok()?;
    Some(members.generation() > 0 && members.iter().len() > 1)
}

/// Persists, applies and checkpoints the entry that removes all other members.
pub(super) fn remove_others(
    machine: &mut Machine,
    log: &LogStore,
    term: Term,
    survivor: Member,
) -> Result<Index, OpenError> {
    let index = machine.applied().index.next();
    let survive = Command::Membership(Membership::Survive(survivor));
    // An anonymous entry would be rejected while authentication is enabled.
    let data = survive.encode(RequestId(0), &Author::from(&Caller::Internal));
    let entry = Entry { term, index, kind: EntryKind::Configuration, data };
    log.persist(&Persist {
        number: PersistNumber(0),
        hard_state: Some(HardState { term, vote: None }),
        truncate_from: None,
        entries: vec![entry.clone()],
    })?;
    recover::apply(machine, vec![Committed::read(entry)])?;
    machine.step_back();
    recover::checkpoint(machine)?;
    // The previous checkpoint needs the log, which the next start discards.
    machine.renew_checkpoint()?;
    recover::checkpoint(machine)?;
    Ok(index)
}

/// Applies the WAL's entries up to `last`.
pub(crate) fn apply_through(
    machine: &mut Machine,
    wal: &Wal,
    last: Index,
) -> Result<(), OpenError> {
    let mut batch = Vec::new();
    for record in wal.replay(machine.applied().index.0 + 1)? {
        let (index, record) = record?;
        if index > last.0 {
            break;
        }
        let entry = store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
        let ends_batch = entry.kind == EntryKind::Configuration;
        batch.push(Committed::read(entry));
        if ends_batch || batch.len() >= APPLY_BATCH_ENTRIES {
            recover::apply(machine, std::mem::take(&mut batch))?;
        }
    }
    recover::apply(machine, batch)
}
