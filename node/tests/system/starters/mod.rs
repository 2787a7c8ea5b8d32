//! Starts revd as kubeadm, kops, Talos and others start etcd, and asks what they ask then.
//!
//! Each file in `starters/` has the command lines, variables and files of one of them. Directories
//! and ports are replaced by those of the test, `IP` by 127.0.0.1. The certificates and keys that
//! they name are made. With `first: etcd`, the first start is one of etcd, whose data revd takes
//! over.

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
use revd_requires::requires;
use revd_server::member::tls::Dialler;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;

use crate::support::certificates::{Authority, channel};
use crate::support::etcds::Release;
use crate::support::{free_port, scratch};

const REVD: &str = env!("CARGO_BIN_EXE_revd");

/// The longest wait for an answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Where the starters keep their certificates and keys.
const FOLDERS: &[&str] = &[
    "/etc/kubernetes",
    "/opt/bitnami/etcd/certs",
    "/system/secrets",
    "/var/lib/rancher/rke2/server/tls",
];

/// A key for tokens.
const TOKEN_KEY: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../server/src/auth/jwt/examples/rsa.pem");

/// One process of a starter.
struct Process {
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
}

struct Starter {
    who: String,
    ports: BTreeMap<String, u16>,
    once: Vec<String>,
    processes: Vec<Process>,
    asks: Vec<String>,
    /// Whether the port for clients has TLS.
    is_secure: bool,
    /// What is started first. Later starts are always those of revd.
    first: PathBuf,
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(|text| text.as_str().unwrap().to_owned()).collect()
}

fn pairs(value: &Value) -> impl Iterator<Item = (String, String)> {
    let pairs = value.as_object().into_iter().flatten();
    pairs.map(|(name, text)| (name.clone(), text.as_str().unwrap().to_owned()))
}

impl Starter {
    /// Reads the data of a starter, and writes its files below `root`.
    fn read(path: &Path, root: &Path) -> Starter {
        let text = std::fs::read_to_string(path).unwrap().replace("IP", "127.0.0.1");
        let data: Value = serde_saphyr::from_str(&text).unwrap();
        let numbers = data["ports"].as_object().unwrap();
        let numbers = numbers.iter().map(|(name, port)| (name.clone(), port.as_u64().unwrap()));
        let numbers: Vec<(String, u64, u16)> =
            numbers.map(|(name, port)| (name, port, free_port())).collect();
        let folder = data["data"].as_str().unwrap();
        let adapt = |text: &str| {
            let mut text = text.replace(folder, root.join("data").to_str().unwrap());
            // Nobody but this machine is to reach the servers of a test.
            text = text.replace("0.0.0.0", "127.0.0.1");
            // In two steps, since a free port may begin like a port that is to be replaced.
            for (name, port, _) in &numbers {
                text = text.replace(&format!(":{port}"), &format!(":<{name}>"));
            }
            for (name, _, free) in &numbers {
                text = text.replace(&format!("<{name}>"), &free.to_string());
            }
            for folder in FOLDERS {
                text = text.replace(folder, root.join("pki").to_str().unwrap());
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
        Starter {
            who: data["who"].as_str().unwrap().to_owned(),
            processes: processes.collect(),
            ports: numbers.into_iter().map(|(name, _, free)| (name, free)).collect(),
            once: texts(&data["once"]),
            asks: texts(&data["asks"]),
            is_secure: text.contains("https://"),
            first: match data["first"] == "etcd" {
                true => Release::Newest.program("etcd"),
                false => REVD.into(),
            },
        }
    }

    /// Makes the certificates and keys that the options name. Returns what dials with one of them.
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
        let mut command = Command::new(if again { REVD.as_ref() } else { self.first.as_path() });
        command
            .env_clear()
            .envs(&process.environment)
            .args(process.arguments.iter().filter(is_given))
            .current_dir(root)
            .stdin(Stdio::null());
        command
    }
}

/// The running processes of a starter. They are killed when this is dropped.
struct Running<'a> {
    starter: &'a Starter,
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
        for (number, process) in self.starter.processes.iter().enumerate() {
            let log = std::fs::File::options()
                .create(true)
                .append(true)
                .open(self.root.join(format!("log{number}")))
                .unwrap();
            let mut command = self.starter.command(process, self.root, again);
            command.stdout(log.try_clone().unwrap()).stderr(log);
            self.children.push(command.spawn().unwrap());
        }
    }

    /// Ends all processes by a signal, and starts them again.
    fn again(&mut self, signal: rustix::process::Signal) {
        for child in &mut self.children {
            rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
        }
        for mut child in self.children.drain(..) {
            child.wait().unwrap();
        }
        self.start(true);
    }

    /// Asks until the answer is right. A member that has just started may have no leader yet.
    async fn ask(&mut self, what: &str) {
        match what {
            "kill" => return self.again(rustix::process::Signal::KILL),
            "stop" => return self.again(rustix::process::Signal::TERM),
            _ => {}
        }
        let start = Instant::now();
        loop {
            let Err(error) = self.try_to_ask(what).await else { return };
            let logs: String = (0..self.children.len())
                .map(|n| std::fs::read_to_string(self.root.join(format!("log{n}"))).unwrap())
                .collect();
            let is_alive =
                self.children.iter_mut().all(|child| child.try_wait().unwrap().is_none());
            assert!(
                is_alive && start.elapsed() < PATIENCE,
                "{}: {what}: {error}\n{logs}",
                self.starter.who
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The URL of a port. None of the starters has TLS for metrics.
    fn url(&self, port: &str) -> String {
        let is_secure = self.starter.is_secure && port != "metrics";
        let scheme = if is_secure { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.starter.ports[port])
    }

    async fn try_to_ask(&self, what: &str) -> Result<(), String> {
        if let Some(request) = what.strip_prefix("GET ") {
            let (port, path) = request.split_once(' ').unwrap();
            let url = self.url(port);
            let answer = get(&self.dialler, &url, path).await.map_err(|error| error.to_string())?;
            let is_right = answer.starts_with("HTTP/1.1 200");
            return if is_right { Ok(()) } else { Err(answer) };
        }
        let channel = channel(&self.dialler, &self.url("client")).await;
        let channel = channel.map_err(|error| error.to_string())?;
        call(channel, what, self.starter.processes.len()).await.map_err(|status| status.to_string())
    }
}

/// Makes one call, and checks what the starters look at.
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
        other => panic!("no starter asks for {other:?}"),
    }
    Ok(())
}

/// The answer to a GET, with its head.
async fn get(dialler: &Dialler, url: &str, path: &str) -> std::io::Result<String> {
    let mut stream = dialler.dial(url).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = String::new();
    tokio::time::timeout(Duration::from_secs(15), stream.read_to_string(&mut answer)).await??;
    Ok(answer)
}

#[tokio::test]
async fn each_starter_starts_revd_and_gets_what_it_asks_for() {
    start_all(|starter| {
        starter.first = REVD.into();
        true
    })
    .await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn starters_start_revd_on_the_data_of_etcd() {
    start_all(|starter| starter.first != Path::new(REVD)).await;
}

/// Runs each starter that `select` accepts, as `select` leaves it.
async fn start_all(select: fn(&mut Starter) -> bool) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/starters");
    let mut paths: Vec<_> = std::fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()).collect();
    paths.retain(|path| !path.ends_with("mod.rs"));
    paths.sort();
    assert!(paths.len() >= 13, "{paths:?}");
    for path in paths {
        let root = scratch();
        let mut starter = Starter::read(&path, root.path());
        if !select(&mut starter) {
            continue;
        }
        let dialler = starter.certify(root.path());
        let mut running =
            Running { starter: &starter, root: root.path(), children: Vec::new(), dialler };
        running.start(false);
        for what in &starter.asks {
            running.ask(what).await;
        }
    }
}
