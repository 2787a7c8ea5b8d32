//! Lets an entry wait for pages that are not in the page cache, without blocking the driver.
//!
//! Later entries wait too, because entries are applied in order. The driver continues with Raft
//! messages, elections and lease renewals.

use revd_mvcc::store::{Prefetch, PrefetchResult};
use revd_mvcc::{LeaseId, View};

use super::machine::Machine;
use crate::command::Command;

/// Loads the pages that the next entry reads; see [`Machine::prefetch`].
#[derive(Debug)]
#[must_use = "no entry is applied until this job has run"]
pub struct PrefetchJob {
    view: View,
    prefetch: Prefetch,
}

impl PrefetchJob {
    /// Blocks until the pages are loaded. `None` after an error, which applying the entry reports.
    pub fn run(self) -> Option<PrefetchResult> {
        run_prefetch(self).ok()
    }
}

/// As [`PrefetchJob::run`].
///
/// # Errors
/// If the pages cannot be read.
pub fn run_prefetch(job: PrefetchJob) -> Result<PrefetchResult, revd_mvcc::store::ReadError> {
    job.view.prefetch(&job.prefetch)
}

#[derive(Debug)]
pub(super) enum Prefetching {
    Disabled,
    Idle,
    Due(Prefetch),
    Running,
    /// The pages are unreadable.
    Failed,
    /// The next entry is applied without another check, since its pages may exceed the memory.
    Done,
}

impl Command {
    /// The records and lease rows that applying this command reads, if there are any.
    #[must_use]
    pub fn prefetch(&self) -> Option<Prefetch> {
        match self {
            Self::Put(put) => Prefetch::put(put),
            Self::Txn(txn) => Prefetch::txn(txn),
            Self::LeaseGrant { id, .. }
            | Self::LeaseRevoke { id }
            | Self::LeaseExpire { id, .. } => Some(Prefetch::leases([LeaseId(*id)])),
            Self::LeaseCheckpoint { remaining, .. } => {
                Some(Prefetch::leases(remaining.iter().map(|(id, _)| LeaseId(*id))))
            }
            _ => None,
        }
    }
}

impl Machine {
    /// Makes [`Machine::apply_entries`] stop before an entry that would wait for a read from the
    /// disk. From now on, the driver must call [`Machine::prefetch`] after each `apply`.
    pub(crate) fn enable_prefetch(&mut self) {
        self.prefetching = Prefetching::Idle;
    }

    /// Returns the job that the next entry waits for, once. Run it on another thread, and then call
    /// [`Machine::prefetched`] and [`Machine::apply_entries`].
    pub fn prefetch(&mut self) -> Option<PrefetchJob> {
        let Prefetching::Due(prefetch) = &self.prefetching else { return None };
        let job = PrefetchJob { view: self.view(), prefetch: prefetch.clone() };
        self.prefetching = Prefetching::Running;
        Some(job)
    }

    /// Whether the job from [`Machine::prefetch`] is in flight.
    pub(crate) fn is_prefetching(&self) -> bool {
        matches!(self.prefetching, Prefetching::Running)
    }

    /// Reports that the job from [`Machine::prefetch`] has run.
    ///
    /// # Panics
    /// If no such job is in flight.
    pub fn prefetched(&mut self, done: Option<PrefetchResult>) {
        assert!(self.is_prefetching(), "`prefetched` was called, but no prefetch is in flight");
        self.prefetching = Prefetching::Done;
        if let Some(done) = done {
            self.store.apply_prefetch(done);
        }
    }

    /// Keeps the next entry waiting although its prefetch has ended, since applying it would fail.
    pub(crate) fn prefetch_failed(&mut self) {
        self.prefetching = Prefetching::Failed;
    }

    /// Returns whether an entry has waited for this.
    pub(crate) fn retry_prefetch(&mut self) -> bool {
        let has_failed = matches!(self.prefetching, Prefetching::Failed);
        if has_failed {
            self.prefetching = Prefetching::Idle;
        }
        has_failed
    }

    /// Whether the next entry, which has this command, must wait for a job.
    pub(super) fn awaits_pages(&mut self, command: &Command) -> bool {
        match self.prefetching {
            Prefetching::Idle => {
                if let Some(missing) = command.prefetch().filter(|it| !self.store.is_cached(it)) {
                    self.prefetching = Prefetching::Due(missing);
                }
            }
            Prefetching::Done => self.prefetching = Prefetching::Idle,
            _ => {}
        }
        self.awaits_prefetch()
    }

    pub(crate) fn awaits_prefetch(&self) -> bool {
        matches!(self.prefetching, Prefetching::Due(_) | Prefetching::Running | Prefetching::Failed)
    }
}
