//! One side of the `etcdctl` comparison: a server or a cluster, and the commands that run against
//! it.
//!
//! The two single-member servers (revd and etcd) get the same name, token and peer URL, so that
//! they have the same member and cluster ids. That URL is never dialled, because they have no
//! peers. Cluster members need distinct addresses, and so have different ids on each side; these
//! are replaced with names before lines are compared. The initial members `m0` to `m2` are numbered
//! in id order, so that lists have the same order on both sides.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{AlarmRequest, AlarmType, MemberListRequest, StatusRequest};
use revd_server::config::Urls;
use revd_server::internal::member_id;
use tokio::runtime::Runtime;
use tonic::transport::Endpoint;

use crate::etcdctl::normalize::Facts;
use crate::etcdctl::process::{Outcome, Process};
use crate::etcdctl::script::Call;
use crate::support;
use crate::support::certificates::Authority;
use crate::support::cluster::{Member, WAIT_TIMEOUT};
use crate::support::etcds::Release;

/// How long a server may take from its start to its first response.
const START_LIMIT: Duration = Duration::from_secs(20);

/// Overrides the default flags: the last value of a repeated flag wins.
const SAME_IDENTITY: &[&str] = &[
    "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    "--initial-cluster=m0=http://127.0.0.1:2380",
    "--initial-cluster-token=etcdctl",
    "--logger=zap",
];

/// The number of initial members, and the maximum including those added later.
const INITIAL_MEMBERS: usize = 3;
const MEMBERS_MAX: usize = 5;

/// A member in the list of a cluster: its id, its name and its first peer URL.
type Listed = (u64, String, String);

/// What etcd 3.4 logs after a race at its start: if one port has both schemes, its gRPC server for
/// TLS sometimes gets the connections without TLS, until the next start.
const WRONG_LISTENER: &str = "Server.Serve failed to complete security handshake";

/// How often a single member is started before [`WRONG_LISTENER`] fails the test.
pub const STARTS_MAX: usize = 8;

/// Waits until an `etcdctl endpoint` command succeeds.
fn wait(member: &mut Member, release: Release, command: &str) {
    assert!(responds(member, release, command), "the server logs: {WRONG_LISTENER}");
}

/// Like [`wait`], but returns false if the server logs [`WRONG_LISTENER`] meanwhile.
fn responds(member: &mut Member, release: Release, command: &str) -> bool {
    let (endpoint, started) = (member.client_address(), Instant::now());
    let words = [b"endpoint".to_vec(), command.as_bytes().to_vec()];
    let server = member.server.as_mut().expect("it was started");
    let (mut errors, earlier) = (String::new(), server.read_log().matches(WRONG_LISTENER).count());
    loop {
        // Connecting first saves time: after a failure `etcdctl` waits for a second.
        if TcpStream::connect(&endpoint).is_ok() {
            let outcome = Process::start(release, &endpoint, &words, b"").join();
            if outcome.exit == "0" || server.read_log().matches(WRONG_LISTENER).count() > earlier {
                return outcome.exit == "0";
            }
            errors = outcome.errors;
        }
        std::thread::sleep(Duration::from_millis(5));
        assert!(
            server.is_alive() && started.elapsed() < START_LIMIT,
            "the server does not respond: {errors}\nits log:\n{}",
            server.read_log()
        );
    }
}

fn new_member() -> Member {
    Member::temporary("m0", env!("CARGO_TARGET_TMPDIR").as_ref()).unwrap()
}

/// A server or a cluster, with the state of the script that runs against it.
pub struct Side {
    /// The release whose `etcdctl` is used.
    release: Release,
    binary: PathBuf,
    members: Vec<Member>,
    /// The address of the single member, or those of all initial members.
    endpoint: String,
    pub leases: BTreeMap<String, i64>,
    revisions: BTreeMap<String, i64>,
    /// The ids of all members that the cluster has had, by name.
    ids: BTreeMap<String, u64>,
    /// Values of this cluster, and the placeholders for them.
    names: Vec<(String, String)>,
    pub background: BTreeMap<String, (Call, Process)>,
}

impl Side {
    fn new(
        release: Release,
        binary: PathBuf,
        members: Vec<Member>,
        initial_members: usize,
    ) -> Self {
        let endpoints: Vec<String> =
            members.iter().take(initial_members).map(Member::client_address).collect();
        Self {
            release,
            binary,
            endpoint: endpoints.join(","),
            members,
            leases: BTreeMap::new(),
            revisions: BTreeMap::new(),
            ids: BTreeMap::new(),
            names: Vec::new(),
            background: BTreeMap::new(),
        }
    }

    /// Starts a single member with certificates in its directory. It accepts clients with and
    /// without TLS.
    pub fn start(release: Release, binary: PathBuf) -> Self {
        let attempt = |_| {
            let member = new_member();
            let authority = Authority::new(&member.dir, "ca");
            for name in ["server", "root", "ada"] {
                authority.issue(name);
            }
            let mut side = Self::new(release, binary.clone(), vec![member], 1);
            side.launch().then_some(side)
        };
        (0..STARTS_MAX).find_map(attempt).expect(WRONG_LISTENER)
    }

    /// Starts the single member, after killing it if it runs. Returns false if it must be started
    /// again; see [`WRONG_LISTENER`].
    pub fn launch(&mut self) -> bool {
        let (endpoint, dir) = (self.members[0].client_address(), self.members[0].dir.display());
        self.members[0].flags = vec![
            format!("--listen-client-urls=http://{endpoint},https://{endpoint}"),
            format!("--cert-file={dir}/server.crt"),
            format!("--key-file={dir}/server.key"),
            format!("--trusted-ca-file={dir}/ca.pem"),
            "--client-cert-auth".to_owned(),
        ];
        self.members[0].start(support::command(&self.binary), SAME_IDENTITY).unwrap();
        responds(&mut self.members[0], self.release, "health")
    }

    /// Starts a cluster of three.
    pub fn start_cluster(release: Release, binary: PathBuf) -> Self {
        let mut members: Vec<Member> = (0..MEMBERS_MAX).map(|_| new_member()).collect();
        members[..INITIAL_MEMBERS]
            .sort_by_key(|member| member_id(&Urls::parse(&member.peer_url()).unwrap(), "etcdctl"));
        let mut side = Self::new(release, binary, members, INITIAL_MEMBERS);
        for (n, member) in side.members.iter_mut().enumerate() {
            member.name = format!("m{n}");
        }
        let initial = revd_launcher::initial_cluster(&side.members[..INITIAL_MEMBERS]);
        for n in 0..INITIAL_MEMBERS {
            side.spawn_member(n, &initial, "new");
        }
        side.members.iter_mut().take(INITIAL_MEMBERS).for_each(|it| wait(it, release, "health"));
        side.learn_names();
        side
    }

    fn spawn_member(&mut self, n: usize, initial: &str, state: &str) {
        let state = format!("--initial-cluster-state={state}");
        let flags = [&state, "--initial-cluster-token=etcdctl", "--logger=zap"];
        self.members[n].initial_cluster = initial.to_owned();
        self.members[n].start(support::command(&self.binary), &flags).unwrap();
    }

    /// The peer URLs, with their names in scripts.
    fn peers(&self) -> impl Iterator<Item = (String, String)> {
        self.members.iter().enumerate().map(|(n, member)| (format!("PEER{n}"), member.peer_url()))
    }

    /// Starts a member that was added to the cluster.
    pub fn enter(&mut self, n: usize) {
        let listed = self.listed().expect("a cluster lists its members").1;
        let own = self.members[n].peer_url();
        let entry = |(name, url): &(String, String)| match *url == own {
            true => format!("m{n}={url}"),
            false => format!("{name}={url}"),
        };
        let initial: Vec<String> =
            listed.iter().map(|(_, name, url)| entry(&(name.clone(), url.clone()))).collect();
        self.spawn_member(n, &initial.join(","), "existing");
        // `endpoint health` fails on a learner.
        wait(&mut self.members[n], self.release, "status");
    }

    /// Transfers the leadership to a member.
    pub fn lead(&mut self, n: usize) {
        let id = self.ids[&format!("m{n}")];
        let words = ["move-leader".to_owned(), format!("{id:x}")];
        let words: Vec<Vec<u8>> = words.into_iter().map(String::into_bytes).collect();
        let start = Instant::now();
        while self.leader() != Some(id) {
            drop(Process::start(self.release, &self.endpoint, &words, b"").join());
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "m{n} of {} does not lead",
                self.binary.display()
            );
        }
    }

    /// The leader, if all initial members agree on one.
    fn leader(&self) -> Option<u64> {
        let mut leaders = Vec::new();
        for endpoint in self.endpoint.split(',') {
            let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).unwrap();
            let status = runtime().block_on(async {
                let mut client = MaintenanceClient::new(endpoint.connect().await.ok()?);
                client.status(StatusRequest {}).await.ok()
            });
            leaders.push(status?.into_inner().leader);
        }
        leaders.dedup();
        (leaders.len() == 1).then(|| leaders[0])
    }

    /// The id of the cluster, and its members.
    fn listed(&self) -> Option<(u64, Vec<Listed>)> {
        for endpoint in self.endpoint.split(',') {
            let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).unwrap();
            let list = runtime().block_on(async {
                let mut client = ClusterClient::new(endpoint.connect().await.ok()?);
                client.member_list(MemberListRequest::default()).await.ok()
            });
            let Some(list) = list.map(tonic::Response::into_inner) else { continue };
            let members = list.members.into_iter();
            let members = members.map(|m| (m.id, m.name, m.peer_urls[0].clone())).collect();
            return Some((list.header.expect("a header").cluster_id, members));
        }
        None
    }

    /// Updates the placeholders for ids and addresses.
    pub fn learn_names(&mut self) {
        if self.members.len() == 1 {
            return;
        }
        let Some((cluster, listed)) = self.listed() else { return };
        for (n, member) in self.members.iter().enumerate() {
            let url = member.peer_url();
            if let Some((id, ..)) = listed.iter().find(|(.., listed)| *listed == url) {
                self.ids.insert(format!("m{n}"), *id);
            }
        }
        let ids = self.ids.iter().map(|(name, id)| (*id, format!("<{name}>")));
        let all: Vec<(u64, String)> = ids.chain([(cluster, "<CLUSTER>".to_owned())]).collect();
        // Some commands pad ids to 16 characters.
        let padded = all.iter().flat_map(|(id, name)| {
            ["Member ", "cluster "]
                .map(|word| (format!("{word}{id:>16x}"), format!("{word}{name}")))
        });
        let padded: Vec<(String, String)> = padded.collect();
        let numbers = all.into_iter();
        let numbers = numbers
            .flat_map(|(id, name)| [(format!("{id:x}"), name.clone()), (id.to_string(), name)]);
        let peers = self.peers().map(|(name, url)| (url, name));
        let members = self.members.iter().enumerate();
        let endpoints =
            members.map(|(n, member)| (member.client_address(), format!("ENDPOINT{n}")));
        self.names = numbers.chain(padded).chain(peers).chain(endpoints).collect();
        self.names.sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
    }

    /// Raises the alarm NOSPACE over gRPC.
    pub fn raise_alarm(&mut self) {
        let server = self.members[0].server.as_mut().expect("it runs");
        runtime().block_on(async {
            let channel = server.connect().await;
            let mut cluster = ClusterClient::new(channel.clone());
            let list = cluster.member_list(MemberListRequest::default()).await.unwrap();
            let member_id = list.into_inner().members[0].id;
            let (action, alarm) = (AlarmAction::Activate as i32, AlarmType::Nospace as i32);
            let request = AlarmRequest { action, member_id, alarm };
            MaintenanceClient::new(channel).alarm(request).await.unwrap();
        });
    }

    pub fn facts<'a>(&'a self, command: &'a str) -> Facts<'a> {
        Facts { endpoint: &self.endpoint, leases: &self.leases, names: &self.names, command }
    }

    pub fn run(&mut self, call: &Call) -> Outcome {
        self.spawn(call).join()
    }

    /// Repeats a command until it succeeds or [`WAIT_TIMEOUT`] has passed.
    pub fn run_with_retry(&mut self, call: &Call) -> Outcome {
        let start = Instant::now();
        loop {
            let outcome = self.run(call);
            if outcome.exit == "0" || start.elapsed() > WAIT_TIMEOUT {
                return outcome;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn begin(&mut self, name: &str, call: &Call) {
        let process = self.spawn(call);
        let earlier = self.background.insert(name.to_owned(), (call.clone(), process));
        assert!(earlier.is_none(), "two commands are called {name}");
    }

    pub fn background(&mut self, name: &str) -> &mut (Call, Process) {
        self.background.get_mut(name).expect("the script started it")
    }

    fn spawn(&self, call: &Call) -> Process {
        let words: Vec<Vec<u8>> = call.words.iter().map(|word| self.fill_in(word)).collect();
        Process::start(self.release, &self.endpoint, &words, &self.fill_in(&call.input))
    }

    /// Expands the variables in a text. If several names match, the longest wins.
    pub fn fill_in(&self, text: &[u8]) -> Vec<u8> {
        let leases = self.leases.iter().map(|(name, id)| (name.as_str(), format!("{id:x}")));
        let revisions = self.revisions.iter();
        let revisions = revisions.map(|(name, revision)| (name.as_str(), revision.to_string()));
        let dir = self.members[0].dir.to_string_lossy().into_owned();
        let places = [("ENDPOINT", self.endpoint.clone()), ("DIR", dir)];
        let ids = self.ids.iter().map(|(name, id)| (name.as_str(), format!("{id:x}")));
        let members = self.members.iter().enumerate();
        let endpoints =
            members.map(|(n, member)| (format!("ENDPOINT{n}"), member.client_address()));
        let addresses: Vec<(String, String)> = self.peers().chain(endpoints).collect();
        let addresses = addresses.iter().map(|(name, text)| (name.as_str(), text.clone()));
        let members = ids.chain(addresses);
        let mut values: Vec<(&str, String)> =
            leases.chain(revisions).chain(places).chain(members).collect();
        values.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        let Ok(text) = std::str::from_utf8(text) else { return text.to_vec() };
        let fill =
            |text: String, (name, value): &(&str, String)| text.replace(&format!("${name}"), value);
        values.iter().fold(text.to_owned(), fill).into_bytes()
    }

    pub fn note_revision(&mut self, name: &str, plus: i64) -> i64 {
        let call = ["get", "no such key", "-w", "json"].map(|word| word.as_bytes().to_vec());
        let response = Process::start(self.release, &self.endpoint, &call, b"").join().output;
        let revision = number_after(&response, "\"revision\":").expect("a header has a revision");
        self.revisions.insert(name.to_owned(), revision + plus);
        revision
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// The id in the output of `lease grant`, in any output format.
pub fn chosen_lease(response: &str) -> Option<i64> {
    let in_words = || {
        let id = response.strip_prefix("lease ")?.get(..16)?;
        i64::from_str_radix(id, 16).ok()
    };
    let in_json = || number_after(response, "\"ID\":");
    let in_fields = || number_after(response, "\"ID\" : ");
    in_words().or_else(in_json).or_else(in_fields)
}

fn number_after(text: &str, label: &str) -> Option<i64> {
    let (_, rest) = text.split_once(label)?;
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    rest[..end].parse().ok()
}
