//! The processes of one cluster, and the check that they are healthy.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_launcher::{Process, log_tail};
use rustix::process::Signal;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use super::steps::{Listed, Step};
use crate::support::cluster::put;
use crate::support::{command, free_port, scratch};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub type Done<T = ()> = Result<T, String>;

/// The settings that a step changes, and that the next one may revert.
#[derive(Clone)]
pub struct Flags {
    pub name: String,
    pub peer_port: u16,
    pub has_names: bool,
    pub listed: Vec<(String, u16)>,
}

impl Flags {
    pub fn url(&self, port: u16) -> String {
        format!("http://{}:{port}", if self.has_names { "localhost" } else { "127.0.0.1" })
    }
}

pub struct Node {
    pub process: Option<Process>,
    pub flags: Flags,
    pub dir: PathBuf,
    pub client_port: u16,
    /// What the operator has last put into the member list.
    pub registered_port: u16,
    pub id: u64,
    pub is_learner: bool,
}

impl Node {
    pub fn client_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.client_port)
    }

    fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client_url()).unwrap();
        endpoint.timeout(Duration::from_secs(8)).connect_lazy()
    }
}

pub struct Deployment {
    pub nodes: Vec<Node>,
    /// The member whose flags the last step has changed, its earlier flags, and that step.
    pub before: Option<(usize, Flags, Step)>,
    /// Whether the operator runs `member update` for a member that may be a copy.
    pub confirms_moves: bool,
    server: PathBuf,
    /// It has the command `snapshot restore`.
    pub tool: PathBuf,
    has_wal_dir: bool,
    timeout: Duration,
    /// The number of keys whose put was acknowledged.
    keys: i64,
    root: tempfile::TempDir,
}

pub async fn shell(script: &str, arguments: &[impl AsRef<OsStr>]) -> Done {
    let mut shell = command("sh");
    shell.args(["-c", script, "sh"]).args(arguments);
    let output = tokio::task::spawn_blocking(move || shell.output()).await.unwrap().unwrap();
    output.status.success().then_some(()).ok_or_else(|| format!("{script}: {output:?}"))
}

impl Deployment {
    /// Three members that have not started yet.
    pub fn new(server: PathBuf, tool: PathBuf, has_wal_dir: bool, timeout: Duration) -> Self {
        let mut this = Self {
            nodes: Vec::new(),
            before: None,
            confirms_moves: false,
            server,
            tool,
            has_wal_dir,
            timeout,
            keys: 0,
            root: scratch(),
        };
        this.nodes = (0..3).map(|_| this.new_node()).collect();
        (0..3).for_each(|n| this.list(n, Listed::All));
        this
    }

    pub fn new_dir(&self) -> PathBuf {
        tempfile::tempdir_in(&self.root).unwrap().keep()
    }

    pub fn new_node(&self) -> Node {
        let (client_port, peer_port) = (free_port(), free_port());
        Node {
            process: None,
            flags: Flags {
                name: format!("m{client_port}"),
                peer_port,
                has_names: false,
                listed: Vec::new(),
            },
            dir: self.new_dir(),
            client_port,
            registered_port: peer_port,
            id: 0,
            is_learner: false,
        }
    }

    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.is_learner && node.process.is_some())
    }

    /// The flags that a server and a restore share.
    pub fn data_flags(&self, n: usize) -> Vec<String> {
        let Node { flags, dir, .. } = &self.nodes[n];
        let listed = flags.listed.iter().map(|(name, port)| format!("{name}={}", flags.url(*port)));
        let mut all = vec![
            format!("--name={}", flags.name),
            format!("--data-dir={}/data", dir.display()),
            format!("--initial-advertise-peer-urls={}", flags.url(flags.peer_port)),
            format!("--initial-cluster={}", Vec::from_iter(listed).join(",")),
        ];
        all.extend(self.has_wal_dir.then(|| format!("--wal-dir={}/wal", dir.display())));
        all
    }

    /// Kills the member if it runs.
    pub fn start(&mut self, n: usize, more: &[&str]) -> Done {
        let mut server = command(&self.server);
        server.args(self.data_flags(n)).args(more);
        let node = &mut self.nodes[n];
        let url = node.client_url();
        server.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        server.arg(format!("--listen-peer-urls=http://127.0.0.1:{}", node.flags.peer_port));
        // Otherwise each change of members waits for 5 s.
        server.args(["--strict-reconfig-check=false", "--election-timeout=500"]);
        node.process = None;
        let log = self.root.path().join(node.client_port.to_string());
        node.process = Some(Process::spawn(&mut server, &log)?);
        Ok(())
    }

    pub async fn stop(&mut self, n: usize) {
        if let Some(mut process) = self.nodes[n].process.take() {
            // One that does not stop in time is killed.
            tokio::task::spawn_blocking(move || drop(process.stop(Signal::TERM))).await.unwrap();
        }
    }

    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.process = None);
    }

    /// Tries the running voters in turn.
    pub async fn call<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Done<T> {
        let mut channels = Vec::from_iter(self.voters().map(Node::channel)).into_iter().cycle();
        self.retry(async || Ok(call(channels.next().unwrap()).await?.into_inner())).await
    }

    async fn retry<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T, Status>) -> Done<T> {
        let start = Instant::now();
        loop {
            match attempt().await {
                Err(_) if start.elapsed() < self.timeout => {
                    tokio::time::sleep(RETRY_INTERVAL).await
                }
                result => return result.map_err(|status| status.message().to_owned()),
            }
        }
    }

    pub async fn check(&mut self) -> Done {
        for mut kv in Vec::from_iter(self.voters().map(|node| KvClient::new(node.channel()))) {
            self.retry(async || put(&mut kv, &self.keys.to_string(), "value").await).await?;
            self.keys += 1;
        }
        for n in 0..self.nodes.len() {
            let (key, range_end) = ("0".into(), ":".into());
            let all = pb::RangeRequest { key, range_end, serializable: true, ..Default::default() };
            let mut kv = KvClient::new(self.nodes[n].channel());
            let has_all = async || match kv.range(all.clone()).await?.into_inner() {
                found if found.count == self.keys => Ok(found.header.unwrap().member_id),
                found => Err(Status::data_loss(format!("{} of {} keys", found.count, self.keys))),
            };
            self.nodes[n].id = self.retry(has_all).await?;
        }
        Ok(())
    }

    pub fn logs(&self) -> String {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.map(|process| log_tail(&process.read_log(), 15) + "\n\n").collect()
    }
}
