//! Tests the rollback to earlier releases: `Maintenance.Downgrade` and `revd downgrade`.
//! `cluster::tokens` tests it with authentication.

use std::process::Output;
use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction::{self, Cancel, Enable, Validate};
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::{Code, Status};

use super::member::{Member, REVD, read, write};
use crate::support;
use crate::support::Server;
use crate::support::cluster::{Cluster, get, put_with_retry, wait_or_fail};
use crate::support::etcds::{Release, last_release, release_0_1_1};

/// The version below this one in the changelog.
fn previous_version() -> &'static str {
    let changelog = include_str!("../../../../CHANGELOG.md").lines();
    let headings = changelog.filter_map(|line| line.strip_prefix("## "));
    let mut versions = headings.map(|heading| heading.trim_end_matches(" (unreleased)"));
    assert_eq!(versions.next(), Some(env!("CARGO_PKG_VERSION")));
    versions.next().unwrap()
}

/// Until a member logs this, it may lack a cluster version, and SIGTERM ends it at once.
const READY: &str = "ready to serve client requests";

/// Sends a request, and repeats it after a leader change or a timeout.
async fn downgrade(server: &mut Server, action: DowngradeAction, to: &str) -> Result<(), Status> {
    server.logs(READY).await;
    let request = pb::DowngradeRequest { action: action.into(), version: to.to_owned() };
    let (mut client, start) = (MaintenanceClient::new(server.connect().await), Instant::now());
    loop {
        match client.downgrade(request.clone()).await {
            Err(status) if status.code() == Code::Unavailable => wait_or_fail(start, &status).await,
            result => return result.map(drop),
        }
    }
}

/// The target that a member reports once it has applied all acknowledged changes.
async fn target(server: &mut Server) -> Option<String> {
    server.logs(READY).await;
    read(server).await;
    let status = MaintenanceClient::new(server.connect().await).status(pb::StatusRequest {}).await;
    let info = status.unwrap().into_inner().downgrade_info.unwrap();
    info.enabled.then_some(info.target_version)
}

fn assert_fails(output: &Output, reason: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(reason), "{output:?}");
}

#[tokio::test]
async fn a_downgrade_is_validated_and_stays_enabled_until_it_is_cancelled() {
    let (member, previous) = (Member::new(None), previous_version());
    let mut server = member.start(REVD);
    write(&mut server, "v").await;
    for wrong in ["0.1.0", env!("CARGO_PKG_VERSION"), "0.1"] {
        let status = downgrade(&mut server, Enable, wrong).await.unwrap_err();
        assert!(status.message().ends_with(&format!("to {previous}")), "{status}");
    }
    downgrade(&mut server, Validate, previous).await.unwrap();
    assert_eq!(target(&mut server).await, None);
    // Tools for etcd name the target in this way.
    downgrade(&mut server, Enable, "3.6").await.unwrap();
    for action in [Validate, Enable] {
        downgrade(&mut server, action, previous).await.unwrap();
        let status = downgrade(&mut server, action, "3.6").await.unwrap_err();
        assert_eq!(status.message(), "etcdserver: cluster has a downgrade job in progress");
    }
    assert_fails(&member.offline("downgrade"), "is in use");
    server.terminate();
    assert!(member.path("data/tree").exists() && !member.path("data/member").exists());

    let mut server = member.start(REVD);
    assert_eq!(target(&mut server).await.as_deref(), Some(previous));
    server.logs("a downgrade is enabled").await;
    let mut doctor = support::command(env!("CARGO_BIN_EXE_revctl"));
    doctor.args(["--dial-timeout=30s", "--command-timeout=30s"]);
    let report =
        doctor.args(["doctor", "--endpoints", &server.client_url]).output().unwrap().stdout;
    assert!(String::from_utf8_lossy(&report).contains("a downgrade is enabled on 1 of 1"));
    downgrade(&mut server, Cancel, "").await.unwrap();
    assert_eq!(target(&mut server).await, None);
    server.terminate();
    assert!(member.path("data/member/revd/tree").exists());
}

#[requires(last_release)]
#[tokio::test]
async fn a_cluster_is_rolled_back_to_the_last_release_without_preparation() {
    roll_back(Cluster::start(3), &last_release()).await;
}

#[requires(last_release)]
#[tokio::test]
async fn a_cluster_is_rolled_back_to_release_0_1_1_after_enabling_the_downgrade() {
    let mut cluster = Cluster::start(3);
    downgrade(cluster.server(0), Enable, "0.1.1").await.unwrap();
    for n in 0..3 {
        assert_eq!(target(cluster.server(n)).await.as_deref(), Some("0.1.1"));
    }
    roll_back(cluster, &release_0_1_1()).await;
}

/// Replaces one member at a time, and checks that no write is lost.
async fn roll_back(mut cluster: Cluster, release: &std::path::Path) {
    put_with_retry(&mut cluster.kv(0).await, "before", "v").await;
    for n in 0..3 {
        cluster.members[n].server.take().unwrap().terminate();
        put_with_retry(&mut cluster.kv((n + 1) % 3).await, &format!("without {n}"), "v").await;
        cluster.start_program(n, release);
        put_with_retry(&mut cluster.kv(n).await, &format!("through {n}"), "v").await;
    }
    for n in 0..3 {
        let keys = (0..3).flat_map(|n| [format!("without {n}"), format!("through {n}")]);
        for key in keys.chain(["before".to_owned()]) {
            assert_eq!(get(&mut cluster.kv(n).await, &key, false).await.as_deref(), Some("v"));
        }
    }
}

#[requires(newest_etcd, last_release)]
#[tokio::test]
async fn a_killed_member_is_downgraded_offline_and_etcd_does_not_start_on_it() {
    let etcd = Release::Newest.program("etcd");
    for (is_imported, wal_dir) in [(false, None), (true, Some("fast")), (false, Some("fast"))] {
        let member = Member::new(wal_dir);
        assert_fails(&member.offline("downgrade"), "is not the data directory");
        assert!(!member.path("data").exists());
        if is_imported {
            member.run(&etcd, None, "etcd").await;
        }
        member.run(REVD, is_imported.then_some("etcd"), "new").await;
        let mut inner = support::revd();
        inner.args(["downgrade", "--data-dir"]).arg(member.path("data/member/revd"));
        assert_fails(&inner.output().unwrap(), "is not the data directory");
        for _repeated in 0..2 {
            let output = member.offline("downgrade");
            assert!(output.status.success(), "{output:?}");
        }
        member.failure(&etcd).await;
        member.run(release_0_1_1(), Some("new"), "old").await;
        member.run(REVD, Some("old"), "new again").await;
        assert_eq!(member.revert().status.success(), is_imported);
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_live_migration_prevents_a_downgrade() {
    let (source, member) = (Member::new(None), Member::new(None));
    let mut etcd = source.start(Release::Newest.program("etcd"));
    write(&mut etcd, "v").await;
    let follow = format!("--follow={}", etcd.client_url);
    let mut server = Server::start_with(support::revd(), &member.path(""), &[&follow]);
    server.logs("began a live migration").await;
    let status = downgrade(&mut server, Enable, previous_version()).await.unwrap_err();
    assert!(status.message().contains("cannot continue a live migration"), "{status}");
    downgrade(&mut server, Cancel, "").await.unwrap();
    drop(server);
    assert_fails(&member.offline("downgrade"), "cannot continue this member's live migration");
    assert!(member.path("data/member/revd/tree").exists());
}
