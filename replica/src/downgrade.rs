//! The replicated part of a downgrade to the previous release, and the check of a stopped member.
//!
//! The previous release must be able to replay a [`DowngradeChange`], so it is proposed like a
//! change to the token keys (see `auth/token_keys.rs`), as a lease checkpoint for term 0:
//!
//! | change | first pair | second pair |
//! |---|---|---|
//! | `Enable` | (5, major version) | (minor version, patch version) |
//! | `Cancel` | (6, 0) | |

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, ReadOnly};
use revd_disk::Disk;

use crate::auth::{AUTH, Auth, KEY_CHANGE_TERM, KeyChange};
use crate::command::Command;
use crate::recovery::recover::TREE_FILE;
use crate::recovery::stopped;
use crate::state::members::{CLUSTER, SOURCE_KEY};
use crate::{CheckpointMeta, Follow, MigrationState, OpenError};

/// Enables or cancels a downgrade. It is rejected during a live migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DowngradeChange {
    /// Records the target version, and returns from token keys to a shared secret, which revokes
    /// all tokens. The next login creates the secret.
    Enable([u32; 3]),
    /// Removes the target version.
    Cancel,
}

impl From<DowngradeChange> for Command {
    fn from(change: DowngradeChange) -> Self {
        let remaining = match change {
            DowngradeChange::Enable(version) => {
                let [major, minor, patch] = version.map(i64::from);
                vec![(5, major), (minor, patch)]
            }
            DowngradeChange::Cancel => vec![(6, 0)],
        };
        Self::LeaseCheckpoint { remaining, term: KEY_CHANGE_TERM }
    }
}

impl DowngradeChange {
    /// Decodes the pairs of a lease checkpoint for term 0; `None` if they are another change.
    pub(crate) fn decode(pairs: &[(i64, i64)]) -> Option<Self> {
        let number = |number: i64| u32::try_from(number).ok();
        match *pairs {
            [(5, major), (minor, patch)] => {
                Some(Self::Enable([number(major)?, number(minor)?, number(patch)?]))
            }
            [(6, 0)] => Some(Self::Cancel),
            _ => None,
        }
    }
}

/// What a member uses that the previous release lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewerFeatures {
    /// A live migration is running, or the log has its states after the last checkpoint. The
    /// previous release would apply those entries differently, and diverge.
    pub live_migration: bool,
    /// Authentication tokens are signed with keys. The previous release rejects such tokens, and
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
        .map_err(revd_mvcc::OpenError::from)?;
    let (pin, applied) = (tree.pin(), CheckpointMeta::decode(tree.note())?.applied.index);
    let row = |table, key| pin.row(table, key).map_err(revd_mvcc::Fatal::from);
    let auth_state = row(AUTH, Key::MIN)?.map(|value| (Key::MIN, value.to_vec()));
    let auth = Auth::from_rows(Vec::from_iter(auth_state))?;
    let mut found = NewerFeatures {
        live_migration: row(CLUSTER, SOURCE_KEY)?.is_some_and(|source| !source.is_empty()),
        token_keys: auth.is_enabled() && auth.token_keys().is_in_use(),
    };
    stopped::visit_log(&log, applied.0 + 1, &mut |_, command| match command {
        Some(Command::Follow(step)) => {
            let is_state = |text| MigrationState::parse(text).is_some();
            found.live_migration |= matches!(&*step, Follow::Begin { source } if is_state(source));
        }
        Some(Command::LeaseCheckpoint { remaining, term: KEY_CHANGE_TERM }) => {
            found.token_keys |= KeyChange::decode(&remaining).is_some();
        }
        _ => {}
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_does_not_change_and_differs_from_that_of_key_changes() {
        for (change, pairs) in [
            (DowngradeChange::Enable([0, 1, 2]), vec![(5, 0), (1, 2)]),
            (DowngradeChange::Cancel, vec![(6, 0)]),
        ] {
            let Command::LeaseCheckpoint { remaining, term: 0 } = change.into() else {
                panic!("earlier releases ignore only a lease checkpoint for term 0");
            };
            assert_eq!(remaining, pairs);
            assert_eq!(DowngradeChange::decode(&pairs), Some(change));
            assert_eq!(KeyChange::decode(&pairs), None);
        }
        assert_eq!(DowngradeChange::decode(&[(5, -1), (0, 0)]), None);
    }
}
