//! Runs a cluster of revd or etcd processes on loopback, whose members can be killed, frozen and
//! added.

use std::path::Path;
use std::time::{Duration, Instant};

use prost::Message;
use revd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, MemberAddRequest, MemberAddResponse, PutRequest,
    StatusRequest, StatusResponse,
};
use revd_launcher::{Member, Process, initial_cluster};
use rustix::process::Signal;

use crate::client::Connection;
use crate::interrupt::{self, block_on};
use crate::servers::process::{self, wait_until_listening};
use crate::servers::tls;

/// The timeout for all members to agree on a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout for writes to resume after the leader is lost.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between write attempts during a failover.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// Serves HTTP on a port of its own, which makes etcd's gRPC over TLS faster.
pub const SEPARATE_HTTP: &str = "--listen-client-http-urls=http://127.0.0.1:0";

/// How the members of a cluster are configured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup<'a> {
    /// Whether clients and peers use mutual TLS.
    pub has_tls: bool,
    /// Further flags for the initial members.
    pub flags: &'a [String],
}

/// A running cluster. Dropping it kills its members.
pub struct Cluster {
    servers: revd_launcher::Cluster,
    addresses: Vec<String>,
    dir: tempfile::TempDir,
    has_tls: bool,
}

impl Cluster {
    /// Starts a cluster with empty directories below `base`, and waits until it has a leader.
    ///
    /// # Errors
    /// If a member does not start, or the members elect no leader.
    pub fn start(binary: &Path, base: &Path, size: usize) -> Result<Self, String> {
        Self::start_with(binary, base, size, Setup::default())
    }

    /// As [`Cluster::start`], with other settings.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(
        binary: &Path,
        base: &Path,
        size: usize,
        Setup { has_tls, flags }: Setup<'_>,
    ) -> Result<Self, String> {
        let dir = process::data_base(base)?;
        let mut servers = revd_launcher::Cluster::new(binary, &process::log_base(), size)?;
        let mut addresses = Vec::new();
        for member in &mut servers.members {
            addresses.push(configure(member, &dir, has_tls)?);
            member.flags.extend_from_slice(flags);
        }
        servers.update_initial_cluster();
        servers.start_rest()?;
        // A member that rejects a flag exits, which is noticed here without a timeout.
        servers.members.iter_mut().try_for_each(wait_until_listening)?;
        let cluster = Self { servers, addresses, dir, has_tls };
        cluster.leader()?;
        Ok(cluster)
    }

    /// The client addresses of the members, in order.
    pub fn addresses(&self) -> Vec<&str> {
        self.addresses.iter().map(String::as_str).collect()
    }

    /// The leader. Waits until all members agree on it.
    ///
    /// # Errors
    /// If they do not agree within 60 s.
    pub fn leader(&self) -> Result<usize, String> {
        let start = Instant::now();
        while start.elapsed() < ELECTION_TIMEOUT {
            interrupt::check()?;
            let known: Option<Vec<StatusResponse>> =
                self.addresses.iter().map(|address| block_on(status(address)).ok()).collect();
            if let Some(known) = known
                && known.iter().all(|one| one.leader == known[0].leader)
                && let Some(leader) = known.iter().position(|one| member_id(one) == one.leader)
            {
                return Ok(leader);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(format!("the members of {} elected no leader in 60 s", self.servers.program.display()))
    }

    /// The highest Raft term of any member.
    ///
    /// # Errors
    /// If a member does not respond.
    pub fn term(&self) -> Result<u64, String> {
        let mut statuses = self.addresses.iter().map(|address| block_on(status(address)));
        statuses.try_fold(0, |term, status| Ok(status?.raft_term.max(term)))
    }

    /// The process ids of the members.
    pub fn processes(&self) -> Vec<u32> {
        (0..self.addresses.len()).map(|n| self.process(n).id()).collect()
    }

    fn process(&self, n: usize) -> &Process {
        self.servers.members[n].server.as_ref().expect("all members were started")
    }

    /// The anonymous resident memory (`RssAnon`) of each member, in bytes.
    ///
    /// # Errors
    /// If a member has exited.
    pub fn anonymous_memory(&self) -> Result<Vec<u64>, String> {
        self.processes().into_iter().map(process::anonymous_memory).collect()
    }

    /// Measures a failover: sends a signal to the leader, and returns the time until another member
    /// acknowledges a put that started after the signal. Then restores the old leader.
    ///
    /// # Errors
    /// If there is no leader, or if no put succeeds within 30 s.
    pub fn lose_leader(&mut self, signal: Signal) -> Result<Duration, String> {
        let leader = self.leader()?;
        let others: Vec<&str> = self
            .addresses()
            .into_iter()
            .enumerate()
            .filter(|(n, _)| *n != leader)
            .map(|(_, a)| a)
            .collect();
        let took = block_on(first_put_after(&others, || self.process(leader).signal(signal)))?;
        if signal == Signal::STOP {
            self.process(leader).signal(Signal::CONT)?;
        } else {
            self.servers.start(leader, &[])?;
            wait_until_listening(&mut self.servers.members[leader])?;
        }
        Ok(took)
    }

    /// Adds a member and starts it.
    ///
    /// # Errors
    /// If the cluster rejects the member, or the member does not start.
    pub async fn join(&mut self) -> Result<&str, String> {
        let (n, mut member) = (self.addresses.len(), self.servers.next_member()?);
        let address = configure(&mut member, &self.dir, self.has_tls)?;
        member.initial_cluster = initial_cluster(self.servers.members.iter().chain([&member]));
        let request = MemberAddRequest { peer_urls: vec![member.peer_url()], is_learner: false };
        let path = "/etcdserverpb.Cluster/MemberAdd";
        let response: MemberAddResponse = call(&self.addresses[0], path, &request).await?;
        assert!(response.member.is_some(), "the new member is named");
        self.addresses.push(address);
        self.servers.members.push(member);
        self.servers.start(n, &[])?;
        Ok(&self.addresses[n])
    }
}

/// Returns the member's address for [`Connection::open`].
fn configure(
    member: &mut Member,
    dir: &tempfile::TempDir,
    has_tls: bool,
) -> Result<String, String> {
    process::configure(member, dir);
    if !has_tls {
        return Ok(member.client_address());
    }
    tls::configure(member).map(|()| member.client_url())
}

/// The status of a member.
///
/// # Errors
/// If the member does not respond.
pub async fn status(address: &str) -> Result<StatusResponse, String> {
    call(address, "/etcdserverpb.Maintenance/Status", &StatusRequest {}).await
}

/// Compacts every `interval` until a call fails, and keeps the history of one interval.
pub async fn compact_periodically(address: &str, interval: Duration) -> String {
    let compact = async |previous: i64| {
        let revision = status(address).await?.header.map_or(0, |header| header.revision);
        // Without a write since, the next compaction would repeat the revision and be rejected.
        if (1..revision).contains(&previous) {
            let request = CompactionRequest { revision: previous, physical: false };
            call::<CompactionResponse>(address, "/etcdserverpb.KV/Compact", &request).await?;
        }
        Ok(revision)
    };
    let (mut ticks, mut previous) = (tokio::time::interval(interval), 0);
    loop {
        ticks.tick().await;
        match compact(previous).await {
            Ok(revision) => previous = revision,
            Err(error) => return error,
        }
    }
}

fn member_id(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}

async fn call<A: Message + Default>(
    address: &str,
    path: &str,
    request: &impl Message,
) -> Result<A, String> {
    let connection = Connection::open(address).await?;
    let response = connection.method(path).call(request).await?;
    A::decode(response).map_err(|e| format!("invalid response from {path}: {e}"))
}

async fn first_put_after(
    addresses: &[&str],
    signal: impl FnOnce() -> Result<(), String>,
) -> Result<Duration, String> {
    let connections = Connection::open_each(addresses).await?;
    signal()?;
    let start = Instant::now();
    let (sender, mut first) = tokio::sync::mpsc::channel(1);
    let mut calls = Vec::new();
    for connection in connections.iter().cycle() {
        let mut method = connection.method("/etcdserverpb.KV/Put");
        let sender = sender.clone();
        calls.push(tokio::task::spawn_local(async move {
            let put = PutRequest { key: "failover".into(), ..PutRequest::default() };
            if method.call(&put).await.is_ok() {
                // Only the first result matters.
                let _ = sender.try_send(start.elapsed());
            }
        }));
        if let Ok(took) = tokio::time::timeout(RETRY_INTERVAL, first.recv()).await {
            calls.iter().for_each(tokio::task::JoinHandle::abort);
            return took.ok_or_else(|| "all put attempts failed".to_owned());
        }
        if start.elapsed() > FAILOVER_TIMEOUT {
            break;
        }
    }
    Err(format!("no put succeeded within {} s", FAILOVER_TIMEOUT.as_secs()))
}
