//! The session of `expected.txt` with tonic. The crate `etcd-client` stands on tonic, too, but
//! takes a `protoc` to build. Nothing is compressed here: tonic's gzip would bring another one into
//! the server, too, which is built with the same crates.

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

/// Plays the session, and returns its lines.
pub async fn session(address: &str) -> String {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let connection = endpoint.connect().await.unwrap();
    let mut kv = KvClient::new(connection.clone());
    let mut said = String::new();
    values(&mut kv, &mut said).await;
    transaction(&mut kv, &mut said).await;
    watches(&connection, &mut said).await;
    lease(&connection, &mut said).await;
    failures(&connection, &mut said).await;
    drop((kv, connection));
    said + "closed\n"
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

async fn values(kv: &mut KvClient<Channel>, said: &mut String) {
    let answer = kv.put(put("greeting", "hello")).await.unwrap().into_inner();
    writeln!(said, "put: revision {}", answer.header.unwrap().revision).unwrap();
    let KeyValue { value, version, mod_revision, .. } = found(kv, get("greeting")).await.remove(0);
    let value = str::from_utf8(&value).unwrap();
    writeln!(said, "get: {value}, version {version}, revision {mod_revision}").unwrap();

    let large: Bytes = (0..=250).cycle().take(1_000_000).collect();
    kv.put(put("large", large.clone())).await.unwrap();
    let came = found(kv, get("large")).await.remove(0).value;
    assert!(came == large, "another value came back");
    writeln!(said, "large value: {} bytes came back", came.len()).unwrap();
}

async fn transaction(kv: &mut KvClient<Channel>, said: &mut String) {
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
    let mut answer = kv.txn(request).await.unwrap().into_inner();
    assert!(answer.succeeded);
    let Some(Outcome::ResponseRange(was)) = answer.responses.remove(0).response else {
        panic!("the first answer is not that of the first operation")
    };
    let (was, revision) = (was.kvs.decode().unwrap().remove(0), answer.header.unwrap().revision);
    let was = str::from_utf8(&was.value).unwrap();
    writeln!(said, "transaction: succeeded at revision {revision}, greeting was {was}").unwrap();
}

async fn calls_at_once(kv: &mut KvClient<Channel>, said: &mut String) {
    let mut calls = JoinSet::new();
    for i in 0..CALLS {
        let mut kv = kv.clone();
        calls.spawn(async move {
            let answer = kv.put(put(format!("many/{i:04}"), vec![b'v'; 1000])).await.unwrap();
            answer.into_inner().header.unwrap().revision
        });
    }
    let revisions: BTreeSet<i64> = calls.join_all().await.into_iter().collect();
    let (first, last) = (revisions.first().unwrap(), revisions.last().unwrap());
    let count = revisions.len();
    writeln!(said, "calls at once: {count} puts, revisions {first} to {last}").unwrap();

    let many =
        RangeRequest { key: "many/".into(), range_end: "many0".into(), ..Default::default() };
    let kvs = found(kv, many).await;
    for (i, kv) in kvs.iter().enumerate() {
        assert_eq!(kv.key, format!("many/{i:04}"));
    }
    let size: usize = kvs.iter().map(|kv| kv.value.len()).sum();
    writeln!(said, "range: {} keys in order, {size} bytes", kvs.len()).unwrap();
}

fn create(key: &'static str, end: &'static str) -> WatchRequest {
    let create =
        WatchCreateRequest { key: key.into(), range_end: end.into(), ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Waits until a watch has begun, and returns its id.
async fn begun(answers: &mut Streaming<WatchResponse>) -> i64 {
    let answer = answers.message().await.unwrap().unwrap();
    assert!(answer.created);
    answer.watch_id
}

/// Waits for so many events of one watcher, and names them.
async fn events(answers: &mut Streaming<WatchResponse>, id: i64, count: usize) -> String {
    let mut names = Vec::new();
    while names.len() < count {
        let answer = answers.message().await.unwrap().unwrap();
        assert_eq!(answer.watch_id, id);
        for event in answer.decode_events().unwrap() {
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

async fn watches(connection: &Channel, said: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let (asks, stream) = channel(4);
    // The answer begins with its first message, so tonic waits for one here.
    asks.send(create("watched/", "watched0")).await.unwrap();
    let answers = WatchClient::new(connection.clone()).watch(ReceiverStream::new(stream)).await;
    let mut answers = answers.unwrap().into_inner();
    let all = begun(&mut answers).await;
    // The watch stays open beside them.
    calls_at_once(&mut kv, said).await;
    kv.put(put("watched/a", "1")).await.unwrap();
    kv.put(put("watched/b", "2")).await.unwrap();
    let request = DeleteRangeRequest { key: "watched/a".into(), ..Default::default() };
    kv.delete_range(request).await.unwrap();
    writeln!(said, "watch: {}", events(&mut answers, all, 3).await).unwrap();

    asks.send(create("watched/c", "")).await.unwrap();
    let other = begun(&mut answers).await;
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: all });
    asks.send(WatchRequest { request_union: Some(cancel) }).await.unwrap();
    let answer = answers.message().await.unwrap().unwrap();
    assert!(answer.canceled && answer.watch_id == all, "{answer:?}");
    kv.put(put("watched/c", "3")).await.unwrap();
    let seen = events(&mut answers, other, 1).await;
    writeln!(said, "cancelled watch: ended; another one saw {seen}").unwrap();
}

async fn lease(connection: &Channel, said: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let mut leases = LeaseClient::new(connection.clone());
    let granted = leases.lease_grant(LeaseGrantRequest { ttl: 9, id: 0 }).await.unwrap();
    let granted = granted.into_inner();
    let leased = PutRequest { lease: granted.id, ..put("leased", "for a while") };
    kv.put(leased).await.unwrap();

    let (asks, stream) = channel(1);
    let ask = || asks.send(LeaseKeepAliveRequest { id: granted.id });
    ask().await.unwrap();
    let kept = leases.lease_keep_alive(ReceiverStream::new(stream)).await;
    let mut kept = kept.unwrap().into_inner();
    let first = kept.message().await.unwrap().unwrap().ttl;
    ask().await.unwrap();
    let second = kept.message().await.unwrap().unwrap().ttl;

    leases.lease_revoke(LeaseRevokeRequest { id: granted.id }).await.unwrap();
    let (ttl, left) = (granted.ttl, found(&mut kv, get("leased")).await.len());
    writeln!(
        said,
        "lease: {ttl} seconds, kept alive with {first} and {second}, revoked, {left} keys left"
    )
    .unwrap();
}

async fn failures(connection: &Channel, said: &mut String) {
    let mut kv = KvClient::new(connection.clone());
    let mut leases = LeaseClient::new(connection.clone());
    let future = RangeRequest { revision: 1_000_000, ..get("greeting") };
    let future: Status = kv.range(future).await.unwrap_err();
    let missing = leases.lease_revoke(LeaseRevokeRequest { id: 12345 }).await.unwrap_err();
    for status in [future, missing] {
        writeln!(said, "error: {} {}", status.code() as i32, status.message()).unwrap();
    }

    let (_asks, stream) = channel::<WatchRequest>(1);
    let mut request = Request::new(ReceiverStream::new(stream));
    request.set_timeout(Duration::from_millis(300));
    let mut watches = WatchClient::new(connection.clone());
    let status = match watches.watch(request).await {
        Ok(answers) => answers.into_inner().message().await.unwrap_err(),
        Err(status) => status,
    };
    // If tonic's own clock is the first to end the call, it calls that a cancellation.
    let is_tonics = status.message() == "Timeout expired";
    let code = if is_tonics { Code::DeadlineExceeded } else { status.code() };
    writeln!(said, "deadline: {}", code as i32).unwrap();
}
