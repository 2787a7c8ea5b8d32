//! The API of earlier releases, as adapters to the current one. Each submodule is re-exported by
//! the module that had its items.

#![allow(deprecated)]

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod consensus;
mod driver;
pub(crate) mod entry;
pub(crate) mod monitor;
pub mod slow_disk;
pub mod space_alarm;

pub use self::apply::Application;
pub use self::command::{Answer, Command, CommandKind};
pub use self::consensus::{Output, wire};
pub use self::entry::Decoded;
pub use self::lost::LostProposal;
pub use self::slow_disk::SlowDisk;
pub use self::space_alarm::{SpaceAlarm, Verdict};
pub use crate::command::{caller, convert};
pub use crate::consensus::{proposals, reads};
pub use crate::lease::leader as leases;
pub use crate::maintenance::{auto_compaction, backup};
pub use crate::migration::step as follow;
pub use crate::raft_log::{store as log_store, vote};
pub use crate::recovery::{force_new_cluster as survivor, from_peers as refill, import as begin};
pub use crate::state::{hash as state_hash, machine, members};

use revd_mvcc::{Quota, SpaceEstimate};

use crate::corruption_check::HashHistory;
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
    pub use crate::corruption_check::*;

    /// Former name of [`HashHistory`].
    #[deprecated(note = "renamed to `HashHistory`")]
    pub type HashTrail = HashHistory;
}

/// Former path of [`crate::state::checkpoint_meta`].
pub mod note {
    pub use crate::checkpoint_meta::{CheckpointMetaError as NoteError, *};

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
    /// Whether there is enough space to clear a NOSPACE alarm: 10% of the quota is free, and the
    /// disk has twice the reserve.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    #[doc(hidden)]
    #[deprecated(note = "the event loop does this")]
    pub fn has_ample_space(&mut self, quota: Option<u64>) -> Result<bool, Fatal> {
        if quota.is_some_and(|quota| !Quota::new(quota).is_ample(self.store.quota_bytes())) {
            return Ok(false);
        }
        self.store.recheck_space();
        let bytes = self.store.stats().tree.reserve_bytes;
        Ok(self.store.has_space(SpaceEstimate { bytes, ..SpaceEstimate::default() })?)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `recheck_space`")]
    pub fn look_for_room(&mut self) {
        self.recheck_space();
    }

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

#[deprecated(note = "use `RaftCommand::cost`")]
pub fn cost(command: &Command) -> i64 {
    crate::RaftCommand::from(command.clone()).cost()
}

pub(crate) mod failover {
    #[deprecated(note = "use `Rpc::Pulse`")]
    #[must_use]
    pub fn pulse(minimum: u64) -> revd_raft::Body {
        revd_raft::Rpc::Pulse { silence_ns_min: minimum }.into()
    }
}

pub(crate) mod lost {
    #[deprecated(note = "use `LostEntry`")]
    #[derive(Debug)]
    pub struct LostProposal<C> {
        pub entry: bytes::Bytes,
        pub decoded: super::Decoded,
        pub call: C,
    }
}

pub(crate) mod stopped {
    #[deprecated(note = "use `visit_log`")]
    pub fn read_log(
        disk: &std::sync::Arc<dyn revd_disk::Disk>,
        dir: &std::path::Path,
        visit: &mut dyn FnMut(revd_raft::Position, Option<super::Command>),
    ) -> Result<(), crate::OpenError> {
        crate::recovery::stopped::visit_log(disk, dir, &mut |at, it| visit(at, it.map(Into::into)))
    }
}

// Release 0.1.0 had these. The error that a later variant holds is only moved or displayed.
impl std::panic::UnwindSafe for crate::TreeDone {}
impl std::panic::RefUnwindSafe for crate::TreeDone {}

pub(crate) mod peer_recovery {
    pub use crate::peer_recovery::is_dispensable as is_spare;
}
