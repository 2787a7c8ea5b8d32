//! What deferral withholds, and what it must not.

use revd_raft::*;

use crate::support::Cluster;

/// Member 1 leads, and member 2 was the first to acknowledge.
fn deferring() -> Cluster {
    let mut cluster = Cluster::with(&[1, 2, 3], &[], Some(|config| config.idle_tail_bytes = 0));
    cluster.elect(1);
    (1..=3).for_each(|number| cluster.raft(number).defer(true));
    cluster
}

fn flush(cluster: &mut Cluster, number: u64) {
    assert!(cluster.raft(number).has_deferred());
    cluster.raft(number).defer(false);
    cluster.settle();
    assert!(!cluster.raft(number).has_deferred());
    cluster.raft(number).defer(true);
}

fn write(cluster: &mut Cluster, number: u64, word: &'static str) {
    cluster.raft(number).handle(RaftInput::Propose(word.into())).unwrap();
    cluster.settle();
}

#[test]
fn a_commit_takes_two_messages_and_the_rest_is_batched() {
    let mut cluster = deferring();
    let (messages, persists) = (cluster.messages, cluster.raft(3).stats().persists);
    ["a", "b", "c"].into_iter().for_each(|word| write(&mut cluster, 1, word));
    assert_eq!((cluster.words(1).len(), cluster.messages - messages), (3, 6));
    flush(&mut cluster, 1);
    assert_eq!((cluster.words(2).len(), cluster.words(3).len()), (3, 3));
    flush(&mut cluster, 3);
    assert_eq!(cluster.raft(3).stats().persists, persists + 1);
    // The leader has cached the entries for exactly as long as a follower needed them.
    assert_eq!((cluster.raft(1).stats().fetches, cluster.status(1).memory_bytes), (0, 0));
}

#[test]
fn the_clients_of_a_follower_wait_for_no_flush() {
    for follower in [2, 3] {
        let mut cluster = deferring();
        write(&mut cluster, follower, "own");
        assert_eq!(cluster.words(follower), ["own"]);
        write(&mut cluster, 1, "other");
        assert!(cluster.read(follower, 1).is_some());
        assert_eq!(cluster.words(follower), ["own", "other"]);
    }
}

#[test]
fn a_stalled_disk_in_the_fastest_quorum_delays_only_one_commit() {
    for stalled in [1, 2] {
        let mut cluster = deferring();
        cluster.member(stalled).slow_disk = true;
        write(&mut cluster, 1, "delayed");
        assert!(cluster.words(1).is_empty());
        flush(&mut cluster, 1);
        write(&mut cluster, 1, "prompt");
        assert_eq!(cluster.words(1), ["delayed", "prompt"]);
    }
}

#[test]
fn a_follower_that_is_ahead_of_its_disk_can_let_the_disk_catch_up() {
    let mut cluster = deferring();
    cluster.member(3).slow_disk = true;
    write(&mut cluster, 3, "in flight");
    flush(&mut cluster, 3);
    cluster.raft(3).apply_only_persisted(true);
    write(&mut cluster, 3, "held");
    assert!(!cluster.raft(3).has_deferred(), "a flush could not start another write");
    cluster.member(3).finish_persist();
    cluster.settle();
    assert_eq!(cluster.status(3).applied, cluster.status(3).persisted);
    cluster.raft(3).apply_only_persisted(false);
    cluster.settle();
    assert_eq!(cluster.words(3), ["in flight", "held"]);
}

#[test]
fn work_is_deferred_only_while_a_follower_lacks_entries_or_the_commit_index() {
    let mut cluster = Cluster::new(&[1, 2]);
    cluster.elect(1);
    cluster.raft(1).defer(true);
    cluster.settle();
    assert!(!cluster.raft(1).has_deferred());
    write(&mut cluster, 1, "a");
    assert!(cluster.words(2).is_empty());
    flush(&mut cluster, 1);
    assert_eq!(cluster.words(2), ["a"]);
}

#[test]
fn each_of_several_proposals_of_a_follower_is_applied_there_once_it_is_committed() {
    let mut cluster = deferring();
    cluster.member(1).slow_disk = true;
    write(&mut cluster, 2, "first");
    write(&mut cluster, 2, "second");
    cluster.member(1).finish_persist();
    cluster.settle();
    assert_eq!(cluster.words(2), ["first"]);
}

#[test]
fn no_commit_waits_for_a_flush_because_of_a_follower_that_cannot_acknowledge_it() {
    for is_recovering in [false, true] {
        let mut cluster = deferring();
        cluster.crash(2);
        let matched = cluster.status(1).last.index;
        if is_recovering {
            cluster.inject(2, 1, Rpc::AppendResponse { matched, counts_for_quorum: false })
        } else {
            cluster.raft(1).handle(RaftInput::Unreachable(NodeId(2)))
        }
        .unwrap();
        write(&mut cluster, 1, "prompt");
        assert_eq!(cluster.words(1), ["prompt"]);
    }
}
