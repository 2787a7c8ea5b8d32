//! Tests a server on each kind of file system: acknowledged writes survive a kill, and on a full
//! disk only writes that need space are rejected.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::transport::Channel;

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
    // XFS needs some free space even for writes to preallocated blocks, so a start would wait.
    let needs_space = kind == Kind::Xfs;
    if needs_space {
        disk.empty();
    }
    let mut server = Server::start(disk.path());
    let mut client = Client::of(&mut server, client.written).await;
    let rest = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        count_only: true,
        ..Default::default()
    };
    assert_eq!(client.kv.range(rest).await.unwrap().into_inner().count as u64, client.written - 1);

    if !needs_space {
        disk.empty();
    }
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
