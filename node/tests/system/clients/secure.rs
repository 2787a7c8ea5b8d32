//! The session of `expected-secure.txt`: with TLS, a user and a password, in each language by the
//! client that most people take. It lasts for longer than a token, and the server is killed in its
//! midst.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_client::{Client, Connection, Error, Keys, Options, Tls};
use revd_requires::requires;
use tempfile::TempDir;

use crate::clients::programs::{self, Program};
use crate::clients::{Running, answers};
use crate::support::certificates::Authority;
use crate::support::cluster::PATIENCE;
use crate::support::etcds::Release;
use crate::support::users::{PASSWORD, add_users};
use crate::support::{Server, free_port, scratch};

const EXPECTED: &str = include_str!("expected-secure.txt");

/// Where a server is started, and started again.
struct Site {
    program: PathBuf,
    dir: TempDir,
    /// Without TLS: for who sets up the users, and for members.
    plain: (u16, u16),
    /// With TLS.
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
        // The programs are idle for four seconds, so that a token ends.
        let flags: [&str; 5] = [&listen, &cert, &key, "--auth-token-ttl=2", "--bcrypt-cost=4"];
        Server::start_on(self.plain, Command::new(&self.program), self.dir.path(), &flags)
    }
}

/// Lets a program play the session, and compares what it says. When it watches, the server is
/// killed and started again, and then the program gets a line to go on.
async fn play(program: &Program, server: &Path, expected: &str) {
    let site = Site::of(server);
    let mut server = site.start();
    add_users(answers(&mut server).await, "ada", "a/").await.unwrap();

    let [said, log] = ["said", "client.log"].map(|name| site.dir.path().join(name));
    let mut command = program.against(&site.address);
    command.arg(&site.authority.file).stdin(Stdio::piped());
    command.stdout(std::fs::File::create(&said).unwrap());
    command.stderr(std::fs::File::create(&log).unwrap());
    let mut running = Running(command.spawn().unwrap());
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let start = Instant::now();
    while !read(&said).contains("watching\n") {
        let goes_on = running.0.try_wait().unwrap().is_none() && start.elapsed() < PATIENCE;
        assert!(goes_on, "{command:?} does not watch:\n{}\n{}", read(&said), read(&log));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    server.kill();
    let _server = site.start();
    running.0.stdin.take().unwrap().write_all(b"go\n").unwrap();

    let status = running.ended().await;
    let is_well = status.is_some_and(|status| status.success());
    let (said, log) = (read(&said), read(&log));
    assert!(is_well && said == expected, "{command:?}\n{status:?}\n{said}\n{log}");
}

/// Plays the session against revd and etcd at the same time.
async fn play_with_both(program: &Program, expected: &str) {
    let revd = play(program, env!("CARGO_BIN_EXE_revd").as_ref(), expected);
    let etcd = Release::Newest.program("etcd");
    tokio::join!(revd, play(program, &etcd, expected));
}

#[requires(go, java, node, python, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn clients_log_in_over_tls_and_go_on_after_a_token_and_a_server_have_ended() {
    // Python's client logs in once, when it is made, and its watches end with the connection. What
    // its user sees is this, and a new client goes on.
    let in_python = EXPECTED
        .replace("ended: ", "ended: etcdserver: invalid auth token; a new client: ")
        .replace("watch: ", "watch: etcd connection failed; a new client: ");
    let (go, java, node) =
        (programs::secure_go(), programs::java("Secure"), programs::secure_node());
    // Most of the time they are idle, so they are so side by side.
    tokio::join!(
        play_with_both(&go, EXPECTED),
        play_with_both(&java, EXPECTED),
        play_with_both(&node, EXPECTED),
        play_with_both(programs::python_etcd3(), &in_python),
    );
}

/// What a call was refused with.
fn refusal<T>(outcome: Result<T, Error>) -> String {
    let error = outcome.err().expect("it is refused");
    error.status().expect("by a server").message().to_owned()
}

#[tokio::test]
async fn revds_own_client_does_so_too_and_its_watch_goes_on() {
    let site = Site::of(env!("CARGO_BIN_EXE_revd").as_ref());
    let mut server = site.start();
    add_users(answers(&mut server).await, "ada", "a/").await.unwrap();

    let mut options = Options::new([&site.address]);
    let authorities = std::fs::read(&site.authority.file).unwrap();
    options.tls = Some(Tls { authorities, ..Tls::default() });
    options.user = Some(("ada".to_owned(), PASSWORD.to_owned()));
    let client = Client::new(Connection::open(options.clone()).await.unwrap());
    client.put("a/1", "one").await.unwrap();
    assert_eq!(client.get("a/1").await.unwrap().unwrap().value, "one");
    assert_eq!(refusal(client.get("b/1").await), "etcdserver: permission denied");
    assert_eq!(refusal(client.watch("b/1").await), "etcdserver: permission denied");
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
