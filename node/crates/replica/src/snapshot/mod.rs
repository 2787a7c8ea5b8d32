//! Raft snapshots: a member's whole state, streamed to a follower that needs entries which are no
//! longer in the log.
//!
//! ```text
//!  the leader                                    the lagging follower
//!
//!  Machine::export ─► Outgoing ── chunks ─► Incoming ─► Received
//!                      │                                 │ Received::raft_message
//!   Consensus::sent ◄──┘                                 ▼
//!                                   Consensus::handle ─► Output::install
//!                                                        │
//!                    Machine::install ─► InstallJob ─► Machine::installed
//!                                                        │
//!                                               Consensus::installed
//! ```
//!
//! [`revd_mvcc::store::Export`] produces the stream, which includes a
//! [`CheckpointMeta`](crate::CheckpointMeta) with the log position and the configuration. The
//! caller transfers the chunks with [`Outgoing`] and [`Incoming`], on any thread, while consensus
//! and the state machine keep running.
//!
//! A received snapshot is verified and durable, in a file next to the database file, before Raft
//! learns of it. It replaces the database file and the WAL in three steps, each durable before the
//! next: the file is renamed, the directory is synced, and the WAL is reset to start after the
//! snapshot. A crash between these steps leaves the new database file with the old WAL, and
//! [`recover`](crate::recover) completes the installation. Leftovers of an unfinished transfer are
//! deleted at the next start.

mod incoming;
mod install;
mod outgoing;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_disk::Disk;

pub use crate::error::causes::ReceiveError;
pub use incoming::{Incoming, Received};
pub use install::{InstallJob, Installation, Installed};
pub use outgoing::{Outgoing, Start};

/// The name of the tree's file in the data directory.
pub(crate) const TREE_FILE: &str = "tree";

/// The location of a member's tree, and the options to open it. All clones refer to the same file.
#[derive(Clone, Debug)]
pub struct TreeFile {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    pub(crate) options: revd_mvcc::store::StoreOptions,
    is_claimed: Arc<AtomicBool>,
}

/// Exclusive use of the file for incoming snapshots, from the first chunk until installation.
#[derive(Debug)]
struct Claim(Arc<AtomicBool>);

impl TreeFile {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        mut options: revd_mvcc::store::StoreOptions,
    ) -> Self {
        // The WAL keeps the entries since the previous checkpoint, and recovery checks that it
        // does.
        options.allows_fallback = true;
        Self { disk, path, options, is_claimed: Arc::default() }
    }

    /// Claims the file; `None` while another claim exists.
    fn claim(&self) -> Option<Claim> {
        let was_claimed = self.is_claimed.swap(true, Ordering::AcqRel);
        (!was_claimed).then(|| Claim(Arc::clone(&self.is_claimed)))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}
