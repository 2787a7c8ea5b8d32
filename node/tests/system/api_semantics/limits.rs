//! Tests the size limits of requests and responses, and when the quota is checked.

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Code;

use crate::api_semantics::requests::{
    EMPTY_KEY, NO_SPACE, all, assert_rejected, delete, op, put, put_op, range, range_op, success,
};
use crate::support::{self, Server, scratch};

/// The default of `--max-request-bytes`, and how many bytes a message may have beyond it.
const MAX_REQUEST_BYTES: usize = 1_572_864;
const OVERHEAD_BYTES: usize = 524_288;

/// A put whose value is this many bytes shorter than the largest request.
fn put_below_max(bytes: usize) -> pb::PutRequest {
    put("k", &"v".repeat(MAX_REQUEST_BYTES - bytes))
}

#[tokio::test]
async fn rule_3_16_3_17_2_25_sizes_of_messages() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);

    // The key, the value and the envelope of the log entry must fit together.
    kv.put(put_below_max(30)).await.unwrap();
    kv.txn(success(vec![put_op("t", &"v".repeat(MAX_REQUEST_BYTES - 60))])).await.unwrap();
    let too_large = (Code::InvalidArgument, "etcdserver: request is too large");
    assert_rejected(kv.put(put_below_max(20)).await, too_large);
    assert_rejected(kv.put(put_below_max(0)).await, too_large);
    assert_rejected(kv.txn(success(vec![op_of(put_below_max(20))])).await, too_large);

    // The largest message that the server receives, and one that is a byte longer.
    let max = MAX_REQUEST_BYTES + OVERHEAD_BYTES;
    let [largest, longer] = ["k", "kk"].map(|key| put(key, &"v".repeat(max - 7)));
    assert_eq!((largest.encoded_len(), longer.encoded_len()), (max, max + 1));
    assert_rejected(kv.put(largest).await, too_large);
    let text = "grpc: received message larger than max (2097153 vs. 2097152)";
    assert_rejected(kv.put(longer).await, (Code::ResourceExhausted, text));

    // Responses have no such limit.
    for n in 0..3 {
        kv.put(put(&format!("k{n}"), &"v".repeat(1 << 20))).await.unwrap();
    }
    let response = kv.range(all()).await.unwrap().into_inner();
    assert!(response.encoded_len() > 6 << 20, "{}", response.encoded_len());
    assert_eq!((response.kvs.iter().count(), response.count, response.more), (5, 5, false));
}

/// A log entry is limited to 64 MiB, even if `--max-request-bytes` allows more.
#[tokio::test]
async fn rule_3_16_a_request_above_the_entry_limit_is_too_large() {
    let dir = scratch();
    let binary = support::revd();
    let mut server = Server::start_with(binary, dir.path(), &["--max-request-bytes=100000000"]);
    let mut kv = KvClient::new(server.connect().await);
    let too_large = (Code::InvalidArgument, "etcdserver: request is too large");
    assert_rejected(kv.put(put("k", &"v".repeat(70_000_000))).await, too_large);
    assert_rejected(kv.put(put("k", &"v".repeat(64 << 20))).await, too_large);
    assert_rejected(kv.txn(success(vec![put_op("t", &"v".repeat(64 << 20))])).await, too_large);
    kv.put(put("k", &"v".repeat((64 << 20) - 100))).await.unwrap();
    kv.put(put("k", "small")).await.unwrap();
}

fn op_of(put: pb::PutRequest) -> pb::RequestOp {
    op(pb::request_op::Request::RequestPut(put))
}

#[tokio::test]
async fn rule_3_18_the_quota_is_checked_before_the_fields() {
    let dir = scratch();
    let binary = support::revd();
    let mut server = Server::start_with(binary, dir.path(), &["--quota-backend-bytes=1"]);
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());

    assert_rejected(kv.put(put("", "")).await, NO_SPACE);
    assert_rejected(kv.put(pb::PutRequest { ignore_value: true, ..put("", "v") }).await, NO_SPACE);
    assert_rejected(kv.put(put_below_max(0)).await, NO_SPACE);
    assert_rejected(kv.txn(success(vec![put_op("", "")])).await, NO_SPACE);
    assert_rejected(kv.txn(success(vec![put_op("a", ""); 129])).await, NO_SPACE);
    let grant = pb::LeaseGrantRequest { id: 0, ttl: i64::MAX };
    assert_rejected(LeaseClient::new(channel.clone()).lease_grant(grant).await, NO_SPACE);

    // Requests that need no space are validated as usual.
    assert_rejected(kv.delete_range(delete("")).await, EMPTY_KEY);
    assert_rejected(kv.txn(success(vec![range_op(range("", ""))])).await, EMPTY_KEY);
    kv.delete_range(delete("a")).await.unwrap();
    kv.range(all()).await.unwrap();

    let get = pb::AlarmRequest::default();
    let alarms = MaintenanceClient::new(channel).alarm(get).await.unwrap().into_inner();
    let kinds: Vec<i32> = alarms.alarms.iter().map(|active| active.alarm).collect();
    assert_eq!(kinds, [pb::AlarmType::Nospace as i32]);
}
