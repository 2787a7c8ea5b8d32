//! Jobs: the blocking reads, writes and syncs that this sans-I/O crate leaves to its caller, the
//! *driver*.
//!
//! Neither consensus nor the state machine waits for a disk; both return jobs instead. The driver
//! runs each job on a thread of its choice and feeds the result back. In a simulation, the driver
//! also chooses when each job runs. A failed job is fatal: it is unknown what has become durable,
//! so the member stops.

use std::sync::Arc;

use revd_mvcc as mvcc;
use revd_mvcc::internal::{DamageReport, KnownDamage};
use revd_raft::{Fetch, Fetched, Index, Persist, PersistNumber};

use crate::error::Fatal;
use crate::peer_recovery::PeerRecovery;
use crate::raft_log::store::LogStore;
use crate::snapshot::{InstallJob, Installation};

/// Work that may block its thread.
#[derive(Debug)]
pub enum Job {
    /// Persist entries, term and vote. Run this job first: all progress depends on it.
    Persist(PersistJob),
    /// Read entries that are no longer in memory.
    Fetch(FetchJob),
    /// Remove a prefix of the log.
    Release(ReleaseJob),
    /// Do a step of removing the WAL's old files.
    Purge(PurgeJob),
    /// Preallocate WAL space for future entries.
    LogUpkeep(LogUpkeepJob),
    /// Write the tree's checkpoint.
    Checkpoint(CheckpointJob),
    /// Remove compacted history, one bounded step at a time.
    Sweep(mvcc::store::SweepJob),
    /// Re-read part of the tree and verify its checksums.
    Scrub(ScrubJob),
    /// Replace the tree and the log with a snapshot.
    Install(Box<InstallJob>),
    /// Record on disk that recovery from peers is complete.
    EndRefill(EndRefillJob),
}

/// The result of a job.
#[derive(Debug)]
pub enum JobDone {
    /// For [`crate::Consensus::done`].
    Log(LogDone),
    /// For [`crate::Machine::done`].
    Tree(TreeDone),
    /// For [`crate::Machine::installed`].
    Installed(Box<Installation>),
}

/// The result of a job on the log.
#[derive(Debug)]
pub enum LogDone {
    /// The job's entries, term and vote are durable.
    Persisted(PersistNumber),
    /// The requested entries.
    Fetched(Fetched),
    /// The entries are released. Their files may be deleted later, by [`Job::LogUpkeep`].
    Released,
    /// The state of a purge after a step.
    Purged(Purge),
    /// The outcome of WAL preallocation.
    Upkeep(Prepared),
    /// The completion of recovery from peers is recorded on disk.
    Refilled,
}

/// The progress of removing the WAL's files with all entries so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// The log has to continue in a new file.
    Requested,
    /// The files go once the entries before this one are released.
    Before(Index),
    /// They are gone.
    Done,
}

/// The result of [`Job::LogUpkeep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prepared {
    /// Another step is needed.
    More,
    /// Preallocation is complete.
    All,
    /// The disk was full.
    Full,
}

/// The result of a job on the tree.
#[derive(Debug)]
pub enum TreeDone {
    /// The checkpoint is durable.
    Checkpointed {
        /// The tree's completion token, which must be passed back to it.
        written: mvcc::store::CheckpointResult,
        /// The last entry included in the checkpoint.
        applied: Index,
    },
    /// The disk was full although the tree had reserved the space. The next checkpoint writes this
    /// one first.
    Unwritten(Fatal),
    /// A step of the sweep has rewritten its leaves.
    Swept(mvcc::store::SweepJobResult),
    /// A part of the tree was read and is intact.
    Scrubbed(Scrubbed),
}

/// See [`TreeDone::Scrubbed`].
#[derive(Debug)]
pub struct Scrubbed {
    /// The number of bytes read.
    pub bytes: u64,
    /// Where the next step starts; `None` after the last step.
    pub(crate) next: Option<mvcc::store::ScrubPosition>,
    /// The known damage and its report, if either may have changed.
    pub(crate) damage: Option<Box<(Option<DamageReport>, KnownDamage)>>,
    pub(crate) in_flight: Arc<()>,
}

/// See [`Job::Persist`].
#[derive(Debug)]
pub struct PersistJob {
    pub(crate) log: Arc<LogStore>,
    pub(crate) persist: Persist,
}

/// See [`Job::Fetch`].
#[derive(Debug)]
pub struct FetchJob {
    pub(crate) log: Arc<LogStore>,
    pub(crate) fetch: Fetch,
}

/// See [`Job::Release`].
#[derive(Debug)]
pub struct ReleaseJob {
    pub(crate) log: Arc<LogStore>,
    pub(crate) before: Index,
}

/// See [`Job::Purge`].
#[derive(Debug)]
pub struct PurgeJob {
    pub(crate) log: Arc<LogStore>,
    pub(crate) purge: Purge,
    /// The first entry that is retained.
    pub(crate) first: Index,
}

/// See [`Job::LogUpkeep`].
#[derive(Debug)]
pub struct LogUpkeepJob {
    pub(crate) trims_spares: bool,
    pub(crate) log: Arc<LogStore>,
}

/// See [`Job::EndRefill`].
#[derive(Debug)]
pub struct EndRefillJob {
    pub(crate) peer_recovery: PeerRecovery,
}

/// See [`Job::Scrub`].
#[derive(Debug)]
pub struct ScrubJob {
    pub(crate) view: mvcc::View,
    /// The damage that the step adds to.
    pub(crate) known: KnownDamage,
    /// A position, and the bytes to read from there. Without it, the known damage is read again.
    pub(crate) step: Option<(mvcc::store::ScrubPosition, u64)>,
    /// The state machine holds a weak reference to see whether this job or its result still exists.
    pub(crate) in_flight: Arc<()>,
}

/// See [`Job::Checkpoint`].
#[derive(Debug)]
pub struct CheckpointJob {
    /// Boxed because it is larger than all other jobs, which share one queue.
    pub(crate) checkpoint: Box<mvcc::store::Checkpoint>,
    pub(crate) applied: Index,
}

/// The queues of a driver. Each runs its jobs in order, and independently of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobQueue {
    /// Reads that a follower or the state machine waits for. A slow write must not delay them.
    Fetch,
    /// All other jobs.
    Maintenance,
}

impl Job {
    /// The queue for a job other than [`Job::Persist`], which must wait in neither.
    #[must_use]
    pub fn queue(&self) -> JobQueue {
        if matches!(self, Self::Fetch(_)) { JobQueue::Fetch } else { JobQueue::Maintenance }
    }

    /// Runs the job, blocking on disk I/O.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn run(self) -> Result<JobDone, Fatal> {
        match self {
            Self::Persist(job) => job.run().map(JobDone::Log),
            Self::Fetch(job) => job.run().map(JobDone::Log),
            Self::Release(job) => {
                // On a full disk the entries are still released; `Job::LogUpkeep` deletes their
                // files later.
                unless_full(job.log.wal().release_segments_before(job.before.0))?;
                Ok(JobDone::Log(LogDone::Released))
            }
            Self::Purge(job) => Ok(JobDone::Log(LogDone::Purged(job.run()?))),
            Self::LogUpkeep(job) => job.run().map(JobDone::Log),
            Self::Checkpoint(job) => {
                let done = match job.checkpoint.write().map_err(mvcc::store::Fatal::before_change) {
                    Ok(written) => TreeDone::Checkpointed { written, applied: job.applied },
                    Err(full) if full.is_full() => TreeDone::Unwritten(full.into()),
                    Err(fatal) => return Err(fatal.into()),
                };
                Ok(JobDone::Tree(done))
            }
            Self::Sweep(job) => Ok(JobDone::Tree(TreeDone::Swept(job.run()?))),
            Self::Scrub(job) => Ok(JobDone::Tree(TreeDone::Scrubbed(job.run()?))),
            Self::Install(job) => Ok(JobDone::Installed(Box::new(job.run()?))),
            Self::EndRefill(job) => {
                job.peer_recovery.end().map_err(Fatal::Refill)?;
                Ok(JobDone::Log(LogDone::Refilled))
            }
        }
    }
}

/// Maps a WAL error for a full disk, which has changed nothing, to `None`.
fn unless_full<T>(result: Result<T, revd_wal::Error>) -> Result<Option<T>, Fatal> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_full() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl PersistJob {
    /// Persists the entries, the term and the vote.
    ///
    /// # Errors
    /// If [`Fatal::is_full`], none of the entries was written. Retry the job once there is space,
    /// before any later persist job. After any other [`Fatal`] the member must stop.
    pub fn run(&self) -> Result<LogDone, Fatal> {
        self.log.persist(&self.persist)?;
        Ok(LogDone::Persisted(self.persist.number))
    }

    /// The size of the job's entries in bytes.
    pub fn bytes(&self) -> usize {
        self.persist.entries.iter().map(|entry| entry.data.len()).sum()
    }
}

impl PurgeJob {
    fn run(self) -> Result<Purge, Fatal> {
        let wal = self.log.wal();
        if self.purge == Purge::Requested {
            let next = unless_full(wal.start_purge())?;
            return Ok(next.map_or(self.purge, |next| Purge::Before(Index(next))));
        }
        unless_full(wal.release_segments_before(self.first.0))?;
        Ok(if wal.is_purging() { self.purge } else { Purge::Done })
    }
}

impl LogUpkeepJob {
    fn run(self) -> Result<LogDone, Fatal> {
        if self.trims_spares {
            unless_full(self.log.wal().trim_spares())?;
        }
        Ok(LogDone::Upkeep(match unless_full(self.log.wal().maintain())? {
            Some(true) => Prepared::More,
            Some(false) => Prepared::All,
            None => Prepared::Full,
        }))
    }
}

impl CheckpointJob {
    /// Leaves the written records in the page cache, which costs a copy.
    pub fn keep_cached(&mut self) {
        self.checkpoint.keep_cached();
    }
}

impl ReleaseJob {
    /// The first entry that is retained.
    pub fn before(&self) -> Index {
        self.before
    }
}

impl ScrubJob {
    fn run(self) -> Result<Scrubbed, mvcc::store::Fatal> {
        let Self { view, mut known, step, in_flight } = self;
        let (mvcc::store::ScrubProgress { next, bytes }, changed) = match step {
            Some((at, bytes)) => {
                let before = known.clone();
                (known.scrub(&view, at, bytes)?, Some(known).filter(|known| *known != before))
            }
            None => {
                known.recheck(&view)?;
                (mvcc::store::ScrubProgress { next: None, bytes: 0 }, Some(known))
            }
        };
        let damage = changed.map(|known| Box::new((known.report(&view), known)));
        Ok(Scrubbed { bytes, next, damage, in_flight })
    }
}

impl FetchJob {
    fn run(self) -> Result<LogDone, Fatal> {
        let Fetch { number, first, last, max_bytes } = self.fetch;
        let entries = match self.log.read(first, last, max_bytes) {
            Ok(entries) => entries,
            // The log no longer has these entries. Either they were released, and Raft accepts an
            // empty result; or they were truncated, and Raft no longer waits for them.
            Err(_) if !self.log.holds(first, last) => Vec::new(),
            Err(fatal) => {
                self.log.failed_fetches.lock().push(self.fetch);
                return Err(fatal);
            }
        };
        Ok(LogDone::Fetched(Fetched { number, entries }))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use revd_disk::{Disk, Sim};
    use revd_raft::{Entry, EntryKind, FetchNumber, HardState, Term};

    use super::*;
    use crate::raft_log::vote::{Identity, VoteFile};

    fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        let entry = |index| Entry {
            term: Term(term),
            index: Index(index),
            kind: EntryKind::Normal,
            data: vec![7; 10].into(),
        };
        indexes.map(entry).collect()
    }

    #[test]
    fn fetching_truncated_entries_returns_none() {
        let (disk, dir) = (Arc::new(Sim::new(1)), Path::new("d"));
        disk.create_dir(dir).unwrap();
        let identity = Identity { cluster: 1, member: 2 };
        let vote = VoteFile::create(&*disk, dir, identity, HardState::default()).unwrap();
        let options = revd_wal::Options::default();
        let (log, _) = LogStore::open(disk, dir, vote, options).unwrap();
        let log = Arc::new(log);
        let number = PersistNumber(1);
        let persist = |truncate_from, entries| {
            log.persist(&Persist { number, hard_state: None, truncate_from, entries }).unwrap();
        };
        let fetched = |first, last| {
            let (first, last) = (Index(first), Index(last));
            let fetch = Fetch { number: FetchNumber(1), first, last, max_bytes: 1_000 };
            let job = FetchJob { log: Arc::clone(&log), fetch };
            let LogDone::Fetched(fetched) = job.run().unwrap() else {
                panic!("not a fetch result")
            };
            fetched.entries.len()
        };
        persist(None, entries(1, 1..=10));
        assert_eq!(fetched(8, 10), 3);
        // Another leader's entries overwrite some of the earlier ones.
        persist(Some(Index(6)), entries(2, 6..=8));
        assert_eq!(fetched(9, 10), 0);
        assert_eq!(fetched(8, 10), 0);
        assert_eq!(fetched(5, 8), 4);
    }
}
