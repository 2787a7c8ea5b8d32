//! A bash session that runs the commands of one page in a temporary directory, on free ports.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::etcds::Release;
use crate::support::{free_port, scratch};

/// The longest time for one command, including its retries.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const LOOPBACK: &str = "127.0.0.1:";

/// A running bash. Dropping it kills its process group, which includes all background commands.
pub struct Shell {
    bash: Child,
    /// The exit status of each command.
    statuses: Receiver<String>,
    /// The free port for each documented port.
    ports: BTreeMap<String, u16>,
    commands_run: usize,
    dir: tempfile::TempDir,
}

impl Shell {
    /// Starts bash with the wrappers in `bin` at the front of its `PATH`. etcd's tools work only
    /// `with_etcd`, so that other pages are known to need none of them.
    pub fn start(with_etcd: bool) -> Self {
        let dir = scratch();
        let [client_port, peer_port] = [free_port(), free_port()];
        let wrappers = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/manual/bin");
        let etcd_tools = ["etcd", "etcdctl", "etcdutl"].into_iter().filter(|_| with_etcd);
        let etcd_tools = etcd_tools
            .map(|name| (format!("REAL_{}", name.to_uppercase()), Release::Newest.program(name)));
        let mut bash = Command::new("bash")
            .env_clear()
            .env("PATH", format!("{}:{}", wrappers.display(), std::env::var("PATH").unwrap()))
            .env("REAL_REVD", env!("CARGO_BIN_EXE_revd"))
            .env("REAL_REVCTL", env!("CARGO_BIN_EXE_revctl"))
            .envs(etcd_tools)
            .env("DEFAULT_CLIENT_ADDRESS", format!("{LOOPBACK}{client_port}"))
            .env("DEFAULT_PEER_ADDRESS", format!("{LOOPBACK}{peer_port}"))
            .env("OUTPUT_PREFIX", dir.path().join(".output-"))
            .current_dir(dir.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // If the test process is killed, bash reads the end of its input and runs the trap.
        writeln!(bash.stdin.as_mut().unwrap(), "trap 'kill -KILL -- -$$' EXIT").unwrap();
        let (sender, statuses) = mpsc::channel();
        let lines = BufReader::new(bash.stdout.take().unwrap()).lines();
        std::thread::spawn(move || lines.map_while(Result::ok).all(|s| sender.send(s).is_ok()));
        let ports = [("2379".to_owned(), client_port), ("2380".to_owned(), peer_port)].into();
        Self { bash, statuses, ports, commands_run: 0, dir }
    }

    /// Replaces the port of each `127.0.0.1:PORT` with a free one, the same one every time.
    pub fn map_ports(&mut self, text: &str) -> String {
        let mut parts = text.split(LOOPBACK);
        let mut mapped = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let rest = part.trim_start_matches(|digit: char| digit.is_ascii_digit());
            let documented = part[..part.len() - rest.len()].to_owned();
            let port = self.ports.entry(documented).or_insert_with(free_port);
            mapped += &format!("{LOOPBACK}{port}{rest}");
        }
        mapped
    }

    /// Runs a command. Returns whether it succeeded, and its standard output and error.
    pub fn run(&mut self, command: &str) -> (bool, String) {
        self.commands_run += 1;
        let number = self.commands_run;
        // Without `disown`, bash reports a killed job in the output of a later command.
        let redirect = format!("</dev/null >\"${{OUTPUT_PREFIX}}{number}\" 2>&1");
        let script = format!("{{ {command}\n}} {redirect}; echo $?; disown -a");
        writeln!(self.bash.stdin.as_mut().unwrap(), "{script}").unwrap();
        let status = self.statuses.recv_timeout(TIMEOUT);
        let output = fs::read(self.dir.path().join(format!(".output-{number}")));
        let output = String::from_utf8_lossy(&output.unwrap_or_default()).into_owned();
        let status = status.unwrap_or_else(|error| panic!("$ {command}\n{output}\n{error}"));
        (status == "0", output)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::KILL);
        let _ = self.bash.wait();
    }
}
