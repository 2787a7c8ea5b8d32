//! A leader that resigns, and a member that lets others campaign first.

use revd_raft::*;

use crate::support::{Cluster, id};

fn led_by_1() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3]);
    cluster.elect(1);
    cluster
}

fn election_ticks() -> u32 {
    Config::new(id(1)).election_ticks
}

/// Member 1 resigns in favour of member 2, which lacks its last entry.
fn resign_with_entry_at(holders: &[u64], others: &[u64]) -> Cluster {
    let mut cluster = led_by_1();
    cluster.part(holders, others);
    cluster.propose(1, "last");
    cluster.settle();
    cluster.heal();
    cluster.raft(1).delay_campaigns(true);
    cluster.raft(1).resign(id(2)).unwrap();
    cluster.settle();
    cluster
}

#[test]
fn the_successor_wins_without_the_entries_that_only_the_old_leader_has() {
    let mut cluster = resign_with_entry_at(&[1], &[2, 3]);
    assert_eq!(cluster.leader(), Some(id(2)));
    assert!(cluster.words(1).is_empty());
}

#[test]
fn a_member_with_a_longer_log_than_the_successor_wins_without_a_timeout() {
    let mut cluster = resign_with_entry_at(&[1, 3], &[2]);
    assert_eq!(cluster.leader(), Some(id(3)));
    assert_eq!(cluster.words(2), ["last"]);
}

#[test]
fn only_a_leader_resigns_and_only_for_another_voter() {
    let mut cluster = led_by_1();
    assert!(matches!(cluster.raft(2).resign(id(3)), Err(RaftError::NotLeader { .. })));
    for other in [1, 9] {
        assert!(matches!(cluster.raft(1).resign(id(other)), Err(RaftError::NotVoter { .. })));
    }
    assert_eq!(cluster.role(1), Role::Leader);
}

#[test]
fn a_member_that_delays_its_campaigns_lets_another_one_win() {
    for (delayed, other) in [(2, 3), (3, 2)] {
        let mut cluster = led_by_1();
        cluster.raft(delayed).delay_campaigns(true);
        cluster.crash(1);
        cluster.raft(delayed).handle(RaftInput::LeaderLost(id(1))).unwrap();
        cluster.tick(2 * election_ticks());
        assert_eq!(cluster.leader(), Some(id(other)));
    }
}

#[test]
fn a_member_that_delays_its_campaigns_wins_if_it_has_the_only_complete_log() {
    let mut cluster = led_by_1();
    cluster.part(&[1, 2], &[3]);
    cluster.propose(1, "committed");
    cluster.settle();
    cluster.crash(1);
    cluster.heal();
    cluster.raft(2).delay_campaigns(true);
    cluster.tick(5 * election_ticks());
    assert_eq!(cluster.leader(), Some(id(2)));
    assert_eq!(cluster.words(3), ["committed"]);
}

#[test]
fn a_leader_that_hears_no_quorum_resigns_for_a_silent_voter() {
    let mut cluster = Cluster::led(|config| config.resigns_without_quorum = true);
    cluster.cut.extend([(id(2), id(1)), (id(3), id(1))]);
    // The clocks of the others stand still, so they have no election timeout.
    cluster.tick_at(&[1], 20);
    assert!(cluster.leader().is_some_and(|leader| leader != id(1)));
}
