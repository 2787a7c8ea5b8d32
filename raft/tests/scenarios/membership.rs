//! Cases of membership changes that the scripts cannot express.

use revd_raft::*;

use crate::support::{Cluster, id};

fn with_learner() -> Cluster {
    let mut cluster = Cluster::with(&[1, 2, 3], &[4], None);
    cluster.elect(1);
    cluster
}

#[test]
fn a_learner_that_is_unreachable_or_recovering_cannot_be_promoted() {
    let mut cluster = with_learner();
    assert_eq!(cluster.raft(1).check_promotion(id(4)), Ok(()));
    let last = cluster.status(1).last.index;
    let rejected = Err(RaftError::NotCaughtUp { node: id(4), matched: last, last });
    cluster.raft(1).handle(RaftInput::Unreachable(id(4))).unwrap();
    assert_eq!(cluster.raft(1).check_promotion(id(4)), rejected);
    cluster.inject(4, 1, Rpc::AppendResponse { matched: last, counts_for_quorum: false }).unwrap();
    assert_eq!(cluster.raft(1).check_promotion(id(4)), rejected);
}

#[test]
fn without_check_changes_a_leader_adds_a_voter_that_costs_the_quorum() {
    let mut cluster = Cluster::led(|config| config.check_changes = false);
    cluster.raft(1).handle(RaftInput::Unreachable(id(3))).unwrap();
    cluster.change(1, &ChangeStep::AddVoter(id(4)).into()).unwrap();
}

#[test]
fn a_late_timeout_now_does_not_make_a_learner_campaign_once_it_is_promoted() {
    let mut cluster = with_learner();
    cluster.inject(1, 4, Rpc::TimeoutNow).unwrap();
    cluster.change(1, &ChangeStep::AddVoter(id(4)).into()).unwrap();
    cluster.settle();
    assert_eq!(cluster.leader(), Some(id(1)));
}

#[test]
fn a_candidate_continues_after_a_change_only_if_it_is_still_a_voter() {
    for (demoted, role) in [(2, Role::Follower), (3, Role::Candidate)] {
        let mut cluster = Cluster::led(|config| config.pre_vote = false);
        cluster.cut.extend([(id(2), id(1)), (id(2), id(3)), (id(3), id(1))]);
        let committed = cluster.change(1, &ChangeStep::AddLearner(id(demoted)).into()).unwrap();
        cluster.settle();
        cluster.raft(2).handle(RaftInput::Campaign).unwrap();
        cluster.settle();
        cluster.inject(3, 2, Rpc::VoteResponse { granted: false, committed }).unwrap();
        cluster.settle();
        assert!(cluster.raft(2).configuration().is_learner(id(demoted)));
        assert_eq!(cluster.role(2), role);
    }
}
