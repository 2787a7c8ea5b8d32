//! Imports the keys of the v2 API, which etcd up to 3.5 keeps only in its `.snap` files and its
//! WAL.

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use revd_replica::v2::{Change, Delete, Expected, Moment, Operation, Path, Rule, V2Import, Write};
use revd_replica::{Command, Membership};
use serde_json::Value;

use crate::wal::Entry;
use crate::{Error, INDEX_MAX, entry};

/// The v2 store's directory for user keys. Members are under `/0`, and users under `/2`.
const KEYS_DIRECTORY: &[u8] = b"/1";

/// 2000-01-01 in Unix nanoseconds. etcd treats a key with an earlier expiry as permanent.
const EXPIRY_NANOS_MIN: i64 = 946_684_800_000_000_000;

/// A v2 API request. Paths and values need not be UTF-8.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) value: Bytes,
    #[prost(bool, tag = "5")]
    is_dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    exists: Option<bool>,
    #[prost(int64, tag = "9")]
    expires: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    #[prost(int64, tag = "15")]
    time: i64,
    #[prost(bool, tag = "17")]
    is_refresh: bool,
}

impl Request {
    /// Decodes an entry as a v2 request; `None` if it is not one.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let request = Self::decode(entry.data.clone()).ok().filter(|_| entry.kind == 0)?;
        ["PUT", "POST", "DELETE", "QGET", "SYNC"].contains(&&*request.method).then_some(request)
    }

    /// The request's operation on user keys; `None` if it concerns something else.
    fn operation(self) -> Option<Operation> {
        if self.method == "SYNC" {
            return Some(Operation::Expire);
        }
        let path = self.path.strip_prefix(KEYS_DIRECTORY)?;
        if !path.is_empty() && path[0] != b'/' {
            return None;
        }
        let path = Path::read(path);
        let expected = Expected { value: self.previous_value, index: self.previous_index };
        let expected = Some(expected).filter(|it| !it.value.is_empty() || it.index > 0);
        let rule = match (&*self.method, self.exists, expected) {
            ("DELETE", _, expected) => {
                let Self { is_dir, is_recursive, .. } = self;
                return Some(Operation::Delete(Delete { path, is_dir, is_recursive, expected }));
            }
            ("POST", ..) => Rule::InOrder,
            ("PUT", Some(false), _) => Rule::Absent,
            ("PUT", _, Some(expected)) => Rule::Same(expected),
            ("PUT", Some(true), None) => Rule::Present,
            ("PUT", None, None) => Rule::Any,
            _ => return None,
        };
        Some(Operation::Write(Write {
            path,
            value: self.value,
            is_dir: self.is_dir,
            expires: (self.expires >= EXPIRY_NANOS_MIN).then_some(Moment(self.expires as u64)),
            is_refresh: self.is_refresh,
            rule,
        }))
    }
}

/// Whether an entry may change keys.
pub(crate) fn changes_keys(entry: &Entry) -> bool {
    let operation = Request::of(entry).and_then(Request::operation);
    operation.is_some_and(|operation| operation != Operation::Expire)
}

/// Applies an entry to the v2 keys. If they changed, returns a command with the result.
pub(crate) fn apply(keys: &mut V2Import, entry: &Entry) -> Result<Option<Command>, Error> {
    // Members and users are in the same store, so their changes also advance its index.
    let Some(request) = Request::of(entry) else {
        keys.skip(match entry::membership_command(entry)? {
            Some(Command::Membership(Membership::Remove(_))) => 2,
            Some(_) => 1,
            None => u64::from(entry::cluster_version(entry).is_some()),
        });
        return Ok(None);
    };
    let (at, writes) = (Moment(request.time as u64), request.method != "QGET");
    let Some(operation) = request.operation() else {
        keys.skip(u64::from(writes));
        return Ok(None);
    };
    let imported = keys.change(&Change { at, operation });
    let command = |imported| Change { at, operation: Operation::Inherit(imported) };
    Ok(imported.map(|imported| Command::V2(Box::new(command(imported)))))
}

/// Reads the keys from the JSON of a snapshot.
pub(crate) fn read_keys(store: &Value) -> Result<V2Import, String> {
    let index = |value: &Value| match value.as_u64().unwrap_or_default() {
        index @ ..=INDEX_MAX => Ok(index),
        index => Err(format!("the v2 index {index} is out of range")),
    };
    let mut keys = V2Import::new(index(&store["CurrentIndex"])?);
    let mut waiting = vec![&store["Root"]["Children"]["1"]];
    while let Some(node) = waiting.pop() {
        let path = node["Path"].as_str().unwrap_or_default();
        let below = Path::read(path.as_bytes().strip_prefix(KEYS_DIRECTORY).unwrap_or_default());
        let children = node["Children"].as_object();
        if !below.is_root() {
            let text = node["Value"].as_str().unwrap_or_default();
            let value = children.is_none().then(|| Bytes::copy_from_slice(text.as_bytes()));
            let expires = node["ExpireTime"].as_str().unwrap_or_default();
            let expires: Timestamp =
                expires.parse().map_err(|error| format!("invalid expiry of {path}: {error}"))?;
            let expires = i64::try_from(expires.as_nanosecond()).unwrap_or_default();
            let expires = (expires >= EXPIRY_NANOS_MIN).then_some(Moment(expires as u64));
            let indexes = (index(&node["CreatedIndex"])?, index(&node["ModifiedIndex"])?);
            keys.add(below, value, expires, indexes);
        }
        waiting.extend(children.into_iter().flat_map(serde_json::Map::values));
    }
    Ok(keys)
}
