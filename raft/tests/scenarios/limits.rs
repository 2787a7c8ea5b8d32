//! The limits on the proposals and reads that wait at a member.

use revd_raft::*;

use crate::support::{Cluster, id};

/// Three entries of `UNIT` bytes reach the limit.
const UNIT: usize = 100;
const LIMIT: usize = 3 * UNIT;

fn limited() -> Cluster {
    Cluster::led(|config| (config.max_uncommitted_bytes, config.max_reads) = (LIMIT, 3))
}

/// The payload of an entry that counts as `bytes`.
fn payload(bytes: usize) -> Bytes {
    vec![b'x'; bytes - Entry::OVERHEAD].into()
}

#[test]
fn a_follower_queues_proposals_up_to_the_limit() {
    let mut cluster = limited();
    let raft = cluster.raft(2);
    let change = RaftInput::ProposeConfiguration { change: ConfChange::Noop, data: payload(UNIT) };
    for input in [RaftInput::Propose(payload(UNIT)), change, RaftInput::Propose(payload(UNIT))] {
        raft.handle(input).unwrap();
    }
    let full = RaftError::Full { uncommitted: LIMIT, bytes: UNIT, limit: LIMIT };
    assert_eq!(raft.handle(RaftInput::Propose(payload(UNIT))), Err(full));
    assert_eq!(raft.stats().proposals_refused, 1);
}

#[test]
fn a_follower_forwards_one_proposal_of_any_size() {
    let mut cluster = limited();
    cluster.raft(2).handle(RaftInput::Propose(payload(2 * LIMIT))).unwrap();
    cluster.settle();
    assert_eq!(cluster.words(2).len(), 1);
}

#[test]
fn a_transferring_leader_holds_proposals_up_to_the_limit() {
    let mut cluster = limited();
    cluster.crash(3);
    cluster.raft(1).handle(RaftInput::Transfer(id(3))).unwrap();
    for _ in 0..4 {
        cluster.raft(2).handle(RaftInput::Propose(payload(UNIT))).unwrap();
        cluster.settle();
    }
    assert_eq!(cluster.raft(1).stats().proposals_refused, 1);
    cluster.tick(10);
    assert_eq!(cluster.words(2).len(), 3);
}

#[test]
fn a_leader_rejects_proposals_once_eight_times_the_limit_is_unwritten() {
    let mut cluster = Cluster::led(|config| {
        (config.max_uncommitted_bytes, config.tail_bytes) = (LIMIT, 1);
    });
    cluster.member(1).slow_disk = true;
    for _ in 0..=8 {
        cluster.raft(1).propose(payload(LIMIT)).unwrap();
        cluster.settle();
    }
    let full = RaftError::Full { uncommitted: 9 * LIMIT, bytes: UNIT, limit: 8 * LIMIT };
    assert_eq!(cluster.raft(1).propose(payload(UNIT)), Err(full));
}

#[test]
fn forwarded_and_failed_reads_count_towards_the_limit() {
    let mut cluster = limited();
    let raft = cluster.raft(2);
    let full = Err(RaftError::TooManyReads { waiting: 3 });
    (1..=3).for_each(|read| raft.handle(RaftInput::Read(ReadId(read))).unwrap());
    assert_eq!(raft.status().reads_waiting, 3);
    assert_eq!(raft.handle(RaftInput::Read(ReadId(4))), full);
    // A new leader fails the reads, and the driver has not taken that result yet.
    let (term, body) = (raft.status().term.next(), Rpc::Heartbeat { commit: Index(0), round: 1 });
    raft.handle(RaftInput::Message(RaftMessage { from: id(3), to: id(2), term, body })).unwrap();
    assert_eq!(raft.status().reads_waiting, 0);
    assert_eq!(raft.handle(RaftInput::Read(ReadId(4))), full);
}
