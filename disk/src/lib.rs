//! File access for storage code: the real file system, and a simulated one with fault injection.
//!
//! This crate puts every file system operation that a store needs behind two traits, [`Disk`] and
//! [`File`], so that the store can be tested against disk failures. [`Real`] is the operating
//! system's file system. [`Sim`] is an in-memory disk for deterministic simulation: it loses
//! unsynced data, tears writes at sector boundaries, fills up, flips bits and fails on demand, all
//! reproducibly from a seed. The traits document what is durable when. `Sim` guarantees nothing
//! beyond that contract, so code that survives `Sim` relies only on the contract.
//!
//! The crate defines no file format, reads no clock, starts no thread and depends on no other revd
//! crate. Some functions are unrelated to files: [`request_short_time_slices`], for threads that
//! wait for a disk, and [`address_space_limit`], for code that maps files.
//!
//! ```
//! use std::path::Path;
//! use std::sync::Arc;
//! use revd_disk::{Access, Disk, Error, Open, Sim};
//!
//! /// Replaces a small file so that a crash leaves the old content or the new one.
//! fn replace(disk: &dyn Disk, dir: &Path, content: &[u8]) -> Result<(), Error> {
//!     let (temporary, path) = (dir.join("note.tmp"), dir.join("note"));
//!     let file = disk.open(&temporary, Open::either(Access::Buffered))?;
//!     file.truncate(0)?;
//!     file.write_at(content, 0)?;
//!     file.sync_data()?;
//!     disk.rename(&temporary, &path)?;
//!     disk.sync_dir(dir)
//! }
//!
//! let (sim, dir) = (Sim::new(42), Path::new("/data"));
//! sim.create_dir(dir)?;
//! replace(&sim, dir, b"old")?;
//! // Cut the power in the middle of each step of a replacement.
//! for step in 0..6 {
//!     let disk = sim.fork();
//!     disk.crash_at(disk.operations() + step);
//!     let _ = replace(&disk, dir, b"new");
//!     disk.recover(step);
//!     let mut content = [0; 3];
//!     disk.open(&dir.join("note"), Open::read())?.read_exact_at(&mut content, 0)?;
//!     assert!(&content == b"old" || &content == b"new");
//! }
//! # Ok::<(), Error>(())
//! ```
//!
//! # Invariants
//!
//! - After a failed sync, every later write or sync through that handle fails. The kernel marks the
//!   lost pages as clean, so a second sync would report success without having written them.
//! - Mapped and positional reads return the same bytes, on both [`Real`] and [`Sim`].
//! - `unsafe` code exists only in the modules `mapping` (the one unsafe function,
//!   [`Mapping::slice`], and the signal handler of [`report_bus_errors`]), and `system` (system
//!   calls and a CPU hint).

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod disk;
mod file;
mod replace;

mod error;

mod buffer;
mod mapping;
mod system;

mod in_process;
mod real;

mod sim;

pub use buffer::Buffer;
pub use disk::{Access, Create, Disk, Lock, Open};
pub use error::{Error, Kind, Operation};
pub use file::File;
pub use mapping::{Mapping, address_space_limit, report_bus_errors};
pub use real::Real;
pub use replace::{replace_file, replace_file_with};
pub use sim::{Chances, Effect, Fault, Sim, Survivors};
pub use system::{
    free_bytes, release_free_memory, request_default_time_slices, request_short_time_slices,
};

/// For revd's other crates. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::mapping::has_address_space;
    pub use crate::system::{can_change_scheduling, prefetch_line, prefetch_lines, shares_blocks};
}

/// The unit of direct writes, in bytes: the size of a file system block. A memory page may be
/// larger, such as 16 KiB on a Mac.
pub const BLOCK: usize = 4096;

/// The unit that a disk writes atomically, in bytes. Real disks may have larger sectors, and then
/// tear fewer writes.
pub const SECTOR: usize = 512;

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
