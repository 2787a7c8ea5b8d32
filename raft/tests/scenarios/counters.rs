//! The counters of `Raft::stats`.

use revd_raft::*;

use crate::support::{Cluster, id};

#[test]
fn campaigns_proposals_and_reads_are_counted() {
    let mut cluster = Cluster::led(|config| config.short_reads = true);
    cluster.propose(1, "a");
    cluster.change(1, &ConfChange::Leave).unwrap_err();
    cluster.raft(2).propose("b".into()).unwrap_err();
    assert!(cluster.read(1, 1).is_some() && cluster.read(2, 2).is_some());
    cluster.change(1, &ChangeStep::Remove(id(3)).into()).unwrap();
    cluster.settle();
    let Stats { campaigns, elections_won, proposed, reads, .. } = cluster.raft(1).stats();
    assert_eq!((campaigns, elections_won, reads), (1, 1, 2));
    assert_eq!(proposed, 3, "the write, the change and its seal");
    assert_eq!([1, 2].map(|number| cluster.raft(number).stats().proposals_refused), [1, 1]);
}

#[test]
fn fetches_for_a_follower_are_counted() {
    let mut cluster = Cluster::led(|config| config.tail_bytes = 1);
    cluster.crash(3);
    cluster.propose(1, "a");
    cluster.settle();
    let before = cluster.raft(1).stats().fetches;
    cluster.restart(3);
    cluster.tick(6);
    assert_eq!(cluster.words(3), ["a"]);
    assert_eq!(cluster.raft(1).stats().fetches, before + 1);
}

#[test]
fn ignored_messages_are_counted() {
    let mut cluster = Cluster::led(|_| ());
    let Status { term, last, .. } = cluster.status(1);
    let (campaign, committed) = (term.next(), last);
    for (to, term, body) in [
        (1, term, Rpc::AppendRejected { previous: last.index, hint: last }),
        (2, term, Rpc::PreVoteResponse { campaign, granted: true, committed }),
        (2, term, Rpc::VoteResponse { granted: true, committed }),
        (2, term, Rpc::ReadIndexResponse { reads: Vec::new() }),
        (2, campaign, Rpc::Vote { last, committed, ignore_lease: false }),
    ] {
        let before = cluster.raft(to).stats().messages_ignored;
        cluster.arrive(RaftMessage { from: id(3), to: id(to), term, body: body.clone() });
        assert_eq!(cluster.raft(to).stats().messages_ignored, before + 1, "{body:?}");
    }
}
