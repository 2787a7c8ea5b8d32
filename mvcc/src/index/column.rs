//! Storage for the values in a [`Map`](super::Map) leaf, and their *weights*: counts that the map
//! sums per subtree, so that it can count a range without visiting each value.

use std::ops::{Add, Deref, DerefMut, Sub};

/// The default maximum number of entries per leaf.
pub(super) const LEAF_MAX: usize = 48;

/// Record counts for an entry or a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    /// Keys that exist in the newest state.
    pub(crate) live: u64,
    /// All other records: older versions and tombstones.
    pub(crate) historical: u64,
    /// No record has a later revision, so `live` holds from this one on.
    pub(crate) newest: u64,
}

impl Weight {
    pub(crate) fn records(self) -> u64 {
        self.live + self.historical
    }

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
            historical: self.historical + other.historical,
            newest: self.newest.max(other.newest),
        }
    }
}

impl Sub for Weight {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            live: self.live - other.live,
            historical: self.historical - other.historical,
            ..self
        }
    }
}

/// The entries (values) of one [`Map`](super::Map) leaf, which stores them apart from its keys.
///
/// This is a trait rather than an array, so that an implementation can keep side data for its
/// entries.
pub(crate) trait Column: Clone + Default {
    /// A single entry.
    type Entry;

    /// The maximum number of entries per leaf.
    const LEN_MAX: usize;

    /// The number of entries.
    fn len(&self) -> usize;
    /// The weight of the entry at `at`.
    fn weight(&self, at: usize) -> Weight;
    /// Whether that entry was live at `revision`.
    fn was_live(&self, at: usize, _revision: u64) -> bool {
        self.weight(at).live > 0
    }
    /// Starts to load the entries into the CPU cache.
    fn prefetch(&self) {}
    /// Inserts an entry before the one at `at`.
    fn insert(&mut self, at: usize, entry: Self::Entry);
    /// Replaces an entry.
    fn replace(&mut self, at: usize, entry: Self::Entry);
    /// Removes an entry.
    fn remove(&mut self, at: usize);
    /// Removes and returns the entries from `at` on. The capacity stays.
    fn split_off(&mut self, at: usize) -> Self;
    /// Frees the capacity beyond `len` entries.
    fn shrink_to(&mut self, len: usize);
    /// Appends the entries of another column.
    fn append(&mut self, right: &Self);
}

/// A reference to an entry in its column.
#[derive(Debug)]
pub(crate) struct EntryRef<'a, C> {
    pub(super) column: &'a C,
    pub(super) at: usize,
}

impl<C> Clone for EntryRef<'_, C> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<C> Copy for EntryRef<'_, C> {}

/// A mutable reference to an entry in its column.
#[derive(Debug)]
pub(crate) struct EntryMut<'a, C> {
    pub(super) column: &'a mut C,
    pub(super) at: usize,
}

impl<C: Column> EntryMut<'_, C> {
    pub(crate) fn as_ref(&self) -> EntryRef<'_, C> {
        EntryRef { column: self.column, at: self.at }
    }

    /// Replaces this entry.
    pub(crate) fn replace(&mut self, entry: C::Entry) {
        self.column.replace(self.at, entry);
    }
}

/// An entry that needs no side data in its column.
pub(crate) trait Plain: Clone {
    /// The maximum number of entries per leaf.
    const LEAF_MAX: usize = LEAF_MAX;

    /// The weight of the entry.
    fn weight(&self) -> Weight {
        Weight { live: 1, ..Weight::default() }
    }
}

/// Makes the map a set of keys. The entries take no memory, so larger leaves reduce the per-node
/// overhead.
impl Plain for () {
    const LEAF_MAX: usize = 128;
}

impl<E: Plain> Column for Vec<E> {
    type Entry = E;

    const LEN_MAX: usize = E::LEAF_MAX;

    fn len(&self) -> usize {
        self.len()
    }

    fn weight(&self, at: usize) -> Weight {
        self[at].weight()
    }

    fn insert(&mut self, at: usize, entry: E) {
        insert_tight(self, at, entry);
    }

    fn replace(&mut self, at: usize, entry: E) {
        self[at] = entry;
    }

    fn remove(&mut self, at: usize) {
        self.remove(at);
    }

    fn split_off(&mut self, at: usize) -> Self {
        self.split_off(at)
    }

    fn shrink_to(&mut self, len: usize) {
        self.shrink_to(len);
    }

    fn append(&mut self, right: &Self) {
        self.extend_from_slice(right);
    }
}

impl<E> Deref for EntryRef<'_, Vec<E>> {
    type Target = E;

    fn deref(&self) -> &E {
        &self.column[self.at]
    }
}

impl<E> Deref for EntryMut<'_, Vec<E>> {
    type Target = E;

    fn deref(&self) -> &E {
        &self.column[self.at]
    }
}

impl<E> DerefMut for EntryMut<'_, Vec<E>> {
    fn deref_mut(&mut self) -> &mut E {
        &mut self.column[self.at]
    }
}

/// Inserts without doubling the capacity as `Vec` does, because most nodes are filled once, copied,
/// and then kept for a long time.
pub(super) fn insert_tight<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(4);
    }
    items.insert(at, item);
}
