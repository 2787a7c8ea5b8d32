//! Child processes that are killed when they are dropped.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Short, because the load tests measure the time until a server listens.
const CONNECT_INTERVAL: Duration = Duration::from_micros(200);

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

/// The last lines of a log, each cut off after 500 characters.
pub fn log_tail(log: &str, lines: usize) -> String {
    let mut last: Vec<_> = log.lines().rev().take(lines).map(|it| format!("{it:.500}\n")).collect();
    last.reverse();
    last.concat()
}

/// The text of a log file, which is empty if the file does not exist.
pub(crate) fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// A child process. Dropping it sends SIGKILL, and waits for the exit.
pub struct OwnedChild(pub Child);

impl Drop for OwnedChild {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An [`OwnedChild`] that writes to a log file.
pub struct Process {
    child: OwnedChild,
    program: String,
    /// The file with the standard output and standard error.
    pub log: PathBuf,
}

impl Process {
    /// Starts a command, and appends its output to `log`.
    ///
    /// # Errors
    /// If the file cannot be opened, or the program cannot be started.
    pub fn spawn(command: &mut Command, log: &Path) -> Result<Self, String> {
        let open = || {
            let file = File::options().create(true).append(true).open(log);
            file.map_err(|e| format!("cannot open {}: {e}", log.display()))
        };
        let program = command.get_program().display().to_string();
        let child = command.stdin(Stdio::null()).stdout(open()?).stderr(open()?).spawn();
        let child = child.map_err(|e| format!("cannot start {program}: {e}"))?;
        Ok(Self { child: OwnedChild(child), program, log: log.to_owned() })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.0.id()
    }

    /// The text of the log file, including that of earlier processes.
    pub fn read_log(&self) -> String {
        read_log(&self.log)
    }

    /// The exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.0.try_wait().expect("nothing else waits for this child")
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.exit_status().is_none()
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn signal(&self, signal: Signal) -> Result<(), String> {
        kill_process(Pid::from_child(&self.child.0), signal)
            .map_err(|e| format!("cannot signal {}, process {}: {e}", self.program, self.id()))
    }

    /// Sends a signal, and waits for the exit.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn stop(&mut self, signal: Signal) -> Result<ExitStatus, String> {
        self.signal(signal)?;
        self.child.0.wait().map_err(|e| format!("cannot wait for {}: {e}", self.program))
    }

    /// Waits until `address` accepts connections. Calls `check` after each failed attempt.
    ///
    /// # Errors
    /// If the process exits, the timeout passes, or `check` fails.
    pub fn wait_until_listening(
        &mut self,
        address: &str,
        timeout: Duration,
        check: impl Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let start = Instant::now();
        while TcpStream::connect(address).is_err() {
            check()?;
            if let Some(status) = self.exit_status() {
                return Err(format!("{} ended with {status}: {}", self.program, self.last_error()));
            }
            if start.elapsed() > timeout {
                return Err(format!("{} does not listen after {timeout:?}", self.program));
            }
            std::thread::sleep(CONNECT_INTERVAL);
        }
        Ok(())
    }

    /// The last line of the log, apart from the usage that follows a rejected flag.
    fn last_error(&self) -> String {
        let is_usage =
            |line: &str| [" ", "Usage", "For more"].iter().any(|it| line.starts_with(it));
        let log = self.read_log();
        log.lines().rfind(|line| !line.is_empty() && !is_usage(line)).unwrap_or_default().to_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The log of a failed test is deleted with its directory.
        if std::thread::panicking() {
            let (status, tail) = (self.child.0.try_wait(), log_tail(&self.read_log(), 15));
            println!("{} ({status:?}) wrote last to {}:\n{tail}", self.program, self.log.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_exit_is_reported_with_the_line_before_the_usage() {
        let dir = tempfile::tempdir().unwrap();
        let script = r"printf 'unknown flag\n\nUsage:\n  etcd [flags]\n' >&2; exit 2";
        let process = Process::spawn(command("sh").args(["-c", script]), &dir.path().join("log"));
        let address = format!("127.0.0.1:{}", crate::free_port().unwrap());
        let waited = process.unwrap().wait_until_listening(&address, Duration::MAX, || Ok(()));
        assert_eq!(waited.unwrap_err(), "sh ended with exit status: 2: unknown flag");
    }
}
