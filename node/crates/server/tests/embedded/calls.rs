//! Tests of gRPC calls over the in-process channel: large responses, streams and deadlines.

use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, WatchRequest,
};
use revd_disk::Sim;
use revd_server::{Config, Server};
use tonic::{Code, Request};

async fn start() -> Server {
    Server::start_on(Arc::new(Sim::new(1)), Config::new("n1", "data"))
        .await
        .expect("the server starts")
}

#[tokio::test]
async fn a_range_larger_than_one_chunk_is_complete() {
    const VALUE: usize = 300_000;
    let server = start().await;
    let mut kv = KvClient::new(server.channel()).max_decoding_message_size(usize::MAX);
    for n in 0..10_u8 {
        let put =
            PutRequest { key: vec![n].into(), value: vec![n; VALUE].into(), ..Default::default() };
        kv.put(put).await.unwrap();
    }
    for (limit, keys, more) in [(0, 10, false), (9, 9, true), (10, 10, false), (2, 2, true)] {
        let all =
            RangeRequest { key: "\0".into(), range_end: "\0".into(), limit, ..Default::default() };
        let response = kv.range(all).await.unwrap().into_inner();
        assert_eq!((response.count, response.more), (10, more));
        let kvs = response.kvs.decode().unwrap();
        assert_eq!(kvs.len(), keys);
        for (n, kv) in (0..).zip(&kvs) {
            assert!(kv.key == [n][..] && kv.value == vec![n; VALUE], "{n} of {limit}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_stream_responds_in_order_and_ends_with_its_requests() {
    let server = start().await;
    let mut lease = LeaseClient::new(server.channel());
    let grant = LeaseGrantRequest { ttl: 60, ..Default::default() };
    let id = lease.lease_grant(grant).await.unwrap().into_inner().id;
    let renewals = [id, 7, id].map(|id| LeaseKeepAliveRequest { id });
    let mut responses =
        lease.lease_keep_alive(tokio_stream::iter(renewals)).await.unwrap().into_inner();
    let mut ttls = Vec::new();
    while let Some(response) = responses.message().await.unwrap() {
        ttls.push((response.id, response.ttl));
    }
    assert_eq!(ttls, [(id, 60), (7, 0), (id, 60)]);
    server.stop().await;
}

#[tokio::test]
async fn a_call_ends_at_its_deadline() {
    let server = start().await;
    let mut watch = WatchClient::new(server.channel());
    let mut request = Request::new(tokio_stream::pending::<WatchRequest>());
    request.set_timeout(Duration::from_millis(20));
    let mut responses = watch.watch(request).await.unwrap().into_inner();
    let status = responses.message().await.unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (Code::DeadlineExceeded, "context deadline exceeded")
    );
    server.stop().await;
}
