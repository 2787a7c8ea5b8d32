//! Tests the storage quota, and the NOSPACE and CORRUPT alarms.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_server::Config;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::api_semantics::member::Member;
use crate::api_semantics::requests::{
    NO_SPACE, all, assert_rejected, compact, delete, op, put, put_op, range, range_op, success,
};
use crate::support::{self, Server, scratch};

const CORRUPT: (Code, &str) = (Code::DataLoss, "etcdserver: corrupt cluster");

const GET: i32 = pb::alarm_request::AlarmAction::Get as i32;
const RAISE: i32 = pb::alarm_request::AlarmAction::Activate as i32;
const CLEAR: i32 = pb::alarm_request::AlarmAction::Deactivate as i32;

const ANY: i32 = pb::AlarmType::None as i32;
const SPACE: i32 = pb::AlarmType::Nospace as i32;
const CORRUPTION: i32 = pb::AlarmType::Corrupt as i32;

/// An alarm: the id of its member, and its type.
type Alarm = (u64, i32);

/// The clients of one server.
struct Clients {
    channel: Channel,
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
    /// The id of the server's member.
    own: u64,
}

impl Clients {
    async fn of(server: &mut Server) -> Self {
        let channel = server.connect().await;
        let mut clients = Self {
            kv: KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX),
            lease: LeaseClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            channel,
            own: 0,
        };
        clients.own = clients.status().await.header.unwrap().member_id;
        clients
    }

    async fn status(&mut self) -> pb::StatusResponse {
        self.maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner()
    }

    /// Sends an alarm request, and returns the alarms in the response.
    async fn alarm(&mut self, action: i32, (member_id, alarm): Alarm) -> Vec<Alarm> {
        let request = pb::AlarmRequest { action, member_id, alarm };
        let response = self.maintenance.alarm(request).await.unwrap().into_inner();
        response.alarms.iter().map(|active| (active.member_id, active.alarm)).collect()
    }

    async fn put(&mut self, key: &str, value: &str) -> Result<(), Status> {
        self.kv.put(put(key, value)).await.map(drop)
    }

    async fn txn(&mut self, txn: pb::TxnRequest) -> Result<(), Status> {
        self.kv.txn(txn).await.map(drop)
    }

    async fn grant(&mut self, id: i64) -> Result<(), Status> {
        self.lease.lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.map(drop)
    }

    async fn revoke(&mut self, id: i64) -> Result<(), Status> {
        self.lease.lease_revoke(pb::LeaseRevokeRequest { id }).await.map(drop)
    }

    /// The calls that succeed under every alarm.
    async fn reads_and_members(&mut self) {
        let serializable = pb::RangeRequest { serializable: true, ..all() };
        for range in [all(), serializable.clone()] {
            self.kv.range(range).await.unwrap();
        }
        self.txn(success(vec![range_op(all())])).await.unwrap();
        self.txn(success(vec![range_op(serializable)])).await.unwrap();
        self.maintenance.hash_kv(pb::HashKvRequest::default()).await.unwrap();
        self.maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
        let mut auth = AuthClient::new(self.channel.clone());
        auth.auth_disable(pb::AuthDisableRequest {}).await.unwrap();
        let mut cluster = ClusterClient::new(self.channel.clone());
        let list = pb::MemberListRequest { linearizable: true };
        let members = cluster.member_list(list).await.unwrap().into_inner().members;
        let pb::Member { id, peer_urls, .. } = members[0].clone();
        cluster.member_update(pb::MemberUpdateRequest { id, peer_urls }).await.unwrap();
    }

    /// Asserts that the calls that need space are rejected.
    async fn assert_growth_rejected(&mut self, rejection: (Code, &str)) {
        assert_rejected(self.put("a", "").await, rejection);
        assert_rejected(self.txn(success(vec![put_op("a", "")])).await, rejection);
        let untaken = pb::TxnRequest { failure: vec![put_op("a", "")], ..Default::default() };
        assert_rejected(self.txn(untaken).await, rejection);
        assert_rejected(self.grant(77).await, rejection);
    }

    /// Asserts that the changes that need no space are rejected.
    async fn assert_other_changes_rejected(&mut self, rejection: (Code, &str)) {
        assert_rejected(self.kv.delete_range(delete("a")).await, rejection);
        assert_rejected(self.txn(success(vec![delete_op("a")])).await, rejection);
        assert_rejected(self.kv.compact(compact(2)).await, rejection);
        assert_rejected(self.revoke(5).await, rejection);
    }
}

fn delete_op(key: &str) -> pb::RequestOp {
    op(Request::RequestDeleteRange(delete(key)))
}

fn large_value() -> String {
    "v".repeat(1 << 20)
}

const QUOTA: i64 = 12 << 20;

/// Starts a server with a small quota.
fn start_with_quota(dir: &std::path::Path) -> Server {
    let revd = support::revd();
    Server::start_with(revd, dir, &[&format!("--quota-backend-bytes={QUOTA}")])
}

/// Puts large values under new keys until a put is rejected. Returns how many succeeded.
async fn fill(clients: &mut Clients) -> i64 {
    for n in 0..QUOTA >> 20 {
        let last = clients.status().await.raft_index;
        let Err(rejection) = clients.put(&format!("k{n:02}"), &large_value()).await else {
            continue;
        };
        assert_rejected(Err::<(), _>(rejection), NO_SPACE);
        // The Raft log has the alarm and this alarm query, but not the rejected put.
        assert_eq!(clients.alarm(GET, (0, ANY)).await, [(clients.own, SPACE)]);
        assert_eq!(clients.status().await.raft_index, last + 2);
        return n;
    }
    panic!("the store accepts more than its quota of {QUOTA} bytes");
}

#[tokio::test]
async fn rule_7_29_7_31_7_32_a_full_store_until_its_alarm_ends() {
    let dir = scratch();
    let mut server = start_with_quota(dir.path());
    let mut clients = Clients::of(&mut server).await;
    assert_eq!(clients.status().await.db_size_quota, QUOTA);
    clients.grant(5).await.unwrap();
    let written = fill(&mut clients).await;
    assert!(written > 2, "{written}");
    let keys = range("k", "l");
    let found = clients.kv.range(pb::RangeRequest { count_only: true, ..keys.clone() }).await;
    assert_eq!(found.unwrap().into_inner().count, written, "a rejected put is not stored");

    clients.assert_growth_rejected(NO_SPACE).await;
    clients.reads_and_members().await;
    clients.txn(success(vec![delete_op("k00")])).await.unwrap();
    let rest = pb::DeleteRangeRequest {
        key: keys.key.clone(),
        range_end: keys.range_end.clone(),
        prev_kv: false,
    };
    let deleted = clients.kv.delete_range(rest).await.unwrap().into_inner();
    assert_eq!(deleted.deleted, written - 1);
    clients.revoke(5).await.unwrap();
    clients.kv.compact(compact(deleted.header.unwrap().revision)).await.unwrap();
    clients.maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    while !clients.alarm(GET, (0, ANY)).await.is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert!(clients.status().await.db_size_in_use < QUOTA / 2);
    clients.put("k", &large_value()).await.unwrap();
    clients.grant(5).await.unwrap();
    assert_eq!(clients.alarm(GET, (0, ANY)).await, []);
}

/// Each put fits by itself, but together they exceed the quota, and all are in flight at once.
#[tokio::test]
async fn a_put_that_is_rejected_for_lack_of_space_is_never_written() {
    let mut config = Config::default();
    config.reloadable.quota_backend_bytes = QUOTA;
    let member = Member::start_with(config).await;
    let mut calls = tokio::task::JoinSet::new();
    for n in 0..30 {
        let (mut kv, put) = (member.kv(), put(&format!("k{n:02}"), &large_value()));
        calls.spawn(async move { (format!("k{n:02}"), kv.put(put).await.map(drop)) });
    }
    let mut written = Vec::new();
    for (key, done) in calls.join_all().await {
        match done {
            Ok(()) => written.push(key),
            Err(status) => assert_rejected(Err::<(), _>(status), NO_SPACE),
        }
    }
    written.sort();
    assert!((3..12).contains(&written.len()), "{written:?}");
    let keys = pb::RangeRequest { keys_only: true, ..all() };
    let found = member.kv().range(keys).await.unwrap().into_inner();
    assert_eq!(found.count, written.len() as i64, "{written:?}");
}

#[tokio::test]
async fn rule_7_33_7_34_7_35_7_36_7_40_alarms_of_any_member_persist_until_cleared() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut clients = Clients::of(&mut server).await;
    let own = (clients.own, SPACE);
    // Member id 0 means that the member with the wrong data is unknown.
    let (nobody, stranger) = ((0, CORRUPTION), (99, SPACE));
    for alarm in [own, own, nobody, stranger, nobody] {
        assert_eq!(clients.alarm(RAISE, alarm).await, [alarm]);
    }
    assert_eq!(clients.alarm(RAISE, (own.0, ANY)).await, []);

    server.kill();
    let mut server = Server::start(dir.path());
    let mut clients = Clients::of(&mut server).await;
    clients.assert_growth_rejected(CORRUPT).await;
    for member in [0, 99, 1234] {
        assert_eq!(clients.alarm(GET, (member, ANY)).await, [nobody, stranger, own]);
        assert_eq!(clients.alarm(GET, (member, SPACE)).await, [stranger, own]);
        assert_eq!(clients.alarm(GET, (member, CORRUPTION)).await, [nobody]);
    }
    let texts = |alarms: &[(u64, &str)]| -> Vec<String> {
        alarms.iter().map(|(id, name)| format!("memberID:{id} alarm:{name} ")).collect()
    };
    let active = [(0, "CORRUPT"), (99, "NOSPACE"), (own.0, "NOSPACE")];
    assert_eq!(clients.status().await.errors, texts(&active));

    for alarm in [(0, SPACE), (own.0, CORRUPTION), (99, CORRUPTION), (0, ANY), (own.0, ANY)] {
        assert_eq!(clients.alarm(CLEAR, alarm).await, [], "{alarm:?}");
    }
    assert_eq!(clients.alarm(CLEAR, nobody).await, [nobody]);
    assert_eq!(clients.alarm(CLEAR, own).await, [own]);
    // The alarm of another member is enough.
    clients.assert_growth_rejected(NO_SPACE).await;
    assert_eq!(clients.alarm(CLEAR, stranger).await, [stranger]);
    assert_eq!(clients.alarm(CLEAR, stranger).await, []);
    clients.put("a", "").await.unwrap();
    assert_eq!(clients.status().await.errors, texts(&[]));
}

#[tokio::test]
async fn rule_7_37_7_38_7_41_corruption_stops_changes_until_an_operator_clears_it() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut clients = Clients::of(&mut server).await;
    clients.put("a", "1").await.unwrap();
    clients.grant(5).await.unwrap();
    let alarm = (clients.own, CORRUPTION);
    assert_eq!(clients.alarm(RAISE, alarm).await, [alarm]);
    check_corrupt(&mut clients).await;

    server.kill();
    let mut server = Server::start(dir.path());
    let mut clients = Clients::of(&mut server).await;
    check_corrupt(&mut clients).await;
    assert_eq!(clients.alarm(CLEAR, alarm).await, [alarm]);
    clients.put("a", "2").await.unwrap();
    clients.kv.compact(compact(2)).await.unwrap();
    clients.revoke(5).await.unwrap();
}

/// Expects key `a` at revision 2, and lease 5 granted.
async fn check_corrupt(clients: &mut Clients) {
    clients.assert_growth_rejected(CORRUPT).await;
    clients.assert_other_changes_rejected(CORRUPT).await;
    clients.reads_and_members().await;
    let found = clients.kv.range(range("a", "")).await.unwrap().into_inner();
    assert_eq!((found.header.unwrap().revision, found.count), (2, 1));
    assert_eq!(clients.alarm(GET, (0, ANY)).await, [(clients.own, CORRUPTION)]);

    let create =
        pb::WatchCreateRequest { key: "a".into(), start_revision: 1, ..Default::default() };
    let union = RequestUnion::CreateRequest(create);
    // The request stream stays open, because closing it would end the watch.
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    requests.send(pb::WatchRequest { request_union: Some(union) }).await.unwrap();
    let stream = tokio_stream::wrappers::ReceiverStream::new(stream);
    let responses = WatchClient::new(clients.channel.clone()).watch(stream).await;
    let mut responses = responses.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    assert_eq!(responses.message().await.unwrap().unwrap().events.len(), 1);

    // A renewal is not a change.
    let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 5 });
    let mut renewals = clients.lease.lease_keep_alive(request).await.unwrap().into_inner();
    assert_eq!(renewals.message().await.unwrap().unwrap().ttl, 600);
}

#[tokio::test]
async fn rule_7_39_corrupt_takes_precedence_except_over_the_quota_check() {
    for (quota, growth) in [(0, CORRUPT), (1, NO_SPACE)] {
        let mut config = Config::default();
        config.reloadable.quota_backend_bytes = quota;
        let member = Member::start_with(config).await;
        for alarm in [SPACE, CORRUPTION] {
            let request = pb::AlarmRequest { action: RAISE, member_id: 3, alarm };
            member.maintenance().alarm(request).await.unwrap();
        }
        assert_rejected(member.kv().put(put("a", "")).await, growth);
        assert_rejected(member.kv().txn(success(vec![put_op("a", "")])).await, growth);
        let grant = pb::LeaseGrantRequest { id: 5, ttl: 60 };
        assert_rejected(member.lease().lease_grant(grant).await, growth);
        assert_rejected(member.kv().delete_range(delete("a")).await, CORRUPT);
    }
}
