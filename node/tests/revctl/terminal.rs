//! Runs a command on a pseudo-terminal.

use std::io::{Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::sync::{Arc, Once};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use pty_process::blocking::{Command, Pty};
use rustix::process::{Pid, Signal, kill_process_group};
use rustix::termios::{LocalModes, tcgetattr};

use crate::deployment::{Deployment, REVCTL, TIMEOUT, text, wait_until};

pub const CTRL_C: &str = "\x03";
pub const CTRL_D: &str = "\x04";

pub struct Terminal {
    child: Child,
    pty: Arc<Pty>,
    screen: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Terminal {
    /// Runs `revctl` with `arguments`, which a shell splits.
    pub fn revctl(cluster: &Deployment, arguments: &str) -> Self {
        stop_ignoring_sigint();
        let (pty, device) = pty_process::blocking::open().unwrap();
        pty.resize(pty_process::Size::new(40, 100)).unwrap();
        let mut shell = cluster.command("sh");
        shell.args(["-c", &format!("exec \"$0\" {arguments}"), REVCTL]).env("TERM", "xterm");
        let child = Command::from(shell).spawn(device).unwrap();
        let (pty, screen) = (Arc::new(pty), Arc::new(Mutex::new(Vec::new())));
        let (from, to) = (Arc::clone(&pty), Arc::clone(&screen));
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = (&*from).read(&mut buffer) {
                to.lock().extend(&buffer[..length]);
            }
        });
        Self { child, pty, screen, reader }
    }

    /// Everything that was written to the terminal so far, including escape sequences.
    pub fn screen(&self) -> String {
        text(&self.screen.lock())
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
        let modes = || tcgetattr(&self.pty).unwrap().local_modes;
        wait_until("echo is off", || !modes().contains(LocalModes::ECHO));
    }

    pub fn type_in(&mut self, keys: &str) {
        (&*self.pty).write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for the exit code, which is 128 plus the signal if a signal ended the command.
    #[track_caller]
    pub fn exit_code(&mut self) -> i32 {
        wait_until("revctl exits", || self.reader.is_finished());
        let status = self.child.wait().unwrap();
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}

/// Tests that run as a background job ignore SIGINT. A child process inherits that, but not a
/// handler, so this installs one with the default action.
fn stop_ignoring_sigint() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let always = Arc::new(true.into());
        signal_hook::flag::register_conditional_default(Signal::INT.as_raw(), always).unwrap();
    });
}
