//! Starts, monitors and kills the revd or etcd processes under test. Each listens on loopback and
//! has its own data directory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use revd_launcher::{Member, Process, command};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;

/// The timeout for a server to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Where the servers' logs go: to memory if possible, so that they do not count as disk writes.
pub(super) fn log_base() -> PathBuf {
    Some(PathBuf::from("/dev/shm")).filter(|dir| dir.is_dir()).unwrap_or_else(std::env::temp_dir)
}

/// A new directory for the data of members.
pub(super) fn data_base(base: &Path) -> Result<TempDir, String> {
    TempDir::with_prefix_in("loadtest-", base)
        .map_err(|e| format!("cannot create a directory in {}: {e}", base.display()))
}

/// Puts a member's data into `dir`, and raises its quota to 8 GiB.
pub(super) fn configure(member: &mut Member, dir: &TempDir) {
    member.data_dir = dir.path().join(&member.name);
    member.flags.push("--quota-backend-bytes=8589934592".to_owned());
}

/// Waits until a member that was started accepts connections.
pub(super) fn wait_until_listening(member: &mut Member) -> Result<(), String> {
    let address = member.client_address();
    let process = member.server.as_mut().expect("it was started");
    process.wait_until_listening(&address, START_TIMEOUT, crate::interrupt::check)
}

/// A single-member cluster of revd or etcd. Dropping it kills the process and removes the data.
pub struct Server {
    program: PathBuf,
    /// The configuration for the next launch, and the process.
    pub member: Member,
    /// `host:port` for clients.
    pub address: String,
    _dir: TempDir,
}

impl Server {
    /// Configures a server with an empty directory below `base`, without launching it.
    ///
    /// # Errors
    /// If a directory cannot be created, or no port is free.
    pub fn new(program: &Path, base: &Path) -> Result<Self, String> {
        let (mut member, dir) = (Member::temporary("m0", &log_base())?, data_base(base)?);
        configure(&mut member, &dir);
        Ok(Self {
            program: program.to_owned(),
            address: member.client_address(),
            member,
            _dir: dir,
        })
    }

    /// Configures and launches a server.
    ///
    /// # Errors
    /// As [`Server::new`] and [`Server::launch`].
    pub fn start(program: &Path, base: &Path) -> Result<Self, String> {
        let mut server = Self::new(program, base)?;
        server.launch()?;
        Ok(server)
    }

    /// Starts the process of a new or killed server, and waits until it listens.
    ///
    /// # Errors
    /// If the server cannot be started, exits, or does not listen in time.
    pub fn launch(&mut self) -> Result<(), String> {
        self.launch_with(command(&self.program))
    }

    /// As [`Server::launch`], with a command that executes the server.
    ///
    /// # Errors
    /// As [`Server::launch`].
    pub fn launch_with(&mut self, command: Command) -> Result<(), String> {
        self.member.start(command, &[])?;
        wait_until_listening(&mut self.member)
    }

    /// Kills the process, and waits for its exit.
    pub fn kill(&mut self) {
        self.member.server = None;
    }

    /// The process id.
    ///
    /// # Panics
    /// If the server has not been launched since it was configured or killed.
    pub fn id(&self) -> u32 {
        self.member.server.as_ref().map(Process::id).expect("the server was launched")
    }

    /// The CPU time of the server so far.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn cpu_time(&self) -> Result<Duration, String> {
        cpu_time(self.id())
    }

    /// The peak resident memory of the server, in bytes.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn peak_memory(&self) -> Result<u64, String> {
        memory(self.id(), "VmHWM:")
    }

    /// The resident memory of the server in bytes, including mapped files.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn resident_memory(&self) -> Result<u64, String> {
        memory(self.id(), "VmRSS:")
    }

    /// The resident memory of the server in bytes, without mapped files.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn anonymous_memory(&self) -> Result<u64, String> {
        anonymous_memory(self.id())
    }
}

/// Raises the limit on open files of this process, which the servers inherit.
///
/// # Errors
/// If the hard limit is lower. The message ends with `remedy`.
pub fn allow_open_files(needed: u64, remedy: &str) -> Result<(), String> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    setrlimit(Resource::Nofile, Rlimit { current: Some(needed), ..limit })
        .map_err(|error| format!("cannot allow {needed} open files: {error}; {remedy}"))
}

/// The CPU time of a process so far.
///
/// # Errors
/// If the process has exited.
pub fn cpu_time(process: u32) -> Result<Duration, String> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))
        .map_err(|e| format!("process {process} is gone: {e}"))?;
    // The name in parentheses may have spaces. The user and system ticks are the 12th and 13th
    // fields after it.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let tick = |n: usize| fields.get(n).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    let per_second = rustix::param::clock_ticks_per_second();
    Ok(Duration::from_secs_f64((tick(11) + tick(12)) as f64 / per_second as f64))
}

/// The resident memory of a process in bytes, without mapped files.
///
/// # Errors
/// If the process has exited.
pub fn anonymous_memory(process: u32) -> Result<u64, String> {
    memory(process, "RssAnon:")
}

/// A memory figure from a process's `status`, in bytes.
fn memory(process: u32, field: &str) -> Result<u64, String> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))
        .map_err(|e| format!("process {process} is gone: {e}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|rest| rest.split_whitespace().next()).and_then(|n| n.parse().ok());
    kib.map(|kib: u64| kib * 1024).ok_or_else(|| format!("process {process} shows no {field}"))
}
