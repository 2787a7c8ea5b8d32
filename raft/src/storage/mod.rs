//! Crash-safe storage for a member, and a driver on top of it. Needs the feature `storage`.
//!
//! - [`Member`] runs one member with your [`State`]. You give it ticks, messages and requests, and
//!   send the messages that it returns. It handles the log, snapshots and membership changes.
//! - [`Driver`] is the same for a small [`StateMachine`] in memory.
//! - [`Storage`] is only the files, for a driver of your own.
//!
//! All block on the disk. None has a thread, a clock or a socket.

mod addresses;
mod driver;
mod error;
mod files;
mod incarnations;
mod member;
mod message;
mod requests;
mod snapshot;
mod state;
mod transfer;

pub use driver::{Driver, InMemory, StateMachine};
pub use error::Error;
pub use files::Storage;
pub use member::{Member, Recipient};
pub use requests::{Completion, Outcome, RequestId};
/// The disks that a member can be on.
pub use revd_wal::disk;
pub use snapshot::Snapshot;
pub use state::{SnapshotStream, State};
