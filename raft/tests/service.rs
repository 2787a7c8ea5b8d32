//! Runs the `three_processes` example as a user with three terminals would. `cargo test` builds the
//! example first; if you pass `--test three_processes`, also pass `--examples`.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

/// A process, and the lines that it has printed.
struct Member {
    child: Child,
    output: Receiver<String>,
    printed: Vec<String>,
}

impl Member {
    /// Starts the member with the first of the ports.
    fn start(dir: &Path, ports: &[String]) -> Member {
        let tests = std::env::current_exe().unwrap();
        let example = tests.parent().unwrap().with_file_name("examples").join("three_processes");
        let mut command = Command::new(&example);
        command.args(ports).current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{example:?}: {error}"));
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, output) = channel();
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Member { child, output, printed: Vec::new() }
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Whether the member has printed this line, or prints it before being silent for 1 s.
    fn prints(&mut self, line: &str) -> bool {
        let is_there =
            |printed: &String| printed.split_once(": ").is_some_and(|(_, text)| text == line);
        while !self.printed.iter().any(is_there) {
            let Ok(next) = self.output.recv_timeout(Duration::from_secs(1)) else { return false };
            self.printed.push(next);
        }
        true
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Three free ports below the ephemeral range.
fn free_ports() -> Vec<String> {
    let start = std::process::id() % 20_000;
    let ports = (0..20_000).map(|turn| format!("{}", 12_000 + (start + turn) % 20_000));
    ports.filter(|port| TcpListener::bind(format!("127.0.0.1:{port}")).is_ok()).take(3).collect()
}

/// Types a line at one member, and waits until all print it. Retries, because lines are rejected or
/// lost while there is no leader.
fn replicate(members: &mut [Member], at: usize, line: &str) {
    let printed = (0..60).any(|_| {
        members[at].type_line(line);
        members[at].prints(line)
    });
    assert!(printed, "{line:?} is not shown where it was typed");
    for member in members {
        assert!((0..60).any(|_| member.prints(line)), "{line:?} is not shown everywhere");
    }
}

#[test]
fn lines_are_replicated_whichever_member_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut ports = free_ports();
    let mut members = Vec::new();
    for _ in 0..3 {
        members.push(Member::start(dir.path(), &ports));
        ports.rotate_left(1);
    }
    for (at, line) in ["apple", "pear", "plum"].into_iter().enumerate() {
        replicate(&mut members, at, line);
    }
    // Kill and restart each member in turn. One of them is the leader.
    for line in ["fig", "lime", "kiwi"] {
        drop(members.remove(0));
        replicate(&mut members, 1, line);
        members.push(Member::start(dir.path(), &ports));
        ports.rotate_left(1);
        assert!((0..60).any(|_| members[2].prints(line)), "the member does not catch up");
    }
    let shortest = members.iter().map(|member| member.printed.len()).min().unwrap();
    assert!(shortest >= 6, "each has shown all lines since its start");
    for member in &members {
        assert_eq!(member.printed[..shortest], members[0].printed[..shortest], "in one order");
    }
}
