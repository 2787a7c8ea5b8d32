//! Tests that the cutover of a live migration never succeeds if revd's copy differs from the source
//! cluster's data.

use revd_requires::requires;

use super::*;
use crate::support;
use crate::support::cluster::{get, put};

impl Etcd {
    async fn save(&self) {
        self.ctl(&format!("snapshot save {}/backup.db", self.dir.path().display())).await;
    }

    /// With the default token, the restored cluster has the same id.
    async fn restore(&mut self, flags: &str) {
        self.server = None;
        std::fs::remove_dir_all(self.dir.path().join("data")).unwrap();
        let tool = if self.release == Release::Debian { "etcdctl" } else { "etcdutl" };
        let (mut command, peer) = (support::command(self.release.program(tool)), self.ports.1);
        let line = format!(
            "snapshot restore backup.db --name=m0 --data-dir=data {flags} \
             --initial-cluster=m0=http://127.0.0.1:{peer} \
             --initial-advertise-peer-urls=http://127.0.0.1:{peer}"
        );
        command.args(line.split_whitespace()).current_dir(self.dir.path());
        run(command).await.unwrap();
        self.restart(&[]);
    }
}

/// A source at revision 3, with a backup of revision 2, and a cluster that has copied it.
async fn after_a_backup(release: Release) -> (Etcd, Cluster) {
    let mut etcd = Etcd::start(release, &[]).await;
    etcd.save().await;
    etcd.put("k", "undone").await;
    let cluster = follow(1, &[etcd.follow()]).await;
    (etcd, cluster)
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_source_with_another_cluster_id_gets_no_calls() {
    let (mut etcd, mut cluster) = after_a_backup(Release::Newest).await;
    etcd.restore("--initial-cluster-token=another").await;
    unready(&cluster.client_urls()[0], "but the migration is from cluster").await;
    let rejected = put(&mut cluster.kv(0).await, "k", "lost").await.unwrap_err();
    assert!(rejected.message().contains("correct --follow"), "{rejected}");
    fails_with(&cluster, "take-over --force", "but the migration is from cluster").await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_revision_that_went_back_stops_the_migration_and_leaves_the_copy_usable() {
    let (mut etcd, mut cluster) = after_a_backup(Release::Newest).await;
    etcd.restore("").await;
    fails_with(&cluster, "take-over", "revision went back from 3 to 2").await;
    assert_eq!(get(&mut cluster.kv(0).await, "k", true).await.unwrap(), "first");
    // The copy is newer than the restored source, so the operator may prefer it.
    etcd.server = None;
    cut_over(&cluster, "--source-gone").await;
    assert_eq!(get(&mut cluster.kv(0).await, "k", false).await.unwrap(), "undone");
}

#[requires(etcd)]
#[tokio::test]
async fn another_history_with_the_same_id_and_revision_is_found_by_its_hash() {
    let (mut etcd, mut cluster) = after_a_backup(Release::Debian).await;
    cluster.kill(0);
    etcd.restore("").await;
    etcd.put("k", "other").await;
    cluster.start_member(0);
    unready(&cluster.client_urls()[0], "HashKV at revision 3").await;
    assert_eq!(get(&mut cluster.kv(0).await, "k", true).await.unwrap(), "other");
    fails_with(&cluster, "take-over --force", "empty data directories").await;
    assert!(revctl(&cluster, "follow-status").await.unwrap_err().contains("diverged"));
    let backup = format!("snapshot save {}/wrong.db", etcd.dir.path().display());
    fails_with(&cluster, &backup, "make it at the source").await;
    put(&mut KvClient::new(etcd.connect().await), "k", "still writable").await.unwrap();
    etcd.server = None;
    fails_with(&cluster, "take-over --source-gone", "incomplete or wrong").await;
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn compactions_during_and_between_sessions_leave_equal_hashes() {
    for release in [Release::Debian, Release::Newest] {
        let mut etcd = Etcd::start(release, &[]).await;
        etcd.put("gone", "soon").await;
        let mut cluster = follow(1, &[etcd.follow()]).await;
        cluster.kill(0);
        for line in ["del gone", "put k 5", "put k 6", "compact 5", "put k 7"] {
            etcd.ctl(line).await;
        }
        cluster.start_member(0);
        eventually(async || revctl(&cluster, "take-over --dry-run").await).await;
        let url = cluster.client_urls().remove(0);
        for line in ["put k 8", "put k 9", "compact 8"] {
            etcd.ctl(line).await;
        }
        eventually(async || match etcdctl(release, &url, "get k --rev=7 --consistency=s").await {
            Err(error) if error.contains("compacted") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        for line in ["del k", "put last 11", "compact 11"] {
            etcd.ctl(line).await;
        }
        assert!(cut_over(&cluster, "").await.contains("completed at revision 11."));
        assert_eq!(get(&mut cluster.kv(0).await, "gone", false).await, None);
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_source_that_was_restored_with_a_bumped_revision_is_verified() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    etcd.save().await;
    etcd.restore("--bump-revision=1000 --mark-compacted").await;
    let cluster = follow(1, &[etcd.follow()]).await;
    etcd.put("k", "second").await;
    assert!(cut_over(&cluster, "").await.contains("completed at revision 1003."));
}

#[requires(newest_etcd)]
#[tokio::test]
async fn the_directory_of_a_rehearsal_is_not_mistaken_for_a_new_copy() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    let mut cluster = follow(1, &[etcd.follow()]).await;
    cut_over(&cluster, "").await;
    assert!(revctl(&cluster, "take-over").await.unwrap().contains("already"));
    cluster.kill(0);
    etcd.ctl("alarm disarm").await;
    etcd.put("k", "after the rehearsal").await;
    cluster.start_member(0);
    cluster.server(0).logs("the source cluster is still in use").await;
    fails_with(&cluster, "take-over", "at revision 2 and has copied nothing since").await;
}

#[requires(etcd)]
#[tokio::test]
async fn users_of_etcd_3_4_are_copied_before_and_at_cutover() {
    let etcd = Etcd::start(Release::Debian, &[]).await;
    let cluster = follow(1, &etcd.follow_as_root()).await;
    let (url, root) = (cluster.client_urls().remove(0), format!("--user=root:{PASSWORD}"));
    for line in [&format!("user add root:{PASSWORD}"), "user grant-role root root", "auth enable"] {
        etcd.ctl(line).await;
    }
    eventually(async || match page(&url, "/metrics").await? {
        page if page.contains("etcd_debugging_auth_revision 1\n") => Err(page),
        _ => Ok(()),
    })
    .await;
    etcd.ctl(&format!("user add late:pw {root}")).await;
    cut_over(&cluster, &root).await;
    etcdctl(Release::Debian, &url, "user get late --user=late:pw").await.unwrap();
    etcdctl(Release::Debian, &url, "get k").await.unwrap_err();
}
