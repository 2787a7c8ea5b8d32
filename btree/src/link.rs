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
    /// The present or future place on disk of a node in memory.
    pub(crate) fn home(&self) -> Option<&Home> {
        match self {
            Link::Empty | Link::Disk(_) => None,
            Link::Leaf(leaf) => Some(&leaf.home),
            Link::Rows(rows) => Some(&rows.home),
            Link::Inner(inner) => Some(&inner.home),
        }
    }

    /// The node's place on disk, if it has been written.
    pub(crate) fn pointer(&self) -> Option<Pointer> {
        match self {
            Link::Disk(pointer) => Some(*pointer),
            _ => self.home()?.pointer(),
        }
    }

    /// The present or future blocks of the node on disk.
    pub(crate) fn run(&self) -> Option<Run> {
        match self {
            Link::Disk(pointer) => Some(pointer.run()),
            _ => self.home()?.run(),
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

/// The place on disk of a node or extent that was made in memory. The writer assigns the blocks
/// when it begins a checkpoint. The thread that writes the checkpoint adds the checksum.
///
/// A clone has no place, because a cloned node will differ from the one on disk.
#[derive(Debug, Default)]
pub(crate) struct Home {
    place: OnceLock<(u32, u16)>,
    crc: OnceLock<u32>,
}

impl Clone for Home {
    fn clone(&self) -> Home {
        Home::default()
    }
}

impl Home {
    /// The home of a node that is already on disk.
    pub(crate) fn of(pointer: Pointer) -> Home {
        let home = Home::default();
        home.settle(pointer.run());
        home.seal(pointer.crc);
        home
    }

    /// Assigns the blocks.
    pub(crate) fn settle(&self, run: Run) {
        let blocks =
            u16::try_from(run.blocks).expect("a node or large value has at most 2^14 blocks");
        assert!(
            self.place.set((run.block, blocks)).is_ok(),
            "cannot assign block {} to a node that already has blocks: {:?}",
            run.block,
            self.place
        );
    }

    /// Adds the checksum. A node is written again only after a full disk, and with the same bytes.
    pub(crate) fn seal(&self, crc: u32) {
        let sealed = *self.crc.get_or_init(|| crc);
        assert!(sealed == crc, "two different nodes were written at {:?}", self.place);
    }

    /// True if blocks are assigned.
    pub(crate) fn is_settled(&self) -> bool {
        self.place.get().is_some()
    }

    pub(crate) fn run(&self) -> Option<Run> {
        let (block, blocks) = *self.place.get()?;
        Some(Run { block, blocks: u32::from(blocks) })
    }

    pub(crate) fn pointer(&self) -> Option<Pointer> {
        let (block, blocks) = *self.place.get()?;
        Some(Pointer { block, blocks, crc: *self.crc.get()? })
    }
}

/// The effect of changes since the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Blocks of the last or the outstanding checkpoint that the tree no longer uses.
    pub(crate) retired: Vec<Run>,
    /// An estimate of the blocks that the next checkpoint needs for nodes in memory.
    pub(crate) dirty_blocks: u64,
}

impl Changes {
    /// Records that the node of a link has left the tree.
    pub(crate) fn retire(&mut self, link: &Link) {
        self.retired.extend(link.run());
    }
}
