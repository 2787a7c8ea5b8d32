//! Starts a revd or etcd cluster for a test, optionally with mutual TLS and authentication.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use revd_launcher::{Cluster, Member, Process};
use rustix::process::Signal;

use crate::support::certificates::Authority;
use crate::support::etcds::Release;
use crate::support::{self, free_port, scratch};

pub const REVCTL: &str = env!("CARGO_BIN_EXE_revctl");

/// The limit for anything that a test waits for.
pub const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Revd,
    Etcd,
    /// Debian's etcd 3.4, which has the v2 API. A test that uses it requires `etcd`.
    DebianEtcd,
}

impl Kind {
    /// The standard tier needs no etcd. The other tiers repeat its tests against etcd.
    pub fn is_tested(self) -> bool {
        self == Self::Revd || revd_sim::is_full_tier()
    }

    /// This server if the tier has it, and otherwise revd.
    pub fn or_revd(self) -> Self {
        if self.is_tested() { self } else { Self::Revd }
    }
}

/// revd, and the newest etcd if the tier has it.
pub fn kinds() -> impl Iterator<Item = Kind> {
    [Kind::Revd, Kind::Etcd].into_iter().filter(|kind| kind.is_tested())
}

/// What to start. Deployments of the same plan have the same ports, and therefore the same IDs.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    /// The client and peer port of each member.
    pub ports: Vec<(u16, u16)>,
    pub has_tls: bool,
    /// Whether authentication is enabled. The password of `root` is `secret`.
    pub has_users: bool,
    pub server_flags: Vec<String>,
}

impl Plan {
    pub fn new(kind: Kind, members: usize) -> Self {
        let ports = (0..members).map(|_| (free_port(), free_port())).collect();
        Self { kind, ports, has_tls: false, has_users: false, server_flags: Vec::new() }
    }

    pub fn secure(self) -> Self {
        Self { has_tls: true, has_users: true, ..self }
    }

    /// Starts all members, and waits until each serves requests.
    pub fn start(&self) -> Deployment {
        let scheme = if self.has_tls { "https" } else { "http" };
        let url = |(port, _): &(u16, u16)| format!("{scheme}://127.0.0.1:{port}");
        let endpoints: Vec<String> = self.ports.iter().map(url).collect();
        let mut it = Deployment {
            variables: vec![("ETCDCTL_ENDPOINTS", endpoints.join(","))],
            members: endpoints.iter().map(|_| None).collect(),
            plan: self.clone(),
            dir: scratch(),
            endpoints,
        };
        if self.has_tls {
            it.add_certificates();
        }
        (0..self.ports.len()).for_each(|member| it.start_member(member));
        (0..self.ports.len()).for_each(|member| it.wait_for_member(member));
        if self.kind == Kind::Etcd && !it.members.is_empty() {
            // Until then, which can take seconds, its snapshots have no version.
            wait_until("a new etcd has raised its storage version", || {
                !it.succeed(&["endpoint", "status", "-w=json"]).contains(r#""storageVersion":"3.5"#)
            });
        }
        if self.has_users {
            it.succeed(&["user", "add", "root:secret"]);
            it.succeed(&["auth", "enable"]);
            it.variables.push(("ETCDCTL_USER", "root:secret".to_owned()));
        }
        it
    }
}

/// A running cluster. Its directory has `mN/` and `mN.log` for each member, and with TLS `ca.pem`,
/// `client.crt` and `client.key`.
pub struct Deployment {
    pub plan: Plan,
    pub endpoints: Vec<String>,
    /// The `ETCDCTL_*` variables with which a client reaches the cluster.
    pub variables: Vec<(&'static str, String)>,
    pub members: Vec<Option<Process>>,
    /// Dropped after the processes.
    dir: tempfile::TempDir,
}

impl Deployment {
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn add_certificates(&mut self) {
        let authority = Authority::new(self.dir(), "ca");
        let (server, client) = (authority.issue("server"), authority.issue("client"));
        self.plan.server_flags.extend([
            format!("--cert-file={}", server.cert),
            format!("--key-file={}", server.key),
            format!("--trusted-ca-file={}", authority.file),
        ]);
        self.variables.extend([
            ("ETCDCTL_CACERT", authority.file),
            ("ETCDCTL_CERT", client.cert),
            ("ETCDCTL_KEY", client.key),
        ]);
    }

    pub fn start_member(&mut self, member: usize) {
        let program: PathBuf = match self.plan.kind {
            Kind::Revd => env!("CARGO_BIN_EXE_revd").into(),
            Kind::Etcd => Release::Newest.program("etcd"),
            Kind::DebianEtcd => Release::Debian.program("etcd"),
        };
        self.start_program(member, &program, &format!("m{member}"));
    }

    /// Starts a member with any server, on a data directory in the deployment's directory.
    pub fn start_program(&mut self, member: usize, program: &Path, data_dir: &str) {
        let new = |(n, ports): (usize, &_)| Member::new(&format!("m{n}"), *ports, self.dir());
        let members = self.plan.ports.iter().enumerate().map(new).collect();
        let mut cluster: Cluster = Cluster::with_members(program, self.dir(), members);
        cluster.flags = [&["--bcrypt-cost=4".to_owned()], &self.plan.server_flags[..]].concat();
        let own = &mut cluster.members[member];
        own.client_scheme = if self.plan.has_tls { "https" } else { "http" };
        own.data_dir = data_dir.into();
        own.log = self.dir().join(format!("{}.log", own.name));
        let mut command = support::command(program);
        command.current_dir(self.dir());
        cluster.start_command(member, command, &[]).unwrap();
        self.members[member] = cluster.members[member].server.take();
    }

    /// Waits until the member serves a linearizable read.
    pub fn wait_for_member(&self, member: usize) {
        let mut read = self.client();
        read.args(["get", "ready"]).env("ETCDCTL_ENDPOINTS", &self.endpoints[member]);
        let address = ("127.0.0.1", self.plan.ports[member].0);
        wait_until("the member serves", || {
            std::net::TcpStream::connect(address).is_ok() && read.output().unwrap().status.success()
        });
    }

    pub fn kill_member(&mut self, member: usize) {
        self.members[member] = None;
    }

    pub fn signal(&self, member: usize, signal: Signal) {
        self.members[member].as_ref().expect("it runs").signal(signal).unwrap();
    }

    /// A command that runs in the deployment's directory, with its variables and no other
    /// `ETCDCTL_*` variable.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = support::command(program.as_ref());
        command.current_dir(self.dir()).envs(self.variables.clone()).stdin(Stdio::null());
        command
    }

    pub fn revctl(&self, arguments: &[&str]) -> Output {
        self.command(REVCTL).args(arguments).output().unwrap()
    }

    /// The client that sets a test up and checks its effects: etcdctl if the tier has it, because
    /// it is independent of the code under test.
    pub fn client(&self) -> Command {
        match Kind::Etcd.is_tested() {
            true => self.command(Release::Newest.program("etcdctl")),
            false => self.command(REVCTL),
        }
    }

    /// Runs [`Deployment::client`] to set something up, and returns its standard output.
    pub fn succeed(&self, arguments: &[&str]) -> String {
        // On a busy machine, an unoptimized TLS handshake can exceed the default timeout.
        let timeouts = [("ETCDCTL_DIAL_TIMEOUT", "30s"), ("ETCDCTL_COMMAND_TIMEOUT", "30s")];
        let output = self.client().envs(timeouts).args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
