//! Runs a command on a pseudo-terminal, through `script` of util-linux.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::deployment::{Deployment, REVCTL, TIMEOUT, text};

pub const CTRL_C: &str = "\x03";
pub const CTRL_D: &str = "\x04";

pub struct Terminal {
    script: Child,
    screen: PathBuf,
}

impl Terminal {
    /// Runs `revctl` with `arguments`, which a shell splits.
    pub fn revctl(cluster: &Deployment, arguments: &str) -> Self {
        let (file, screen) =
            tempfile::NamedTempFile::new_in(cluster.dir()).unwrap().keep().unwrap();
        let setup = format!("stty cols 100 rows 40; tty > '{}.tty'", screen.display());
        // Tests that run as a background job inherit an ignored SIGINT.
        let line = format!("{setup}; exec env --default-signal=INT '{REVCTL}' {arguments}");
        let mut script = cluster.command("script");
        script.args(["--quiet", "--flush", "--return", "--command", &line, "/dev/null"]);
        script.env("SHELL", "/bin/sh").env("TERM", "xterm").env_remove("NO_COLOR");
        Self { script: script.stdin(Stdio::piped()).stdout(file).spawn().unwrap(), screen }
    }

    /// Everything that was written to the terminal so far, including escape sequences.
    pub fn screen(&self) -> String {
        text(&std::fs::read(&self.screen).unwrap())
    }

    #[track_caller]
    pub fn expect(&self, expected: &str) {
        let deadline = std::time::Instant::now() + TIMEOUT;
        while !self.screen().contains(expected) {
            assert!(std::time::Instant::now() < deadline, "no {expected:?} in {:?}", self.screen());
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// Waits until typed keys are not echoed, which begins shortly after a password prompt.
    #[track_caller]
    pub fn expect_no_echo(&self) {
        let device = std::fs::read_to_string(format!("{}.tty", self.screen.display())).unwrap();
        let mut stty = std::process::Command::new("stty");
        stty.args(["-a", "-F", device.trim()]);
        crate::deployment::wait_until("echo is off", || {
            text(&stty.output().unwrap().stdout).split_whitespace().any(|mode| mode == "-echo")
        });
    }

    pub fn type_in(&mut self, keys: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for the exit code, which is 128 plus the signal if a signal ended the command.
    #[track_caller]
    pub fn exit_code(&mut self) -> i32 {
        crate::deployment::wait_until("revctl exits", || self.script.try_wait().unwrap().is_some());
        self.script.wait().unwrap().code().unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Closing the terminal sends SIGHUP to the command.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
