//! Tests durability with strace: there must be at least one completed WAL sync on a quorum for
//! each acknowledged put.
//!
//! The WAL is written with `RWF_DSYNC`, bypassing the page cache, so each completed write is a
//! completed sync. If the file system does not support that, `fdatasync` calls count instead.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use revd_requires::requires;

use crate::support;
use crate::support::cluster::{Cluster, put_with_retry};

const PUTS: usize = 300;

/// Counts the completed synchronous writes of WAL records, and `fdatasync` calls on the WAL.
fn log_syncs(trace: &str) -> usize {
    let mut log_descriptors = HashSet::new();
    let mut begun: HashMap<&str, String> = HashMap::new();
    let mut syncs = 0;
    for line in trace.lines() {
        let Some((thread, call)) = line.split_once(' ') else { continue };
        let call = call.trim_start();
        // The calls of several threads interleave in the trace. The two halves of an interrupted
        // call are joined again.
        let call = if let Some(first) = call.strip_suffix("<unfinished ...>") {
            begun.insert(thread, first.trim_end().to_owned());
            continue;
        } else if let Some((_, rest)) = call.split_once(" resumed>") {
            begun.remove(thread).unwrap_or_default() + rest
        } else {
            call.to_owned()
        };
        let Some((before, result)) = call.rsplit_once(" = ") else { continue };
        let before = before.trim_end();
        let Ok(result) = result.split_whitespace().next().unwrap_or("").parse::<i64>() else {
            continue;
        };
        if before.starts_with("openat(") {
            // A segment may be renamed after it was opened, but its directory stays the same.
            if before.contains("/wal/") {
                log_descriptors.insert(result);
            } else {
                log_descriptors.remove(&result);
            }
            continue;
        }
        let arguments = before.split_once('(').map_or("", |(_, arguments)| arguments);
        let descriptor = arguments.split([',', ')']).next().and_then(|fd| fd.parse().ok());
        if descriptor.is_none_or(|fd: i64| !log_descriptors.contains(&fd)) {
            continue;
        }
        // Writes of zeros only preallocate space, and are not records.
        let is_synced = before.starts_with("pwritev2(") && before.ends_with("RWF_DSYNC)");
        let is_record = is_synced && !arguments.contains("\"\\0\\0\\0\\0");
        if (is_record && result > 0) || (before.starts_with("fdatasync(") && result == 0) {
            syncs += 1;
        }
    }
    syncs
}

/// A single member writes the WAL within an iteration of its event loop, and others after it.
const SIZES: [usize; 2] = [1, 3];

#[requires(strace)]
#[tokio::test]
async fn each_acknowledged_put_has_a_completed_sync() {
    for size in SIZES {
        put_traced(size, &["trace=openat,pwritev2,fdatasync"]).await;
    }
}

/// gVisor, old kernels and some file systems do not support these calls. strace's fault injection
/// simulates that.
#[requires(strace)]
#[tokio::test]
async fn without_rwf_dsync_each_put_has_a_write_and_a_sync() {
    let expressions = [
        "trace=openat,pwritev2,fdatasync,fallocate,flock",
        "inject=pwritev2,fallocate:error=EOPNOTSUPP",
        "inject=flock:error=ENOLCK",
    ];
    for size in SIZES {
        assert!(put_traced(size, &expressions).await.contains("the file system has no locks"));
    }
}

/// Makes puts under strace with these expressions, and checks that each had a sync on a quorum.
/// Returns the log output of the members.
async fn put_traced(size: usize, expressions: &[&str]) -> String {
    let mut cluster = Cluster::configure(size, "http", &[]);
    // Only a quorum runs, so each running member must sync each put.
    let quorum = size / 2 + 1;
    for member in &mut cluster.members[..quorum] {
        let mut command = support::command("strace");
        // With -D, the traced server is the test's direct child, so the test can signal it.
        command.args(["-D", "-f", "-qq", "-s", "8"]);
        command.args(expressions.iter().flat_map(|expression| ["-e", expression]));
        command.arg("-o").arg(member.dir.join("trace")).arg(env!("CARGO_BIN_EXE_revd"));
        member.start(command, &[]).unwrap();
    }
    let mut kv = cluster.kv(0).await;
    for n in 0..PUTS {
        put_with_retry(&mut kv, &format!("key-{n}"), "v").await;
    }
    drop(kv);
    let mut logs = String::new();
    for member in &mut cluster.members[..quorum] {
        let server = member.server.take().expect("it runs");
        logs += &std::fs::read_to_string(&server.log).expect("the server's log");
        // The runtime must keep running to close the client's connection.
        tokio::task::spawn_blocking(|| server.terminate()).await.expect("it ends");
        let syncs = log_syncs(&read_when_complete(&member.dir.join("trace")));
        println!("{PUTS} sequential puts were acknowledged, {syncs} syncs of the log seen");
        assert!(syncs >= PUTS, "{PUTS} puts were acknowledged after only {syncs} syncs");
    }
    logs
}

/// Reads the trace once it has the line about the server's exit, which strace writes a moment
/// later.
pub fn read_when_complete(trace: &Path) -> String {
    let start = std::time::Instant::now();
    loop {
        let text = std::fs::read_to_string(trace).expect("strace has written its trace");
        if text.contains("+++ killed by SIGTERM +++") {
            return text;
        }
        assert!(start.elapsed().as_secs() < 10, "the trace does not end");
        std::thread::yield_now();
    }
}

#[test]
fn the_reader_of_traces_counts_only_completed_syncs_of_the_log() {
    let trace = r#"10 openat(AT_FDCWD, "d/wal/1.wal", O_RDWR|O_DIRECT|O_CLOEXEC) = 5
10 openat(AT_FDCWD, "d/tree", O_RDWR|O_CLOEXEC) = 6
10 pwritev2(5, [{iov_base="ab"..., iov_len=4096}], 1, 0, RWF_DSYNC) = 4096
10 pwritev2(5, [{iov_base="\0\0\0\0"..., iov_len=262144}], 1, 4096, RWF_DSYNC) = 262144
10 pwritev2(5, [{iov_base="ab"..., iov_len=4096}], 1, 4096, 0) = 4096
10 pwritev2(6, [{iov_base="ab"..., iov_len=4096}], 1, 0, RWF_DSYNC) = 4096
11 pwritev2(5, [{iov_base="cd"..., iov_len=4096}], 1, 8192, RWF_DSYNC <unfinished ...>
10 fdatasync(6) = 0
11 <... pwritev2 resumed>)           = 4096
10 pwritev2(5, [{iov_base="ef"..., iov_len=4096}], 1, 12288, RWF_DSYNC) = -1 EIO (error)
"#;
    assert_eq!(log_syncs(trace), 2);
}
