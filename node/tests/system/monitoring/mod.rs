//! Tests monitoring: health probes, metrics and log output. The tests in this file also cover
//! starting from a configuration file.

mod audit;
mod dashboards;
mod logs;
mod members;
mod metrics;
mod secrets;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};

use crate::support::{self, Server, free_port, scratch};

/// The timeout for any wait in a test.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

struct Ports {
    client: u16,
    peer: u16,
    metrics: u16,
}

impl Ports {
    fn new() -> Self {
        Self { client: free_port(), peer: free_port(), metrics: free_port() }
    }

    /// Writes a configuration file with all addresses and `more` lines. Returns its path.
    fn file(&self, dir: &Path, more: &str) -> String {
        let Self { client, peer, metrics } = self;
        let text = format!(
            "name: from-file\n\
             data-dir: {}\n\
             listen-client-urls: http://127.0.0.1:{client}\n\
             advertise-client-urls: http://127.0.0.1:{client}\n\
             listen-peer-urls: http://127.0.0.1:{peer}\n\
             initial-advertise-peer-urls: http://127.0.0.1:{peer}\n\
             initial-cluster: from-file=http://127.0.0.1:{peer}\n\
             listen-metrics-urls: http://127.0.0.1:{metrics}\n\
             {more}\n",
            dir.join("by-file").display()
        );
        let path = dir.join("revd.yml");
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

/// Starts a server whose flags all contradict its configuration file.
fn start(ports: &Ports, dir: &Path, more: &str) -> Server {
    let file = ports.file(dir, more);
    let command = support::revd();
    let mut server = Server::start_with(command, dir, &["--config-file", &file]);
    server.client_url = format!("http://127.0.0.1:{}", ports.client);
    server
}

/// Sends a GET request, and returns the status and the body.
fn get(port: u16, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    // With HTTP/1.1, etcd sends chunks, whose boundaries can split a line.
    let request = format!("GET {path} HTTP/1.0\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

#[tokio::test]
async fn both_ports_serve_probes() {
    let (dir, ports) = (scratch(), Ports::new());
    let mut server = start(&ports, dir.path(), "");
    server.connect().await;
    for port in [ports.client, ports.metrics] {
        let start = Instant::now();
        while get(port, "/health").0 != 200 {
            assert!(start.elapsed() < WAIT_TIMEOUT, "{:?}", get(port, "/readyz"));
        }
        assert_eq!(get(port, "/livez"), (200, "ok\n".to_owned()));
        let lines = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
                     [+]non_learner ok\nok\n";
        assert_eq!(get(port, "/readyz?verbose"), (200, lines.to_owned()));
        let one = "[+]linearizable_read ok\nok\n".to_owned();
        assert_eq!(get(port, "/readyz/linearizable_read?verbose"), (200, one));
        let (status, page) = get(port, "/metrics");
        assert_eq!(status, 200);
        let line = "etcd_server_healthcheck{name=\"non_learner\",type=\"readyz\"} 1";
        assert!(page.lines().any(|l| l == line), "{page}");
    }
    assert_eq!(get(ports.metrics, "/version").0, 404);
    assert!(dir.path().join("by-file").is_dir() && !dir.path().join("data").exists());
}

#[test]
fn a_member_that_waits_for_the_others_can_be_monitored() {
    let (dir, ports) = (scratch(), Ports::new());
    let Ports { client, peer, metrics } = ports;
    let others = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    let all = format!("m0=http://127.0.0.1:{peer},m1={},m2={}", others[0], others[1]);
    let watched = format!("http://127.0.0.1:{metrics}");
    let flags = ["--initial-cluster", &all, "--listen-metrics-urls", &watched];
    let command = support::revd();
    let mut server = Server::start_on((client, peer), command, dir.path(), &flags);
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", metrics)).is_err() {
        assert!(server.is_alive() && start.elapsed() < WAIT_TIMEOUT, "no port for monitoring");
        std::thread::sleep(Duration::from_millis(2));
    }
    // Until its files are open, the member reports that it is starting.
    let (status, body) = loop {
        let response = get(metrics, "/health");
        assert!(start.elapsed() < WAIT_TIMEOUT, "{response:?}");
        if !response.1.contains("STARTING") {
            break response;
        }
    };
    assert_eq!((status, body.contains("RAFT NO LEADER")), (503, true), "{body}");
    assert_eq!(get(metrics, "/livez"), (200, "ok\n".to_owned()));
    let (_, page) = get(metrics, "/metrics");
    assert!(page.lines().any(|line| line == "etcd_server_has_leader 0"), "{page}");
}

#[tokio::test]
async fn slow_requests_are_logged_and_counted() {
    let (dir, ports) = (scratch(), Ports::new());
    // With these limits, every request takes too long.
    let settings = "warning-apply-duration: 0\nwarning-unary-request-duration: 1";
    let mut server = start(&ports, dir.path(), settings);
    let mut kv = KvClient::new(server.connect().await);
    kv.put(PutRequest { key: "k".into(), ..PutRequest::default() }).await.unwrap();
    kv.range(RangeRequest { key: "k".into(), ..RangeRequest::default() }).await.unwrap();
    let log = std::fs::read_to_string(&server.log).unwrap();
    let slow: Vec<&str> =
        log.lines().filter(|line| line.contains("apply request took too long")).collect();
    for part in ["log entries up to", "\"prefix\":\"read-only range \"", "range_response_count:1"] {
        assert!(slow.iter().any(|line| line.contains(part)), "{part} is missing in\n{log}");
    }
    let stats: Vec<&str> = log.lines().filter(|line| line.contains("request stats")).collect();
    for part in [
        "\"response type\":\"/etcdserverpb.KV/Put\",\"response count\":0",
        "\"response type\":\"/etcdserverpb.KV/Range\",\"response count\":1",
        "\"request content\":\"key:\\\"k\\\" value_size:0\"",
    ] {
        assert!(stats.iter().any(|line| line.contains(part)), "{part} is missing in\n{log}");
    }
    let (_, page) = get(ports.metrics, "/metrics");
    let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    for line in [
        format!("grpc_server_started_total{{{put}}} 1"),
        format!("grpc_server_handled_total{{grpc_code=\"OK\",{put}}} 1"),
    ] {
        assert!(page.lines().any(|l| l == line), "{line} is missing in\n{page}");
    }
    let counter = page.lines().find_map(|line| line.strip_prefix("etcd_server_slow_apply_total "));
    assert!(counter.unwrap().parse::<u64>().unwrap() >= 2, "{counter:?}");
}
