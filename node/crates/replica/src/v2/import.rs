//! Imports the v2 store from an etcd data directory.
//!
//! Each member imports independently, from its own snapshot and the log after it. etcd's members
//! take snapshots at different indexes, so a change may be in one member's snapshot but in
//! another's log. Both members must arrive at the same store:
//!
//! - A [`V2Import`] replays etcd's log with etcd's indexes. For each replayed entry, revd writes
//!   the resulting changes to v2 keys and directories ([`Inherited`]) to its Raft log, rather than
//!   the original request.
//! - No events are kept from before the import, because each member would have a different subset.
//! - When the first leader after the import starts its term, the v2 index jumps past any index that
//!   clients can have seen. A client that watches from an older index is told that the history was
//!   cleared, and must re-read.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use revd_btree::Key;
use revd_mvcc::store::Fatal;
use revd_mvcc::{self as mvcc};

use super::change::Plan;
use super::rows::{self, StateRow};
use super::{Change, FIRST_INDEX, Moment, Node, Operation, Path, State, Store};

/// How far the index jumps. Clients have also seen the indexes of deletions and membership changes,
/// which the remaining nodes do not reveal.
const INDEX_JUMP: u64 = 1_000_000;

/// The effect that a change made by etcd had on the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    /// The removed nodes, each with its whole subtree.
    pub gone: Vec<Path>,
    /// The written nodes, in their new state.
    pub nodes: Vec<Node>,
    /// The index of the change.
    pub index: u64,
}

/// The v2 store of an etcd member, while its log is replayed for an import.
#[derive(Clone, Debug)]
pub struct V2Import {
    state: State,
    expiring: BTreeSet<(Moment, Path)>,
}

impl V2Import {
    /// Creates an empty store at `index`.
    #[must_use]
    pub fn new(index: u64) -> Self {
        Self { state: State { index, ..State::default() }, expiring: BTreeSet::new() }
    }

    /// Adds a node from etcd's snapshot, with its created and modified indexes. A node without a
    /// value is a directory.
    pub fn add(
        &mut self,
        path: Path,
        value: Option<Bytes>,
        expires: Option<Moment>,
        (created, modified): (u64, u64),
    ) {
        let (is_dir, written) = (value.is_none(), modified);
        let node = Arc::new(Node { path, value, is_dir, expires, created, modified, written });
        self.state.take(&mut self.expiring, Vec::new(), vec![node]);
    }

    /// Adds a node from a backup of revd.
    ///
    /// # Errors
    /// If it cannot be decoded.
    pub fn add_encoded(&mut self, row: &[u8]) -> Result<(), prost::DecodeError> {
        let node = Node::from(<rows::NodeRow as prost::Message>::decode(row)?);
        self.state.index = self.state.index.max(node.written);
        self.state.take(&mut self.expiring, Vec::new(), vec![Arc::new(node)]);
        Ok(())
    }

    /// Whether there are no nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.nodes.below(&Path::default()).next().is_none()
    }

    /// Skips indexes that etcd used for changes outside the v2 keys.
    pub const fn skip(&mut self, count: u64) {
        self.state.index += count;
    }

    /// Applies a change and returns its effect. `None` if it failed or changed nothing.
    pub fn change(&mut self, change: &Change) -> Option<Inherited> {
        let mut inherited = Inherited::default();
        loop {
            let plan = match change.operation {
                Operation::Expire => self.state.expiry(change.at, &self.expiring),
                _ => self.state.plan(change).ok()?,
            };
            if plan.index == self.state.index {
                break;
            }
            for node in &plan.removed {
                let is_replaced = plan.added.iter().any(|added| added.path == node.path);
                let is_covered = inherited.gone.last().is_some_and(|gone| node.path.is_below(gone));
                if !is_replaced && !is_covered {
                    inherited.gone.push(node.path.clone());
                }
            }
            inherited.nodes.extend(plan.added.iter().map(|node| Node::clone(node)));
            inherited.index = plan.index;
            self.state.index = plan.index;
            self.state.take(&mut self.expiring, plan.removed, plan.added);
            // One plan expires a limited number of nodes, so only an expiry needs more rounds.
            if change.operation != Operation::Expire {
                break;
            }
        }
        (inherited.index > 0).then_some(inherited)
    }

    /// The rows for the new member's tree.
    pub(crate) fn rows(&self) -> Vec<(Key, Vec<u8>)> {
        let nodes: Vec<Arc<Node>> = self.state.nodes.below(&Path::default()).cloned().collect();
        let state = StateRow { index: self.state.index, cleared: 0, is_imported: true };
        rows::all(state, &nodes)
    }
}

impl State {
    /// Plans the replay of a change made by etcd.
    pub(super) fn plan_import(&self, inherited: &Inherited) -> Plan {
        let Inherited { gone, nodes, index } = inherited;
        let gone = gone.iter().flat_map(|path| {
            let node = self.nodes.get(path);
            node.into_iter().flat_map(|node| std::iter::once(node).chain(self.nodes.below(path)))
        });
        let replaced = nodes.iter().filter_map(|node| self.nodes.get(&node.path));
        Plan {
            removed: gone.chain(replaced).cloned().collect(),
            added: nodes.iter().cloned().map(Arc::new).collect(),
            index: (*index).max(self.index + 1),
            ..Plan::default()
        }
    }
}

impl Store {
    /// Completes an import, if one is pending, by making the index jump.
    ///
    /// # Errors
    /// A storage error. After [`Fatal::Full`] nothing has changed.
    pub(crate) fn finish_import(&mut self, store: &mut mvcc::Store) -> Result<(), Fatal> {
        if !self.is_imported {
            return Ok(());
        }
        let newest = self.state.nodes.below(&Path::default()).map(|node| node.modified).max();
        let (index, cleared) =
            newest.map_or((FIRST_INDEX, 0), |newest| (newest + INDEX_JUMP, newest + INDEX_JUMP));
        rows::put_state(store, StateRow { index, cleared, is_imported: false })?;
        Arc::make_mut(&mut self.state).index = index;
        (self.cleared, self.is_imported, self.is_new) = (cleared, false, true);
        Ok(())
    }
}
