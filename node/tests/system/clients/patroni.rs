//! Tests Patroni, which elects the primary of two PostgreSQL servers with a key in a three-member
//! cluster.
//!
//! PostgreSQL does not run as root. If root runs the test, it uses the `postgres` user of Debian's
//! packages. The test does not touch the server that these packages may have started.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_launcher::OwnedChild;
use revd_requires::requires;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::clients::wait_until_ready;
use crate::disasters::{restore, revctl_at};
use crate::support::cluster::{Cluster, WAIT_TIMEOUT};
use crate::support::etcds::Release;
use crate::support::free_port;
use crate::support::http::{Client, Request};

/// The seconds after which an unresponsive primary loses its leader key.
const TTL: u32 = 16;

/// The timeout for Patroni's REST API.
const REST_TIMEOUT: Duration = Duration::from_secs(5);

/// The `bin` directory of the newest installed PostgreSQL.
fn programs() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").unwrap().flatten();
    let bin_dirs = versions.map(|version| version.path().join("bin"));
    bin_dirs.filter(|dir_path| dir_path.join("postgres").exists()).max().unwrap()
}

/// The user and group that PostgreSQL runs as, if the test runs as root.
fn other_user() -> Option<(u32, u32)> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let users = std::fs::read_to_string("/etc/passwd").unwrap();
    let user = users.lines().find_map(|line| line.strip_prefix("postgres:"));
    let user = user.expect("Debian's package has made the user postgres");
    let ids: Vec<u32> = user.split(':').skip(1).take(2).map(|id| id.parse().unwrap()).collect();
    Some((ids[0], ids[1]))
}

fn signal(id: u32, signal: Signal) {
    let id = Pid::from_raw(id.cast_signed()).expect("the id of a process");
    // The process may have exited already.
    let _ = kill_process(id, signal);
}

/// Stops all members, and starts `program` on their directories.
async fn run_members(members: &mut Cluster, program: &Path) {
    members.run(program).await;
    for n in 0..3 {
        wait_until_ready(members.server(n)).await;
    }
}

/// A PostgreSQL server and the Patroni that manages it.
struct Node {
    name: &'static str,
    dir_path: PathBuf,
    rest: Client,
    patroni: Option<OwnedChild>,
    _writer: OwnedChild,
}

impl Node {
    fn start(name: &'static str, dir: &Path, members: &Cluster, programs: &Path) -> Self {
        let (dir_path, rest, postgres) = (dir.join(name), free_port(), free_port().to_string());
        std::fs::create_dir(&dir_path).unwrap();
        let text = include_str!("patroni/node.yml")
            .replace("NAME", name)
            .replace("REST", &rest.to_string())
            .replace("MEMBERS", &members.client_urls().join(",").replace("http://", ""))
            .replace("TTL", &TTL.to_string())
            .replace("POSTGRES", &postgres)
            .replace("FOLDER", dir_path.to_str().unwrap())
            .replace("PROGRAMS", programs.to_str().unwrap());
        std::fs::write(dir_path.join("node.yml"), text).unwrap();
        if let Some((user, group)) = other_user() {
            std::os::unix::fs::chown(&dir_path, Some(user), Some(group)).unwrap();
        }

        let writer =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/clients/patroni/writer.py");
        // Debian's Python has what Patroni needs.
        let mut command = Command::new("/usr/bin/python3");
        command.arg(writer).arg(postgres).stdin(Stdio::null());
        command.stdout(std::fs::File::create(dir_path.join("written")).unwrap());
        command.stderr(std::fs::File::create(dir_path.join("writer.log")).unwrap());
        let writer = OwnedChild(command.spawn().unwrap());
        let rest = Client::new(&format!("127.0.0.1:{rest}"));
        let mut node = Self { name, dir_path, rest, patroni: None, _writer: writer };
        node.start_member();
        node
    }

    fn start_member(&mut self) {
        let log = self.dir_path.join("patroni.log");
        let log = std::fs::OpenOptions::new().create(true).append(true).open(log).unwrap();
        let mut command = Command::new("patroni");
        command
            .arg(self.dir_path.join("node.yml"))
            .env("HOME", &self.dir_path)
            .stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log).current_dir(&self.dir_path);
        if let Some((user, group)) = other_user() {
            command.uid(user).gid(group);
        }
        self.patroni = Some(OwnedChild(command.spawn().unwrap()));
    }

    /// Stops Patroni and PostgreSQL abruptly.
    fn kill(&mut self) {
        self.patroni = None;
        let file = std::fs::read_to_string(self.dir_path.join("data/postmaster.pid"));
        let Some(id) = file.ok().and_then(|text| text.lines().next()?.parse().ok()) else { return };
        // PostgreSQL stops its child processes, and then exits.
        signal(id, Signal::QUIT);
        let start = Instant::now();
        let runs = || {
            let status = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
            !status.is_empty() && !status.contains(") Z ")
        };
        while runs() && start.elapsed() < WAIT_TIMEOUT {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// The times and timelines of the acknowledged writes.
    fn written(&self) -> Vec<(f64, u32)> {
        let text = std::fs::read_to_string(self.dir_path.join("written")).unwrap();
        let whole = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let write = |line: &str| {
            let (time, timeline) = line.split_once(' ').unwrap();
            (time.parse().unwrap(), timeline.parse().unwrap())
        };
        whole.map(write).collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Both nodes.
struct Nodes {
    nodes: [Node; 2],
    _dir: TempDir,
}

impl Nodes {
    fn start(members: &Cluster, programs: &Path) -> Self {
        // Other users may have no access to the build directory.
        let dir = tempfile::tempdir().unwrap();
        if let Some((user, group)) = other_user() {
            std::os::unix::fs::chown(dir.path(), Some(user), Some(group)).unwrap();
        }
        let nodes = ["a", "b"].map(|name| Node::start(name, dir.path(), members, programs));
        Self { nodes, _dir: dir }
    }

    /// Waits until Patroni reports one leader and one replica. Returns the leader's index.
    async fn leader(&self) -> usize {
        let start = Instant::now();
        loop {
            for node in &self.nodes {
                let roles = roles(&node.rest).await;
                let has = |n: usize, role: &str| {
                    roles.get(self.nodes[n].name).is_some_and(|found| found == role)
                };
                if let Some(n) = (0..2).find(|n| has(*n, "leader") && has(1 - n, "replica")) {
                    return n;
                }
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "no leader with a replica:\n{}", self.logs());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until node `n` has acknowledged a write on a timeline later than `after`, at least
    /// `later` seconds after its latest write so far. Returns the timeline.
    async fn writes(&self, n: usize, after: u32, later: u32) -> u32 {
        let start = Instant::now();
        let last = || self.nodes[n].written().last().copied().unwrap_or_default();
        let (begun, _) = last();
        loop {
            let (time, timeline) = last();
            if timeline > after && time >= begun + f64::from(later) {
                return timeline;
            }
            let name = self.nodes[n].name;
            assert!(start.elapsed() < WAIT_TIMEOUT, "{name} accepts no writes:\n{}", self.logs());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Does what `patronictl pause --wait` and `resume --wait` do. Unless it is paused, a primary
    /// that reaches no member steps down.
    async fn pause(&self, wish: bool) {
        let body = json!({ "pause": wish }).to_string();
        let request = Request { method: "PATCH".to_owned(), ..Request::post("/config", body) };
        let (head, transcript) = self.nodes[0].rest.send(&request).await.unwrap();
        assert_eq!(head.status, 200, "{}\n{}", transcript.escape_ascii(), self.logs());
        let start = Instant::now();
        for node in &self.nodes {
            let pauses = |state: Value| {
                // Patroni omits the field when it is not paused.
                state.is_object() && state["pause"].as_bool().unwrap_or(false) == wish
            };
            while !pauses(get(&node.rest, "/patroni").await) {
                assert!(start.elapsed() < WAIT_TIMEOUT, "no pause of {wish}:\n{}", self.logs());
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }

    async fn switch_over(&self, leader: usize) {
        let [from, to] = [leader, 1 - leader].map(|n| self.nodes[n].name);
        let wish = json!({"leader": from, "candidate": to}).to_string();
        let (head, transcript) =
            self.nodes[leader].rest.send(&Request::post("/switchover", wish)).await.unwrap();
        assert_eq!(head.status, 200, "{}\n{}", transcript.escape_ascii(), self.logs());
    }

    fn logs(&self) -> String {
        let log = |node: &Node| {
            let log =
                std::fs::read_to_string(node.dir_path.join("patroni.log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            format!("{}:\n{}\n", node.name, lines[lines.len().saturating_sub(40)..].join("\n"))
        };
        self.nodes.iter().map(log).collect()
    }

    /// Panics if a node has acknowledged a write after another one has been promoted. Returns the
    /// nodes that were primaries, in order.
    fn primaries(&self) -> Vec<&'static str> {
        let mut all: Vec<(f64, u32, &str)> = Vec::new();
        for node in &self.nodes {
            let written = node.written().into_iter();
            all.extend(written.map(|(time, timeline)| (time, timeline, node.name)));
        }
        all.sort_by(|a, b| a.0.total_cmp(&b.0));
        all.dedup_by_key(|(_, timeline, name)| (*timeline, *name));
        assert!(all.is_sorted_by(|a, b| a.1 < b.1), "two primaries at once: {all:?}");
        all.into_iter().map(|(_, _, name)| name).collect()
    }
}

/// Queries Patroni's REST API. Returns null if there is no response.
async fn get(rest: &Client, path: &str) -> Value {
    let request = Request { method: "GET".to_owned(), body: None, ..Request::post(path, "") };
    match timeout(REST_TIMEOUT, rest.send(&request)).await {
        Ok(Ok((_, body))) => serde_json::from_slice(&body).unwrap_or_default(),
        _ => Value::Null,
    }
}

/// The roles of the running nodes, as Patroni reports them.
async fn roles(rest: &Client) -> BTreeMap<String, String> {
    let cluster = get(rest, "/cluster").await;
    let members = cluster["members"].as_array().cloned().unwrap_or_default();
    let runs = |member: &&Value| ["running", "streaming"].iter().any(|s| member["state"] == *s);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    members.iter().filter(runs).map(|m| (text(&m["name"]), text(&m["role"]))).collect()
}

/// The scenario: bootstrap, replacement of the members' binary, switchover, failover, and a frozen
/// Raft leader.
async fn run_session(from: &Path, to: &Path, programs: &Path) {
    let mut members = Cluster::configure(3, "http", &[]);
    run_members(&mut members, from).await;
    let mut nodes = Nodes::start(&members, programs);
    let first = nodes.leader().await;
    let timeline = nodes.writes(first, 0, 0).await;
    nodes.pause(true).await;
    run_members(&mut members, to).await;
    nodes.pause(false).await;
    let after = nodes.writes(first, timeline - 1, TTL + 1).await;
    assert_eq!(after, timeline, "the primary has changed:\n{}", nodes.logs());

    let second = 1 - first;
    let [from, to] = [first, second].map(|n| nodes.nodes[n].name);
    nodes.switch_over(first).await;
    let timeline = nodes.writes(second, timeline, 0).await;
    assert_eq!(nodes.leader().await, second, "{}", nodes.logs());

    nodes.nodes[second].kill();
    let timeline = nodes.writes(first, timeline, 0).await;
    nodes.nodes[second].start_member();
    assert_eq!(nodes.leader().await, first, "{}", nodes.logs());

    let leader = members.leader().await;
    let leader = members.server(leader).id();
    signal(leader, Signal::STOP);
    let during = nodes.writes(first, timeline - 1, TTL + 1).await;
    signal(leader, Signal::CONT);
    assert_eq!(during, timeline, "the primary has changed:\n{}", nodes.logs());
    assert_eq!(nodes.leader().await, first, "{}", nodes.logs());
    assert_eq!(nodes.primaries(), [from, to, from]);
}

#[requires(patroni, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn patroni_never_has_two_primaries() {
    run_session(&Release::Newest.program("etcd"), env!("CARGO_BIN_EXE_revd").as_ref(), &programs())
        .await;
}

/// Patroni rejects members whose term has fallen.
#[requires(patroni)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn patroni_continues_after_a_restore_without_a_restart() {
    let (mut members, revd) = (Cluster::configure(3, "http", &[]), env!("CARGO_BIN_EXE_revd"));
    run_members(&mut members, revd.as_ref()).await;
    let nodes = Nodes::start(&members, &programs());
    let timeline = nodes.writes(nodes.leader().await, 0, 0).await;
    revctl_at(&members, 0, "snapshot save a.db").unwrap();
    run_members(&mut members, revd.as_ref()).await;
    nodes.writes(nodes.leader().await, timeline - 1, 5).await;
    restore(&mut members, "a.db", "");
    run_members(&mut members, revd.as_ref()).await;
    let first = nodes.leader().await;
    let timeline = nodes.writes(first, timeline - 1, TTL + 1).await;
    nodes.switch_over(first).await;
    nodes.writes(1 - first, timeline, 0).await;
    assert_eq!(nodes.primaries().last(), Some(&nodes.nodes[1 - first].name));
}

/// Verifies the expectations of [`patroni_never_has_two_primaries`] against etcd.
#[requires(patroni, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn patroni_sees_the_same_at_etcd() {
    let etcd = Release::Newest.program("etcd");
    run_session(&etcd, &etcd, &programs()).await;
}
