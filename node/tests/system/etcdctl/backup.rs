//! Tests that etcd can restore a revd backup, with the same keys, history, leases and users.

use std::path::Path;
use std::process::{Command, Stdio};

use revd_requires::requires;
use serde_json::Value;

use crate::support::etcds::{LONG_TIMEOUTS, Release};
use crate::support::{self, Server, free_port, scratch};

/// Runs a command, and returns what it prints.
pub fn run(command: &mut Command) -> String {
    let output = command.env("ETCDCTL_API", "3").stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}{errors}");
    text
}

pub fn etcdctl(release: Release, url: &str, line: &str) -> String {
    let program = release.program("etcdctl");
    run(support::command(program)
        .args(LONG_TIMEOUTS)
        .args(["--endpoints", url])
        .args(line.split(' ')))
}

/// Runs a command, and returns its JSON response without the header, which identifies the server.
fn response(release: Release, url: &str, line: &str) -> Value {
    let text = etcdctl(release, url, &format!("{line} --write-out=json"));
    let mut response: Value = serde_json::from_str(&text).expect(&text);
    if let Some(response) = response.as_object_mut() {
        response.remove("header");
    }
    response
}

/// Writes the data that a backup must preserve. Returns the lease id.
pub fn fill(release: Release, url: &str) -> String {
    let run = |line: &str| etcdctl(release, url, line);
    for n in 0..90 {
        run(&format!("put k{} {}", n % 40, "v".repeat(n * 100)));
    }
    run("del k3");
    run("compaction 60");
    let granted = run("lease grant 5000");
    let lease = granted.split(' ').nth(1).expect("the second word is the lease").to_owned();
    run(&format!("put leased here --lease={lease}"));
    run("del k4");
    run("user add ada:secret");
    run("role add reader");
    run("role grant-permission reader read k");
    run("user grant-role ada reader");
    lease
}

/// Reads everything that [`fill`] has written, as pairs of query and response. `flags` are extra
/// `etcdctl` flags, and start with a space.
pub fn state(release: Release, url: &str, lease: &str, flags: &str) -> Vec<(String, Value)> {
    let queries = [
        "get --prefix k".to_owned(),
        "get --prefix k --rev=70".to_owned(),
        "get leased".to_owned(),
        "user get ada".to_owned(),
        "role get reader".to_owned(),
        format!("lease timetolive {lease} --keys"),
        "endpoint hashkv".to_owned(),
    ];
    let run_query = |query: String| {
        let mut response = response(release, url, &(query.clone() + flags));
        if query.starts_with("lease") {
            response = serde_json::json!([response["granted-ttl"], response["keys"]]);
        }
        if query.starts_with("endpoint") {
            response = response[0]["HashKV"]["hash"].take();
        }
        (query, response)
    };
    queries.into_iter().map(run_query).collect()
}

/// Panics at the first query whose responses differ.
pub fn assert_same(ours: &[(String, Value)], theirs: &[(String, Value)]) {
    for ((query, ours), (_, theirs)) in ours.iter().zip(theirs) {
        let [ours, theirs] = [ours, theirs].map(Value::to_string);
        assert!(ours == theirs, "{query}:\n{ours:.400}\n{theirs:.400}");
    }
}

async fn etcd_restores_a_backup(release: Release) {
    let restorer = if release == Release::Debian { "etcdctl" } else { "etcdutl" };
    let (here, there) = (scratch(), scratch());
    let mut revd = Server::start(here.path());
    revd.connect().await;
    let lease = fill(release, &revd.client_url);
    let file = here.path().join("backup.db");
    etcdctl(release, &revd.client_url, &format!("snapshot save {}", file.display()));

    let ports = (free_port(), free_port());
    restore(&release.program(restorer), &file, &there.path().join("data"), ports.1);
    let program = support::command(release.program("etcd"));
    let mut etcd = Server::start_on(ports, program, there.path(), &[]);
    etcd.connect().await;
    let [ours, theirs] =
        [&revd, &etcd].map(|server| state(release, &server.client_url, &lease, ""));
    assert_same(&ours, &theirs);
    // The next change has the next revision.
    assert_eq!(etcdctl(release, &etcd.client_url, "put after that"), "OK\n");
}

fn restore(program: &Path, file: &Path, data: &Path, peer_port: u16) {
    let peer_url = format!("http://127.0.0.1:{peer_port}");
    run(support::command(program)
        .args(["snapshot", "restore"])
        .arg(file)
        .arg(format!("--data-dir={}", data.display()))
        .arg("--name=m0")
        .arg(format!("--initial-cluster=m0={peer_url}"))
        .arg(format!("--initial-advertise-peer-urls={peer_url}")));
}

#[requires(etcd)]
#[tokio::test]
async fn rule_7_26_debians_etcd_restores_a_revd_backup() {
    etcd_restores_a_backup(Release::Debian).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn rule_7_26_the_newest_etcd_restores_a_revd_backup() {
    etcd_restores_a_backup(Release::Newest).await;
}
