//! What a member says about its own health, to its peers and to its operator.

/// What keeps a member from making progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Writes to the WAL are slow or hang.
    WalWrite,
    /// Reads of old entries from the WAL are slow or hang.
    WalRead,
    /// Committed entries wait to be applied.
    Apply,
    /// Checkpoints are slow or hang.
    Checkpoint,
    /// The event loop is blocked, by the disk or by a lack of CPU time.
    EventLoop,
    /// The disk is full.
    DiskFull,
    /// The database has reached the quota before a compaction has freed its space.
    Compaction,
    /// Entries or read index requests do not reach the other members.
    Network,
}

impl Cause {
    /// All causes.
    pub const ALL: &[Self] = &[
        Self::WalWrite,
        Self::WalRead,
        Self::Apply,
        Self::Checkpoint,
        Self::EventLoop,
        Self::DiskFull,
        Self::Compaction,
        Self::Network,
    ];

    /// The name in logs, metrics and peer RPCs. Names never change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::WalWrite => "wal_write",
            Self::WalRead => "wal_read",
            Self::Apply => "apply",
            Self::Checkpoint => "checkpoint",
            Self::EventLoop => "event_loop",
            Self::DiskFull => "disk_full",
            Self::Compaction => "compaction",
            Self::Network => "network",
        }
    }
}

/// A lack of progress that the other members do not share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What the member waits for.
    pub cause: Cause,
    /// Whether clients that can use other members should do so.
    pub is_unavailable: bool,
}

/// A member's response to a survey. The default stands for a release that has no reports: it is
/// taken to be healthy, and is no evidence of anything else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The leader priority.
    pub priority: i32,
    /// The longest recent delay of the member's own work, in thousandths of the limit for that
    /// kind of work.
    pub delay: u64,
    /// It has a [`Fault`].
    pub is_degraded: bool,
    /// It has recently served a linearizable read, so the cluster works.
    pub is_served: bool,
    /// A linearizable read is overdue there.
    pub is_cut_off: bool,
    /// It has recently been cut off from two leaders, so a third one is unlikely to help.
    pub has_bad_links: bool,
    /// It is installing a snapshot or recovering lost data, and so cannot help a quorum yet.
    pub is_catching_up: bool,
    /// It cannot read all of its data, and so can send no snapshot.
    pub is_damaged: bool,
    /// It leads, and it and the other intact voters are a quorum.
    pub has_intact_quorum: bool,
    /// It is in the middle of receiving a large message.
    pub is_receiving: bool,
    /// A part of a snapshot has recently arrived there.
    pub is_receiving_snapshot: bool,
    /// At least 10% of its quota is free.
    pub has_ample_quota: bool,
    /// It has recently given up leadership, and takes it back only if a member is degraded.
    pub is_backing_off: bool,
    /// It has been running without trouble for long enough that its priority counts.
    pub is_settled: bool,
    /// It has recently transferred leadership on request, so no priority counts.
    pub suspends_priorities: bool,
    /// It is meant to stay a learner.
    pub is_read_replica: bool,
    /// It is cut off, and knows no leader or gets no reports from it.
    pub misses_leader: bool,
    /// The number of other voters whose reports it receives.
    pub reached: u32,
    /// How many of those, and of the read replicas, are cut off, although their own work is on
    /// time. Those with bad links count only if the leader has bad links too.
    pub stranded: u32,
    /// Its commit index.
    pub commit: u64,
}
