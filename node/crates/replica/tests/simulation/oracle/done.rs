//! A simplified form of a command's result, so that a member's actual result can be compared with
//! the one that the reference model predicts.

use revd_api::etcdserverpb as pb;
use revd_mvcc::KeyValue;
use revd_mvcc::store::{DeleteRangeResponse, OpResponse, PutResponse, RangeResponse, TxnResponse};
use revd_replica::{Alarm, Response};

use prost::Message;

use super::v2::ModelResult;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Done {
    /// The record before the put, if it was requested.
    Put(Option<KeyValue>),
    /// The number of deleted keys, and their records if they were requested.
    Deleted(i64, Vec<KeyValue>),
    /// Whether the compares were true, and the results of the operations.
    Txn(bool, Vec<Done>),
    /// The records in the range.
    Range(Vec<KeyValue>),
    /// The lease and its TTL.
    Granted(i64, i64),
    /// The alarms that were listed, raised or cleared.
    Alarms(Vec<Alarm>),
    /// The result of a change of the v2 store.
    V2(ModelResult),
    /// The command has no result.
    Nothing,
}

impl Done {
    /// Converts a member's result.
    pub(crate) fn of(answer: &Response) -> Done {
        match answer {
            Response::Put(done) => put(done),
            Response::Deleted(done) => deleted(done),
            Response::Txn(done) => txn(done),
            Response::Granted { id, ttl } => Done::Granted(*id, *ttl),
            Response::Alarms(alarms) => Done::Alarms(alarms.clone()),
            Response::V2(answer) => Done::V2(ModelResult::of(answer)),
            Response::Compacted | Response::Revoked | Response::Done => Done::Nothing,
        }
    }
}

fn put(done: &PutResponse) -> Done {
    Done::Put(done.prev_kv.clone())
}

fn deleted(done: &DeleteRangeResponse) -> Done {
    Done::Deleted(done.deleted, done.prev_kvs.clone())
}

fn txn(done: &TxnResponse) -> Done {
    let responses = done.responses.iter().map(|response| match response {
        OpResponse::Put(done) => put(done),
        OpResponse::Deleted(done) => deleted(done),
        OpResponse::Txn(done) => txn(done),
        OpResponse::Range(ranged) => Done::Range(records(ranged)),
    });
    Done::Txn(done.succeeded, responses.collect())
}

/// Decodes a range's records, which are encoded as part of a response.
pub(crate) fn records(ranged: &RangeResponse) -> Vec<KeyValue> {
    let response = pb::RangeResponse::decode(ranged.kvs.clone()).expect("records decode");
    let kvs = response.kvs.decode().expect("records decode");
    kvs.into_iter().map(record).collect()
}

/// Converts a protobuf record.
pub(crate) fn record(kv: revd_api::mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
    }
}
