//! The leader's process ends, and the other members notice it one after the other. They agree on a
//! new leader without any tick, whatever the order and whichever messages are under way.

use revd_raft::*;
use revd_sim::{Chance, Replay};

use crate::support::{Cluster, id};

/// A cluster of `size` voters whose leader, `leader`, has just crashed.
fn bereaved(size: u64, leader: u64) -> Cluster {
    let voters: Vec<u64> = (1..=size).collect();
    let mut cluster = Cluster::new(&voters);
    cluster.elect(leader);
    cluster.propose(leader, "before");
    cluster.settle();
    // Each member has just heard from the leader, and so has a lease on its vote.
    cluster.tick(1);
    cluster.crash(leader);
    cluster
}

/// One of the remaining members learns of the crash, and up to `steps` messages arrive.
fn notice(cluster: &mut Cluster, number: u64, leader: u64, steps: u64) {
    cluster.raft(number).step(Input::LeaderLost(id(leader))).unwrap();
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
            let mut chance = Chance::new(seed);
            let leader = 1 + chance.below(size);
            let mut cluster = bereaved(size, leader);
            let mut left: Vec<u64> = (1..=size).filter(|&number| number != leader).collect();
            while !left.is_empty() {
                let at = chance.place(left.len());
                let number = left.swap_remove(at);
                let steps = chance.below(12);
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
