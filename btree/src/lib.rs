//! A persistent B+tree file, optimized for ascending keys such as revisions. A key consists of
//! three integers, `(main, sub, kind)`.
//!
//! One file holds two kinds of B+tree, which are always committed together:
//!
//! - the **history**, to which records are only appended, in ascending key order. Its leaves are
//!   filled completely, from left to right, and never change afterwards. Records are removed only
//!   by a *sweep*, which copies the records to keep from a range of leaves into new, full leaves;
//! - sixteen **tables**, ordinary copy-on-write B+trees for small mutable rows.
//!
//! There is one writer, [`Tree`], and any number of [`Reader`]s on other threads. Writer and
//! readers never wait for each other, and reads are zero-copy. [`Tree::publish`] makes changes
//! visible to readers, and [`Reader::pin`] takes a consistent snapshot to read from. A
//! [`Checkpoint`] makes the changes durable atomically, together with metadata that the application
//! supplies, such as a WAL position. Blocking work is returned as a job ([`Checkpoint`], [`Sweep`])
//! that the application runs on a thread of its choice. This crate has no threads, no clock and no
//! WAL, and does not interpret keys and values.
//!
//! Every pointer in the file carries the checksum of the bytes that it points to. Corruption yields
//! [`Error::Corrupt`], never wrong data and never a panic.
//!
//! ```
//! use revd_btree::{Key, Table, Tree};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let temp = tempfile::tempdir()?;
//! # let dir = temp.path().join("data");
//! let mut tree = Tree::open_dir(&dir)?; // creates it
//! tree.append(Key::new(1, 0, 0), b"name", b"first value")?;
//! tree.put_row(Table(1), Key::new(7, 0, 0), b"a row")?;
//! tree.publish();
//!
//! let reader = tree.reader();
//! let pin = reader.pin();
//! let record = pin.record(Key::new(1, 0, 0))?.expect("it was published");
//! assert_eq!(record.value()?, b"first value");
//! drop(pin);
//!
//! tree.save(b"applied: 1")?; // durable
//! drop((reader, tree));
//!
//! let tree = Tree::open_dir(&dir)?;
//! assert_eq!(tree.checkpoint_metadata(), b"applied: 1");
//! assert_eq!(tree.row(Table(1), Key::new(7, 0, 0))?.as_deref(), Some(&b"a row"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! `FORMAT.md` in this crate's directory describes the file format, and explains why a crash at any
//! point is safe.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// The public API. The three groups of modules are best read in this order.
mod admission;
mod checkpoint;
mod cursor;
mod damage;
mod error;
mod key;
mod options;
mod read_only;
mod reader;
mod salvage;
mod scrub;
mod stats;
mod sweep;
mod tree;
mod verify;
// The file: its format, recovery, reads and block allocation.
mod cache;
mod correction;
mod file_map;
mod format;
mod marks;
mod open;
mod pages;
mod planted;
mod prefetch;
mod space;
// The nodes: their encoding, lookups and copy-on-write updates.
mod append_only_vec;
mod history;
mod inner;
mod leaf;
mod link;
mod lookup;
mod rows;
mod table;
mod view;

pub use admission::{Reserve, SpaceEstimate};
pub use checkpoint::{Checkpoint, CheckpointResult};
pub use cursor::{Cursor, Record, Rows};
pub use damage::ReadFaults;
pub use error::{Corruption, Error, OpenError};
pub use format::{HEAD_BYTES_MAX, METADATA_BYTES_MAX, ROW_BYTES_MAX, VALUE_BYTES_MAX};
pub use key::{Key, Table};
pub use options::{OpenReport, Options};
#[cfg(feature = "planted-bugs")]
pub use planted::{Bug, with_bug};
pub use read_only::ReadOnly;
pub use reader::{Pin, Reader};
/// The disks that a tree can be on, and their errors.
pub use revd_disk as disk;
pub use scrub::{ScrubPosition, ScrubProgress};
pub use stats::{ColdReads, Stats};
pub use sweep::{Sweep, SweepResult};
pub use tree::Tree;
pub use verify::VerifyReport;

/// For revd's other crates. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::admission::row_space;
    pub use crate::damage::{Damage, Place, verify_next_reads};
    pub use crate::lookup::{GROUP_LEN, cached_records};
    pub use crate::prefetch::leaves;
    pub use crate::salvage::{Salvage, Salvaged};
    pub use crate::scrub::find_damage;
    pub use crate::sweep::unreadable::sweep_ranges;
}

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
