//! Shared test support. [`Server`] runs a server process on the loopback address, with its own
//! directory, and stops it by process id.

pub mod certificates;
pub mod cluster;
pub mod disk;
pub mod etcds;
pub mod http;
pub mod load;
pub mod proxies;
pub mod reverse_proxy;
pub mod system;
pub mod users;
pub mod v2;
pub mod writers;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tonic::transport::{Channel, Endpoint};

/// How long a server may take to accept its first connection.
const START_LIMIT: Duration = Duration::from_secs(20);

/// A directory for one test, on the disk of the build directory. Dropping it removes it.
pub fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory in the build directory")
}

/// A directory for Unix sockets, whose paths are too limited in length for `target` or `TMPDIR`.
pub fn socket_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/tmp").expect("a temporary directory")
}

/// A command that inherits none of the user's settings for etcd, S3, proxies or colours.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        let parts = ["ETCD", "AWS_", "_PROXY", "COLOR", "COLUMNS", "NOTIFY_SOCKET"];
        if parts.iter().any(|part| upper.contains(part)) {
            command.env_remove(name);
        }
    }
    command
}

/// The `revd` of this build.
pub fn revd() -> Command {
    command(env!("CARGO_BIN_EXE_revd"))
}

/// Returns an unused port. It is below the ephemeral port range, and no other test in this process
/// gets it, so it stays free before the server starts and while the server is down.
pub fn free_port() -> u16 {
    const FIRST: u32 = 12_000;
    const COUNT: u32 = 20_000;
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Concurrent test processes start at ports that are far apart.
    let start = std::process::id().wrapping_mul(7919);
    for _ in 0..COUNT {
        let turn = TAKEN.fetch_add(1, Ordering::Relaxed);
        let port = FIRST + start.wrapping_add(turn) % COUNT;
        let port = u16::try_from(port).expect("the range ends below 65,536");
        if can_bind(port) {
            return port;
        }
    }
    panic!("loopback has no free port from {FIRST} on");
}

/// Binds without listening. A child process that another test starts has a copy of the socket until
/// its exec, and a listening copy would accept the test's connection and fail the server's bind.
fn can_bind(port: u16) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().expect("a new socket");
    socket.set_reuseaddr(true).expect("TCP sockets have this option");
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}

/// A running server.
pub struct Server {
    child: Child,
    pub client_url: String,
    pub log: PathBuf,
}

impl Server {
    /// Starts the `revd` of this build on a data directory.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(revd(), dir, &[])
    }

    /// Starts a binary that accepts etcd's flags, or a wrapper command that runs one.
    pub fn start_with(command: Command, dir: &Path, more: &[&str]) -> Self {
        Self::start_on((free_port(), free_port()), command, dir, more)
    }

    /// Like [`Server::start_with`], but on fixed client and peer ports, so that a server can
    /// restart on them.
    pub fn start_on(ports: (u16, u16), mut command: Command, dir: &Path, more: &[&str]) -> Self {
        let client_url = format!("http://127.0.0.1:{}", ports.0);
        let peer_url = format!("http://127.0.0.1:{}", ports.1);
        let log = dir.join("server.log");
        let output = std::fs::OpenOptions::new().create(true).append(true).open(&log);
        let output = output.expect("a log file next to the data");
        let child = command
            .args(["--name", "m0", "--data-dir"])
            .arg(dir.join("data"))
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("m0={peer_url}")])
            .args(more)
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a second handle of the log"))
            .stderr(output)
            .spawn()
            .expect("the server binary runs");
        Self { child, client_url, log }
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).expect("the process is ours");
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.child.try_wait().expect("the child is ours").is_none()
    }

    /// Connects, retrying until the server listens.
    pub async fn connect(&mut self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client_url.clone()).expect("a valid URL");
        let start = Instant::now();
        loop {
            if let Ok(channel) = endpoint.connect().await {
                return channel;
            }
            let ended = self.child.try_wait().expect("the child can be asked");
            assert!(
                ended.is_none() && start.elapsed() < START_LIMIT,
                "the server does not listen ({ended:?}); its log:\n{}",
                std::fs::read_to_string(&self.log).unwrap_or_default()
            );
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Waits until the log output contains `text`, and returns the last matching line.
    pub async fn logs(&mut self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            if let Some(line) = log.lines().rev().find(|line| line.contains(text)) {
                return line.to_owned();
            }
            let is_running = self.is_alive() && start.elapsed() < cluster::WAIT_TIMEOUT;
            assert!(is_running, "{text:?} is not in the log:\n{log}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the process exits, and returns its status and log output.
    pub async fn ended(&mut self) -> (ExitStatus, String) {
        let start = Instant::now();
        loop {
            let log = || std::fs::read_to_string(&self.log).unwrap_or_default();
            if let Some(status) = self.child.try_wait().expect("the child can be asked") {
                return (status, log());
            }
            assert!(start.elapsed() < cluster::WAIT_TIMEOUT, "it still runs; its log:\n{}", log());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().expect("the child is ours");
        self.child.wait().expect("the child is ours");
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn terminate(mut self) -> ExitStatus {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
        self.child.wait().expect("the child is ours")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The log is deleted with the test's directory.
        if std::thread::panicking() {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            let end = &log[log.floor_char_boundary(log.len().saturating_sub(2_000))..];
            println!("{} ({:?}) logged last:\n{end}", self.client_url, self.child.try_wait());
        }
        // After `kill` and `terminate`, the process is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
