//! The servers under test: one that is healthy, and one without a quorum, where requests queue up.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::{self as pb, request_op};
use revd_server::config::Urls;
use revd_server::{Config, Server};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::Code;

use crate::client::{Http1, Request, TIMEOUT};
use crate::{BUDGET, REQUEST_BYTES};

/// The size of the large values.
const VALUE_BYTES: usize = REQUEST_BYTES - 1_000;

pub struct Cluster {
    healthy: Server,
    without_quorum: Server,
    runtime: Runtime,
    dir: TempDir,
}

/// The configuration of member `name`. It uses a real disk, because a simulated one would count
/// towards the heap.
fn config(dir: &Path, name: &str, members: &[&str]) -> Config {
    let url = |name: &str, port: &str| format!("unix://{}/{name}.{port}", dir.display());
    let urls = |port| Urls::parse(&url(name, port)).unwrap();
    let members: Vec<_> = members.iter().map(|name| format!("{name}={}", url(name, "p"))).collect();
    let mut config = Config::new(name, dir.join(name));
    config.initial_cluster = members.join(",");
    (config.listen_peer_urls, config.initial_advertise_peer_urls) = (urls("p"), urls("p"));
    (config.listen_client_urls, config.advertise_client_urls) = (urls("c"), urls("c"));
    (config.member.heartbeat_interval, config.member.election_timeout) =
        (Duration::from_millis(30), Duration::from_millis(300));
    if cfg!(feature = "console") {
        (config.listen_console_urls, config.console_allow_writes) = (urls("console"), true);
    }
    config.reloadable.max_client_bytes = BUDGET as i64;
    config.member.max_request_bytes = REQUEST_BYTES as _;
    config.keepalive_min_time = Duration::ZERO;
    config.auth.bcrypt_cost = 4;
    (config.enable_v2, config.member.without_sync) = (true, true);
    config
}

impl Cluster {
    pub fn start() -> Self {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (healthy, without_quorum) = runtime.block_on(async {
            let start =
                async |name, all| Server::start(config(dir.path(), name, all)).await.unwrap();
            let (a, b, c) =
                tokio::join!(start("a", &["a"]), start("b", &["b", "c"]), start("c", &["b", "c"]));
            store_data(&a).await;
            b.member().barrier().await.unwrap();
            c.stop().await;
            (a, b)
        });
        let cluster = Self { healthy, without_quorum, runtime, dir };
        // JSON needs six bytes for each of these characters.
        let value = Request {
            method: "PUT",
            path: "/v2/keys/big".to_owned(),
            headers: vec![("content-type", "application/x-www-form-urlencoded")],
            body: format!("noValueOnSuccess=true&value={}", "<".repeat(VALUE_BYTES)).into_bytes(),
            bodies: 1,
            repeated_headers: 0,
        };
        let mut client = Http1::send(&cluster.socket(true), &value);
        let status: Vec<u8> = (0..12).filter_map(|_| client.read_byte()).collect();
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 201");
        cluster
    }

    /// The client socket of one of the servers.
    pub fn socket(&self, has_quorum: bool) -> PathBuf {
        self.dir.path().join(if has_quorum { "a.c" } else { "b.c" })
    }

    /// Puts a value at the healthy server, after all changes that it has accepted so far.
    pub fn put(&self, key: &str, bytes: usize) {
        let mut kv = KvClient::new(self.healthy.channel());
        let end = Instant::now() + TIMEOUT;
        // On a busy machine, those changes can take longer than the request timeout.
        while let Err(status) = self.runtime.block_on(kv.put(put(key, bytes, 0))) {
            assert!(status.code() == Code::Unavailable && Instant::now() < end, "{status}");
        }
    }

    /// Waits until the healthy server has written what it has stored so far.
    pub fn await_checkpoint(&self) {
        let member = self.healthy.member();
        let end = Instant::now() + TIMEOUT;
        while let Err(error) = self.runtime.block_on(member.physically_compacted()) {
            assert!(Instant::now() < end, "{error:?}");
        }
    }

    pub fn stop(self) {
        self.runtime
            .block_on(async { tokio::join!(self.healthy.stop(), self.without_quorum.stop()) });
    }
}

fn put(key: &str, bytes: usize, lease: i64) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into(), vec![7; bytes].into());
    pb::PutRequest { key, value, lease, ..Default::default() }
}

async fn store_data(server: &Server) {
    let mut kv = KvClient::new(server.channel());
    for key in (0..12).map(|n| format!("big/{n}")).chain(["replaced".to_owned()]) {
        kv.put(put(&key, VALUE_BYTES, 0)).await.unwrap();
    }
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 86_400 };
    LeaseClient::new(server.channel()).lease_grant(grant).await.unwrap();
    for batch in 0..10 {
        let operation = |n| pb::RequestOp {
            request: Some(request_op::Request::RequestPut(put(
                &format!("many/{batch}/{n:0200}"),
                1,
                7,
            ))),
        };
        let success = (0..100).map(operation).collect();
        kv.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
}
