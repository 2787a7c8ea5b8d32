//! References to B+tree nodes. A [`Link`] refers to a root node or to a child of an inner node,
//! whether that node is on disk or only in memory.

use std::sync::{Arc, OnceLock};

use crate::format::{Pointer, Run};
use crate::inner::MemInner;
use crate::leaf::MemLeaf;
use crate::rows::MemRows;

/// A link to a child, or to the root of a tree.
#[derive(Clone, Debug, Default)]
pub(crate) enum Link {
    /// An empty tree.
    #[default]
    Empty,
    /// A node in a durable checkpoint.
    Disk(Pointer),
    /// A closed leaf of the history that is not in a durable checkpoint yet.
    Leaf(Arc<MemLeaf>),
    /// A leaf of a table that is not in a durable checkpoint yet.
    Rows(Arc<MemRows>),
    /// An inner node that is not in a durable checkpoint yet.
    Inner(Arc<MemInner>),
}

impl Link {
    /// The location that a checkpoint assigns to a node in memory. `None` for other links.
    pub(crate) fn location(&self) -> Option<&DiskLocation> {
        match self {
            Link::Empty | Link::Disk(_) => None,
            Link::Leaf(leaf) => Some(&leaf.location),
            Link::Rows(rows) => Some(&rows.location),
            Link::Inner(inner) => Some(&inner.location),
        }
    }

    /// The pointer to the node, if it has been written.
    pub(crate) fn pointer(&self) -> Option<Pointer> {
        match self {
            Link::Disk(pointer) => Some(*pointer),
            _ => self.location()?.pointer(),
        }
    }

    /// The node's blocks, if it has been assigned any. They may not be written yet.
    pub(crate) fn run(&self) -> Option<Run> {
        match self {
            Link::Disk(pointer) => Some(pointer.run()),
            _ => self.location()?.run(),
        }
    }

    /// True if both links lead to the same node, even if one leads to its copy in memory and the
    /// other to its copy on disk.
    pub(crate) fn is_same(&self, other: &Link) -> bool {
        match (self, other) {
            (Link::Empty, Link::Empty) => true,
            (Link::Leaf(a), Link::Leaf(b)) => Arc::ptr_eq(a, b),
            (Link::Rows(a), Link::Rows(b)) => Arc::ptr_eq(a, b),
            (Link::Inner(a), Link::Inner(b)) => Arc::ptr_eq(a, b),
            _ => self.pointer().is_some() && self.pointer() == other.pointer(),
        }
    }
}

/// Where a node or extent in memory is stored on disk. It is set in two steps: the writer assigns
/// the blocks when it begins a checkpoint, and the thread that writes them adds the checksum.
///
/// A clone is unassigned, because a node is cloned only to be changed.
#[derive(Debug, Default)]
pub(crate) struct DiskLocation {
    /// The first block and the number of blocks.
    assigned: OnceLock<(u32, u16)>,
    crc: OnceLock<u32>,
}

impl Clone for DiskLocation {
    fn clone(&self) -> DiskLocation {
        DiskLocation::default()
    }
}

impl DiskLocation {
    /// The location of a node that is already on disk.
    pub(crate) fn of(pointer: Pointer) -> DiskLocation {
        let location = DiskLocation::default();
        location.assign(pointer.run());
        location.set_checksum(pointer.crc);
        location
    }

    pub(crate) fn assign(&self, run: Run) {
        let blocks =
            u16::try_from(run.blocks).expect("a node or large value has at most 2^14 blocks");
        assert!(
            self.assigned.set((run.block, blocks)).is_ok(),
            "cannot assign block {} to a node that already has blocks: {:?}",
            run.block,
            self.assigned
        );
    }

    /// Sets the checksum. A retry after a full disk sets it again, to the same value.
    pub(crate) fn set_checksum(&self, crc: u32) {
        let stored = *self.crc.get_or_init(|| crc);
        assert!(stored == crc, "two different nodes were written at {:?}", self.assigned);
    }

    pub(crate) fn is_assigned(&self) -> bool {
        self.assigned.get().is_some()
    }

    pub(crate) fn run(&self) -> Option<Run> {
        let (block, blocks) = *self.assigned.get()?;
        Some(Run { block, blocks: u32::from(blocks) })
    }

    pub(crate) fn pointer(&self) -> Option<Pointer> {
        let (block, blocks) = *self.assigned.get()?;
        Some(Pointer { block, blocks, crc: *self.crc.get()? })
    }
}

/// The effect of changes since the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Blocks of the last durable or the pending checkpoint that the tree no longer uses.
    pub(crate) retired: Vec<Run>,
    /// An estimate of the blocks that the next checkpoint needs for inner nodes and table leaves.
    pub(crate) dirty_blocks: u64,
}

impl Changes {
    /// Records that the node of a link has left the tree.
    pub(crate) fn retire(&mut self, link: &Link) {
        self.retired.extend(link.run());
    }
}
