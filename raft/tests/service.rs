//! Runs the example `service` as a user with several terminals would. `cargo test` builds the
//! example first, unless you select this test with `--test`.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

struct Member {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Member {
    fn start(dir: &Path, port: &str, voters: &[String]) -> Member {
        let tests = std::env::current_exe().unwrap();
        let example = tests.parent().unwrap().with_file_name("examples").join("service");
        let mut command = Command::new(&example);
        command
            .arg(port)
            .args(voters)
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{example:?}: {error}"));
        Member { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    /// Types a line, and returns the response.
    fn request(&mut self, line: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut response = String::new();
        assert_ne!(self.output.read_line(&mut response).unwrap(), 0, "the member has exited");
        response
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Four free ports below the ephemeral range.
fn free_ports() -> Vec<String> {
    let start = std::process::id() % 20_000;
    let ports = (0..20_000).map(|turn| format!("{}", 12_000 + (start + turn) % 20_000));
    ports.filter(|port| TcpListener::bind(format!("127.0.0.1:{port}")).is_ok()).take(4).collect()
}

/// Tries the members in turn until one responds with `ok`, or with the error `or_else` that an
/// earlier attempt with an unknown outcome causes.
fn succeed(members: &mut [Member], line: &str, or_else: Option<&str>) -> String {
    let deadline = Instant::now() + Duration::from_secs(60);
    for at in (0..members.len()).cycle() {
        let response = members[at].request(line);
        if response.contains(": ok") || or_else.is_some_and(|text| response.contains(text)) {
            return response;
        }
        assert!(Instant::now() < deadline, "{response}");
        std::thread::sleep(Duration::from_millis(20));
    }
    unreachable!("there are members")
}

#[test]
fn the_service_survives_kills_and_replaces_a_member() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports());
    let start = |at: usize| Member::start(dir.path(), &ports[at], &ports[..3]);
    let mut members = Vec::from([0, 1, 2].map(start));
    // Each member, and so also the leader, misses enough writes to need a snapshot.
    for killed in 0..3 {
        drop(members.remove(0));
        (0..35).for_each(|n| drop(succeed(&mut members, &format!("put k{killed}-{n} v{n}"), None)));
        members.push(start(killed));
        assert!(succeed(&mut members[2..], &format!("get k{killed}-0"), None).contains("\"v0\""));
    }
    succeed(&mut members, &format!("add {}", ports[3]), Some("there already"));
    members.push(Member::start(dir.path(), &ports[3], &[]));
    succeed(&mut members, &format!("promote {}", ports[3]), Some("there already"));
    succeed(&mut members, &format!("remove {}", ports[0]), Some("is not there"));
    succeed(&mut members[1..], "put last value", None);

    // The new member and one founder are a quorum.
    members.clear();
    members.extend([Member::start(dir.path(), &ports[3], &[]), start(2)]);
    assert!(succeed(&mut members[..1], "get k0-34", None).contains("\"v34\""));
    assert!(succeed(&mut members[..1], "get last", None).contains("\"value\""));
}
