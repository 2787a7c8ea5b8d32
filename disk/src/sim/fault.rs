//! Targeted fault injection: which operations a [`Fault`] matches, and its [`Effect`].

use std::path::Path;

use crate::Operation;

/// A fault to inject into matching operations: see [`Sim::inject`](super::Sim::inject).
///
/// ```
/// use revd_disk::{Effect, Fault, Operation};
///
/// // The third write to a file whose path contains ".wal" fails, and no other.
/// let fault = Fault::new(Operation::Write, Effect::Io).on(".wal").after(2);
/// # let _ = fault;
/// ```
#[derive(Clone, Debug)]
#[must_use = "a fault does nothing until it is injected"]
pub struct Fault {
    operation: Operation,
    effect: Effect,
    path: String,
    skip: u64,
    times: u64,
}

/// What a fault does to the operation that it hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// The operation fails with an I/O error and does nothing. A failed sync permanently loses an
    /// arbitrary subset of the pending sectors: reads still return them, as from a page cache, but
    /// no later sync writes them.
    Io,
    /// The operation fails because the disk is full.
    Full,
    /// A write fails with an input/output error after writing an arbitrary subset of its sectors.
    Torn,
    /// A write or sync reports success and does nothing.
    Lost,
    /// A write reports success, but writes to this offset.
    Misdirected(u64),
    /// A write reports success, but swaps its first and its last block. A write of less than two
    /// blocks is not affected.
    Swapped,
    /// A write fails because the disk is full, as with [`Effect::Full`], but writes this many bytes
    /// first. A direct write stops at a block boundary.
    Short(u64),
    /// One stored bit of the file flips. The operation itself continues.
    Rot,
    /// The operation takes this many nanoseconds longer, as counted by
    /// [`Sim::busy`](super::Sim::busy), and continues.
    Slow(u64),
}

impl Effect {
    /// True if the effect does not determine the result of the operation, so that other faults can
    /// apply too.
    pub(super) fn is_additional(self) -> bool {
        matches!(self, Effect::Rot | Effect::Slow(_))
    }
}

impl Fault {
    /// A fault that hits the next `operation`, once.
    pub fn new(operation: Operation, effect: Effect) -> Fault {
        Fault { operation, effect, path: String::new(), skip: 0, times: 1 }
    }

    /// Restricts the fault to paths that contain `part`.
    pub fn on(mut self, part: &str) -> Fault {
        self.path = part.to_owned();
        self
    }

    /// Skips the first `skip` operations that match.
    pub fn after(mut self, skip: u64) -> Fault {
        self.skip = skip;
        self
    }

    /// Applies the fault `times` times instead of once.
    pub fn times(mut self, times: u64) -> Fault {
        self.times = times;
        self
    }

    /// Applies the fault until [`Sim::heal`](super::Sim::heal) or the next power loss.
    pub fn forever(self) -> Fault {
        self.times(u64::MAX)
    }

    pub(super) fn effect(&self) -> Effect {
        self.effect
    }

    /// Counts a matching operation. Returns the effect if the fault applies to it.
    pub(super) fn strike(&mut self, operation: Operation, path: &Path) -> Option<Effect> {
        if self.operation != operation || !path.to_string_lossy().contains(&self.path) {
            return None;
        }
        if self.skip > 0 {
            self.skip -= 1;
            return None;
        }
        self.times = self.times.checked_sub(1)?;
        Some(self.effect)
    }
}
