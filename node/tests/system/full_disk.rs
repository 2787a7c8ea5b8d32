//! Tests a server on a small file system that fills up, and is emptied again.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::Code;
use tonic::transport::Channel;

use crate::support::cluster::{Cluster, eventually};
use crate::support::disk::SmallDisk;
use crate::support::{Server, command, scratch};

/// The timeout for space to become available again.
const LIMIT: Duration = Duration::from_secs(60);

async fn put(kv: &mut KvClient<Channel>, key: String, len: usize) -> Result<(), tonic::Status> {
    let value = vec![b'v'; len].into();
    let put = pb::PutRequest { key: key.into_bytes().into(), value, ..Default::default() };
    kv.put(put).await.map(drop)
}

async fn alarms(channel: &Channel) -> Vec<pb::AlarmMember> {
    let get = pb::AlarmRequest::default();
    MaintenanceClient::new(channel.clone()).alarm(get).await.unwrap().into_inner().alarms
}

fn everything() -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_full_disk_rejects_only_writes_that_need_space() {
    let dir = scratch();
    let disk = SmallDisk::new(dir.path(), 300);
    let mut server = Server::start(disk.path());
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);

    // Writes until the disk is full, which raises the alarm.
    let mut written = 0;
    let rejection = loop {
        match put(&mut kv, format!("k{written:05}"), 300_000).await {
            Ok(()) => written += 1,
            Err(status) => break status,
        }
        assert!(written < 3_000, "300 MB are never full");
    };
    assert_eq!(rejection.code(), Code::ResourceExhausted, "{rejection}");
    assert_eq!(rejection.message(), "etcdserver: mvcc: database space exceeded");
    let active = alarms(&channel).await;
    assert_eq!(active.len(), 1, "{active:?}");
    assert_eq!(active[0].alarm, pb::AlarmType::Nospace as i32);
    assert!(server.is_alive());

    // Reads, deletions and compaction still work, even after a restart.
    let count = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        count_only: true,
        ..Default::default()
    };
    assert_eq!(kv.range(count.clone()).await.unwrap().into_inner().count, written);
    server.kill();
    let mut server = Server::start(disk.path());
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());
    assert_eq!(kv.range(count.clone()).await.unwrap().into_inner().count, written);
    let still = put(&mut kv, "k".to_owned(), 10).await.unwrap_err();
    assert_eq!(still.code(), Code::ResourceExhausted, "the alarm is active after a restart");
    let deleted = kv.delete_range(everything()).await.unwrap().into_inner();
    assert_eq!(deleted.deleted, written);
    let revision = deleted.header.unwrap().revision;
    let compact = pb::CompactionRequest { revision, physical: true };
    kv.compact(compact).await.unwrap();

    // The member would clear its alarm only after a minute, so the test clears it.
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate as i32,
        member_id: active[0].member_id,
        alarm: pb::AlarmType::Nospace as i32,
    };
    MaintenanceClient::new(channel.clone()).alarm(disarm).await.unwrap();
    let start = Instant::now();
    let mut again = 0;
    while again < written * 3 / 4 {
        match put(&mut kv, format!("k{again:05}"), 300_000).await {
            Ok(()) => again += 1,
            Err(status) => {
                assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
                assert!(start.elapsed() < LIMIT, "no space is freed: {again} of {written}");
                // The alarm is raised again if the deleted data is not freed yet.
                MaintenanceClient::new(channel.clone()).alarm(disarm).await.unwrap();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    assert_eq!(kv.range(count).await.unwrap().into_inner().count, again);
    server.terminate();
}

/// Neither the WAL's retained entries nor the database's spare blocks may keep the space.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_small_disk_can_be_filled_and_emptied_repeatedly() {
    let dir = scratch();
    let disk = SmallDisk::new(dir.path(), 150);
    let mut server = Server::start(disk.path());
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());
    for round in 0..4 {
        let (start, mut written) = (Instant::now(), 0);
        loop {
            let Err(status) = put(&mut kv, format!("k{written}"), 1_000_000).await else {
                written += 1;
                continue;
            };
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            if written >= 25 {
                break;
            }
            assert!(start.elapsed() < LIMIT, "only {written} MB fit in round {round}");
            for pb::AlarmMember { member_id, alarm } in alarms(&channel).await {
                let action = pb::alarm_request::AlarmAction::Deactivate as i32;
                let disarm = pb::AlarmRequest { action, member_id, alarm };
                MaintenanceClient::new(channel.clone()).alarm(disarm).await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let deleted = kv.delete_range(everything()).await.unwrap().into_inner();
        let revision = deleted.header.unwrap().revision;
        kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    }
}

/// The wait for an alarm of the quota is as long as the timeout of `eventually`.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_member_that_restarts_on_its_full_disk_clears_the_alarm_without_the_wait() {
    let dir = scratch();
    let disk = SmallDisk::new(dir.path(), 200);
    let data_dir = format!("--data-dir={}", disk.data().display());
    // Without a third member, the cluster needs the one whose disk is full.
    let mut cluster = Cluster::configure(2, "http", &[]);
    cluster.start_member(0);
    cluster.start_member_with(1, &[&data_dir]);
    cluster.leader().await;
    let (channel, mut kv) = (cluster.connect(0).await, cluster.kv(1).await);
    disk.fill();
    for n in 0.. {
        let result = put(&mut kv, format!("k{n}"), 1_000_000).await;
        if !alarms(&channel).await.is_empty() {
            break;
        }
        assert!(n < 200, "no alarm: {result:?}");
    }
    cluster.kill(1);
    cluster.start_member_with(1, &[&data_dir]);
    cluster.leader().await;
    let mut kv = cluster.kv(1).await;
    eventually(async || kv.delete_range(everything()).await).await;
    assert_eq!(alarms(&channel).await.len(), 1);
    disk.empty();
    eventually(async || match alarms(&channel).await.as_slice() {
        [] => Ok(()),
        active => Err(format!("{active:?}")),
    })
    .await;
}

/// The WALs still have space for small writes, so no member's disk seems full by itself.
#[requires(ext4, loop_devices)]
#[tokio::test]
async fn a_write_that_fits_on_no_member_is_rejected_and_does_not_time_out() {
    let mut cluster = Cluster::configure(3, "http", &[]);
    let disks = Vec::from_iter(cluster.members.iter().map(|it| SmallDisk::new(&it.dir, 128)));
    for (member, disk) in cluster.members.iter_mut().zip(&disks) {
        member.data_dir = disk.path().join("data");
    }
    cluster.start_rest().unwrap();
    cluster.leader().await;
    let fill = "fallocate -l $(($(df -m --output=avail . | tail -n 1) - 15))M filler";
    disks.iter().for_each(|disk| drop(crate::advice::shell(disk.path(), fill)));
    let mut n = 0;
    for key in 0..30 {
        match put(&mut cluster.kv(n % 3).await, format!("k{key}"), 900_000).await {
            Ok(()) => {}
            // The member leaves the write to its peers.
            Err(status)
                if status.message().starts_with("revd: the disk of this member is full") =>
            {
                n += 1
            }
            Err(status) => {
                assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
                return (0..3).for_each(|n| cluster.kill(n));
            }
        }
    }
    panic!("no write is rejected for its size");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_limit_on_the_size_of_files_is_a_full_disk_until_it_is_raised() {
    use rustix::process::{Pid, Resource, getrlimit, prlimit};
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut kv = KvClient::new(server.connect().await);
    let (pid, unlimited) = (Pid::from_raw(server.id() as i32), getrlimit(Resource::Fsize));
    let limit = rustix::process::Rlimit { current: Some(100 << 20), ..unlimited };
    prlimit(pid, Resource::Fsize, limit).unwrap();
    for n in 0.. {
        if let Err(status) = put(&mut kv, format!("k{n}"), 1_000_000).await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            break;
        }
        assert!(n < 110, "the file exceeds its limit");
    }
    prlimit(pid, Resource::Fsize, unlimited).unwrap();
    eventually(async || put(&mut kv, "k".to_owned(), 1_000_000).await).await;
}

#[requires(strace)]
#[tokio::test]
async fn interrupted_allocations_are_repeated() {
    let (dir, mut strace) = (scratch(), command("strace"));
    let trace = dir.path().join("trace");
    strace.args(["-D", "-f", "-qq", "--seccomp-bpf", "-e", "trace=fallocate,flock"]);
    strace.args(["-e", "inject=fallocate,flock:error=EINTR:when=1+2", "-o"]);
    strace.arg(&trace).arg(env!("CARGO_BIN_EXE_revd"));
    let mut server = Server::start_with(strace, dir.path(), &[]);
    let mut kv = KvClient::new(server.connect().await);
    for n in 0..30 {
        put(&mut kv, format!("k{n}"), 1_000_000).await.unwrap();
    }
    assert!(std::fs::read_to_string(trace).unwrap().contains("INJECTED"));
}
