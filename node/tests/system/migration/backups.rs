//! Tests that etcd can use revd backups at boundary sizes: a bucket has just enough keys to fill a
//! bbolt branch page, or a whole level of branch pages. etcd restores each backup, modifies the
//! last pages, and restarts. The tests of the `bolt` crate check the other sizes without etcd.

#[path = "../../../crates/bolt/tests/structure/mod.rs"]
mod structure;

use std::io::Write;
use std::path::Path;

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::mvccpb::KeyValue;
use revd_bolt::Layout;
use revd_client::Connection;
use revd_replica::backup::LeaseRow;
use revd_requires::requires;

use super::group::{Group, revd, within};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Minor;
use crate::support::scratch;

/// The children of a full branch page in the buckets `key` and `lease`.
const FAN_OUT: Leaves = Leaves { key: 123, lease: 170 };

/// With these IDs and this TTL, a lease takes 40 bytes of a page.
const FIRST_LEASE: i64 = 1 << 62;
const TTL: i64 = 1 << 30;
const LEASES_PER_LEAF: i64 = 102;

/// The number of leaves in each bucket.
#[derive(Clone, Copy, Debug)]
struct Leaves {
    key: i64,
    lease: i64,
}

impl Leaves {
    fn with(count: impl Fn(i64) -> i64) -> Self {
        Self { key: count(FAN_OUT.key), lease: count(FAN_OUT.lease) }
    }

    /// Each leaf has one key. The last one has two versions, so that a compaction leaves it small
    /// but not empty, and bbolt merges it with a sibling.
    fn versions(self) -> impl Iterator<Item = KeyValue> {
        (1..=self.key + 1).map(move |n| {
            let (key, is_last) = (n.min(self.key), n >= self.key);
            KeyValue {
                key: format!("key{key:05}").into(),
                create_revision: key + 1,
                mod_revision: n + 1,
                version: 1 + n - key,
                value: vec![b'v'; if is_last { 1_200 } else { 3_000 }].into(),
                lease: 0,
            }
        })
    }

    /// The last leaf has two leases.
    const fn leases(self) -> std::ops::Range<i64> {
        FIRST_LEASE..FIRST_LEASE + (self.lease - 1) * LEASES_PER_LEAF + 2
    }

    /// Calls `take` for each record of a bucket.
    fn records(self, bucket: &[u8], mut take: impl FnMut(&[u8], &[u8])) {
        if bucket == b"lease" {
            for id in self.leases() {
                take(&id.to_be_bytes(), &LeaseRow { id, ttl: TTL, remaining: 0 }.encode_to_vec());
            }
            return;
        }
        for kv in self.versions() {
            let revision = [&kv.mod_revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
            take(&revision, &kv.encode_to_vec());
        }
    }

    /// Writes the snapshot with which revd starts. That is much faster than sending requests.
    fn write(self, path: &Path) {
        let (buckets, mut layout) = ([&b"key"[..], b"lease"], Layout::new());
        for bucket in buckets {
            layout.bucket(bucket);
            self.records(bucket, |key, value| layout.record(key, value.len()));
        }
        let mut writer = layout.finish();
        for bucket in buckets {
            writer.bucket(bucket);
            self.records(bucket, |key, value| writer.record(key, value));
        }
        writer.finish();
        std::fs::File::create(path).unwrap().write_all(&writer.take()).unwrap();
    }
}

/// Starts the only member, which may have to load millions of leases.
async fn serve(group: &mut Group) {
    group.start_rest();
    let member = &mut group.members[0];
    within(10 * WAIT_TIMEOUT, "the start", async || {
        assert_eq!(member.failure().await, None);
        member.read().await
    })
    .await;
}

/// Returns the number of keys, and the hash of the history.
async fn summary(connection: Connection) -> (i64, u32) {
    let (key, range_end) = ("key".into(), "kez".into());
    let count = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let count = KvClient::new(connection.clone()).range(count).await.unwrap().into_inner().count;
    let hashed = MaintenanceClient::new(connection).hash_kv(pb::HashKvRequest::default()).await;
    (count, hashed.unwrap().into_inner().hash)
}

/// Shrinks the last leaf of each bucket, and then empties the last two leaves of leases.
async fn shrink(connection: Connection, leaves: Leaves) {
    let (mut kv, mut client) = (KvClient::new(connection.clone()), LeaseClient::new(connection));
    let mut leases = leaves.leases().rev();
    client.lease_revoke(pb::LeaseRevokeRequest { id: leases.next().unwrap() }).await.unwrap();
    // The compaction also commits the revocation to etcd's file.
    kv.compact(pb::CompactionRequest { revision: leaves.key + 2, physical: true }).await.unwrap();
    for id in leases.take(LEASES_PER_LEAF as usize + 1) {
        client.lease_revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
    }
}

async fn etcd_continues_from_a_backup(releases: &[Minor], leaves: Leaves) {
    println!("{leaves:?}");
    let dir = scratch();
    let [initial, backup] = ["initial.db", "backup.db"].map(|name| dir.path().join(name));
    leaves.write(&initial);
    let mut ours = Group::new(revd(), 1);
    ours.restore_all(&revd(), &initial, &[]).await;
    serve(&mut ours).await;
    ours.save_snapshot(&backup).await;
    let buckets = structure::check(&std::fs::read(&backup).unwrap());
    for (name, count, fan_out) in
        [("key", leaves.key, FAN_OUT.key), ("lease", leaves.lease, FAN_OUT.lease)]
    {
        let levels = 2 + usize::from(count > fan_out) + usize::from(count > fan_out * fan_out);
        assert_eq!((buckets[name].leaves as i64, buckets[name].levels), (count, levels), "{name}");
    }
    shrink(ours.connect_to_leader().await, leaves).await;
    let expected = summary(ours.connect_to_leader().await).await;
    assert_eq!(expected.0, leaves.key);
    drop(ours);

    for release in releases {
        let mut etcd = Group::new(release.etcd(), 1);
        etcd.restore_all(&release.etcdutl(), &backup, &[]).await;
        serve(&mut etcd).await;
        shrink(etcd.connect_to_leader().await, leaves).await;
        etcd.stop_all().await;
        serve(&mut etcd).await;
        let connection = etcd.connect_to_leader().await;
        assert_eq!(summary(connection.clone()).await, expected, "{release:?}");
        let last = leaves.leases().end - LEASES_PER_LEAF - 3;
        for (id, granted) in [(FIRST_LEASE, TTL), (last, TTL), (last + 1, 0)] {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            let lease = LeaseClient::new(connection.clone()).lease_time_to_live(request).await;
            assert_eq!(lease.unwrap().into_inner().granted_ttl, granted, "{release:?}");
        }
    }
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn etcd_continues_from_a_backup_with_one_leaf_more_than_a_branch_holds() {
    etcd_continues_from_a_backup(&[Minor(4), Minor(7)], Leaves::with(|full| full + 1)).await;
}

#[requires(etcd, older_etcds, newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long migration"]
async fn each_etcd_continues_from_backups_around_the_first_branch_boundaries() {
    for (branches, more) in [(0, 3), (1, 0), (1, 1), (1, 2), (2, 0), (2, 1)] {
        let leaves = Leaves::with(|full| branches * full + more);
        etcd_continues_from_a_backup(&[4, 5, 6, 7].map(Minor), leaves).await;
    }
}

#[requires(newest_etcd)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long migration"]
async fn etcd_continues_from_backups_that_need_a_third_branch_level() {
    let Leaves { key, lease } = Leaves::with(|full| full * full);
    let few = FAN_OUT.lease + 1;
    // The last size has 2.9 million leases, so there is only one of its kind.
    let sizes = [(key, few), (key + FAN_OUT.key + 1, few), (key + 1, lease + 1)];
    for (key, lease) in sizes {
        etcd_continues_from_a_backup(&[Minor(7)], Leaves { key, lease }).await;
    }
}
