//! The two servers under comparison: a release of etcd and the revd of this build.
//!
//! Both get the same name, token and advertised URLs, so that they have the same member and cluster
//! ids. They listen on free loopback ports of their own. Nobody connects to the advertised URLs,
//! because a cluster of one has no peers.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::differential::wire::Client;
use crate::support::{self, http};

/// How long a server may take from its start to its first answer.
const START_LIMIT: Duration = Duration::from_secs(20);

/// Flags that come after those that each server gets; the last value of a repeated flag counts.
const SAME_IDENTITY: &[&str] = &[
    "--advertise-client-urls=http://127.0.0.1:2379",
    "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    "--initial-cluster=m0=http://127.0.0.1:2380",
    "--initial-cluster-token=differential",
    "--logger=zap",
];

/// A running server with a data directory of its own; dropping it kills the process.
pub struct Server {
    /// `etcd` or `revd`.
    pub name: &'static str,
    /// A connection to it.
    pub client: Client,
    process: support::Server,
    // Removed after the process has gone: fields are dropped in order.
    dir: TempDir,
}

impl Server {
    /// Starts a binary that takes etcd's flags and waits until it answers.
    pub async fn start(name: &'static str, binary: &Path) -> Self {
        Self::start_with(name, binary, &[]).await
    }

    /// The same with further flags.
    pub async fn start_with(name: &'static str, binary: &Path, more: &[&str]) -> Self {
        Self::start_in(support::scratch(), name, binary, more).await
    }

    /// Kills the process, and starts another program on its data directory.
    pub async fn go_on_with(self, binary: &Path) -> Self {
        self.process.kill();
        Self::start_in(self.dir, self.name, binary, &[]).await
    }

    async fn start_in(dir: TempDir, name: &'static str, binary: &Path, more: &[&str]) -> Self {
        let flags = [SAME_IDENTITY, more].concat();
        let process = support::Server::start_with(Command::new(binary), dir.path(), &flags);
        let client = Client::new(&process.client_url);
        let mut server = Self { name, client, process, dir };
        let started = Instant::now();
        while !server.client.is_ready().await || server.has_initial_storage_version().await {
            assert!(
                server.is_alive() && started.elapsed() < START_LIMIT,
                "{name} does not answer; its log:\n{}",
                server.log()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        server
    }

    /// A new etcd serves clients before it has raised its storage version.
    async fn has_initial_storage_version(&self) -> bool {
        let request = http::Request::post("/v3/maintenance/status", "{}");
        let status = self.json_client().ask(&request).await.map(|(_, body)| body);
        String::from_utf8_lossy(&status.unwrap_or_default()).contains(r#""storageVersion":"3.5"#)
    }

    /// The same server, whose client speaks JSON from now on.
    pub fn in_json(mut self) -> Self {
        self.client = Client::Json(self.json_client());
        self
    }

    /// A client that speaks JSON.
    pub fn json_client(&self) -> http::Client {
        http::Client::new(&self.process.client_url)
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    /// The end of what the process has logged.
    pub fn log(&self) -> String {
        let text = std::fs::read(&self.process.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}
