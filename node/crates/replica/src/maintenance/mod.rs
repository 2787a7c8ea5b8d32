//! Automatic compaction, and the released paths of backups and of the corruption check.

pub mod auto_compaction;

/// Backups in etcd's format.
pub mod backup {
    pub use crate::state::backup::*;
}

/// The comparison of the members' state hashes.
pub mod corruption_check {
    pub use crate::corruption_check::*;
}

#[doc(hidden)]
pub use crate::compat::space_alarm;
