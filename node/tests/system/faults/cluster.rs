//! Process fault injection: a cluster whose members can be killed, frozen, stopped and restarted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{
    HashKvRequest, MemberAddRequest, MemberListRequest, MemberRemoveRequest, MoveLeaderRequest,
    StatusRequest, StatusResponse,
};
use revd_launcher::{initial_cluster, log_tail};
use rustix::process::Signal;
use tonic::transport::{Channel, Endpoint};

use super::network::Network;
use crate::support::cluster::{Member, WAIT_TIMEOUT, eventually};
use crate::support::{self, v2};

/// A member that does not respond within this time counts as down for now.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Cluster {
    processes: support::cluster::Cluster,
    /// Each member's binary.
    programs: Vec<PathBuf>,
    frozen: BTreeSet<usize>,
    pub network: Option<Network>,
}

impl Cluster {
    /// Starts members on the loopback address, or each in its own network.
    pub fn start(size: usize, network: Option<Network>) -> Self {
        Self::start_as(size, network, None)
    }

    /// Starts members on the loopback address, with another release's binary.
    pub fn start_release(size: usize, program: PathBuf) -> Self {
        Self::start_as(size, None, Some(program))
    }

    fn start_as(size: usize, network: Option<Network>, program: Option<PathBuf>) -> Self {
        let mut cluster = Self::configure(size, network, program, &["--enable-v2"]);
        (0..size).for_each(|n| cluster.start_member(n));
        cluster
    }

    /// Configures the initial members without starting them. `program` replaces this build's revd.
    pub fn configure(
        size: usize,
        network: Option<Network>,
        program: Option<PathBuf>,
        flags: &[&str],
    ) -> Self {
        let mut processes = support::cluster::Cluster::configure(size, "http", flags);
        if let Some(network) = &network {
            (0..size).for_each(|n| processes.members[n].host = network.address(n));
            processes.update_initial_cluster();
        }
        let programs = vec![program.unwrap_or(processes.program.clone()); size];
        Self { processes, programs, frozen: BTreeSet::new(), network }
    }

    /// Adds a learner that runs the first member's binary, without starting it. Returns its id.
    pub async fn add_learner(&mut self) -> u64 {
        let mut learner = self.processes.next_member().unwrap();
        if let Some(network) = &self.network {
            learner.host = network.address(self.size());
        }
        learner.initial_cluster = initial_cluster(self.processes.members.iter().chain([&learner]));
        let request = MemberAddRequest { peer_urls: vec![learner.peer_url()], is_learner: true };
        let mut client = ClusterClient::new(self.channel(0));
        let id = eventually(async || {
            // An attempt that timed out may have succeeded.
            let list = client.member_list(MemberListRequest { linearizable: true }).await?;
            let mut members = list.into_inner().members.into_iter();
            let added = match members.find(|it| it.peer_urls == request.peer_urls) {
                None => client.member_add(request.clone()).await?.into_inner().member,
                listed => listed,
            };
            Ok::<_, tonic::Status>(added.expect("the new member").id)
        })
        .await;
        // etcd exits if it joins before the cluster has decided on its version.
        eventually(async || {
            let version = v2::send(&self.member(0).client_url(), "GET /version").rest();
            if version.contains("not_decided") { Err(version) } else { Ok(()) }
        })
        .await;
        self.processes.members.push(learner);
        self.programs.push(self.programs[0].clone());
        id
    }

    pub fn member(&self, n: usize) -> &Member {
        &self.processes.members[n]
    }

    pub fn member_mut(&mut self, n: usize) -> &mut Member {
        &mut self.processes.members[n]
    }

    /// Whether a member has been started and has not exited.
    pub fn is_running(&mut self, n: usize) -> bool {
        self.member_mut(n).server.as_mut().is_some_and(support::Server::is_alive)
    }

    pub fn size(&self) -> usize {
        self.processes.members.len()
    }

    /// Starts a member that is down.
    pub fn start_member(&mut self, n: usize) {
        let command = match &self.network {
            Some(network) => network.command(n, &self.programs[n]),
            None => support::command(&self.programs[n]),
        };
        self.processes.start_command(n, command, &[]).unwrap();
    }

    /// Starts a member that is down, upgrading it to this build.
    pub fn start_upgraded(&mut self, n: usize) {
        self.programs[n] = self.processes.program.clone();
        self.start_member(n);
    }

    /// Sends SIGKILL, which also ends a frozen member.
    pub fn kill(&mut self, n: usize) {
        self.frozen.remove(&n);
        self.processes.kill(n);
    }

    /// Sends SIGKILL to all members before any of them has ended.
    pub fn kill_all(&mut self) {
        (0..self.size()).for_each(|n| self.processes.server(n).signal(Signal::KILL));
        (0..self.size()).for_each(|n| self.kill(n));
    }

    /// Sends SIGSTOP. The member stops running, but its connections stay open.
    pub fn freeze(&mut self, n: usize) {
        self.processes.server(n).signal(Signal::STOP);
        self.frozen.insert(n);
    }

    /// Sends SIGCONT.
    pub fn thaw(&mut self, n: usize) {
        self.processes.server(n).signal(Signal::CONT);
        self.frozen.remove(&n);
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn stop(&mut self, n: usize) {
        let status = self.processes.members[n].server.take().expect("it runs").terminate();
        assert!(status.code().is_none(), "m{n} has ended by itself: {status}");
    }

    /// The client URLs of all members.
    pub fn client_urls(&self) -> Vec<String> {
        self.processes.members.iter().map(Member::client_url).collect()
    }

    /// A channel to a member. It connects when it is used, and again after a connection is lost.
    pub fn channel(&self, n: usize) -> Channel {
        let endpoint =
            Endpoint::from_shared(self.processes.members[n].client_url()).expect("a URL");
        endpoint.connect_timeout(Duration::from_millis(500)).connect_lazy()
    }

    pub fn maintenance(&self, n: usize) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel(n))
    }

    /// Tries to remove a nonexistent member through member `n`, and returns the leader's error.
    pub async fn remove_unknown_member(&self, n: usize) -> String {
        let mut client = ClusterClient::new(self.channel(n));
        let rejected = client.member_remove(MemberRemoveRequest { id: 7 }).await;
        rejected.expect_err("no member has this id").message().to_owned()
    }

    /// The status of a member, unless it is down, frozen or slow to respond.
    pub async fn status(&self, n: usize) -> Option<StatusResponse> {
        if self.processes.members[n].server.is_none() || self.frozen.contains(&n) {
            return None;
        }
        let mut client = self.maintenance(n);
        let response = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest {})).await;
        response.ok()?.ok().map(tonic::Response::into_inner)
    }

    /// Waits for a leader among the running members, and returns its index. A partitioned member
    /// may still consider itself the leader, so only the highest term counts.
    pub async fn leader(&self) -> usize {
        let start = Instant::now();
        loop {
            let mut newest = None;
            for n in 0..self.size() {
                if let Some(status) = self.status(n).await {
                    let own = status.header.as_ref().map(|header| header.member_id);
                    let leads = own == Some(status.leader);
                    newest = newest.max(Some((status.raft_term, leads, n)));
                }
            }
            if let Some((_, true, n)) = newest {
                return n;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "no leader; {}", self.logs());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Transfers leadership to member `n`.
    pub async fn let_lead(&self, n: usize) {
        let start = Instant::now();
        loop {
            let leader = self.leader().await;
            if leader == n {
                return;
            }
            let own = self.status(n).await.and_then(|status| status.header);
            if let Some(header) = own {
                let to = MoveLeaderRequest { target_id: header.member_id };
                // The leader may have changed meanwhile.
                let _ = self.maintenance(leader).move_leader(to).await;
            }
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "m{n} never becomes the leader; {}",
                self.logs()
            );
        }
    }

    /// The hash of all history up to a revision. Waits until the member has that revision.
    pub async fn hash_at(&self, n: usize, revision: i64) -> u32 {
        let hash = async || self.maintenance(n).hash_kv(HashKvRequest { revision }).await;
        eventually(hash).await.into_inner().hash
    }

    /// How many streams between members have broken so far.
    pub fn broken_streams(&self) -> usize {
        let logs = self.processes.members.iter().map(Member::read_log);
        logs.map(|log| log.matches("peer became inactive").count()).sum()
    }

    /// The last lines of each member's log.
    pub fn logs(&self) -> String {
        let tail = |it: &Member| format!("\n-- {}:\n{}", it.name, log_tail(&it.read_log(), 20));
        self.processes.members.iter().map(tail).collect()
    }
}
