//! Tests offline migration from etcd: starting revd on etcd's data directory, and restoring a new
//! cluster from a snapshot.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_client::{Client, Keys};
use revd_requires::requires;
use serde_json::Value;

use super::backup::{assert_same, etcdctl, fill, run, state};
use crate::support::cluster::Cluster;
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

/// All etcd members are killed while clients write. revd must have every acknowledged write,
/// wherever each member's WAL ends.
#[requires(newest_etcd)]
#[tokio::test]
async fn a_killed_etcd_cluster_migrates_with_every_acknowledged_write() {
    let release = Release::Newest;
    let mut cluster = Cluster::configure(3, "http", &[]);
    cluster.run(release.program("etcd")).await;
    let ends = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for n in 0..12 {
        let (client, ends) = (Client::new(cluster.connect(n % 3).await), Arc::clone(&ends));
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
    let client = Client::new(cluster.connect(0).await);
    while client.list(Keys::prefix("w")).await.unwrap().revision < 3_000 {
        tokio::task::yield_now().await;
    }
    (0..3).for_each(|n| cluster.kill(n));
    ends.store(true, Ordering::Relaxed);
    let mut written: Vec<u32> = Vec::new();
    for writer in writers {
        written.push(writer.await.unwrap());
    }

    cluster.run(env!("CARGO_BIN_EXE_revd")).await;
    let client = Client::new(cluster.connect(1).await);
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
    let mut clusters = [(); 3].map(|()| Cluster::configure(3, "http", &[]));
    for (in_own_form, cluster) in [false, false, true].into_iter().zip(&mut clusters) {
        // The source has no quorum, so `revctl` would not replace the earlier file.
        let file = here.path().join(if in_own_form { "own.db" } else { "backup.db" });
        if in_own_form {
            let endpoint = format!("--endpoints={}", source.client_url);
            run(crate::support::revctl()
                .args(["snapshot", "save"])
                .arg(&file)
                .args(["--own-form", &endpoint]));
        } else {
            let save = format!("snapshot save {}", file.display());
            etcdctl(release, &source.client_url, &save);
        }
        for member in &cluster.members {
            let mut restore = revd();
            restore
                .arg("restore")
                .arg(&file)
                .arg("--bump-revision=0")
                .args(member.identity_flags());
            run(restore.arg("--data-dir").arg(&member.data_dir));
        }
        cluster.run(env!("CARGO_BIN_EXE_revd")).await;
        assert_same(&state(release, &cluster.server(2).client_url, &lease, ""), &expected);
        // The next round takes its snapshot from revd.
        source = cluster.members[0].server.take().unwrap();
        (1..3).for_each(|n| cluster.kill(n));
    }
}
