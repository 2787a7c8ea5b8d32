//! Makes a single-member cluster from all that is intact in the files of a stopped member.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_disk::Disk;
use revd_mvcc::store::Table;
use revd_mvcc::{Losses, Store};
use revd_raft::{HardState, Index};

use super::force_new_cluster::{apply_through, remove_others};
use super::recover::{self, TREE_FILE};
use crate::error::OpenError;
use crate::identity::{Opening, Placement, Record};
use crate::peer_recovery::{DAMAGED, QUARANTINE_SUFFIX};
use crate::raft_log::commit;
use crate::raft_log::store::{FOLDER, LogStore, wal_options};
use crate::raft_log::vote::Identity;
use crate::raft_log::vote::VoteFile;
use crate::snapshot::TreeFile;
use crate::state::machine::Machine;
use crate::state::members::{self, Member};

/// The result of [`salvage`].
#[derive(Debug)]
pub struct Salvaged {
    /// What could not be read.
    pub losses: Losses,
    /// The revision of the copy.
    pub revision: i64,
    /// The number of keys in the copy.
    pub keys: i64,
    /// The revision from which on the WAL's commands were applied again, to the salvaged data.
    pub replayed_after: i64,
    /// The number of other members, which the copy has removed.
    pub removed: usize,
}

/// Writes the member into `to`, which has only a copy of its vote file. Changes no other file.
///
/// # Errors
/// [`OpenError`]. `to` must then be removed.
pub fn salvage(
    disk: &Arc<dyn Disk>,
    tree: &Path,
    wal: &Path,
    to: &Path,
) -> Result<Salvaged, OpenError> {
    let vote = match VoteFile::open(&**disk, to) {
        // The copy has no peers that could rely on an earlier vote.
        Err(error @ OpenError::Corrupt { .. }) => VoteFile::create(
            &**disk,
            to,
            owner_of(&**disk, wal).ok_or(error)?,
            HardState::default(),
        ),
        vote => vote,
    }?;
    let (identity, term) = (vote.identity(), vote.state().term);
    let file = TreeFile::new(
        Arc::clone(disk),
        to.join(TREE_FILE),
        revd_mvcc::store::StoreOptions::new(identity.owner()),
    );
    let mut losses = revd_mvcc::internal::salvage(disk, tree, &file.path, &file.options)?;
    let (store, _) = Store::open(Arc::clone(disk), &file.path, file.options.clone())?;
    let (meta, replayed_after) = (recover::read_checkpoint_meta(&store)?, store.revision().0);

    let (mut options, first) = (wal_options(), meta.applied.index.0 + 1);
    options.owner = identity.owner();
    let is_intact = revd_wal::salvage(disk, wal, &to.join(FOLDER), first, &options)?;
    let (log, _) = LogStore::open(Arc::clone(disk), to, vote, options)?;
    let continues = recover::join(&log, &meta).is_ok();
    let mut machine = Machine::new(store, meta, file)?;
    if continues {
        apply_through(&mut machine, log.wal(), Index(u64::MAX))?;
    }
    let (revision, keys) = (machine.store().revision().0, machine.view().key_count());
    let commit = commit::read(&**disk, wal, identity);
    let has_committed = !commit.is_some_and(|it| commit::is_missing(it, machine.applied()));
    losses.after_revision = (!(is_intact && continues && has_committed)).then_some(revision);

    // Older entries may be damaged, and would give a new member another state.
    recover::checkpoint(&mut machine)?;
    log.wal().reset(machine.applied().index.0 + 1)?;
    let configuration = machine.configuration();
    let all = configuration.voters().iter().chain(configuration.learners());
    let removed = all.filter(|id| id.0 != identity.member).count();
    // The URL counts only if the member list is lost.
    let peer_urls = vec!["http://localhost:2380".to_owned()];
    let own = Member { id: identity.member, peer_urls, ..Member::default() };
    let term = term.max(machine.applied().term);
    remove_others(&mut machine, &log, term.next(), own)?;
    // The copy must not continue the original's timeline in an archive.
    let forced = Opening { is_forced: true, ..Opening::default() };
    Record::open(None, &Placement::default(), &forced).store(&**disk, to)?;
    Ok(Salvaged { losses, revision, keys, replayed_after, removed })
}

/// The former name and the path of each file that the member in `dir` has set aside.
///
/// # Errors
/// If a directory cannot be listed.
pub fn quarantined_files(
    disk: &dyn Disk,
    dir: &Path,
    wal: &Path,
) -> Result<Vec<(String, PathBuf)>, revd_disk::Error> {
    let mut files = Vec::new();
    for (dir, suffix) in [(&*dir.join(DAMAGED), ""), (wal, QUARANTINE_SUFFIX)] {
        let names = if disk.exists(dir)? { disk.list(dir)? } else { Vec::new() };
        let former = |name: &String| Some((name.strip_suffix(suffix)?.to_owned(), dir.join(name)));
        files.extend(names.iter().filter_map(former));
    }
    Ok(files)
}

fn owner_of(disk: &dyn Disk, wal: &Path) -> Option<Identity> {
    let mut found = None;
    // One intact segment header is enough.
    drop(revd_wal::inspect(disk, wal, &mut |part| {
        if let revd_wal::Part::Segment { owner, .. } = part {
            found = Some(u128::from_le_bytes(owner));
        }
    }));
    found.map(|owner| Identity { cluster: owner as u64, member: (owner >> 64) as u64 })
}

/// The members that the damaged database in `dir` still names.
#[must_use]
pub fn salvaged_members(disk: &dyn Disk, dir: &Path, identity: Identity) -> Vec<Member> {
    let (tree, options) =
        (dir.join(TREE_FILE), revd_mvcc::store::StoreOptions::new(identity.owner()));
    let rows = revd_mvcc::internal::salvaged_rows(disk, &tree, &options, members::MEMBERS);
    // The row of a removed member is empty.
    let decode = |row: &Vec<u8>| pb::Member::decode(&row[..]).ok().map(Member::from);
    rows.iter().filter(|row| !row.is_empty()).filter_map(decode).collect()
}

/// What one of a member's tables holds, for an operator.
#[must_use]
pub fn table_contents(table: Table) -> &'static str {
    match table {
        members::MEMBERS | members::CLUSTER => "the member list and the cluster's settings",
        members::ALARMS => "the alarms",
        crate::auth::AUTH => "the users and roles; authentication may now be disabled",
        crate::v2::V2 => "the keys of the v2 API",
        crate::state::tenancy::TENANCY => "the quotas and limits, and the owners of leases",
        _ => "the progress of an archive or a live migration",
    }
}
