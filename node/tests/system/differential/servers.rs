//! Starts the two servers under comparison: an etcd release and this build of revd.
//!
//! Both get the same name, token and advertised URLs, so that they have the same member and cluster
//! ids. Each listens on its own free loopback ports. The advertised URLs are never dialled, because
//! a single member has no peers.

use std::path::Path;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::differential::wire::Client;
use crate::support::{self, http};

/// How long a server may take from its start to its first response.
const START_LIMIT: Duration = Duration::from_secs(20);

/// Overrides the default flags: the last value of a repeated flag wins.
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
    /// Starts a binary that accepts etcd's flags, and waits until it serves reads.
    pub async fn start(name: &'static str, binary: &Path) -> Self {
        Self::start_with(name, binary, &[]).await
    }

    /// The same with further flags.
    pub async fn start_with(name: &'static str, binary: &Path, more: &[&str]) -> Self {
        Self::start_in(support::scratch(), name, binary, more).await
    }

    /// Kills the process, and starts another binary on its data directory.
    pub async fn restart_with(self, binary: &Path) -> Self {
        self.process.kill();
        Self::start_in(self.dir, self.name, binary, &[]).await
    }

    async fn start_in(dir: TempDir, name: &'static str, binary: &Path, more: &[&str]) -> Self {
        let flags = [SAME_IDENTITY, more].concat();
        let process = support::Server::start_with(support::command(binary), dir.path(), &flags);
        let client = Client::new(&process.client_url);
        let mut server = Self { name, client, process, dir };
        let started = Instant::now();
        while !server.client.is_ready().await || server.has_initial_storage_version().await {
            assert!(
                server.is_alive() && started.elapsed() < START_LIMIT,
                "{name} does not respond; its log:\n{}",
                server.log()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        server
    }

    /// A new etcd serves clients before it has raised its storage version.
    async fn has_initial_storage_version(&self) -> bool {
        let request = http::Request::post("/v3/maintenance/status", "{}");
        let status = self.json_client().send(&request).await.map(|(_, body)| body);
        let status = String::from_utf8_lossy(status.as_deref().unwrap_or_default());
        status.is_empty() || status.contains(r#""storageVersion":"3.5"#)
    }

    /// Switches the client to the JSON gateway.
    pub fn in_json(mut self) -> Self {
        self.client = Client::Json(self.json_client());
        self
    }

    /// A client for the JSON gateway.
    pub fn json_client(&self) -> http::Client {
        http::Client::new(&self.process.client_url)
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    /// The last 20 lines of log output.
    pub fn log(&self) -> String {
        revd_launcher::log_tail(&self.process.read_log(), 20)
    }
}
