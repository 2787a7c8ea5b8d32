//! Tests each language's most popular client with TLS and password authentication. Each client
//! makes the same calls, and its transcript must equal `expected-secure.txt`. The auth token
//! expires during the run, and the server is killed halfway.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use revd_client::{Client, Connection, Error, Keys, Options, Tls};
use revd_launcher::OwnedChild;
use revd_requires::requires;
use tempfile::TempDir;

use crate::clients::external::{self, Program};
use crate::clients::{wait_for_exit, wait_until_ready};
use crate::support::certificates::Authority;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;
use crate::support::users::{PASSWORD, add_users};
use crate::support::{self, Server, free_port, scratch};

const EXPECTED: &str = include_str!("expected-secure.txt");

/// The binary, directory and ports on which a server starts and restarts.
struct Site {
    program: PathBuf,
    dir: TempDir,
    /// The ports without TLS: a client port for creating the users, and the peer port.
    plain: (u16, u16),
    /// The client address with TLS.
    address: String,
    authority: Authority,
}

impl Site {
    fn of(program: &Path) -> Self {
        let dir = scratch();
        let authority = Authority::new(dir.path(), "ca");
        authority.issue("server");
        let address = format!("127.0.0.1:{}", free_port());
        let plain = (free_port(), free_port());
        Self { program: program.to_owned(), dir, plain, address, authority }
    }

    fn start(&self) -> Server {
        let (dir, port, address) = (self.dir.path().display(), self.plain.0, &self.address);
        let listen = format!("--listen-client-urls=http://127.0.0.1:{port},https://{address}");
        let cert = format!("--cert-file={dir}/server.crt");
        let key = format!("--key-file={dir}/server.key");
        // The clients are idle for 4 s, so that their token expires.
        let flags: [&str; 5] = [&listen, &cert, &key, "--auth-token-ttl=2", "--bcrypt-cost=4"];
        Server::start_on(self.plain, support::command(&self.program), self.dir.path(), &flags)
    }
}

/// Runs a client's session, and compares its transcript. Once the client is watching, the server is
/// killed and restarted, and a line on stdin tells the client to continue.
async fn run_session(program: &Program, server: &Path, expected: &str) {
    let site = Site::of(server);
    let mut server = site.start();
    add_users(wait_until_ready(&mut server).await, "ada", "a/").await.unwrap();

    let [transcript, log] = ["said", "client.log"].map(|name| site.dir.path().join(name));
    let mut command = program.against(&site.address);
    command.arg(&site.authority.file).stdin(Stdio::piped());
    command.stdout(std::fs::File::create(&transcript).unwrap());
    command.stderr(std::fs::File::create(&log).unwrap());
    let mut running = OwnedChild(command.spawn().unwrap());
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let start = Instant::now();
    while !read(&transcript).contains("watching\n") {
        let is_running = running.0.try_wait().unwrap().is_none() && start.elapsed() < WAIT_TIMEOUT;
        assert!(is_running, "{command:?} does not watch:\n{}\n{}", read(&transcript), read(&log));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    server.kill();
    let _server = site.start();
    running.0.stdin.take().unwrap().write_all(b"go\n").unwrap();

    let status = wait_for_exit(&mut running).await;
    let is_well = status.is_some_and(|status| status.success());
    let (transcript, log) = (read(&transcript), read(&log));
    assert!(is_well && transcript == expected, "{command:?}\n{status:?}\n{transcript}\n{log}");
}

/// Runs the session against revd and etcd concurrently.
async fn run_with_both(program: &Program, expected: &str) {
    let revd = run_session(program, env!("CARGO_BIN_EXE_revd").as_ref(), expected);
    let etcd = Release::Newest.program("etcd");
    tokio::join!(revd, run_session(program, &etcd, expected));
}

#[requires(go, java, node, python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn clients_log_in_over_tls_and_survive_token_expiry_and_a_restart() {
    // The Python client logs in only once, when it is created, and its watches end with the
    // connection. It reports these errors, and a new client continues.
    let in_python = EXPECTED
        .replace("ended: ", "ended: etcdserver: invalid auth token; a new client: ")
        .replace("watch: ", "watch: etcd connection failed; a new client: ");
    let (go, java, node) =
        (external::secure_go(), external::java("Secure"), external::secure_node());
    // The sessions are mostly idle, so they run concurrently.
    tokio::join!(
        run_with_both(&go, EXPECTED),
        run_with_both(&java, EXPECTED),
        run_with_both(&node, EXPECTED),
        run_with_both(external::python_etcd3(), &in_python),
    );
}

/// The error message of a rejected call.
fn rejection<T>(outcome: Result<T, Error>) -> String {
    let error = outcome.err().expect("the call is rejected");
    error.status().expect("by a server").message().to_owned()
}

#[tokio::test]
async fn revd_client_logs_in_over_tls_and_resumes_its_watch_after_a_restart() {
    let site = Site::of(env!("CARGO_BIN_EXE_revd").as_ref());
    let mut server = site.start();
    add_users(wait_until_ready(&mut server).await, "ada", "a/").await.unwrap();

    let mut options = Options::new([&site.address]);
    let authorities = std::fs::read(&site.authority.file).unwrap();
    options.tls = Some(Tls { authorities, ..Tls::default() });
    options.user = Some(("ada".to_owned(), PASSWORD.to_owned()));
    let client = Client::new(Connection::open(options.clone()).await.unwrap());
    client.put("a/1", "one").await.unwrap();
    assert_eq!(client.get("a/1").await.unwrap().unwrap().value, "one");
    assert_eq!(rejection(client.get("b/1").await), "etcdserver: permission denied");
    assert_eq!(rejection(client.watch("b/1").await), "etcdserver: permission denied");
    options.user = Some(("ada".to_owned(), "blunder".to_owned()));
    let wrong = Connection::open(options.clone()).await.unwrap_err().to_string();
    assert!(wrong.contains("authentication failed, invalid user ID or password"), "{wrong}");
    options.tls = None;
    options.endpoints = vec![format!("https://{}", site.address)];
    let stranger = Connection::open(options).await.unwrap_err().to_string();
    assert!(stranger.contains("certificate"), "the system does not vouch for it: {stranger}");

    let mut watch = client.watch(Keys::prefix("a/")).await.unwrap();
    server.kill();
    let _server = site.start();
    while client.get("a/1").await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    client.put("a/2", "two").await.unwrap();
    let told = watch.next().await.unwrap().events;
    assert_eq!((told.len(), &told[0].kv.as_ref().unwrap().value[..]), (1, &b"two"[..]));
}
