//! Tests that responses larger than the client memory budget are streamed or rejected.

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{self as pb};
use revd_api::mvccpb::KeyValue;
use revd_disk::Sim;
use revd_server::config::Urls;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_stream::StreamExt;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::world::World;

/// The client memory budget. One connection may use half of it.
const BUDGET_BYTES: i64 = 8 << 20;
const VALUE_BYTES: usize = 300 << 10;
/// Enough keys for their values to exceed the budget.
const KEYS: u8 = 32;

struct Served {
    _world: World,
    address: SocketAddr,
    channel: Channel,
    kv: KvClient<Channel>,
}

impl Served {
    async fn empty() -> Self {
        let world = World::on(Sim::new(1), |config| {
            config.listen_client_urls = Urls::parse("http://127.0.0.1:0").unwrap();
            config.reloadable.max_client_bytes = BUDGET_BYTES;
            config.enable_v2 = true;
        });
        let world = world.await;
        let address = world.server.client_addresses()[0];
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = endpoint.connect().await.unwrap();
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        Self { _world: world, address, channel, kv }
    }

    async fn filled() -> Self {
        let mut served = Self::empty().await;
        for n in 0..KEYS {
            let put = pb::PutRequest { key: key(n), value: value(n), ..Default::default() };
            served.kv.put(put).await.unwrap();
        }
        served
    }

    async fn http(&self, method: &str, path: &str, body: String) -> (u16, Value) {
        let stream = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::builder().method(method).uri(path).header("host", "here");
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        let request = request.body(Full::new(Bytes::from(body))).unwrap();
        let response = sender.send_request(request).await.unwrap();
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap())
    }
}

fn key(n: u8) -> Bytes {
    format!("k{n:02}").into()
}

fn value(n: u8) -> Bytes {
    vec![n; VALUE_BYTES].into()
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

fn delete_all() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true }
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: success.collect(), ..Default::default() }
}

fn responses(txn: pb::TxnResponse) -> Vec<Response> {
    txn.responses.into_iter().map(|op| op.response.unwrap()).collect()
}

fn assert_records(found: &[KeyValue], expected: impl Iterator<Item = u8>) {
    let found = found.iter().map(|kv| (kv.key.clone(), kv.value.clone()));
    assert!(found.eq(expected.map(|n| (key(n), value(n)))));
}

#[tokio::test]
async fn a_transaction_that_writes_streams_its_response() {
    let mut served = Served::filled().await;
    let replace = pb::PutRequest { key: key(0), prev_kv: true, ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: key(1), ..delete_all() };
    let request = txn([
        Request::RequestTxn(txn([Request::RequestRange(pb::RangeRequest { limit: 31, ..all() })])),
        Request::RequestPut(replace),
        Request::RequestDeleteRange(delete),
        Request::RequestRange(pb::RangeRequest { count_only: true, ..all() }),
    ]);
    let done = served.kv.txn(request).await.unwrap().into_inner();
    assert_eq!((done.header.unwrap().revision, done.succeeded), (i64::from(KEYS) + 2, true));
    let [
        Response::ResponseTxn(nested),
        Response::ResponsePut(put),
        Response::ResponseDeleteRange(deleted),
        Response::ResponseRange(left),
    ] = &responses(done)[..]
    else {
        panic!("one response for each request")
    };
    let [Response::ResponseRange(range)] = &responses(nested.clone())[..] else { panic!() };
    assert_records(&range.kvs.decode().unwrap(), 0..31);
    assert_eq!((range.more, range.count, range.header.unwrap().revision), (true, 32, 33));
    assert_records(put.prev_kv.as_slice(), 0..1);
    assert_records(&deleted.prev_kvs, 1..KEYS);
    assert_eq!((deleted.deleted, left.count), (31, 1));
}

#[tokio::test]
async fn read_only_transactions_sorted_ranges_and_deletions_stream_their_responses() {
    let mut served = Served::filled().await;
    let done = served.kv.txn(txn([Request::RequestRange(all())])).await.unwrap().into_inner();
    let [Response::ResponseRange(range)] = &responses(done)[..] else { panic!("one range") };
    assert_records(&range.kvs.decode().unwrap(), 0..KEYS);

    let descending = pb::RangeRequest { sort_order: 2, sort_target: 4, ..all() };
    let done = served.kv.range(descending).await.unwrap().into_inner();
    assert_records(&done.kvs.decode().unwrap(), (0..KEYS).rev());
    let done = served.kv.range(pb::RangeRequest { limit: 100, ..all() }).await.unwrap();
    assert_records(&done.into_inner().kvs.decode().unwrap(), 0..KEYS);

    let done = served.kv.delete_range(delete_all()).await.unwrap().into_inner();
    assert_records(&done.prev_kvs, 0..KEYS);
}

#[tokio::test]
async fn the_json_gateway_streams_nested_responses() {
    let served = Served::filled().await;
    let range = json!({"request_range": {"key": "aw==", "range_end": "bA==", "limit": 31}});
    let put = json!({"request_put": {"key": "eA=="}});
    let request = json!({"success": [put, {"request_txn": {"success": [range, range]}}, range]});
    let (status, done) = served.http("POST", "/v3/kv/txn", request.to_string()).await;
    assert_eq!((status, &done["succeeded"]), (200, &json!(true)));
    assert_eq!(done["responses"][0], json!({"response_put": {"header": {"revision": "34"}}}));
    let nested = &done["responses"][1]["response_txn"]["responses"];
    for response in [&nested[0], &nested[1], &done["responses"][2]] {
        let range = &response["response_range"];
        assert_eq!((&range["more"], &range["count"]), (&json!(true), &json!("32")));
        let values = range["kvs"].as_array().unwrap().iter();
        let values = values.map(|kv| STANDARD.decode(kv["value"].as_str().unwrap()).unwrap());
        assert!(values.eq((0..31).map(value)));
    }
}

#[tokio::test]
async fn a_write_whose_response_is_too_large_says_that_it_was_applied() {
    let mut served = Served::filled().await;
    let reads = Request::RequestTxn(txn(vec![Request::RequestRange(all()); 16]));
    let put = Request::RequestPut(pb::PutRequest { key: "x".into(), ..Default::default() });
    let status = served.kv.txn(txn(vec![reads; 16].into_iter().chain([put]))).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    let expected = "the request was applied at revision 34 (its conditions held)";
    assert!(status.message().contains(expected), "{status}");
    assert!(revd_client::Error::Call { attempt: String::new(), status }.is_uncertain());
    let written = served.kv.range(pb::RangeRequest { key: "x".into(), ..Default::default() });
    assert_eq!(written.await.unwrap().into_inner().count, 1);
}

#[tokio::test]
async fn sorting_more_keys_than_the_budget_allows_is_rejected() {
    let mut served = Served::empty().await;
    for batch in 0..280 {
        let put = |n| pb::PutRequest { key: format!("k{batch}/{n}").into(), ..Default::default() };
        served.kv.txn(txn((0..120).map(put).map(Request::RequestPut))).await.unwrap();
    }
    let sorted = pb::RangeRequest { sort_order: 2, ..all() };
    let read_only = served.kv.txn(txn([Request::RequestRange(sorted.clone())])).await.unwrap_err();
    for status in [served.kv.range(sorted.clone()).await.unwrap_err(), read_only] {
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(status.message().contains("too little memory"), "{status}");
        assert!(!status.message().contains("applied"), "{status}");
    }
    let limited = served.kv.range(pb::RangeRequest { limit: 10, ..sorted }).await.unwrap();
    assert_eq!(limited.into_inner().count, 280 * 120);
}

#[tokio::test]
async fn values_that_a_transaction_writes_again_are_charged_before_it_is_proposed() {
    let Served { _world, mut kv, .. } = Served::filled().await;
    let touch = |n| pb::PutRequest { key: key(n), ignore_value: true, ..Default::default() };
    let status = kv.txn(txn((0..KEYS).map(touch).map(Request::RequestPut))).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    let done = kv.txn(txn((0..2).map(touch).map(Request::RequestPut))).await.unwrap();
    assert_eq!(done.into_inner().header.unwrap().revision, i64::from(KEYS) + 2);
}

#[tokio::test]
async fn v2_keys_have_a_limited_depth() {
    let served = Served::empty().await;
    let deep = |name: &str, levels| format!("/v2/keys{}", format!("/{name}").repeat(levels));
    for (method, path) in [
        ("PUT", deep("a", 1_025)),
        ("POST", deep("a", 1_024)),
        ("PUT", deep("a", 1_025) + "?prevExist=false&refresh=true&ttl=9"),
    ] {
        let (status, error) = served.http(method, &path, String::new()).await;
        assert_eq!((status, &error["errorCode"]), (400, &json!(209)), "{error}");
        assert!(error["cause"].as_str().unwrap().contains("too deep"), "{error}");
    }
    assert_eq!(served.http("PUT", &deep("a", 1_024), "dir=true".into()).await.0, 201);
    let (status, _) = served.http("PUT", &deep("a", 1_025), "value=1".into()).await;
    assert_eq!(status, 201, "no directory has to be created");
}

#[tokio::test]
async fn v2_values_whose_json_exceeds_the_budget_are_streamed() {
    let served = Served::empty().await;
    // Each of these characters takes six bytes in JSON.
    let value = "<".repeat(800 << 10);
    for key in ["a", "b", "a"] {
        let path = format!("/v2/keys/d/{key}");
        let (_, event) = served.http("PUT", &path, format!("value={value}")).await;
        assert!(event["node"]["value"] == value);
    }
    let (_, listing) = served.http("GET", "/v2/keys/?recursive=true", String::new()).await;
    let nodes = listing["node"]["nodes"][0]["nodes"].as_array().unwrap();
    assert!(nodes.len() == 2 && nodes.iter().all(|node| node["value"] == value));
    let watch = "/v2/keys/d/a?wait=true&waitIndex=6";
    let (_, event) = served.http("GET", watch, String::new()).await;
    assert!(event["node"]["value"] == value && event["prevNode"]["value"] == value);
}

#[tokio::test]
async fn a_watch_whose_previous_versions_exceed_the_budget_ends_before_they_are_all_read() {
    let mut served = Served::filled().await;
    let watch = async |channel: &Channel, start_revision, prev_kv| {
        let (key, range_end) = ("k".into(), "l".into());
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let mut stream = WatchClient::new(channel.clone()).watch(requests).await?.into_inner();
        assert!(stream.message().await?.unwrap().created);
        Ok::<_, tonic::Status>(stream)
    };
    let mut live = watch(&served.channel, 0, true).await.unwrap();
    let mut plain = watch(&served.channel, 0, false).await.unwrap();
    let delete = pb::DeleteRangeRequest { prev_kv: false, ..delete_all() };
    served.kv.delete_range(delete).await.unwrap();
    assert_eq!(plain.message().await.unwrap().unwrap().events.len(), usize::from(KEYS));
    let live = live.message().await.unwrap_err();
    let from_history = async { watch(&served.channel, 34, true).await?.message().await };
    for status in [live, from_history.await.unwrap_err()] {
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(status.message().contains("the events of revision 34 need"), "{status}");
    }
}
