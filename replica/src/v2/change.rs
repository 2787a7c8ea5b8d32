//! Changes of nodes: what clients can ask for, and what it does.
//!
//! A change is worked out on the state as it is, and gives a [`Plan`]. So it can be written to the
//! tree before anything in memory has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Action, Event, Inherited, Moment, Node, Path, State};

/// A change, complete before it is proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// When the request came.
    pub at: Moment,
    /// What is asked for.
    pub operation: Operation,
}

/// What a change does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Write a file or a directory. Missing directories above it are made.
    Write(Write),
    /// Remove a file or a directory.
    Delete(Delete),
    /// Remove what should be gone by now. Only the leader proposes this.
    Expire,
    /// Have the nodes that etcd had after a change. Only a log that was etcd's has this.
    Inherit(Inherited),
}

/// What to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Where.
    pub path: Path,
    /// The value of a file.
    pub value: Bytes,
    /// Whether to write a directory, which has no value.
    pub is_dir: bool,
    /// When the node is to be removed by itself.
    pub expires: Option<Moment>,
    /// Whether a file keeps its value, and nobody is told of the change.
    pub is_refresh: bool,
    /// The condition.
    pub rule: Rule,
}

/// On which condition to write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Rule {
    /// On none. A file is replaced, a directory is not.
    #[default]
    Any,
    /// There is nothing yet.
    Absent,
    /// There is something already.
    Present,
    /// There is this file.
    Same(Expected),
    /// On none. The path is a directory, in which a node is made that is named by the index of the
    /// change.
    InOrder,
}

/// What a file has to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expected {
    /// Its value; empty if any will do.
    pub value: Bytes,
    /// The index of its last change; 0 if any will do.
    pub index: u64,
}

/// What to remove.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// Where.
    pub path: Path,
    /// Whether an empty directory may be removed.
    pub is_dir: bool,
    /// Whether a directory may be removed with everything in it.
    pub is_recursive: bool,
    /// The condition, if there is one.
    pub expected: Option<Expected>,
}

/// Why a request was refused. The numbers are those that clients know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Reason {
    /// There is no such node.
    NotFound = 100,
    /// The file is not the expected one.
    CompareFailed = 101,
    /// This cannot be done to a directory.
    NotFile = 102,
    /// Something on the way is a file.
    NotDirectory = 104,
    /// There is such a node already.
    Exists = 105,
    /// The root cannot be changed.
    Root = 107,
    /// The directory is not empty.
    NotEmpty = 108,
    /// The history does not go back so far.
    Cleared = 401,
}

/// A refusal. It has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Why.
    pub reason: Reason,
    /// Details, mostly a path.
    pub cause: Bytes,
    /// The index of the last change.
    pub index: u64,
}

/// What a change will do.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Nodes that will be gone, or replaced.
    pub(super) removed: Vec<Arc<Node>>,
    /// Nodes that will be there.
    pub(super) added: Vec<Arc<Node>>,
    pub(super) events: Vec<Arc<Event>>,
    /// Whether nobody is told of the events.
    pub(super) is_silent: bool,
    /// The index after the change.
    pub(super) index: u64,
}

/// How many nodes run out in one change. More wait for the next one.
const EXPIRED_MAX: usize = 400;

/// A failed comparison shows this many bytes of each value. The stored one is not limited by the
/// size of the entry, and every member works out the text.
const SHOWN_VALUE_BYTES_MAX: usize = 4 << 10;

impl Operation {
    /// The path that may need new directories above it. Creating a node in order may need the
    /// directory itself, too.
    #[must_use]
    pub fn created_path(&self) -> Option<Path> {
        match self {
            Self::Write(Write { rule: Rule::Any, is_refresh: true, .. }) => None,
            Self::Write(Write { rule: Rule::Any | Rule::Absent, path, .. }) => Some(path.clone()),
            Self::Write(Write { rule: Rule::InOrder, path, .. }) => Some(path.join("0")),
            _ => None,
        }
    }

    /// What clients call this.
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

    /// The bytes of the path and the value that this adds. `None` if it adds nothing.
    #[must_use]
    pub fn added_bytes(&self) -> Option<usize> {
        match self {
            Self::Write(write) if !write.is_refresh => {
                Some(write.path.as_bytes().len() + write.value.len())
            }
            _ => None,
        }
    }
}

impl Expected {
    /// What differs, in etcd's words; `None` if this is the file.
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

/// A value for an error text.
fn shown(value: &[u8]) -> Vec<u8> {
    match value.len() > SHOWN_VALUE_BYTES_MAX {
        true => [&value[..SHOWN_VALUE_BYTES_MAX], b"..."].concat(),
        false => value.to_vec(),
    }
}

impl State {
    pub(super) fn refused(&self, reason: Reason, cause: &[u8]) -> Refused {
        Refused { reason, cause: Bytes::copy_from_slice(cause), index: self.index }
    }

    /// The node with a path.
    ///
    /// # Errors
    /// The first part of the path that is missing, or the file that is in the way.
    pub fn find(&self, path: &Path) -> Result<&Arc<Node>, Refused> {
        if let Some(node) = self.nodes.get(path) {
            return Ok(node);
        }
        let mut missing = path.clone();
        for step in path.steps().rev().skip(1) {
            match self.nodes.get(&step) {
                Some(node) if node.is_dir => break,
                Some(node) => return Err(self.refused(Reason::NotDirectory, node.path.shown())),
                None => missing = step,
            }
        }
        Err(self.refused(Reason::NotFound, missing.shown()))
    }

    /// Works out a write or a removal. `Expire` has nothing to do here: see [`State::expiry`].
    pub(super) fn plan(&self, change: &Change) -> Result<Plan, Refused> {
        let (at, action) = (change.at, change.operation.action());
        match &change.operation {
            Operation::Expire => Ok(Plan { index: self.index, ..Plan::default() }),
            Operation::Inherit(inherited) => Ok(self.inherit(inherited)),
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

    /// Makes a node. If the rule allows it, the node may take the place of a file.
    fn create(
        &self,
        at: Moment,
        action: Action,
        path: Path,
        write: &Write,
    ) -> Result<Plan, Refused> {
        if path.is_root() {
            return Err(self.refused(Reason::Root, path.shown()));
        }
        let replaces = write.rule == Rule::Any;
        let is_silent = write.is_refresh && replaces;
        if is_silent {
            self.find(&path)?;
        }
        let before = self.nodes.get(&path);
        match before {
            Some(_) if !replaces => return Err(self.refused(Reason::Exists, path.shown())),
            Some(node) if node.is_dir => return Err(self.refused(Reason::NotFile, path.shown())),
            _ => {}
        }
        let index = self.index + 1;
        let mut added = Vec::new();
        for step in path.steps().rev().skip(1) {
            match self.nodes.get(&step) {
                Some(node) if node.is_dir => break,
                Some(node) => return Err(self.refused(Reason::NotDirectory, node.path.shown())),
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

    /// Changes a node that is there. Of a directory, only the time can be changed.
    fn update(
        &self,
        at: Moment,
        action: Action,
        write: &Write,
        expected: Option<&Expected>,
    ) -> Result<Plan, Refused> {
        let path = &write.path;
        if path.is_root() {
            return Err(self.refused(Reason::Root, path.shown()));
        }
        let before = self.find(path)?;
        if before.is_dir && (expected.is_some() || !write.value.is_empty()) {
            return Err(self.refused(Reason::NotFile, path.shown()));
        }
        if let Some(difference) = expected.and_then(|expected| expected.differs_from(before)) {
            return Err(self.refused(Reason::CompareFailed, &difference));
        }
        let index = self.index + 1;
        let value = if write.is_refresh || before.is_dir {
            before.value.clone()
        } else {
            Some(write.value.clone())
        };
        // Clients see the index of this change on a directory in the answer alone, as in etcd.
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
            return Err(self.refused(Reason::Root, path.shown()));
        }
        let node = self.find(path)?;
        let may_be_dir = expected.is_none() && (*is_dir || *is_recursive);
        if node.is_dir && !may_be_dir {
            // Of the root, etcd says nothing here.
            return Err(self.refused(Reason::NotFile, path.as_bytes()));
        }
        if let Some(difference) = expected.as_ref().and_then(|it| it.differs_from(node)) {
            return Err(self.refused(Reason::CompareFailed, &difference));
        }
        let mut inside = self.nodes.below(path).cloned().peekable();
        if inside.peek().is_some() && !is_recursive {
            return Err(self.refused(Reason::NotEmpty, path.shown()));
        }
        let index = self.index + 1;
        let events = vec![removal(at, action, node, index)];
        let removed = std::iter::once(Arc::clone(node)).chain(inside).collect();
        Ok(Plan { removed, events, index, ..Plan::default() })
    }

    /// Works out the removal of everything that is due at a time, but of no more than some nodes.
    /// Each takes an index of its own.
    pub(super) fn expiry(&self, at: Moment, expiring: &BTreeSet<(Moment, Path)>) -> Plan {
        let (mut nodes, mut plan) = (self.nodes.clone(), Plan::default());
        plan.index = self.index;
        for (_, path) in expiring.iter().take_while(|(due, _)| *due <= at).take(EXPIRED_MAX) {
            // It may have gone with a directory.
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

/// The event of a removal.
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
