//! Changes to keys and leases, as the archive and the entries of a live migration encode them.

use bytes::Bytes;
use prost::Message;
use revd_mvcc::KeyValue;
use revd_mvcc::store::Change;

/// etcd's `mvccpb.KeyValue` with the sub-revision. A deletion has version 0.
#[derive(Clone, PartialEq, Message)]
pub struct KeyChange {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(int64, tag = "2")]
    create_revision: i64,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(int64, tag = "4")]
    version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
    #[prost(int64, tag = "6")]
    lease: i64,
    #[prost(uint64, tag = "7")]
    sub: u64,
}

/// A lease and its granted TTL.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Grant {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
}

impl From<Change> for KeyChange {
    fn from(Change { sub, kv, .. }: Change) -> Self {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
        Self { key, create_revision, mod_revision, version, value, lease, sub }
    }
}

impl From<KeyChange> for Change {
    fn from(change: KeyChange) -> Self {
        let KeyChange { key, create_revision, mod_revision, version, value, lease, sub } = change;
        let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
        Self { is_put: version != 0, sub, kv }
    }
}
