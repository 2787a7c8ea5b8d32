//! Starts revd the way kubeadm, kops, Talos and other distributions start etcd, and runs the checks
//! that they run afterwards.
//!
//! Each YAML file in this directory has the command lines, environment variables and files of one
//! distribution. The test substitutes its own directories and ports, replaces `IP` with 127.0.0.1,
//! and generates the certificates and keys. With `first: etcd`, etcd runs first, and revd then
//! starts on its data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{
    AlarmRequest, DefragmentRequest, MemberListRequest, PutRequest, RangeRequest, StatusRequest,
};
use revd_net::tls::Dialler;
use revd_requires::requires;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;

use crate::support::certificates::{Authority, channel};
use crate::support::etcds::Release;
use crate::support::{self, free_port, scratch};

const REVD: &str = env!("CARGO_BIN_EXE_revd");

/// The timeout for a check.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The directories in which the distributions keep certificates and keys.
const PKI_DIRS: &[&str] = &[
    "/etc/kubernetes",
    "/opt/bitnami/etcd/certs",
    "/system/secrets",
    "/var/lib/rancher/rke2/server/tls",
];

/// A key for signing JSON Web Tokens.
const TOKEN_KEY: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/crates/server/src/auth/jwt/examples/rsa.pem");

/// One server process of a distribution.
struct Process {
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
}

struct Distribution {
    who: String,
    ports: BTreeMap<String, u16>,
    once: Vec<String>,
    processes: Vec<Process>,
    checks: Vec<String>,
    /// Whether the client port uses TLS.
    is_secure: bool,
    /// The binary for the first start. Restarts always use revd.
    first: PathBuf,
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(|text| text.as_str().unwrap().to_owned()).collect()
}

fn pairs(value: &Value) -> impl Iterator<Item = (String, String)> {
    let pairs = value.as_object().into_iter().flatten();
    pairs.map(|(name, text)| (name.clone(), text.as_str().unwrap().to_owned()))
}

impl Distribution {
    /// Reads a distribution's YAML file, and writes its configuration files under `root`.
    fn read(path: &Path, root: &Path) -> Distribution {
        let text = std::fs::read_to_string(path).unwrap().replace("IP", "127.0.0.1");
        let data: Value = serde_saphyr::from_str(&text).unwrap();
        let numbers = data["ports"].as_object().unwrap();
        let numbers = numbers.iter().map(|(name, port)| (name.clone(), port.as_u64().unwrap()));
        let numbers: Vec<(String, u64, u16)> =
            numbers.map(|(name, port)| (name, port, free_port())).collect();
        let dir = data["data"].as_str().unwrap();
        let adapt = |text: &str| {
            let mut text = text.replace(dir, root.join("data").to_str().unwrap());
            // Test servers must listen only on the loopback address.
            text = text.replace("0.0.0.0", "127.0.0.1");
            // Two steps, because a port that is to be replaced may be a prefix of a free port.
            for (name, port, _) in &numbers {
                text = text.replace(&format!(":{port}"), &format!(":<{name}>"));
            }
            for (name, _, free) in &numbers {
                text = text.replace(&format!("<{name}>"), &free.to_string());
            }
            for dir in PKI_DIRS {
                text = text.replace(dir, root.join("pki").to_str().unwrap());
            }
            text
        };
        let shared: Vec<(String, String)> = pairs(&data["shared"]).collect();
        let processes = data["processes"].as_array().unwrap().iter().map(|process| {
            for (name, text) in pairs(&process["files"]) {
                let lines = text.lines().map(|line| adapt(line) + "\n");
                std::fs::create_dir_all(root.join("data")).unwrap();
                std::fs::write(root.join("data").join(name), lines.collect::<String>()).unwrap();
            }
            let arguments = texts(&process["arguments"]);
            let variables = pairs(&process["environment"]).chain(shared.clone());
            Process {
                arguments: arguments.iter().map(|a| adapt(a)).collect(),
                environment: variables.map(|(name, text)| (name, adapt(&text))).collect(),
            }
        });
        Distribution {
            who: data["who"].as_str().unwrap().to_owned(),
            processes: processes.collect(),
            ports: numbers.into_iter().map(|(name, _, free)| (name, free)).collect(),
            once: texts(&data["once"]),
            checks: texts(&data["asks"]),
            is_secure: text.contains("https://"),
            first: match data["first"] == "etcd" {
                true => Release::Newest.program("etcd"),
                false => REVD.into(),
            },
        }
    }

    /// Generates the certificates and keys that the options name. Returns a dialler that uses them.
    fn certify(&self, root: &Path) -> Dialler {
        let authority = Authority::new(root, "ca");
        let pair = authority.issue("one");
        let files = std::fs::read_dir(root.join("data")).into_iter().flatten();
        let files = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
        let options = self.processes.iter().flat_map(|process| {
            process.arguments.iter().chain(process.environment.values()).cloned()
        });
        let pki = root.join("pki").display().to_string();
        for text in options.chain(files) {
            for path in text.split(['=', ',', ' ', '\n']).filter(|word| word.starts_with(&pki)) {
                let name = path.rsplit('/').next().unwrap();
                let made: &str = match name {
                    _ if name.contains("token") => TOKEN_KEY,
                    _ if name.contains("ca.") => &authority.file,
                    _ if name.contains("key") => &pair.key,
                    _ => &pair.cert,
                };
                std::fs::create_dir_all(Path::new(path).parent().unwrap()).unwrap();
                std::fs::copy(made, path).unwrap();
            }
        }
        pair.dialler(&authority.file)
    }

    /// The command of one process; `again` if it has been started before.
    fn command(&self, process: &Process, root: &Path, again: bool) -> Command {
        let is_given = |argument: &&String| {
            let name = argument.trim_start_matches('-').split('=').next().unwrap();
            !again || !self.once.iter().any(|once| once == name)
        };
        let mut command =
            support::command(if again { REVD.as_ref() } else { self.first.as_path() });
        command
            .env_clear()
            .envs(&process.environment)
            .args(process.arguments.iter().filter(is_given))
            .current_dir(root)
            .stdin(Stdio::null());
        command
    }
}

/// The running processes of a distribution. They are killed on drop.
struct Running<'a> {
    distribution: &'a Distribution,
    root: &'a Path,
    children: Vec<Child>,
    dialler: Dialler,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Running<'_> {
    fn start(&mut self, again: bool) {
        for (number, process) in self.distribution.processes.iter().enumerate() {
            let log = std::fs::File::options()
                .create(true)
                .append(true)
                .open(self.root.join(format!("log{number}")))
                .unwrap();
            let mut command = self.distribution.command(process, self.root, again);
            command.stdout(log.try_clone().unwrap()).stderr(log);
            self.children.push(command.spawn().unwrap());
        }
    }

    /// Stops all processes with a signal, and restarts them.
    fn again(&mut self, signal: rustix::process::Signal) {
        for child in &mut self.children {
            rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
        }
        for mut child in self.children.drain(..) {
            child.wait().unwrap();
        }
        self.start(true);
    }

    /// Runs a check, retrying until it passes: a member that has just started may have no leader
    /// yet.
    async fn run_check(&mut self, what: &str) {
        match what {
            "kill" => return self.again(rustix::process::Signal::KILL),
            "stop" => return self.again(rustix::process::Signal::TERM),
            _ => {}
        }
        let start = Instant::now();
        loop {
            let Err(error) = self.try_check(what).await else { return };
            let logs: String = (0..self.children.len())
                .map(|n| std::fs::read_to_string(self.root.join(format!("log{n}"))).unwrap())
                .collect();
            let is_alive =
                self.children.iter_mut().all(|child| child.try_wait().unwrap().is_none());
            assert!(
                is_alive && start.elapsed() < WAIT_TIMEOUT,
                "{}: {what}: {error}\n{logs}",
                self.distribution.who
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The URL of a port. No distribution uses TLS for metrics.
    fn url(&self, port: &str) -> String {
        let is_secure = self.distribution.is_secure && port != "metrics";
        let scheme = if is_secure { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.distribution.ports[port])
    }

    async fn try_check(&self, what: &str) -> Result<(), String> {
        if let Some(request) = what.strip_prefix("GET ") {
            let (port, path) = request.split_once(' ').unwrap();
            let url = self.url(port);
            let response =
                get(&self.dialler, &url, path).await.map_err(|error| error.to_string())?;
            let is_right = response.starts_with("HTTP/1.1 200");
            return if is_right { Ok(()) } else { Err(response) };
        }
        let channel = channel(&self.dialler, &self.url("client")).await;
        let channel = channel.map_err(|error| error.to_string())?;
        call(channel, what, self.distribution.processes.len())
            .await
            .map_err(|status| status.to_string())
    }
}

/// Makes one call, and checks the fields that the distributions use.
async fn call(channel: Channel, what: &str, members: usize) -> Result<(), tonic::Status> {
    let mut maintenance = MaintenanceClient::new(channel.clone());
    match what {
        "put" => {
            let mut kv = KvClient::new(channel);
            let (key, value) = (Bytes::from_static(b"health"), Bytes::from_static(b"good"));
            kv.put(PutRequest { key: key.clone(), value, ..Default::default() }).await?;
            let found = kv.range(RangeRequest { key, ..Default::default() }).await?.into_inner();
            assert_eq!(found.count, 1);
        }
        "members" => {
            let list =
                ClusterClient::new(channel).member_list(MemberListRequest::default()).await?;
            let list = list.into_inner().members;
            assert_eq!(list.len(), members);
            if list.iter().any(|member| member.client_urls.is_empty()) {
                return Err(tonic::Status::unavailable("a member is not announced yet"));
            }
        }
        "status" => {
            let status = maintenance.status(StatusRequest::default()).await?.into_inner();
            assert!(status.errors.is_empty() && !status.is_learner, "{status:?}");
            assert_eq!(status.leader, status.header.unwrap().member_id);
        }
        "alarms" => {
            let alarms = maintenance.alarm(AlarmRequest::default()).await?.into_inner();
            assert!(alarms.alarms.is_empty() && alarms.header.unwrap().member_id != 0);
        }
        "defragment" => drop(maintenance.defragment(DefragmentRequest::default()).await?),
        other => panic!("unknown check {other:?}"),
    }
    Ok(())
}

/// The whole response to a GET request, including its headers.
async fn get(dialler: &Dialler, url: &str, path: &str) -> std::io::Result<String> {
    let mut stream = dialler.dial(url).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = String::new();
    tokio::time::timeout(Duration::from_secs(15), stream.read_to_string(&mut response)).await??;
    Ok(response)
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn each_distribution_starts_revd_and_passes_its_checks() {
    start_all(|distribution| {
        distribution.first = REVD.into();
        true
    })
    .await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn distributions_start_revd_on_etcd_data() {
    start_all(|distribution| distribution.first != Path::new(REVD)).await;
}

/// Runs each distribution that `select` accepts. `select` may also modify it.
async fn start_all(select: fn(&mut Distribution) -> bool) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/distributions");
    let mut paths: Vec<_> = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).collect();
    paths.retain(|path| !path.ends_with("mod.rs"));
    paths.sort();
    assert!(paths.len() >= 13, "{paths:?}");
    for path in paths {
        let root = scratch();
        let mut distribution = Distribution::read(&path, root.path());
        if !select(&mut distribution) {
            continue;
        }
        let dialler = distribution.certify(root.path());
        let mut running = Running {
            distribution: &distribution,
            root: root.path(),
            children: Vec::new(),
            dialler,
        };
        running.start(false);
        for what in &distribution.checks {
            running.run_check(what).await;
        }
    }
}
