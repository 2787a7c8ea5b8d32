//! Tests revd as a drop-in replacement in Debian's etcd package: the package's systemd unit and
//! SysV init script start it, with the package's user and paths.
//!
//! systemd does not run in test environments, so the test emulates it. Each server runs in a mount
//! namespace in which revd is the package's binary and the package's directories belong to the
//! test.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use revd_api::etcdserverpb::MemberListRequest;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_launcher::OwnedChild;
use revd_requires::requires;
use tonic::transport::{Channel, Endpoint};

use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::cluster::{get, put};
use crate::support::{self, free_port, scratch};

const UNIT: &str = "/lib/systemd/system/etcd.service";

/// Mounts revd (`$1`) and the test directory (`$0`) over the package's paths, then runs the
/// remaining arguments.
const ARRANGE: &str = r#"
set -e
mount --bind "$0/state" /var/lib/etcd
mount --bind "$0/default" /etc/default/etcd
mount --bind "$0/run" /run
mount --bind "$1" /usr/bin/etcd
shift
exec "$@"
"#;

/// Exercises the SysV init script as an administrator would. `$0` is the client URL.
const SYSV: &str = r#"
set -e
await() { timeout 60 sh -c 'until etcdctl "$@"; do sleep 0.1; done' "$@"; }
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS="$0"
/etc/init.d/etcd start
await - put colour green
/etc/init.d/etcd status
/etc/init.d/etcd restart
await - get colour
/etc/init.d/etcd stop
! /etc/init.d/etcd status
"#;

/// A machine with Debian's package, as the server sees it.
struct Machine {
    dir: tempfile::TempDir,
    client_url: String,
}

impl Machine {
    fn new() -> Self {
        let dir = scratch();
        let state = dir.path().join("state");
        fs::create_dir_all(dir.path().join("run/systemd")).unwrap();
        fs::create_dir(&state).unwrap();
        let home = fs::metadata("/var/lib/etcd").unwrap();
        chown(&state, Some(home.uid()), Some(home.gid())).unwrap();
        fs::set_permissions(&state, Permissions::from_mode(0o700)).unwrap();
        let client_url = format!("http://127.0.0.1:{}", free_port());
        let peer_url = format!("http://127.0.0.1:{}", free_port());
        let settings = format!(
            "## Settings of the service\n\
             ETCD_LISTEN_CLIENT_URLS=\"{client_url}\"\n\
             ETCD_ADVERTISE_CLIENT_URLS='{client_url}'\n\n\
             ETCD_LISTEN_PEER_URLS={peer_url}\n\
             ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url}\n\
             ETCD_INITIAL_CLUSTER=\"\"\n\
             DAEMON_ARGS=\"--log-level debug --max-txn-ops=200\"\n"
        );
        fs::write(dir.path().join("default"), settings).unwrap();
        Self { dir, client_url }
    }

    /// A command that runs on this machine. `options` are passed to `unshare`.
    fn command(&self, options: &[&str], words: &[&str]) -> Command {
        let mut command = support::command("unshare");
        command.arg("--mount").args(options).args(["sh", "-c", ARRANGE]);
        command.arg(self.dir.path()).arg(env!("CARGO_BIN_EXE_revd")).args(words);
        command.stdin(Stdio::null());
        command
    }

    /// Starts the service as systemd does, and waits for its readiness notification.
    fn start(&self, service: &Service) -> OwnedChild {
        let path = self.dir.path().join("run/systemd/notify");
        let _ = fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o777)).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let [user, group] = ["--reuid", "--regid"].map(|flag| format!("{flag}={}", service.user));
        let mut words = vec!["setpriv", &user, &group, "--init-groups"];
        words.extend(service.words.iter().map(String::as_str));
        let log = fs::File::create(self.dir.path().join("log")).unwrap();
        let child = self
            .command(&[], &words)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("NOTIFY_SOCKET", "/run/systemd/notify")
            .envs(service.environment.iter().map(|(name, value)| (name, value)))
            .stderr(log)
            .spawn()
            .unwrap();
        let running = OwnedChild(child);
        let mut message = [0; 64];
        let length = socket.recv(&mut message).unwrap_or_else(|error| {
            panic!("{error}: {}", fs::read_to_string(self.dir.path().join("log")).unwrap())
        });
        assert_eq!(&message[..length], b"READY=1\n");
        running
    }

    async fn connect(&self) -> Channel {
        Endpoint::from_shared(self.client_url.clone()).unwrap().connect().await.unwrap()
    }
}

/// Stops the process as systemd does, and returns the signal that terminated it.
fn stop(mut process: OwnedChild) -> Option<i32> {
    let pid = rustix::process::Pid::from_child(&process.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    process.0.wait().unwrap().signal()
}

/// The user, environment and command line of a systemd unit.
#[derive(Default)]
struct Service {
    user: String,
    environment: Vec<(String, String)>,
    words: Vec<String>,
}

impl Service {
    /// Parses as much of a unit and its environment file as Debian's unit needs.
    fn read(unit: &str, variables: &str, host: &str) -> Self {
        let mut service = Self::default();
        let settings = || unit.lines().filter_map(|line| line.split_once('='));
        for (key, value) in settings() {
            match key {
                "User" => service.user = value.to_owned(),
                "Environment" => service.set(&value.replace("%H", host)),
                "Type" => assert_eq!(value, "notify"),
                _ => {}
            }
        }
        // Variables from the file replace those of the unit.
        variables.lines().filter(|line| !line.starts_with('#')).for_each(|line| service.set(line));
        let command = settings().find(|(key, _)| *key == "ExecStart").unwrap().1;
        for word in command.split_whitespace() {
            match word.strip_prefix('$') {
                // A variable that stands as a whole word expands to zero or more words.
                Some(name) => {
                    let value = service.environment.iter().rfind(|(set, _)| set == name);
                    let value = value.map_or(String::new(), |(_, value)| value.clone());
                    service.words.extend(value.split_whitespace().map(str::to_owned));
                }
                None => service.words.push(word.to_owned()),
            }
        }
        service
    }

    fn set(&mut self, line: &str) {
        let Some((name, value)) = line.split_once('=') else { return };
        let value = value.trim().trim_matches(['"', '\'']);
        self.environment.push((name.trim().to_owned(), value.to_owned()));
    }
}

#[requires(etcd_service, mounts)]
#[tokio::test]
async fn debians_unit_starts_revd_and_stops_it() {
    let machine = Machine::new();
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let unit = fs::read_to_string(UNIT).unwrap();
    let variables = fs::read_to_string(machine.dir.path().join("default")).unwrap();
    let service = Service::read(&unit, &variables, host.trim());
    assert!(service.words.len() > 3, "{:?}", service.words);

    let running = machine.start(&service);
    // Ready means that the first call succeeds.
    let channel = machine.connect().await;
    put(&mut KvClient::new(channel.clone()), "colour", "green").await.unwrap();
    let list = MemberListRequest { linearizable: true };
    let list = ClusterClient::new(channel).member_list(list).await.unwrap().into_inner();
    assert_eq!(list.members[0].name, host.trim());
    let owner = fs::metadata("/var/lib/etcd").unwrap().uid();
    let process = fs::metadata(format!("/proc/{}", running.0.id())).unwrap();
    let data = fs::metadata(machine.dir.path().join("state/default")).unwrap();
    assert_eq!((process.uid(), data.uid(), data.mode() & 0o777), (owner, owner, 0o700));
    // systemd counts this as a clean exit, so `Restart=on-abnormal` leaves the service down.
    assert_eq!(stop(running), Some(15));

    let running = machine.start(&service);
    let mut kv = KvClient::new(machine.connect().await);
    assert_eq!(get(&mut kv, "colour", false).await.as_deref(), Some("green"));
    assert_eq!(stop(running), Some(15));
}

#[requires(etcd, etcd_service, mounts)]
#[test]
fn debians_script_for_sysv_starts_revd_and_stops_it() {
    let machine = Machine::new();
    // The script stops every process of the binary, so it needs its own PID namespace.
    let options = ["--pid", "--fork", "--kill-child", "--mount-proc"];
    let output = machine
        .command(&options, &["sh", "-c", SYSV, &machine.client_url])
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let (printed, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{printed}\n{errors}");
    assert!(printed.contains("\ncolour\ngreen\n"), "{printed}\n{errors}");
}
