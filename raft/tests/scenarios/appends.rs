//! How a follower compares an append with its log.

use revd_raft::*;

use crate::support::{Cluster, State, id};

fn entry(index: u64, term: u64) -> Entry {
    Entry { term: Term(term), index: Index(index), kind: EntryKind::Empty, data: Bytes::new() }
}

/// An append of a leader that has committed the entries.
fn append(previous: Position, entries: &[Entry]) -> Rpc {
    Rpc::Append { previous, entries: entries.to_vec(), commit: entries[entries.len() - 1].index }
}

/// In term 4, member 3 has applied the entries 2, 3 and 4 of the terms 2, 3 and 3.
fn committed() -> Cluster {
    let mut cluster = Cluster::led(|_| ());
    cluster.raft(1).handle(RaftInput::Transfer(id(2))).unwrap();
    cluster.settle();
    assert_eq!(cluster.propose(2, "a"), entry(4, 3).position());
    cluster.settle();
    let heartbeat = Rpc::Heartbeat { commit: Index(4), round: 1 };
    cluster.arrive(RaftMessage { from: id(1), to: id(3), term: Term(4), body: heartbeat });
    cluster
}

#[test]
fn an_append_cannot_replace_a_committed_entry() {
    let mut cluster = committed();
    let error = cluster.inject(1, 3, append(entry(3, 3).position(), &[entry(4, 4)])).unwrap_err();
    assert!(error.is_committed_conflict(), "{error}");
    assert_eq!(cluster.status(3).last, entry(4, 3).position());
}

#[test]
fn a_compacted_entry_conflicts_only_if_its_term_is_later_than_the_committed_one() {
    let mut cluster = committed();
    cluster.member(3).checkpoint(0);
    let previous = entry(1, 1).position();
    cluster.inject(1, 3, append(previous, &[entry(2, 2), entry(3, 3)])).unwrap();
    let error = cluster.inject(1, 3, append(previous, &[entry(2, 4)])).unwrap_err();
    assert!(error.is_committed_conflict(), "{error}");
}

#[test]
fn members_that_campaign_in_later_terms_after_a_rollback_conflict_with_the_lost_history() {
    let mut cluster = Cluster::led(|config| config.campaign_term_min = Term(100));
    assert_eq!(cluster.status(1).term, Term(100));
    let lost = cluster.propose(1, "a");
    cluster.settle();
    cluster.member(3).checkpoint(0);
    cluster.raft(1).handle(RaftInput::Transfer(id(2))).unwrap();
    cluster.settle();
    assert_eq!(cluster.status(2).term, Term(101), "later terms rise by one");

    let heartbeat = Rpc::Heartbeat { commit: lost.index, round: 1 };
    cluster.arrive(RaftMessage { from: id(1), to: id(3), term: Term(200), body: heartbeat });
    let previous = entry(lost.index.0 - 1, 200).position();
    let other = Rpc::Append { previous, entries: Vec::new(), commit: previous.index };
    assert!(cluster.inject(1, 3, other).unwrap_err().is_committed_conflict());
}

#[test]
fn a_member_without_a_configuration_learns_it_from_the_first_entry() {
    let mut cluster = Cluster::default();
    cluster.add(2, State::default());
    let mut previous = Position::default();
    for index in [1, 2] {
        let data = cluster.change_data(&ChangeStep::AddVoter(id(index)).into());
        let change = Entry { kind: EntryKind::Configuration, data, ..entry(index, 1) };
        let body = Rpc::Append { previous, entries: vec![change.clone()], commit: Index(0) };
        cluster.arrive(RaftMessage { from: id(1), to: id(2), term: Term(1), body });
        previous = change.position();
    }
    cluster.inject(1, 2, Rpc::Append { previous, entries: Vec::new(), commit: Index(2) }).unwrap();
    cluster.settle();
    assert_eq!(cluster.raft(2).configuration().voters(), [id(1), id(2)]);
}
