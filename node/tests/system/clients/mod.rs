//! The same session by clients of several languages, each on an HTTP/2 of its own.
//!
//! | client | HTTP/2 of |
//! | --- | --- |
//! | Go: etcd's own `clientv3` | gRPC for Go |
//! | Java: jetcd | Netty |
//! | Java: generated classes | OkHttp |
//! | JavaScript: `@grpc/grpc-js` | Node |
//! | Python: `grpcio` | the C core of gRPC |
//! | Rust: tonic | h2 |
//! | curl | nghttp2 |
//!
//! Each says what it sees, and all have to see what is in `clients/expected.txt`, from revd as from
//! the newest etcd. Some do it through a proxy, too. `etcdctl` has a test of its own.
//!
//! Programs that speak JSON have sessions of their own: etcd3gw for Python, APISIX, and Patroni,
//! which keeps one of two PostgreSQL servers the primary.
//!
//! A second session has TLS, a user and a password: `clients/secure.rs`.
//!
//! The packages of each language are fetched for the first run. The standard tier has Go, Rust and
//! curl, the long tier all of them.

mod apisix;
mod patroni;
mod programs;
mod rust;
mod secure;

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use programs::Program;
use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_requires::requires;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::support::cluster::PATIENCE;
use crate::support::etcds::Release;
use crate::support::{Server, free_port, scratch};

const EXPECTED: &str = include_str!("expected.txt");
const EXPECTED_IN_JSON: &str = include_str!("expected-json.txt");

/// A running process, killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Running {
    /// Waits until it ends by itself. Returns `None` if that takes too long.
    async fn ended(&mut self) -> Option<ExitStatus> {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            if let Some(status) = self.0.try_wait().unwrap() {
                return Some(status);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None
    }
}

/// Waits until a server answers. Its port is open before it has all that it needs.
async fn answers(server: &mut Server) -> Channel {
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());
    let (start, any) = (Instant::now(), RangeRequest { key: "any".into(), ..Default::default() });
    while let Err(status) = kv.range(any.clone()).await {
        assert!(start.elapsed() < PATIENCE, "{status}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    channel
}

/// A server that answers, and its directory.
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
        let mut server = Server::start_on(ports, Command::new(program), dir.path(), &[]);
        answers(&mut server).await;
        Self { server, ports, dir }
    }

    /// Ends the server, and has revd go on with its data in the same place.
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

/// What a client has said where the status of a call can get lost. At a deadline, etcd resets the
/// call without a word. HAProxy makes a reset of each status that comes before the client has ended
/// its side. If that comes before the client has looked at its own clock, some take it for a
/// cancellation. revd says what has happened, so clients have to know if nothing is in between.
fn with_lost_status(said: &str) -> String {
    said.replace("deadline: 1\n", "deadline: 4\n")
}

/// Lets a program play the session, and compares what it says, as `read` has it.
async fn sees_what_is_expected(
    program: &Program,
    address: &str,
    dir: &Path,
    expected: &str,
    read: fn(&str) -> String,
) {
    let (said, log) = (dir.join("said"), dir.join("client.log"));
    let mut command = program.against(address);
    command.stdin(Stdio::null()).stdout(std::fs::File::create(&said).unwrap());
    command.stderr(std::fs::File::create(&log).unwrap());
    let status = Running(command.spawn().unwrap()).ended().await;
    let said = std::fs::read_to_string(said).unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    let is_well = status.is_some_and(|status| status.success());
    assert!(is_well && read(&said) == expected, "{command:?}\n{status:?}\n{said}\n{log}");
}

/// Plays the session against revd and etcd at the same time.
async fn play(program: &Program) {
    play_for(program, EXPECTED).await;
}

/// The same for a session of which something else is expected.
async fn play_for(program: &Program, expected: &str) {
    let revd = async {
        let revd = Ready::revd().await;
        sees_what_is_expected(program, revd.address(), revd.dir.path(), expected, str::to_owned)
            .await;
    };
    let etcd = async {
        let etcd = Ready::newest_etcd().await;
        sees_what_is_expected(program, etcd.address(), etcd.dir.path(), expected, with_lost_status)
            .await;
    };
    tokio::join!(revd, etcd);
}

#[requires(go, newest_etcd)]
#[tokio::test]
async fn go_with_etcds_own_client() {
    play(programs::go()).await;
}

#[requires(java, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn java_with_netty() {
    play(&programs::java("Jetcd")).await;
}

#[requires(java, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn java_with_okhttp() {
    play(&programs::java("Generated")).await;
}

#[requires(node, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn javascript_with_node() {
    play(programs::node()).await;
}

#[requires(python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_with_the_c_core() {
    play(programs::python()).await;
}

#[requires(python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_in_json() {
    play_for(programs::python_etcd3gw(), EXPECTED_IN_JSON).await;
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
    let half_time = async || moved = Some(etcd.move_to_revd().await);
    assert_eq!(apisix::session(&address, half_time).await.unwrap(), apisix::EXPECTED);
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
    let said = with_lost_status(&rust::session(etcd.address()).await);
    assert_eq!(said, expected_without_compression());
}

/// Starts a proxy before a server. `command` gets its configuration as the last argument.
async fn proxy(text: &str, mut command: Command, before: &Ready) -> (Running, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let file = before.dir.path().join("proxy.conf");
    let text = text.replace("LISTEN", &address).replace("SERVER", before.address());
    std::fs::write(&file, text).unwrap();
    let log = std::fs::File::create(before.dir.path().join("proxy.log")).unwrap();
    command.arg(file).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let mut running = Running(command.spawn().unwrap());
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
    let program = programs::go();
    let revd = Ready::revd().await;
    let mut nginx = Command::new("nginx");
    nginx.arg("-p").arg(revd.dir.path()).args(["-e", "stderr", "-c"]);
    let (_nginx, address) = proxy(include_str!("nginx.conf"), nginx, &revd).await;
    sees_what_is_expected(program, &address, revd.dir.path(), EXPECTED, str::to_owned).await;
}

#[requires(python, haproxy)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn python_through_haproxy() {
    let program = programs::python();
    let revd = Ready::revd().await;
    let mut haproxy = Command::new("haproxy");
    haproxy.args(["-db", "-f"]);
    let (_haproxy, address) = proxy(include_str!("haproxy.cfg"), haproxy, &revd).await;
    sees_what_is_expected(program, &address, revd.dir.path(), EXPECTED, with_lost_status).await;
}

#[requires(curl)]
#[tokio::test]
async fn curl_over_both_versions_of_http() {
    let revd = Ready::revd().await;
    let ask = |option: &str, path: &str| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--max-time", "60", option]);
        command.args(["--write-out", "\n%{http_version} %{http_code} %{content_type}"]);
        let output = command.arg(format!("{}/{path}", revd.server.client_url)).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    // With `--http2` it asks to go on with the second version; servers may stay with the first.
    for (option, version) in
        [("--http1.1", "1.1"), ("--http2", "1.1"), ("--http2-prior-knowledge", "2")]
    {
        let health = ask(option, "health");
        let expected = "{\"health\":\"true\",\"reason\":\"\"}";
        assert_eq!(health, format!("{expected}\n{version} 200 text/plain; charset=utf-8"));
        let versions = ask(option, "version");
        assert!(versions.starts_with("{\"etcdserver\":\"3."), "{versions}");
        assert!(versions.ends_with(&format!("\n{version} 200 application/json")), "{versions}");
        let metrics = ask(option, "metrics");
        assert!(metrics.contains("\netcd_server_has_leader 1\n"), "{metrics}");
        let end = format!("\n{version} 200 text/plain; version=0.0.4; charset=utf-8");
        assert!(metrics.ends_with(&end), "{metrics}");
        let nowhere = ask(option, "nowhere");
        assert!(nowhere.contains(&format!("\n{version} 404 ")), "{nowhere}");
    }
}
