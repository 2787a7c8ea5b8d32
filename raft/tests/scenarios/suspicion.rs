//! Early elections. No clock ticks in these tests, so no election timeout can help.

use revd_raft::*;

use crate::support::{Cluster, id};

fn led_by_1(size: u64, settings: Option<fn(&mut Config)>) -> Cluster {
    let mut cluster = Cluster::with(&(1..=size).collect::<Vec<_>>(), &[], settings);
    cluster.elect(1);
    cluster
}

#[test]
fn a_minority_changes_nothing_even_with_pre_vote_disabled() {
    let mut cluster = led_by_1(5, Some(|config| config.pre_vote = false));
    let term = cluster.status(1).term;
    cluster.raft(2).handle(RaftInput::Read(ReadId(1))).unwrap();
    cluster.raft(2).handle(RaftInput::Propose("kept".into())).unwrap();
    cluster.raft(2).suspect_leader();
    cluster.raft(3).suspect_leader();
    cluster.settle();
    assert!((1..=5).all(|number| cluster.status(number).term == term));
    assert!(cluster.read_index(2, 1).is_some());
    assert_eq!(cluster.words(2), ["kept"]);
}

#[test]
fn a_majority_elects_a_leader_in_one_term() {
    let orders: [&[u64]; 5] = [&[2, 3], &[3, 2], &[2, 3, 4, 5], &[5, 4, 3, 2], &[3, 5, 2, 4]];
    for (order, is_simultaneous) in orders.iter().flat_map(|o| [(o, true), (o, false)]) {
        let mut cluster = led_by_1(order.len() as u64 + 1, None);
        let term = cluster.status(1).term;
        cluster.crash(1);
        for &number in *order {
            cluster.raft(number).suspect_leader();
            cluster.take(id(number));
            if !is_simultaneous {
                cluster.settle();
            }
        }
        cluster.settle();
        let leader = cluster.leader().unwrap_or_else(|| panic!("{order:?} {is_simultaneous}"));
        assert_eq!(cluster.status(leader.0).term, term.next());
    }
}

#[test]
fn a_message_from_the_leader_ends_the_suspicion() {
    let mut cluster = led_by_1(3, None);
    for number in [2, 3] {
        cluster.raft(number).suspect_leader();
        cluster.settle();
        cluster.propose(1, "alive");
        cluster.settle();
    }
    assert_eq!(cluster.leader(), Some(id(1)));
}

#[test]
fn a_leader_that_returns_during_the_election_causes_no_outage() {
    let mut cluster = led_by_1(3, None);
    cluster.part(&[1], &[3]);
    cluster.member(3).slow_disk = true;
    cluster.raft(2).suspect_leader();
    cluster.raft(3).suspect_leader();
    cluster.settle();
    assert_eq!(cluster.role(3), Role::Candidate);
    cluster.propose(1, "meanwhile");
    cluster.settle();
    cluster.heal();
    cluster.member(3).slow_disk = false;
    cluster.settle();
    assert!(cluster.leader().is_some());
    assert_eq!(cluster.words(3), ["meanwhile"]);
}

#[test]
fn a_member_that_has_granted_a_pre_vote_does_not_split_the_vote() {
    let mut cluster = led_by_1(3, None);
    let Status { term, last, .. } = cluster.status(2);
    let (campaign, committed) = (term.next(), Position::default());
    cluster.raft(2).suspect_leader();
    for body in [
        Rpc::PreVote { campaign, last, committed },
        Rpc::PreVoteResponse { campaign, granted: true, committed },
    ] {
        let message = RaftMessage { from: id(3), to: id(2), term, body };
        cluster.raft(2).handle(RaftInput::Message(message)).unwrap();
    }
    assert_eq!(cluster.role(2), Role::Follower);
}

#[test]
fn only_a_member_that_follows_a_leader_suspects_it() {
    for mut cluster in [Cluster::new(&[1, 2, 3]), led_by_1(3, None)] {
        cluster.raft(1).suspect_leader();
        assert_eq!(cluster.raft(1).take_messages(), []);
    }
}
