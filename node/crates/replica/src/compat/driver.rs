//! The calls that only a hand-written driver needs.

use revd_mvcc::ScrubPosition;
use revd_raft::{Role, Status};

use crate::consensus::deferral::Deferral;
use crate::job::{CheckpointJob, ScrubStep};
use crate::v2::{Expiry, Moment, Store};
use crate::{Consensus, Job, Machine, Now, RaftCommand};

/// The nanoseconds for which a follower applies only durable entries, to let a checkpoint start.
const CATCH_UP_TIMEOUT: u64 = 50_000_000;

impl Consensus {
    /// Returns a checkpoint's job if the WAL has all of its entries. Otherwise a later
    /// [`Consensus::take_output`] does, because the tree must never be ahead of the WAL.
    pub fn schedule_checkpoint(&mut self, job: CheckpointJob) -> Option<Job> {
        self.queue_checkpoint(job);
        self.take_checkpoint()
    }
}

impl Deferral {
    /// Reports whether a checkpoint is due, so that a follower lets its WAL catch up. Only a driver
    /// that uses [`Machine::checkpoint`](crate::Machine::checkpoint) needs this.
    pub fn set_checkpoint_due(&mut self, is_due: bool, status: &Status, now: Now) {
        let must_catch_up = is_due
            && status.role == Role::Follower
            && status.applied > status.persisted
            && now.0 >= self.next_catch_up;
        if must_catch_up != self.catch_up_until.is_some() {
            self.catch_up_until = must_catch_up.then_some(Now(now.0 + CATCH_UP_TIMEOUT));
            self.flush();
        }
    }
}

impl Machine {
    /// Returns the next step of the scrub, which re-reads and verifies the whole tree. `None` while
    /// a step is in flight. After the last step the scrub starts over.
    pub fn scrub(&mut self, max_bytes: u64) -> Option<Job> {
        self.scrub_job(ScrubStep::Strict(self.scrub_at, max_bytes))
    }

    /// Whether the scrub is between two passes, so that its next step is the first.
    pub fn has_scrubbed_all(&self) -> bool {
        self.scrub_at == ScrubPosition::default()
    }
}

impl Expiry {
    /// The command that the leader must propose now, if any.
    pub fn poll(&mut self, store: &Store, now: Moment) -> Option<RaftCommand> {
        self.take_due(store, now).map(RaftCommand::V2)
    }
}
