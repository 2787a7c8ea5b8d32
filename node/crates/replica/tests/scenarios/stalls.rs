//! What a member does while it is blocked, or does not hear from its leader.

use std::time::Duration;

use revd_disk::Sim;
use revd_raft::{NodeId, RaftMessage, Rpc};
use revd_replica::event_loop::{PeerEvent, StandIn};
use revd_replica::{Caller, Command};

use crate::support::{Process, Response, config, config_with, settings};

fn pair() -> [Process; 2] {
    let [mut leader, mut follower] =
        [1, 2].map(|id| Process::start(&Sim::new(id), settings(id, 2), config()));
    leader.campaign();
    leader.exchange(&mut follower);
    [leader, follower]
}

#[test]
fn a_follower_responds_to_heartbeats_while_it_applies() {
    let [mut leader, mut follower] = pair();
    leader.submit(&Caller::Anonymous, Command::Noop);
    leader.settle().unwrap();
    follower.receive_from(&mut leader, |_| true);
    leader.receive_from(&mut follower, |_| true);
    leader.host.out.messages.drain(..).for_each(|message| follower.receive(message));
    follower.iterate(true).unwrap();
    assert!(follower.is_blocked());
    for _ in 0..3 {
        leader.consensus.send_heartbeats();
        leader.consensus.take_messages().into_iter().for_each(|it| follower.receive(it));
        follower.host.now = follower.host.now + StandIn::INTERVAL;
        follower.stand_in();
        let sent = follower.host.out.messages.pop().map(|it| it.body);
        assert!(matches!(sent, Some(Rpc::HeartbeatResponse { .. })), "{sent:?}");
    }
}

#[test]
fn a_follower_that_is_cut_off_but_has_space_lets_its_calls_wait() {
    let [_, mut follower] = pair();
    follower.barrier(1);
    follower.pass(Duration::from_millis(950));
    assert!(follower.host.monitor(|it, now| it.report(now).is_cut_off));
    assert!(!follower.host.rejects_calls.get());
}

#[test]
fn a_read_that_loses_its_leader_is_counted_and_waits_for_the_next_one() {
    let [mut leader, mut follower] = pair();
    follower.barrier(1);
    follower.settle().unwrap();
    follower.notify(PeerEvent::Gone(NodeId(1)));
    follower.settle().unwrap();
    assert_eq!(follower.host.out.retried_reads, 1);
    assert!(follower.host.calls.take_response(1).is_none());
    for _ in 0..5 {
        leader.pass(Duration::from_millis(100));
        follower.pass(Duration::from_millis(100));
        leader.exchange(&mut follower);
    }
    assert!(matches!(follower.host.calls.take_response(1), Some(Response::Done)));
}

#[test]
fn a_member_that_has_a_leader_does_not_advance_its_first_election() {
    let config = config_with(|it| it.options.initial_election_tick_advance = true);
    let [mut leader, mut follower] =
        [1, 2].map(|id| Process::start(&Sim::new(id), settings(id, 2), config.clone()));
    leader.campaign();
    leader.exchange(&mut follower);
    let due = follower.consensus.ticks_until_due();
    follower.pass(Duration::from_millis(150));
    assert_eq!(follower.consensus.ticks_until_due(), due - 15);
}

#[test]
fn a_follower_suspects_its_leader_when_the_pulses_stop() {
    let mut config = config_with(|it| it.options.fast_failover = Some(true));
    config.failover.delay_memory = 0;
    let [mut leader, mut follower] =
        [1, 2].map(|id| Process::start(&Sim::new(id), settings(id, 3), config.clone()));
    leader.campaign();
    leader.exchange(&mut follower);
    let (term, body) = (leader.role.term, Rpc::Pulse { silence_ns_min: 0 });
    follower.receive(RaftMessage { from: NodeId(1), to: NodeId(2), term, body });
    follower.pass(Duration::from_millis(500));
    assert_eq!(follower.host.out.suspicions, 1);
}
