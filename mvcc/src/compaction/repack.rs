//! Decides when the leaves are *repacked*, which removes the padding that sweeps leave in them.
//!
//! A sweep rewrites only the leaves that lose records, so scattered overwrites leave up to a block
//! unused in each. Removing that costs as much as copying the store, and is therefore done only on
//! request: when space is short, or for a defragmentation.

use std::ops::Range;

use revd_btree::{Key, Stats, SweepResult};

/// The size of one step. Its leaves are rewritten if that saves a block, which is 1/64 of them.
pub(crate) const REPACK_STEP_BYTES: usize = 256 << 10;

/// Less padding than this part of the store is not worth reading all of it.
const PADDING_ONE_IN: u64 = 64;

#[derive(Debug)]
pub(crate) struct Repack {
    /// The padding of the leaves that were swept since the last repack began, or of all leaves if
    /// there was none since opening. So it is at least what another repack would save.
    padding_bytes: u64,
    /// What the running repack has yet to visit. It ends although records are appended.
    keys: Option<Range<Key>>,
}

impl Repack {
    pub(crate) fn new(tree: &Stats) -> Self {
        Self { padding_bytes: padding_of(tree), keys: None }
    }

    /// Counts the padding of sweeps, which are applied to `tree`.
    pub(crate) fn swept(&mut self, padding_bytes: u64, tree: &Stats) {
        self.padding_bytes = padding_of(tree).min(self.padding_bytes + padding_bytes);
    }

    /// Starts to repack the keys before `end`, if that may save more than `allowed` of the `used`
    /// bytes.
    pub(crate) fn start(&mut self, allowed: u64, used: u64, end: Key) -> bool {
        let is_due = self.keys.is_none() && self.padding_bytes > allowed.max(used / PADDING_ONE_IN);
        if is_due {
            *self = Self { padding_bytes: 0, keys: Some(Key::MIN..end) };
        }
        is_due
    }

    /// Where the next step starts, if a repack is running.
    pub(crate) fn next(&self) -> Option<Key> {
        self.keys.as_ref().map(|keys| keys.start)
    }

    /// Continues after a step. Without a result, the repack ends.
    pub(crate) fn advance(&mut self, step: Option<&SweepResult>) {
        let rest = step.and_then(SweepResult::next).zip(self.keys.take());
        self.keys = rest.map(|(next, keys)| next..keys.end).filter(|keys| !keys.is_empty());
    }
}

fn padding_of(tree: &Stats) -> u64 {
    tree.leaf_bytes.saturating_sub(tree.filled_bytes)
}
