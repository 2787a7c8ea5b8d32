//! The processes of one deployment.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::Member;

use crate::support::cluster::{Cluster, WAIT_TIMEOUT, eventually, get, put_with_retry};
use crate::support::http::{Client, Request};
use crate::support::{self, scratch};

/// Processes with the same settings, of which none runs at first.
pub(super) struct Pods {
    pub(super) cluster: Cluster,
    pub(super) shared: tempfile::TempDir,
}

impl Pods {
    pub(super) fn new(count: usize, size: u32) -> Self {
        let mut pods = Self { cluster: Cluster::configure(count, "http", &[]), shared: scratch() };
        let urls: Vec<String> = pods.cluster.members.iter().map(|it| it.peer_url()).collect();
        pods.cluster.flags = vec![
            "--initial-cluster=".to_owned(),
            format!("--cluster-peers={}", urls.join(",")),
            format!("--cluster-size-file={}", pods.write("size", &size.to_string())),
            format!("--cluster-secret-file={}", pods.write("secret", "s3cret\n")),
        ];
        pods
    }

    /// Three processes that are self-managed, or else have `--initial-cluster`.
    pub(super) fn three(is_self_managed: bool) -> Self {
        match is_self_managed {
            true => Self::new(3, 3),
            false => Self { cluster: Cluster::configure(3, "http", &[]), shared: scratch() },
        }
    }

    /// Replaces the data of a process by a copy of that directory.
    pub(super) fn mount_copy(&mut self, n: usize, from: &Path) {
        self.cluster.members[n].server = None;
        let _ = std::fs::remove_dir_all(self.data(n));
        assert!(
            Command::new("cp").arg("-a").args([from, &self.data(n)]).status().unwrap().success()
        );
    }

    /// Shuts these processes down gracefully.
    pub(super) fn stop(&mut self, all: impl IntoIterator<Item = usize>) {
        for n in all {
            self.cluster.members[n].server.take().unwrap().terminate();
        }
    }

    /// Waits until the member list has the peer URLs that the processes now have.
    pub(super) async fn registers_urls(&mut self) {
        let urls: Vec<_> = self.cluster.members.iter().map(|it| vec![it.peer_url()]).collect();
        eventually(async || {
            let listed: Vec<_> =
                self.settle(urls.len()).await.into_iter().map(|it| it.peer_urls).collect();
            if listed == urls { Ok(()) } else { Err(format!("the member list has {listed:?}")) }
        })
        .await;
    }

    /// Replaces a shared file atomically, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> String {
        let (path, new) = (self.shared.path().join(name), self.shared.path().join("new"));
        std::fs::write(&new, text).unwrap();
        std::fs::rename(new, &path).unwrap();
        path.display().to_string()
    }

    pub(super) fn start(&mut self, all: impl IntoIterator<Item = usize>) {
        all.into_iter().for_each(|n| self.cluster.start_member(n));
    }

    pub(super) fn data(&self, n: usize) -> PathBuf {
        self.cluster.members[n].data_dir.clone()
    }

    /// Kills a process, and deletes its data.
    pub(super) fn wipe(&mut self, n: usize) {
        self.cluster.kill(n);
        std::fs::remove_dir_all(self.data(n)).unwrap();
    }

    pub(super) async fn request(port: u16, request: &Request) -> Option<(u16, String)> {
        let response = Client::new(&format!("http://127.0.0.1:{port}")).send(request).await;
        response.ok().map(|(head, body)| (head.status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Waits until a page has this status and contains the text.
    pub(super) async fn shows(&self, n: usize, path: &str, status: u16, text: &str) {
        let request = Request { method: "GET".into(), body: None, ..Request::post(path, "") };
        let start = Instant::now();
        loop {
            let response = Self::request(self.cluster.members[n].ports.0, &request).await;
            if response.as_ref().is_some_and(|it| it.0 == status && it.1.contains(text)) {
                return;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "m{n} does not show {text:?}: {response:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn is_not_ready(&self, n: usize, why: &str) {
        self.shows(n, "/readyz", 503, why).await;
    }

    /// Waits until the first `size` processes are ready and are the only members.
    pub(super) async fn settle(&mut self, size: usize) -> Vec<Member> {
        self.has_roles(&"v".repeat(size)).await
    }

    /// As [`Pods::settle`], with `v` for each voter and `r` for each read replica.
    pub(super) async fn has_roles(&mut self, roles: &str) -> Vec<Member> {
        let (start, size) = (Instant::now(), roles.len());
        loop {
            for n in 0..size {
                self.shows(n, "/readyz", 200, "ok").await;
            }
            let mut members = self.cluster.list_local(0).await;
            members.sort_by(|one, other| one.name.cmp(&other.name));
            let role = |it: &Member| match (it.is_learner, it.is_read_replica) {
                _ if it.client_urls.is_empty() => '?',
                (true, true) => 'r',
                (true, false) => 'l',
                (false, _) => 'v',
            };
            if members.iter().map(role).eq(roles.chars()) {
                return members;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "the members are {members:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Starts three members, and writes the key `k`.
    pub(super) async fn found(&mut self) -> Vec<Member> {
        self.start(0..3);
        let members = self.settle(3).await;
        self.put("k").await;
        members
    }

    pub(super) async fn put(&mut self, key: &str) {
        put_with_retry(&mut self.cluster.kv(0).await, key, "v").await;
    }

    /// Waits until a member has the key.
    pub(super) async fn has(&mut self, n: usize, key: &str) {
        let start = Instant::now();
        while get(&mut self.cluster.kv(n).await, key, true).await.is_none() {
            assert!(start.elapsed() < WAIT_TIMEOUT, "m{n} lacks {key}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(super) fn force(&self, n: usize) -> Output {
        let mut command = support::revd();
        // As in a pod: the variable is invalid without the member's flags.
        command.env("ETCD_CLUSTER_RESTORE_FROM", "/snapshots");
        command.args(["force-new-cluster", "--data-dir"]).arg(self.data(n)).output().unwrap()
    }

    pub(super) fn revctl(&self, n: usize, line: &str) -> Result<String, String> {
        let mut command = support::command(env!("CARGO_BIN_EXE_revctl"));
        command.arg(format!("--endpoints=127.0.0.1:{}", self.cluster.members[n].ports.0));
        command.args(["--dial-timeout=60s", "--command-timeout=60s"]);
        let Output { status, stdout, stderr } = command.args(line.split(' ')).output().unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        if status.success() { Ok(text) } else { Err(text) }
    }
}
