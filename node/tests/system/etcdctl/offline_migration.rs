//! Tests offline migration from etcd: starting revd on etcd's data directory, and restoring a new
//! cluster from a snapshot.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_client::{Client, Keys};
use revd_requires::requires;
use serde_json::Value;
use tempfile::TempDir;

use super::backup::{assert_same, etcdctl, fill, run, state};
use crate::support::etcds::Release;
use crate::support::{self, Server, free_port, revd, scratch};

/// For `etcdctl`, once authentication is on.
const ROOT: &str = " --user=root:pw";

/// The revision in the header of a JSON response.
fn revision(response: &str) -> i64 {
    let response: Value = serde_json::from_str(response).expect(response);
    response["header"]["revision"].as_i64().expect("a number")
}

async fn revd_starts_on_a_killed_etcd(release: Release) {
    let (dir, ports) = (scratch(), (free_port(), free_port()));
    let start = |program: Command| Server::start_on(ports, program, dir.path(), &[]);
    let mut etcd = start(support::command(release.program("etcd")));
    etcd.connect().await;
    let url = etcd.client_url.clone();
    let ctl = |line: &str| etcdctl(release, &url, line);
    let lease = fill(release, &url);
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        ctl(line);
    }
    let last = revision(&ctl(&format!("put last word{ROOT} --write-out=json")));
    let expected = state(release, &url, &lease, ROOT);
    let members = ctl(&format!("member list{ROOT}"));
    etcd.kill();

    let mut revd_member = start(revd());
    revd_member.connect().await;
    assert_same(&state(release, &url, &lease, ROOT), &expected);
    assert_eq!(ctl(&format!("member list{ROOT}")), members);
    assert_eq!(ctl("get k --user=ada:secret"), "", "she may read this key, which is not there");
    let next = revision(&ctl(&format!("put after that{ROOT} --write-out=json")));
    assert_eq!(next, last + 1);
    revd_member.terminate();

    let mut revd_member = start(revd());
    revd_member.connect().await;
    assert_eq!(ctl(&format!("get after --print-value-only{ROOT}")), "that\n", "at the next start");
    revd_member.terminate();

    // After a revert, the files of etcd are as it left them. revd then imports them again.
    run(revd().args(["revert-to-etcd", "--data-dir"]).arg(dir.path().join("data")));
    let mut etcd = start(support::command(release.program("etcd")));
    etcd.connect().await;
    assert_same(&state(release, &url, &lease, ROOT), &expected);
    ctl(&format!("put k5 etcds{ROOT}"));
    etcd.kill();
    let mut revd_member = start(revd());
    revd_member.connect().await;
    assert_eq!(ctl(&format!("get k5 --print-value-only{ROOT}")), "etcds\n");
}

#[requires(etcd)]
#[tokio::test]
async fn revd_starts_on_the_data_directory_of_debians_etcd() {
    revd_starts_on_a_killed_etcd(Release::Debian).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn revd_starts_on_the_data_directory_of_the_newest_etcd() {
    revd_starts_on_a_killed_etcd(Release::Newest).await;
}

/// Three members, each with ports and a directory that stay the same.
pub struct ThreeMembers {
    ports: Vec<(u16, u16)>,
    dirs: Vec<TempDir>,
}

impl ThreeMembers {
    pub fn new() -> Self {
        let ports = (0..3).map(|_| (free_port(), free_port())).collect();
        Self { ports, dirs: (0..3).map(|_| scratch()).collect() }
    }

    fn initial_cluster(&self) -> String {
        let entry = |(n, ports): (usize, &(u16, u16))| format!("m{n}=http://127.0.0.1:{}", ports.1);
        self.ports.iter().enumerate().map(entry).collect::<Vec<_>>().join(",")
    }

    /// Starts one member.
    pub fn start_one(&self, n: usize, program: &Path, more: &[&str]) -> Server {
        let all = format!("--initial-cluster={}", self.initial_cluster());
        let name = format!("--name=m{n}");
        let flags = [&[&*name, &all], more].concat();
        Server::start_on(self.ports[n], support::command(program), self.dirs[n].path(), &flags)
    }

    pub async fn start(&self, program: &Path, more: &[&str]) -> Vec<Server> {
        let mut servers: Vec<Server> = (0..3).map(|n| self.start_one(n, program, more)).collect();
        for server in &mut servers {
            server.connect().await;
        }
        servers
    }
}

/// All etcd members are killed while clients write. revd must have every acknowledged write,
/// wherever each member's WAL ends.
#[requires(newest_etcd)]
#[tokio::test]
async fn a_killed_etcd_cluster_migrates_with_every_acknowledged_write() {
    let release = Release::Newest;
    let trio = ThreeMembers::new();
    let mut servers = trio.start(&release.program("etcd"), &[]).await;
    let ends = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for n in 0..12 {
        let (client, ends) = (Client::new(servers[n % 3].connect().await), Arc::clone(&ends));
        writers.push(tokio::spawn(async move {
            let mut written = 0;
            while !ends.load(Ordering::Relaxed) {
                match client.put(format!("w{n}"), written.to_string()).await {
                    Ok(_) => written += 1,
                    Err(_) => break,
                }
            }
            written
        }));
    }
    let client = Client::new(servers[0].connect().await);
    while client.list(Keys::prefix("w")).await.unwrap().revision < 3_000 {
        tokio::task::yield_now().await;
    }
    servers.into_iter().for_each(Server::kill);
    ends.store(true, Ordering::Relaxed);
    let mut written: Vec<u32> = Vec::new();
    for writer in writers {
        written.push(writer.await.unwrap());
    }

    let mut servers = trio.start(env!("CARGO_BIN_EXE_revd").as_ref(), &[]).await;
    let client = Client::new(servers[1].connect().await);
    for (n, written) in written.into_iter().enumerate() {
        let found = client.get(format!("w{n}")).await.unwrap().expect("it was written");
        let found: u32 = String::from_utf8(found.value.to_vec()).unwrap().parse().unwrap();
        assert!(found + 1 >= written, "w{n} is {found} after {written} writes");
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_cluster_is_restored_from_etcd_and_revd_snapshots() {
    let release = Release::Newest;
    let (here, ports) = (scratch(), (free_port(), free_port()));
    let mut source =
        Server::start_on(ports, support::command(release.program("etcd")), here.path(), &[]);
    source.connect().await;
    let lease = fill(release, &source.client_url);
    let expected = state(release, &source.client_url, &lease, "");
    // The directories must outlast each round, because one of its members is the next source.
    let trios = [(); 3].map(|()| ThreeMembers::new());
    for (in_own_form, trio) in [false, false, true].into_iter().zip(&trios) {
        let file = here.path().join("backup.db");
        if in_own_form {
            let endpoint = format!("--endpoints={}", source.client_url);
            run(revd().arg("snapshot").arg(&file).args(["--own-form", &endpoint]));
        } else {
            let save = format!("snapshot save {}", file.display());
            etcdctl(release, &source.client_url, &save);
        }
        for (n, dir) in trio.dirs.iter().enumerate() {
            run(revd()
                .arg("restore")
                .arg(&file)
                .arg(format!("--name=m{n}"))
                .arg(format!("--data-dir={}", dir.path().join("data").display()))
                .arg(format!("--initial-cluster={}", trio.initial_cluster()))
                .arg(format!(
                    "--initial-advertise-peer-urls=http://127.0.0.1:{}",
                    trio.ports[n].1
                )));
        }
        let mut servers = trio.start(env!("CARGO_BIN_EXE_revd").as_ref(), &[]).await;
        assert_same(&state(release, &servers[2].client_url, &lease, ""), &expected);
        // The next round takes its snapshot from revd.
        source = servers.remove(0);
    }
}
