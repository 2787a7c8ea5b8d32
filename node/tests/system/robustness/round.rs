//! One round: a new cluster of three members, the checker, and one fault.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use revd_launcher::{Process, initial_cluster, log_tail};
use rustix::process::Signal;
use tokio::time::sleep;

use super::links::{Links, Sent};
use super::plan::{Fault, Plan, Variant};
use crate::faults::cluster::Cluster;
use crate::support::certificates::Authority;
use crate::support::cluster::{WAIT_TIMEOUT, eventually};
use crate::support::etcds::Release;
use crate::support::proxies::Proxy;
use crate::support::{self, free_port, http};

const MEMBERS: [usize; 3] = [0, 1, 2];
const REPLICAS: [usize; 2] = [3, 4];
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a round and prints its result. Only a failed round leaves its directory.
pub fn passes(plan: &Plan) -> bool {
    let base = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("robustness");
    let dir = base.join(format!("{}-{}", plan.name, std::process::id()));
    // An earlier test may have had the same process id.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).unwrap();
    let start = Instant::now();
    let result = std::panic::catch_unwind(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Round::configure(plan, &dir).run())
    });
    let result = result.unwrap_or_else(|_| Err("the test panicked".to_owned()));
    match &result {
        Ok(summary) => {
            println!("{plan}: passed in {:.0?}: {summary}", start.elapsed());
            fs::remove_dir_all(&dir).unwrap();
        }
        Err(error) => println!("{plan}: FAILED: {error}; see {}", dir.display()),
    }
    result.is_ok()
}

struct Round<'a> {
    plan: &'a Plan,
    dir: &'a Path,
    /// `None` if the server is etcd.
    revd: Option<PathBuf>,
    cluster: Cluster,
    links: Links,
    /// The members' URLs for the checker.
    urls: Vec<String>,
    checker: Command,
}

impl<'a> Round<'a> {
    fn configure(plan: &'a Plan, dir: &'a Path) -> Self {
        let server = std::env::var_os("REVD_ROBUSTNESS_SERVER");
        let server = server.unwrap_or_else(|| env!("CARGO_BIN_EXE_revd").into());
        let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(server);
        let revd = (!server.ends_with("etcd")).then(|| server.clone());
        // Most watches last 500 ms, and their progress notifications are validated too.
        let mut flags = vec!["--watch-progress-notify-interval=200ms", "--bcrypt-cost=4"];
        if plan.variant == Variant::Batching && revd.is_some() {
            flags.push("--write-batch-interval=4ms");
        }
        if plan.variant == Variant::ReadReplicas && revd.is_some() {
            flags.extend(["--read-replica", "--max-learners=2", "--strict-reconfig-check=false"]);
            flags.extend(["--snapshot-count=20", "--snapshot-catchup-entries=5"]);
        }
        let mut cluster = Cluster::configure(MEMBERS.len(), None, Some(server), &flags);
        for n in MEMBERS {
            cluster.member_mut(n).log = dir.join(format!("m{n}.log"));
        }
        let mut checker = support::command(Release::Newest.program("robustness"));
        // Idle Go threads spin, which would take CPU time from concurrent rounds.
        checker.current_dir(dir).env("GOMAXPROCS", "1").env("GOGC", "300");
        checker.args(["-traffic", plan.traffic, "-timeout", &format!("{:?}", plan.call_timeout)]);
        if matches!(plan.variant, Variant::Users | Variant::TlsAndUsers) {
            checker.arg("-users");
        }
        let (urls, links) = (cluster.client_urls(), Links::default());
        let mut round = Self { plan, dir, revd, cluster, links, urls, checker };
        if matches!(plan.variant, Variant::Tls | Variant::TlsAndUsers) {
            round.configure_tls();
        }
        round
    }

    /// Peers and the checker use mutual TLS. The test reads the metrics on a port without it.
    fn configure_tls(&mut self) {
        let authority = Authority::new(self.dir, "ca");
        let (server, client) = (authority.issue("member"), authority.issue("client"));
        self.checker.args(["-cacert", &authority.file, "-cert", &client.cert, "-key", &client.key]);
        for n in MEMBERS {
            self.urls[n] = format!("https://127.0.0.1:{}", free_port());
            let member = self.cluster.member_mut(n);
            member.peer_scheme = "https";
            let listen = format!("--listen-client-urls={},{}", member.client_url(), self.urls[n]);
            member.flags.push(listen);
            for prefix in ["--", "--peer-"] {
                member.flags.extend([
                    format!("{prefix}cert-file={}", server.cert),
                    format!("{prefix}key-file={}", server.key),
                    format!("{prefix}trusted-ca-file={}", authority.file),
                ]);
            }
        }
        let all = initial_cluster(MEMBERS.map(|n| self.cluster.member(n)));
        for n in MEMBERS {
            self.cluster.member_mut(n).initial_cluster.clone_from(&all);
        }
    }

    async fn run(mut self) -> Result<String, String> {
        self.start_members().await;
        let leader = self.leader().await;
        let _proxy = (self.plan.variant == Variant::Proxy).then(|| self.start_proxy());
        if self.plan.variant == Variant::Batching {
            self.checker.args(["-bursts", &self.urls[leader]]);
        }
        self.checker.args(["-members", &self.urls.join(",")]);
        let mut checker = Process::spawn(&mut self.checker, &self.dir.join("checker.log"))?;
        let last_line = |checker: &Process| log_tail(&checker.read_log(), 1).trim().to_owned();
        // The checker's own timeouts end both waits.
        while !checker.read_log().contains("ready for faults") {
            if !checker.is_alive() {
                return Err(last_line(&checker));
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut batching = String::new();
        if self.plan.variant == Variant::Batching && self.revd.is_some() {
            batching = format!(", {} delayed proposals", self.wait_for_batching().await?);
        }
        self.inject_fault().await;
        if self.plan.fault == Fault::IsolateReplica {
            self.cluster
                .member_mut(REPLICAS[0])
                .server
                .as_mut()
                .unwrap()
                .logs("applied snapshot")
                .await;
        }
        checker.signal(Signal::USR1)?;
        loop {
            if let Some(n) = (0..self.cluster.size()).find(|n| !self.cluster.is_running(*n)) {
                return Err(format!("m{n} has exited"));
            }
            match checker.exit_status() {
                Some(status) if status.success() => return Ok(last_line(&checker) + &batching),
                Some(_) => return Err(last_line(&checker)),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn start_members(&mut self) {
        for n in MEMBERS {
            self.start_member(n).await;
        }
        if self.plan.variant == Variant::ReadReplicas && self.revd.is_some() {
            for n in REPLICAS {
                self.cluster.add_learner().await;
                self.cluster.member_mut(n).log = self.dir.join(format!("m{n}.log"));
                self.start_member(n).await;
                self.urls.push(self.cluster.member(n).client_url());
                eventually(async || self.cluster.status(n).await.ok_or("it is starting")).await;
            }
        }
    }

    async fn start_member(&mut self, n: usize) {
        // Relays cost CPU time, and would accept connections for a member that is down.
        if !self.plan.fault.cuts_links() {
            return self.cluster.start_member(n);
        }
        let (member, port) = (self.cluster.member_mut(n), free_port());
        let url = format!("{}://127.0.0.1:{port}", member.peer_scheme);
        member.flags.push(format!("--listen-peer-urls={url}"));
        self.cluster.start_member(n);
        let member = self.cluster.member(n);
        self.links.add(member.server.as_ref().unwrap().id(), member.ports.1, port).await;
    }

    fn start_proxy(&mut self) -> Proxy {
        let command = self.revd.as_ref().map_or_else(support::revd, support::command);
        let flags = ["--endpoints", &self.urls.join(","), "--advertise-client-url", ""];
        let proxy = Proxy::start_with(command, "grpc-proxy", self.dir, &flags);
        self.checker.args(["-proxy", &proxy.address]);
        proxy
    }

    async fn inject_fault(&mut self) {
        let (fault, leader) = (self.plan.fault, self.leader().await);
        let [follower, other] = [1, 2].map(|offset| (leader + offset) % MEMBERS.len());
        fs::write(self.dir.join("plan"), format!("{}: m{leader} leads\n", self.plan)).unwrap();
        let cluster = &mut self.cluster;
        // Appends that arrive late would let the replica catch up without a snapshot.
        let sent = if fault == Fault::IsolateReplica { Sent::IsLost } else { Sent::ArrivesLate };
        let cut =
            async |links: &[[usize; 2]]| self.links.cut(links, self.plan.duration, sent).await;
        match fault {
            Fault::PauseFollowers => [follower, other].into_iter().for_each(|n| cluster.freeze(n)),
            Fault::PauseFollower => cluster.freeze(follower),
            Fault::PauseLeader => cluster.freeze(leader),
            Fault::IsolateLeader => return cut(&[[leader, follower], [leader, other]]).await,
            Fault::IsolateFollower => return cut(&[[follower, leader], [follower, other]]).await,
            Fault::CutLink => return cut(&[[leader, follower]]).await,
            Fault::IsolateReplica => return cut(&[0, 1, 2, 4].map(|n| [REPLICAS[0], n])).await,
            Fault::KillLeader => cluster.kill(leader),
            Fault::KillFollower => cluster.kill(follower),
            Fault::KillAll => cluster.kill_all(),
            Fault::StopLeader => cluster.stop(leader),
            Fault::StopFollower => cluster.stop(follower),
        }
        sleep(self.plan.duration).await;
        for n in 0..cluster.size() {
            match cluster.member(n).server {
                Some(_) => cluster.thaw(n),
                None => cluster.start_member(n),
            }
        }
    }

    /// Waits until all members have a leader. Unlike `Status`, the metrics need no login.
    async fn leader(&self) -> usize {
        eventually(async || {
            let mut leaders = Vec::new();
            for n in MEMBERS {
                let metrics = self.metrics(n).await?;
                if value(&metrics, "etcd_server_has_leader")? == 0 {
                    return Err(format!("m{n} has no leader"));
                }
                leaders.extend((value(&metrics, "etcd_server_is_leader")? == 1).then_some(n));
            }
            match leaders[..] {
                [leader] => Ok(leader),
                _ => Err(format!("the leaders are {leaders:?}")),
            }
        })
        .await
    }

    /// Waits until the number of delayed proposals rises, so that the fault meets active batching.
    async fn wait_for_batching(&self) -> Result<u64, String> {
        let (leader, start, mut previous) = (self.leader().await, Instant::now(), u64::MAX);
        while start.elapsed() < WAIT_TIMEOUT {
            let delayed = value(&self.metrics(leader).await?, "revd_proposals_delayed_total")?;
            if delayed > previous {
                return Ok(delayed);
            }
            previous = delayed;
            sleep(POLL_INTERVAL).await;
        }
        Err("the leader does not batch; that needs commits of 0.4 to about 5 ms".to_owned())
    }

    async fn metrics(&self, n: usize) -> Result<String, String> {
        let (method, path) = ("GET".to_owned(), "/metrics".to_owned());
        let request = http::Request { method, path, headers: Vec::new(), body: None };
        let client = http::Client::new(&self.cluster.member(n).client_url());
        let response = tokio::time::timeout(WAIT_TIMEOUT, client.send(&request)).await;
        let response = response.map_err(|_| format!("m{n} does not respond"))?;
        let (_, body) = response.map_err(|error| format!("no metrics from m{n}: {error}"))?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

fn value(metrics: &str, name: &str) -> Result<u64, String> {
    let value = metrics.lines().find_map(|it| it.strip_prefix(name)?.trim().parse().ok());
    value.ok_or_else(|| format!("the metric {name} is missing"))
}
