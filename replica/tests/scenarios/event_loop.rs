//! Decisions of the event loop that the simulation does not reach, or accepts either way.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_replica::health::Scope;
use revd_replica::internal::Config;
use revd_replica::{Caller, RaftCommand};

use crate::support::{Process, Response, config, settings};

fn put() -> RaftCommand {
    RaftCommand::Put(Put::new("key", vec![7; 50_000]))
}

fn pair() -> [Process; 2] {
    [1, 2].map(|id| Process::start(&Sim::new(id), settings(id, 2), config()))
}

#[test]
fn a_write_waits_for_the_first_leader() {
    let [mut leader, mut follower] = pair();
    let call = follower.submit(&Caller::Anonymous, put());
    follower.settle().unwrap();
    leader.campaign();
    for _ in 0..5 {
        leader.exchange(&mut follower);
        leader.pass(Duration::from_millis(20));
        follower.pass(Duration::from_millis(20));
    }
    let response = follower.host.calls.take_response(call);
    assert!(matches!(response, Some(Response::Applied(Ok(_), _))), "{response:?}");
}

#[test]
fn revocations_wait_after_an_election() {
    let [mut leader, mut follower] = pair();
    leader.campaign();
    leader.exchange(&mut follower);
    assert!([leader, follower].iter().all(|it| it.shared.revocations_from() > it.host.now));
}

#[test]
fn a_deletion_is_not_rejected_above_the_quota() {
    let disk = Sim::new(1);
    Process::start(&disk, settings(1, 1), config()).execute(&Caller::Anonymous, put()).unwrap();
    let member = Process::start(&disk, settings(1, 1), Config { quota: Some(1_000), ..config() });
    let is_rejected = |cost| member.shared.shortage(cost, || Scope::Cluster).is_some();
    assert_eq!([0, 1].map(is_rejected), [false, true]);
}
