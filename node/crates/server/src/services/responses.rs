//! Converts the results of key space operations to protobuf responses.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::mvccpb;
use revd_mvcc::KeyValue;
use revd_mvcc::store::{DeleteRangeResponse, OpResponse, PutResponse, RangeResponse, TxnResponse};

type Header = Option<pb::ResponseHeader>;

pub(super) fn ranged(header: Header, done: RangeResponse) -> pb::RangeResponse {
    pb::RangeResponse {
        header,
        kvs: pb::Kvs::from_encoded(done.kvs),
        more: done.more,
        count: done.count,
    }
}

pub(super) fn put(header: Header, done: PutResponse) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: done.prev_kv.map(key_value) }
}

pub(super) fn deleted(header: Header, done: DeleteRangeResponse) -> pb::DeleteRangeResponse {
    let prev_kvs = done.prev_kvs.into_iter().map(key_value).collect();
    pb::DeleteRangeResponse { header, deleted: done.deleted, prev_kvs }
}

pub(super) fn txn(header: Header, done: TxnResponse) -> pb::TxnResponse {
    let responses = done.responses.into_iter().map(operation).collect();
    pb::TxnResponse { header, succeeded: done.succeeded, responses }
}

fn operation(done: OpResponse) -> pb::ResponseOp {
    let response = match done {
        OpResponse::Range(done) => Response::ResponseRange(ranged(inner(done.revision.0), done)),
        OpResponse::Put(done) => Response::ResponsePut(put(inner(done.revision.0), done)),
        OpResponse::Deleted(done) => {
            Response::ResponseDeleteRange(deleted(inner(done.revision.0), done))
        }
        // As in etcd, the header of a nested transaction is empty.
        OpResponse::Txn(done) => Response::ResponseTxn(txn(inner(0), done)),
    };
    pb::ResponseOp { response: Some(response) }
}

/// The header of a response inside a transaction. As in etcd, only the revision is set.
pub(super) fn inner(revision: i64) -> Header {
    Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
}

fn key_value(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
    }
}
