//! Runs `etcdctl`, in the foreground or in the background.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::support;
use crate::support::etcds::{LONG_TIMEOUTS, Release};

/// The timeout for a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The result of a command.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Its standard output.
    pub output: String,
    /// Its standard error.
    pub errors: String,
    /// Its exit code, `signal N`, or that it did not end.
    pub exit: String,
}

/// A running `etcdctl`. It is killed when this is dropped.
pub struct Process {
    child: Child,
    input: Option<ChildStdin>,
    output: Reader,
    errors: Reader,
    /// The argument of the last [`Process::wait_lines`].
    pub awaited_lines: usize,
}

impl Process {
    /// Starts a command with the `etcdctl` of a release. Its standard input stays open until
    /// [`Process::end`] or [`Process::join`].
    pub fn start(release: Release, endpoint: &str, words: &[Vec<u8>], input: &[u8]) -> Self {
        let mut command = support::command(release.program("etcdctl"));
        let words = words.iter().map(|word| OsStr::from_bytes(word));
        if release == Release::Debian {
            // 3.4 still has the older API, too. Later releases warn about this variable.
            command.env("ETCDCTL_API", "3");
        }
        // If the flag is given twice, `etcdctl` uses the endpoints of both.
        if !words.clone().any(|word| word.as_bytes().starts_with(b"--endpoints")) {
            command.args(["--endpoints", endpoint]);
        }
        command.args(LONG_TIMEOUTS).args(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("etcdctl starts");
        let output = Reader::start(child.stdout.take().expect("it is piped"));
        let errors = Reader::start(child.stderr.take().expect("it is piped"));
        let mut process =
            Self { input: child.stdin.take(), child, output, errors, awaited_lines: 0 };
        process.tell(input);
        process
    }

    /// Writes to the standard input. It is no error if the command does not read it.
    pub fn tell(&mut self, bytes: &[u8]) {
        if let Some(input) = &mut self.input {
            let _ = input.write_all(bytes);
        }
    }

    /// Waits until this many lines have been printed. Returns false if they do not come.
    pub fn wait_lines(&mut self, lines: usize) -> bool {
        self.awaited_lines = lines;
        self.wait(|process| process.output.lines() >= lines)
    }

    /// Closes the standard input, and waits for the command to end.
    pub fn join(mut self) -> Outcome {
        self.input = None;
        let is_over = |process: &mut Self| process.child.try_wait().is_ok_and(|end| end.is_some());
        let has_ended = self.wait(is_over);
        self.outcome(has_ended)
    }

    /// Stops the command with SIGTERM.
    pub fn end(mut self) -> Outcome {
        let pid = rustix::process::Pid::from_child(&self.child);
        // This fails if the command has just exited, which its exit code will show.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let is_over = |process: &mut Self| process.child.try_wait().is_ok_and(|end| end.is_some());
        let has_ended = self.wait(is_over);
        self.outcome(has_ended)
    }

    fn wait(&mut self, mut is_due: impl FnMut(&mut Self) -> bool) -> bool {
        let start = Instant::now();
        while !is_due(self) {
            if start.elapsed() > COMMAND_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }

    fn outcome(mut self, has_ended: bool) -> Outcome {
        if !has_ended {
            let _ = self.child.kill();
        }
        let status = self.child.wait().expect("the child is ours");
        let exit = match (has_ended, status.code(), status.signal()) {
            (false, ..) => format!("did not end within {COMMAND_TIMEOUT:?}"),
            (true, Some(code), _) => code.to_string(),
            (true, None, signal) => format!("signal {}", signal.unwrap_or_default()),
        };
        Outcome { output: self.output.finish(), errors: self.errors.finish(), exit }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Already gone in most cases.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A thread that reads a pipe to its end.
struct Reader {
    seen: Arc<Mutex<Vec<u8>>>,
    thread: Option<JoinHandle<()>>,
}

impl Reader {
    fn start(mut pipe: impl Read + Send + 'static) -> Self {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let store = Arc::clone(&seen);
        let thread = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = pipe.read(&mut buffer) {
                store.lock().unwrap().extend_from_slice(&buffer[..count]);
            }
        });
        Self { seen, thread: Some(thread) }
    }

    fn lines(&self) -> usize {
        self.seen.lock().unwrap().iter().filter(|byte| **byte == b'\n').count()
    }

    fn finish(&mut self) -> String {
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the reader of a pipe does not panic");
        }
        text(&self.seen.lock().unwrap())
    }
}

/// Turns bytes into text. Those that are not UTF-8 are escaped, so that different bytes remain
/// different.
pub fn text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}
