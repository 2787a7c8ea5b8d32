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
use tonic::{Response, Status, Streaming};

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
) -> Result<Outcome, Status> {
    let Some(expected) = expected else {
        let done = within(timeout, kv.put(put)).await?;
        return Ok(Outcome::At(done.header.expect("a header").revision));
    };
    let done = within(timeout, kv.txn(swap(put, expected))).await?;
    let revision = done.header.expect("a header").revision;
    Ok(if done.succeeded { Outcome::At(revision) } else { Outcome::Rejected(revision) })
}

/// A linearizable read.
pub async fn read(kv: &mut KvClient<Channel>, key: u64, timeout: Duration) -> Result<Act, Status> {
    let range = RangeRequest { key: format!("{PREFIX}{key}").into(), ..RangeRequest::default() };
    let done = within(timeout, kv.range(range)).await?;
    let found = done.kvs.into_iter().next().map(|kv| {
        let kv = kv.expect("a record");
        (number(&kv.value), kv.mod_revision)
    });
    Ok(Act::Read { key, revision: done.header.expect("a header").revision, found })
}

async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let response = tokio::time::timeout(timeout, call).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner())
}

/// A linearizable read of all keys.
pub fn all_keys() -> RangeRequest {
    RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..RangeRequest::default() }
}

/// Watches all keys.
pub async fn watch(
    channel: Channel,
    start_revision: i64,
    requires_leader: bool,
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
    let mut request = tonic::Request::new(requests);
    if requires_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("text"));
    }
    Ok(client.watch(request).await?.into_inner())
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
