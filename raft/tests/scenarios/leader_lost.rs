//! Fast failover: the leader's process exits, and its peers notice the closed connections one by
//! one. The peers must elect a new leader without waiting for a clock tick, regardless of the order
//! in which they notice and of the messages in flight.

use revd_raft::*;
use revd_sim::{Chance, Replay};

use crate::support::{Cluster, id};

/// A cluster of `size` voters whose leader, `leader`, has just crashed.
fn without_leader(size: u64, leader: u64) -> Cluster {
    let voters: Vec<u64> = (1..=size).collect();
    let mut cluster = Cluster::new(&voters);
    cluster.elect(leader);
    cluster.propose(leader, "before");
    cluster.settle();
    // Each member has just heard from the leader, so the leader lease is active.
    cluster.tick(1);
    cluster.crash(leader);
    cluster
}

/// One of the remaining members learns of the crash, and up to `steps` messages arrive.
fn notice(cluster: &mut Cluster, number: u64, leader: u64, steps: u64) {
    cluster.raft(number).handle(RaftInput::LeaderLost(id(leader))).unwrap();
    cluster.take(id(number));
    for _ in 0..steps {
        cluster.deliver();
        for id in cluster.ups() {
            cluster.take(id);
            cluster.member(id.0).finish_persist();
        }
    }
}

#[test]
fn a_new_leader_is_elected_at_once_whichever_member_notices_first() {
    let runs = 2_000;
    for size in [3, 5] {
        for seed in 0..runs {
            let _replay = Replay(seed);
            let mut rng = Chance::new(seed);
            let leader = 1 + rng.below(size);
            let mut cluster = without_leader(size, leader);
            let mut left: Vec<u64> = (1..=size).filter(|&number| number != leader).collect();
            while !left.is_empty() {
                let at = rng.place(left.len());
                let number = left.swap_remove(at);
                let steps = rng.below(12);
                notice(&mut cluster, number, leader, steps);
            }
            cluster.settle();
            let next = cluster.leader().unwrap_or_else(|| panic!("{size} voters, seed {seed}"));
            assert_ne!(next, id(leader));
            cluster.propose(next.0, "after");
            cluster.settle();
            for number in (1..=size).filter(|&number| number != leader) {
                assert_eq!(cluster.words(number), ["before", "after"]);
            }
        }
    }
}

#[test]
fn the_election_does_not_stall_when_the_longer_log_notices_first() {
    for (size, longer) in [(3, 2), (3, 3), (5, 2), (5, 4)] {
        let voters: Vec<u64> = (1..=size).collect();
        let shorter: Vec<u64> = (2..=size).filter(|&number| number != longer).collect();
        let mut cluster = Cluster::new(&voters);
        cluster.elect(1);
        cluster.part(&[1], &shorter);
        cluster.propose(1, "last");
        cluster.settle();
        cluster.crash(1);
        // Only a bare majority notices, so no member can win without the longer log.
        for &number in [longer].iter().chain(&shorter[..size as usize / 2]) {
            notice(&mut cluster, number, 1, 0);
            cluster.settle();
        }
        assert_eq!(cluster.leader(), Some(id(longer)), "{size} voters");
    }
}
