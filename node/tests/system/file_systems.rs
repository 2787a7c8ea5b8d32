//! Tests a server on each kind of file system: acknowledged writes survive a kill, and on a full
//! disk only writes that need space are rejected.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::transport::Channel;

use crate::advice::shell;
use crate::support::cluster::{Cluster, get, put, put_with_retry};
use crate::support::disk::{Kind, SmallDisk};
use crate::support::system::has_own_mounts;
use crate::support::{Server, scratch};

/// Enough for the WAL, the space reserve and the smallest XFS.
const MEGABYTES: u64 = 320;

/// The timeout for space to become available again.
const LIMIT: Duration = Duration::from_secs(30);

struct Client {
    kv: KvClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
    /// The keys that were acknowledged.
    written: u64,
}

impl Client {
    async fn of(server: &mut Server, written: u64) -> Self {
        let channel = server.connect().await;
        let (kv, maintenance) = (KvClient::new(channel.clone()), MaintenanceClient::new(channel));
        Self { kv, maintenance, written }
    }

    async fn put(&mut self, len: usize) -> Result<(), tonic::Status> {
        let key = format!("k{:05}", self.written).into();
        let value = vec![b'v'; len].into();
        self.kv.put(pb::PutRequest { key, value, ..Default::default() }).await?;
        self.written += 1;
        Ok(())
    }

    /// Checks that all acknowledged keys are there, with their values.
    async fn check(&mut self) {
        for n in 0..self.written {
            let key = format!("k{n:05}").into();
            let found = self.kv.range(pb::RangeRequest { key, ..Default::default() }).await;
            let found = found.unwrap().into_inner().kvs.decode().unwrap();
            assert!(found.len() == 1 && found[0].value.iter().all(|&byte| byte == b'v'), "{n}");
        }
    }

    async fn disarm(&mut self) {
        let active = self.maintenance.alarm(pb::AlarmRequest::default()).await.unwrap();
        for pb::AlarmMember { member_id, alarm } in active.into_inner().alarms {
            let action = pb::alarm_request::AlarmAction::Deactivate as i32;
            let clear = pb::AlarmRequest { action, member_id, alarm };
            self.maintenance.alarm(clear).await.unwrap();
        }
    }
}

/// Puts, kills, restarts, fills the disk, kills, restarts, and empties the disk.
async fn exercise(kind: Kind) {
    if !has_own_mounts() {
        return;
    }
    let dir = scratch();
    let disk = SmallDisk::of(kind, dir.path(), MEGABYTES);
    let start = Instant::now();
    let mut server = Server::start(disk.path());
    let mut client = Client::of(&mut server, 0).await;
    for _ in 0..50 {
        client.put(10_000).await.unwrap();
    }
    server.kill();
    let mut server = Server::start(disk.path());
    let mut client = Client::of(&mut server, client.written).await;
    client.check().await;

    disk.fill();
    let rejection = loop {
        match client.put(300_000).await {
            Ok(()) => assert!(client.written < 2_000, "the disk is never full"),
            Err(rejection) => break rejection,
        }
    };
    assert_eq!(rejection.message(), "etcdserver: mvcc: database space exceeded");
    assert!(server.is_alive(), "a full disk ends no member");
    client.check().await;
    let delete = pb::DeleteRangeRequest { key: "k00000".into(), ..Default::default() };
    assert_eq!(client.kv.delete_range(delete).await.unwrap().into_inner().deleted, 1);
    server.kill();
    let mut server = Server::start(disk.path());
    let mut client = Client::of(&mut server, client.written).await;
    let rest = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        count_only: true,
        ..Default::default()
    };
    assert_eq!(client.kv.range(rest).await.unwrap().into_inner().count as u64, client.written - 1);

    disk.empty();
    let emptied = Instant::now();
    while let Err(rejection) = client.put(300_000).await {
        assert!(emptied.elapsed() < LIMIT, "no space is freed: {rejection}");
        client.disarm().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    server.terminate();
    println!("{kind:?}: {} keys, in {:.1} s", client.written, start.elapsed().as_secs_f32());
}

#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_member_works_on_ext4() {
    exercise(Kind::Ext4).await;
}

#[requires(ext4, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn a_member_works_on_ext2() {
    exercise(Kind::Ext2).await;
}

#[requires(xfs, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn a_member_works_on_xfs() {
    exercise(Kind::Xfs).await;
}

#[requires(btrfs, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn a_member_works_on_btrfs() {
    exercise(Kind::Btrfs).await;
}

#[requires(mounts)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn a_member_works_on_tmpfs() {
    exercise(Kind::Tmpfs).await;
}

#[requires(ext4, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn a_member_works_on_overlayfs() {
    exercise(Kind::Overlay).await;
}

/// Copies the data directories, and fills the first `full` disks for good.
async fn recovers_from_full_disks(kind: Kind, members: usize, full: usize) {
    let mut cluster = Cluster::configure(members, "http", &[]);
    let disks = Vec::from_iter(cluster.members.iter_mut().map(|member| {
        let disk = SmallDisk::of(kind, &member.dir, MEGABYTES + 80);
        member.data_dir = disk.data();
        disk
    }));
    let (last, value) = (members - 1, "v".repeat(200_000));
    cluster.start_rest().unwrap();
    put_with_retry(&mut cluster.kv(last).await, "stays", "v").await;
    for (n, disk) in disks.iter().enumerate() {
        cluster.kill(n);
        shell(disk.path(), "mv data original; cp -a original data");
    }
    cluster.start_rest().unwrap();
    let mut kv = cluster.kv(last).await;
    for n in 0..200 {
        put_with_retry(&mut kv, &format!("k{n}"), &value).await;
    }
    disks[..full].iter().for_each(SmallDisk::fill);
    let needs_alarm = 2 * full > members;
    for n in 200..400 {
        match put(&mut kv, &format!("k{n}"), &value).await {
            Err(error) if error.message().ends_with("database space exceeded") => break,
            _ => assert!(n < 399 || !needs_alarm, "no write is rejected"),
        }
    }
    assert!((0..members).all(|n| cluster.server(n).is_alive()));
    (0..members).for_each(|n| cluster.start_member(n));
    for n in 0..members {
        assert!(get(&mut cluster.kv(n).await, "stays", !needs_alarm).await.is_some());
    }
    let mut kv = cluster.kv(last).await;
    assert!(get(&mut kv, "k199", false).await.is_some());
    let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let revision = kv.delete_range(all).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let start = Instant::now();
    while let Err(error) = put(&mut kv, "later", &value).await {
        // A member clears its alarm after a minute with space.
        assert!(start.elapsed() < 4 * LIMIT, "{kind:?}, {full} of {members}: {error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!((0..members).all(|n| cluster.server(n).is_alive()));
}

async fn recovers_from_any_full_disks(kind: Kind) {
    if has_own_mounts() {
        for (members, full) in [(1, 1), (3, 1), (3, 2), (3, 3)] {
            let run =
                tokio::time::timeout(10 * LIMIT, recovers_from_full_disks(kind, members, full));
            assert!(run.await.is_ok(), "{kind:?} hangs with {full} of {members} disks full");
        }
    }
}

#[requires(ext4, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn deleting_and_compacting_ends_the_alarm_after_a_copy_on_ext4() {
    recovers_from_any_full_disks(Kind::Ext4).await;
}

#[requires(xfs, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn deleting_and_compacting_ends_the_alarm_after_a_copy_on_xfs() {
    recovers_from_any_full_disks(Kind::Xfs).await;
}

#[requires(btrfs, loop_devices)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long file-systems"]
async fn deleting_and_compacting_ends_the_alarm_after_a_copy_on_btrfs() {
    recovers_from_any_full_disks(Kind::Btrfs).await;
}
