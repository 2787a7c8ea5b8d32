//! Tests when a removed member stops, if an outage keeps the seal from being committed.

use std::time::Duration;

use revd_disk::Sim;
use revd_replica::event_loop::{Ended, PeerEvent};
use revd_replica::{Caller, Command, Membership};

use crate::support::{Process, config, settings};

const OUTAGE: Duration = Duration::from_secs(60);

/// Lets time pass, with all links between these members intact.
fn pass(members: &mut [&mut Process], time: Duration) {
    let step = config().options.heartbeat_interval;
    for _ in 0..time.div_duration_f64(step) as u32 {
        for n in 0..members.len() {
            let (member, others) = members[n..].split_first_mut().unwrap();
            member.pass(step);
            others.iter_mut().for_each(|other| other.exchange(member));
        }
    }
}

/// The leader removes itself and applies that. Member 2 has the entry, but learns of no commit.
/// Any further voter is down.
fn leader_leaves(disk: &Sim, voters: u64) -> [Process; 2] {
    let start = |disk, id| {
        let mut settings = settings(id, voters);
        settings.raft.check_changes = false;
        Process::start(disk, settings, config())
    };
    let other_disk = Sim::new(2);
    let (mut leader, mut other) = (start(disk, 1), start(&other_disk, 2));
    leader.campaign();
    leader.exchange(&mut other);
    leader.submit(&Caller::Internal, Command::Membership(Membership::Remove(1)));
    leader.settle().unwrap();
    other.receive_from(&mut leader, |_| true);
    leader.receive_from(&mut other, |_| true);
    assert!(leader.machine.members().was_removed(1) && !other.machine.members().was_removed(1));
    [leader, other]
}

#[test]
fn the_last_voter_gets_the_vote_of_the_removed_one_after_a_long_outage() {
    for restarts in [false, true] {
        let disk = Sim::new(1);
        let [mut removed, mut last] = leader_leaves(&disk, 2);
        if restarts {
            removed.checkpoint().unwrap();
            drop(removed);
            removed = Process::start(&disk, settings(1, 2), config());
            assert!(removed.machine.members().was_removed(1));
        }
        for member in [&mut removed, &mut last] {
            pass(&mut [member], OUTAGE);
            member.host.out.messages.clear();
        }
        pass(&mut [&mut removed, &mut last], Duration::from_secs(10));
        assert!(last.leads(), "{:?}", last.consensus.status());

        removed.notify(PeerEvent::Removed);
        pass(&mut [&mut removed], Duration::from_secs(2));
        assert_eq!(removed.ended, Some(Ended::Removed));
    }
}

#[test]
fn a_removed_member_stops_without_the_seal_if_the_others_need_no_vote_from_it() {
    let [mut removed, _] = leader_leaves(&Sim::new(1), 3);
    pass(&mut [&mut removed], Duration::from_secs(9));
    assert_eq!(removed.ended, None);
    pass(&mut [&mut removed], Duration::from_secs(2));
    assert_eq!(removed.ended, Some(Ended::Removed));
}
