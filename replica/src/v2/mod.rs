//! The store of etcd's v2 API: files and directories, and what has happened to them lately.
//!
//! It is replicated beside the key space and shares nothing with it, as in etcd: it has an index of
//! its own that rises with each change, directories, nodes that run out by themselves, and a short
//! history for watchers. None of that could be said in keys of v3 without showing them to clients
//! of v3.
//!
//! ```text
//!  entry ──► Store::apply ──► plan ──► rows in the tree ──► State, Event ──► View ──► readers
//!                                                                              └────► watchers
//! ```
//!
//! * `change` has what clients can ask for, and works out what it does.
//! * `nodes` keeps all nodes in order. Copies share what has not changed.
//! * `rows` keeps the store in the tree.
//! * `watch` tells watchers of events.
//! * `expiry` tells the leader when something runs out.
//! * `heritage` takes over the nodes of an etcd member.
//!
//! Time comes only with entries: the member that takes a request notes when it came, and when the
//! node runs out.

mod change;
mod expiry;
mod heritage;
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
use revd_mvcc::{self as mvcc, Fatal};

use crate::auth::Auth;
use crate::planted::{Bug, planted};
use change::Plan;
use nodes::{Nodes, Place};
use rows::{Rows, StateRow, Stored};
use watch::Hub;

pub use change::{Change, Delete, Expected, Operation, Reason, Refused, Rule, Write};
pub use expiry::Expiry;
pub use heritage::{Heritage, Inherited};
pub use node::{Action, Event, Moment, Node};
pub use path::Path;
pub(crate) use payload::Payload;
pub(crate) use rows::LONG_BYTES;
pub use rows::V2;
pub use watch::{Watch, WatchOptions};

/// The index of a store in which nothing was ever changed. A new member of etcd alone begins here,
/// too.
const FIRST_INDEX: u64 = 3;

/// How many events the history has at most, as in etcd.
const HISTORY_MAX: usize = 1_000;

/// How many bytes the rows of the history take at most. Only the last event may take more.
const HISTORY_BYTES_MAX: usize = 64 << 20;

/// The longest change in bytes. The row of an event has the value before and after it, and may have
/// 16 MiB.
pub const CHANGE_BYTES_MAX: usize = 4 << 20;

/// The most bytes that the paths of the directories above a new node may have together; see
/// [`Path::ancestor_bytes`]. Checked before a write is proposed. An entry is applied regardless.
pub const ANCESTOR_BYTES_MAX: usize = 1 << 20;

/// All nodes, as one change has left them. Copies share what has not changed.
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

    /// Whether there never was a change.
    #[must_use]
    pub const fn is_untouched(&self) -> bool {
        self.index == FIRST_INDEX
    }

    /// Whether there is a node directly above `path`.
    #[must_use]
    pub fn has_parent(&self, path: &Path) -> bool {
        path.steps().rev().nth(1).is_some_and(|parent| self.nodes.get(&parent).is_some())
    }

    /// Takes over what a change has done. `expiring` has the nodes that run out.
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

    /// What is in a directory as clients see it, in order: without hidden names. If it is not
    /// recursive, without what is in other directories there.
    #[must_use]
    pub fn list(self: &Arc<Self>, directory: &Path, is_recursive: bool) -> Listing {
        let (state, directory) = (Arc::clone(self), directory.clone());
        let next = state.nodes.behind(&directory);
        Listing { state, directory, is_recursive, next }
    }
}

/// The nodes of a directory, one after another.
#[derive(Debug)]
pub struct Listing {
    state: Arc<State>,
    directory: Path,
    is_recursive: bool,
    next: Place,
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
            let is_closed = node.is_dir && (is_hidden || !self.is_recursive);
            self.next = if is_closed { self.state.nodes.behind_all(&node.path) } else { next };
            if !is_hidden {
                return Some(Arc::clone(node));
            }
        }
    }
}

/// The result of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// What has happened. Nothing if a node was to run out that had gone already.
    pub event: Option<Arc<Event>>,
    /// The index of the store.
    pub index: u64,
}

/// The store, and the only handle that can change it. Its watchers end when it is dropped.
#[derive(Debug)]
pub struct Store {
    state: Arc<State>,
    /// The nodes that run out, the next one first.
    expiring: BTreeSet<(Moment, Path)>,
    /// The index of each event in the history, and the length of its row.
    history: VecDeque<(u64, usize)>,
    history_bytes: usize,
    /// The last index that has left the history.
    cleared: u64,
    /// Whether the nodes are still those of an etcd member.
    is_inherited: bool,
    /// Events that watchers have not been told of.
    unpublished: Vec<Arc<Event>>,
    /// Whether there are changes that readers do not see yet.
    is_new: bool,
    /// A hash of what the last change has done.
    effect: u64,
    view: View,
}

impl Drop for Store {
    fn drop(&mut self) {
        self.view.end();
    }
}

impl Store {
    /// Reads the store from the tree.
    ///
    /// # Errors
    /// Errors of the tree. A row that cannot be read is an error, too.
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
        // Nobody watches yet.
        drop(view.hub.lock().publish(events, cleared));
        Ok(Self {
            state,
            expiring,
            history_bytes: history.iter().map(|(_, length)| length).sum(),
            history,
            cleared,
            is_inherited: row.is_some_and(|row| row.is_inherited),
            unpublished: Vec::new(),
            is_new: false,
            effect: 0,
            view,
        })
    }

    /// Takes the store of a snapshot in the place of this one. Readers and watchers go on with it.
    ///
    /// # Errors
    /// As [`Store::load`].
    pub(crate) fn replace(&mut self, store: &mvcc::Store, auth: &Arc<Auth>) -> Result<(), Fatal> {
        let mut next = Self::load(store, auth)?;
        self.view.take_over(&next.view);
        std::mem::swap(&mut self.view, &mut next.view);
        *self = next;
        Ok(())
    }

    /// Carries out a change. If the tree has no room, nothing has changed.
    ///
    /// # Errors
    /// Errors of the tree.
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
            Err(refused) => {
                self.view.counts.add(action, false, 1);
                self.effect = refused.reason as u64;
                return Ok(Err(refused));
            }
        };
        let event = plan.events.last().cloned();
        let count = plan.events.len() as u64;
        self.carry_out(store, plan, change.operation.added_bytes().is_some())?;
        self.view.counts.add(action, true, count);
        Ok(Ok(Done { event, index: self.state.index }))
    }

    /// Writes what is planned to the tree, and then takes it over.
    fn carry_out(&mut self, store: &mut mvcc::Store, plan: Plan, grows: bool) -> Result<(), Fatal> {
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
        let forgotten = self.forgotten(&lengths);
        let cleared = forgotten.last().copied().unwrap_or(self.cleared);
        let row = StateRow { index, cleared, is_inherited: self.is_inherited };
        let rows = Rows { nodes: &added, events: &events };
        if planted(Bug::V2IndexBeforeWrite) {
            Arc::make_mut(&mut self.state).index = index;
        }
        self.effect = rows.write(store, row, &removed, &forgotten, grows)?;
        self.cleared = cleared;
        self.history.extend(&lengths);
        for (_, length) in self.history.drain(..forgotten.len()) {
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

    /// The indexes of the events that leave the history when these come. The last one always
    /// stays.
    fn forgotten(&self, new: &[(u64, usize)]) -> Vec<u64> {
        let (mut count, mut bytes) = (self.history.len() + new.len(), self.history_bytes);
        bytes += new.iter().map(|(_, length)| length).sum::<usize>();
        let mut forgotten = Vec::new();
        for (index, length) in self.history.iter().chain(new) {
            let is_too_much = count > HISTORY_MAX || bytes > HISTORY_BYTES_MAX;
            if !is_too_much || count == 1 {
                break;
            }
            (count, bytes) = (count - 1, bytes - length);
            forgotten.push(*index);
        }
        forgotten
    }

    /// Shows the changes so far to readers and watchers, with the users and roles that belong to
    /// them. Costs nothing if nothing has changed.
    pub(crate) fn publish(&mut self, auth: &Arc<Auth>, is_auth_new: bool) {
        if !(std::mem::take(&mut self.is_new) || is_auth_new) {
            return;
        }
        let shown = Shown { state: Arc::clone(&self.state), auth: Arc::clone(auth) };
        self.view.publish(shown, std::mem::take(&mut self.unpublished), self.cleared);
    }

    /// A hash of what the last change has done.
    pub(crate) const fn effect(&self) -> u64 {
        self.effect
    }

    /// Whether there are nodes that run out.
    #[must_use]
    pub fn is_expiring(&self) -> bool {
        !self.expiring.is_empty()
    }

    /// When the next node runs out, and which one it is.
    pub(crate) fn next_expiry(&self) -> Option<&(Moment, Path)> {
        self.expiring.first()
    }

    /// What readers see.
    #[must_use]
    pub const fn view(&self) -> &View {
        &self.view
    }
}

/// The published store. Cheap to clone: all clones show the same.
#[derive(Clone, Debug)]
pub struct View {
    shown: Arc<RwLock<Shown>>,
    hub: Arc<Mutex<Hub>>,
    counts: Arc<Counts>,
}

/// All nodes, with the users and roles that belong to them.
#[derive(Clone, Debug)]
pub struct Shown {
    /// The nodes.
    pub state: Arc<State>,
    /// Who may see them.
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

    /// Begins to watch. The caller was judged with `judged`. If other users and roles hold by now,
    /// the watch ends at once, and the client has to ask again.
    ///
    /// # Errors
    /// [`Reason::Cleared`].
    pub fn watch(&self, options: WatchOptions, judged: &Shown) -> Result<Watch, Refused> {
        let from = options.from;
        // What is published meanwhile waits for this lock.
        let shown = self.shown.read();
        let begun = Watch::begin(&self.hub, options, shown.state.index);
        let watch = begun.map_err(|oldest| {
            let cause = format!("the requested history has been cleared [{oldest}/{from}]");
            shown.state.refused(Reason::Cleared, cause.as_bytes())
        })?;
        if !shown.has_same_users(judged) {
            watch.end();
        }
        Ok(watch)
    }

    /// How many requests of each kind there were.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// How many watchers there are.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.hub.lock().len()
    }

    fn publish(&self, next: Shown, events: Vec<Arc<Event>>, cleared: u64) {
        let mut shown = self.shown.write();
        let mut hub = self.hub.lock();
        // Who may watch is judged anew when clients ask again.
        let mut woken = if shown.has_same_users(&next) { Vec::new() } else { hub.end() };
        woken.extend(hub.publish(events, cleared));
        *shown = next;
        drop((hub, shown));
        woken.into_iter().for_each(Waker::wake);
    }

    /// Shows what another view shows, which is given up.
    fn take_over(&self, other: &Self) {
        let next = other.read();
        let mut shown = self.shown.write();
        let (mut hub, index) = (self.hub.lock(), shown.state.index);
        let mut woken = if shown.has_same_users(&next) { Vec::new() } else { hub.end() };
        woken.extend(hub.take_over(&mut other.hub.lock(), index));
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
    /// Whether nobody's rights differ.
    fn has_same_users(&self, other: &Self) -> bool {
        let state = |auth: &Auth| (auth.is_enabled(), auth.revision());
        let (here, there) = (state(&self.auth), state(&other.auth));
        here == there || !(here.0 || there.0)
    }
}

/// How many requests of each kind this member has carried out, and how many it has refused.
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

    /// The changes of a kind.
    #[must_use]
    pub fn changes(&self, action: Action, success: bool) -> u64 {
        self.changes[action as usize - 1][usize::from(success)].load(Relaxed)
    }

    /// The reads.
    #[must_use]
    pub fn gets(&self, success: bool) -> u64 {
        self.gets[usize::from(success)].load(Relaxed)
    }
}

#[cfg(test)]
mod tests;
