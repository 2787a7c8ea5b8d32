//! Heartbeat rounds, and the responses to forwarded reads.

use revd_raft::*;

use crate::support::Cluster;

#[test]
fn a_heartbeat_round_is_confirmed_only_when_a_quorum_has_responded() {
    let mut cluster = Cluster::led(|_| ());
    assert_eq!(cluster.raft(2).heartbeat_rounds(), None);
    for round in 1..=2 {
        cluster.raft(1).send_heartbeats();
        assert_eq!(cluster.raft(1).heartbeat_rounds(), Some((round, round - 1)));
        cluster.settle();
        assert_eq!(cluster.raft(1).heartbeat_rounds(), Some((round, round)));
    }
}

#[test]
fn a_confirmed_round_shows_a_quorum_for_half_an_election_timeout() {
    let mut cluster = Cluster::led(|_| ());
    cluster.tick(2);
    cluster.part(&[1], &[2, 3]);
    cluster.tick(5);
    assert!(cluster.raft(1).has_quorum());
    cluster.tick(1);
    assert!(!cluster.raft(1).has_quorum());
}

#[test]
fn a_response_cannot_complete_a_read_that_was_not_sent_yet() {
    let mut cluster = Cluster::led(|_| ());
    cluster.raft(2).handle(RaftInput::Read(ReadId(1))).unwrap();
    // A copy of the member reveals the nonce.
    let sent = cluster.raft(2).clone().take_output().messages;
    let Rpc::ReadIndex { ids, .. } = &sent[0].body else { panic!("{sent:?}") };
    let reads = vec![ReadReady { id: ids[0], index: Index(1) }];
    cluster.inject(1, 2, Rpc::ReadIndexResponse { reads }).unwrap();
    cluster.settle();
    assert_eq!(cluster.read_index(2, 1), Some(cluster.status(1).commit));
}
