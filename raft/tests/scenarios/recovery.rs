//! What ends the recovery from a corrupt log.

use revd_raft::*;

use crate::support::{BOOTSTRAP, Cluster, id};

#[test]
fn a_recovery_that_the_driver_confirms_lasts_until_it_does() {
    let mut cluster = Cluster::led(|_| ());
    let member = cluster.member(3);
    member.crash(0);
    member.damage(BOOTSTRAP.index);
    member.state = member.checkpoint.clone();
    let voters = member.checkpoint.configuration.clone();
    let mut state = InitialState::new(&member.config, member.hard_state, BOOTSTRAP, voters);
    state.recovering_until_confirmed();
    member.raft = Some(Raft::new(member.config.clone(), state, 1).unwrap());
    assert!(!cluster.raft(3).has_recovered());
    cluster.tick(100);
    assert!(cluster.raft(3).has_recovered() && cluster.status(3).recovering);
    cluster.raft(3).recovered();
    assert!(!cluster.status(3).recovering);
}

/// A member that crashes before its new term is durable starts the same term again.
#[test]
fn the_response_to_an_earlier_start_does_not_end_a_recovery() {
    let mut cluster = Cluster::led(|_| ());
    let restart = |cluster: &mut Cluster| {
        cluster.crash(3);
        cluster.member(3).damage(Index(2));
        cluster.member(3).start();
        let previous = cluster.status(3).last;
        let append = Rpc::Append { previous, entries: Vec::new(), commit: Index(2) };
        cluster.inject(1, 3, append).unwrap();
        cluster.inject(1, 3, Rpc::Heartbeat { commit: Index(2), round: 1 }).unwrap();
        let request = cluster.raft(3).take_messages().pop().unwrap();
        let Rpc::ReadIndex { ids, .. } = &request.body else { panic!("{request:?}") };
        let body =
            Rpc::ReadIndexResponse { reads: vec![ReadReady { id: ids[0], index: Index(2) }] };
        RaftMessage { from: id(1), to: id(3), term: request.term, body }
    };
    let (earlier, current) = (restart(&mut cluster), restart(&mut cluster));
    assert_eq!(earlier.term, current.term);
    cluster.arrive(earlier);
    assert!(cluster.status(3).recovering);
    cluster.arrive(current);
    assert!(!cluster.status(3).recovering);
}
