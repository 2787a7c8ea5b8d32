//! Tests a very small storage quota of 13 database pages, which etcd's own tests use. revd must
//! accept some writes, and the steps that free space in etcd must do so in revd too.
//!
//! The numbers of puts are printed, not compared: etcd checks the size of its file, which grows
//! only every 100 ms, so it accepts more puts on a faster machine.

use std::path::Path;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use tonic::transport::Channel;

use crate::support::etcds::Release;
use crate::support::{self, Server, scratch};

const QUOTA: &str = "--quota-backend-bytes=53248";

async fn put(kv: &mut KvClient<Channel>, len: usize) -> Result<(), tonic::Status> {
    let value = vec![b'v'; len].into();
    let put = pb::PutRequest { key: "k".into(), value, ..Default::default() };
    kv.put(put).await.map(drop)
}

/// Puts until the quota is exceeded. Returns how many succeeded.
async fn fill(kv: &mut KvClient<Channel>, len: usize) -> u64 {
    for n in 0..1_000 {
        if let Err(rejection) = put(kv, len).await {
            assert_eq!(rejection.message(), "etcdserver: mvcc: database space exceeded");
            return n;
        }
    }
    panic!("a small quota is never exceeded");
}

/// Fills the store, frees it as operators do, and fills it again. Returns both numbers of puts.
async fn fill_twice(program: &Path, len: usize) -> [u64; 2] {
    let dir = scratch();
    let mut server = Server::start_with(support::command(program), dir.path(), &[QUOTA]);
    let channel = server.connect().await;
    let mut kv = KvClient::new(channel.clone());
    let mut maintenance = MaintenanceClient::new(channel);
    put(&mut kv, 64).await.unwrap();
    let first = fill(&mut kv, len).await;
    let active = maintenance.alarm(pb::AlarmRequest::default()).await.unwrap().into_inner();
    let [pb::AlarmMember { member_id, alarm }] = active.alarms[..] else { panic!("one alarm") };
    put(&mut kv, 64).await.unwrap_err();

    let status = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    let revision = status.header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    let action = pb::alarm_request::AlarmAction::Deactivate as i32;
    maintenance.alarm(pb::AlarmRequest { action, member_id, alarm }).await.unwrap();
    put(&mut kv, 64).await.unwrap();
    [first, fill(&mut kv, len).await]
}

#[tokio::test]
async fn a_small_quota_is_filled_and_freed_as_at_etcd() {
    for len in [1_000, 4_096] {
        let ours = fill_twice(Path::new(env!("CARGO_BIN_EXE_revd")), len).await;
        println!("revd: {ours:?} puts of {len} bytes");
        assert!(ours.iter().all(|&puts| puts >= 5), "{ours:?} puts of {len} bytes");
    }
}

/// Shows that etcd accepts the same steps.
#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn etcd_fills_and_frees_a_small_quota_in_the_same_way() {
    for len in [1_000, 4_096] {
        for release in [Release::Debian, Release::Newest] {
            let theirs = fill_twice(&release.program("etcd"), len).await;
            println!("{release:?}: {theirs:?} puts of {len} bytes");
        }
    }
}
