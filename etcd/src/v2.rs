//! Keys of the v2 API, which etcd up to 3.5 has in its snapshots and its log, and nowhere else.

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use revd_replica::v2::{Change, Delete, Expected, Heritage, Moment, Operation, Path, Rule, Write};
use revd_replica::{Command, Membership};
use serde_json::Value;

use crate::wal::Entry;
use crate::{Error, NUMBER_MAX, entry};

/// The folder of the keys beside those of members (`/0`) and users (`/2`).
const KEYS: &[u8] = b"/1";

/// In 2000. etcd takes what should run out earlier for permanent.
const EXPIRES_MIN: i64 = 946_684_800_000_000_000;

/// A request of the v2 API. Paths and values need not be text.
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
    /// The request in an entry, if it has one of this kind.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let request = Self::decode(entry.data.clone()).ok().filter(|_| entry.kind == 0)?;
        ["PUT", "POST", "DELETE", "QGET", "SYNC"].contains(&&*request.method).then_some(request)
    }

    /// What the request does with keys; `None` if it is about something else.
    fn operation(self) -> Option<Operation> {
        if self.method == "SYNC" {
            return Some(Operation::Expire);
        }
        let path = self.path.strip_prefix(KEYS)?;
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
            expires: (self.expires >= EXPIRES_MIN).then_some(Moment(self.expires as u64)),
            is_refresh: self.is_refresh,
            rule,
        }))
    }
}

/// Whether an entry may change keys.
pub(crate) fn is_about_keys(entry: &Entry) -> bool {
    let operation = Request::of(entry).and_then(Request::operation);
    operation.is_some_and(|operation| operation != Operation::Expire)
}

/// Follows the keys through an entry. Returns what has become of them, if they have changed.
pub(crate) fn follow(heritage: &mut Heritage, entry: &Entry) -> Result<Option<Command>, Error> {
    // Members and users are kept in the same store, whose index counts all changes.
    let Some(request) = Request::of(entry) else {
        heritage.skip(match entry::about_members(entry)? {
            Some(Command::Membership(Membership::Remove(_))) => 2,
            Some(_) => 1,
            None => u64::from(entry::cluster_version(entry).is_some()),
        });
        return Ok(None);
    };
    let (at, writes) = (Moment(request.time as u64), request.method != "QGET");
    let Some(operation) = request.operation() else {
        heritage.skip(u64::from(writes));
        return Ok(None);
    };
    let inherited = heritage.change(&Change { at, operation });
    let command = |inherited| Change { at, operation: Operation::Inherit(inherited) };
    Ok(inherited.map(|inherited| Command::V2(Box::new(command(inherited)))))
}

/// Reads the keys from the JSON of a snapshot.
pub(crate) fn heritage(store: &Value) -> Result<Heritage, String> {
    let index = |value: &Value| match value.as_u64().unwrap_or_default() {
        index @ ..=NUMBER_MAX => Ok(index),
        index => Err(format!("the v2 index {index} is out of range")),
    };
    let mut heritage = Heritage::new(index(&store["CurrentIndex"])?);
    let mut waiting = vec![&store["Root"]["Children"]["1"]];
    while let Some(node) = waiting.pop() {
        let path = node["Path"].as_str().unwrap_or_default();
        let below = Path::read(path.as_bytes().strip_prefix(KEYS).unwrap_or_default());
        let children = node["Children"].as_object();
        if !below.is_root() {
            let text = node["Value"].as_str().unwrap_or_default();
            let value = children.is_none().then(|| Bytes::copy_from_slice(text.as_bytes()));
            let expires = node["ExpireTime"].as_str().unwrap_or_default();
            let expires: Timestamp =
                expires.parse().map_err(|error| format!("the time of {path}: {error}"))?;
            let expires = i64::try_from(expires.as_nanosecond()).unwrap_or_default();
            let expires = (expires >= EXPIRES_MIN).then_some(Moment(expires as u64));
            let indexes = (index(&node["CreatedIndex"])?, index(&node["ModifiedIndex"])?);
            heritage.add(below, value, expires, indexes);
        }
        waiting.extend(children.into_iter().flat_map(serde_json::Map::values));
    }
    Ok(heritage)
}
