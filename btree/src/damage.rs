//! Describes the parts of a file that cannot be read.

use std::ops::Range;

use crate::{Key, Table, Tree};

/// An unreadable part of a file. Exhaustive, because only `revd-mvcc` of this version uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// What it has held.
    pub place: Place,
    /// The text of the error.
    pub cause: String,
}

/// See [`Damage`]. Exhaustive, because the store must report each kind of loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The value of the record with this key and this head.
    Value(Key, Vec<u8>),
    /// All records in this range.
    Records(Range<Key>),
    /// Some rows from this key on.
    Rows(Table, Key),
}

/// The damaged nodes and large values that reads have found since the file was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadFaults {
    /// Those that were written again with their original bytes. The disk may be failing.
    pub repaired: u64,
    /// The others. One counts again after a scrub could read it, or after 1,024 further ones.
    pub unreadable: u64,
}

impl Tree {
    /// Counts the damage that the writer and all readers have found.
    #[must_use]
    pub fn read_faults(&self) -> ReadFaults {
        self.pages.read_faults()
    }
}

/// Makes the next read of each node and large value compare its checksum, even if it is cached.
pub fn verify_next_reads(tree: &Tree) {
    tree.pages.invalidate_all();
}
