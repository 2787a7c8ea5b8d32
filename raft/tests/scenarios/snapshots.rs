//! What a follower asks of its driver around the installation of a snapshot.

use revd_raft::*;

use crate::support::{Cluster, id};

const SNAPSHOT: Position = Position::new(Index(20), Term(2));

fn receive_snapshot(cluster: &mut Cluster, position: Position) {
    let configuration = cluster.raft(2).configuration().clone();
    cluster.inject(1, 2, Rpc::Snapshot { position, configuration }).unwrap();
}

#[test]
fn before_an_installation_entries_are_persisted_only_if_some_were_applied() {
    for is_applied in [false, true] {
        let mut cluster = Cluster::led(|_| ());
        cluster.member(2).slow_disk = true;
        cluster.propose(1, "being written");
        cluster.settle();
        if !is_applied {
            cluster.cut.insert((id(3), id(1)));
        }
        let unwritten = cluster.propose(1, "unwritten").index;
        cluster.settle();
        assert_eq!(cluster.status(2).applied == unwritten, is_applied);
        receive_snapshot(&mut cluster, SNAPSHOT);
        cluster.member(2).finish_persist();
        let output = cluster.raft(2).take_output();
        assert_eq!((output.persist.is_some(), output.install.is_some()), (is_applied, !is_applied));
    }
}

#[test]
fn only_the_requested_installation_can_complete() {
    let mut cluster = Cluster::led(|_| ());
    receive_snapshot(&mut cluster, SNAPSHOT);
    let early = cluster.raft(2).handle(RaftInput::Installed(SNAPSHOT));
    assert_eq!(early, Err(RaftError::NotInstalling { outstanding: None, found: SNAPSHOT }));
    assert!(cluster.raft(2).take_output().install.is_some());

    let (found, ignored) =
        (Position::new(Index(30), Term(2)), cluster.raft(2).stats().messages_ignored);
    receive_snapshot(&mut cluster, found);
    assert_eq!(cluster.raft(2).stats().messages_ignored, ignored + 1);
    let other = cluster.raft(2).handle(RaftInput::Installed(found));
    assert_eq!(other, Err(RaftError::NotInstalling { outstanding: Some(SNAPSHOT), found }));
    cluster.raft(2).handle(RaftInput::Installed(SNAPSHOT)).unwrap();
}

#[test]
fn a_snapshot_without_news_gets_a_response() {
    let mut cluster = Cluster::led(|_| ());
    let last = cluster.status(2).last;
    receive_snapshot(&mut cluster, last);
    let sent = cluster.raft(2).take_output().messages.pop().map(|message| message.body);
    assert_eq!(sent, Some(Rpc::AppendResponse { matched: last.index, counts_for_quorum: true }));
}
