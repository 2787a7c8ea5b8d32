//! Runs `revd gateway` or `revd grpc-proxy` as a child process.

use std::path::Path;
use std::process::Command;

use revd_launcher::Process;

use super::{cluster::WAIT_TIMEOUT, free_port};

/// A running proxy.
pub struct Proxy {
    _process: Process,
    /// `host:port`
    pub address: String,
}

impl Proxy {
    /// Starts `revd KIND start` with these flags, and waits until it accepts connections.
    pub fn start(kind: &str, dir: &Path, flags: &[&str]) -> Self {
        Self::start_with(super::revd(), kind, dir, flags)
    }

    /// Like [`Proxy::start`], with a custom command for the binary.
    pub fn start_with(command: Command, kind: &str, dir: &Path, flags: &[&str]) -> Self {
        Self::start_on("127.0.0.1", command, kind, dir, flags)
    }

    /// Like [`Proxy::start_with`], but listens on `host`, which must resolve to 127.0.0.1.
    pub fn start_on(
        host: &str,
        mut command: Command,
        kind: &str,
        dir: &Path,
        flags: &[&str],
    ) -> Self {
        let port = free_port();
        let address = format!("127.0.0.1:{port}");
        let log = dir.join(format!("{kind}.log"));
        command.current_dir(dir).args([kind, "start", "--listen-addr", &format!("{host}:{port}")]);
        // Tests read the log of the newest proxy.
        std::fs::write(&log, "").unwrap();
        let mut process = Process::spawn(command.args(flags), &log).unwrap();
        process.wait_until_listening(&address, WAIT_TIMEOUT, || Ok(())).unwrap();
        Self { _process: process, address }
    }
}
