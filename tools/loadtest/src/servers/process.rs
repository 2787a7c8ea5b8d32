//! Starts, monitors and kills the revd or etcd processes under test. Each listens on loopback and
//! has its own data directory.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};

/// The timeout for a server to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The directory and the addresses of a member.
#[derive(Clone, Debug)]
pub struct MemberConfig {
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

impl MemberConfig {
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
    pub fn cluster_entry(&self) -> String {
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
        let mut command = isolated_command(binary);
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
            .stderr(Stdio::piped());
        let (child, last_line) = spawn(&mut command)?;
        Ok(Server { command, child, last_line, address: self.address.clone(), _dir: None })
    }
}

/// A running server that accepts etcd's flags.
pub struct Server {
    /// The command line, which a restart uses again.
    command: Command,
    child: Child,
    /// Reads the server's log, and returns its last line.
    last_line: Option<JoinHandle<String>>,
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
        let config = MemberConfig { certificate, ..MemberConfig::new("m0", dir.path())? };
        let mut server = config.start(binary, &config.cluster_entry(), "new")?;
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
    pub fn restart(&mut self) -> Result<(), String> {
        (self.child, self.last_line) = spawn(&mut self.command)?;
        self.wait_until_listening()
    }

    /// Waits until the server accepts connections.
    ///
    /// # Errors
    /// If the server exits or the wait times out.
    pub fn wait_until_listening(&mut self) -> Result<(), String> {
        let start = Instant::now();
        while TcpStream::connect(&self.address).is_err() {
            crate::interrupt::check()?;
            let program = self.command.get_program().display();
            if let Some(status) = self.child.try_wait().map_err(|e| e.to_string())? {
                let line = self.last_line.take().and_then(|reader| reader.join().ok());
                return Err(format!("{program} ended with {status}: {}", line.unwrap_or_default()));
            }
            if start.elapsed() > START_TIMEOUT {
                return Err(format!("{program} does not listen after {START_TIMEOUT:?}"));
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        Ok(())
    }

    /// The CPU time of the server so far.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn cpu_time(&self) -> Result<Duration, String> {
        cpu_time(self.child.id())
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
    pub fn anonymous_memory(&self) -> Result<u64, String> {
        anonymous_memory(self.child.id())
    }
}

/// A command without the user's `ETCD_*` and `ETCDCTL_*` variables, which belong to another
/// cluster.
pub fn isolated_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"ETCD") {
            command.env_remove(name);
        }
    }
    command
}

fn spawn(command: &mut Command) -> Result<(Child, Option<JoinHandle<String>>), String> {
    let child = command.spawn();
    let mut child = child.map_err(|e| format!("cannot start {:?}: {e}", command.get_program()))?;
    let last_line = child.stderr.take().map(|log| {
        let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
        // A rejected flag is followed by the usage.
        let is_usage = |line: &[u8]| {
            [" ", "Usage", "For more"].iter().any(|it| line.starts_with(it.as_bytes()))
        };
        let lines = lines.filter(move |line| !line.is_empty() && !is_usage(line));
        std::thread::spawn(|| String::from_utf8_lossy(&lines.last().unwrap_or_default()).into())
    });
    Ok((child, last_line))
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

/// A port on loopback that is free at this moment, and that no other member was given.
fn free_port() -> Result<u16, String> {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    for _ in 0..1_000 {
        let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let port = address.map_err(|e| format!("no free port: {e}"))?.port();
        if GIVEN.lock().expect("no holder of the lock panics").insert(port) {
            return Ok(port);
        }
    }
    Err("no free port".to_owned())
}
