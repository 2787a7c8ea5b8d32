//! The Rust client of the client compatibility tests: uses tonic to make the sequence of calls (the
//! session) whose transcript is in `expected.txt`.
//!
//! The `etcd-client` crate is not tested: it also uses tonic, and needs `protoc` to build. The
//! session omits compression: enabling tonic's gzip feature would add a second gzip implementation
//! to the server, because cargo builds the tests and the server with the same tonic features.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::request_op::Request as Operation;
use revd_api::etcdserverpb::response_op::Response as Outcome;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCancelRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use revd_api::mvccpb::KeyValue;
use revd_api::mvccpb::event::EventType;
use tokio::sync::mpsc::channel;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

const CALLS: usize = 3000;

/// Runs the session, and returns its transcript.
pub async fn session(address: &str) -> String {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let connection = endpoint.connect().await.unwrap();
    let mut kv = KvClient::new(connection.clone());
    let mut transcript = String::new();
    values(&mut kv, &mut transcript).await;
    transaction(&mut kv, &mut transcript).await;
    watches(&connection, &mut transcript).await;
    lease(&connection, &mut transcript).await;
    failures(&connection, &mut transcript).await;
    drop((kv, connection));
    transcript + "closed\n"
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

fn get(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..Default::default() }
}

async fn found(kv: &mut KvClient<Channel>, request: RangeRequest) -> Vec<KeyValue> {
    kv.range(request).await.unwrap().into_inner().kvs.decode().unwrap()
}

async fn values(kv: &mut KvClient<Channel>, transcript: &mut String) {
    let response = kv.put(put("greeting", "hello")).await.unwrap().into_inner();
    writeln!(transcript, "put: revision {}", response.header.unwrap().revision).unwrap();
    let KeyValue { value, version, mod_revision, .. } = found(kv, get("greeting")).await.remove(0);
    let value = str::from_utf8(&value).unwrap();
    writeln!(transcript, "get: {value}, version {version}, revision {mod_revision}").unwrap();

    let large: Bytes = (0..=250).cycle().take(1_000_000).collect();
    kv.put(put("large", large.clone())).await.unwrap();
    let came = found(kv, get("large")).await.remove(0).value;
    assert!(came == large, "another value came back");
    writeln!(transcript, "large value: {} bytes came back", came.len()).unwrap();
}

async fn transaction(kv: &mut KvClient<Channel>, transcript: &mut String) {
    let is_hello = Compare {
        key: "greeting".into(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value("hello".into())),
        ..Default::default()
    };
    let operations = [
        Operation::RequestRange(get("greeting")),
        Operation::RequestPut(put("greeting", "goodbye")),
    ];
    let success = operations.map(|operation| RequestOp { request: Some(operation) }).into();
    let request = TxnRequest { compare: vec![is_hello], success, failure: Vec::new() };
    let mut response = kv.txn(request).await.unwrap().into_inner();
    assert!(response.succeeded);
    let Some(Outcome::ResponseRange(was)) = response.responses.remove(0).response else {
        panic!("the first response is not that of the first operation")
    };
    let (was, revision) = (was.kvs.decode().unwrap().remove(0), response.header.unwrap().revision);
    let was = str::from_utf8(&was.value).unwrap();
    writeln!(transcript, "transaction: succeeded at revision {revision}, greeting was {was}")
        .unwrap();
}

async fn calls_at_once(kv: &mut KvClient<Channel>, transcript: &mut String) {
    let mut calls = JoinSet::new();
    for i in 0..CALLS {
        let mut kv = kv.clone();
        calls.spawn(async move {
            let response = kv.put(put(format!("many/{i:04}"), vec![b'v'; 1000])).await.unwrap();
            response.into_inner().header.unwrap().revision
        });
    }
    let revisions: BTreeSet<i64> = calls.join_all().await.into_iter().collect();
    let (first, last) = (revisions.first().unwrap(), revisions.last().unwrap());
    let count = revisions.len();
    writeln!(transcript, "calls at once: {count} puts, revisions {first} to {last}").unwrap();

    let many =
        RangeRequest { key: "many/".into(), range_end: "many0".into(), ..Default::default() };
    let kvs = found(kv, many).await;
    for (i, kv) in kvs.iter().enumerate() {
        assert_eq!(kv.key, format!("many/{i:04}"));
    }
    let size: usize = kvs.iter().map(|kv| kv.value.len()).sum();
    writeln!(transcript, "range: {} keys in order, {size} bytes", kvs.len()).unwrap();
}

fn create(key: &'static str, end: &'static str) -> WatchRequest {
    let create =
        WatchCreateRequest { key: key.into(), range_end: end.into(), ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Waits until a watcher is created, and returns its id.
async fn begun(responses: &mut Streaming<WatchResponse>) -> i64 {
    let response = responses.message().await.unwrap().unwrap();
    assert!(response.created);
    response.watch_id
}

/// Waits for `count` events of one watcher, and describes them.
async fn events(responses: &mut Streaming<WatchResponse>, id: i64, count: usize) -> String {
    let mut names = Vec::new();
    while names.len() < count {
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!(response.watch_id, id);
        for event in response.decode_events().unwrap() {
            let KeyValue { key, value, .. } = event.kv.clone().unwrap();
            let key = str::from_utf8(&key).unwrap().replace("watched/", "");
            names.push(match event.r#type() {
                EventType::Put => format!("put {key} {}", str::from_utf8(&value).unwrap()),
                EventType::Delete => format!("delete {key}"),
            });
        }
    }
    names.join(", ")
}

async fn watches(connection: &Channel, transcript: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let (requests, stream) = channel(4);
    // The response headers arrive with the first message, so tonic waits for one here.
    requests.send(create("watched/", "watched0")).await.unwrap();
    let responses = WatchClient::new(connection.clone()).watch(ReceiverStream::new(stream)).await;
    let mut responses = responses.unwrap().into_inner();
    let all = begun(&mut responses).await;
    // The watch stays open during these calls.
    calls_at_once(&mut kv, transcript).await;
    kv.put(put("watched/a", "1")).await.unwrap();
    kv.put(put("watched/b", "2")).await.unwrap();
    let request = DeleteRangeRequest { key: "watched/a".into(), ..Default::default() };
    kv.delete_range(request).await.unwrap();
    writeln!(transcript, "watch: {}", events(&mut responses, all, 3).await).unwrap();

    requests.send(create("watched/c", "")).await.unwrap();
    let other = begun(&mut responses).await;
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: all });
    requests.send(WatchRequest { request_union: Some(cancel) }).await.unwrap();
    let response = responses.message().await.unwrap().unwrap();
    assert!(response.canceled && response.watch_id == all, "{response:?}");
    kv.put(put("watched/c", "3")).await.unwrap();
    let seen = events(&mut responses, other, 1).await;
    writeln!(transcript, "cancelled watch: ended; another one saw {seen}").unwrap();
}

async fn lease(connection: &Channel, transcript: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let mut leases = LeaseClient::new(connection.clone());
    let granted = leases.lease_grant(LeaseGrantRequest { ttl: 9, id: 0 }).await.unwrap();
    let granted = granted.into_inner();
    let leased = PutRequest { lease: granted.id, ..put("leased", "for a while") };
    kv.put(leased).await.unwrap();

    let (requests, stream) = channel(1);
    let renew = || requests.send(LeaseKeepAliveRequest { id: granted.id });
    renew().await.unwrap();
    let kept = leases.lease_keep_alive(ReceiverStream::new(stream)).await;
    let mut kept = kept.unwrap().into_inner();
    let first = kept.message().await.unwrap().unwrap().ttl;
    renew().await.unwrap();
    let second = kept.message().await.unwrap().unwrap().ttl;

    leases.lease_revoke(LeaseRevokeRequest { id: granted.id }).await.unwrap();
    let (ttl, left) = (granted.ttl, found(&mut kv, get("leased")).await.len());
    writeln!(
        transcript,
        "lease: {ttl} seconds, kept alive with {first} and {second}, revoked, {left} keys left"
    )
    .unwrap();
}

async fn failures(connection: &Channel, transcript: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let mut leases = LeaseClient::new(connection.clone());
    let future = RangeRequest { revision: 1_000_000, ..get("greeting") };
    let future: Status = kv.range(future).await.unwrap_err();
    let missing = leases.lease_revoke(LeaseRevokeRequest { id: 12345 }).await.unwrap_err();
    for status in [future, missing] {
        writeln!(transcript, "error: {} {}", status.code() as i32, status.message()).unwrap();
    }

    let (_requests, stream) = channel::<WatchRequest>(1);
    let mut request = Request::new(ReceiverStream::new(stream));
    request.set_timeout(Duration::from_millis(300));
    let mut watches = WatchClient::new(connection.clone());
    let status = match watches.watch(request).await {
        Ok(responses) => responses.into_inner().message().await.unwrap_err(),
        Err(status) => status,
    };
    // If tonic's own timer fires first, it reports a cancellation.
    let is_tonics = status.message() == "Timeout expired";
    let code = if is_tonics { Code::DeadlineExceeded } else { status.code() };
    writeln!(transcript, "deadline: {}", code as i32).unwrap();
}
