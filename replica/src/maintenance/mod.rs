//! Maintenance: automatic compaction, backups, the corruption check and the NOSPACE alarm.

pub mod auto_compaction;
pub mod backup;
pub mod corruption_check;

#[doc(hidden)]
pub use crate::compat::space_alarm;
