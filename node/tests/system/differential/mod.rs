//! Differential tests: sends the same calls to revd and to etcd, and compares the responses.
//!
//! Both are real servers on the loopback address. Responses are compared field by field, using
//! revd's protobuf descriptors, so that a field that only one server knows is found too. Raft
//! indexes and terms, sizes, remaining lease TTLs and server-chosen lease ids are not compared.
//!
//! revd is compared with two etcd releases: Debian's 3.4, and the newest one, which revd matches.
//! `expected.rs` lists the expected differences from each. `gateway/` does the same for JSON
//! requests.
//!
//! The number at the start of a case name refers to `tools/xtask/rules.txt`.

mod comparison;
mod concurrency;
mod expected;
mod gateway;
mod kubernetes;
mod leases;
mod operations;
mod random;
mod ranges;
mod requests;
mod servers;
mod session;
mod txns;
mod watches;
mod wire;
mod writes;

use revd_requires::requires;

use comparison::{Comparison, Report};
use servers::Server;
use session::BackgroundLoad;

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

/// Error texts that a single member can send. revd must have sent each of them.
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
async fn revd_responds_like_debians_etcd() {
    compare_with(Release::Debian).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revd_responds_like_the_newest_etcd() {
    compare_with(Release::Newest).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_session_matches_etcd() {
    session::run_scenario(kubernetes::ALL, BackgroundLoad::Read).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_session_matches_etcd_under_2000_puts_per_second() {
    session::run_scenario(kubernetes::BEFORE_COMPACTION, BackgroundLoad::Write).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kube_apiserver_session_matches_etcd_over_json() {
    session::run_in_json(kubernetes::ALL, BackgroundLoad::Read).await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_value_and_lease_calls_match_etcd_over_json() {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await.in_json();
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await.in_json();
    let mut comparison = Comparison::new(Release::Newest, etcd, revd);
    comparison.report = Report::new(expected::KEYS_IN_JSON);
    let t = &mut comparison;
    writes::run(t).await;
    txns::run(t).await;
    leases::run(t).await;
    random::run(t).await;
    comparison.report.finish(&[], &[]);
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_requests_match_the_newest_etcd() {
    gateway::compare().await;
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_locks_and_elections_match_the_newest_etcd() {
    gateway::compare_locks().await;
}

async fn compare_with(release: Release) {
    let etcd = Server::start("etcd", &release.program("etcd")).await;
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await;
    let mut comparison = Comparison::new(release, etcd, revd);
    let t = &mut comparison;
    ranges::run(t).await;
    writes::run(t).await;
    txns::run(t).await;
    leases::run(t).await;
    concurrency::run(t).await;
    watches::run(t).await;
    operations::run(t).await;
    operations::broken_streams(t).await;
    operations::compactions(t).await;
    ranges::after_compaction(t).await;
    txns::after_compaction(t).await;
    watches::around_compaction(t).await;
    operations::alarms(t).await;
    random::run(t).await;

    // revd must be able to continue from whatever etcd's files hold by now.
    let floor = random::write(t).await;
    let mut comparison = comparison.move_etcd_to(env!("CARGO_BIN_EXE_revd").as_ref()).await;
    random::finish(&mut comparison, floor).await;
    random::run(&mut comparison).await;
    comparison.report.finish(METHODS, TEXTS);
}
