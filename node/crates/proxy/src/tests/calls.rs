//! Tests of the gRPC proxy: forwarding, namespaces, leases, the member list and monitoring.

use std::net::Shutdown;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use tonic::Code;
use tonic::body::Body;
use tower_service::Service;

use super::*;

#[tokio::test]
async fn clients_see_only_their_namespace() {
    let cluster = Cluster::start().await;
    let options = Config { namespace: "app/".to_owned(), ..cluster.options() };
    let proxy = Proxy::bind(options).await.unwrap();
    let (direct, proxied) = (connect(&cluster.address).await, connect(proxy.address()).await);
    let mut watch = WatchStream::open(&proxied);
    watch.create(pb::WatchCreateRequest { range_end: "\0".into(), ..on("\0") });
    watch.next().await;
    for (connection, key) in [(&direct, "a"), (&direct, "b"), (&proxied, "k")] {
        put(connection, key, "v").await;
    }
    let seen = watch.next().await.decode_events().unwrap();
    assert_eq!(seen[0].kv.as_ref().unwrap().key, "k");
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut keys = Vec::new();
    for connection in [direct, proxied] {
        let found = KvClient::new(connection).range(all.clone()).await.unwrap().into_inner();
        keys.push(found.kvs.iter().map(|record| record.unwrap().key).collect::<Vec<_>>());
    }
    assert_eq!(keys, [vec!["a", "app/k", "b"], vec!["k"]]);
    let mut kv = KvClient::new(connect(proxy.address()).await);
    let error = kv.range(pb::RangeRequest::default()).await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::InvalidArgument, "etcdserver: key is not provided")
    );
}

#[tokio::test]
async fn unread_responses_do_not_block_other_clients() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let direct = connect(&cluster.address).await;
    let value = "v".repeat(1 << 20);
    for key in 0..4 {
        put(&direct, &format!("large/{key}"), &value).await;
    }
    let mut unread = Vec::new();
    for _ in 0..20 {
        let range =
            pb::RangeRequest { key: "l".into(), range_end: "m".into(), ..Default::default() };
        let mut message = vec![0; 5];
        message[4] = u8::try_from(range.encoded_len()).unwrap();
        range.encode(&mut message).unwrap();
        let request = http::Request::post("/etcdserverpb.KV/Range")
            .header("content-type", "application/grpc")
            .body(Body::new(Full::<Bytes>::from(message)))
            .unwrap();
        let mut client = connect(proxy.address()).await;
        unread.push((client.call(request).await.unwrap(), client));
    }
    let proxied = connect(proxy.address()).await;
    let mut watch = WatchStream::open(&proxied);
    watch.create(on("k"));
    watch.next().await;
    let revision = put(&proxied, "k", &value).await;
    assert_eq!(watch.events(1).await, [(revision, value)]);
    assert!(unread.iter().all(|(response, _)| response.status() == 200));
}

/// Sends a message when it is dropped.
struct DropSignal(mpsc::UnboundedSender<()>);

impl Drop for DropSignal {
    fn drop(&mut self) {
        let _ = self.0.send(());
    }
}

#[tokio::test]
async fn a_call_keeps_its_metadata_and_is_cancelled_with_its_client() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = vec![listener.local_addr().unwrap().to_string()];
    let (begin, mut begun) = mpsc::unbounded_channel();
    let (end, mut ended) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        // A server that never responds.
        let service = service_fn(move |request: http::Request<Incoming>| {
            begin.send(request.headers().clone()).unwrap();
            let guard = DropSignal(end.clone());
            async move {
                let _guard = guard;
                std::future::pending::<Result<http::Response<Body>, std::io::Error>>().await
            }
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(stream), service).await
    });
    let options = Config {
        listen_addr: "127.0.0.1:0".to_owned(),
        servers: Endpoints { endpoints, discovery: None },
        ..Config::default()
    };
    let proxy = Proxy::bind(options).await.unwrap();
    for is_cut in [false, true] {
        let (connection, socket) = connect_with_socket(proxy.address()).await;
        let calling = tokio::spawn(async move {
            let mut request = tonic::Request::new(pb::PutRequest::default());
            request.set_timeout(TIMEOUT);
            request.metadata_mut().insert("token", "mine".parse().unwrap());
            KvClient::new(connection).put(request).await
        });
        let headers = begun.recv().await.unwrap();
        assert_eq!(headers["token"], "mine");
        assert!(headers.contains_key("grpc-timeout"), "{headers:?}");
        if is_cut {
            socket.lock().take().expect("it was dialled").shutdown(Shutdown::Both).unwrap();
        } else {
            calling.abort();
        }
        tokio::time::timeout(TIMEOUT, ended.recv()).await.expect("the call is cancelled");
    }
}

type Dialled = Arc<Mutex<Option<std::net::TcpStream>>>;

/// Opens a connection, and also returns its socket so that the test can close it.
async fn connect_with_socket(address: std::net::SocketAddr) -> (Connection, Dialled) {
    let dialled = Dialled::default();
    let kept = Arc::clone(&dialled);
    let dial = move |_| {
        let kept = Arc::clone(&kept);
        async move {
            let socket = tokio::net::TcpStream::connect(address).await?.into_std()?;
            *kept.lock() = Some(socket.try_clone()?);
            tokio::net::TcpStream::from_std(socket)
        }
    };
    let options = revd_client::Options::new([format!("http://{address}")]);
    (Connection::open_with(options, dial).await.unwrap(), dialled)
}

#[tokio::test]
async fn leases_of_many_clients_are_renewed_on_one_stream() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let mut leases = LeaseClient::new(connect(proxy.address()).await);
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 0 };
    let id = leases.lease_grant(grant).await.unwrap().into_inner().id;
    for _ in 0..10 {
        let mut client = LeaseClient::new(connect(proxy.address()).await);
        let requests = [id, 4711].map(|id| pb::LeaseKeepAliveRequest { id });
        let responses = client.lease_keep_alive(tokio_stream::iter(requests)).await.unwrap();
        let mut responses = responses.into_inner();
        let mut seen = Vec::new();
        while let Some(response) = responses.message().await.unwrap() {
            seen.push((response.id, response.ttl));
        }
        assert_eq!(seen, [(id, 100), (4711, 0)]);
    }
    let labels = [
        r#"grpc_method="LeaseKeepAlive""#,
        r#"grpc_service="etcdserverpb.Lease""#,
        r#"grpc_type="bidi_stream""#,
    ];
    let name = format!("grpc_server_started_total{{{}}}", labels.join(","));
    let streams = cluster.metric(&name).await;
    assert_eq!(streams, 1.0);
}

#[tokio::test]
async fn the_member_list_has_cluster_members_or_registered_proxies() {
    let cluster = Cluster::start().await;
    let list = async |proxy: &Proxy| {
        let mut client = ClusterClient::new(connect(proxy.address()).await);
        let found = client.member_list(pb::MemberListRequest::default()).await.unwrap();
        let urls = found.into_inner().members.into_iter().flat_map(|member| member.client_urls);
        urls.collect::<Vec<_>>()
    };
    let named = Config {
        registration: Registration {
            advertise_client_url: "a:1".into(),
            ..Registration::default()
        },
        ..cluster.options()
    };
    assert_eq!(list(&Proxy::bind(named.clone()).await.unwrap()).await, ["a:1"]);
    assert_ne!(list(&cluster.proxy().await).await, ["a:1"]);

    let mut proxies = Vec::new();
    for url in ["a:1", "b:1"] {
        let registration = Registration {
            advertise_client_url: url.into(),
            resolver_prefix: "proxies".into(),
            resolver_ttl: 60,
        };
        proxies.push(Proxy::bind(Config { registration, ..cluster.options() }).await.unwrap());
    }
    wait_until("both are registered", async || list(&proxies[0]).await == ["a:1", "b:1"]).await;
    let registration =
        Registration { resolver_prefix: "proxies".into(), ..named.registration.clone() };
    let error = Proxy::bind(Config { registration, ..named }).await.unwrap_err();
    assert!(error.to_string().starts_with("invalid resolver-ttl 0"), "{error}");
}

#[tokio::test]
async fn monitoring_sees_the_servers_and_the_proxy() {
    let mut cluster = Cluster::start().await;
    let options = Config { metrics_addr: "http://127.0.0.1:0".to_owned(), ..cluster.options() };
    let proxy = Proxy::bind(options).await.unwrap();
    for address in [proxy.address(), proxy.metrics()[0]].map(|address| address.to_string()) {
        let (status, text) = get(&address, "/metrics").await;
        assert!(status == 200 && text.contains("etcd_server_has_leader 1"), "{text}");
        assert_eq!(
            get(&address, "/health").await,
            (200, r#"{"health":"true","reason":""}"#.into())
        );
        assert_eq!(get(&address, "/proxy/health").await.0, 200);
        assert_eq!(get(&address, "/other").await.0, 404);
    }
    cluster.stop().await;
    let address = proxy.address().to_string();
    let (status, text) = get(&address, "/health").await;
    assert!(status == 503 && text.contains(&cluster.address), "{text}");
    assert_eq!(get(&address, "/proxy/health").await.0, 503);
    assert_eq!(get(&address, "/proxy/metrics").await.0, 200);
    let error = KvClient::new(connect(&address).await).range(pb::RangeRequest::default()).await;
    let error = error.unwrap_err();
    assert!(error.code() == Code::Unavailable && error.message().contains(&cluster.address));
}

#[tokio::test]
async fn the_header_fields_of_open_calls_are_limited_for_each_connection() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let mut watch = WatchClient::new(connect(proxy.address()).await);
    let mut open = async || {
        let mut request = tonic::Request::new(tokio_stream::empty::<pb::WatchRequest>());
        for _ in 0..1_800 {
            request.metadata_mut().append("a", tonic::metadata::MetadataValue::from_static("b"));
        }
        watch.watch(request).await
    };
    let mut streams = Vec::new();
    let rejected = loop {
        match open().await {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
        assert!(streams.len() < 500, "no call was rejected");
    };
    assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
    put(&connect(proxy.address()).await, "other", "connection").await;
    streams.clear();
    wait_until("the memory is released", async || open().await.is_ok()).await;
}
