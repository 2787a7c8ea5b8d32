//! Crash-safe storage for a member, and a driver on top of it. Needs the feature `storage`.
//!
//! - [`Driver`] runs a member with your [`StateMachine`]. You give it ticks, messages and requests,
//!   and send the messages that it returns. It handles the log, snapshots and membership changes.
//! - [`Storage`] is only its files, for a driver of your own.
//!
//! Both block on the disk. Neither has a thread, a clock or a socket.

mod driver;
mod error;
mod files;
mod message;
mod snapshot;

pub use driver::{Completion, Driver, Outcome, RequestId, StateMachine};
pub use error::Error;
pub use files::Storage;
/// The disks that a member can be on.
pub use revd_wal::disk;
pub use snapshot::Snapshot;
