//! Replays the part of etcd's state machine that the import needs: members, cluster version and v2
//! keys.
//!
//! The members and the cluster version are needed because the effect of a WAL entry can depend on
//! them. The v2 keys are needed because etcd's database does not store them. The import translates
//! each WAL entry into a revd command, and every member must arrive at the same command. The
//! members' databases may have applied different numbers of entries, so the state that an entry is
//! translated against is computed by replaying the entries before it.

use revd_replica::v2::V2Import;
use revd_replica::{Author, Caller, Command};

use crate::members::Roster;
use crate::wal::Entry;
use crate::{Error, entry, v2};

/// The major and minor number of a cluster version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(pub(crate) u32, pub(crate) u32);

impl Version {
    /// Reads a version such as `3.5.0`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(text).ok()?.split('.').map(str::parse);
        Some(Self(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

/// The replayed state as of some entry.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) roster: Roster,
    /// `None` if the member never had v2 keys.
    pub(crate) v2_keys: Option<V2Import>,
    pub(crate) version: Version,
    /// etcd's `--max-learners`.
    pub(crate) max_learners: u32,
}

impl Replay {
    /// Applies the next entry. Returns its command if that depends on this state.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<Option<Command>, Error> {
        self.version = entry::cluster_version(entry).unwrap_or(self.version);
        let max_learners = if self.version < Version(3, 6) { 1 } else { self.max_learners };
        if let Some(command) = entry::membership_command(entry)?
            && !self.roster.apply(command, max_learners)
            && entry.kind == Entry::CONF_CHANGE
        {
            // etcd rejected this change at apply time. revd checks its learner limit before
            // proposing, so it could accept the entry.
            return Ok(Some(Command::Noop));
        }
        self.v2_keys.as_mut().map_or(Ok(None), |keys| v2::apply(keys, entry))
    }

    /// Applies the next entry, and returns its command and author.
    pub(crate) fn translate(&mut self, entry: &Entry) -> Result<(Command, Author), Error> {
        if let Some(command) = self.apply(entry)? {
            return Ok((command, Author::from(&Caller::Internal)));
        }
        // Before 3.7, only the member that waits for the response runs the ranges of a Txn. The
        // others apply its writes even if a range is invalid, and their databases may have them.
        let skips_ranges = self.version < Version(3, 7) && self.roster.members.len() > 1;
        entry::translate(entry, skips_ranges)
    }
}
