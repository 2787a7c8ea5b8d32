//! Removes compacted records, in bounded steps and at the pace of the writes.
//!
//! A compaction only raises the *floor*. The records that no read can need any more are then
//! *garbage*, which a *pass* removes in two phases:
//!
//! 1. The *trim* takes them from the front of the index's queue, and the deleted keys from its map.
//!    It lists each as *dead* in its [span](spans). That reads nothing from the file.
//! 2. A [scan] lists the dead records of the regions that have enough, and *sweeps* rewrite their
//!    leaves. The two alternate, so that a leaf that the scan had to read is not read again. The
//!    other regions keep their dead records, which are *postponed*.
//!
//! A pass is due when the garbage reaches its [allowance](pace), or when one is requested. A store
//! that records hashes requests one for each compaction, whose scan computes etcd's `HashKV`. That
//! covers the whole history, but the scan reads only the spans that have changed, and combines the
//! checksums of the others.
//!
//! While no pass has work, the same jobs carry out a [repack].
//!
//! The tree has none of this state. Opening a store rebuilds or loads it together with the index.

mod checksum;
mod garbage;
mod job;
mod pace;
mod pass;
mod repack;
mod scan;
mod sizes;
mod spans;
mod unreadable;

pub(crate) use garbage::Garbage;
pub(crate) use job::{Step, StepResult};
pub use job::{SweepJob, SweepJobResult};
pub(crate) use pace::Allowance;
pub(crate) use pass::{Compaction, Phase};
pub(crate) use repack::{REPACK_STEP_BYTES, Repack};
use scan::{PassHash, Scan, ScanResult};
#[cfg(feature = "db")]
pub(crate) use sizes::Sizes;
pub(crate) use spans::Spans;
