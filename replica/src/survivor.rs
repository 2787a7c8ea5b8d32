//! Lets one surviving member continue alone after the cluster has lost its quorum for good.
//!
//! The operator chooses the surviving member with the best log. Everything in that log counts as
//! committed, including the entries at its end, of which nobody can know any more whether they
//! were. So the whole log is applied. Then one more entry, of a new term, removes all other members
//! and makes this one the only voter. These are the steps, each with the state that a crash after
//! it leaves:
//!
//! 1. The new term is stored. A term without a vote is always valid.
//! 2. The entry is in the log, uncommitted. The next attempt finds it and applies it with all
//!    others.
//! 3. A checkpoint of the tree holds the result. The operation is complete.
//!
//! The cluster keeps its id. So if a removed member comes back, it is recognised and told to stop.
//! This member may never have heard of some of the others. For them the cluster counts its
//! *generations*: an unknown member of an earlier generation counts as removed, too.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::Store;
use revd_raft::{
    Configuration, Entry, EntryKind, HardState, Index, NodeId, Persist, PersistNumber, Term,
};
use revd_wal::Wal;

use crate::caller::Caller;
use crate::command::{Command, Membership, RequestId};
use crate::consensus::Committed;
use crate::entry::{self, Author};
use crate::error::OpenError;
use crate::log_store::{self, LogStore};
use crate::machine::Machine;
use crate::members::Member;
use crate::recover::{self, Settings, TREE_FILE};
use crate::refill;
use crate::snapshot::TreeFile;
use crate::vote::{self, Identity, VoteFile};

/// How many entries to apply at a time.
const BATCH: usize = 1_000;

/// The result of [`survive`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survival {
    /// The member that continues.
    pub identity: Identity,
    /// The members that were removed.
    pub removed: Vec<Member>,
    /// The index of the entry that removed them.
    pub index: u64,
}

/// Makes the stopped member in `dir` the only one of its cluster. `peer_urls` is used if the member
/// does not know its own peer URLs. `None` if there is no member in `dir`, or if its log has
/// already made it the only one.
///
/// # Errors
/// [`OpenError`], also if the member itself was removed from its cluster.
pub fn survive(
    disk: Arc<dyn Disk>,
    dir: &Path,
    settings: &Settings,
    peer_urls: &[String],
) -> Result<Option<Survival>, OpenError> {
    if !disk.exists(&dir.join(vote::FILE_NAME))? {
        return Ok(None);
    }
    if refill::is_under_way(&*disk, dir)? {
        return Err(OpenError::Refilled);
    }
    let vote = VoteFile::open(&*disk, dir)?;
    let (identity, hard_state) = (vote.identity(), vote.state());
    let own = NodeId(identity.member);
    let mut options = settings.store.clone();
    options.owner = identity.owner();
    let file = TreeFile::new(Arc::clone(&disk), dir.join(TREE_FILE), options);
    let (store, _) = Store::open(Arc::clone(&disk), &file.path, file.options.clone())?;
    let note = recover::read_note(&store)?;
    let (log, _) = LogStore::open(disk, dir, vote, settings.log.clone())?;
    recover::join(&log, &note)?;
    let mut machine = Machine::new(store, note, file)?;
    apply_through(&mut machine, log.wal(), Index(u64::MAX))?;

    if machine.members().was_removed(own.0) {
        return Err(OpenError::Removed(own.0));
    }
    let mut survival = None;
    if *machine.configuration() != Configuration::lone(own) {
        let others = machine.members().iter().filter(|member| member.id != own.0);
        let removed = others.cloned().collect();
        let itself = Member { id: own.0, peer_urls: peer_urls.to_vec(), ..Member::default() };
        let index = remove_others(&mut machine, &log, hard_state.term.next(), itself)?;
        survival = Some(Survival { identity, removed, index: index.0 });
    }
    recover::checkpoint(&mut machine)?;
    Ok(survival)
}

/// Writes the entry that removes all other members durably to the log, and applies it.
fn remove_others(
    machine: &mut Machine,
    log: &LogStore,
    term: Term,
    itself: Member,
) -> Result<Index, OpenError> {
    let index = machine.applied().index.next();
    let survive = Command::Membership(Membership::Survive(itself));
    // An anonymous entry would be rejected while authentication is on.
    let data = entry::encode(&survive, RequestId(0), &Author::from(&Caller::Internal));
    let entry = Entry { term, index, kind: EntryKind::Configuration, data };
    log.persist(&Persist {
        number: PersistNumber(0),
        hard_state: Some(HardState { term, vote: None }),
        truncate_from: None,
        entries: vec![entry.clone()],
    })?;
    recover::apply(machine, vec![Committed::read(entry)])?;
    Ok(index)
}

/// Applies the entries of the log up to `last`.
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
        let entry = log_store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
        let ends = entry.kind == EntryKind::Configuration;
        batch.push(Committed::read(entry));
        if ends || batch.len() >= BATCH {
            recover::apply(machine, std::mem::take(&mut batch))?;
        }
    }
    recover::apply(machine, batch)
}
