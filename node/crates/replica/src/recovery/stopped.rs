//! Opens a stopped member without starting Raft, for tools that read its state.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::Store;
use revd_raft::{Index, Position};

use crate::command::{Command, entry};
use crate::error::OpenError;
use crate::raft_log::store::{self, LogStore};
use crate::raft_log::vote::{Identity, VoteFile};
use crate::recovery::force_new_cluster::apply_through;
use crate::recovery::recover::{self, TREE_FILE};
use crate::snapshot::TreeFile;
use crate::state::machine::Machine;

/// A stopped member with its whole log applied.
#[derive(Debug)]
pub struct Stopped {
    /// The member and cluster IDs.
    pub identity: Identity,
    /// The state after the last entry of the log.
    pub machine: Machine,
    /// Whether the newest checkpoint was torn, so that the previous one was used.
    pub fell_back: bool,
}

/// Opens the member in `dir`, and applies all entries of its log, including those at the end that
/// may not be committed. This modifies the files, so `dir` must be a copy that is never started.
///
/// # Errors
/// [`OpenError`]
pub fn replay(disk: Arc<dyn Disk>, dir: &Path) -> Result<Stopped, OpenError> {
    let log = open_log(&disk, dir)?;
    let identity = log.identity();
    let options = revd_mvcc::store::StoreOptions::new(identity.owner());
    let file = TreeFile::new(Arc::clone(&disk), dir.join(TREE_FILE), options);
    let (store, opened) = Store::open(disk, &file.path, file.options.clone())?;
    let meta = recover::read_checkpoint_meta(&store)?;
    recover::join(&log, &meta)?;
    let mut machine = Machine::new(store, meta, file)?;
    apply_through(&mut machine, log.wal(), Index(u64::MAX))?;
    Ok(Stopped { identity, machine, fell_back: opened.fell_back })
}

/// Calls `visit` for each entry in the log of the member in `dir`, which verifies their checksums.
/// A new leader's empty entry has no command. As for [`replay`], `dir` must be a copy.
///
/// # Errors
/// [`OpenError`], after `visit` has received the entries in front of the corruption.
pub fn visit_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    visit: &mut dyn FnMut(Position, Option<Command>),
) -> Result<(), OpenError> {
    visit_from(&open_log(disk, dir)?, 0, visit)
}

/// Calls `visit` for the entries from index `first` on.
pub(crate) fn visit_from(
    log: &LogStore,
    first: u64,
    visit: &mut dyn FnMut(Position, Option<Command>),
) -> Result<(), OpenError> {
    let (oldest, last) = log.wal().bounds();
    for record in log.wal().replay(first.clamp(oldest, last + 1))? {
        let (index, record) = record?;
        let entry = store::decode(index, record).ok_or(OpenError::NoEntry { index })?;
        let decoded = (!entry.data.is_empty())
            .then(|| entry::DecodedEntry::decode(&entry.data))
            .transpose()?;
        visit(entry.position(), decoded.map(|decoded| decoded.command));
    }
    Ok(())
}

pub(crate) fn open_log(disk: &Arc<dyn Disk>, dir: &Path) -> Result<LogStore, OpenError> {
    let vote = VoteFile::open(&**disk, dir)?;
    let (log, recovery) = LogStore::open(Arc::clone(disk), dir, vote, Default::default())?;
    if recovery.created {
        let what = "it has no WAL segments".to_owned();
        return Err(OpenError::Corrupt { path: dir.join(store::FOLDER), what });
    }
    Ok(log)
}
