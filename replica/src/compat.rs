//! Former names and paths of public items, kept so that code that uses them still compiles.

#![allow(deprecated, reason = "the deprecated names are re-exported under their former paths")]

pub use crate::command::{caller, convert};
pub use crate::consensus::{proposals, reads, slow_disk, wire};
pub use crate::lease::leader as leases;
pub use crate::maintenance::{auto_compaction, backup, space_alarm};
pub use crate::migration::step as follow;
pub use crate::raft_log::{store as log_store, vote};
pub use crate::recovery::{force_new_cluster as survivor, from_peers as refill, import as begin};
pub use crate::state::{hash as state_hash, machine, members};

use crate::maintenance::corruption_check::HashHistory;
use crate::{Consensus, Demand, Fatal, Machine};

/// Former path of [`crate::consensus::single_member`].
pub mod alone {
    pub use crate::consensus::single_member::*;

    /// Former name of [`SingleMemberReads`].
    #[deprecated(note = "renamed to `SingleMemberReads`")]
    pub type Alone = SingleMemberReads;
}

/// Former path of [`crate::maintenance::corruption_check`].
pub mod comparison {
    pub use crate::maintenance::corruption_check::*;

    /// Former name of [`HashHistory`].
    #[deprecated(note = "renamed to `HashHistory`")]
    pub type HashTrail = HashHistory;
}

/// Former path of [`crate::state::checkpoint_meta`].
pub mod note {
    pub use crate::state::checkpoint_meta::{CheckpointMetaError as NoteError, *};

    /// Former name of [`CheckpointMeta`].
    #[deprecated(note = "renamed to `CheckpointMeta`")]
    pub type Note = CheckpointMeta;
}

pub use alone::Alone;
pub use note::Note;

/// Former name of [`crate::PublishedPermissions`].
#[deprecated(note = "renamed to `PublishedPermissions`")]
pub type Rights = crate::PublishedPermissions;

/// Former name of [`crate::v2::V2Import`].
#[deprecated(note = "renamed to `V2Import`")]
pub type Heritage = crate::v2::V2Import;

impl Consensus {
    /// Former name of [`Consensus::has_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_space`")]
    pub fn has_room(&self, bytes: u64) -> bool {
        self.has_space(bytes)
    }
}

impl Machine {
    /// Former name of [`Machine::has_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_space`")]
    pub fn has_room(&mut self, demand: Demand, quota: Option<u64>) -> Result<bool, Fatal> {
        self.has_space(demand, quota)
    }

    /// Former name of [`Machine::has_ample_space`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_ample_space`")]
    pub fn has_ample_room(&mut self, quota: Option<u64>) -> Result<bool, Fatal> {
        self.has_ample_space(quota)
    }

    /// Former name of [`Machine::hash_history`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `hash_history`")]
    pub fn trail(&self) -> &HashHistory {
        self.hash_history()
    }

    /// Former name of [`Machine::permissions`].
    #[doc(hidden)]
    #[deprecated(note = "renamed to `permissions`")]
    pub fn rights(&self) -> crate::PublishedPermissions {
        self.permissions()
    }
}
