//! The cluster membership and other cluster-wide state, and their storage format in the database (a
//! B-tree whose keys have three integer parts).
//!
//! | table | key (main, sub, kind) | value |
//! |---|---|---|
//! | [`MEMBERS`] | (member id, 0, 0) | protobuf `Member` |
//! | [`MEMBERS`] | (member id, 0, 1) | empty: the member was removed, and its id is never reused |
//! | [`CLUSTER`] | (0, 0, 0) | the cluster version as text |
//! | [`CLUSTER`] | (0, 0, 1) | `--force-new-cluster` count, u64 little-endian; absent for 0 |
//! | [`CLUSTER`] | (0, 0, 2) | the live migration's source cluster, as text; empty after cutover |
//! | [`CLUSTER`] | (0, 0, 3) | the [`MigrationState`], as text |
//! | [`CLUSTER`] | (0, 0, 4) | the target version, as text, while a downgrade is enabled |
//! | [`CLUSTER`] | (0, 0, 5) | the [term history](crate::term_history) |

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_btree::internal::row_space;
use revd_btree::{Key, Table};
use revd_mvcc::Store;
use revd_mvcc::store::{Fatal, SpaceEstimate};

pub use crate::command::cluster::Member;
use crate::migration::state::MigrationState;
use crate::planted::{Bug, planted};

/// The table of members.
pub const MEMBERS: Table = Table(8);
/// The table of active alarms: keys (member id, alarm, 0). The value is empty, or 1 for a NOSPACE
/// alarm that a client has raised.
pub(crate) const ALARMS: Table = Table(9);
/// The table of cluster-wide state.
pub const CLUSTER: Table = Table(10);

/// The `kind` of the row that marks a member as removed.
const REMOVED: u8 = 1;

const VERSION_KEY: Key = Key { main: 0, sub: 0, kind: 0 };
const GENERATION_KEY: Key = Key { main: 0, sub: 0, kind: 1 };
pub(crate) const SOURCE_KEY: Key = Key { main: 0, sub: 0, kind: 2 };
const MIGRATION_KEY: Key = Key { main: 0, sub: 0, kind: 3 };
const DOWNGRADE_KEY: Key = Key { main: 0, sub: 0, kind: 4 };

/// The members by id, with the cluster version and the live migration state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    by_id: BTreeMap<u64, Member>,
    /// The ids of removed members, kept forever so that a removed member cannot rejoin.
    removed: BTreeSet<u64>,
    version: Option<String>,
    generation: u64,
    source: Option<String>,
    migration: Option<MigrationState>,
    downgrade_target: Option<String>,
}

impl Members {
    /// Loads the members from a store.
    ///
    /// # Errors
    /// A storage error, or a row that cannot be decoded.
    pub fn load(store: &Store) -> Result<Self, Fatal> {
        let mut members = Self::default();
        let mut unreadable = None;
        store.scan_rows(MEMBERS, Key { main: 0, sub: 0, kind: 0 }, &mut |key, value| {
            match (key.kind, pb::Member::decode(value)) {
                (REMOVED, _) => drop(members.removed.insert(key.main)),
                (_, Ok(member)) => drop(members.by_id.insert(key.main, Member::from(member))),
                (_, Err(_)) => unreadable = Some(key.main),
            }
            true
        })?;
        if let Some(id) = unreadable {
            return Err(Fatal::corrupt_row(format!("cannot decode the record of member {id:x}")));
        }
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        members.version = store.row(CLUSTER, VERSION_KEY)?.map(text);
        members.downgrade_target = store.row(CLUSTER, DOWNGRADE_KEY)?.map(text);
        let source = store.row(CLUSTER, SOURCE_KEY)?.map(text);
        members.source = source.filter(|_| !planted(Bug::ForgetSource));
        if let Some(text) = store.row(CLUSTER, MIGRATION_KEY)?.map(text) {
            let unreadable = || Fatal::corrupt_row("cannot decode the live migration state".into());
            members.migration = Some(MigrationState::decode(&text).ok_or_else(unreadable)?);
        }
        if let Some(bytes) = store.row(CLUSTER, GENERATION_KEY)? {
            let bytes = bytes.as_slice().try_into();
            let bytes = bytes
                .map_err(|_| Fatal::corrupt_row("cannot decode the cluster generation".into()))?;
            members.generation = u64::from_le_bytes(bytes);
        }
        Ok(members)
    }

    /// Adds or updates a member.
    ///
    /// # Errors
    /// A storage error.
    pub fn put(&mut self, store: &mut Store, member: Member) -> Result<(), Fatal> {
        let key = Key { main: member.id, sub: 0, kind: 0 };
        if planted(Bug::MemberBeforeWrite) {
            self.by_id.insert(member.id, member.clone());
        }
        store.put_row(MEMBERS, key, &pb::Member::from(member.clone()).encode_to_vec())?;
        self.by_id.insert(member.id, member);
        Ok(())
    }

    /// Removes a member. Its id is never reused.
    ///
    /// # Errors
    /// A storage error.
    pub fn remove(&mut self, store: &mut Store, id: u64) -> Result<(), Fatal> {
        // The order matters. If the second write runs out of space, the member still exists when
        // the removal is retried, even after a restart.
        store.put_row(MEMBERS, Key { main: id, sub: 0, kind: REMOVED }, &[])?;
        store.delete_row(MEMBERS, Key { main: id, sub: 0, kind: 0 })?;
        self.by_id.remove(&id);
        self.removed.insert(id);
        Ok(())
    }

    /// The ids of all removed members, sorted.
    pub fn removed(&self) -> impl Iterator<Item = u64> + '_ {
        self.removed.iter().copied()
    }

    /// Whether the member with this id was removed.
    pub fn was_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Whether a member other than `id` uses one of these peer URLs.
    pub fn others_have(&self, id: u64, urls: &[String]) -> bool {
        let mut others = self.iter().filter(|member| member.id != id);
        others.any(|member| member.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// Sets the cluster version.
    ///
    /// # Errors
    /// A storage error.
    pub fn set_version(&mut self, store: &mut Store, version: String) -> Result<(), Fatal> {
        store.put_row(CLUSTER, VERSION_KEY, version.as_bytes())?;
        self.version = Some(version);
        Ok(())
    }

    /// Enables a downgrade to `target`, or cancels it.
    pub(crate) fn set_downgrade_target(
        &mut self,
        store: &mut Store,
        target: Option<String>,
    ) -> Result<(), Fatal> {
        match &target {
            Some(target) => store.put_row(CLUSTER, DOWNGRADE_KEY, target.as_bytes())?,
            None => drop(store.delete_row(CLUSTER, DOWNGRADE_KEY)?),
        }
        self.downgrade_target = target;
        Ok(())
    }

    /// The target version, while a downgrade is enabled.
    pub fn downgrade_target(&self) -> Option<&str> {
        self.downgrade_target.as_deref()
    }

    /// Sets the source cluster of a live migration. `None` records the cutover.
    ///
    /// # Errors
    /// A storage error.
    pub fn follow(&mut self, store: &mut Store, source: Option<String>) -> Result<(), Fatal> {
        let source = source.unwrap_or_default();
        if source.is_empty() && planted(Bug::CutoverBeforeWrite) {
            self.source = Some(String::new());
        }
        store.put_row(CLUSTER, SOURCE_KEY, source.as_bytes())?;
        self.source = Some(source);
        Ok(())
    }

    /// Stores the state of the live migration.
    pub(crate) fn set_migration(
        &mut self,
        store: &mut Store,
        state: MigrationState,
    ) -> Result<(), Fatal> {
        let text = state.encode();
        let mut growth = row_space(state.endpoints.len());
        growth.add(row_space(text.len()));
        store.admit_rows(growth)?;
        self.follow(store, Some(state.endpoints.clone()))?;
        store.put_row(CLUSTER, MIGRATION_KEY, text.as_bytes())?;
        self.migration = Some(state);
        Ok(())
    }

    /// The state of the running or completed live migration. `None` if there never was one, or if
    /// an earlier release started it.
    pub const fn migration(&self) -> Option<&MigrationState> {
        self.migration.as_ref()
    }

    /// The source cluster, while a live migration is running.
    pub fn source(&self) -> Option<&str> {
        self.source.as_deref().filter(|source| !source.is_empty())
    }

    /// Whether a live migration has completed its cutover.
    pub fn has_followed(&self) -> bool {
        self.source.as_deref() == Some("")
    }

    /// Starts a new generation, when a new cluster is forced after quorum loss.
    ///
    /// # Errors
    /// A storage error.
    pub(crate) fn begin_generation(&mut self, store: &mut Store) -> Result<(), Fatal> {
        let generation = self.generation + 1;
        store.put_row(CLUSTER, GENERATION_KEY, &generation.to_le_bytes())?;
        self.generation = generation;
        Ok(())
    }

    /// The number of times that a new cluster was forced after quorum loss.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The member with this id.
    pub fn get(&self, id: u64) -> Option<&Member> {
        self.by_id.get(&id)
    }

    /// Whether a member serves clients as a learner. `is_requested` is its own setting, which
    /// counts before it is published, too.
    pub fn is_read_replica(&self, id: u64, is_requested: bool) -> bool {
        self.get(id).is_some_and(|it| it.is_read_replica || (it.is_learner && is_requested))
    }

    /// All members, sorted by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.by_id.values()
    }

    /// The cluster version, once it has been decided.
    pub fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }
}

/// Reserves the space for writing these members, and for writing or removing `small_rows` more.
pub(crate) fn reserve(store: &mut Store, members: &[Member], small_rows: u64) -> Result<(), Fatal> {
    let mut growth = SpaceEstimate { records: small_rows, ..SpaceEstimate::default() };
    for member in members {
        growth.add(row_space(pb::Member::from(member.clone()).encoded_len()));
    }
    store.reserve_rows(growth)
}

/// The rows of current and removed members, for a new tree.
pub(crate) fn rows(
    members: Vec<Member>,
    removed: Vec<u64>,
) -> impl Iterator<Item = (Table, Key, Vec<u8>)> {
    let members = members.into_iter().map(|member| {
        let key = Key { main: member.id, sub: 0, kind: 0 };
        (MEMBERS, key, pb::Member::from(member).encode_to_vec())
    });
    let removed = removed
        .into_iter()
        .map(|id| (MEMBERS, Key { main: id, sub: 0, kind: REMOVED }, Vec::new()));
    members.chain(removed)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use revd_disk::Sim;

    use super::*;

    #[test]
    fn a_removal_has_no_effect_on_a_full_disk() {
        let disk = Sim::new(1);
        let mut options = revd_mvcc::store::StoreOptions::new([0; 16]);
        options.map_bytes = 1 << 30;
        options.reserve_bytes = 64 << 10;
        let path = Path::new("tree");
        let mut store = Store::create(Arc::new(disk.clone()), path, options, &[]).unwrap();
        let mut members = Members::default();
        members.put(&mut store, Member { id: 1, ..Member::default() }).unwrap();
        disk.set_capacity(disk.allocated());
        let mut rows = 1_000..;
        for length in [900, 0] {
            let mut has_space = true;
            while has_space {
                let key = Key { main: rows.next().unwrap(), sub: 0, kind: 0 };
                let done = store.put_row(CLUSTER, key, &vec![7; length]);
                assert!(done.as_ref().err().is_none_or(Fatal::is_full), "{done:?}");
                has_space = done.is_ok();
            }
        }
        assert!(members.remove(&mut store, 1).unwrap_err().is_full());
        assert_eq!(Members::load(&store).unwrap(), members, "after a reload");
        assert!(members.get(1).is_some());
    }
}
