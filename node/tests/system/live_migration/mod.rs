//! Tests live migration when the operator makes a mistake, or the source cluster misbehaves.

mod backups;
mod equality;
mod large;
mod leases;
mod members;
mod preflight;

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::support::cluster::{Cluster, eventually, put_with_retry};
use crate::support::etcds::{LONG_TIMEOUTS, Release};
use crate::support::http::{Client, Request};
use crate::support::users::PASSWORD;
use crate::support::{self, Server, free_port, scratch};

/// A source cluster of one etcd member.
struct Etcd {
    release: Release,
    dir: TempDir,
    ports: (u16, u16),
    server: Option<Server>,
}

impl Etcd {
    /// Starts it, and puts the key `k` with the value `first` at revision 2.
    async fn start(release: Release, flags: &[&str]) -> Self {
        let mut etcd =
            Self { release, dir: scratch(), ports: (free_port(), free_port()), server: None };
        etcd.restart(flags);
        etcd.put("k", "first").await;
        etcd
    }

    fn restart(&mut self, flags: &[&str]) {
        self.server = None;
        let quick = ["--bcrypt-cost=4", "--heartbeat-interval=20", "--election-timeout=200"];
        let command = support::command(self.release.program("etcd"));
        let flags = [&quick, flags].concat();
        self.server = Some(Server::start_on(self.ports, command, self.dir.path(), &flags));
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.0)
    }

    fn follow(&self) -> String {
        format!("--follow={}", self.url())
    }

    /// The flags to migrate from it as root.
    fn follow_as_root(&self) -> [String; 3] {
        let file = self.dir.path().join("password");
        std::fs::write(&file, PASSWORD).unwrap();
        let file = format!("--follow-password-file={}", file.display());
        [self.follow(), "--follow-user=root".to_owned(), file]
    }

    async fn connect(&mut self) -> Channel {
        self.server.as_mut().expect("it runs").connect().await
    }

    async fn put(&mut self, key: &str, value: &str) {
        put_with_retry(&mut KvClient::new(self.connect().await), key, value).await;
    }

    async fn ctl(&self, line: &str) -> String {
        etcdctl(self.release, &self.url(), line).await.unwrap()
    }
}

/// Runs a command, and returns its output, as an error if the command fails.
async fn run(mut command: Command) -> Result<String, String> {
    let run = move || command.env("ETCDCTL_API", "3").stdin(Stdio::null()).output().unwrap();
    let output = tokio::task::spawn_blocking(run).await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

async fn etcdctl(release: Release, url: &str, line: &str) -> Result<String, String> {
    let mut command = support::command(release.program("etcdctl"));
    command.args(LONG_TIMEOUTS).args(["--endpoints", url]).args(line.split(' '));
    run(command).await
}

/// Runs a command of `revctl` against all running members.
async fn revctl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let mut command = support::revctl();
    command.args(line.split(' ')).args(["--endpoints", &cluster.client_urls().join(",")]);
    run(command).await
}

/// Repeats a command until its error contains `text`. It must never succeed.
async fn fails_with(cluster: &Cluster, line: &str, text: &str) -> String {
    eventually(async || {
        let error = revctl(cluster, line).await.unwrap_err();
        if error.contains(text) { Ok(error) } else { Err(error) }
    })
    .await
}

/// The body of an HTTP page; an error unless its status is 200.
async fn page(url: &str, path: &str) -> Result<String, String> {
    let request = Request { method: "GET".to_owned(), body: None, ..Request::post(path, "") };
    let (head, body) = Client::new(url).send(&request).await.map_err(|error| error.to_string())?;
    let body = String::from_utf8(body).unwrap();
    if head.status == 200 { Ok(body) } else { Err(body) }
}

/// Waits until `/readyz` fails with this reason. `/livez` must still succeed.
async fn unready(url: &str, reason: &str) {
    eventually(async || match page(url, "/readyz").await {
        Err(body) if body.contains(reason) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    page(url, "/livez").await.unwrap();
}

/// Starts a cluster, and waits until all members are ready.
async fn follow(size: usize, flags: &[impl AsRef<str>]) -> Cluster {
    let cluster = Cluster::start_with(size, &flags.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    for url in cluster.client_urls() {
        eventually(async || page(&url, "/readyz").await).await;
    }
    cluster
}

/// Repeats `take-over` until it succeeds.
async fn cut_over(cluster: &Cluster, flags: &str) -> String {
    eventually(async || revctl(cluster, format!("take-over {flags}").trim_end()).await).await
}
