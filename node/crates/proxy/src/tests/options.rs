//! Tests of gzip requests and of the features that are off by default.

use std::io::Read;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost::Message;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use tonic::Code;
use tonic::body::Body;
use tower_service::Service;

use super::*;
use crate::gateway::Gateway;
use crate::grpc::Keepalive;

/// Sends one compressed message, and returns the first message of the response.
async fn call_with_gzip<M: Message + Default>(
    proxy: &Proxy,
    path: &str,
    message: impl Message,
) -> M {
    let (plain, mut compressed) = (message.encode_to_vec(), Vec::new());
    let mut encoder = flate2::read::GzEncoder::new(&plain[..], flate2::Compression::fast());
    encoder.read_to_end(&mut compressed).unwrap();
    let length = u32::try_from(compressed.len()).unwrap().to_be_bytes();
    let request = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip")
        .body(Body::new(Full::<Bytes>::from([&[1], &length[..], &compressed].concat())));
    let response = connect(proxy.address()).await.call(request.unwrap()).await.unwrap();
    assert_eq!(response.headers().get("grpc-message"), None);
    let (mut body, mut bytes) = (response.into_body(), Vec::new());
    while bytes.len() < 5 || bytes.len() < 5 + usize::from(bytes[4]) {
        bytes.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
    }
    M::decode(&bytes[5..5 + usize::from(bytes[4])]).unwrap()
}

#[tokio::test]
async fn gzip_works_for_calls_that_the_proxy_forwards_rewrites_or_serves() {
    let cluster = Cluster::start().await;
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    LeaseClient::new(connect(&cluster.address).await).lease_grant(grant).await.unwrap();
    for (namespace, revision) in [("", 2), ("app/", 3)] {
        let options = Config { namespace: namespace.to_owned(), ..cluster.options() };
        let proxy = Proxy::bind(options).await.unwrap();
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let put: pb::PutResponse = call_with_gzip(&proxy, "/etcdserverpb.KV/Put", put).await;
        assert_eq!(put.header.unwrap().revision, revision);
        let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(on("k"))) };
        let watch: pb::WatchResponse =
            call_with_gzip(&proxy, "/etcdserverpb.Watch/Watch", watch).await;
        assert!(watch.created && !watch.canceled);
        let (path, renew) =
            ("/etcdserverpb.Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 7 });
        let renewed: pb::LeaseKeepAliveResponse = call_with_gzip(&proxy, path, renew).await;
        assert_eq!(renewed.ttl, 600);
    }
}

#[tokio::test]
async fn messages_above_the_limits_are_rejected_in_both_directions() {
    let cluster = Cluster::start().await;
    let (send_bytes_max, receive_bytes_max) = (Some(1_000), Some(500));
    let options = Config { send_bytes_max, receive_bytes_max, ..cluster.options() };
    let proxy = Proxy::bind(options).await.unwrap();
    let proxied = connect(proxy.address()).await;
    // The key and the framing of both fields take 6 bytes.
    assert_eq!(put(&proxied, "k", &"v".repeat(994)).await, 2);
    let mut kv = KvClient::new(proxied.clone());
    let large =
        pb::PutRequest { key: "k".into(), value: vec![0; 995].into(), ..Default::default() };
    let status = kv.put(large).await.unwrap_err();
    let expected = "trying to send message larger than max (1001 vs. 1000)";
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, expected));
    let status =
        kv.range(pb::RangeRequest { key: "k".into(), ..Default::default() }).await.unwrap_err();
    assert!(status.code() == Code::ResourceExhausted && status.message().ends_with("vs. 500)"));
    assert!(revd_client::Error::Call { attempt: String::new(), status }.is_uncertain());
    assert_eq!(put(&proxied, "k", "v").await, 3);
}

#[tokio::test]
async fn ordered_reads_return_what_unordered_ones_do() {
    let cluster = Cluster::start().await;
    let options =
        Config { serializable_ordering: true, namespace: "app/".to_owned(), ..cluster.options() };
    let proxy = Proxy::bind(options).await.unwrap();
    let proxied = connect(proxy.address()).await;
    let revision = put(&proxied, "k", "v").await;
    let range = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let found = KvClient::new(proxied.clone()).range(range).await.unwrap().into_inner();
    assert_eq!(found.header.unwrap().revision, revision);
    assert_eq!(found.kvs.iter().next().unwrap().unwrap().key, "k");
    let status = KvClient::new(proxied).range(pb::RangeRequest::default()).await.unwrap_err();
    assert_eq!(status.message(), "etcdserver: key is not provided");
}

#[tokio::test]
async fn the_proxy_switches_to_the_urls_in_the_member_list() {
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap().to_string();
    let mut config = revd_server::Config::new("n1", "data");
    config.listen_client_urls = Urls::parse(&format!("http://{address}")).unwrap();
    config.advertise_client_urls = config.listen_client_urls.clone();
    let server = Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap();
    let cluster = Cluster { disk: Arc::new(Sim::new(1)), server: Some(server), address };
    // The only configured endpoint is a gateway, which the test later stops.
    let seed = Gateway::bind(cluster.options()).await.unwrap();
    let servers = Endpoints { endpoints: vec![seed.address().to_string()], discovery: None };
    let auto_sync_interval = Some(Duration::from_millis(20));
    let options = Config { servers, auto_sync_interval, ..cluster.options() };
    let proxy = Proxy::bind(options).await.unwrap();
    // The proxy starts a second call only after it has applied the first list.
    let calls = "grpc_server_started_total{grpc_method=\"MemberList\",\
                 grpc_service=\"etcdserverpb.Cluster\",grpc_type=\"unary\"}";
    let has_synced = async || {
        let metrics = get(&cluster.address, "/metrics").await.1;
        let count = metrics.lines().find_map(|line| line.strip_prefix(calls));
        count.is_some_and(|count| count.trim().parse::<u32>().unwrap() >= 3)
    };
    wait_until("the members are listed", has_synced).await;
    drop(seed);
    let mut watch = WatchStream::open(&connect(proxy.address()).await);
    watch.create(on("k"));
    watch.next().await;
    let revision = put(&connect(proxy.address()).await, "k", "v").await;
    assert_eq!(watch.events(1).await, [(revision, "v".to_owned())]);
    assert_eq!(get(&proxy.address().to_string(), "/health").await.0, 200);
}

#[tokio::test]
async fn a_keepalive_probe_fails_over_from_a_frozen_server() {
    let cluster = Cluster::start().await;
    let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut options = cluster.options();
    options.servers.endpoints.insert(0, frozen.local_addr().unwrap().to_string());
    let keepalive =
        Keepalive { interval: Duration::from_millis(20), timeout: Duration::from_secs(1) };
    options.server_keepalive = Some(keepalive);
    let _proxy = Proxy::bind(options).await.unwrap();
    let is_probed = async || {
        let metrics = get(&cluster.address, "/metrics").await.1;
        let probes = "grpc_server_started_total{grpc_method=\"Check\"";
        metrics.lines().any(|line| line.starts_with(probes) && !line.ends_with(" 0"))
    };
    wait_until("the second server is probed", is_probed).await;
}

#[tokio::test]
async fn a_health_check_does_not_wait_for_a_frozen_server() {
    let cluster = Cluster::start().await;
    let frozen = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut options = cluster.options();
    options.servers.endpoints.insert(0, frozen.local_addr().unwrap().to_string());
    let proxy = Proxy::bind(options).await.unwrap();
    let address = proxy.address().to_string();
    // The attempt at the frozen server would end only after 10 s.
    let response = tokio::time::timeout(Duration::from_secs(9), get(&address, "/health")).await;
    assert_eq!(response.unwrap().0, 200);
}

#[tokio::test]
async fn a_ca_file_for_clients_needs_a_certificate() {
    let cluster = Cluster::start().await;
    let mut options = cluster.options();
    options.client_tls.trusted_ca_file = "ca.pem".to_owned();
    let error = Proxy::bind(options).await.unwrap_err().to_string();
    assert!(error.contains("--trusted-ca-file needs --cert-file"), "{error}");
}
