//! Runs the processes of one etcd or revd cluster, and the commands that operators use on them.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{Read, Seek};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_client::{Connection, Options};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::support;
use crate::support::cluster::{self, WAIT_TIMEOUT};
use crate::support::http::{Client, Request};

/// The password of `root`.
pub const PASSWORD: &str = "secret";

/// etcd waits 5 s for a proposal that a leader change has lost. The tests time out earlier.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Flags that make etcd and revd elect, hash passwords and change members quickly.
const FAST: [&str; 5] = [
    "--heartbeat-interval=50",
    "--election-timeout=400",
    "--bcrypt-cost=4",
    "--strict-reconfig-check=false",
    "--logger=zap",
];

thread_local! {
    /// What the run on this thread has done. Runs are concurrent, so each prints it at its end.
    pub static STEPS: RefCell<String> = RefCell::default();
}

pub fn step(text: impl Display) {
    let time = jiff::Timestamp::now().strftime("%H:%M:%S%.3f");
    STEPS.with_borrow_mut(|steps| steps.push_str(&format!("{time} {text}\n")));
}

pub fn revd() -> PathBuf {
    env!("CARGO_BIN_EXE_revd").into()
}

/// Repeats a request until it succeeds.
pub async fn eventually<T, E: Display>(
    what: &str,
    attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    within(WAIT_TIMEOUT, what, attempt).await
}

/// As [`eventually`], with another limit. The timeout of an attempt grows, for slow machines.
pub async fn within<T, E: Display>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let (start, mut last_error) = (Instant::now(), "timeout".to_owned());
    while start.elapsed() < limit {
        match timeout(REQUEST_TIMEOUT.max(start.elapsed() / 2), attempt()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => last_error = error.to_string(),
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    panic!("{what} has not succeeded within {limit:?}: {last_error}");
}

/// Waits until a path has the status 200.
pub async fn wait_for_http(url: &str, path: &str) {
    let request = Request { method: "GET".to_owned(), body: None, ..Request::post(path, "") };
    eventually(&format!("GET {url}{path}"), async || {
        let (head, body) = Client::new(url).send(&request).await.map_err(|e| e.to_string())?;
        (head.status == 200).then_some(()).ok_or(String::from_utf8_lossy(&body).into_owned())
    })
    .await;
}

/// Runs a command, and kills it if it outlasts `limit`. Returns its output, as an error unless the
/// command has succeeded.
pub async fn run_for(limit: Duration, command: &mut Command) -> Result<String, String> {
    let mut output = tempfile::tempfile().unwrap();
    command.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap());
    let (mut child, start) = (command.stdin(Stdio::null()).spawn().unwrap(), Instant::now());
    while child.try_wait().unwrap().is_none() && start.elapsed() < limit {
        sleep(Duration::from_millis(2)).await;
    }
    child.kill().unwrap();
    let (status, mut text) = (child.wait().unwrap(), String::new());
    output.rewind().unwrap();
    output.read_to_string(&mut text).unwrap();
    if status.success() { Ok(text) } else { Err(format!("{status}: {text}")) }
}

/// The outcome of starting a member.
#[derive(Debug)]
pub enum Start {
    Serves,
    /// With the log output that says why.
    Failed(String),
}

pub struct Member {
    process: cluster::Member,
    pub is_learner: bool,
}

impl Deref for Member {
    type Target = cluster::Member;

    fn deref(&self) -> &Self::Target {
        &self.process
    }
}

impl Member {
    pub fn log_tail(&self, lines: usize) -> String {
        revd_launcher::log_tail(&self.read_log(), lines)
    }

    /// A connection that logs in as `root` whenever authentication is on.
    pub async fn connect(&self) -> Result<Connection, Status> {
        self.connect_as(Some(("root".to_owned(), PASSWORD.to_owned()))).await
    }

    pub async fn connect_as(&self, user: Option<(String, String)>) -> Result<Connection, Status> {
        let mut options = Options::new([self.client_url()]);
        options.user = user;
        Connection::open(options).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub async fn status(&self) -> Result<pb::StatusResponse, Status> {
        let mut client = MaintenanceClient::new(self.connect().await?);
        Ok(client.status(pb::StatusRequest {}).await?.into_inner())
    }

    /// A linearizable read.
    pub async fn read(&self) -> Result<(), Status> {
        let range = pb::RangeRequest { key: "any".into(), ..Default::default() };
        KvClient::new(self.connect().await?).range(range).await.map(drop)
    }

    /// The end of the log, if the process has exited. It must have reported a failure.
    pub async fn failure(&mut self) -> Option<String> {
        let (status, _) = self.process.server.take_if(|server| !server.is_alive())?.ended().await;
        assert!(matches!(status.code(), Some(1 | 2)), "{} has ended with {status}", self.name);
        Some(self.log_tail(3))
    }

    /// Waits until the member serves linearizable reads or has exited.
    pub async fn started(&mut self) -> Start {
        let what = format!("the start of {}", self.name);
        eventually(&what, async || match self.failure().await {
            Some(message) => Ok(Start::Failed(message)),
            None => self.read().await.map(|()| Start::Serves),
        })
        .await
    }

    /// As [`Member::started`], for a member that may also keep running and log that its peers
    /// reject it.
    pub async fn started_or_rejected(&mut self) -> Start {
        let what = format!("the start or rejection of {}", self.name);
        eventually(&what, async || {
            let log = self.read_log();
            let is_rejection = |line: &&str| line.contains("cluster ID mismatch");
            let rejection = log.lines().find(is_rejection).map(str::to_owned);
            match self.failure().await.or(rejection) {
                Some(message) => Ok(Start::Failed(message)),
                None => self.read().await.map(|()| Start::Serves),
            }
        })
        .await
    }

    pub fn kill(&mut self) {
        self.process.server = None;
    }

    /// Sends SIGTERM, and waits for the exit.
    pub async fn stop(&mut self) {
        if let Some(mut server) = self.process.server.take() {
            server.signal(Signal::TERM);
            server.ended().await;
        }
    }
}

/// The members of a cluster, whether they run or not.
pub struct Group {
    pub program: PathBuf,
    /// For all members.
    pub flags: Vec<String>,
    pub members: Vec<Member>,
    names_used: usize,
}

impl Group {
    /// No member runs yet.
    pub fn new(program: PathBuf, size: usize) -> Self {
        let mut group = Self { program, flags: Vec::new(), members: Vec::new(), names_used: 0 };
        (0..size).for_each(|_| _ = group.push());
        group
    }

    /// Adds a member with new ports and an empty directory. Returns its index.
    pub fn push(&mut self) -> usize {
        let (name, base) = (format!("m{}", self.names_used), env!("CARGO_TARGET_TMPDIR"));
        self.names_used += 1;
        let process = cluster::Member::temporary(&name, base.as_ref()).unwrap();
        self.members.push(Member { process, is_learner: false });
        self.members.len() - 1
    }

    /// The indexes of the voters.
    pub fn voters(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|n| !self.members[*n].is_learner).collect()
    }

    pub fn client_urls(&self) -> String {
        let urls = self.voters().into_iter().map(|n| self.members[n].client_url());
        urls.collect::<Vec<_>>().join(",")
    }

    /// Lists the current members, which change between runs.
    fn initial_cluster_flag(&self) -> String {
        let all = revd_launcher::initial_cluster(self.members.iter().map(|it| &it.process));
        format!("--initial-cluster={all}")
    }

    /// Starts a member. `more` overrides the flags of the group for this run.
    pub fn start(&mut self, n: usize, more: &[&str]) {
        let all = self.initial_cluster_flag();
        let own = [&all].into_iter().chain(&self.flags).map(String::as_str);
        let flags: Vec<&str> = FAST.into_iter().chain(own).chain(more.iter().copied()).collect();
        let member = &mut self.members[n].process;
        assert!(member.server.is_none(), "{} runs already", member.name);
        member.start(support::command(&self.program), &flags).unwrap();
    }

    /// Starts the members that are down.
    pub fn start_rest(&mut self) {
        for n in 0..self.members.len() {
            if self.members[n].server.is_none() {
                self.start(n, &[]);
            }
        }
    }

    /// Starts the members that are down, and waits until all voters serve.
    pub async fn serve(&mut self) {
        self.start_rest();
        self.wait_for_running().await;
    }

    pub async fn wait_for_running(&mut self) {
        for member in self.members.iter_mut().filter(|one| one.server.is_some() && !one.is_learner)
        {
            if let Start::Failed(message) = member.started().await {
                panic!("{} does not start: {message}", member.name);
            }
        }
    }

    pub fn kill_all(&mut self) {
        self.members.iter_mut().for_each(Member::kill);
    }

    pub async fn stop_all(&mut self) {
        for member in self.members.iter_mut().rev() {
            member.stop().await;
        }
    }

    /// The index of the leader.
    pub async fn leader(&self) -> usize {
        eventually("the search for a leader", async || {
            let mut error = Status::unavailable("no member is the leader");
            for n in self.voters().into_iter().filter(|n| self.members[*n].server.is_some()) {
                match self.members[n].status().await {
                    Ok(it) if it.header.unwrap_or_default().member_id == it.leader => return Ok(n),
                    Ok(_) => {}
                    Err(status) => error = status,
                }
            }
            Err(error)
        })
        .await
    }

    pub async fn connect_to_leader(&self) -> Connection {
        let leader = &self.members[self.leader().await];
        eventually("the login", async || leader.connect().await).await
    }

    /// Saves a snapshot of the leader.
    pub async fn save_snapshot(&self, path: &Path) {
        let client = MaintenanceClient::new(self.connect_to_leader().await);
        let mut client = client.max_decoding_message_size(usize::MAX);
        let mut stream = client.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
        let mut bytes = Vec::new();
        while let Some(part) = stream.message().await.unwrap() {
            bytes.extend_from_slice(&part.blob);
        }
        std::fs::write(path, bytes).unwrap();
    }

    /// The command that restores a member with `program`: revd, etcdutl or etcdctl.
    pub fn restore_command(&self, n: usize, program: &Path, snapshot: &Path) -> Command {
        let mut command = support::command(program);
        command.env("ETCDCTL_API", "3").args((program != revd()).then_some("snapshot"));
        command.arg("restore").arg(snapshot).args(self.members[n].identity_flags());
        // The tests compare revisions and hashes with etcd's.
        command.args((program == revd()).then_some("--bump-revision=0"));
        command.arg(self.initial_cluster_flag()).arg("--data-dir").arg(&self.members[n].data_dir);
        command
    }

    pub async fn restore_all(&self, program: &Path, snapshot: &Path, more: &[&str]) {
        for n in 0..self.members.len() {
            run_for(WAIT_TIMEOUT, self.restore_command(n, program, snapshot).args(more))
                .await
                .unwrap();
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill_all();
        if std::thread::panicking() {
            for member in &self.members {
                let (program, name) = (self.program.display(), &member.name);
                step(format!("the end of the log of {name}, {program}:\n{}", member.log_tail(10)));
            }
        }
    }
}
