//! Process fault injection: a cluster whose members can be killed, frozen, stopped and restarted.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{
    AlarmRequest, AlarmType, HashKvRequest, MemberRemoveRequest, MoveLeaderRequest, StatusRequest,
    StatusResponse, alarm_request::AlarmAction,
};
use revd_replica::entry::Tag;
use rustix::process::Signal;
use serde_json::Value;
use tonic::transport::{Channel, Endpoint};

use super::network::Network;
use crate::support::{self, Server, v2};

/// The timeout for any wait in a test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A member that does not respond within this time counts as down for now.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

struct Member {
    host: String,
    ports: (u16, u16),
    /// The directory for log output, and for the data unless `data` is set.
    dir: tempfile::TempDir,
    data: Option<PathBuf>,
    /// The member's binary, if it is not this build.
    program: Option<PathBuf>,
    /// None while the member is down.
    server: Option<Server>,
    is_frozen: bool,
}

impl Member {
    fn client_url(&self) -> String {
        format!("http://{}:{}", self.host, self.ports.0)
    }

    fn peer_url(&self) -> String {
        format!("http://{}:{}", self.host, self.ports.1)
    }

    fn signal(&self, signal: Signal) {
        self.server.as_ref().expect("it runs").signal(signal);
    }
}

pub struct Cluster {
    members: Vec<Member>,
    pub network: Option<Network>,
}

impl Cluster {
    /// Starts members on the loopback address, or each in its own network.
    pub fn start(size: usize, network: Option<Network>) -> Self {
        Self::start_on(size, network, None)
    }

    /// Like [`Cluster::start`], with the first member's data in the given directory.
    pub fn start_on(size: usize, network: Option<Network>, first: Option<PathBuf>) -> Self {
        Self::start_as(size, network, first, None)
    }

    /// Starts members on the loopback address, with another release's binary.
    pub fn start_release(size: usize, program: PathBuf) -> Self {
        Self::start_as(size, None, None, Some(program))
    }

    fn start_as(
        size: usize,
        network: Option<Network>,
        first: Option<PathBuf>,
        program: Option<PathBuf>,
    ) -> Self {
        let member = |n| Member {
            host: network.as_ref().map_or("127.0.0.1".to_owned(), |network| network.address(n)),
            ports: (support::free_port(), support::free_port()),
            dir: support::scratch(),
            data: first.clone().filter(|_| n == 0),
            program: program.clone(),
            server: None,
            is_frozen: false,
        };
        let members = (0..size).map(member).collect();
        let mut cluster = Self { members, network };
        (0..size).for_each(|n| cluster.start_member(n));
        cluster
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Starts a member that is down.
    pub fn start_member(&mut self, n: usize) {
        let entry = |(n, member): (usize, &Member)| format!("m{n}={}", member.peer_url());
        let initial: Vec<String> = self.members.iter().enumerate().map(entry).collect();
        let program = env!("CARGO_BIN_EXE_revd");
        let command = match (&self.network, &self.members[n].program) {
            (Some(network), _) => network.command(n, program),
            (None, Some(other)) => support::command(other),
            (None, None) => support::command(program),
        };
        let member = &mut self.members[n];
        let (client, peer) = (member.client_url(), member.peer_url());
        let (name, initial) = (format!("m{n}"), initial.join(","));
        let data = member.data.as_ref().map(|data| data.to_string_lossy().into_owned());
        let mut more = vec!["--name", &name, "--initial-cluster", &initial];
        more.extend(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        more.extend(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        more.push("--enable-v2=true");
        more.extend(data.iter().flat_map(|data| ["--data-dir", data]));
        let mut server = Server::start_on(member.ports, command, member.dir.path(), &more);
        server.client_url = client;
        member.server = Some(server);
    }

    /// Starts a member that is down, upgrading it to this build.
    pub fn start_upgraded(&mut self, n: usize) {
        self.members[n].program = None;
        self.start_member(n);
    }

    /// Sends SIGKILL, which also ends a frozen member.
    pub fn kill(&mut self, n: usize) {
        self.members[n].is_frozen = false;
        self.members[n].server.take().expect("it runs").kill();
    }

    /// Sends SIGKILL to all members before any of them has ended.
    pub fn kill_all(&mut self) {
        self.members.iter().for_each(|member| member.signal(Signal::KILL));
        (0..self.size()).for_each(|n| self.kill(n));
    }

    /// Sends SIGSTOP. The member stops running, but its connections stay open.
    pub fn freeze(&mut self, n: usize) {
        self.members[n].signal(Signal::STOP);
        self.members[n].is_frozen = true;
    }

    /// Sends SIGCONT.
    pub fn thaw(&mut self, n: usize) {
        self.members[n].signal(Signal::CONT);
        self.members[n].is_frozen = false;
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn stop(&mut self, n: usize) {
        let status = self.members[n].server.take().expect("it runs").terminate();
        assert!(status.code().is_none(), "m{n} has ended by itself: {status}");
    }

    /// The client URLs of all members.
    pub fn client_urls(&self) -> Vec<String> {
        self.members.iter().map(Member::client_url).collect()
    }

    /// A channel to a member. It connects when it is used, and again after a connection is lost.
    pub fn channel(&self, n: usize) -> Channel {
        let endpoint = Endpoint::from_shared(self.members[n].client_url()).expect("a URL");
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

    /// Whether a member can decode v2 API entries, the newest kind that a client can cause.
    pub fn knows_v2(&self, n: usize) -> bool {
        let response = v2::send(&self.members[n].peer_url(), "POST /revd/entries").rest();
        let response: Value = serde_json::from_str(&response).expect("a JSON response");
        response["newest"].as_u64() >= Some(Tag::V2 as u64)
    }

    /// Puts a v2 key through a member.
    pub fn put_in_v2(&self, n: usize, name: &str) -> Result<(), String> {
        let put = format!("PUT /v2/keys/{name} value=1");
        let mut response = v2::send(&self.members[n].client_url(), &put);
        if response.status == 201 { Ok(()) } else { Err(response.rest()) }
    }

    async fn status(&self, n: usize) -> Option<StatusResponse> {
        let member = &self.members[n];
        if member.server.is_none() || member.is_frozen {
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

    /// Whether an alarm is active, according to the first member that responds.
    pub async fn has_space_alarm(&self) -> bool {
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
        for n in 0..self.size() {
            let mut client = self.maintenance(n);
            let response = tokio::time::timeout(STATUS_TIMEOUT, client.alarm(request)).await;
            if let Ok(Ok(response)) = response {
                return !response.into_inner().alarms.is_empty();
            }
        }
        false
    }

    /// Clears the NOSPACE alarms of all members. A member whose disk is still full raises its alarm
    /// again.
    pub async fn clear_space_alarm(&self) {
        let mut request =
            AlarmRequest { action: AlarmAction::Deactivate.into(), ..Default::default() };
        request.set_alarm(AlarmType::Nospace);
        for n in 0..self.size() {
            let mut client = self.maintenance(n);
            if let Some(header) = self.status(n).await.and_then(|status| status.header) {
                request.member_id = header.member_id;
                let _ = tokio::time::timeout(STATUS_TIMEOUT, client.alarm(request)).await;
            }
        }
    }

    /// The hash of all history up to a revision. Waits until the member has that revision.
    pub async fn hash_at(&self, n: usize, revision: i64) -> u32 {
        let start = Instant::now();
        loop {
            let mut client = self.maintenance(n);
            match client.hash_kv(HashKvRequest { revision }).await {
                Ok(response) => return response.into_inner().hash,
                Err(status) => assert!(
                    start.elapsed() < WAIT_TIMEOUT,
                    "m{n} does not get to revision {revision}: {status}; {}",
                    self.logs()
                ),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// How many streams between members have broken so far.
    pub fn broken_streams(&self) -> usize {
        let logs = self.members.iter().map(|member| member.dir.path().join("server.log"));
        let logs = logs.map(|log| std::fs::read_to_string(log).expect("a log"));
        logs.map(|log| log.matches("peer became inactive").count()).sum()
    }

    /// The last lines of each member's log.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for (n, member) in self.members.iter().enumerate() {
            let log = std::fs::read_to_string(member.dir.path().join("server.log"));
            let log = log.unwrap_or_default();
            let lines: Vec<&str> = log.lines().rev().take(20).collect();
            text += &format!("\n-- m{n}:\n");
            lines.iter().rev().for_each(|line| text += &format!("{line}\n"));
        }
        text
    }
}
