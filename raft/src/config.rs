//! Per-member settings: timeouts, protocol options and limits.

use crate::error::ConfigError;
use crate::number::{NodeId, Term};

/// The settings of one member. Byte limits measure each entry with
/// [`Entry::bytes`](crate::Entry::bytes).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
#[non_exhaustive]
pub struct Config {
    /// This member's id, not 0.
    pub id: NodeId,
    /// The election timeout: ticks without a message from the leader before this member campaigns.
    /// The actual timeout is randomized within `election_ticks..2 * election_ticks`. With 10 ms
    /// ticks, the default of 100 matches etcd's 1 s.
    pub election_ticks: u32,
    /// The heartbeat interval in ticks. With 10 ms ticks, the default of 10 matches etcd's 100 ms.
    pub heartbeat_ticks: u32,
    /// Enables pre-vote (dissertation section 9.6): before incrementing its term, a member checks
    /// that it could win an election. This keeps a partitioned member from deposing a healthy
    /// leader when it rejoins.
    pub pre_vote: bool,
    /// Enables check-quorum: a leader that has not heard from a quorum for `election_ticks` steps
    /// down (dissertation section 6.2), and a member that has heard from a leader within that time
    /// does not grant its vote.
    pub check_quorum: bool,
    /// Makes the leader reject a change of voters unless a quorum of the new voters is responsive
    /// ([`RaftError::NoQuorumLeft`](crate::RaftError::NoQuorumLeft)). After such a change nothing
    /// could be committed, not even its reversal. A single voter may always add voters.
    pub check_changes: bool,
    /// Maximum bytes of entries in one append; a single entry may exceed it. The default is etcd's
    /// 1 MiB.
    pub max_append_bytes: usize,
    /// Maximum number of unacknowledged appends per follower. The default is etcd's 512.
    pub max_inflight_appends: usize,
    /// Maximum bytes in unacknowledged appends per follower; a single message may exceed it.
    pub max_inflight_bytes: usize,
    /// Maximum bytes of uncommitted proposals. Further proposals are rejected with
    /// [`RaftError::Full`](crate::RaftError::Full). If there are none, one proposal of any size is
    /// accepted.
    ///
    /// Followers can commit without the leader's disk, so a slow leader disk does not delay them.
    /// The leader also rejects proposals while its own unwritten entries exceed 8 times this limit.
    pub max_uncommitted_bytes: usize,
    /// Maximum bytes of committed entries that were returned to the driver and not yet reported as
    /// applied; a single entry may exceed it. Entries prefetched for applying may use the same
    /// amount again.
    pub max_committed_bytes: usize,
    /// Maximum bytes of durable entries cached at the end of the log; older entries are fetched
    /// from the driver. Entries that are not durable, or that this leader has not committed, stay
    /// in memory regardless. So do all new entries until the next
    /// [`Raft::take_output`](crate::Raft::take_output); they use at most twice
    /// `max_uncommitted_bytes`. A single-member cluster has no followers, so it drops entries once
    /// it has returned them for applying.
    pub tail_bytes: usize,
    /// Maximum bytes of cached entries that were returned for applying, and that every responsive
    /// follower has. A new leader sends these without a fetch. By default, only `tail_bytes` limits
    /// them.
    pub idle_tail_bytes: usize,
    /// Lets the leader respond to this follower's reads without a heartbeat round if the two form a
    /// quorum, as they do with up to three voters. A read then takes one round trip instead of two,
    /// and still depends on no clock. Members may differ in this setting. Disabled by default.
    pub short_reads: bool,
    /// Makes a leader that steps down for lack of a quorum ask a silent voter to campaign. If only
    /// the messages *to* the leader are lost, that saves an election timeout. Disabled by default.
    pub resigns_without_quorum: bool,
    /// Maximum number of reads waiting for their read index.
    pub max_reads: usize,
    /// The lowest term in which this member campaigns. Members whose storage was rolled back repeat
    /// terms, so that different entries get the same index and term, and look equal. A value that
    /// grows with every start, such as the time, prevents that. 0 by default.
    pub campaign_term_min: Term,
}

impl Config {
    /// The default settings for member `id`.
    #[must_use]
    pub fn new(id: NodeId) -> Config {
        Config {
            id,
            election_ticks: 100,
            heartbeat_ticks: 10,
            pre_vote: true,
            check_quorum: true,
            check_changes: true,
            max_append_bytes: 1 << 20,
            max_inflight_appends: 512,
            max_inflight_bytes: 16 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_committed_bytes: 16 << 20,
            tail_bytes: 64 << 20,
            idle_tail_bytes: usize::MAX,
            short_reads: false,
            resigns_without_quorum: false,
            max_reads: 65_536,
            campaign_term_min: Term(0),
        }
    }

    /// Checks that the settings are valid.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.id == NodeId(0) {
            return Err(ConfigError::NoId);
        }
        let sizes = [
            ("heartbeat_ticks", self.heartbeat_ticks as usize),
            ("max_append_bytes", self.max_append_bytes),
            ("max_inflight_appends", self.max_inflight_appends),
            ("max_inflight_bytes", self.max_inflight_bytes),
            ("max_uncommitted_bytes", self.max_uncommitted_bytes),
            ("max_committed_bytes", self.max_committed_bytes),
            ("tail_bytes", self.tail_bytes),
            ("max_reads", self.max_reads),
        ];
        if let Some((setting, _)) = sizes.into_iter().find(|&(_, size)| size == 0) {
            return Err(ConfigError::Zero { setting });
        }
        if self.election_ticks / 2 < self.heartbeat_ticks {
            return Err(ConfigError::ElectionTooShort {
                election: self.election_ticks,
                heartbeat: self.heartbeat_ticks,
            });
        }
        Ok(())
    }
}
