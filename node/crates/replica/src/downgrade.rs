//! Checks whether a stopped member can be downgraded.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, ReadOnly};
use revd_disk::Disk;

use crate::auth::{AUTH, Auth};
use crate::checkpoint_meta::CheckpointMeta;
use crate::command::RaftCommand;
pub use crate::command::cluster::DowngradeChange;
use crate::error::OpenError;
use crate::recovery::recover::TREE_FILE;
use crate::recovery::stopped;
use crate::state::members::{CLUSTER, SOURCE_KEY};

/// What a member uses that release 0.1.1 lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewerFeatures {
    /// A live migration is running, or the log has its states after the last checkpoint. That
    /// release would apply those entries differently, and diverge.
    pub live_migration: bool,
    /// Authentication tokens are signed with keys. That release rejects such tokens, and
    /// may keep another secret than its peers. The data is not affected.
    pub token_keys: bool,
}

/// Inspects the stopped member in `dir`. Like a start, this truncates a torn write in the WAL.
///
/// # Errors
/// [`OpenError`]
pub fn newer_features(disk: &Arc<dyn Disk>, dir: &Path) -> Result<NewerFeatures, OpenError> {
    let log = stopped::open_log(disk, dir)?;
    let options = revd_btree::Options::new(log.identity().owner());
    let (tree, _) = ReadOnly::open(Arc::clone(disk), &dir.join(TREE_FILE), options)
        .map_err(revd_mvcc::store::OpenError::from)?;
    let (pin, applied) =
        (tree.pin(), CheckpointMeta::decode(tree.checkpoint_metadata())?.applied.index);
    let row = |table, key| pin.row(table, key).map_err(revd_mvcc::store::Fatal::from);
    let auth_state = row(AUTH, Key::MIN)?.map(|value| (Key::MIN, value.to_vec()));
    let auth = Auth::from_rows(Vec::from_iter(auth_state))?;
    let mut found = NewerFeatures {
        live_migration: row(CLUSTER, SOURCE_KEY)?.is_some_and(|source| !source.is_empty()),
        token_keys: auth.is_enabled() && auth.token_keys().is_in_use(),
    };
    stopped::visit_from(&log, applied.0 + 1, &mut |_, command| match command {
        Some(RaftCommand::MigrationState(_)) => found.live_migration = true,
        Some(RaftCommand::TokenKey(_)) => found.token_keys = true,
        _ => {}
    })?;
    Ok(found)
}
