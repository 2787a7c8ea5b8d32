//! Tests flags whose effect shows only in a running process.

use std::io::Write;
use std::process::Command;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_requires::requires;

use crate::client_port::frames::{GO_AWAY, PING, connect_to, frame, read};
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, put_with_retry};
use crate::support::http::{Client, Request};
use crate::support::proxies::Proxy;
use crate::support::{self, Server, scratch};

/// Starts a server with `--memory-mlock`, and returns its locked kilobytes after a write.
async fn locked_kilobytes(command: Command, log_line: &str) -> u64 {
    let dir = scratch();
    let mut server = Server::start_with(command, dir.path(), &["--memory-mlock"]);
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    server.logs(log_line).await;
    let memory = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", server.id())).unwrap();
    let locked = memory.lines().find_map(|line| line.strip_prefix("Locked:")).unwrap();
    locked.split_whitespace().next().unwrap().parse().unwrap()
}

#[requires(memory_lock)]
#[tokio::test]
async fn memory_is_locked_or_the_log_says_what_is_missing() {
    let revd = env!("CARGO_BIN_EXE_revd");
    assert!(locked_kilobytes(support::command(revd), "locked the process in memory").await > 0);
    let mut limited = support::command("prlimit");
    limited.args(["--memlock=65536", "setpriv", "--bounding-set=-ipc_lock", revd]);
    assert_eq!(locked_kilobytes(limited, "grant CAP_IPC_LOCK").await, 0);
}

#[tokio::test]
async fn the_first_election_timeout_is_shortened_unless_the_flag_is_off() {
    // Without the advance, the first election takes at least 50 s.
    let mut cluster = Cluster::configure(3, "http", &["--election-timeout=50000"]);
    cluster.start_member_with(0, &["--initial-election-tick-advance=false"]);
    cluster.start_member(1);
    cluster.server(1).logs("fast-forwarding election ticks").await;
    cluster.server(0).logs("established TCP streaming connection").await;
    let log = std::fs::read_to_string(&cluster.server(0).log).unwrap();
    assert!(!log.contains("fast-forwarding"), "{log}");
}

#[tokio::test]
async fn the_proxy_logs_calls_serves_profiles_and_limits_pings_only_on_request() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    let all =
        ["--experimental-enable-grpc-logging", "--enable-pprof", "--grpc-keepalive-min-time=1h"];
    for is_on in [true, false] {
        let flags = [&["--endpoints", &server.client_url][..], if is_on { &all[..] } else { &[] }];
        let proxy = Proxy::start("grpc-proxy", dir.path(), &flags.concat());
        let url = format!("http://{}", proxy.address);
        let channel = tonic::transport::Endpoint::from_shared(url.clone()).unwrap().connect().await;
        put_with_retry(&mut KvClient::new(channel.unwrap()), "k", "secret-value").await;

        let request = Request { method: "GET".to_owned(), ..Request::post("/debug/pprof/", "") };
        let (head, _) = Client::new(&url).send(&request).await.unwrap();
        assert_eq!(head.status, if is_on { 200 } else { 404 });

        let mut connection = connect_to(&url, &[]);
        connection.write_all(&frame(PING, 0, 0, &[0; 8]).repeat(5)).unwrap();
        let frames = std::iter::from_fn(|| read(&mut connection).ok());
        let last = frames.filter(|frame| matches!(frame.kind, PING | GO_AWAY)).nth(4).unwrap();
        assert_eq!(last.payload.ends_with(b"too_many_pings"), is_on, "{last:?}");

        let log = || std::fs::read_to_string(dir.path().join("grpc-proxy.log")).unwrap();
        let line = r#""grpc.method":"/etcdserverpb.KV/Put","grpc.code":"Ok""#;
        let start = std::time::Instant::now();
        while log().contains(line) != is_on {
            assert!(is_on && start.elapsed() < WAIT_TIMEOUT, "{}", log());
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        assert!(!log().contains("secret-value"));
    }
}

#[tokio::test]
async fn a_member_does_not_start_empty_if_data_was_meant() {
    let dir = scratch();
    std::fs::create_dir_all(dir.path().join("m0.etcd/member")).unwrap();
    let start = |flags: &[&str]| {
        let mut command = support::revd();
        command.current_dir(dir.path());
        Server::start_with(command, dir.path(), flags)
    };
    for (flag, choice) in [
        ("--data-dir=", "To import that data, set --data-dir=m0.etcd; to start empty"),
        (
            "--force-new-cluster",
            "surviving member's directory; or, to start empty, remove the flag",
        ),
    ] {
        let (status, log) = start(&[flag]).ended().await;
        assert!(!status.success() && log.contains(choice), "{log}");
    }
    assert!(!dir.path().join("m0.revd").exists());
    start(&["--data-dir=m0.revd"]).logs("ready to serve client requests").await;
    start(&["--data-dir="]).logs("ready to serve client requests").await;
}
