//! Response types for range, put, delete and transaction requests.

use bytes::Bytes;

use crate::decode::take_record;
use crate::key_value::{KeyValue, Revision};

/// The response to a [`Range`](crate::Range).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The records, encoded as `repeated KeyValue kvs = 2` of etcd's `RangeResponse`.
    pub kvs: Bytes,
    /// The number of records in `kvs`.
    pub returned: usize,
    /// Whether more records match than the limit allows.
    pub more: bool,
    /// The number of keys in the range at that revision, regardless of limit and filters.
    pub count: i64,
    /// The store's revision at the time of the read, not the requested one.
    pub revision: Revision,
}

impl RangeResponse {
    /// Decodes the records in `kvs` lazily. They share its memory, so copy any that you keep for
    /// long.
    pub fn records(&self) -> impl Iterator<Item = KeyValue> + use<> {
        let mut kvs = self.kvs.clone();
        std::iter::from_fn(move || take_record(&mut kvs))
    }
}

/// The response to a [`Put`](crate::Put).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutResponse {
    /// The revision of the put.
    pub revision: Revision,
    /// The previous version, if it was requested and there was one.
    pub prev_kv: Option<KeyValue>,
}

/// The response to a [`DeleteRange`](crate::DeleteRange).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRangeResponse {
    /// The revision of the deletion. If nothing was deleted, the store's revision.
    pub revision: Revision,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The previous versions in key order, if they were requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The response to a [`Txn`](crate::Txn).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// The revision of the transaction, or the store's revision if it changed nothing. 0 in a
    /// nested response.
    pub revision: Revision,
    /// Whether all conditions held, so that the `success` operations ran.
    pub succeeded: bool,
    /// One response for each operation of the branch that ran.
    pub responses: Vec<OpResponse>,
}

/// The response to one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResponse {
    /// The response to a range.
    Range(RangeResponse),
    /// The response to a put.
    Put(PutResponse),
    /// The response to a deletion.
    Deleted(DeleteRangeResponse),
    /// The response to a nested transaction.
    Txn(TxnResponse),
}
