//! The store behind etcd's v2 API: a tree of files and directories, with a short event history.
//!
//! As in etcd, it is replicated alongside the v3 key space and shares nothing with it. It has its
//! own index, which increases with each change, as well as directories, nodes with a TTL, and an
//! event history for watchers. Storing these as v3 keys would expose them to v3 clients.
//!
//! ```text
//!  entry ──► Store::apply ──► plan ──► rows in database ──► State, Event ──► View ──► readers
//!                                                                              └────► watchers
//! ```
//!
//! * `change` defines the write operations and plans their effects.
//! * `nodes` is the sorted, copy-on-write collection of nodes.
//! * `rows` stores the nodes and events in the database.
//! * `watch` delivers events to watchers.
//! * `expiry` schedules the leader's TTL expiry proposals.
//! * `import` imports an etcd member's nodes.
//!
//! The store never reads a clock, so that all members apply an entry identically. Instead, the
//! member that receives a request records the arrival time and the node's expiry time in the log
//! entry.

mod change;
mod expiry;
mod import;
mod node;
mod nodes;
mod path;
mod payload;
mod rows;
mod watch;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Waker;

use parking_lot::{Mutex, RwLock};
use revd_mvcc::store::Fatal;
use revd_mvcc::{self as mvcc};

use crate::auth::Auth;
use crate::planted::{Bug, planted};
use change::Plan;
use nodes::{Cursor, Nodes};
use rows::{Rows, StateRow, Stored};
use watch::Hub;

pub use change::{Change, Delete, Expected, Operation, Reason, Refused, Rule, Write};
pub use expiry::Expiry;
pub use import::{Inherited, V2Import};
pub use node::{Action, Event, Moment, Node};
pub use path::Path;
pub(crate) use payload::Payload;
pub use rows::V2;
pub(crate) use rows::encoded_nodes;
pub use watch::{Watch, WatchOptions};

/// The index of a store that was never changed. A new single-member etcd starts here, too.
const FIRST_INDEX: u64 = 3;

/// The maximum number of events in the history, as in etcd.
const HISTORY_EVENTS_MAX: usize = 1_000;

/// The maximum total size of the history's rows. Only a single event may exceed it.
const HISTORY_BYTES_MAX: usize = 64 << 20;

/// The maximum size of a change. An event's row holds the old and the new value, and is limited to
/// 16 MiB.
pub(crate) const CHANGE_BYTES_MAX: usize = 4 << 20;

/// The maximum total length of the paths of a new node's ancestors; see [`Path::ancestor_bytes`].
/// Checked before a write is proposed, but not at apply time.
pub const ANCESTOR_BYTES_MAX: usize = 1 << 20;

/// All nodes as of one index. Clones share unchanged data.
#[derive(Clone, Debug)]
pub struct State {
    nodes: Nodes,
    index: u64,
}

impl Default for State {
    fn default() -> Self {
        Self { nodes: Nodes::default(), index: FIRST_INDEX }
    }
}

impl State {
    /// The index of the last change.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// Whether the store was never changed.
    #[must_use]
    pub const fn is_untouched(&self) -> bool {
        self.index == FIRST_INDEX
    }

    /// All nodes, for [`V2Import::add_encoded`].
    #[must_use]
    pub fn encoded_nodes(&self) -> Vec<bytes::Bytes> {
        let encode =
            |node: &Arc<Node>| prost::Message::encode_to_vec(&rows::NodeRow::from(&**node));
        self.nodes.below(&Path::default()).map(|node| encode(node).into()).collect()
    }

    /// Whether the parent of `path` exists.
    #[must_use]
    pub fn has_parent(&self, path: &Path) -> bool {
        path.steps().rev().nth(1).is_some_and(|parent| self.nodes.get(&parent).is_some())
    }

    /// Applies a plan's removals and additions, and updates the set of `expiring` nodes.
    fn take(
        &mut self,
        expiring: &mut BTreeSet<(Moment, Path)>,
        removed: Vec<Arc<Node>>,
        added: Vec<Arc<Node>>,
    ) {
        for node in removed {
            self.nodes.remove(&node.path);
            if let Some(at) = node.expires {
                expiring.remove(&(at, node.path.clone()));
            }
        }
        for node in added {
            expiring.extend(node.expires.map(|at| (at, node.path.clone())));
            self.nodes.put(node);
        }
    }

    /// Lists a directory in sorted order, omitting hidden nodes. Subdirectories are entered only if
    /// `is_recursive`.
    #[must_use]
    pub fn list(self: &Arc<Self>, directory: &Path, is_recursive: bool) -> Listing {
        let (state, directory) = (Arc::clone(self), directory.clone());
        let next = state.nodes.after(&directory);
        Listing { state, directory, is_recursive, next }
    }
}

/// An iterator over a directory's nodes.
#[derive(Debug)]
pub struct Listing {
    state: Arc<State>,
    directory: Path,
    is_recursive: bool,
    next: Cursor,
}

impl Iterator for Listing {
    type Item = Arc<Node>;

    fn next(&mut self) -> Option<Arc<Node>> {
        loop {
            let (node, next) = self.state.nodes.next(self.next)?;
            if !node.path.is_below(&self.directory) {
                return None;
            }
            let is_hidden = node.path.is_hidden_below(&self.directory);
            let skips_children = node.is_dir && (is_hidden || !self.is_recursive);
            self.next =
                if skips_children { self.state.nodes.after_subtree(&node.path) } else { next };
            if !is_hidden {
                return Some(Arc::clone(node));
            }
        }
    }
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The resulting event. `None` for an expiry that found nothing to remove.
    pub event: Option<Arc<Event>>,
    /// The index of the store.
    pub index: u64,
}

/// The v2 store's only write handle. Dropping it closes all watches.
#[derive(Debug)]
pub struct Store {
    state: Arc<State>,
    /// The nodes with a TTL, earliest expiry first.
    expiring: BTreeSet<(Moment, Path)>,
    /// The index of each event in the history, and the length of its row.
    history: VecDeque<(u64, usize)>,
    history_bytes: usize,
    /// The last index evicted from the history.
    cleared: u64,
    /// Whether the store was imported from etcd, and no leader has started a term since.
    is_imported: bool,
    /// Events not yet delivered to watchers.
    unpublished: Vec<Arc<Event>>,
    /// Whether there are changes that readers do not see yet.
    is_new: bool,
    /// A hash of the last change's effect.
    effect: u64,
    view: View,
}

impl Drop for Store {
    fn drop(&mut self) {
        self.view.end();
    }
}

impl Store {
    /// Loads the store from the tree.
    ///
    /// # Errors
    /// A storage error, or a row that cannot be decoded.
    pub(crate) fn load(store: &mvcc::Store, auth: &Arc<Auth>) -> Result<Self, Fatal> {
        let Stored { state: row, nodes, events } = rows::read(store)?;
        let mut state = State::default();
        let mut expiring = BTreeSet::new();
        for node in nodes {
            expiring.extend(node.expires.map(|at| (at, node.path.clone())));
            state.nodes.put(node);
        }
        state.index = row.map_or(FIRST_INDEX, |row| row.index);
        let (state, cleared) = (Arc::new(state), row.map_or(0, |row| row.cleared));
        let history: VecDeque<_> =
            events.iter().map(|(event, length)| (event.index(), *length)).collect();
        let view = View::new(Arc::clone(&state), Arc::clone(auth));
        let events = events.into_iter().map(|(event, _)| event).collect();
        // There are no watchers to wake yet.
        drop(view.hub.lock().publish(events, cleared));
        Ok(Self {
            state,
            expiring,
            history_bytes: history.iter().map(|(_, length)| length).sum(),
            history,
            cleared,
            is_imported: row.is_some_and(|row| row.is_imported),
            unpublished: Vec::new(),
            is_new: false,
            effect: 0,
            view,
        })
    }

    /// Replaces this store with the one from a snapshot. Readers and watchers continue on it.
    ///
    /// # Errors
    /// See [`Store::load`].
    pub(crate) fn replace(&mut self, store: &mvcc::Store, auth: &Arc<Auth>) -> Result<(), Fatal> {
        let mut next = Self::load(store, auth)?;
        self.view.replace_with(&next.view);
        std::mem::swap(&mut self.view, &mut next.view);
        *self = next;
        Ok(())
    }

    /// Applies a change. Has no effect if the tree is out of space.
    ///
    /// # Errors
    /// A storage error.
    pub(crate) fn apply(
        &mut self,
        store: &mut mvcc::Store,
        change: &Change,
    ) -> Result<Result<Done, Refused>, Fatal> {
        let planned = match change.operation {
            Operation::Expire => Ok(self.state.expiry(change.at, &self.expiring)),
            _ => self.state.plan(change),
        };
        let action = change.operation.action();
        let plan = match planned {
            Ok(plan) => plan,
            Err(error) => {
                self.view.counts.add(action, false, 1);
                self.effect = error.reason as u64;
                return Ok(Err(error));
            }
        };
        let event = plan.events.last().cloned();
        let count = plan.events.len() as u64;
        self.commit(store, plan, change.operation.added_bytes().is_some())?;
        self.view.counts.add(action, true, count);
        Ok(Ok(Done { event, index: self.state.index }))
    }

    /// Writes a plan to the tree, and then applies it in memory.
    fn commit(&mut self, store: &mut mvcc::Store, plan: Plan, grows: bool) -> Result<(), Fatal> {
        let Plan { removed, added, mut events, is_silent, index } = plan;
        if index == self.state.index {
            self.effect = 0;
            return Ok(());
        }
        if is_silent {
            events.clear();
        }
        let lengths = events.iter().map(|event| (event.index(), rows::event_len(event)));
        let lengths: Vec<(u64, usize)> = lengths.collect();
        let evicted = self.evicted(&lengths);
        let cleared = evicted.last().copied().unwrap_or(self.cleared);
        let row = StateRow { index, cleared, is_imported: self.is_imported };
        let rows = Rows { nodes: &added, events: &events };
        if planted(Bug::V2IndexBeforeWrite) {
            Arc::make_mut(&mut self.state).index = index;
        }
        self.effect = rows.write(store, row, &removed, &evicted, grows)?;
        self.cleared = cleared;
        self.history.extend(&lengths);
        for (_, length) in self.history.drain(..evicted.len()) {
            self.history_bytes -= length;
        }
        self.history_bytes += lengths.iter().map(|(_, length)| length).sum::<usize>();
        let state = Arc::make_mut(&mut self.state);
        state.index = index;
        state.take(&mut self.expiring, removed, added);
        self.unpublished.extend(events);
        self.is_new = true;
        Ok(())
    }

    /// The indexes of the events that `new` evicts from the history. The last event always stays.
    fn evicted(&self, new: &[(u64, usize)]) -> Vec<u64> {
        let (mut count, mut bytes) = (self.history.len() + new.len(), self.history_bytes);
        bytes += new.iter().map(|(_, length)| length).sum::<usize>();
        let mut evicted = Vec::new();
        for (index, length) in self.history.iter().chain(new) {
            let is_too_much = count > HISTORY_EVENTS_MAX || bytes > HISTORY_BYTES_MAX;
            if !is_too_much || count == 1 {
                break;
            }
            (count, bytes) = (count - 1, bytes - length);
            evicted.push(*index);
        }
        evicted
    }

    /// Publishes the changes so far to readers and watchers, together with the matching auth state.
    /// Does nothing if neither has changed.
    pub(crate) fn publish(&mut self, auth: &Arc<Auth>, is_auth_new: bool) {
        if !(std::mem::take(&mut self.is_new) || is_auth_new) {
            return;
        }
        let shown = Shown { state: Arc::clone(&self.state), auth: Arc::clone(auth) };
        self.view.publish(shown, std::mem::take(&mut self.unpublished), self.cleared);
    }

    /// Raises the index after a step back in time, and clears the history. A store that was never
    /// used stays so.
    pub(crate) fn skip_indexes(&mut self, store: &mut mvcc::Store, to: u64) -> Result<(), Fatal> {
        if self.state.is_untouched() || self.state.index >= to {
            return Ok(());
        }
        rows::put_state(store, StateRow { index: to, cleared: to, is_imported: false })?;
        for (index, _) in self.history.drain(..) {
            rows::delete_event(store, index)?;
        }
        Arc::make_mut(&mut self.state).index = to;
        (self.history_bytes, self.cleared, self.is_new) = (0, to, true);
        Ok(())
    }

    /// A hash of the last change's effect, for the state hash.
    pub(crate) const fn effect(&self) -> u64 {
        self.effect
    }

    /// Whether any node has a TTL.
    #[must_use]
    pub fn is_expiring(&self) -> bool {
        !self.expiring.is_empty()
    }

    /// The expiry time and path of the next node to expire.
    pub(crate) fn next_expiry(&self) -> Option<&(Moment, Path)> {
        self.expiring.first()
    }

    /// The read handle.
    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }
}

/// A read handle to the published v2 store. Cloning is cheap, and all clones see the same state.
#[derive(Clone, Debug)]
pub struct View {
    shown: Arc<RwLock<Shown>>,
    hub: Arc<Mutex<Hub>>,
    counts: Arc<Counts>,
}

/// A consistent snapshot of the nodes and the auth state.
#[derive(Clone, Debug)]
pub struct Shown {
    /// The nodes.
    pub state: Arc<State>,
    /// The users and roles with which to authorize access to them.
    pub auth: Arc<Auth>,
}

impl View {
    fn new(state: Arc<State>, auth: Arc<Auth>) -> Self {
        let shown = Arc::new(RwLock::new(Shown { state, auth }));
        Self { shown, hub: Arc::default(), counts: Arc::default() }
    }

    /// The newest published state.
    #[must_use]
    pub fn read(&self) -> Shown {
        self.shown.read().clone()
    }

    /// Starts a watch for a caller that was authorized against `authorized_with`. If the auth state
    /// has changed since, the watch closes immediately, and the client must retry.
    ///
    /// # Errors
    /// [`Reason::Cleared`].
    pub fn watch(&self, options: WatchOptions, authorized_with: &Shown) -> Result<Watch, Refused> {
        let from = options.from;
        // Holding this lock keeps changes from being published meanwhile.
        let shown = self.shown.read();
        let begun = Watch::begin(&self.hub, options, shown.state.index);
        let watch = begun.map_err(|oldest| {
            let cause = format!("the requested history has been cleared [{oldest}/{from}]");
            shown.state.error(Reason::Cleared, cause.as_bytes())
        })?;
        if !shown.has_same_users(authorized_with) {
            watch.end();
        }
        Ok(watch)
    }

    /// The request counters.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The number of watchers.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.hub.lock().len()
    }

    fn publish(&self, next: Shown, events: Vec<Arc<Event>>, cleared: u64) {
        let mut shown = self.shown.write();
        let mut hub = self.hub.lock();
        // Closing the watches makes their clients retry, which authorizes them again.
        let mut woken = if shown.has_same_users(&next) { Vec::new() } else { hub.end() };
        woken.extend(hub.publish(events, cleared));
        *shown = next;
        drop((hub, shown));
        woken.into_iter().for_each(Waker::wake);
    }

    /// Takes over the state and the history of `other`, which is then discarded.
    fn replace_with(&self, other: &Self) {
        let next = other.read();
        let mut shown = self.shown.write();
        let (mut hub, index) = (self.hub.lock(), shown.state.index);
        let mut woken = if shown.has_same_users(&next) { Vec::new() } else { hub.end() };
        woken.extend(hub.replace_with(&mut other.hub.lock(), index));
        *shown = next;
        drop((hub, shown));
        woken.into_iter().for_each(Waker::wake);
    }

    fn end(&self) {
        let woken = self.hub.lock().end();
        woken.into_iter().for_each(Waker::wake);
    }
}

impl Shown {
    /// Whether both have the same permissions for all users.
    fn has_same_users(&self, other: &Self) -> bool {
        let state = |auth: &Auth| (auth.is_enabled(), auth.revision());
        let (here, there) = (state(&self.auth), state(&other.auth));
        here == there || !(here.0 || there.0)
    }
}

/// Counts of successful and failed requests on this member, by action.
#[derive(Debug, Default)]
pub struct Counts {
    changes: [[AtomicU64; 2]; Action::ALL.len()],
    gets: [AtomicU64; 2],
}

impl Counts {
    fn add(&self, action: Action, success: bool, count: u64) {
        self.changes[action as usize - 1][usize::from(success)].fetch_add(count, Relaxed);
    }

    /// Counts a read.
    pub fn got(&self, success: bool) {
        self.gets[usize::from(success)].fetch_add(1, Relaxed);
    }

    /// The number of successful or failed changes with this action.
    #[must_use]
    pub fn changes(&self, action: Action, success: bool) -> u64 {
        self.changes[action as usize - 1][usize::from(success)].load(Relaxed)
    }

    /// The number of successful or failed reads.
    #[must_use]
    pub fn gets(&self, success: bool) -> u64 {
        self.gets[usize::from(success)].load(Relaxed)
    }
}

#[cfg(test)]
mod tests;
