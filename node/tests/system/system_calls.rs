//! Pins the number of system calls that a put causes, with strace.

use std::time::{SystemTime, UNIX_EPOCH};

use revd_requires::requires;

use crate::fsync::read_when_complete;
use crate::support;
use crate::support::cluster::{Cluster, put_with_retry};

const PUTS: usize = 201;

/// The calls that send, receive or store data, or wake a thread. How often a thread polls or sets
/// its timer depends on timing.
const TRACED: &str = "trace=read,recvfrom,write,writev,sendto,pwrite64,pwritev2,fdatasync";

/// The members, the scheme of their peer URLs, and the most calls that they may make for one put.
const LIMITS: [(usize, &str, usize); 3] = [(1, "http", 6), (2, "http", 13), (2, "https", 13)];

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// The time at which each call of a trace has started.
fn call_times(trace: &str) -> impl Iterator<Item = f64> {
    let calls = trace.lines().filter(|line| !line.contains(" resumed>"));
    calls.filter_map(|line| line.split_whitespace().nth(1)?.parse().ok())
}

/// The tenth percentile. On a busy machine, most puts overlap heartbeats or other background work.
async fn calls_per_put(size: usize, scheme: &'static str) -> usize {
    let mut cluster = Cluster::configure(size, scheme, &[]);
    for member in &mut cluster.members {
        member.peer_scheme = scheme;
        let mut command = support::command("strace");
        command.args(["-D", "-f", "-qq", "-ttt", "-s", "0", "-e", TRACED]);
        command.arg("-o").arg(member.dir.join("trace")).arg(env!("CARGO_BIN_EXE_revd"));
        member.start(command, if scheme == "https" { &["--peer-auto-tls"] } else { &[] }).unwrap();
    }
    put_with_retry(&mut cluster.kv(0).await, "first", "v").await;
    let leader = cluster.leader().await;
    let (mut kv, mut starts) = (cluster.kv(leader).await, Vec::new());
    for n in 0..=PUTS {
        starts.push(now());
        put_with_retry(&mut kv, &format!("key-{n}"), "v").await;
    }
    drop(kv);
    let mut calls = Vec::new();
    for member in &mut cluster.members {
        let server = member.server.take().expect("it runs");
        // The runtime must keep running to close the client's connection.
        tokio::task::spawn_blocking(|| server.terminate()).await.expect("it ends");
        calls.extend(call_times(&read_when_complete(&member.dir.join("trace"))));
    }
    let count = |put: &[f64]| calls.iter().filter(|at| (put[0]..put[1]).contains(at)).count();
    let mut counts: Vec<_> = starts.windows(2).map(count).collect();
    counts.sort_unstable();
    counts[PUTS / 10]
}

#[requires(strace)]
#[tokio::test]
async fn a_put_makes_few_system_calls_and_no_more_with_tls() {
    for (size, scheme, limit) in LIMITS {
        let count = calls_per_put(size, scheme).await;
        println!("{size} members, {scheme}: {count} system calls per put");
        assert!((3..=limit).contains(&count), "{size} members, {scheme}: {count}, not {limit}");
    }
}
