//! Writing an archive. Each member runs an [`Archiver`] for the changes, which hands the slow work
//! of bases, merging and retention to a [`Job`].
//!
//! The members coordinate only through the store. They write only committed changes, so two that
//! write at once do no harm. Normally the leader writes, and the others check the archive's end, to
//! release their journals. A follower writes if the archive stops growing, which covers a leader
//! that cannot reach the store or lacks the changes, and a directory that is not shared.
//!
//! Object stores charge for each write and each page of a listing. So a leader lists only once per
//! minute, a follower only as often as it needs to take over, and both from the last known file on.

mod archiver;
mod expire;
mod job;
mod link;
mod merge;
mod schedule;

use std::time::Duration;

pub use archiver::Archiver;
pub use job::{Job, JobDone};

use crate::{Error, Moment, Span};

/// The settings of an [`Archiver`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// For how long past states stay restorable; 7 days by default.
    pub retention: Duration,
    /// The time between two segments of changes; 4 s by default.
    pub interval: Duration,
    /// The same for an idle cluster; 1 min by default. An empty segment shows that the store works
    /// and that nothing has changed.
    pub idle_interval: Duration,
    /// How long a follower lets changes wait before it writes them; 10 s by default. While another
    /// member writes, it checks the archive after two such intervals, or after two idle ones.
    pub poll_interval: Duration,
    /// The size at which a file ends, before compression; 4 MiB by default, and at most 32 MiB.
    pub part_bytes: usize,
    /// The size at which a backlog is divided into segments, and the least size of the changes that
    /// call for a new base; 64 MiB by default.
    pub segment_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            retention: Duration::from_secs(7 * 86_400),
            interval: Duration::from_secs(4),
            idle_interval: Duration::from_secs(60),
            poll_interval: Duration::from_secs(10),
            part_bytes: 4 << 20,
            segment_bytes: 64 << 20,
        }
    }
}

impl Options {
    /// A longer time between two segments shows an outage, or a jump of the clock.
    fn step_ms_max(&self) -> u64 {
        (self.idle_interval.max(self.interval).as_millis() as u64).saturating_mul(5) / 2
    }
}

/// The time on a member's two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    monotonic: Duration,
    unix_ms: u64,
}

impl Now {
    /// `monotonic` may start anywhere. `unix_ms` is the clock of the journal's time marks.
    #[must_use]
    pub const fn new(monotonic: Duration, unix_ms: u64) -> Self {
        Self { monotonic, unix_ms }
    }
}

/// What an [`Archiver`] asks of its member.
pub trait Cluster {
    /// The cluster ID.
    fn id(&self) -> u64;
    /// The current time.
    fn now(&self) -> Now;
    /// Whether this member believes that it is the leader.
    fn is_leader(&self) -> bool;
    /// This member's place in the sorted list of members, from 0, and their number.
    fn rank(&self) -> (u32, u32);
    /// Waits until the member has applied all entries that were committed before the call, as for a
    /// linearizable read. Returns false if that fails.
    fn catch_up(&self) -> bool;
    /// Tells this deployment's timelines from those of a copy; see
    /// [`Timeline::deployment`](crate::Timeline::deployment).
    fn deployment(&self) -> u16 {
        0
    }
    /// An index from which on this cluster's log differs from that of any copy, or of the original
    /// that it was copied from. A timeline that ends earlier may be theirs, and is not continued.
    fn history_start(&self) -> u64 {
        0
    }
}

/// What an operator should learn of.
#[derive(Debug)]
pub enum Event {
    /// The member has found the timeline with its history.
    Joined(String),
    /// The member has started this timeline.
    Started(String),
    /// This timeline has changes that the member's cluster has not made.
    Left(String),
    /// The changes between these two states are lost, and a new base follows.
    Gap(Moment, Moment),
    /// Files that the newest state of this timeline needs have disappeared. A new base follows.
    Lost(String),
    /// A base for this state, of this many bytes, is complete.
    Base(Moment, u64),
    /// This many files have expired or were merged, and are deleted.
    Expired(usize),
    /// An operation has failed, and will be retried.
    Failed(Error),
}

/// What a member knows about its archive.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The timeline of the member's cluster.
    pub timeline: Option<String>,
    /// Whether this member writes the archive.
    pub is_writer: bool,
    /// The end of the archived changes.
    pub end: Option<Moment>,
    /// The restorable spans. Only a writer knows them.
    pub spans: Option<Vec<Span>>,
    /// Whether the last attempt to archive changes, or the last job, has failed.
    pub is_failing: bool,
    /// The bytes that this archiver has written.
    pub written_bytes: u64,
}
