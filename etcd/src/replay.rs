//! The part of etcd's state machine that the import has to run itself.
//!
//! What etcd does with an entry can depend on the members and on the cluster version, and the
//! database lacks the keys of the v2 API. All three follow from the entries so far, so every member
//! translates an entry alike, wherever its own database ends.

use revd_replica::v2::Heritage;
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

/// The state after some entry.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) roster: Roster,
    /// `None` if there never were any.
    pub(crate) v2_keys: Option<Heritage>,
    pub(crate) version: Version,
    /// etcd's `--max-learners`.
    pub(crate) max_learners: u32,
}

impl Replay {
    /// Applies the next entry. Returns its command if that depends on this state.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<Option<Command>, Error> {
        self.version = entry::cluster_version(entry).unwrap_or(self.version);
        let max_learners = if self.version < Version(3, 6) { 1 } else { self.max_learners };
        if let Some(command) = entry::about_members(entry)?
            && !self.roster.apply(command, max_learners)
            && entry.kind == Entry::CHANGE
        {
            // revd limits learners before it proposes a change, so it would accept this entry.
            return Ok(Some(entry::nothing()));
        }
        self.v2_keys.as_mut().map_or(Ok(None), |keys| v2::follow(keys, entry))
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
