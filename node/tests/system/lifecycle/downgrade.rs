//! Tests the rollback to the previous release, and `Maintenance.Downgrade`. `cluster::tokens` tests
//! them with authentication.

use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction::{self, Cancel, Enable, Validate};
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::{Code, Status};

use super::member::{Member, REVD, read, succeeds, write};
use crate::support::cluster::{Cluster, get, put_with_retry, wait_or_fail};
use crate::support::etcds::last_release;
use crate::support::{self, Server};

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

#[tokio::test]
async fn a_downgrade_is_validated_and_changes_nothing() {
    let (member, previous) = (Member::new(None), previous_version());
    let mut server = member.start(REVD);
    write(&mut server, "v").await;
    for wrong in ["0.1.1", env!("CARGO_PKG_VERSION"), "0.1"] {
        let status = downgrade(&mut server, Enable, wrong).await.unwrap_err();
        assert!(status.message().ends_with(&format!("to {previous}")), "{status}");
    }
    // Tools for etcd name the target 3.6.
    for (action, version) in
        [(Validate, previous), (Enable, previous), (Enable, "3.6"), (Cancel, "")]
    {
        downgrade(&mut server, action, version).await.unwrap();
        assert_eq!(target(&mut server).await, None);
    }
}

#[requires(last_release)]
#[tokio::test]
async fn a_downgrade_that_the_last_release_has_enabled_is_reported_and_can_be_cancelled() {
    let member = Member::new(None);
    let mut server = member.start(last_release());
    write(&mut server, "v").await;
    downgrade(&mut server, Enable, "0.1.1").await.unwrap();
    server.terminate();
    assert!(member.path("data/tree").exists(), "that release has moved the files back");

    let mut server = member.start(REVD);
    assert_eq!(target(&mut server).await.as_deref(), Some("0.1.1"));
    let endpoints = format!("--endpoints={}", server.client_url);
    let report = support::revctl().args(["doctor", &endpoints]).output().unwrap().stdout;
    let report = String::from_utf8(report).unwrap();
    assert!(report.contains("a downgrade is enabled on 1 of 1"), "{report}");
    assert!(report.contains("downgrade cancel"), "{report}");
    succeeds(support::revctl().args(["downgrade", "cancel", &endpoints]));
    assert_eq!(target(&mut server).await, None);
    assert_eq!(read(&mut server).await.as_deref(), Some("v"));
    server.kill();
    let inspect = ["inspect", "--entries"];
    let entries = succeeds(support::revctl().args(inspect).arg(member.path("data")));
    assert!(entries.contains("Downgrade cancel\n"), "{entries}");
}

/// Replaces one member at a time, and checks that no write is lost.
#[requires(last_release)]
#[tokio::test]
async fn a_cluster_is_rolled_back_to_the_last_release_without_preparation() {
    let mut cluster = Cluster::start(3);
    put_with_retry(&mut cluster.kv(0).await, "before", "v").await;
    for n in 0..3 {
        cluster.members[n].server.take().unwrap().terminate();
        put_with_retry(&mut cluster.kv((n + 1) % 3).await, &format!("without {n}"), "v").await;
        cluster.start_program(n, last_release());
        put_with_retry(&mut cluster.kv(n).await, &format!("through {n}"), "v").await;
    }
    for n in 0..3 {
        let keys = (0..3).flat_map(|n| [format!("without {n}"), format!("through {n}")]);
        for key in keys.chain(["before".to_owned()]) {
            assert_eq!(get(&mut cluster.kv(n).await, &key, false).await.as_deref(), Some("v"));
        }
    }
}
