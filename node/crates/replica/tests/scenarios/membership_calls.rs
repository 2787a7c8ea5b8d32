//! What the event loop decides about members: promotions, errors, alarms and URLs.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::NodeId;
use revd_replica::event_loop::{CallError, Config, Ended, PeerEvent, Volumes};
use revd_replica::{Alarm, AlarmAction, AlarmType, Caller, Command, Fatal, Member, Membership};

use crate::support::{Process, Response, config, config_with, settings};

fn start(id: u64, founders: u64, config: Config) -> Process {
    Process::start(&Sim::new(id), settings(id, founders), config)
}

fn add_learner(member: &mut Process) {
    let learner = Member { id: 2, is_learner: true, ..Member::default() };
    member.execute(&Caller::Anonymous, Command::Membership(Membership::Add(learner))).unwrap();
}

fn pass_together(leader: &mut Process, other: &mut Process, seconds: u32) {
    for _ in 0..10 * seconds {
        leader.pass(Duration::from_millis(100));
        other.pass(Duration::from_millis(100));
        leader.exchange(other);
    }
}

#[test]
fn a_learner_is_promoted_automatically_only_if_that_is_enabled_and_it_is_no_read_replica() {
    for (promote_learners, read_replica) in [(false, false), (true, false), (true, true)] {
        let mut leader =
            start(1, 1, config_with(|it| it.options.promote_learners = promote_learners));
        let mut learner = start(2, 0, config_with(|it| it.options.read_replica = read_replica));
        add_learner(&mut leader);
        pass_together(&mut leader, &mut learner, 3);
        let is_voter = |it: &Process| it.machine.configuration().is_voter(NodeId(2));
        assert!(!is_voter(&leader), "it has not reported yet");
        let report = learner.host.monitor(|it, now| it.report(now));
        leader.host.monitor(|it, now| it.record(NodeId(2), Some(report), now));
        pass_together(&mut leader, &mut learner, 3);
        assert_eq!(is_voter(&leader), promote_learners && !read_replica);
    }
}

#[test]
fn a_learner_forgets_a_silent_leader_and_raises_no_alarm_for_its_disk() {
    let (mut leader, mut learner) = (start(1, 1, config()), start(2, 0, config()));
    add_learner(&mut leader);
    pass_together(&mut leader, &mut learner, 1);
    learner.host.volumes = Volumes { tree_free: 0, uses_reserve: true, ..Volumes::UNKNOWN };
    learner.submit(&Caller::Anonymous, Command::Put(Put::new("key", "value")));
    pass_together(&mut leader, &mut learner, 5);
    assert_eq!((learner.role.leader, leader.machine.alarms().count()), (Some(NodeId(1)), 0));
    learner.pass(Duration::from_secs(3));
    assert_eq!(learner.role.leader, None);
}

#[test]
fn a_removal_that_would_cost_the_quorum_fails_as_unhealthy() {
    let [mut leader, mut follower] = [1, 2].map(|id| start(id, 3, config()));
    leader.campaign();
    leader.exchange(&mut follower);
    let call = leader.submit(&Caller::Anonymous, Command::Membership(Membership::Remove(2)));
    leader.settle().unwrap();
    let response = leader.host.calls.take_response(call);
    assert!(matches!(response, Some(Response::Failed(CallError::Unhealthy))), "{response:?}");
}

#[test]
fn a_removal_clears_the_members_nospace_alarm_but_not_its_corrupt_alarm() {
    let mut leader = start(1, 1, config());
    add_learner(&mut leader);
    for alarm in [AlarmType::NoSpace, AlarmType::Corrupt] {
        let raise = Command::Alarm { action: AlarmAction::Activate, member: 2, alarm };
        leader.execute(&Caller::Anonymous, raise).unwrap();
    }
    leader.execute(&Caller::Anonymous, Command::Membership(Membership::Remove(2))).unwrap();
    leader.pass(Duration::from_secs(1));
    let alarms = Vec::from_iter(leader.machine.alarms());
    assert_eq!(alarms, [Alarm { member: 2, alarm: AlarmType::Corrupt }]);
}

#[test]
fn only_a_single_member_stops_when_two_unknown_members_connect() {
    for (founders, stops) in [(1, true), (3, false)] {
        let mut member = start(1, founders, config());
        let mut meet = |id| {
            member.notify(PeerEvent::Met { id: NodeId(id), urls: Vec::new() });
            member.settle()
        };
        meet(8).and_then(|()| meet(8)).unwrap();
        assert_eq!(matches!(meet(9), Err(Fatal::Emptied)), stops);
    }
}

#[test]
fn a_member_gives_up_its_urls_only_if_it_is_reached_at_those_of_another_member() {
    let url = |id| vec![format!("http://host-{id}:2380")];
    for is_dialled in [false, true] {
        let [mut leader, mut follower] = [1, 2].map(|id| {
            let mut settings = settings(id, 2);
            settings.founders.iter_mut().for_each(|it| it.peer_urls = url(it.id));
            Process::start(&Sim::new(id), settings, Config { peer_urls: url(2), ..config() })
        });
        leader.campaign();
        leader.host.dialled_urls = if is_dialled { url(2) } else { Vec::new() };
        pass_together(&mut leader, &mut follower, 4);
        assert_eq!(leader.machine.members().get(1).unwrap().peer_urls != url(1), is_dialled);
    }
}

#[test]
fn a_follower_stops_when_a_peer_reports_its_removal() {
    let mut member = start(1, 3, config());
    member.notify(PeerEvent::Removed);
    member.settle().unwrap();
    assert_eq!(member.ended, Some(Ended::Removed));
}
