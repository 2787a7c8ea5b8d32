//! The storage format of the v2 store in the database (a B-tree whose keys have three integer
//! parts).
//!
//! | key (main, sub, kind) | value |
//! |---|---|
//! | (0, 0, 0) | the state row: protobuf {1: index, 2: last index evicted from the history, 3: whether an import is pending} |
//! | (index, path depth, 1) | a node, as written by the change with this index |
//! | (index, 0, 2) | the event of the change with this index |
//!
//! A change writes its new rows without overwriting the rows that they replace, then updates the
//! state row, and then deletes the replaced rows. Rows with a later index than the state row's are
//! ignored, so updating the state row commits the change. A change that hits a full disk before
//! that point has no effect, even if the member restarts before it is retried.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_btree::internal::row_space;
use revd_btree::{Key, Table};
use revd_mvcc::store::{Fatal, SpaceEstimate};
use revd_mvcc::{self as mvcc};
use xxhash_rust::xxh3::xxh3_64;

use super::{Action, Event, Moment, Node, Path};

/// The table of v2 nodes and events.
pub const V2: Table = Table(12);

const STATE_ROW: Key = Key { main: 0, sub: 0, kind: 0 };
const NODE: u8 = 1;
const EVENT: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct StateRow {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cleared: u64,
    /// Whether the store was imported from etcd, and no leader has started a term since.
    #[prost(bool, tag = "3")]
    pub(super) is_imported: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct NodeRow {
    #[prost(bytes = "bytes", tag = "1")]
    path: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    value: Option<Bytes>,
    #[prost(bool, tag = "3")]
    is_dir: bool,
    #[prost(uint64, optional, tag = "4")]
    expires: Option<u64>,
    #[prost(uint64, tag = "5")]
    created: u64,
    #[prost(uint64, tag = "6")]
    modified: u64,
    #[prost(uint64, tag = "7")]
    written: u64,
}

#[derive(Clone, PartialEq, Message)]
struct EventRow {
    #[prost(uint32, tag = "1")]
    action: u32,
    #[prost(uint64, tag = "2")]
    at: u64,
    #[prost(message, optional, tag = "3")]
    node: Option<NodeRow>,
    #[prost(message, optional, tag = "4")]
    previous: Option<NodeRow>,
}

impl From<&Node> for NodeRow {
    fn from(node: &Node) -> Self {
        Self {
            path: Bytes::copy_from_slice(node.path.as_bytes()),
            value: node.value.clone(),
            is_dir: node.is_dir,
            expires: node.expires.map(|moment| moment.0),
            created: node.created,
            modified: node.modified,
            written: node.written,
        }
    }
}

impl From<NodeRow> for Node {
    fn from(row: NodeRow) -> Self {
        let NodeRow { path, value, is_dir, expires, created, modified, written } = row;
        let (path, expires) = (Path::read(&path), expires.map(Moment));
        // Copy, so that the value does not keep the whole row in memory.
        let value = value.map(|value| Bytes::copy_from_slice(&value));
        Self { path, value, is_dir, expires, created, modified, written }
    }
}

fn event(row: EventRow) -> Option<Event> {
    let action = Action::ALL.into_iter().find(|action| *action as u32 == row.action)?;
    let (node, previous) = (Node::from(row.node?), row.previous.map(Node::from));
    Some(Event { action, at: Moment(row.at), node, previous })
}

/// The key of a node's row.
fn key(node: &Node) -> Key {
    Key { main: node.written, sub: node.path.depth(), kind: NODE }
}

/// The rows of a store without a history.
pub(super) fn all(state: StateRow, nodes: &[Arc<Node>]) -> Vec<(Key, Vec<u8>)> {
    let mut rows: Vec<_> = Rows { nodes, events: &[] }.encoded().collect();
    rows.push((STATE_ROW, state.encode_to_vec()));
    rows
}

/// The encoded nodes among the rows of the table, for a backup.
pub(crate) fn encoded_nodes(rows: Vec<(Key, Vec<u8>)>) -> Result<Vec<Vec<u8>>, Fatal> {
    let state = rows.iter().find(|(key, _)| *key == STATE_ROW).map_or(&[][..], |(_, row)| row);
    let state = StateRow::decode(state).map_err(|error| Fatal::corrupt_row(error.to_string()))?;
    let nodes = rows.into_iter().filter(|(key, _)| key.kind == NODE && key.main <= state.index);
    Ok(nodes.map(|(_, row)| row).collect())
}

/// Writes only the state row.
pub(super) fn put_state(store: &mut mvcc::Store, state: StateRow) -> Result<(), Fatal> {
    store.put_row(V2, STATE_ROW, &state.encode_to_vec())
}

pub(super) fn delete_event(store: &mut mvcc::Store, index: u64) -> Result<(), Fatal> {
    store.delete_row(V2, Key { main: index, sub: 0, kind: EVENT }).map(drop)
}

impl From<&Event> for EventRow {
    fn from(event: &Event) -> Self {
        Self {
            action: event.action as u32,
            at: event.at.0,
            node: Some((&event.node).into()),
            previous: event.previous.as_ref().map(NodeRow::from),
        }
    }
}

/// The length of an event's row.
pub(super) fn event_len(event: &Event) -> usize {
    EventRow::from(event).encoded_len()
}

/// The rows that a change writes. They are encoded one at a time: together they can be far larger
/// than the entry.
#[derive(Debug)]
pub(super) struct Rows<'a> {
    pub(super) nodes: &'a [Arc<Node>],
    pub(super) events: &'a [Arc<Event>],
}

impl Rows<'_> {
    fn encoded(&self) -> impl Iterator<Item = (Key, Vec<u8>)> {
        let node = |node: &Arc<Node>| (key(node), NodeRow::from(&**node).encode_to_vec());
        let event = |event: &Arc<Event>| {
            let key = Key { main: event.index(), sub: 0, kind: EVENT };
            (key, EventRow::from(&**event).encode_to_vec())
        };
        self.nodes.iter().map(node).chain(self.events.iter().map(event))
    }

    /// The space that the rows need.
    fn growth(&self) -> SpaceEstimate {
        // One record for the state row.
        let mut sum = SpaceEstimate { records: 1, ..SpaceEstimate::default() };
        let nodes = self.nodes.iter().map(|node| NodeRow::from(&**node).encoded_len());
        for length in nodes.chain(self.events.iter().map(|event| event_len(event))) {
            sum.add(row_space(length));
        }
        sum
    }

    /// Writes the rows, and deletes those of removed nodes and evicted events. A change that
    /// `grows` the store must leave the reserve for changes that free space. Returns a hash of the
    /// written rows and the removed nodes.
    ///
    /// # Errors
    /// After [`Fatal::Full`] the change has had no effect. After any other [`Fatal`] the store must
    /// not be used.
    pub(super) fn write(
        &self,
        store: &mut mvcc::Store,
        state: StateRow,
        removed: &[Arc<Node>],
        evicted: &[u64],
        grows: bool,
    ) -> Result<u64, Fatal> {
        if grows {
            store.admit_rows(self.growth())?;
        }
        let mut hashed = vec![state.index, state.cleared];
        for (key, row) in self.encoded() {
            hashed.extend([key.main, key.sub, xxh3_64(&row)]);
            // An expiry can have more events than the history holds.
            if key.kind != EVENT || evicted.binary_search(&key.main).is_err() {
                store.put_row(V2, key, &row)?;
            }
        }
        put_state(store, state)?;
        for key in removed.iter().map(|node| key(node)) {
            hashed.extend([key.main, key.sub]);
            store.delete_row(V2, key)?;
        }
        for index in evicted {
            delete_event(store, *index)?;
        }
        Ok(xxh3_64(&hashed.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<u8>>()))
    }
}

/// Collects nodes while loading. The directories that one write created are stored consecutively,
/// outermost first, and are made to share one path buffer again.
#[derive(Default)]
struct NodeLoader {
    nodes: Vec<Arc<Node>>,
    /// The ancestors of `last`, each with only the length of its path.
    above: Vec<(Node, usize)>,
    last: Option<Node>,
}

impl NodeLoader {
    fn push(&mut self, node: Node) {
        match self.last.take_if(|last| node.path.is_below(&last.path)) {
            Some(mut last) => {
                let length = std::mem::take(&mut last.path).as_bytes().len();
                self.above.push((last, length));
            }
            None => self.flush(),
        }
        self.last = Some(node);
    }

    fn flush(&mut self) {
        let Some(last) = self.last.take() else { return };
        let shared = |(node, length)| Arc::new(Node { path: last.path.prefix(length), ..node });
        self.nodes.extend(self.above.drain(..).map(shared));
        self.nodes.push(Arc::new(last));
    }
}

/// The v2 store as read from the tree.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// `None` if the store was never changed.
    pub(super) state: Option<StateRow>,
    pub(super) nodes: Vec<Arc<Node>>,
    /// Sorted by index, with the lengths of their rows.
    pub(super) events: Vec<(Arc<Event>, usize)>,
}

/// Reads all rows.
///
/// # Errors
/// A storage error, or a row that cannot be decoded.
pub(super) fn read(store: &mvcc::Store) -> Result<Stored, Fatal> {
    let unreadable =
        |what: String| Fatal::corrupt_row(format!("cannot decode {what} of the v2 store"));
    let Some(state) = store.row(V2, STATE_ROW)? else { return Ok(Stored::default()) };
    let state = StateRow::decode(&state[..]).map_err(|_| unreadable("the state".to_owned()))?;
    let (mut stored, mut bad) = (Stored { state: Some(state), ..Stored::default() }, None);
    let mut loaded = NodeLoader::default();
    store.scan_rows(V2, Key { main: 1, sub: 0, kind: 0 }, &mut |key, row| {
        if key.main > state.index {
            return false;
        }
        let is_read = match key.kind {
            NODE => NodeRow::decode(row).ok().map(|row| loaded.push(row.into())),
            EVENT => EventRow::decode(row)
                .ok()
                .and_then(event)
                .map(|event| stored.events.push((Arc::new(event), row.len()))),
            _ => None,
        };
        if is_read.is_none() {
            bad = Some(key.main);
        }
        bad.is_none()
    })?;
    loaded.flush();
    stored.nodes = loaded.nodes;
    match bad {
        Some(index) => Err(unreadable(format!("change {index}"))),
        None => Ok(stored),
    }
}
