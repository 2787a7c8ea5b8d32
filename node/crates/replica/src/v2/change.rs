//! The write operations of the v2 API, and their semantics.
//!
//! A change is first evaluated against the current state to produce a [`Plan`], so that the change
//! can be written to the database before anything changes in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Action, Event, Inherited, Moment, Node, Path, State};

/// A change to the v2 store, fully resolved before it is proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// When the request arrived.
    pub at: Moment,
    /// The requested operation.
    pub operation: Operation,
}

/// What a change does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Write a file or a directory, creating missing parent directories.
    Write(Write),
    /// Remove a file or a directory.
    Delete(Delete),
    /// Remove expired nodes. Only the leader proposes this.
    Expire,
    /// Apply the effect of a change made by etcd. Occurs only in a log imported from etcd.
    Inherit(Inherited),
}

/// A write request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The node's path.
    pub path: Path,
    /// The value of a file.
    pub value: Bytes,
    /// Whether to write a directory, which has no value.
    pub is_dir: bool,
    /// When the node expires.
    pub expires: Option<Moment>,
    /// Whether this only refreshes the TTL: a file keeps its value, and watchers are not notified.
    pub is_refresh: bool,
    /// The precondition.
    pub rule: Rule,
}

/// The precondition of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Rule {
    /// No precondition. An existing file is replaced, but a directory is not.
    #[default]
    Any,
    /// The node must not exist.
    Absent,
    /// The node must exist.
    Present,
    /// The node must be a file that matches (compare-and-swap).
    Same(Expected),
    /// No precondition. The path is a directory, in which a node named after the change's index is
    /// created.
    InOrder,
}

/// The expected state of a file, for compare-and-swap and compare-and-delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expected {
    /// The expected value; empty matches any.
    pub value: Bytes,
    /// The expected modified index; 0 matches any.
    pub index: u64,
}

/// A delete request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// The node's path.
    pub path: Path,
    /// Whether an empty directory may be removed.
    pub is_dir: bool,
    /// Whether a directory may be removed with everything in it.
    pub is_recursive: bool,
    /// The precondition, if any.
    pub expected: Option<Expected>,
}

/// Why a request failed. The discriminants are etcd's v2 error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Reason {
    /// There is no such node.
    NotFound = 100,
    /// The file does not match the expected value or index.
    CompareFailed = 101,
    /// The node is a directory, and the operation needs a file.
    NotFile = 102,
    /// An ancestor of the path is a file.
    NotDirectory = 104,
    /// The node already exists.
    Exists = 105,
    /// The root cannot be changed.
    Root = 107,
    /// The directory is not empty.
    NotEmpty = 108,
    /// The requested index is no longer in the event history.
    Cleared = 401,
}

/// A v2 error. The request had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The error code.
    pub reason: Reason,
    /// Details, usually a path.
    pub cause: Bytes,
    /// The store's current index.
    pub index: u64,
}

/// The computed effect of a change.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Nodes to remove or replace.
    pub(super) removed: Vec<Arc<Node>>,
    /// Nodes to add.
    pub(super) added: Vec<Arc<Node>>,
    pub(super) events: Vec<Arc<Event>>,
    /// Whether the events are withheld from watchers and the history.
    pub(super) is_silent: bool,
    /// The index after the change.
    pub(super) index: u64,
}

/// The maximum number of nodes that one change expires. The rest wait for the next change.
const EXPIRED_NODES_MAX: usize = 400;

/// A failed comparison reports at most this many bytes of each value. The stored value is not
/// limited by the size of the entry, and every member builds the text.
const SHOWN_VALUE_BYTES_MAX: usize = 4 << 10;

impl Operation {
    /// The path whose parent directories may have to be created. An in-order create may also have
    /// to create the directory itself.
    #[must_use]
    pub fn created_path(&self) -> Option<Path> {
        match self {
            Self::Write(Write { rule: Rule::Any, is_refresh: true, .. }) => None,
            Self::Write(Write { rule: Rule::Any | Rule::Absent, path, .. }) => Some(path.clone()),
            Self::Write(Write { rule: Rule::InOrder, path, .. }) => Some(path.join("0")),
            _ => None,
        }
    }

    /// The action name reported to clients.
    #[must_use]
    pub const fn action(&self) -> Action {
        match self {
            Self::Write(write) => match write.rule {
                Rule::Any => Action::Set,
                Rule::Absent | Rule::InOrder => Action::Create,
                Rule::Present => Action::Update,
                Rule::Same(_) => Action::CompareAndSwap,
            },
            Self::Delete(Delete { expected: None, .. }) => Action::Delete,
            Self::Delete(_) => Action::CompareAndDelete,
            Self::Expire => Action::Expire,
            Self::Inherit(_) => Action::Set,
        }
    }

    /// The bytes of path and value that this adds. `None` if it adds nothing.
    #[must_use]
    pub(crate) fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Write(write) if !write.is_refresh => {
                Some(write.path.as_bytes().len() + write.value.len())
            }
            _ => None,
        }
    }
}

impl Expected {
    /// Describes the mismatch in etcd's format; `None` if the node matches.
    fn differs_from(&self, node: &Node) -> Option<Vec<u8>> {
        let value = node.value.as_deref().unwrap_or_default();
        let differs_in_value = !self.value.is_empty() && *self.value != *value;
        let differs_in_index = self.index != 0 && self.index != node.modified;
        let values = differs_in_value
            .then(|| [b"[", &shown(&self.value)[..], b" != ", &shown(value), b"]"].concat());
        let indexes =
            differs_in_index.then(|| format!("[{} != {}]", self.index, node.modified).into_bytes());
        let both: Vec<Vec<u8>> = values.into_iter().chain(indexes).collect();
        (!both.is_empty()).then(|| both.join(&b' '))
    }
}

/// Truncates a value for an error message.
fn shown(value: &[u8]) -> Vec<u8> {
    match value.len() > SHOWN_VALUE_BYTES_MAX {
        true => [&value[..SHOWN_VALUE_BYTES_MAX], b"..."].concat(),
        false => value.to_vec(),
    }
}

impl State {
    pub(super) fn error(&self, reason: Reason, cause: &[u8]) -> Refused {
        Refused { reason, cause: Bytes::copy_from_slice(cause), index: self.index }
    }

    /// Looks up the node at a path.
    ///
    /// # Errors
    /// Names the first missing path component, or the ancestor that is a file.
    pub fn find(&self, path: &Path) -> Result<&Arc<Node>, Refused> {
        if let Some(node) = self.nodes.get(path) {
            return Ok(node);
        }
        let mut missing = path.clone();
        for step in path.steps().rev().skip(1) {
            match self.nodes.get(&step) {
                Some(node) if node.is_dir => break,
                Some(node) => return Err(self.error(Reason::NotDirectory, node.path.shown())),
                None => missing = step,
            }
        }
        Err(self.error(Reason::NotFound, missing.shown()))
    }

    /// Plans a write or a delete. `Expire` yields an empty plan here: see [`State::expiry`].
    pub(super) fn plan(&self, change: &Change) -> Result<Plan, Refused> {
        let (at, action) = (change.at, change.operation.action());
        match &change.operation {
            Operation::Expire => Ok(Plan { index: self.index, ..Plan::default() }),
            Operation::Inherit(inherited) => Ok(self.plan_import(inherited)),
            Operation::Delete(delete) => self.delete(at, action, delete),
            Operation::Write(write) => match &write.rule {
                Rule::Any | Rule::Absent => self.create(at, action, write.path.clone(), write),
                Rule::InOrder => {
                    let path = write.path.join(&format!("{:020}", self.index + 1));
                    self.create(at, action, path, write)
                }
                Rule::Present => self.update(at, action, write, None),
                Rule::Same(expected) => self.update(at, action, write, Some(expected)),
            },
        }
    }

    /// Plans the creation of a node, which may replace a file if the rule allows it.
    fn create(
        &self,
        at: Moment,
        action: Action,
        path: Path,
        write: &Write,
    ) -> Result<Plan, Refused> {
        if path.is_root() {
            return Err(self.error(Reason::Root, path.shown()));
        }
        let replaces = write.rule == Rule::Any;
        let is_silent = write.is_refresh && replaces;
        if is_silent {
            self.find(&path)?;
        }
        let before = self.nodes.get(&path);
        match before {
            Some(_) if !replaces => return Err(self.error(Reason::Exists, path.shown())),
            Some(node) if node.is_dir => return Err(self.error(Reason::NotFile, path.shown())),
            _ => {}
        }
        let index = self.index + 1;
        let mut added = Vec::new();
        for step in path.steps().rev().skip(1) {
            match self.nodes.get(&step) {
                Some(node) if node.is_dir => break,
                Some(node) => return Err(self.error(Reason::NotDirectory, node.path.shown())),
                None => added.push(Arc::new(Node::directory(step, index))),
            }
        }
        let kept = before.filter(|_| is_silent).and_then(|before| before.value.clone());
        let value = (!write.is_dir).then(|| kept.unwrap_or_else(|| write.value.clone()));
        let (is_dir, expires) = (write.is_dir, write.expires);
        let (created, modified, written) = (index, index, index);
        let node = Node { path, value, is_dir, expires, created, modified, written };
        added.push(Arc::new(node.clone()));
        let previous = before.map(|before| Node::clone(before));
        let events = vec![Arc::new(Event { action, at, node, previous })];
        Ok(Plan { removed: before.cloned().into_iter().collect(), added, events, is_silent, index })
    }

    /// Plans an update of an existing node. For a directory, only the TTL can change.
    fn update(
        &self,
        at: Moment,
        action: Action,
        write: &Write,
        expected: Option<&Expected>,
    ) -> Result<Plan, Refused> {
        let path = &write.path;
        if path.is_root() {
            return Err(self.error(Reason::Root, path.shown()));
        }
        let before = self.find(path)?;
        if before.is_dir && (expected.is_some() || !write.value.is_empty()) {
            return Err(self.error(Reason::NotFile, path.shown()));
        }
        if let Some(difference) = expected.and_then(|expected| expected.differs_from(before)) {
            return Err(self.error(Reason::CompareFailed, &difference));
        }
        let index = self.index + 1;
        let value = if write.is_refresh || before.is_dir {
            before.value.clone()
        } else {
            Some(write.value.clone())
        };
        // As in etcd, a directory's new modified index appears only in the response.
        let modified = if before.is_dir { before.modified } else { index };
        let expires = write.expires;
        let after = Node { value, expires, modified, written: index, ..Node::clone(before) };
        let node = Node { modified: index, ..after.clone() };
        let event = Event { action, at, node, previous: Some(Node::clone(before)) };
        Ok(Plan {
            removed: vec![Arc::clone(before)],
            added: vec![Arc::new(after)],
            events: vec![Arc::new(event)],
            is_silent: write.is_refresh,
            index,
        })
    }

    fn delete(&self, at: Moment, action: Action, delete: &Delete) -> Result<Plan, Refused> {
        let Delete { path, is_dir, is_recursive, expected } = delete;
        if path.is_root() && expected.is_none() {
            return Err(self.error(Reason::Root, path.shown()));
        }
        let node = self.find(path)?;
        let may_be_dir = expected.is_none() && (*is_dir || *is_recursive);
        if node.is_dir && !may_be_dir {
            // For the root, etcd reports an empty cause here.
            return Err(self.error(Reason::NotFile, path.as_bytes()));
        }
        if let Some(difference) = expected.as_ref().and_then(|it| it.differs_from(node)) {
            return Err(self.error(Reason::CompareFailed, &difference));
        }
        let mut inside = self.nodes.below(path).cloned().peekable();
        if inside.peek().is_some() && !is_recursive {
            return Err(self.error(Reason::NotEmpty, path.shown()));
        }
        let index = self.index + 1;
        let events = vec![removal(at, action, node, index)];
        let removed = std::iter::once(Arc::clone(node)).chain(inside).collect();
        Ok(Plan { removed, events, index, ..Plan::default() })
    }

    /// Plans the removal of up to `EXPIRED_NODES_MAX` nodes that have expired by `at`. Each gets
    /// its own index.
    pub(super) fn expiry(&self, at: Moment, expiring: &BTreeSet<(Moment, Path)>) -> Plan {
        let (mut nodes, mut plan) = (self.nodes.clone(), Plan::default());
        plan.index = self.index;
        for (_, path) in expiring.iter().take_while(|(due, _)| *due <= at).take(EXPIRED_NODES_MAX) {
            // It may have been removed with its directory.
            let Some(node) = nodes.get(path).cloned() else { continue };
            plan.index += 1;
            plan.events.push(removal(at, Action::Expire, &node, plan.index));
            let inside: Vec<Arc<Node>> = nodes.below(path).cloned().collect();
            for node in std::iter::once(node).chain(inside) {
                nodes.remove(&node.path);
                plan.removed.push(node);
            }
        }
        plan
    }
}

/// Builds the event for a removed node.
fn removal(at: Moment, action: Action, node: &Arc<Node>, index: u64) -> Arc<Event> {
    let left = Node {
        path: node.path.clone(),
        is_dir: node.is_dir,
        created: node.created,
        modified: index,
        written: index,
        ..Node::default()
    };
    Arc::new(Event { action, at, node: left, previous: Some(Node::clone(node)) })
}
