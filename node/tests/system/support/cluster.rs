//! A cluster of server processes, with client calls for keys and membership changes.

use std::fmt::Display;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Status;
use tonic::transport::Channel;

use super::Server;

/// The timeout for any wait in a test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub type Member = revd_launcher::Member<Server>;

/// A cluster. Members are addressed by index: member 1 is named `m1`.
pub struct Cluster(revd_launcher::Cluster<Server>);

impl Deref for Cluster {
    type Target = revd_launcher::Cluster<Server>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Cluster {
    /// Starts a cluster with `size` initial members.
    pub fn start(size: usize) -> Self {
        Self::start_with(size, &[])
    }

    /// Starts a cluster with extra flags for all members, including those that join later.
    pub fn start_with(size: usize, more: &[&str]) -> Self {
        let mut cluster = Self::configure(size, "http", more);
        (0..size).for_each(|n| cluster.start_member(n));
        cluster
    }

    /// Configures the initial members, with peer URLs of the given scheme, without starting them.
    pub fn configure(size: usize, scheme: &str, more: &[&str]) -> Self {
        let (revd, base) = (env!("CARGO_BIN_EXE_revd"), env!("CARGO_TARGET_TMPDIR"));
        let mut cluster = revd_launcher::Cluster::new(revd.as_ref(), base.as_ref(), size).unwrap();
        for member in &mut cluster.members {
            member.initial_cluster = member.initial_cluster.replace("http", scheme);
        }
        cluster.flags.extend(more.iter().map(|flag| (*flag).to_owned()));
        Self(cluster)
    }

    /// Stops the members that run, starts `program` on all directories, and waits until it listens.
    pub async fn run(&mut self, program: impl AsRef<Path>) {
        self.members.iter_mut().for_each(|it| _ = it.server.take().map(Server::terminate));
        self.program = program.as_ref().to_owned();
        self.start_rest().unwrap();
        for n in 0..self.members.len() {
            self.connect(n).await;
        }
    }

    /// Starts a member that is down.
    pub fn start_member(&mut self, n: usize) {
        self.start_member_with(n, &[]);
    }

    /// Starts a member that is down, with extra flags for this run only.
    pub fn start_member_with(&mut self, n: usize, more: &[&str]) {
        self.0.start(n, more).unwrap();
    }

    /// Starts a member that is down with another program, such as an earlier release.
    pub fn start_program(&mut self, n: usize, program: impl AsRef<std::ffi::OsStr>) {
        self.start_command(n, super::command(program), &[]).unwrap();
    }

    pub fn kill(&mut self, n: usize) {
        self.members[n].server.take().expect("it runs").kill();
    }

    pub fn server(&mut self, n: usize) -> &mut Server {
        self.members[n].server.as_mut().expect("it runs")
    }

    pub async fn connect(&mut self, n: usize) -> Channel {
        self.server(n).connect().await
    }

    pub async fn kv(&mut self, n: usize) -> KvClient<Channel> {
        KvClient::new(self.connect(n).await)
    }

    /// The client URLs of all running members.
    pub fn client_urls(&self) -> Vec<String> {
        let servers = self.members.iter().filter_map(|member| member.server.as_ref());
        servers.map(|server| server.client_url.clone()).collect()
    }

    /// Calls `Status` on a member.
    pub async fn status(&mut self, n: usize) -> pb::StatusResponse {
        let mut client = MaintenanceClient::new(self.connect(n).await);
        client.status(pb::StatusRequest {}).await.expect("a status").into_inner()
    }

    /// Waits until a member has recorded as committed all that it has applied.
    pub async fn wait_for_commit_file(&mut self, n: usize) {
        let applied = self.status(n).await.raft_applied_index;
        let file = self.members[n].data_dir.join("member/revd/wal/commit");
        let stored = || Some(u64::from_le_bytes(*std::fs::read(&file).ok()?.first_chunk()?));
        eventually(async || (stored() >= Some(applied)).then_some(()).ok_or("no commit")).await;
    }

    /// The id of a running member.
    pub async fn id(&mut self, n: usize) -> u64 {
        self.status(n).await.header.expect("a header").member_id
    }

    /// Waits until a running member reports itself as the leader, and returns its index.
    pub async fn leader(&mut self) -> usize {
        let start = Instant::now();
        while start.elapsed() < WAIT_TIMEOUT {
            for n in 0..self.members.len() {
                if !self.members[n].server.as_mut().is_some_and(Server::is_alive) {
                    continue;
                }
                let mut client = MaintenanceClient::new(self.connect(n).await);
                if let Ok(status) = client.status(pb::StatusRequest {}).await {
                    let status = status.into_inner();
                    let own = status.header.map(|header| header.member_id);
                    if own == Some(status.leader) {
                        return n;
                    }
                }
            }
        }
        panic!("no leader within {WAIT_TIMEOUT:?}");
    }

    /// Each member's hash and compacted revision, once it has the history up to `revision`.
    pub async fn hashes(&mut self, revision: i64) -> Vec<(u32, i64)> {
        let mut hashes = Vec::new();
        for n in 0..self.members.len() {
            let mut client = MaintenanceClient::new(self.connect(n).await);
            let request = pb::HashKvRequest { revision };
            let response = eventually(async || client.hash_kv(request).await).await.into_inner();
            hashes.push((response.hash, response.compact_revision));
        }
        hashes
    }

    /// Lists the members with a linearizable read.
    pub async fn list(&mut self, through: usize) -> Vec<pb::Member> {
        self.list_as(through, true).await
    }

    /// Lists the members from one member's local state. This needs no quorum.
    pub async fn list_local(&mut self, through: usize) -> Vec<pb::Member> {
        self.list_as(through, false).await
    }

    async fn list_as(&mut self, through: usize, linearizable: bool) -> Vec<pb::Member> {
        let mut client = ClusterClient::new(self.connect(through).await);
        let start = Instant::now();
        loop {
            match client.member_list(pb::MemberListRequest { linearizable }).await {
                Ok(list) => return list.into_inner().members,
                Err(status) => wait_or_fail(start, &status).await,
            }
        }
    }

    /// Adds a member without starting it. Returns its index and its id.
    pub async fn add(&mut self, through: usize, is_learner: bool) -> Result<(usize, u64), Status> {
        let n = self.members.len();
        let mut member = self.next_member().unwrap();
        let peer_urls = vec![member.peer_url()];
        let mut client = ClusterClient::new(self.connect(through).await);
        let added = client.member_add(pb::MemberAddRequest { peer_urls, is_learner }).await?;
        let added = added.into_inner();
        let id = added.member.expect("the new member").id;
        // The list has no name for a member that has not yet published it, even an initial one.
        let name = |listed: &pb::Member| {
            let mut all = self.members.iter().chain([&member]);
            let known = all.find(|it| it.peer_url() == listed.peer_urls[0]);
            known.map_or(&listed.name, |it| &it.name).clone()
        };
        let entry = |listed: &pb::Member| format!("{}={}", name(listed), listed.peer_urls[0]);
        let initial: Vec<String> = added.members.iter().map(entry).collect();
        member.initial_cluster = initial.join(",");
        self.members.push(member);
        Ok((n, id))
    }

    /// Adds a voter, retrying until the cluster is healthy enough.
    pub async fn add_with_retry(&mut self, through: usize) -> (usize, u64) {
        let start = Instant::now();
        loop {
            match self.add(through, false).await {
                Ok(added) => return added,
                Err(status) => wait_or_fail(start, &status).await,
            }
        }
    }

    /// Removes a member.
    pub async fn remove(&mut self, through: usize, id: u64) -> Result<Vec<pb::Member>, Status> {
        let mut client = ClusterClient::new(self.connect(through).await);
        let removed = client.member_remove(pb::MemberRemoveRequest { id }).await?;
        Ok(removed.into_inner().members)
    }

    /// Removes a member, retrying until the cluster is healthy enough.
    pub async fn remove_with_retry(&mut self, through: usize, id: u64) -> Vec<pb::Member> {
        let start = Instant::now();
        loop {
            match self.remove(through, id).await {
                Ok(left) => return left,
                Err(status) => wait_or_fail(start, &status).await,
            }
        }
    }

    /// Promotes a learner.
    pub async fn promote(&mut self, through: usize, id: u64) -> Result<Vec<pb::Member>, Status> {
        let mut client = ClusterClient::new(self.connect(through).await);
        let promoted = client.member_promote(pb::MemberPromoteRequest { id }).await?;
        Ok(promoted.into_inner().members)
    }
}

/// Repeats an attempt until it succeeds. Panics with its last error after the timeout.
pub async fn eventually<T, E: Display>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => assert!(start.elapsed() < WAIT_TIMEOUT, "timed out: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Sleeps before a retry if the call failed with `Unavailable`. Panics on any other error, or after
/// the timeout.
pub async fn wait_or_fail(start: Instant, status: &Status) {
    let passes = status.code() == tonic::Code::Unavailable;
    assert!(passes && start.elapsed() < WAIT_TIMEOUT, "{status}");
    tokio::time::sleep(Duration::from_millis(50)).await;
}

pub async fn put(kv: &mut KvClient<Channel>, key: &str, value: &str) -> Result<(), Status> {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    kv.put(pb::PutRequest { key, value, ..pb::PutRequest::default() }).await.map(drop)
}

/// Reads a key, retrying during a leader change.
pub async fn get(kv: &mut KvClient<Channel>, key: &str, serializable: bool) -> Option<String> {
    let key = key.to_owned().into();
    let range = pb::RangeRequest { key, serializable, ..pb::RangeRequest::default() };
    let start = Instant::now();
    let response = loop {
        match kv.range(range.clone()).await {
            Ok(response) => break response.into_inner(),
            Err(status) => wait_or_fail(start, &status).await,
        }
    };
    let kv = response.kvs.into_iter().next()?.expect("a record");
    Some(String::from_utf8(kv.value.to_vec()).expect("text"))
}

/// Puts a key, retrying until the put is acknowledged.
pub async fn put_with_retry(kv: &mut KvClient<Channel>, key: &str, value: &str) {
    let start = Instant::now();
    while let Err(status) = put(kv, key, value).await {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{status}");
    }
}
