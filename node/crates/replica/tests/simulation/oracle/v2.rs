//! A simple model of the v2 store: a map of path strings that is searched linearly.

use std::collections::BTreeMap;

use revd_replica::v2::{
    Action, Change, Delete, Done, Event, Expected, Node, Operation, Reason, Refused, Rule, Write,
};

/// The maximum number of nodes that one change expires.
const EXPIRED_MAX: usize = 400;

/// A node as clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelNode {
    /// `None` for a directory, and after a removal.
    value: Option<String>,
    is_dir: bool,
    expires: Option<u64>,
    created: u64,
    modified: u64,
}

/// An event as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModelEvent {
    action: Action,
    path: String,
    after: ModelNode,
    before: Option<ModelNode>,
}

/// The result of a change (the event, or an error code with details), and the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModelResult(Result<Option<ModelEvent>, (Reason, String)>, u64);

#[derive(Clone, Debug)]
pub(crate) struct V2 {
    pub(crate) index: u64,
    /// By path; the root has none.
    pub(crate) nodes: BTreeMap<String, ModelNode>,
    /// All events that watchers receive.
    pub(crate) events: Vec<ModelEvent>,
}

impl Default for V2 {
    fn default() -> V2 {
        V2 { index: 3, nodes: BTreeMap::new(), events: Vec::new() }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("clients write text")
}

impl ModelNode {
    /// The value and the index of the last change.
    pub(crate) fn facts(&self) -> (String, u64) {
        (self.value.clone().unwrap_or_default(), self.modified)
    }

    pub(crate) fn of(node: &Node) -> ModelNode {
        let Node { value, is_dir, expires, created, modified, .. } = node.clone();
        let (value, expires) = (value.map(|value| text(&value)), expires.map(|at| at.0));
        ModelNode { value, is_dir, expires, created, modified }
    }
}

impl ModelEvent {
    pub(crate) fn of(event: &Event) -> ModelEvent {
        ModelEvent {
            action: event.action,
            path: text(event.node.path.as_bytes()),
            after: ModelNode::of(&event.node),
            before: event.previous.as_ref().map(ModelNode::of),
        }
    }

    pub(crate) fn index(&self) -> u64 {
        self.after.modified
    }

    /// Whether the event is hidden from a watcher of the root.
    pub(crate) fn is_hidden(&self) -> bool {
        self.path.contains("/_")
    }
}

impl ModelResult {
    pub(crate) fn of(answer: &Result<Done, Refused>) -> ModelResult {
        match answer {
            Ok(done) => ModelResult(Ok(done.event.as_deref().map(ModelEvent::of)), done.index),
            Err(refused) => ModelResult(Err((refused.reason, text(&refused.cause))), refused.index),
        }
    }
}

impl V2 {
    pub(super) fn apply(&mut self, change: &Change) -> ModelResult {
        let done = match &change.operation {
            Operation::Write(write) => self.write(write, change.operation.action()).map(Some),
            Operation::Delete(delete) => self.delete(delete).map(Some),
            Operation::Expire => Ok(self.expire(change.at.0)),
            Operation::Inherit(_) => panic!("no client proposes this"),
        };
        ModelResult(done, self.index)
    }

    /// The first ancestor of a path that is missing or a file, if any.
    fn obstacle(&self, path: &str) -> Option<(Reason, String)> {
        let ends = path.match_indices('/').map(|(at, _)| at).filter(|at| *at > 0);
        ends.map(|end| &path[..end]).find_map(|step| match self.nodes.get(step) {
            Some(node) if node.is_dir => None,
            Some(_) => Some((Reason::NotDirectory, step.to_owned())),
            None => Some((Reason::NotFound, step.to_owned())),
        })
    }

    fn find(&self, path: &str) -> Result<ModelNode, (Reason, String)> {
        match self.obstacle(path) {
            Some(obstacle) => Err(obstacle),
            None => self.nodes.get(path).cloned().ok_or((Reason::NotFound, path.to_owned())),
        }
    }

    fn write(&mut self, write: &Write, action: Action) -> Result<ModelEvent, (Reason, String)> {
        let mut path = text(write.path.as_bytes());
        let index = self.index + 1;
        if write.rule == Rule::InOrder {
            path += &format!("/{index:020}");
        }
        if path.is_empty() {
            return Err((Reason::Root, "/".to_owned()));
        }
        let before = match &write.rule {
            Rule::Present => Some(self.find(&path)?),
            Rule::Same(expected) => {
                let before = self.find(&path)?;
                if before.is_dir {
                    return Err((Reason::NotFile, path));
                }
                check(&before, expected)?;
                Some(before)
            }
            Rule::Any if write.is_refresh => Some(self.find(&path)?),
            _ => self.nodes.get(&path).cloned(),
        };
        let is_new = matches!(write.rule, Rule::Any | Rule::Absent | Rule::InOrder);
        match &before {
            Some(_) if is_new && write.rule != Rule::Any => return Err((Reason::Exists, path)),
            Some(node) if node.is_dir && (is_new || !write.value.is_empty()) => {
                return Err((Reason::NotFile, path));
            }
            _ => {}
        }
        if let Some((reason @ Reason::NotDirectory, file)) = self.obstacle(&path) {
            return Err((reason, file));
        }
        let is_dir =
            if is_new { write.is_dir } else { before.as_ref().is_some_and(|it| it.is_dir) };
        let is_kept = write.is_refresh && before.is_some();
        let value = match &before {
            _ if is_dir => None,
            Some(before) if is_kept => before.value.clone(),
            _ => Some(text(&write.value)),
        };
        let created = before.as_ref().filter(|_| !is_new).map_or(index, |before| before.created);
        let expires = write.expires.map(|at| at.0);
        let after = ModelNode { value, is_dir, expires, created, modified: index };
        while let Some((_, missing)) = self.obstacle(&path) {
            let made =
                ModelNode { is_dir: true, created: index, modified: index, ..ModelNode::default() };
            self.nodes.insert(missing, made);
        }
        // A directory keeps its index, although the response shows a new one.
        let kept = before.as_ref().filter(|_| !is_new && is_dir).map(|before| before.modified);
        let stored = ModelNode { modified: kept.unwrap_or(index), ..after.clone() };
        self.nodes.insert(path.clone(), stored);
        self.index = index;
        let told = ModelEvent { action, path, after, before };
        if !is_kept {
            self.events.push(told.clone());
        }
        Ok(told)
    }

    fn delete(&mut self, delete: &Delete) -> Result<ModelEvent, (Reason, String)> {
        let path = text(delete.path.as_bytes());
        if path.is_empty() {
            return Err(match delete.expected {
                Some(_) => (Reason::NotFile, String::new()),
                None => (Reason::Root, "/".to_owned()),
            });
        }
        let before = self.find(&path)?;
        let may_be_dir = delete.expected.is_none() && (delete.is_dir || delete.is_recursive);
        if before.is_dir && !may_be_dir {
            return Err((Reason::NotFile, path));
        }
        let inside = format!("{path}/");
        if !delete.is_recursive && self.nodes.keys().any(|other| other.starts_with(&inside)) {
            return Err((Reason::NotEmpty, path));
        }
        let action = match &delete.expected {
            None => Action::Delete,
            Some(expected) => {
                check(&before, expected)?;
                Action::CompareAndDelete
            }
        };
        Ok(self.remove(&path, action))
    }

    fn remove(&mut self, path: &str, action: Action) -> ModelEvent {
        let before = self.nodes.remove(path).expect("it is there");
        let inside = format!("{path}/");
        self.nodes.retain(|other, _| !other.starts_with(&inside));
        self.index += 1;
        let ModelNode { is_dir, created, .. } = before;
        let after = ModelNode { is_dir, created, modified: self.index, ..ModelNode::default() };
        let told = ModelEvent { action, path: path.to_owned(), after, before: Some(before) };
        self.events.push(told.clone());
        told
    }

    /// Removes expired nodes, oldest first. Returns the last event.
    fn expire(&mut self, at: u64) -> Option<ModelEvent> {
        let due = |(path, node): (&String, &ModelNode)| {
            node.expires.filter(|due| *due <= at).map(|due| (due, path.clone()))
        };
        let mut due: Vec<(u64, String)> = self.nodes.iter().filter_map(due).collect();
        // Names are compared one by one, as the store does.
        due.sort_by(|(a, one), (b, other)| a.cmp(b).then(one.split('/').cmp(other.split('/'))));
        due.truncate(EXPIRED_MAX);
        let mut last = None;
        for (_, path) in due {
            if self.nodes.contains_key(&path) {
                last = Some(self.remove(&path, Action::Expire));
            }
        }
        last
    }

    /// The number of nodes that have expired.
    pub(crate) fn expired(&self) -> u64 {
        self.events.iter().filter(|event| event.action == Action::Expire).count() as u64
    }

    /// Whether any node has a TTL.
    pub(crate) fn is_expiring(&self) -> bool {
        self.nodes.values().any(|node| node.expires.is_some())
    }
}

/// A value as it appears in an error message.
fn truncated(value: &str) -> String {
    match value.split_at_checked(4096) {
        Some((shown, rest)) if !rest.is_empty() => format!("{shown}..."),
        _ => value.to_owned(),
    }
}

fn check(node: &ModelNode, expected: &Expected) -> Result<(), (Reason, String)> {
    let (wanted, value) = (text(&expected.value), node.value.clone().unwrap_or_default());
    let mut different = Vec::new();
    if !wanted.is_empty() && wanted != value {
        different.push(format!("[{} != {}]", truncated(&wanted), truncated(&value)));
    }
    if expected.index != 0 && expected.index != node.modified {
        different.push(format!("[{} != {}]", expected.index, node.modified));
    }
    if different.is_empty() { Ok(()) } else { Err((Reason::CompareFailed, different.join(" "))) }
}
