//! Tests continuous backup and `revd restore URL` with real processes. The simulation in
//! `revd-replica` covers the races; these tests cover the flags, threads, files and messages.

mod founders;
mod outages;
mod restore;
mod s3;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, WAIT_TIMEOUT, get, put_with_retry};
use crate::support::etcds::LONG_TIMEOUTS;
use crate::support::http::{Client, Request};
use crate::support::{self, Server, scratch};

const LAST_REVISION: &str = "revd_archive_restorable_last_revision";

/// A restored cluster continues above this revision.
const RESTORED_REVISION_MIN: i64 = 2_000_000_000;

/// A directory for an archive, and for other files next to it.
struct Store(tempfile::TempDir);

impl Store {
    fn new() -> Self {
        Self(scratch())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn url(&self) -> String {
        format!("file://{}", self.path("archive").display())
    }

    fn flag(&self) -> String {
        format!("--archive-url={}", self.url())
    }

    /// Starts a cluster, and waits for its first base.
    async fn cluster(&self, size: usize, more: &[&str]) -> Cluster {
        let mut cluster = Cluster::start_with(size, &[&[&*self.flag()], more].concat());
        archived(&mut cluster).await;
        cluster
    }

    /// Runs `revd restore` on this archive, in the directory that contains it.
    fn command(&self, line: &str) -> Command {
        let mut command = revd();
        command.current_dir(&self.0).args(["restore", &self.url()]).args(line.split_whitespace());
        command
    }

    fn restore(&self, cluster: &Cluster, n: usize, line: &str) -> Result<String, String> {
        let (mut command, member) = (self.command(line), &cluster.members[n]);
        command.args(member.identity_flags()).args(&member.flags).args(&cluster.flags);
        run(command.arg("--data-dir").arg(&member.data_dir))
    }

    /// Starts a single member without an archive, from a state of this one.
    fn restored(&self, line: &str) -> Cluster {
        let mut cluster = Cluster::configure(1, "http", &[]);
        self.restore(&cluster, 0, line).unwrap();
        cluster.start_member(0);
        cluster
    }
}

/// Without the user's credentials and proxies.
fn revd() -> Command {
    let mut command = support::revd();
    command.env_clear();
    command
}

/// Returns stdout, or stderr after a failure.
fn run(command: &mut Command) -> Result<String, String> {
    let (output, text) = (command.output().unwrap(), |bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn revctl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let mut command = support::command(env!("CARGO_BIN_EXE_revctl"));
    command.args(["--endpoints", &cluster.client_urls().join(",")]).args(LONG_TIMEOUTS);
    run(command.args(line.split(' ')))
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
}

fn data(cluster: &Cluster, n: usize) -> PathBuf {
    cluster.members[n].data_dir.clone()
}

/// All files below `path`, in order.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = path.read_dir() else { return vec![path.to_owned()] };
    let mut all: Vec<_> = entries.flat_map(|entry| files(&entry.unwrap().path())).collect();
    all.sort();
    all
}

/// Shuts all members down gracefully, and deletes their data.
fn destroy(cluster: &mut Cluster) {
    for n in 0..cluster.members.len() {
        cluster.members[n].server.take().map(Server::terminate);
        std::fs::remove_dir_all(data(cluster, n)).unwrap();
    }
}

/// Writes the key `k`, and returns the revision.
async fn set(cluster: &mut Cluster, value: &str) -> i64 {
    let leader = cluster.leader().await;
    put_with_retry(&mut cluster.kv(leader).await, "k", value).await;
    revision(cluster, leader).await
}

async fn value(cluster: &mut Cluster, n: usize) -> String {
    // A self-managed member joins as a learner, which rejects linearizable reads.
    let start = Instant::now();
    while cluster.status(n).await.is_learner {
        assert!(start.elapsed() < WAIT_TIMEOUT, "member {n} is not promoted");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    get(&mut cluster.kv(n).await, "k", false).await.unwrap_or_default()
}

async fn revision(cluster: &mut Cluster, n: usize) -> i64 {
    cluster.status(n).await.header.unwrap().revision
}

/// Waits until the current revision can be restored.
async fn archived(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    let revision = revision(cluster, leader).await;
    wait_for_metric(&cluster.client_urls(), LAST_REVISION, |last| last >= revision).await;
}

/// Waits until the metric of one of these members has a wanted value, and returns that.
async fn wait_for_metric(urls: &[String], name: &str, is_wanted: impl Fn(i64) -> bool) -> i64 {
    let request = Request { method: "GET".into(), body: None, ..Request::post("/metrics", "") };
    let start = Instant::now();
    loop {
        for url in urls {
            let page = Client::new(url).send(&request).await.map(|it| it.1).unwrap_or_default();
            let page = String::from_utf8(page).unwrap();
            let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
            if let Some(value) = value.filter(|value| is_wanted(*value)) {
                return value;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "{name} is still {value:?}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
