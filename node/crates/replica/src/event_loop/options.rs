//! The settings that an operator chooses for a member.

use std::time::Duration;

/// The settings of a member that need a restart to change. The defaults are those of `revd`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberOptions {
    /// The leader's heartbeat interval; at least 1 ms.
    pub heartbeat_interval: Duration,
    /// The election timeout: at least 5 heartbeat intervals, and at most 50 s.
    pub election_timeout: Duration,
    /// Whether a frozen or partitioned leader is replaced before the election timeout. With `None`,
    /// it is if `election_timeout` has its default value. The leader and a majority of the other
    /// voters must have it.
    pub fast_failover: Option<bool>,
    /// Whether the first election timeout is shortened once a quorum is connected. Two heartbeat
    /// intervals remain for an existing leader to make contact.
    pub initial_election_tick_advance: bool,
    /// Whether to use Raft pre-vote, so that a member that returns from a partition does not depose
    /// the leader.
    pub pre_vote: bool,
    /// Whether the leader gives up leadership if it makes less progress than its peers.
    pub hand_over_if_slow: bool,
    /// Leadership goes to a healthy voter with the highest priority.
    pub leader_priority: i32,
    /// Whether to make this member a single-member cluster, keeping its data.
    pub force_new_cluster: bool,
    /// Whether to reject membership changes that put the quorum at risk.
    pub strict_reconfig_check: bool,
    /// Whether the leader automatically promotes learners that have caught up.
    pub promote_learners: bool,
    /// Whether this member, as a learner, serves clients and is never promoted automatically.
    pub read_replica: bool,
    /// The maximum size of an encoded proposal, in bytes.
    pub max_request_bytes: u32,
    /// Under a moderate load from many clients, the leader appends proposals at most once per this
    /// interval, which is at most [`Self::WRITE_BATCH_INTERVAL_MAX`]. Zero disables that.
    pub write_batch_interval: Duration,
    /// A warning is logged if applying entries or reading a range takes longer than this.
    pub warning_apply: Duration,
    /// How many applied entries the Raft log retains for lagging followers.
    pub catch_up_entries: u32,
    /// The maximum number of applied entries between database checkpoints; must be positive.
    pub checkpoint_entries: u32,
    /// Whether the leader replicates the remaining TTLs of leases.
    pub lease_checkpoint: bool,
    /// The interval of the corruption check, which compares this member's state hash with its
    /// peers'; zero disables it.
    pub comparison_interval: Duration,
    /// The maximum number of revisions per compaction step, rounded up to whole pages of the
    /// history; 0 lets the member choose.
    pub compaction_batch: u32,
    /// Whether to skip disk syncs. This is faster, but a machine failure can lose acknowledged
    /// writes, or all data.
    pub without_sync: bool,
}

impl Default for MemberOptions {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            fast_failover: None,
            initial_election_tick_advance: true,
            pre_vote: true,
            hand_over_if_slow: true,
            leader_priority: 0,
            force_new_cluster: false,
            strict_reconfig_check: true,
            promote_learners: false,
            read_replica: false,
            max_request_bytes: 1_572_864,
            write_batch_interval: Duration::ZERO,
            warning_apply: Duration::from_millis(100),
            catch_up_entries: 5000,
            checkpoint_entries: 10_000,
            lease_checkpoint: false,
            comparison_interval: Duration::from_secs(60),
            compaction_batch: 0,
            without_sync: false,
        }
    }
}

impl MemberOptions {
    /// The longest time for which the leader may delay a proposal.
    pub const WRITE_BATCH_INTERVAL_MAX: Duration = Duration::from_millis(250);

    /// etcd's timeout for writes and linearizable reads: 5 s plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// Whether fast failover is enabled. See [`Self::fast_failover`].
    #[must_use]
    pub fn has_fast_failover(&self) -> bool {
        self.fast_failover.unwrap_or(self.election_timeout == Self::default().election_timeout)
    }
}
