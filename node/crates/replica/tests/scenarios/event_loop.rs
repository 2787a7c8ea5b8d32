//! Decisions of the event loop that the simulation does not reach, or accepts either way.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{HardState, Index, NodeId, Position, SnapshotOutcome, Term};
use revd_replica::corruption_check::HashAt;
use revd_replica::event_loop::{Config, PeerEvent};
use revd_replica::{Beginning, Caller, Command, Fatal, NewMember, Rejected};

use crate::support::{DIR, Process, Request, Response, config, config_with, settings};

fn put() -> Command {
    Command::Put(Put::new("key", vec![7; 50_000]))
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
    let member =
        Process::start(&disk, settings(1, 1), config_with(|it| it.limits.quota = Some(1_000)));
    let is_rejected = |cost| member.shared.shortage(cost).is_some();
    assert_eq!([0, 1].map(is_rejected), [false, true]);
}

#[test]
fn a_write_that_the_wal_has_no_space_for_is_rejected() {
    let (disk, mut settings) = (Sim::new(1), settings(1, 1));
    (settings.log.segment_bytes, settings.log.first_segment_bytes) = (1 << 20, Some(1 << 20));
    let mut member = Process::start(&disk, settings, config());
    let large = Command::Put(Put::new("key", vec![7; 30 << 20]));
    assert!(member.machine.has_space(large.demand(), None).unwrap());
    let rejection = (0..200).find_map(|_| {
        disk.set_capacity(disk.allocated());
        member.execute(&Caller::Anonymous, put()).err()
    });
    assert_eq!(rejection, Some(Rejected::NoSpace));
}

#[test]
fn a_single_member_renews_a_lease_at_once_until_it_has_expired() {
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config());
    member.execute(&Caller::Anonymous, Command::LeaseGrant { id: 7, ttl: 10 }).unwrap();
    for (seconds, ttl) in [(8, Some(10)), (8, Some(10)), (11, None)] {
        // The event loop is blocked, so it does not revoke the lease.
        member.host.now = member.host.now + Duration::from_secs(seconds);
        assert_eq!(member.shared.renew_at_once(7, member.host.now), ttl);
    }
}

#[test]
fn a_follower_that_has_lost_acknowledged_entries_stops() {
    let [mut leader, mut follower] = pair();
    leader.campaign();
    leader.submit(&Caller::Anonymous, put());
    leader.exchange(&mut follower);
    let [_, mut empty] = pair();
    leader.pass(Duration::from_millis(200));
    leader.host.out.messages.drain(..).for_each(|message| empty.receive(message));
    let result = empty.settle();
    assert!(matches!(result, Err(Fatal::OldCopy(_) | Fatal::Consensus(_))), "{result:?}");
}

#[test]
fn a_member_registers_new_urls_only_once_a_peer_has_dialled_them() {
    let peer_urls = vec!["http://new:2380".to_owned()];
    let config = Config { peer_urls: peer_urls.clone(), ..config() };
    let [_, mut follower] = pair();
    let mut leader = Process::start(&Sim::new(1), settings(1, 2), config);
    leader.campaign();
    // In the first 3 s, a peer may still dial the registered URLs.
    leader.host.dialled_urls.clone_from(&peer_urls);
    for is_registered in [false, true] {
        for _ in 0..20 {
            leader.pass(Duration::from_millis(100));
            follower.pass(Duration::from_millis(100));
            leader.exchange(&mut follower);
        }
        assert_eq!(leader.machine.members().get(1).unwrap().peer_urls == peer_urls, is_registered);
    }
}

#[test]
fn an_imported_member_does_not_vote_in_a_term_before_its_log() {
    let (disk, settings) = (Sim::new(1), settings(1, 2));
    let new = NewMember::begin(Arc::new(disk.clone()), Path::new(DIR), settings.identity).unwrap();
    let (applied, members) =
        (Position { index: Index(5), term: Term(9) }, settings.founders.clone());
    let log = new.log(Beginning { applied, members, ..Beginning::default() }).unwrap();
    log.finish(HardState::default()).unwrap();
    assert_eq!(Process::start(&disk, settings, config()).consensus.status().term, Term(9));
}

#[test]
fn the_backoff_for_snapshots_ends_with_the_term() {
    let [mut one, mut two, mut lagging] = [1, 2, 3].map(|id| {
        let mut settings = settings(id, 3);
        settings.retention.entries = 1;
        Process::start(&Sim::new(id), settings, config())
    });
    one.campaign();
    for _ in 0..5 {
        one.submit(&Caller::Anonymous, put());
        one.settle().unwrap();
        one.exchange(&mut two);
        one.checkpoint().unwrap();
    }
    one.consensus.give_up_spare().unwrap();
    one.host.out.messages.clear();
    for term in 0..2 {
        let mut attempts = 0;
        for _ in 0..50 {
            one.pass(Duration::from_millis(100));
            one.exchange(&mut two);
            one.exchange(&mut lagging);
            if one.host.out.snapshots.pop().is_some() {
                attempts += 1;
                one.notify(PeerEvent::SnapshotSent {
                    to: NodeId(3),
                    outcome: SnapshotOutcome::Failed,
                });
            }
        }
        assert!((4..=5).contains(&attempts), "{attempts} attempts in round {term}");
        let transfer = |from: &mut Process, to: &mut Process| {
            from.transfer(to.consensus.status().id);
            from.settle().unwrap();
            from.exchange(to);
        };
        transfer(&mut one, &mut two);
        transfer(&mut two, &mut one);
    }
}

#[test]
fn the_event_loop_does_not_allocate_for_each_put() {
    const PUTS: u64 = 2_000;
    let config = config_with(|it| it.limits.quota = None);
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config);
    // The first rounds create the keys, and the buffers that later ones use.
    let rounds = [(); 3].map(|()| {
        for key in 0..PUTS {
            member.submit(&Caller::Anonymous, Command::Put(Put::new(key.to_string(), vec![7])));
        }
        let allocations = allocation_counter::measure(|| member.iterate(false).unwrap());
        assert_eq!(member.host.calls.take_responses().len() as u64, PUTS);
        member.settle().unwrap();
        allocations.count_total
    });
    println!("allocations in each round: {rounds:?}");
    // What remains is the growth of the index's leaves and of the tree.
    assert!(rounds[2] < PUTS / 2, "{rounds:?}");
}

/// The leader and a follower among three founders. The first one compares its hashes with those of
/// both peers, which differ from them by these numbers.
fn compare(differences: [u64; 2]) -> (Result<(), Fatal>, [Process; 2]) {
    let [mut leader, mut follower] =
        [1, 2].map(|id| Process::start(&Sim::new(id), settings(id, 3), config()));
    leader.campaign();
    leader.exchange(&mut follower);
    let own = leader.machine.hash_history().hashes();
    let changed = |by| own.iter().map(|it| HashAt { hash: it.hash ^ by, ..*it }).collect();
    let others = vec![(2, changed(differences[0])), (3, changed(differences[1]))];
    let responder = leader.host.calls.open(0, |_| Response::Done);
    leader.inbox.push(Request::Compare { others, responder });
    let mut run = || {
        for _ in 0..10 {
            leader.settle()?;
            follower.receive_from(&mut leader, |_| true);
            follower
                .host
                .out
                .messages
                .drain(..)
                .filter(|it| it.to.0 == 1)
                .for_each(|it| leader.receive(it));
        }
        Ok(())
    };
    (run(), [leader, follower])
}

#[test]
fn a_leader_that_differs_from_the_majority_stops_once_it_has_a_successor() {
    let (result, [_, follower]) = compare([1, 1]);
    assert!(matches!(result, Err(Fatal::Differs(it)) if it.by == [2, 3]));
    assert!(follower.leads());
}

#[test]
fn the_leader_raises_the_corrupt_alarm_only_if_no_majority_agrees() {
    for (differences, alarms) in [([0, 1], 0), ([1, 2], 1)] {
        let (result, [leader, _]) = compare(differences);
        result.unwrap();
        assert_eq!(leader.machine.alarms().count(), alarms);
    }
}
