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

use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

pub use revd_launcher::command;
use revd_launcher::{Member, Process, ServerHandle};
use rustix::process::Signal;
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

/// The `revd` of this build.
pub fn revd() -> Command {
    command(env!("CARGO_BIN_EXE_revd"))
}

/// The command for `revctl`, with timeouts that suffice on a busy machine.
pub fn revctl() -> Command {
    let mut command = command(env!("CARGO_BIN_EXE_revctl"));
    command.args(etcds::LONG_TIMEOUTS);
    command
}

/// Returns a port that stays free before the server starts and while the server is down.
pub fn free_port() -> u16 {
    revd_launcher::free_port().unwrap()
}

/// A running server.
pub struct Server {
    process: Process,
    pub client_url: String,
}

impl ServerHandle for Server {
    fn new(process: Process, client_url: String) -> Self {
        Self { process, client_url }
    }
}

impl std::ops::Deref for Server {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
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
    pub fn start_on(ports: (u16, u16), command: Command, dir: &Path, more: &[&str]) -> Self {
        let mut member = Member::<Self>::new("m0", ports, dir);
        member.start(command, more).unwrap();
        member.server.take().unwrap()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    /// Connects, retrying until the server listens.
    pub async fn connect(&mut self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client_url.clone()).expect("a valid URL");
        let start = Instant::now();
        loop {
            if let Ok(channel) = endpoint.connect().await {
                return channel;
            }
            let ended = self.process.exit_status();
            assert!(
                ended.is_none() && start.elapsed() < START_LIMIT,
                "the server does not listen ({ended:?}); its log:\n{}",
                self.read_log()
            );
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Waits until the log output contains `text`, and returns the last matching line.
    pub async fn logs(&mut self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let log = self.read_log();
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
            if let Some(status) = self.process.exit_status() {
                return (status, self.read_log());
            }
            assert!(
                start.elapsed() < cluster::WAIT_TIMEOUT,
                "it still runs; its log:\n{}",
                self.read_log()
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills the process with SIGKILL.
    pub fn kill(self) {
        drop(self);
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub fn terminate(mut self) -> ExitStatus {
        self.process.stop(Signal::TERM).unwrap()
    }
}
