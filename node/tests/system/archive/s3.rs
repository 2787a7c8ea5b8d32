//! Archives in a real S3 server, `rclone serve s3`, which verifies signatures.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_archive::{Archive, Error, Location, Span, Timeline};
use revd_requires::requires;

use crate::support::certificates::Authority;
use crate::support::cluster::{WAIT_TIMEOUT, get, put_with_retry};
use crate::support::{self, Server, free_port, scratch};

/// Signatures cover the encoded path, so this has characters that need encoding.
const PREFIX: &str = "clusters/a b+c";

/// A server with one bucket, `backups`, and the variables for its clients.
struct S3 {
    process: Option<Child>,
    port: u16,
    tls_flags: Vec<String>,
    variables: Vec<(String, String)>,
    dir: tempfile::TempDir,
}

impl S3 {
    fn new(has_tls: bool) -> Self {
        let (port, dir) = (free_port(), scratch());
        let mut s3 = Self { process: None, port, tls_flags: vec![], variables: vec![], dir };
        fs::create_dir_all(s3.bucket()).unwrap();
        s3.set("AWS_ACCESS_KEY_ID", "operator");
        s3.set("AWS_SECRET_ACCESS_KEY", "correct/secret");
        if has_tls {
            let authority = Authority::new(s3.dir.path(), "ca");
            let pair = authority.issue("s3");
            s3.tls_flags = vec!["--cert".into(), pair.cert, "--key".into(), pair.key];
            s3.set("AWS_CA_BUNDLE", &authority.file);
        }
        s3.start();
        s3
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    fn bucket(&self) -> PathBuf {
        self.dir.path().join("buckets/backups")
    }

    fn start(&mut self) {
        let rclone = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("rclone/bin/rclone");
        let (address, log) = (format!("127.0.0.1:{}", self.port), self.dir.path().join("log"));
        let mut command = support::command(rclone);
        command.env_clear().env("HOME", self.dir.path()).current_dir(&self.dir);
        command.args(["serve", "s3", "buckets", "--addr", &address]).args(&self.tls_flags);
        command.args(["--auth-key", "operator,correct/secret"]);
        command.stdin(Stdio::null()).stderr(fs::File::create(&log).unwrap());
        let process = self.process.insert(command.spawn().unwrap());
        wait_for(|| {
            assert!(process.try_wait().unwrap().is_none(), "{:?}", fs::read_to_string(&log));
            TcpStream::connect(&address)
        });
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn url(&self) -> String {
        let scheme = if self.tls_flags.is_empty() { "http" } else { "https" };
        format!("s3://backups/{PREFIX}?endpoint={scheme}://127.0.0.1:{}", self.port)
    }

    fn revd(&self) -> Command {
        let mut revd = support::revd();
        revd.env_clear().envs(self.variables.clone());
        revd
    }

    fn timeline(&self) -> Result<Timeline, Error> {
        let archive = Archive::open(&Location::new(&self.url(), None, self.variables.clone()))?;
        Timeline::choose(archive.timelines()?, None, None)
    }

    /// Waits until the archive has exactly one span, which satisfies the condition.
    fn wait_for_span(&self, is_wanted: impl Fn(&Span) -> bool) {
        wait_for(|| match self.timeline().map(|timeline| timeline.spans()) {
            Ok(spans) if spans.len() == 1 && is_wanted(&spans[0]) => Ok(()),
            other => Err(other),
        });
    }

    fn error(&self) -> String {
        self.timeline().unwrap_err().to_string()
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        self.stop();
    }
}

fn wait_for<T, E: std::fmt::Debug>(mut attempt: impl FnMut() -> Result<T, E>) {
    let start = Instant::now();
    while let Err(error) = attempt() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{error:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// An archive's calls block, so the tests are synchronous.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn put(server: &mut Server, value: &str) {
    block_on(async {
        put_with_retry(&mut KvClient::new(server.connect().await), "key", value).await
    });
}

#[requires(rclone)]
#[test]
fn changes_during_an_outage_of_the_server_are_restored() {
    let (mut s3, dir) = (S3::new(true), scratch());
    let mut server = Server::start_with(s3.revd(), dir.path(), &["--archive-url", &s3.url()]);
    s3.wait_for_span(|_| true);
    let timeline = s3.bucket().join(PREFIX).join(s3.timeline().unwrap().name());
    s3.stop();
    put(&mut server, "wanted");
    put(&mut server, "mistake");
    block_on(server.logs("Connection refused"));
    // These move the changes to the second page of a listing.
    (0..1_100).for_each(|n| fs::write(timeline.join(format!("bases/other-{n}")), "").unwrap());
    s3.start();
    s3.wait_for_span(|span| span.last.revision == 3);
    server.kill();
    let problems = s3.timeline().unwrap().verify().unwrap().problems;
    assert!(problems.is_empty(), "{problems:?}");

    let (mut restore, dir, ports) = (s3.revd(), scratch(), (free_port(), free_port()));
    restore.args(["restore", &s3.url(), "--at", "2"]);
    let (status, log) = block_on(Server::start_on(ports, restore, dir.path(), &[]).ended());
    assert!(status.success(), "{log}");
    let mut server = Server::start_on(ports, s3.revd(), dir.path(), &[]);
    let value =
        block_on(async { get(&mut KvClient::new(server.connect().await), "key", false).await });
    assert_eq!(value.as_deref(), Some("wanted"));
}

#[requires(rclone)]
#[test]
fn retention_deletes_old_files() {
    let (s3, dir) = (S3::new(false), scratch());
    let flags = ["--archive-url", &s3.url(), "--archive-retention", "1s"];
    let mut server = Server::start_with(s3.revd(), dir.path(), &flags);
    s3.wait_for_span(|span| span.first.revision == 1);
    put(&mut server, "new");
    s3.wait_for_span(|span| span.first.revision == 2);
    server.kill();

    // A bucket that is gone must not look like a corrupt archive.
    let (mut timeline, mut s3) = (s3.timeline().unwrap(), s3);
    s3.stop();
    fs::remove_dir_all(s3.bucket()).unwrap();
    s3.start();
    let why = timeline.verify().unwrap_err().to_string();
    assert!(why.contains("the bucket does not exist"), "{why}");
}

#[requires(rclone)]
#[test]
fn errors_name_the_setting_to_correct() {
    let mut s3 = S3::new(true);
    assert!(s3.error().contains("there is no archive at s3://backups/"), "{}", s3.error());
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_CA_BUNDLE"] {
        for value in ["incorrect", ""] {
            s3.set(name, value);
            let why = s3.error();
            assert!(why.contains(name) && !why.contains("correct/secret"), "{why}");
            s3.variables.pop();
        }
    }
    s3.stop();
    assert!(s3.error().contains("Connection refused"), "{}", s3.error());
    fs::remove_dir(s3.bucket()).unwrap();
    s3.start();
    assert!(s3.error().contains("the bucket does not exist"), "{}", s3.error());
}
