//! The in-memory key index (etcd's `treeIndex`): maps each key to the revisions of its records.
//!
//! | type | purpose |
//! | --- | --- |
//! | [`Map`] | persistent B+tree with counted subtrees |
//! | [`Entries`] | the index entries in one leaf |
//! | [`RecentChanges`] | recently created and deleted keys |
//! | [`IndexBuilder`] | builds the index from all records, when a store is opened |
//! | [`EntryDecoder`] | builds it from an image instead |
//!
//! The same map type also holds the leases and their keys.
//!
//! Readers need an immutable state while the writer continues, so nodes are copy-on-write. The
//! writer changes them in place unless a reader holds a copy of the root. A leaf holds many keys in
//! one buffer, and their entries in one array. Typical persistent trees have one node per key
//! instead. That would cost two pointers, a reference count and an allocation per key, and each
//! write would copy a logarithmic number of nodes scattered across memory.
//!
//! A concurrent skip list (crossbeam's) has no counts, needs 1.7 times the memory, and takes twice
//! as long per insertion and three times per lookup. A small layer of recent keys saves no copies,
//! because its merge reaches most leaves.
//!
//! Measured with keys of 16 to 40 bytes, the overhead per key is 40 bytes if the keys were written
//! in order, and 44 bytes if they were written in random order. That is a 32-byte entry, a 4-byte
//! end offset (none if all keys in a leaf have the same length), and a share of the nodes, which
//! random writes leave about 67% full. Opening adds a seventh, as room for new keys. Each older
//! version of a key takes 12 bytes, or at most 22 bytes if the key has more than 12 versions.

mod buffer;
mod column;
mod entry;
mod image;
mod keys;
mod leaves;
mod load;
mod map;
mod older;
mod position;
mod recent;

#[cfg(test)]
mod memory_tests;

pub(crate) use column::Plain;
pub(crate) use entry::{Entries, Entry, KeyEntry, TrimResult, Version};
pub(crate) use image::{EntryDecoder, encode_entry};
#[cfg(feature = "db")]
pub(crate) use keys::leading;
pub(crate) use load::{IndexBuilder, NewRecord};
pub(crate) use map::Map;
pub use map::PREFETCH_KEYS;
pub(crate) use position::{PackedPos, RecordPos, from_class, to_class};
pub(crate) use recent::RecentChanges;
