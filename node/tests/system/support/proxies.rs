//! Runs `revd gateway` or `revd grpc-proxy` as a child process.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::{cluster::WAIT_TIMEOUT, free_port};

/// A running proxy.
pub struct Proxy {
    child: Child,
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
        let output = std::fs::File::create(&log).expect("a log file");
        let child = command
            .current_dir(dir)
            .args([kind, "start", "--listen-addr", &format!("{host}:{port}")])
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(output)
            .spawn();
        let mut proxy = Self { child: child.expect("the binary runs"), address };
        let start = Instant::now();
        while TcpStream::connect(&proxy.address).is_err() {
            let ended = proxy.child.try_wait().expect("the child is ours");
            let log = || std::fs::read_to_string(&log).unwrap_or_default();
            assert!(
                ended.is_none() && start.elapsed() < WAIT_TIMEOUT,
                "it does not listen: {}",
                log()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        proxy
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
