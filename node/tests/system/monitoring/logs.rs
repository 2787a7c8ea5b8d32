//! Tests what the log output tells an operator, and when it warns.

use std::time::Instant;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_requires::requires;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::get;
use crate::support::cluster::{self, Cluster, WAIT_TIMEOUT, put, put_with_retry};
use crate::support::disk::{Kind, SmallDisk};
use crate::support::{self, Server, scratch};

const READY: &str = "ready to serve client requests";

/// Legitimate warnings on a busy machine, which the tests ignore.
const OVERLOAD: [&str; 3] = ["slow fdatasync", "took too long", "request stats"];

/// The complete lines whose message has this text.
fn lines(server: &Server, text: &str) -> Vec<Value> {
    let log = std::fs::read_to_string(&server.log).unwrap();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["msg"].as_str().unwrap().contains(text)).collect()
}

fn warnings(server: &Server, text: &str) -> Vec<Value> {
    let is_warning = |line: &Value| {
        let message = line["msg"].as_str().unwrap();
        (line["level"] == "warn" || line["level"] == "error")
            && !OVERLOAD.iter().any(|text| message.contains(text))
    };
    lines(server, text).into_iter().filter(is_warning).collect()
}

async fn wait_for(count: usize, found: impl Fn() -> Vec<Value>) -> Vec<Value> {
    cluster::eventually(async || match found() {
        lines if lines.len() < count => Err(format!("fewer than {count}: {lines:#?}")),
        lines => Ok(lines),
    })
    .await
}

fn pid(server: &Server) -> Pid {
    Pid::from_raw(server.id().try_into().unwrap()).unwrap()
}

/// Checks the log output of a member that has started `starts` times without a failure.
async fn assert_normal(server: &Server, starts: usize) {
    wait_for(starts, || lines(server, READY)).await;
    assert_eq!(warnings(server, ""), [] as [Value; 0]);
    assert_eq!(lines(server, "enabled capabilities for version").len(), starts);
    assert!(lines(server, "published local member").len() >= starts);
    for line in lines(server, "") {
        let roles = line.as_object().unwrap().keys().filter_map(|key| key.strip_suffix("-id"));
        for role in roles.filter(|role| !role.ends_with("cluster") && *role != "local-member") {
            let is_member = line[format!("{role}-id")].as_str().is_some_and(|id| id != "0");
            assert!(!is_member || line[format!("{role}-name")].is_string(), "{line}");
        }
    }
}

#[tokio::test]
async fn a_staggered_start_and_a_rolling_restart_log_no_warnings() {
    let mut cluster = Cluster::configure(3, "http", &[]);
    cluster.start_member(0);
    let alone = cluster.server(0).logs("too few members are running").await;
    assert!(alone.contains(r#""m1""#) && alone.contains(r#""m2""#), "{alone}");
    assert!(cluster.server(0).logs("peer became inactive").await.contains(r#"-name":"m"#));
    for path in ["/health", "/readyz"] {
        assert_eq!(get(cluster.members[0].ports.0, path).0, 503);
    }
    for n in 1..3 {
        cluster.start_member(n);
        cluster.server(n).logs(READY).await;
    }
    for n in 0..3 {
        assert_normal(cluster.server(n), 1).await;
    }
    for n in 0..3 {
        cluster.members[n].server.take().unwrap().terminate();
        cluster.start_member(n);
        assert_normal(cluster.server(n), 2).await;
    }
    for n in 0..3 {
        assert_normal(cluster.server(n), 2).await;
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_that_starts_with_a_snapshot_logs_the_usual_lines_and_no_warnings() {
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=1", "--log-level=debug"];
    let mut cluster = Cluster::start_with(1, &flags);
    let (mut kv, start) = (cluster.kv(0).await, Instant::now());
    while lines(cluster.server(0), "compacted Raft logs").len() < 3 {
        assert!(start.elapsed() < WAIT_TIMEOUT, "the log keeps its entries");
        put_with_retry(&mut kv, "k", "v").await;
    }
    let (joined, _) = cluster.add(0, true).await.unwrap();
    cluster.start_member(joined);
    assert!(cluster.server(joined).logs("saved database snapshot").await.contains(r#":"m0""#));
    cluster.server(joined).logs("applied snapshot").await;
    for n in [joined, 0] {
        assert_normal(cluster.server(n), 1).await;
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn quorum_loss_is_logged_with_the_missing_members_until_it_ends() {
    let mut cluster = Cluster::start(3);
    for n in 0..3 {
        cluster.server(n).logs(READY).await;
    }
    cluster.kill(1);
    let frozen = pid(cluster.server(2));
    kill_process(frozen, Signal::STOP).unwrap();
    let server = &*cluster.server(0);
    for mut line in wait_for(2, || warnings(server, "no quorum")).await {
        line["missing-member-names"].as_array_mut().unwrap().sort_by_key(Value::to_string);
        assert_eq!(line["missing-member-names"], json!(["m1", "m2"]), "{line}");
    }
    let unreachable = wait_for(1, || warnings(server, "peer became inactive")).await;
    assert_eq!(unreachable[0]["remote-peer-name"], "m1");
    let silent = wait_for(1, || warnings(server, "a connected peer does not respond")).await;
    assert_eq!(silent[0]["remote-peer-name"], "m2");
    assert!(lines(server, "quorum restored").is_empty());
    kill_process(frozen, Signal::CONT).unwrap();
    let restored = wait_for(1, || lines(server, "quorum restored")).await;
    assert!(restored[0]["leader-member-name"].is_string(), "{restored:?}");
}

/// Writes until a put is rejected, and returns the line about the alarm.
async fn fill(server: &mut Server) -> Value {
    let (mut kv, value) = (KvClient::new(server.connect().await), "v".repeat(1 << 20));
    for n in 0.. {
        assert!(n < 400, "there is no limit");
        if let Err(status) = put(&mut kv, &format!("k{n}"), &value).await {
            assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
            break;
        }
    }
    assert_eq!(cluster::get(&mut kv, "k0", false).await, Some(value));
    wait_for(1, || warnings(server, "raising alarm")).await.remove(0)
}

#[tokio::test]
async fn a_full_quota_is_logged_as_such() {
    let (dir, command) = (scratch(), support::revd());
    let mut server = Server::start_with(command, dir.path(), &["--quota-backend-bytes=3000000"]);
    assert_eq!(fill(&mut server).await["msg"], "message exceeded backend quota; raising alarm");
    let port = server.client_url.rsplit(':').next().unwrap().parse().unwrap();
    let is_raised = || get(port, "/health").1.contains("NOSPACE");
    wait_for(1, || Vec::from_iter(is_raised().then_some(Value::Null))).await;
    server.terminate();
    let command = support::revd();
    let mut server = Server::start_with(command, dir.path(), &["--quota-backend-bytes=3000000"]);
    server.logs("the alarm NOSPACE is active").await;
}

#[requires(mounts)]
#[tokio::test]
async fn a_full_disk_is_logged_with_its_path() {
    for flag in ["--data-dir", "--wal-dir"] {
        let (dir, command) = (scratch(), support::revd());
        let disk = SmallDisk::of(Kind::Tmpfs, dir.path(), 300);
        // Only the directory of this flag is on the small disk.
        let small = format!("{flag}={}", disk.data().display());
        let large = format!("--wal-dir={}", dir.path().join("wal").display());
        let mut server = Server::start_with(command, dir.path(), &[&large, &small]);
        server.logs(READY).await;
        let line = if flag == "--data-dir" {
            put(&mut KvClient::new(server.connect().await), "k0", &"v".repeat(1 << 20))
                .await
                .unwrap();
            disk.fill();
            fill(&mut server).await
        } else {
            disk.fill();
            // A write that has been admitted waits for space in the WAL, and gets no response.
            let (mut kv, value) = (KvClient::new(server.connect().await), "v".repeat(1 << 20));
            let writes =
                tokio::spawn(async move { while put(&mut kv, "k", &value).await.is_ok() {} });
            let line = wait_for(1, || warnings(&server, "raising alarm")).await.remove(0);
            writes.abort();
            line
        };
        let (message, path) = (line["msg"].as_str().unwrap(), line["path"].as_str().unwrap());
        assert!(message.contains("the disk is full") && message.contains("free up"), "{line}");
        assert!(path.starts_with(disk.data().to_str().unwrap()), "{line}");
        assert!(lines(&server, "exceeded backend quota").is_empty());
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: prlimit")]
async fn exhausted_address_space_is_logged_and_does_not_stop_the_member() {
    let (dir, mut command) = (scratch(), support::command("sh"));
    command.args(["-c", r#"ulimit -v 16000000 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_revd")]);
    let mut server = Server::start_with(command, dir.path(), &["--unsafe-no-fsync"]);
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    // The process's needs depend on the number of CPUs. 300 MiB more are too few for a second
    // mapping.
    let statm = std::fs::read_to_string(format!("/proc/{}/statm", server.id())).unwrap();
    let pages: u64 = statm.split(' ').next().unwrap().parse().unwrap();
    let bytes = Some(pages * rustix::param::page_size() as u64 + (300 << 20));
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Resource, Rlimit, prlimit};
        let limit = Rlimit { current: bytes, maximum: bytes };
        prlimit(Some(pid(&server)), Resource::As, limit).unwrap();
    }
    let line = fill(&mut server).await;
    assert!(line["msg"].as_str().unwrap().contains("address-space limit"), "{line}");
    assert_eq!(line["address-space-limit-bytes"].as_u64(), bytes);
}

#[tokio::test]
async fn startup_errors_name_flags() {
    let (dir, command) = (scratch(), support::revd());
    let occupied = format!("--wal-dir={}", dir.path().display());
    let (_, log) = Server::start_with(command, dir.path(), &[&occupied]).ended().await;
    assert!(log.contains(r#""error":"--wal-dir "#) && !log.contains("Config::"), "{log}");
}
