//! Starts, monitors and kills the revd or etcd processes under test. Each listens on loopback and
//! has its own data directory.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};

/// The timeout for a server to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The directory and the addresses of a member.
#[derive(Clone, Debug)]
pub struct Seat {
    /// The member's name in the cluster.
    pub name: String,
    /// The member's data directory.
    pub data: PathBuf,
    /// `host:port` for clients.
    pub address: String,
    /// `host:port` for other members.
    pub peer: String,
    /// The files of the certificate and key with which the member serves clients over TLS.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// Further flags.
    pub flags: Vec<String>,
}

impl Seat {
    /// A new member with a directory below `dir`, and with ports that are free at this moment.
    ///
    /// # Errors
    /// If loopback has no free port.
    pub fn new(name: &str, dir: &Path) -> Result<Self, String> {
        Ok(Self {
            name: name.to_owned(),
            data: dir.join(name),
            address: format!("127.0.0.1:{}", free_port()?),
            peer: format!("127.0.0.1:{}", free_port()?),
            certificate: None,
            flags: Vec::new(),
        })
    }

    /// The member's entry for `--initial-cluster`.
    pub fn founder(&self) -> String {
        format!("{}=http://{}", self.name, self.peer)
    }

    /// Starts the member, with this `--initial-cluster`. Does not wait until it
    /// listens.
    ///
    /// # Errors
    /// If the member cannot be started.
    pub fn start(
        &self,
        binary: &Path,
        initial_cluster: &str,
        state: &str,
    ) -> Result<Server, String> {
        let scheme = if self.certificate.is_some() { "https" } else { "http" };
        let (client, peer) =
            (format!("{scheme}://{}", self.address), format!("http://{}", self.peer));
        let mut command = Command::new(binary);
        if let Some((certificate, key)) = &self.certificate {
            command.arg("--cert-file").arg(certificate).arg("--key-file").arg(key);
        }
        command
            .args(["--name", &self.name, "--data-dir"])
            .arg(&self.data)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", initial_cluster, "--initial-cluster-state", state])
            .args(["--quota-backend-bytes", "8589934592"])
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = spawn(&mut command)?;
        Ok(Server { command, child, address: self.address.clone(), _dir: None })
    }
}

/// A running server that accepts etcd's flags.
pub struct Server {
    /// The command line, which a restart uses again.
    command: Command,
    child: Child,
    /// `host:port` for clients.
    pub address: String,
    /// The server's directory, if it has one of its own. It is removed when the server is dropped.
    _dir: Option<tempfile::TempDir>,
}

impl Server {
    /// Starts a server with an empty directory below `base`, and waits until it listens.
    ///
    /// # Errors
    /// If the server cannot be started, or does not listen in time.
    pub fn start(binary: &Path, base: &Path) -> Result<Self, String> {
        Self::start_with(binary, base, None)
    }

    /// As [`Server::start`], over TLS if there is a certificate with its key.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub fn start_with(
        binary: &Path,
        base: &Path,
        certificate: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, String> {
        let dir =
            tempfile::tempdir_in(base).map_err(|e| format!("cannot create a directory: {e}"))?;
        let seat = Seat { certificate, ..Seat::new("m0", dir.path())? };
        let mut server = seat.start(binary, &seat.founder(), "new")?;
        server._dir = Some(dir);
        server.wait_until_listening()?;
        Ok(server)
    }

    /// Kills the server.
    ///
    /// # Errors
    /// If the system call fails.
    pub fn kill(&mut self) -> Result<(), String> {
        self.child.kill().and_then(|()| self.child.wait()).map_err(|e| e.to_string())?;
        Ok(())
    }

    /// Restarts a killed server, and waits until it listens.
    ///
    /// # Errors
    /// If the server cannot be started, or does not listen in time.
    pub fn start_again(&mut self) -> Result<(), String> {
        self.child = spawn(&mut self.command)?;
        self.wait_until_listening()
    }

    /// Waits until the server accepts connections.
    ///
    /// # Errors
    /// If the server exits or the wait times out.
    pub fn wait_until_listening(&mut self) -> Result<(), String> {
        let start = Instant::now();
        while TcpStream::connect(&self.address).is_err() {
            let ended = self.child.try_wait().map_err(|e| e.to_string())?;
            if ended.is_some() || start.elapsed() > START_TIMEOUT {
                return Err(format!("the server does not listen on {}: {ended:?}", self.address));
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        Ok(())
    }

    /// The CPU time of the server so far.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn processor_time(&self) -> Result<Duration, String> {
        processor_time(self.child.id())
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the server.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn signal(&self, signal: Signal) -> Result<(), String> {
        let gone = || format!("process {} is gone", self.child.id());
        let id = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).ok_or_else(gone)?;
        rustix::process::kill_process(id, signal).map_err(|e| format!("{}: {e}", gone()))
    }

    /// The resident memory of the server in bytes, including mapped files.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn memory(&self) -> Result<u64, String> {
        memory(self.child.id(), "VmRSS:")
    }

    /// The peak resident memory of the server, in bytes.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn peak_memory(&self) -> Result<u64, String> {
        memory(self.child.id(), "VmHWM:")
    }

    /// The resident memory of the server in bytes, including mapped files.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn resident_memory(&self) -> Result<u64, String> {
        memory(self.child.id(), "VmRSS:")
    }

    /// The resident memory of the server in bytes, without mapped files.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn own_memory(&self) -> Result<u64, String> {
        own_memory(self.child.id())
    }
}

fn spawn(command: &mut Command) -> Result<Child, String> {
    command.spawn().map_err(|e| format!("cannot start {:?}: {e}", command.get_program()))
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may already have exited, which is harmless.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The CPU time of a process so far.
///
/// # Errors
/// If the process has exited.
pub fn processor_time(process: u32) -> Result<Duration, String> {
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
pub fn own_memory(process: u32) -> Result<u64, String> {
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

/// A port on loopback that is free at this moment.
///
/// # Errors
/// If there is none.
pub fn free_port() -> Result<u16, String> {
    let port = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    port.map(|address| address.port()).map_err(|e| format!("no free port: {e}"))
}

/// Whether a path is on an in-memory file system, where syncs are free.
pub fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: u64 = 0x0102_1994;
    const RAMFS_MAGIC: u64 = 0x8584_58f6;
    rustix::fs::statfs(path)
        .is_ok_and(|fs| [TMPFS_MAGIC, RAMFS_MAGIC].contains(&(fs.f_type as u64 & 0xffff_ffff)))
}
