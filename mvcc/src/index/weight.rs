//! The *weights* of the entries of a [`Map`](super::Map): counts that it sums per subtree, so that
//! it can count a range without visiting each entry.

use std::ops::{Add, Sub};

/// The default maximum number of entries per leaf.
pub(super) const LEAF_MAX: usize = 48;

/// Key counts for an entry or a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    /// Keys that exist in the newest state.
    pub(crate) live: u64,
    /// Keys whose newest record is a tombstone.
    pub(crate) deleted: u64,
    /// No record has a later revision, so `live` holds from this one on.
    pub(crate) newest: u64,
}

impl Weight {
    /// Whether this is a valid weight for entries whose exact weight is `exact`.
    pub(super) fn describes(self, exact: Self) -> bool {
        self == Self { newest: self.newest.max(exact.newest), ..exact }
    }
}

impl Add for Weight {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            deleted: self.deleted + other.deleted,
            newest: self.newest.max(other.newest),
        }
    }
}

impl Sub for Weight {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { live: self.live - other.live, deleted: self.deleted - other.deleted, ..self }
    }
}

/// An entry of a [`Map`](super::Map).
pub(crate) trait Weighted: Copy {
    /// The maximum number of entries per leaf.
    const LEAF_MAX: usize = LEAF_MAX;

    fn weight(&self) -> Weight {
        Weight { live: 1, ..Weight::default() }
    }
}

/// Makes the map a set of keys. The entries take no memory, so larger leaves reduce the per-node
/// overhead.
impl Weighted for () {
    const LEAF_MAX: usize = 128;
}
