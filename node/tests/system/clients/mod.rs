//! Runs the same sequence of calls (a session) with clients in several languages, each with a
//! different HTTP/2 implementation.
//!
//! | client | HTTP/2 implementation |
//! | --- | --- |
//! | Go: etcd's own `clientv3` | gRPC for Go |
//! | Java: jetcd | Netty |
//! | Java: generated classes | OkHttp |
//! | JavaScript: `@grpc/grpc-js` | Node |
//! | Python: `grpcio` | the C core of gRPC |
//! | Rust: tonic | h2 |
//! | curl | nghttp2 |
//!
//! Each gRPC client prints a transcript, which must equal `clients/expected.txt` with both revd and
//! the newest etcd. Some also run through a reverse proxy. `etcdctl` has its own test module.
//!
//! Users of the JSON gateway have their own sessions: etcd3gw for Python, APISIX and Patroni.
//! `clients/secure.rs` has a second session, with TLS and password authentication.
//!
//! Each language's packages are fetched on the first run. A normal test run uses Go, Rust and curl;
//! `cargo xtask long` runs all clients.

mod apisix;
mod external;
mod patroni;
mod rust;
mod secure;
mod service_discovery;

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use external::Program;
use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_launcher::OwnedChild;
use revd_requires::requires;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;
use crate::support::{self, Server, free_port, scratch};

const EXPECTED: &str = include_str!("expected.txt");
const EXPECTED_IN_JSON: &str = include_str!("expected-json.txt");

/// Waits until the process exits. Returns `None` on timeout.
async fn wait_for_exit(child: &mut OwnedChild) -> Option<ExitStatus> {
    let start = Instant::now();
    while start.elapsed() < WAIT_TIMEOUT {
        if let Some(status) = child.0.try_wait().unwrap() {
            return Some(status);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    None
}

/// Waits until a server serves reads. Its port opens before it is ready.
async fn wait_until_ready(server: &mut Server) -> Channel {
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());
    let (start, any) = (Instant::now(), RangeRequest { key: "any".into(), ..Default::default() });
    while let Err(status) = kv.range(any.clone()).await {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{status}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    channel
}

/// A server that is ready, and its directory.
struct Ready {
    server: Server,
    ports: (u16, u16),
    dir: TempDir,
}

impl Ready {
    async fn start(program: &Path) -> Self {
        Self::start_in(scratch(), (free_port(), free_port()), program).await
    }

    async fn start_in(dir: TempDir, ports: (u16, u16), program: &Path) -> Self {
        let mut server = Server::start_on(ports, support::command(program), dir.path(), &[]);
        wait_until_ready(&mut server).await;
        Self { server, ports, dir }
    }

    /// Stops the server, and starts revd on the same directory and ports.
    async fn move_to_revd(self) -> Self {
        self.server.terminate();
        Self::start_in(self.dir, self.ports, env!("CARGO_BIN_EXE_revd").as_ref()).await
    }

    async fn revd() -> Self {
        Self::start(env!("CARGO_BIN_EXE_revd").as_ref()).await
    }

    async fn newest_etcd() -> Self {
        Self::start(&Release::Newest.program("etcd")).await
    }

    fn address(&self) -> &str {
        self.server.client_url.trim_start_matches("http://")
    }
}

/// Normalizes the transcript of a setup that can lose a call's status. At a deadline, etcd resets
/// the stream without a status. HAProxy turns any status into a reset if the client has not closed
/// its side yet. Some clients report a cancellation if the reset arrives before their own timer
/// fires. revd sends the status, so direct connections to it get no such allowance.
fn with_lost_status(transcript: &str) -> String {
    transcript.replace("deadline: 1\n", "deadline: 4\n")
}

/// Runs a client's session, and compares its transcript after normalizing it with `read`.
async fn check_transcript(
    program: &Program,
    address: &str,
    dir: &Path,
    expected: &str,
    read: fn(&str) -> String,
) {
    let (transcript, log) = (dir.join("said"), dir.join("client.log"));
    let mut command = program.against(address);
    command.stdin(Stdio::null()).stdout(std::fs::File::create(&transcript).unwrap());
    command.stderr(std::fs::File::create(&log).unwrap());
    let status = wait_for_exit(&mut OwnedChild(command.spawn().unwrap())).await;
    let transcript = std::fs::read_to_string(transcript).unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    let is_well = status.is_some_and(|status| status.success());
    assert!(
        is_well && read(&transcript) == expected,
        "{command:?}\n{status:?}\n{transcript}\n{log}"
    );
}

/// Runs the session against revd and etcd concurrently.
async fn run_session(program: &Program) {
    run_session_expecting(program, EXPECTED).await;
}

/// The same, with another expected transcript.
async fn run_session_expecting(program: &Program, expected: &str) {
    let revd = async {
        let revd = Ready::revd().await;
        check_transcript(program, revd.address(), revd.dir.path(), expected, str::to_owned).await;
    };
    let etcd = async {
        let etcd = Ready::newest_etcd().await;
        check_transcript(program, etcd.address(), etcd.dir.path(), expected, with_lost_status)
            .await;
    };
    tokio::join!(revd, etcd);
}

#[requires(go, newest_etcd)]
#[tokio::test]
async fn go_with_etcds_own_client() {
    run_session(external::go()).await;
}

#[requires(java, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn java_with_netty() {
    run_session(&external::java("Jetcd")).await;
}

#[requires(java, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn java_with_okhttp() {
    run_session(&external::java("Generated")).await;
}

#[requires(node, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn javascript_with_node() {
    run_session(external::node()).await;
}

#[requires(python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_with_the_c_core() {
    run_session(external::python()).await;
}

#[requires(python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_in_json() {
    run_session_expecting(external::python_etcd3gw(), EXPECTED_IN_JSON).await;
}

#[tokio::test]
async fn apisix_in_json() {
    let revd = Ready::revd().await;
    assert_eq!(apisix::session(revd.address(), async || ()).await.unwrap(), apisix::EXPECTED);
}

#[requires(newest_etcd)]
#[tokio::test]
async fn apisix_continues_when_revd_replaces_etcd() {
    let etcd = Ready::newest_etcd().await;
    let (address, mut moved) = (etcd.address().to_owned(), None);
    let halfway = async || moved = Some(etcd.move_to_revd().await);
    assert_eq!(apisix::session(&address, halfway).await.unwrap(), apisix::EXPECTED);
}

fn expected_without_compression() -> String {
    EXPECTED.split_inclusive('\n').filter(|line| !line.starts_with("compressed")).collect()
}

#[tokio::test]
async fn rust_with_tonic() {
    let revd = Ready::revd().await;
    assert_eq!(rust::session(revd.address()).await, expected_without_compression());
}

#[requires(newest_etcd)]
#[tokio::test]
async fn rust_sees_the_same_at_etcd() {
    let etcd = Ready::newest_etcd().await;
    let transcript = with_lost_status(&rust::session(etcd.address()).await);
    assert_eq!(transcript, expected_without_compression());
}

/// Starts a proxy in front of a server. `command` gets its configuration file as the last argument.
async fn proxy(text: &str, mut command: Command, before: &Ready) -> (OwnedChild, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let file = before.dir.path().join("proxy.conf");
    let text = text.replace("LISTEN", &address).replace("SERVER", before.address());
    std::fs::write(&file, text).unwrap();
    let log = std::fs::File::create(before.dir.path().join("proxy.log")).unwrap();
    command.arg(file).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let mut running = OwnedChild(command.spawn().unwrap());
    while std::net::TcpStream::connect(&address).is_err() {
        let log = || std::fs::read_to_string(before.dir.path().join("proxy.log")).unwrap();
        assert!(running.0.try_wait().unwrap().is_none(), "{command:?} has ended: {}", log());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (running, address)
}

#[requires(go, nginx)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn go_through_nginx() {
    let program = external::go();
    let revd = Ready::revd().await;
    let mut nginx = Command::new("nginx");
    nginx.arg("-p").arg(revd.dir.path()).args(["-e", "stderr", "-c"]);
    let (_nginx, address) = proxy(include_str!("nginx.conf"), nginx, &revd).await;
    check_transcript(program, &address, revd.dir.path(), EXPECTED, str::to_owned).await;
}

#[requires(python, haproxy)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_through_haproxy() {
    let program = external::python();
    let revd = Ready::revd().await;
    let mut haproxy = Command::new("haproxy");
    haproxy.args(["-db", "-f"]);
    let (_haproxy, address) = proxy(include_str!("haproxy.cfg"), haproxy, &revd).await;
    check_transcript(program, &address, revd.dir.path(), EXPECTED, with_lost_status).await;
}

#[requires(curl)]
#[tokio::test]
async fn curl_over_both_versions_of_http() {
    let revd = Ready::revd().await;
    let fetch = |option: &str, path: &str| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--max-time", "60", option]);
        command.args(["--write-out", "\n%{http_version} %{http_code} %{content_type}"]);
        let output = command.arg(format!("{}/{path}", revd.server.client_url)).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    // `--http2` requests an upgrade to HTTP/2, which servers may ignore.
    for (option, version) in
        [("--http1.1", "1.1"), ("--http2", "1.1"), ("--http2-prior-knowledge", "2")]
    {
        let health = fetch(option, "health");
        let expected = "{\"health\":\"true\",\"reason\":\"\"}";
        assert_eq!(health, format!("{expected}\n{version} 200 text/plain; charset=utf-8"));
        let versions = fetch(option, "version");
        assert!(versions.starts_with("{\"etcdserver\":\"3."), "{versions}");
        assert!(versions.ends_with(&format!("\n{version} 200 application/json")), "{versions}");
        let metrics = fetch(option, "metrics");
        assert!(metrics.contains("\netcd_server_has_leader 1\n"), "{metrics}");
        let end = format!("\n{version} 200 text/plain; version=0.0.4; charset=utf-8");
        assert!(metrics.ends_with(&end), "{metrics}");
        let nowhere = fetch(option, "nowhere");
        assert!(nowhere.contains(&format!("\n{version} 404 ")), "{nowhere}");
    }
}
