//! What holds between two iterations, and what the parts of the event loop rely on.
//!
//! A simulation checks everything after each iteration. A server checks only what takes constant
//! time, and would make it report or store a wrong state.

use std::sync::atomic::Ordering::{Acquire, Relaxed};

use super::{Context, EventLoop, Host};
use crate::planted::is_any_planted;

impl<H: Host> EventLoop<H> {
    /// Checks all invariants, in time proportional to the pending calls.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check_invariants(&self) {
        let cx = &self.cx;
        // The checkers of the simulation are to find a planted bug by its symptoms.
        if is_any_planted() || self.shutdown.has_begun() {
            return;
        }
        self.iteration.check_invariants(cx);
        self.batching.check_invariants();
        self.writes.check_invariants();
        self.wal_writes.check_invariants(cx);
        self.ticks.check_invariants(cx);
        self.transfers.check_invariants(cx);
        self.membership.check_invariants(cx);
        self.snapshots.check_invariants(cx);
        self.tree_jobs.sweeps.check_invariants(cx);
        self.tree_jobs.damage.check_invariants(cx);
        super::shortage::check_invariants(cx);

        let raft = cx.consensus.status();
        assert_eq!((cx.role.role, cx.role.leader), (raft.role, raft.leader), "a change was lost");
        assert!(raft.leader.is_none() || cx.role.term == raft.term);
        assert_eq!(cx.machine.configuration(), cx.consensus.configuration());
        assert!(cx.machine.store().unpublished().is_empty(), "applied changes are not visible");
        assert!(cx.leads() || !cx.shared.leases.lock().lessor().is_leading());
        assert!(cx.consensus.is_lone() || !cx.shared.is_single_member.load(Acquire));
        assert_eq!(cx.shared.is_compacting.load(Relaxed), cx.machine.is_compacting());
    }
}

/// The positions in the log are in order.
pub(super) fn check_positions(cx: &Context<impl Host>) {
    let (raft, applied) = (cx.consensus.status(), cx.machine.applied().index);
    assert!(
        is_any_planted()
            || (cx.machine.checkpointed() <= applied
                && applied == raft.applied
                && applied <= raft.commit
                && raft.commit <= raft.last.index),
        "the state machine has applied entry {applied} and stored {}, but Raft has {raft:?}",
        cx.machine.checkpointed()
    );
}
