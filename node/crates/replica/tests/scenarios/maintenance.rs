//! When the event loop checkpoints, compacts and stops, and what damage it outlasts.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_replica::event_loop::Config;
use revd_replica::v2::Moment;
use revd_replica::{Caller, Command, Now, Retain, auth};

use crate::support::{Process, Request, config, config_with, settings};

fn start(config: Config) -> Process {
    Process::start(&Sim::new(1), settings(1, 1), config)
}

fn put(member: &mut Process) -> i64 {
    member.execute(&Caller::Anonymous, Command::Put(Put::new("key", ""))).unwrap().revision
}

#[test]
fn a_change_of_roles_is_checkpointed_within_seconds_and_a_put_is_not() {
    let mut member = start(config());
    let is_checkpointed = |member: &mut Process| {
        member.pass(Duration::from_secs(10));
        member.machine.checkpointed() == member.machine.applied().index
    };
    member.checkpoint().unwrap();
    put(&mut member);
    assert!(!is_checkpointed(&mut member));
    let change = auth::Change::AddRole { name: "role".into() };
    member.execute(&Caller::Anonymous, Command::Auth(change)).unwrap();
    assert!(is_checkpointed(&mut member));
}

#[test]
fn an_idle_member_wakes_up_to_compact() {
    let mut member =
        start(config_with(|it| it.limits.auto_compaction = Some(Retain::Revisions(1))));
    let revision = put(&mut member);
    put(&mut member);
    member.checkpoint().unwrap();
    member.pass(Duration::from_secs(100));
    assert_eq!(member.event_loop.deadline(), Some(Now(0) + Duration::from_secs(300)));
    member.pass(Duration::from_secs(200));
    assert_eq!(member.machine.store().compacted(), revision);
}

#[test]
fn a_malformed_record_is_reported_and_the_member_keeps_serving() {
    let mut member = start(config());
    let error = revd_mvcc::store::Fatal::BadRecord { main: 2, sub: 0, reason: "it is too short" };
    member.inbox.push(Request::Corrupted(error));
    member.pass(Duration::from_secs(2));
    assert!(member.host.damage.as_ref().is_some_and(|it| it.cause.contains("too short")));
    put(&mut member);
}

#[test]
fn leases_are_sorted_by_their_deadlines() {
    let mut member = start(config());
    for (id, ttl) in [(1, 30), (2, 10), (3, 20)] {
        member.execute(&Caller::Anonymous, Command::LeaseGrant { id, ttl }).unwrap();
    }
    let mut ids = [1, 2, 3];
    member.shared.sort_by_deadline(&mut ids);
    assert_eq!(ids, [2, 3, 1]);
}

#[test]
fn the_journal_has_the_time_of_a_change_in_milliseconds() {
    let mut member =
        Process::open(&Sim::new(1), settings(1, 1), Config { journal: true, ..config() });
    member.host.moment = Moment(1_700_000_000_100_456_789);
    member.settle().unwrap();
    put(&mut member);
    let progress = member.journal.as_ref().unwrap().progress();
    assert_eq!(progress.pending_since, Some(1_700_000_000_100));
}

#[test]
fn only_a_defragmentation_waits_for_the_archive_and_makes_it_urgent() {
    let mut member = start(Config { journal: true, ..config() });
    put(&mut member);
    let revision = put(&mut member);
    member.execute(&Caller::Anonymous, Command::Compact { revision, physical: true }).unwrap();
    for waits in [false, true] {
        member.call(0, if waits { Request::Defragment } else { Request::PhysicallyCompacted });
        member.pass(Duration::from_secs(1));
        assert_eq!(member.host.calls.take_response(0).is_none(), waits);
        assert_eq!(member.journal.as_ref().unwrap().progress().is_urgent, waits);
    }
}

#[test]
fn a_compaction_pauses_between_its_steps() {
    let mut member = start(config_with(|it| it.limits.compaction_pause = Duration::from_secs(1)));
    let mut revision = 0;
    for key in 0..400 {
        let put = Put::new(if key % 10 == 0 { key } else { 0 }.to_string(), vec![7; 10_000]);
        revision = member.execute(&Caller::Anonymous, Command::Put(put)).unwrap().revision;
    }
    member.checkpoint().unwrap();
    member.execute(&Caller::Anonymous, Command::Compact { revision, physical: false }).unwrap();
    assert!(member.machine.is_compacting());
    member.pass(Duration::from_secs(60));
    assert!(!member.machine.is_compacting());
}
