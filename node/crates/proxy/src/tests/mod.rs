//! End-to-end tests of both proxies against an in-process server, and their shared fixtures.

mod calls;
mod gateways;
mod options;
mod routes;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_client::Connection;
use revd_disk::Sim;
use revd_net::connection;
use revd_server::Server;
use revd_server::config::Urls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use crate::Config;
use crate::endpoints::Endpoints;
use crate::grpc::{Proxy, Registration};

/// How long a test waits for an expected event before it fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A single server on a simulated disk, which a test can stop and restart.
struct Cluster {
    disk: Arc<Sim>,
    server: Option<Server>,
    address: String,
}

impl Cluster {
    async fn start() -> Self {
        let mut cluster =
            Self { disk: Arc::new(Sim::new(1)), server: None, address: "127.0.0.1:0".to_owned() };
        cluster.restart().await;
        cluster
    }

    async fn restart(&mut self) {
        let mut config = revd_server::Config::new("n1", "data");
        config.listen_client_urls = Urls::parse(&format!("http://{}", self.address)).unwrap();
        let server = Server::start_on(Arc::<Sim>::clone(&self.disk), config).await.unwrap();
        self.address = server.client_addresses()[0].to_string();
        self.server = Some(server);
    }

    async fn stop(&mut self) {
        self.server.take().expect("the server is running").stop().await;
    }

    /// The value of one of the server's metrics.
    async fn metric(&self, name: &str) -> f64 {
        let text = get(&self.address, "/metrics").await.1;
        let line = text.lines().find(|line| line.starts_with(&format!("{name} ")));
        line.unwrap_or_else(|| panic!("no {name} in {text}"))
            .rsplit_once(' ')
            .unwrap()
            .1
            .parse()
            .unwrap()
    }

    async fn watchers(&self) -> f64 {
        self.metric("etcd_debugging_mvcc_watcher_total").await
    }

    fn options(&self) -> Config {
        Config {
            listen_addr: "127.0.0.1:0".to_owned(),
            servers: Endpoints { endpoints: vec![self.address.clone()], discovery: None },
            registration: Registration::default(),
            ..Config::default()
        }
    }

    async fn proxy(&self) -> Proxy {
        Proxy::bind(self.options()).await.unwrap()
    }
}

/// Sends an HTTP GET request. Returns the status and the body.
async fn get(address: &str, path: &str) -> (u16, String) {
    let mut stream = connection::Connection::dial(&format!("http://{address}")).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

async fn connect(address: impl ToString) -> Connection {
    let address = format!("http://{}", address.to_string());
    Connection::open(revd_client::Options::new([address])).await.unwrap()
}

/// Polls `condition` until it holds. Panics after [`TIMEOUT`].
async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "timed out waiting until {what}");
}

async fn put(connection: &Connection, key: &str, value: &str) -> i64 {
    let put = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    let response = KvClient::new(connection.clone()).put(put).await.unwrap();
    response.into_inner().header.unwrap().revision
}

/// The client side of a `Watch` call.
struct WatchStream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Responses,
}

type Opened = Result<tonic::Response<Streaming<pb::WatchResponse>>, tonic::Status>;

enum Responses {
    /// A server may send its headers only with the first response, so the call opens in the
    /// background.
    Opening(tokio::task::JoinHandle<Opened>),
    Open(Box<Streaming<pb::WatchResponse>>),
}

impl WatchStream {
    fn open(connection: &Connection) -> Self {
        Self::open_with_metadata(connection, |_| {})
    }

    fn open_with_metadata(
        connection: &Connection,
        set_metadata: impl FnOnce(&mut tonic::metadata::MetadataMap),
    ) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        let mut request = tonic::Request::new(UnboundedReceiverStream::new(sent));
        set_metadata(request.metadata_mut());
        let mut client = WatchClient::new(connection.clone());
        let opening = tokio::spawn(async move { client.watch(request).await });
        Self { requests, responses: Responses::Opening(opening) }
    }

    fn send(&self, request: RequestUnion) {
        self.requests.send(pb::WatchRequest { request_union: Some(request) }).unwrap();
    }

    fn create(&self, create: pb::WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(create));
    }

    async fn next(&mut self) -> pb::WatchResponse {
        if let Responses::Opening(opening) = &mut self.responses {
            let opened = tokio::time::timeout(TIMEOUT, opening).await;
            let opened = opened.expect("the call opens in time").unwrap().unwrap();
            self.responses = Responses::Open(Box::new(opened.into_inner()));
        }
        let Responses::Open(responses) = &mut self.responses else { unreachable!("it is open") };
        let next = tokio::time::timeout(TIMEOUT, responses.message()).await;
        next.expect("a response comes in time").unwrap().expect("the stream is open")
    }

    /// Reads at least `count` events, as pairs of revision and value.
    async fn events(&mut self, count: usize) -> Vec<(i64, String)> {
        let mut events = Vec::new();
        while events.len() < count {
            let response = self.next().await;
            events.extend(response.decode_events().unwrap().into_iter().map(|event| {
                let record = event.kv.unwrap();
                (record.mod_revision, String::from_utf8(record.value.to_vec()).unwrap())
            }));
        }
        events
    }
}

fn on(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() }
}
