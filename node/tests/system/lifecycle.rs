//! Tests a server's lifecycle: its startup log output, its HTTP endpoints, restarts and graceful
//! shutdown.

mod downgrade;
mod help;
mod member;
mod peers;
mod releases;
mod runbooks;
mod upgrade;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::client_port::frames;
use crate::support::{self, Server, scratch};

fn binary() -> Command {
    support::revd()
}

/// The complete lines of the log so far. The server may be writing another one.
fn lines(server: &Server) -> Vec<Value> {
    let text = std::fs::read_to_string(&server.log).unwrap();
    let complete = text.rfind('\n').map_or(0, |end| end + 1);
    text[..complete]
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}")))
        .collect()
}

/// Waits for a line with the message.
fn logged(server: &Server, message: &str) -> Value {
    let start = Instant::now();
    loop {
        if let Some(line) = lines(server).into_iter().find(|line| line["msg"] == message) {
            return line;
        }
        assert!(
            start.elapsed() < Duration::from_secs(20),
            "no {message:?} in {:#?}",
            lines(server)
        );
        std::thread::sleep(Duration::from_millis(5));
    }
}

const SERVING: &str = "serving client traffic insecurely; this is strongly discouraged!";

/// Sends one request. Returns the status line with the headers, and the body.
fn send(address: &str, request: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_lowercase(), body.to_owned())
}

fn address(line: &Value) -> String {
    line["address"].as_str().unwrap().to_owned()
}

fn start(dir: &Path) -> Server {
    Server::start_with(binary(), dir, &[])
}

#[test]
fn startup_log_lines_use_etcds_messages() {
    let dir = scratch();
    let server = start(dir.path());
    logged(&server, SERVING);
    let lines = lines(&server);
    let messages: Vec<&str> = lines.iter().map(|line| line["msg"].as_str().unwrap()).collect();
    let mut rest = messages.iter();
    for message in [
        "Running: ",
        "Initialize and start etcd server",
        "configuring peer listeners",
        "configuring client listeners",
        "starting an etcd server",
        "opened backend db",
        "starting local member",
        "starting etcd server",
        "now serving peer/client/metrics",
        "published local member to cluster through raft",
        "ready to serve client requests",
        SERVING,
    ] {
        assert!(
            rest.any(|found| *found == message),
            "{message:?} is not in its place: {messages:#?}"
        );
    }
    for line in &lines {
        let keys: Vec<&String> = line.as_object().unwrap().keys().take(4).collect();
        assert_eq!(keys, ["level", "ts", "caller", "msg"], "{line}");
    }
    let config = lines.iter().find(|line| line["msg"] == "starting an etcd server").unwrap();
    assert_eq!(config["etcd-version"], "3.7.0");
    assert_eq!(config["heartbeat-interval"], "100ms");
    assert_eq!(config["listen-client-urls"], serde_json::json!([server.client_url]));
}

#[test]
fn both_ports_have_etcds_http_endpoints() {
    let dir = scratch();
    let server = start(dir.path());
    let client = address(&logged(&server, SERVING));
    let (head, body) = send(&client, "GET /health");
    assert!(head.starts_with("http/1.1 200 ok"), "{head}");
    assert!(head.contains("content-type: text/plain; charset=utf-8"), "{head}");
    assert!(!head.contains("access-control-allow-origin"), "{head}");
    assert_eq!(body, "{\"health\":\"true\",\"reason\":\"\"}");
    let version = concat!(
        r#"{"etcdserver":"3.7.0","etcdcluster":"3.7.0","storage":"3.7.0","revd":""#,
        env!("CARGO_PKG_VERSION"),
        r#""}"#
    );
    assert_eq!(send(&client, "GET /version").1, version);
    assert!(send(&client, "POST /version").0.contains("allow: get"));
    assert!(send(&client, "OPTIONS /").0.contains("content-length: 0"));
    assert_eq!(send(&client, "GET /members").1, "404 page not found\n");
    let (_, metrics) = send(&client, "GET /metrics");
    for line in [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_debugging_mvcc_current_revision 1",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in {metrics}");
    }

    let peer = address(&logged(&server, "serving peer traffic"));
    assert_eq!(send(&peer, "GET /version").1, version);
    assert!(send(&peer, "GET /health").0.starts_with("http/1.1 404"));
    let (head, body) = send(&peer, "GET /members");
    let members: Value = serde_json::from_str(&body).unwrap();
    let cluster = logged(&server, "starting etcd server")["cluster-id"].clone();
    assert!(head.contains(&format!("x-etcd-cluster-id: {}", cluster.as_str().unwrap())), "{head}");
    assert_eq!(members[0]["name"], "m0");
    assert_eq!(members[0]["peerURLs"], serde_json::json!([format!("http://{peer}")]));
    assert_eq!(members[0]["clientURLs"], serde_json::json!([server.client_url]));
}

#[test]
fn sigterm_shuts_the_server_down_and_shows_in_its_exit_status() {
    let dir = scratch();
    let server = start(dir.path());
    logged(&server, SERVING);
    let log = server.log.clone();
    let status = server.terminate();
    assert_eq!(status.signal(), Some(15), "{status}");
    let text = std::fs::read_to_string(log).unwrap();
    let messages: Vec<Value> =
        text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect();
    let mut rest = messages.iter().map(|line| line["msg"].as_str().unwrap());
    for message in ["received signal; shutting down", "closing etcd server", "closed etcd server"] {
        assert!(rest.any(|found| found == message), "{message:?} is not in its place in {text}");
    }
    assert!(messages.iter().any(|line| line["signal"] == "terminated"));

    let again = start(dir.path());
    logged(&again, "server has already been initialized");
    logged(&again, "restarting local member");
    logged(&again, SERVING);
}

#[test]
fn a_second_process_on_the_same_directory_is_rejected() {
    let dir = scratch();
    let server = start(dir.path());
    logged(&server, SERVING);
    let output =
        binary().arg(format!("--data-dir={}", dir.path().join("data").display())).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("in use by another revd process"), "{stderr}");
}

#[test]
fn bootstrap_flags_are_ignored_after_the_first_start() {
    let dir = scratch();
    let server = start(dir.path());
    let first = logged(&server, "starting etcd server")["local-member-id"].clone();
    logged(&server, SERVING);
    server.kill();
    std::fs::remove_file(dir.path().join("server.log")).unwrap();
    let server = Server::start_with(
        binary(),
        dir.path(),
        &[
            "--initial-cluster=x=http://127.0.0.1:1,y=http://127.0.0.1:2",
            "--initial-cluster-state=existing",
        ],
    );
    logged(&server, SERVING);
    assert_eq!(logged(&server, "starting etcd server")["local-member-id"], first);
}

#[test]
fn the_init_system_is_told_that_the_server_is_ready() {
    let dir = support::socket_dir();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut command = binary();
    command.env("NOTIFY_SOCKET", &path);
    let server = Server::start_with(command, dir.path(), &[]);
    let mut message = [0; 32];
    let length = socket.recv(&mut message).unwrap();
    assert_eq!(&message[..length], b"READY=1\n");
    logged(&server, "successfully notified init daemon");
}

#[test]
fn the_console_format_has_columns() {
    let dir = scratch();
    let server = Server::start_with(binary(), dir.path(), &["--log-format=console"]);
    let start = Instant::now();
    let text = loop {
        let text = std::fs::read_to_string(&server.log).unwrap();
        if text.contains(SERVING) {
            break text;
        }
        assert!(start.elapsed() < Duration::from_secs(20), "{text}");
        std::thread::sleep(Duration::from_millis(5));
    };
    let line = text.lines().find(|line| line.contains("starting an etcd server")).unwrap();
    let columns: Vec<&str> = line.split('\t').collect();
    assert_eq!((columns.len(), columns[1], columns[3]), (5, "info", "starting an etcd server"));
}

#[tokio::test]
async fn graceful_shutdown_does_not_wait_for_watchers() {
    use revd_api::etcdserverpb::watch_client::WatchClient;
    use revd_api::etcdserverpb::watch_request::RequestUnion;
    use revd_api::etcdserverpb::{WatchCreateRequest, WatchRequest};

    let dir = scratch();
    let mut server = start(dir.path());
    let mut watch = WatchClient::new(server.connect().await);
    let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    requests.send(create).await.unwrap();
    let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
    let mut responses = watch.watch(stream).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    let asked = Instant::now();
    let status = tokio::task::spawn_blocking(move || server.terminate()).await.unwrap();
    assert_eq!(status.signal(), Some(15), "{status}");
    assert!(asked.elapsed() < Duration::from_secs(3), "{:?}", asked.elapsed());
    drop(requests);
}

#[test]
fn graceful_shutdown_serves_calls_until_the_client_has_seen_goaway() {
    let dir = scratch();
    let server = start(dir.path());
    logged(&server, SERVING);
    let mut connection = frames::connect(&server, &[]);
    let mut puts = frames::Calls::of("/etcdserverpb.KV/Put");
    // Puts the key `a`. Only a successful response has a DATA frame.
    let mut put = |connection: &mut TcpStream| {
        connection.write_all(&puts.encode(b"\x0a\x01a", true)).unwrap();
        let mut kinds = Vec::new();
        loop {
            let frame = frames::read(connection).unwrap();
            kinds.push(frame.kind);
            if frame.is_end() {
                return assert!(kinds.contains(&frames::DATA), "rejected: {frame:?}");
            }
        }
    };
    put(&mut connection);
    let stop = std::thread::spawn(move || server.terminate());
    while frames::read(&mut connection).unwrap().kind != frames::GO_AWAY {}
    // Keep sending as if the GOAWAY were still in flight.
    for _ in 0..20 {
        put(&mut connection);
    }
    // Now acknowledge the PING that followed the GOAWAY.
    connection.write_all(&frames::frame(6, 1, 0, b"goodbye.")).unwrap();
    while frames::read(&mut connection).is_ok() {}
    assert_eq!(stop.join().unwrap().signal(), Some(15));
}
