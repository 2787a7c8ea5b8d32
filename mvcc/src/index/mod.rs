//! The in-memory key index (etcd's `treeIndex`): maps each key to the revisions of its records.
//!
//! | type | purpose |
//! | --- | --- |
//! | [`KeyIndex`] | the next two together |
//! | [`Map`] | persistent B+tree with counted subtrees, for the newest record of each key |
//! | [`Queue`] | all replaced records, in the order in which they become garbage |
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
//! Measured with keys of 16 to 40 bytes, the overhead per key is 44 bytes if the keys were written
//! in order, and 52 bytes if they were written in random order. That is a 32-byte entry, a 4-byte
//! end offset (none if all keys in a leaf have the same length), and a share of the nodes with
//! their [`heads`], which random writes leave about 67% full. Opening adds a seventh, as room for
//! new keys. Each older version of a key takes 20 bytes.

mod buffer;
mod entry;
mod heads;
mod image;
mod key_index;
mod keys;
mod leaves;
mod load;
mod map;
mod position;
mod queue;
mod recent;
mod weight;

#[cfg(test)]
mod memory_tests;

pub(crate) use entry::{Entry, KeyEntry, NewRecord, Version};
pub(crate) use image::{EntryDecoder, EntryEncoder};
pub(crate) use key_index::KeyIndex;
#[cfg(feature = "db")]
pub(crate) use keys::leading;
pub(crate) use load::IndexBuilder;
pub(crate) use map::Map;
pub use map::PREFETCH_KEYS;
pub(crate) use position::{PackedPos, RecordPos, from_class, to_class};
pub(crate) use queue::{Front, Queue};
pub(crate) use recent::RecentChanges;
pub(crate) use weight::Weighted;
