//! Tests live migration with misconfigured members. The state of the migration is replicated
//! through Raft, so a member with different flags cannot make its keys diverge from those of the
//! other members.

use revd_requires::requires;

use super::*;
use crate::support;
use crate::support::cluster::{get, put};
use crate::support::etcds::release_0_1_1;
use crate::support::users::add_users;

#[requires(newest_etcd)]
#[tokio::test]
async fn a_leader_without_follow_rejects_calls_and_transfers_leadership() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    let mut cluster = Cluster::configure(3, "http", &[]);
    cluster.start_member_with(0, &["--election-timeout=500"]);
    // m0 must win the first election. The tick advance would skip most of the others' timeout.
    let late = [&etcd.follow(), "--election-timeout=8000", "--initial-election-tick-advance=false"];
    (1..3).for_each(|n| cluster.start_member_with(n, &late));
    cluster.server(0).logs("cannot use the source; transferring leadership").await;
    unready(&cluster.client_urls()[0], "this member has no --follow").await;
    let rejected = put(&mut cluster.kv(0).await, "k", "lost").await.unwrap_err();
    assert!(rejected.message().contains("restart it with the same --follow"), "{rejected}");
    put_with_retry(&mut cluster.kv(1).await, "k", "second").await;
    assert_eq!(get(&mut KvClient::new(etcd.connect().await), "k", false).await.unwrap(), "second");
    fails_with(&cluster, "take-over --force", "member m0 has no --follow").await;

    cluster.kill(0);
    fails_with(&cluster, "take-over --force", "member m0 does not respond").await;
    cluster.start_member_with(0, &[&etcd.follow()]);
    cut_over(&cluster, "").await;
    assert_eq!(get(&mut cluster.kv(0).await, "k", false).await.unwrap(), "second");
}

#[requires(newest_etcd)]
#[tokio::test]
async fn members_and_endpoints_must_agree_on_the_source() {
    let (right, wrong) =
        tokio::join!(Etcd::start(Release::Newest, &[]), Etcd::start(Release::Newest, &[]));
    let mut cluster = Cluster::configure(2, "http", &[]);
    cluster.start_member_with(0, &[&right.follow()]);
    cluster.start_member_with(1, &[&wrong.follow()]);
    for n in 0..2 {
        cluster.server(n).logs("ready to serve client requests").await;
    }
    let leader = cluster.leader().await;
    cluster.server(leader).logs("lead to different clusters").await;
    put(&mut cluster.kv(1).await, "k", "lost").await.unwrap_err();
    cluster.kill(1);
    cluster.start_member_with(1, &[&format!("{},{}", right.follow(), wrong.url())]);
    unready(&cluster.client_urls()[1], &format!("{} lead to different clusters", wrong.url()))
        .await;
    cluster.kill(1);
    cluster.start_member_with(1, &[&right.follow()]);
    cut_over(&cluster, "").await;
}

#[requires(etcd)]
#[tokio::test]
async fn follow_is_an_error_on_a_cluster_with_data_of_its_own() {
    for line in ["put k v", "lease grant 600", "role add r"] {
        let mut cluster = follow(1, &[""; 0]).await;
        etcdctl(Release::Debian, &cluster.client_urls()[0], line).await.unwrap();
        cluster.kill(0);
        cluster.start_member_with(0, &[&format!("--follow=127.0.0.1:{}", free_port())]);
        let (status, log) = cluster.server(0).ended().await;
        assert!(!status.success() && log.contains("of its own"), "{line}: {log}");
    }
}

#[requires(etcd)]
#[tokio::test]
async fn follow_on_the_directory_of_etcd_leaves_it_to_etcd() {
    let mut etcd = Etcd::start(Release::Debian, &[]).await;
    etcd.server = None;
    let command = support::revd();
    let mut mistake = Server::start_on(etcd.ports, command, etcd.dir.path(), &[&etcd.follow()]);
    assert!(mistake.ended().await.1.contains("of its own"));
    etcd.restart(&[]);
    assert_eq!(get(&mut KvClient::new(etcd.connect().await), "k", false).await.unwrap(), "first");
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_member_is_not_ready_until_its_password_file_is_corrected() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    add_users(etcd.connect().await, "ada", "k").await.unwrap();
    let (flags, file) = (etcd.follow_as_root(), etcd.dir.path().join("password"));
    std::fs::write(&file, "mistyped").unwrap();
    let cluster = Cluster::start_with(1, &flags.each_ref().map(String::as_str));
    let (url, root) = (cluster.client_urls().remove(0), format!("--user=root:{PASSWORD}"));
    unready(&url, "cannot log in as user").await;
    fails_with(&cluster, &format!("follow-status {root}"), "cannot log in as user").await;
    fails_with(&cluster, &format!("take-over {root}"), "cannot log in as user").await;
    etcdctl(Release::Newest, &url, "get k --consistency=s").await.unwrap_err();

    std::fs::write(&file, format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    let status =
        eventually(async || revctl(&cluster, &format!("follow-status --wait {root}")).await);
    assert!(status.await.contains("in-sync: revision 2 of 2, lag 0 revisions"));
    let metrics = page(&url, "/metrics").await.unwrap();
    assert!(metrics.contains("\nrevd_migration_lag_revisions 0\n"), "{metrics}");
    let save = format!("snapshot save {}/backup.db", etcd.dir.path().display());
    for line in ["member list", "endpoint health", "endpoint status", &save] {
        etcdctl(Release::Newest, &url, &format!("{line} {root}")).await.unwrap();
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn root_promotes_a_cluster_whose_source_is_gone() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    add_users(etcd.connect().await, "ada", "k").await.unwrap();
    let mut cluster = follow(1, &etcd.follow_as_root()).await;
    let promote = |user: &str| format!("take-over --source-gone --user={user}");
    let root = format!("root:{PASSWORD}");
    fails_with(&cluster, &promote(&root), "still responds").await;
    cluster.kill(0);
    cluster.flags.clear();
    cluster.start_member(0);
    fails_with(&cluster, &promote(&root), "accepts connections").await;
    etcd.server = None;
    fails_with(&cluster, "take-over --source-gone", "user name is empty").await;
    fails_with(&cluster, &promote("root:wrong"), "authentication failed").await;
    fails_with(&cluster, &promote(&format!("ada:{PASSWORD}")), "permission denied").await;
    let output = revctl(&cluster, &promote(&root)).await.unwrap();
    assert!(output.contains("after revision 2 is lost"), "{output}");
    let url = cluster.client_urls().remove(0);
    etcdctl(Release::Newest, &url, &format!("put k second --user={root}")).await.unwrap();
}

#[requires(newest_etcd, last_release)]
#[tokio::test]
async fn a_migration_of_release_0_1_1_continues_after_an_upgrade() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    let mut cluster = Cluster::configure(2, "http", &[&etcd.follow()]);
    (0..2).for_each(|n| cluster.start_program(n, release_0_1_1()));
    let leader = cluster.leader().await;
    cluster.server(leader).logs("copied the state").await;
    (0..2).for_each(|n| cluster.kill(n));
    (0..2).for_each(|n| cluster.start_member(n));
    etcd.put("k", "second").await;
    let mut kv = cluster.kv(0).await;
    let is_second = |value: Option<String>| value.filter(|value| value == "second");
    eventually(async || is_second(get(&mut kv, "k", true).await).ok_or(String::new())).await;
    assert!(cut_over(&cluster, "").await.contains("completed at revision 3."));
}
