//! The number of messages that a follower's read takes.

use crate::support::Cluster;

fn messages_of_a_read(voters: &[u64], learners: &[u64], reader: u64) -> u64 {
    let mut cluster = Cluster::with(voters, learners, Some(|config| config.short_reads = true));
    cluster.elect(1);
    let written = cluster.propose(1, "written");
    cluster.settle();
    let before = cluster.messages;
    assert_eq!(cluster.read(reader, 1), Some(written.index));
    cluster.messages - before
}

#[test]
fn a_read_takes_one_round_trip_if_leader_and_follower_are_a_quorum() {
    assert_eq!(messages_of_a_read(&[1, 2], &[], 2), 2);
    assert_eq!(messages_of_a_read(&[1, 2, 3], &[], 2), 2);
}

#[test]
fn other_reads_take_a_heartbeat_round() {
    assert_eq!(messages_of_a_read(&[1, 2, 3, 4], &[], 2), 2 + 6);
    assert_eq!(messages_of_a_read(&[1, 2, 3], &[4], 4), 2 + 6);
}
