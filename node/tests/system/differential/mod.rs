//! Sends the same calls to revd and to etcd, and compares the answers.
//!
//! Both are real servers on the loopback address. The answers are compared field by field, with the
//! descriptors of revd's own API, so that fields that only one of them knows are found, too. Raft
//! indexes and terms, sizes, the remaining times of leases, and the lease ids that a server chooses
//! are not compared.
//!
//! revd is compared with two releases of etcd: Debian's, which is a 3.4, and the newest one, which
//! revd follows. `expected.rs` lists the expected differences from each.
//!
//! The same is done with requests in JSON (`gateway/`).

mod expected;
mod gateway;
mod kubernetes;
mod leases;
mod operations;
mod queues;
mod random;
mod ranges;
mod requests;
mod servers;
mod session;
mod trial;
mod txns;
mod watches;
mod wire;
mod writes;

use revd_requires::requires;

use servers::Server;
use session::Others;
use trial::{Report, Trial};

use crate::support::etcds::Release;

/// Methods that the test must have called.
const METHODS: &[&str] = &[
    "etcdserverpb.KV/Range",
    "etcdserverpb.KV/RangeStream",
    "etcdserverpb.KV/Put",
    "etcdserverpb.KV/DeleteRange",
    "etcdserverpb.KV/Txn",
    "etcdserverpb.KV/Compact",
    "etcdserverpb.Watch/Watch",
    "etcdserverpb.Lease/LeaseGrant",
    "etcdserverpb.Lease/LeaseRevoke",
    "etcdserverpb.Lease/LeaseKeepAlive",
    "etcdserverpb.Lease/LeaseTimeToLive",
    "etcdserverpb.Lease/LeaseLeases",
    "etcdserverpb.Cluster/MemberList",
    "etcdserverpb.Maintenance/Alarm",
    "etcdserverpb.Maintenance/Status",
    "etcdserverpb.Maintenance/Defragment",
    "etcdserverpb.Maintenance/Hash",
    "etcdserverpb.Maintenance/HashKV",
    "etcdserverpb.Maintenance/MoveLeader",
    "v3lockpb.Lock/Lock",
    "v3lockpb.Lock/Unlock",
    "v3electionpb.Election/Campaign",
    "v3electionpb.Election/Proclaim",
    "v3electionpb.Election/Leader",
    "v3electionpb.Election/Observe",
    "v3electionpb.Election/Resign",
    "grpc.health.v1.Health/Check",
];

/// Error texts that a lone member can send: revd must have sent each of them.
const TEXTS: &[&str] = &[
    "etcdserver: key is not provided",
    "etcdserver: key not found",
    "etcdserver: value is provided",
    "etcdserver: lease is provided",
    "etcdserver: too many operations in txn request",
    "etcdserver: duplicate key given in txn request",
    "etcdserver: invalid client api version",
    "etcdserver: invalid sort option",
    "etcdserver: mvcc: required revision has been compacted",
    "etcdserver: mvcc: required revision is a future revision",
    "etcdserver: mvcc: database space exceeded",
    "etcdserver: requested lease not found",
    "etcdserver: lease already exists",
    "etcdserver: too large lease TTL",
    "etcdserver: Peer URLs already exists",
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: given member URLs are invalid",
    "etcdserver: member not found",
    "etcdserver: can only promote a learner member",
    "etcdserver: request is too large",
    "etcdserver: root user does not exist",
    "etcdserver: user name is empty",
    "etcdserver: user name not found",
    "etcdserver: role name not found",
    "etcdserver: role name is empty",
    "etcdserver: permission not given",
    "etcdserver: authentication is not enabled",
    "etcdserver: invalid auth management",
    "etcdserver: corrupt cluster",
    "etcdserver: bad leader transferee",
    "etcdserver: wrong downgrade target version format",
    "etcdserver: invalid downgrade target version",
    "RangeStream does not support custom sort orders",
    "RangeStream does not support revision filters",
    "bcrypt: password length exceeds 72 bytes",
    "etcdserver: unknown method",
    "\"leader\" field must be provided",
    "election: no leader",
    "election: not leader",
    "mvcc: watcher range is empty",
    "mvcc: duplicate watch ID provided on the WatchStream",
];

#[requires(etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revd_answers_as_debians_etcd_does() {
    compare_with(Release::Debian).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revd_answers_as_the_newest_etcd_does() {
    compare_with(Release::Newest).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_finds_what_it_relies_on() {
    session::play(kubernetes::ALL, Others::Read).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_finds_it_beside_2000_puts_a_second() {
    session::play(kubernetes::BEFORE_COMPACTION, Others::Write).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_would_find_it_in_json_too() {
    session::play_in_json(kubernetes::ALL, Others::Read).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_use_of_the_key_space_is_possible_in_json() {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await.in_json();
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await.in_json();
    let mut trial = Trial::new(Release::Newest, etcd, revd);
    trial.report = Report::new(expected::KEYS_IN_JSON);
    let t = &mut trial;
    writes::run(t).await;
    txns::run(t).await;
    leases::run(t).await;
    random::run(t).await;
    trial.report.finish(&[], &[]);
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_json_are_answered_as_by_the_newest_etcd() {
    gateway::compare().await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_in_json_are_those_of_the_newest_etcd() {
    gateway::compare_locks().await;
}

async fn compare_with(release: Release) {
    let etcd = Server::start("etcd", &release.program("etcd")).await;
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await;
    let mut trial = Trial::new(release, etcd, revd);
    let t = &mut trial;
    ranges::run(t).await;
    writes::run(t).await;
    txns::run(t).await;
    leases::run(t).await;
    queues::run(t).await;
    watches::run(t).await;
    operations::run(t).await;
    operations::broken_streams(t).await;
    operations::compactions(t).await;
    ranges::after_compaction(t).await;
    txns::after_compaction(t).await;
    watches::around_compaction(t).await;
    operations::alarms(t).await;
    random::run(t).await;

    // Whatever etcd has in its files by now, revd goes on with it.
    let floor = random::write(t).await;
    let mut trial = trial.move_etcd_to(env!("CARGO_BIN_EXE_revd").as_ref()).await;
    random::finish(&mut trial, floor).await;
    random::run(&mut trial).await;
    trial.report.finish(METHODS, TEXTS);
}
