//! Continuous backup. `revd_archive` decides what to write and read; this module runs it.
//!
//! `task` owns the threads, `status` turns their events into log lines and metrics, and `plan`
//! determines what a restore creates. `superseded` rejects a restore that the archive has passed.

mod plan;
mod status;
mod superseded;
mod task;
mod v2;

use std::time::SystemTime;

pub use plan::Restored;
pub(crate) use plan::{Plan, check_empty};
pub(crate) use status::ArchiveStatus;
pub(crate) use superseded::{OwnTimeline, Seed};
pub(crate) use task::ArchiveTask;

fn unix_ms() -> u64 {
    revd_archive::Time::from(SystemTime::now()).unix_ms()
}
