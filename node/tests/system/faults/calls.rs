//! The calls whose results the linearizability checker understands. Keys and values are numbers.

use std::time::Duration;

use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use revd_api::mvccpb::Event as Changed;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::history::{Act, Event, Outcome};

const PREFIX: &str = "fault/";
const PREFIX_END: &str = "fault0";

/// A put whose value is padded with zeros to at least `bytes`.
pub fn put(key: u64, value: u64, bytes: usize) -> PutRequest {
    let value = format!("{value:0bytes$}").into();
    PutRequest { key: format!("{PREFIX}{key}").into(), value, ..PutRequest::default() }
}

/// Sends a put. With `expected`, it only happens if the key's last change is at that revision.
pub async fn write(
    kv: &mut KvClient<Channel>,
    put: PutRequest,
    expected: Option<i64>,
    timeout: Duration,
) -> Outcome {
    let call = async {
        let Some(expected) = expected else {
            return Some(Outcome::At(kv.put(put).await.ok()?.into_inner().header?.revision));
        };
        let done = kv.txn(swap(put, expected)).await.ok()?.into_inner();
        let revision = done.header?.revision;
        Some(if done.succeeded { Outcome::At(revision) } else { Outcome::Rejected(revision) })
    };
    tokio::time::timeout(timeout, call).await.ok().flatten().unwrap_or(Outcome::Unknown)
}

/// A linearizable read. `None` after an error or the timeout.
pub async fn read(kv: &mut KvClient<Channel>, key: u64, timeout: Duration) -> Option<Act> {
    let range = RangeRequest { key: format!("{PREFIX}{key}").into(), ..RangeRequest::default() };
    let done = tokio::time::timeout(timeout, kv.range(range)).await.ok()?.ok()?.into_inner();
    let found = done.kvs.into_iter().next().map(|kv| {
        let kv = kv.expect("a record");
        (number(&kv.value), kv.mod_revision)
    });
    Some(Act::Read { key, revision: done.header?.revision, found })
}

/// A linearizable read of all keys.
pub fn all_keys() -> RangeRequest {
    RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..RangeRequest::default() }
}

/// Watches all keys.
pub async fn watch(
    channel: Channel,
    start_revision: i64,
) -> Result<Streaming<WatchResponse>, Status> {
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let create = WatchCreateRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The request stream stays open, because closing it would end the watch.
    let requests = tokio_stream::StreamExt::chain(
        tokio_stream::iter([create]),
        tokio_stream::pending::<WatchRequest>(),
    );
    Ok(client.watch(requests).await?.into_inner())
}

/// The writes in a response of [`watch`].
pub fn events(response: WatchResponse) -> impl Iterator<Item = Event> {
    response.events.into_iter().map(|event| {
        let event: Changed = prost::Message::decode(event).expect("an event");
        let kv = event.kv.expect("a record");
        let (key, value) = (number(&kv.key[PREFIX.len()..]), number(&kv.value));
        Event { revision: kv.mod_revision, key, value }
    })
}

fn number(text: &[u8]) -> u64 {
    std::str::from_utf8(text).expect("text").parse().expect("the tests write only numbers")
}

fn swap(put: PutRequest, expected: i64) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: put.key.clone(),
        target_union: Some(TargetUnion::ModRevision(expected)),
        ..Compare::default()
    };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    TxnRequest { compare: vec![compare], success, ..TxnRequest::default() }
}
