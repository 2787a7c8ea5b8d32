//! Tests late and stale read index responses.
//!
//! A member requests a read index and restarts while the leader still holds the request. The
//! restarted member must not take the response to that old request for the response to a new one,
//! or the new read would be stale.
//!
//! A leader whose process was paused receives old responses when it resumes. It must not treat them
//! as proof of its leadership and renew leases.
//!
//! No message is duplicated, delayed or reordered in these tests. Some are lost with broken
//! connections, and appends reach a member only after their stream has reconnected.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_mvcc::store::Lease;
use revd_raft::{RaftMessage, Rpc};
use revd_replica::consensus::reads::ASK_AGAIN;
use revd_replica::event_loop::TICK;
use revd_replica::{Caller, Command};

use crate::support::{CallId, Process, Response, config, settings};

const MS: u64 = 1_000_000;

/// A lease that each member knows from its start.
const LEASE: i64 = 5;

/// The calls before and after a restart or a freeze.
const BEFORE: CallId = 1;
const AFTER: CallId = 2;

fn open(disk: &Sim, id: u64) -> Process {
    let member = Process::start(disk, settings(id, 3), config());
    member.shared.leases.lock().replace([(LEASE, Lease::new(60))], member.host.now);
    member
}

fn put(member: &mut Process, value: &'static str) {
    member.submit(&Caller::Anonymous, Command::Put(Put::new("key", value)));
    member.settle().unwrap();
}

fn read(member: &mut Process, call: CallId) {
    member.barrier(call);
    member.settle().unwrap();
}

fn renew(member: &mut Process, call: CallId) {
    member.keep_alive(call, LEASE);
    member.settle().unwrap();
}

/// The reads and renewals that have succeeded since the last call.
fn served(member: &Process) -> Vec<CallId> {
    let responses = member.host.calls.take_responses().into_iter();
    let is_served = |it: &Response| matches!(it, Response::Done | Response::Renewed(Some(60)));
    responses.filter(|(_, it)| is_served(it)).map(|(call, _)| call).collect()
}

fn all(_: &RaftMessage) -> bool {
    true
}

fn no_appends(message: &RaftMessage) -> bool {
    !matches!(message.body, Rpc::Append { .. })
}

/// Three members, of which the first is the leader.
fn cluster(disks: &[Sim; 3]) -> [Process; 3] {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| open(&disks[id as usize - 1], id));
    one.campaign();
    for _ in 0..4 {
        one.exchange(&mut two);
        one.exchange(&mut three);
    }
    [one, two, three]
}

/// The latency to the leader is so high that a member always retries before the response arrives.
#[test]
fn a_late_response_still_serves_the_read() {
    let [mut one, mut two, mut three] = cluster(&[1, 2, 3].map(Sim::new));
    read(&mut two, BEFORE);
    let first = std::mem::take(&mut two.host.out.messages);
    two.pass(Duration::from_nanos(ASK_AGAIN + 200 * MS));
    let retries = std::mem::replace(&mut two.host.out.messages, first);
    assert!(retries.iter().any(|it| matches!(it.body, Rpc::ReadIndex { .. })), "{retries:?}");
    one.receive_from(&mut two, all);
    one.exchange(&mut three);
    two.receive_from(&mut one, all);
    assert_eq!(served(&two), [BEFORE]);
}

#[test]
fn a_read_after_a_restart_sees_what_was_acknowledged_before_it() {
    let disks = [1, 2, 3].map(Sim::new);
    let [mut one, mut two, mut three] = cluster(&disks);
    put(&mut one, "old");
    one.exchange(&mut two);
    one.exchange(&mut three);

    // Member 2 requests a read index and is killed. The connections to member 3 break, too.
    read(&mut two, BEFORE);
    one.receive_from(&mut two, all);
    one.host.out.messages.clear();
    drop(two);
    let mut two = open(&disks[1], 2);

    // Member 3 is connected again, and a write is acknowledged.
    put(&mut one, "new");
    one.exchange(&mut three);
    one.host.out.messages.clear();
    assert_eq!(one.machine.view().revision().0, 3);

    // Member 2 hears from the leader, and a client reads from member 2.
    while !two.receive_from(&mut one, no_appends) {
        one.pass(TICK);
    }
    read(&mut two, AFTER);
    // The leader finds out that member 2 lacks the lost appends.
    for round in 0..50 {
        one.receive_from(&mut two, all);
        two.receive_from(&mut one, if round == 0 { no_appends } else { all });
        if served(&two) == [AFTER] {
            return assert_eq!(two.machine.view().revision().0, 3);
        }
        one.pass(TICK);
    }
    panic!("the read is not served");
}

/// A leader requests a leadership confirmation, and is frozen for `time` before it processes the
/// response.
fn frozen_before_the_response(time: u64) -> (Process, Process) {
    let [mut one, mut two, _] = cluster(&[1, 2, 3].map(Sim::new));
    one.host.now.0 += 1000 * MS;
    renew(&mut one, BEFORE);
    two.receive_from(&mut one, all);
    one.host.now.0 += time;
    one.receive_from(&mut two, all);
    (one, two)
}

#[test]
fn no_lease_is_renewed_on_a_confirmation_from_before_a_long_freeze() {
    let (mut one, mut two) = frozen_before_the_response(20_000 * MS);
    renew(&mut one, AFTER);
    assert!(served(&one).is_empty(), "another member may have led for long");
    one.exchange(&mut two);
    assert_eq!(served(&one), [BEFORE, AFTER]);
}

#[test]
fn a_confirmation_from_before_a_short_freeze_is_trusted_once() {
    let (mut one, mut two) = frozen_before_the_response(900 * MS);
    one.pass(20 * TICK);
    renew(&mut one, AFTER);
    assert_eq!(served(&one), [BEFORE]);
    one.exchange(&mut two);
    assert_eq!(served(&one), [AFTER]);
}

#[test]
fn a_leader_frozen_before_its_first_commit_confirms_before_it_renews() {
    let [mut one, mut two] = [1, 2].map(|id| open(&Sim::new(id), id));
    one.campaign();
    while !one.shared.leases.lock().lessor().is_leading() {
        assert!(two.receive_from(&mut one, all), "the election makes progress");
        one.host.now.0 += 20_000 * MS;
        one.receive_from(&mut two, all);
    }
    renew(&mut one, AFTER);
    assert!(served(&one).is_empty(), "another member may have led for long");
    one.exchange(&mut two);
    assert_eq!(served(&one), [AFTER]);
}
