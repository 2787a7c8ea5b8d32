//! A segmented, checksummed write-ahead log of opaque entries.
//!
//! Entries have consecutive indexes. [`Wal::append`] makes entries durable before it returns.
//! [`Wal::truncate_suffix`] removes the newest entries, [`Wal::remove_prefix`] the
//! oldest, and [`Wal::reset`] all. After a crash, [`Wal::open`] finds everything that was
//! acknowledged. A call that the crash interrupted has taken effect completely or not at all.
//!
//! The crate does not interpret entries and has no notion of terms, votes or replicas. It starts no
//! threads and reads no clock. It accesses files only through [`revd_disk`], so that its tests can
//! cut the power at every step.
//!
//! ```
//! use std::path::Path;
//! use std::sync::Arc;
//! use revd_disk::Sim;
//! use revd_wal::{Options, Wal};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let disk = Sim::new(1);
//! let (wal, _) = Wal::open(Arc::new(disk.clone()), Path::new("/log"), Options::default())?;
//! wal.append(1, &["one", "two", "three"])?;
//! wal.truncate_suffix(3)?;
//!
//! disk.crash(2);
//! let (wal, recovery) = Wal::open(Arc::new(disk), Path::new("/log"), Options::default())?;
//! assert_eq!((recovery.first, recovery.last), (1, 2));
//! assert_eq!(wal.read(1, 2, 1000)?, [b"one", b"two"]);
//! # Ok(())
//! # }
//! ```
//!
//! # How it works
//!
//! `FORMAT.md` defines the format, and explains why it survives a crash. In short: each append
//! writes one *batch*, which starts at a block boundary. The write bypasses the page cache and is
//! synchronous, so a single write makes the batch durable. It normally overwrites blocks that were
//! written before, with zeros or old data, which only makes it faster. An acknowledged block is
//! never written again. Each checksum depends on the previous checksum, also across segments, and
//! on a random number in the segment header (the *salt*). So stale bytes in a recycled file are
//! never mistaken for part of the log.
//!
//! # The end of a log
//!
//! A log ends in one of three ways, and recovery distinguishes them. At a *clean end* nothing
//! follows the last batch. A *torn* batch was not yet durable when the power failed. At most one
//! batch at a time is not durable, so no batch follows a torn one, and recovery discards it. If a
//! batch is invalid and a later one exists, the cause was not a crash but *corruption*. Then
//! opening fails: only an explicit [`repair`] drops acknowledged entries.
//!
//! # Reading order
//!
//! `format` (the encoding), `scanner` (validation of batches), `wal` (the public API), then
//! `append`, `pool` (preallocation and recycling of segment files), `state`, `recover`, `index` and
//! `replay`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod format;
mod reader;
mod scanner;

mod append;
mod directory;
mod group;
mod index;
mod pool;
mod segment;
mod state;
mod stats;
mod wal;

mod planted;

mod inspect;
mod read_only;
mod recover;
mod repair;
mod replay;
mod sealed;

mod error;
mod options;

pub use append::Payload;
pub use error::{Corruption, Error, OpenError};
pub use format::{BATCH_BYTES_MAX, BatchKind, ENTRY_BYTES_MAX};
pub use inspect::{Part, inspect};
pub use options::{InvalidOptions, Options};
#[cfg(feature = "planted-bugs")]
pub use planted::Bug;
pub use read_only::{exists, replay_read_only};
pub use recover::{End, Recovery};
pub use repair::{RepairReport, repair, salvage};
pub use replay::Replay;
/// The disks that a log can be on, and their errors.
pub use revd_disk as disk;
pub use state::METADATA_BYTES_MAX;
pub use stats::{BytesWritten, Stats};
pub use wal::{VerifyReport, Wal};

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
