//! The configuration of a member, and the command line that follows from it.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::process::read_log;
use crate::{Process, free_port, initial_cluster};

/// What a [`Member`] keeps of its process. The tests use a type that can also connect to it.
pub trait ServerHandle {
    /// Takes a process that has just been started.
    fn new(process: Process, client_url: String) -> Self;
}

impl ServerHandle for Process {
    fn new(process: Process, _: String) -> Self {
        process
    }
}

/// A member, whether it runs or not. A change of its fields takes effect at the next start.
pub struct Member<S = Process> {
    /// The name in the cluster.
    pub name: String,
    /// The IP address of both ports.
    pub host: String,
    /// The client port and the peer port.
    pub ports: (u16, u16),
    /// The scheme of the client URL.
    pub client_scheme: &'static str,
    /// The scheme of the peer URL.
    pub peer_scheme: &'static str,
    /// The value of `--initial-cluster`.
    pub initial_cluster: String,
    /// The directory for this member's files.
    pub dir: PathBuf,
    /// By default `data` in `dir`.
    pub data_dir: PathBuf,
    /// The log file, by default `server.log` in `dir`.
    pub log: PathBuf,
    /// Further flags. They override the other fields, because the last of a repeated flag wins.
    pub flags: Vec<String>,
    /// `None` while the member is down. Setting it to `None` kills the member.
    pub server: Option<S>,
    /// Dropped after the process, which writes to it.
    _temporary_dir: Option<TempDir>,
}

impl<S: ServerHandle> Member<S> {
    /// The only member of a new cluster on loopback. It does not run yet.
    pub fn new(name: &str, ports: (u16, u16), dir: &Path) -> Self {
        let mut member = Self {
            name: name.to_owned(),
            host: "127.0.0.1".to_owned(),
            ports,
            client_scheme: "http",
            peer_scheme: "http",
            initial_cluster: String::new(),
            dir: dir.to_owned(),
            data_dir: dir.join("data"),
            log: dir.join("server.log"),
            flags: Vec::new(),
            server: None,
            _temporary_dir: None,
        };
        member.initial_cluster = initial_cluster([&member]);
        member
    }

    /// As [`Member::new`], with free ports, and a directory in `base` that is removed on drop.
    ///
    /// # Errors
    /// If the directory cannot be created, or no port is free.
    pub fn temporary(name: &str, base: &Path) -> Result<Self, String> {
        let dir = tempfile::tempdir_in(base)
            .map_err(|e| format!("cannot create a directory in {}: {e}", base.display()))?;
        let member = Self::new(name, (free_port()?, free_port()?), dir.path());
        Ok(Self { _temporary_dir: Some(dir), ..member })
    }

    /// `host:port` for clients.
    pub fn client_address(&self) -> String {
        format!("{}:{}", self.host, self.ports.0)
    }

    /// The URL for clients.
    pub fn client_url(&self) -> String {
        format!("{}://{}", self.client_scheme, self.client_address())
    }

    /// The URL for other members.
    pub fn peer_url(&self) -> String {
        format!("{}://{}:{}", self.peer_scheme, self.host, self.ports.1)
    }

    /// The flags that determine the member and cluster IDs. A restore needs them too.
    pub fn identity_flags(&self) -> [String; 3] {
        [
            format!("--name={}", self.name),
            format!("--initial-cluster={}", self.initial_cluster),
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
        ]
    }

    /// The log output of all runs.
    pub fn read_log(&self) -> String {
        read_log(&self.log)
    }

    /// Kills the member if it runs, and starts it without waiting until it listens. `command` runs
    /// a program that accepts etcd's flags. `more` overrides the member's flags for this run.
    ///
    /// # Errors
    /// As [`Process::spawn`].
    pub fn start(&mut self, mut command: Command, more: &[&str]) -> Result<&mut S, String> {
        self.server = None;
        let client = self.client_url();
        command.args(self.identity_flags()).arg("--data-dir").arg(&self.data_dir);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &self.peer_url()]).args(&self.flags).args(more);
        Ok(self.server.insert(S::new(Process::spawn(&mut command, &self.log)?, client)))
    }
}
