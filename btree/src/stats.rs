//! Statistics for monitoring a B+tree file.

use crate::Tree;
use crate::format::BLOCK_BYTES;
use crate::inner::level_of;

/// Statistics about a file and its writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The number of the last durable checkpoint.
    pub sequence: u64,
    /// Length of the file.
    pub file_bytes: u64,
    /// Bytes of the blocks in use by the last durable checkpoint or the one in progress.
    pub used_bytes: u64,
    /// Free bytes that have disk space allocated.
    pub free_bytes: u64,
    /// Free bytes that use no disk space: holes in the file.
    pub hole_bytes: u64,
    /// Bytes that the tree no longer uses, but that a pin or the checkpoint before the last still
    /// needs.
    pub retired_bytes: u64,
    /// The part of `retired_bytes` that only pins, or processes that read the file, still need.
    pub pinned_bytes: u64,
    /// The reserve: free bytes that only deletes, sweeps and checkpoints may use.
    pub reserve_bytes: u64,
    /// The part of `free_bytes` that only [`Tree::keep_spare`] keeps.
    pub spare_bytes: u64,
    /// Estimated size of the next checkpoint in bytes.
    pub dirty_bytes: u64,
    /// Records appended, and rows put or deleted, since the last checkpoint began.
    pub dirty_records: u64,
    /// The number of blocks in [`Stats::used_bytes`].
    pub used_pages: u64,
    /// Inner levels of the history; 0 while the commit record lists all leaves.
    pub depth: u64,
    /// Closed leaves of the history.
    pub leaves: u64,
    /// Bytes of the blocks of all closed leaves. `filled_bytes` divided by this is their fill
    /// level.
    pub leaf_bytes: u64,
    /// Bytes in use within these blocks.
    pub filled_bytes: u64,
    /// Closed leaves of the history that no inner node lists.
    pub recent_leaves: u64,
    /// Records in the history.
    pub records: u64,
    /// Rows in all tables.
    pub rows: u64,
    /// True while a checkpoint is in progress.
    pub checkpointing: bool,
    /// True if the file needs to grow, but cannot however much space the disk has: it has reached
    /// [`Options::map_bytes`](crate::Options::map_bytes), or the process lacks address space.
    pub is_at_size_limit: bool,
}

impl Stats {
    pub(crate) fn of(tree: &Tree) -> Stats {
        let bytes = |blocks: u64| blocks * BLOCK_BYTES as u64;
        let pending = tree.in_progress.as_ref().map(|in_progress| &in_progress.released);
        Stats {
            sequence: tree.sequence,
            dirty_bytes: tree.dirty_bytes(),
            dirty_records: tree.dirty.records,
            // If the root cannot be read, the depth does not matter.
            depth: level_of(&tree.base, &tree.pages, tree.epoch.scope()).map_or(0, u64::from),
            leaves: tree.leaves.count,
            leaf_bytes: bytes(tree.leaves.blocks),
            filled_bytes: tree.leaves.bytes,
            recent_leaves: tree.recent.len() as u64,
            records: tree.records,
            rows: tree.rows,
            checkpointing: tree.in_progress.is_some(),
            ..tree.allocator.stats(pending)
        }
    }
}

/// The reads of a tree that missed the page cache since it was opened, including readahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ColdReads {
    /// The requests to the disk. Adjacent nodes and values that are read ahead share one.
    pub requests: u64,
    /// The bytes of these requests.
    pub bytes: u64,
}
