//! What clients see after a restore with default flags.

use prost::Message;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::mvccpb::Event;
use revd_requires::requires;
use tokio_stream::StreamExt;

use super::*;
use crate::support::etcds::{Release, last_release};
use crate::support::v2;

/// The first response after `created`.
async fn resume(cluster: &mut Cluster, n: usize, start_revision: i64) -> pb::WatchResponse {
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let mut client = WatchClient::new(cluster.connect(n).await);
    client.watch(requests).await.unwrap().into_inner().skip(1).next().await.unwrap().unwrap()
}

/// Saves `a.db`. Returns its revision, and the revision of a later write.
async fn save_and_go_on(cluster: &mut Cluster) -> (i64, i64) {
    let saved = set(cluster, 0, "saved").await;
    revctl_at(cluster, 0, "snapshot save a.db").unwrap();
    (saved, set(cluster, 0, "lost").await)
}

/// Checks a restored cluster, and returns the revision of its first write.
async fn check(cluster: &mut Cluster, n: usize, saved: i64, seen: i64) -> i64 {
    assert_eq!(value(cluster, n).await, "saved");
    let first = set(cluster, n, "new").await;
    assert!((seen + 1..10_i64.pow(14)).contains(&first), "{first} after {seen}");
    assert_eq!(revctl_at(cluster, n, &format!("get k --rev={saved}")).unwrap(), "k\nsaved\n");
    assert!(
        revctl_at(cluster, n, &format!("get k --rev={seen}")).unwrap_err().contains("compacted")
    );
    assert_eq!(resume(cluster, n, seen + 1).await.compact_revision, first - 1);
    let events = resume(cluster, n, saved + 1).await.events;
    assert_eq!(Event::decode(events[0].clone()).unwrap().kv.unwrap().mod_revision, first);
    first
}

#[tokio::test]
async fn no_revision_is_used_twice_unless_that_is_asked_for() {
    let mut cluster = Cluster::start(1);
    let (saved, lost) = save_and_go_on(&mut cluster).await;
    let mut seen = lost;
    for _ in 0..2 {
        restore(&mut cluster, "a.db", "");
        cluster.start_member(0);
        seen = check(&mut cluster, 0, saved, seen).await;
    }
    let history = revctl_at(&cluster, 0, "history k").unwrap();
    assert!(history.contains("saved") && history.contains("new"), "{history}");
    revctl_at(&cluster, 0, "snapshot save b.db").unwrap();
    for source in [None, Some("--snapshot=b.db")] {
        let (member, mut command) = (&cluster.members[0], support::revctl());
        command.current_dir(&member.dir).args(["--endpoints", &member.client_url()]);
        let all = command.args(["history", "--prefix", ""]).args(source).output().unwrap();
        let text = String::from_utf8_lossy(&all.stdout);
        assert!(text.contains("saved") && !text.contains("gap-after"), "{all:?}");
    }

    // A restart is no step back in time.
    cluster.kill(0);
    cluster.start_member(0);
    assert_eq!(set(&mut cluster, 0, "next").await, seen + 1);
    assert_ne!(resume(&mut cluster, 0, lost + 1).await.compact_revision, 0);

    restore(&mut cluster, "a.db", "--bump-revision=0");
    cluster.start_member(0);
    assert_eq!(set(&mut cluster, 0, "new").await, lost);
}

#[requires(last_release)]
#[tokio::test]
async fn the_members_of_a_restored_cluster_agree_and_can_return_to_the_last_release() {
    let mut cluster = Cluster::start(3);
    let (saved, lost) = save_and_go_on(&mut cluster).await;
    restore(&mut cluster, "a.db", "");
    (0..2).for_each(|n| cluster.start_member(n));
    assert_eq!(value(&mut cluster, 0).await, "saved");
    cluster.start_member(2);
    let mut revision = check(&mut cluster, 2, saved, lost).await;
    for program in [last_release(), cluster.program.clone()] {
        for n in 0..3 {
            cluster.members[n].server.take().unwrap().terminate();
            cluster.start_program(n, &program);
            value(&mut cluster, n).await;
            revision = set(&mut cluster, n, "mixed").await;
            let hashes = cluster.hashes(revision).await;
            assert!(hashes.iter().all(|it| *it == hashes[0]), "{hashes:?}");
        }
    }
    assert!(revision > lost + 1_000_000_000);
    assert_ne!(resume(&mut cluster, 0, lost + 1).await.compact_revision, 0);
}

/// kubeadm's runbook restores with etcd's tool.
#[requires(newest_etcd)]
#[tokio::test]
async fn etcdutl_restores_v2_keys_for_revd_and_ignores_them_for_etcd() {
    let mut cluster = Cluster::start_with(1, &["--enable-v2"]);
    let url = cluster.members[0].client_url();
    value(&mut cluster, 0).await;
    assert_eq!(v2::send(&url, "PUT /v2/keys/dir/a value=precious").status, 201);
    let (saved, lost) = save_and_go_on(&mut cluster).await;
    let by_etcdutl = |cluster: &mut Cluster| {
        destroy(cluster);
        let (member, mut command) =
            (&cluster.members[0], support::command(Release::Newest.program("etcdutl")));
        command.current_dir(&member.dir).args(["snapshot", "restore", "a.db", "--data-dir=data"]);
        assert!(command.args(member.identity_flags()).output().unwrap().status.success());
    };
    by_etcdutl(&mut cluster);
    cluster.start_member(0);
    check(&mut cluster, 0, saved, lost).await;
    assert!(v2::send(&url, "GET /v2/keys/dir/a").rest().contains("precious"));

    // etcd continues after the jump too.
    let jumped = set(&mut cluster, 0, "saved").await;
    revctl_at(&cluster, 0, "snapshot save a.db").unwrap();
    by_etcdutl(&mut cluster);
    cluster.flags.clear();
    cluster.start_program(0, Release::Newest.program("etcd"));
    assert_eq!(set(&mut cluster, 0, "etcd").await, jumped + 1);
}

#[tokio::test]
async fn a_snapshot_and_an_archive_have_the_v2_keys() {
    let mut cluster = Cluster::configure(1, "http", &["--enable-v2"]);
    let (url, dir) = (cluster.members[0].client_url(), cluster.members[0].dir.clone());
    let archive = format!("file://{}/archive", dir.display());
    let archive_flag = format!("--archive-url={archive}");
    cluster.start_member_with(0, &[&archive_flag]);
    set(&mut cluster, 0, "saved").await;
    cluster.server(0).logs("started a timeline").await;
    assert_eq!(v2::send(&url, "PUT /v2/keys/dir/a value=precious").status, 201);
    revctl_at(&cluster, 0, "snapshot save a.db").unwrap();
    stop_all(&mut cluster);
    restore(&mut cluster, "a.db", "");
    for is_from_archive in [false, true] {
        if is_from_archive {
            destroy(&mut cluster);
            cluster.start_member_with(0, &[&archive_flag]);
            let (_, log) = cluster.server(0).ended().await;
            assert!(log.contains("the new cluster would be empty"), "{log}");
            let mut command = support::revd();
            command.current_dir(&dir).args(["restore", &archive, "--at=latest", "--data-dir=data"]);
            let output = command.args(cluster.members[0].identity_flags()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            cluster.members[0].server = None;
        }
        cluster.start_member(0);
        assert_eq!(value(&mut cluster, 0).await, "saved");
        assert!(v2::send(&url, "GET /v2/keys/dir/a").rest().contains("precious"));
    }
}
