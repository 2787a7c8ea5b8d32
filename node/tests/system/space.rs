//! Tests that the WAL, spare space and slow readers give way to the data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::transport::Channel;

use crate::support::cluster::{Cluster, eventually, get, put, put_with_retry};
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
    rewrite(&channel, 60, 60).await;
    MaintenanceClient::new(channel.clone()).defragment(pb::DefragmentRequest {}).await.unwrap();

    disk.fill();
    let (mut kv, value) = (KvClient::new(channel), "x".repeat(MB as usize));
    for number in 0..12 {
        put(&mut kv, &format!("new/{number}"), &value).await.unwrap();
    }
    server.logs("cancelled slow reads").await;
}

/// Three members, each on its own disk.
fn on_small_disks(dir: &Path, megabytes: u64) -> ([SmallDisk; 3], Cluster) {
    let mut cluster = Cluster::configure(3, "http", &[]);
    let disks = [0, 1, 2].map(|n| {
        let dir = dir.join(n.to_string());
        std::fs::create_dir(&dir).unwrap();
        let disk = SmallDisk::of(Kind::Tmpfs, &dir, megabytes);
        cluster.members[n].data_dir = disk.data();
        disk
    });
    cluster.start_rest().unwrap();
    (disks, cluster)
}

#[requires(mounts)]
#[tokio::test]
async fn equal_disks_that_fill_up_together_raise_the_alarm() {
    let dir = scratch();
    let (_disks, mut cluster) = on_small_disks(dir.path(), 100);
    let leader = cluster.leader().await;
    let (mut kv, value) = (cluster.kv(leader).await, "x".repeat(200_000));
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    eventually(async || {
        loop {
            match put(&mut kv, &keys.next().expect("the disks fill up"), &value).await {
                Ok(()) => {}
                Err(status) if status.message().contains("database space exceeded") => break Ok(()),
                Err(status) => break Err(status),
            }
        }
    })
    .await;
}

/// The disks have no space for a snapshot beside the data.
#[requires(mounts)]
#[tokio::test]
async fn on_nearly_full_disks_a_follower_still_catches_up_from_the_log() {
    let dir = scratch();
    let (_disks, mut cluster) = on_small_disks(dir.path(), 360);
    let leader = cluster.leader().await;
    let (channel, follower) = (cluster.connect(leader).await, (leader + 1) % 3);
    rewrite(&channel, 180, 180).await;
    put_with_retry(&mut cluster.kv(follower).await, "marker", "before").await;
    cluster.kill(follower);
    rewrite(&channel, 1, 40).await;
    put_with_retry(&mut KvClient::new(channel), "marker", "after").await;
    cluster.start_member(follower);
    assert_eq!(get(&mut cluster.kv(follower).await, "marker", false).await.unwrap(), "after");
}
