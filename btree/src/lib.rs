//! A persistent B+tree file keyed by `(main, sub, kind)`, made for rising revisions.
//!
//! One file holds two kinds of tree, all committed in one root:
//!
//! - the **history**, to which records are only appended, in rising order of their keys. Its leaves
//!   are filled completely, from left to right, and never change afterwards. Only sweeps remove
//!   records: a sweep rewrites the records that stay into new full leaves;
//! - sixteen **tables**, ordinary copy-on-write B+trees for small rows that change.
//!
//! There is one writer, [`Tree`], and any number of [`Reader`]s on other threads. Writer and
//! readers never wait for each other, and reads copy nothing. [`Tree::publish`] makes changes
//! visible; a [`Checkpoint`] makes them durable, together with a note of the owner's, in one atomic
//! step. Blocking work is a value ([`Checkpoint`], [`Sweep`]) that the owner runs on a thread of
//! its choice. This crate has no threads, no clock and no log, and gives no meaning to keys and
//! values.
//!
//! Every pointer in the file carries the checksum of the bytes that it points to. Damaged bytes
//! yield [`Error::Corrupt`], never wrong data and never a panic.
//!
//! ```
//! use revd_btree::{Key, Table, Tree};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let dir = folder.path().join("data");
//! let mut tree = Tree::open_dir(&dir)?; // creates it
//! tree.append(Key::new(1, 0, 0), b"name", b"first value")?;
//! tree.put(Table(1), Key::new(7, 0, 0), b"a row")?;
//! tree.publish();
//!
//! let reader = tree.reader();
//! let pin = reader.pin();
//! let record = pin.get(Key::new(1, 0, 0))?.expect("it was published");
//! assert_eq!(record.value()?, b"first value");
//! drop(pin);
//!
//! tree.save(b"applied: 1")?; // durable
//! drop((reader, tree));
//!
//! let tree = Tree::open_dir(&dir)?;
//! assert_eq!(tree.note(), b"applied: 1");
//! assert_eq!(tree.get(Table(1), Key::new(7, 0, 0))?.as_deref(), Some(&b"a row"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! FORMAT.md beside this crate's manifest describes the file, byte by byte, and argues why a crash
//! at any point is safe. The modules, in the order in which they are best read:

// What a user sees.
mod checkpoint;
mod cursor;
mod error;
mod growth;
mod key;
mod options;
mod read_only;
mod reader;
mod scrub;
mod stats;
mod sweep;
mod tree;
mod verify;
// The file.
mod file_map;
mod format;
mod open;
mod pages;
mod placing;
mod planted;
mod runs;
mod space;
// The nodes, and how they change.
mod history;
mod inner;
mod leaf;
mod link;
mod rows;
mod shelf;
mod table;
mod view;

pub use checkpoint::{Checkpoint, Written};
pub use cursor::{Cursor, Record, Rows};
pub use error::{Corruption, Error, OpenError};
pub use format::{HEAD_BYTES_MAX, NOTE_BYTES_MAX, ROW_BYTES_MAX, VALUE_BYTES_MAX};
pub use growth::{Growth, Reserve};
pub use key::{Key, Table};
pub use options::{Opened, Options};
#[cfg(feature = "planted-bugs")]
pub use planted::{Bug, with_bug};
pub use read_only::ReadOnly;
pub use reader::{Pin, Reader};
/// The disks that a tree can be on, and their errors.
pub use revd_disk as disk;
pub use scrub::{ScrubAt, Scrubbed};
pub use stats::Stats;
pub use sweep::{Sweep, Swept};
pub use tree::Tree;
pub use verify::Verified;

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
