//! Tests that the WAL, spare space and slow readers give way to the data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::transport::Channel;

use crate::support::cluster::{
    Cluster, WAIT_TIMEOUT, eventually, get, put, put_with_retry, wait_or_fail,
};
use crate::support::disk::{Kind, SmallDisk};
use crate::support::{Server, revd, scratch};

const MB: u64 = 1_000_000;

/// Puts `count` values of 1 MB into `keys` keys, and compacts after every tenth.
async fn rewrite(channel: &Channel, keys: u64, count: u64) {
    let (mut kv, value) =
        (KvClient::new(channel.clone()), bytes::Bytes::from(vec![7; MB as usize]));
    for number in 1..=count {
        let (key, value) = (format!("k{}", number % keys).into(), value.clone());
        let done = kv.put(pb::PutRequest { key, value, ..Default::default() }).await;
        let header = done.unwrap_or_else(|why| panic!("put {number}: {why}")).into_inner().header;
        if number % 10 == 0 {
            let revision = header.unwrap().revision;
            kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
        }
    }
}

fn disk_usage(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_usage(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_stalled_snapshot_fills_no_quota_and_an_idle_member_returns_the_space() {
    let dir = scratch();
    let mut server = Server::start_with(revd(), dir.path(), &["--quota-backend-bytes=64000000"]);
    let channel = server.connect().await;
    rewrite(&channel, 30, 30).await;
    let mut maintenance = MaintenanceClient::new(server.connect().await);
    let mut snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    rewrite(&channel, 30, 120).await;
    let mut bytes = 0;
    while let Some(part) = snapshot.message().await.unwrap() {
        bytes += part.blob.len() as u64;
    }
    assert!(bytes > 30 * MB, "{bytes}");
    // The data, the reserve and the growth steps, and at most four files of the WAL.
    eventually(async || match disk_usage(dir.path()) / MB {
        ..112 => Ok(()),
        used => Err(format!("the member keeps {used} MB")),
    })
    .await;
}

#[requires(ext4, loop_devices)]
#[tokio::test]
async fn on_a_small_disk_stalled_readers_are_cancelled_before_a_write_fails() {
    let dir = scratch();
    let disk = SmallDisk::new(dir.path(), 400);
    let mut server = Server::start(disk.path());
    let channel = server.connect().await;
    rewrite(&channel, 180, 180).await;

    let mut maintenance = MaintenanceClient::new(server.connect().await);
    let mut snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    // As a stream, the response is read only on demand.
    let mut grpc =
        tonic::client::Grpc::new(server.connect().await).max_decoding_message_size(usize::MAX);
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let request = tonic::Request::new(prost::Message::encode_to_vec(&all).into());
    let path = "/etcdserverpb.KV/Range".parse().unwrap();
    grpc.ready().await.unwrap();
    let range = grpc.server_streaming(request, path, revd_api::RawCodec).await.unwrap();

    rewrite(&channel, 180, 400).await;
    server.logs("cancelled slow reads").await;
    assert!(range.into_inner().message().await.is_err());
    let error = loop {
        match snapshot.message().await {
            Ok(part) => assert!(part.is_some(), "the snapshot is complete"),
            Err(error) => break error,
        }
    };
    assert!(error.message().contains("to free disk space"), "{error}");
}

#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_stalled_reader_also_gives_way_if_another_process_fills_the_disk() {
    let dir = scratch();
    let disk = SmallDisk::new(dir.path(), 300);
    let mut server = Server::start(disk.path());
    let channel = server.connect().await;
    rewrite(&channel, 60, 60).await;
    let mut maintenance = MaintenanceClient::new(server.connect().await);
    let _snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap();
    // It waits for the reader, and meanwhile the member keeps no spare space.
    let mut other = MaintenanceClient::new(channel.clone());
    rewrite(&channel, 60, 50).await;
    let defragmented =
        tokio::spawn(async move { other.defragment(pb::DefragmentRequest {}).await });
    rewrite(&channel, 60, 10).await;
    // Without a reader it would have finished by now. A slow machine cannot fail this.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert!(!defragmented.is_finished(), "the defragmentation has not waited for the reader");

    disk.fill();
    let (mut kv, value) = (KvClient::new(channel), "x".repeat(MB as usize));
    for number in 0..12 {
        put(&mut kv, &format!("new/{number}"), &value).await.unwrap();
    }
    server.logs("cancelled slow reads").await;
    tokio::time::timeout(WAIT_TIMEOUT, defragmented).await.unwrap().unwrap().unwrap();
}

/// Three members, each on its own disk.
fn on_small_disks(dir: &Path, megabytes: [u64; 3]) -> ([SmallDisk; 3], Cluster) {
    let mut cluster = Cluster::configure(3, "http", &[]);
    let disks = [0, 1, 2].map(|n| {
        let dir = dir.join(n.to_string());
        std::fs::create_dir(&dir).unwrap();
        let disk = SmallDisk::of(Kind::Tmpfs, &dir, megabytes[n]);
        cluster.members[n].data_dir = disk.data();
        disk
    });
    cluster.start_rest().unwrap();
    (disks, cluster)
}

/// The margin is for the writes that its peers admit. Here they admit none.
#[requires(mounts)]
#[tokio::test]
async fn a_member_that_alone_is_short_of_its_margin_resumes_once_the_growth_has_stopped() {
    let (dir, value) = (scratch(), "x".repeat(MB as usize));
    let (_disks, mut cluster) = on_small_disks(dir.path(), [100, 300, 300]);
    let mut kv = cluster.kv(0).await;
    // The disk holds 49 values, and 27 with the largest margin. One timeout covers all puts,
    // because a member that keeps its margin still admits one now and then.
    let puts = async {
        for number in 0..47 {
            put_with_retry(&mut kv, &format!("k{number}"), &value).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, puts).await.unwrap();
}

#[requires(mounts)]
#[tokio::test]
async fn disks_that_fill_up_together_raise_the_alarm_and_then_allow_a_deletion() {
    for (megabytes, clients) in [(100, &[0][..]), (160, &[0, 1, 2, 0, 1, 2, 0, 1, 2])] {
        let dir = scratch();
        let (_disks, mut cluster) = on_small_disks(dir.path(), [megabytes; 3]);
        fill_and_delete(&mut cluster, clients).await;
        accept_puts(&mut cluster, 0..3).await;
    }
}

/// The others continue without the member on the smallest disk, which may then be unable to apply
/// the puts before the deletion.
#[requires(mounts)]
#[tokio::test]
async fn disks_that_fill_up_in_turn_allow_a_deletion_and_the_smallest_catches_up_with_more_space() {
    let dir = scratch();
    let (disks, mut cluster) = on_small_disks(dir.path(), [140, 130, 160]);
    let other_file = disks[2].path().join("other");
    std::fs::write(&other_file, vec![1; 40 << 20]).unwrap();
    fill_and_delete(&mut cluster, &[0, 1, 0]).await;
    accept_puts(&mut cluster, 0..2).await;
    std::fs::remove_file(other_file).unwrap();
    accept_puts(&mut cluster, 2..3).await;
}

/// Has a client of each of these members write until it is rejected, and then frees all the space.
async fn fill_and_delete(cluster: &mut Cluster, members: &[usize]) {
    let mut writers = tokio::task::JoinSet::new();
    for (client, member) in members.iter().enumerate() {
        writers.spawn(fill(cluster.kv(*member).await, client));
    }
    writers.join_all().await;

    let mut kv = cluster.kv(0).await;
    let (key, range_end) = ("k".into(), "l".into());
    let all = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    let deleted = eventually(async || kv.delete_range(all.clone()).await).await;
    let revision = deleted.into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

async fn accept_puts(cluster: &mut Cluster, members: std::ops::Range<usize>) {
    for n in members {
        let mut kv = cluster.kv(n).await;
        eventually(async || put(&mut kv, "after", "x").await).await;
    }
}

/// Puts new keys until the response is NOSPACE.
async fn fill(mut kv: KvClient<Channel>, client: usize) {
    let (value, start) = ("x".repeat(MB as usize), std::time::Instant::now());
    for number in 0.. {
        match put(&mut kv, &format!("k{client}/{number}"), &value).await {
            Ok(()) => {}
            Err(status) if status.message().contains("database space exceeded") => return,
            Err(status) => wait_or_fail(start, &status).await,
        }
    }
}

/// The disks have no space for a snapshot beside the data.
#[requires(mounts)]
#[tokio::test]
async fn on_nearly_full_disks_a_follower_still_catches_up_from_the_log() {
    let dir = scratch();
    let (_disks, mut cluster) = on_small_disks(dir.path(), [410; 3]);
    let leader = cluster.leader().await;
    let (channel, follower) = (cluster.connect(leader).await, (leader + 1) % 3);
    rewrite(&channel, 180, 180).await;
    // For a second after growth, the margin for more of it takes precedence over the log.
    let grown_at = std::time::Instant::now();
    while grown_at.elapsed().as_secs() < 1 {
        rewrite(&channel, 1, 10).await;
    }
    put_with_retry(&mut cluster.kv(follower).await, "marker", "before").await;
    cluster.kill(follower);
    rewrite(&channel, 1, 40).await;
    put_with_retry(&mut KvClient::new(channel), "marker", "after").await;
    cluster.start_member(follower);
    let read = async { get(&mut cluster.kv(follower).await, "marker", false).await };
    let marker = tokio::time::timeout(WAIT_TIMEOUT, read).await.expect("the follower catches up");
    assert_eq!(marker.unwrap(), "after");
}
