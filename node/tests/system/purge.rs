//! Tests that a deletion, a compaction and a defragmentation leave a value in no file of a member.

use std::path::{Path, PathBuf};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};

const SECRET: &str = "SECRET-5f1c9a";

fn files_with_secret(path: &Path) -> Vec<PathBuf> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| files_with_secret(&entry.path())).collect();
    }
    let bytes = std::fs::read(path).unwrap_or_default();
    Vec::from_iter(String::from_utf8_lossy(&bytes).contains(SECRET).then(|| path.to_owned()))
}

async fn defragment(cluster: &mut Cluster, n: usize) {
    let mut maintenance = MaintenanceClient::new(cluster.connect(n).await);
    maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
}

/// Writes the secret between `filler` values of 100 kB, and purges it from the first `up` members.
async fn purge(size: usize, up: usize, filler: usize, flags: &[&str]) {
    let mut cluster = Cluster::start_with(size, flags);
    let mut kv = cluster.kv(0).await;
    put_with_retry(&mut kv, "secret/small", SECRET).await;
    put(&mut kv, "secret/large", &SECRET.repeat(10_000)).await.unwrap();
    defragment(&mut cluster, 0).await;
    let found = files_with_secret(&cluster.members[0].data_dir);
    assert!(found.iter().any(|path| path.ends_with("tree")), "{found:?}");
    (up..size).for_each(|n| cluster.kill(n));
    for n in 0..=filler {
        put_with_retry(&mut kv, "filler", &"x".repeat(100_000)).await;
        put_with_retry(&mut kv, &format!("secret/{n}"), SECRET).await;
    }
    let (key, range_end) = ("secret/".into(), "secret0".into());
    let deleted = kv.delete_range(pb::DeleteRangeRequest { key, range_end, ..Default::default() });
    let revision = deleted.await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    for n in 0..up {
        defragment(&mut cluster, n).await;
        assert_eq!(files_with_secret(&cluster.members[n].data_dir), [] as [PathBuf; 0], "m{n}");
    }
    (0..up).for_each(|n| cluster.kill(n));
    (0..size).for_each(|n| cluster.start_member(n));
    for n in 0..size {
        let mut kv = cluster.kv(n).await;
        put_with_retry(&mut kv, "after", "v").await;
        eventually(async || get(&mut kv, "filler", true).await.ok_or("no key")).await;
    }
}

#[tokio::test]
async fn a_purged_value_is_in_no_file() {
    purge(1, 1, 0, &[]).await;
}

/// A member keeps compacted records until the archive has them.
#[tokio::test]
async fn a_purged_value_is_in_no_file_of_members_with_an_archive() {
    let archive = crate::support::scratch();
    purge(3, 3, 0, &[&format!("--archive-url=file://{}", archive.path().display())]).await;
}

/// The WAL has recycled files by then, and entries for the member that is down.
#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_purged_value_is_in_no_file_of_a_cluster_with_a_member_down() {
    purge(3, 2, 1_000, &[]).await;
}
