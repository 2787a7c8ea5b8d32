//! The configuration of a member.

use std::time::Duration;

use revd_net::tls::Dialler;
use revd_replica::{event_loop, lessor};

use crate::auto_compaction::AutoCompaction;
use crate::peer::Deployment;

/// The default storage quota in bytes: 2 GiB, as in etcd.
pub const DEFAULT_QUOTA: u64 = revd_mvcc::Quota::DEFAULT.bytes();

/// The configuration of a member.
///
/// Start with [`MemberConfig::default`], which has etcd's defaults, and set fields. It has no URLs,
/// which a single-member cluster does not need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    /// The name of this member.
    pub name: String,
    /// The server version that the member reports. The first version that is published in a new
    /// cluster becomes the cluster version.
    pub version: String,
    /// The URLs that this member advertises to its peers.
    pub peer_urls: Vec<String>,
    /// The URLs that this member advertises to clients. May be empty.
    pub client_urls: Vec<String>,
    /// The leader's heartbeat interval in milliseconds. Must be positive.
    pub heartbeat_interval: u32,
    /// How long a follower waits for the leader before it starts an election, in milliseconds. Must
    /// be at least five heartbeat intervals.
    pub election_timeout: u32,
    /// The maximum size of an encoded proposal, in bytes.
    pub max_request_bytes: u32,
    /// The storage quota in bytes. 0 selects the default, and a negative value disables the quota.
    /// See [`MemberConfig::quota`].
    pub quota_backend_bytes: i64,
    /// How many applied entries the Raft log retains for lagging followers.
    pub catch_up_entries: u32,
    /// A warning is logged when applying a batch of entries takes longer than this.
    pub slow_apply_threshold: Duration,
    /// The automatic compaction policy.
    pub auto_compaction: AutoCompaction,
    /// Whether the leader replicates the remaining TTL of leases.
    pub lease_checkpoint: bool,
    /// Whether to reject membership changes that would endanger the quorum.
    pub strict_reconfig_check: bool,
    /// The maximum number of learners in the cluster.
    pub max_learners: u32,
    /// Whether the leader automatically promotes learners that have caught up.
    pub promote_learners: bool,
    /// Whether this member, as a learner, serves clients and is never promoted automatically.
    pub read_replica: bool,
    /// Whether the leader gives up leadership when it makes less progress than its peers.
    pub transfer_leadership_if_slow: bool,
    /// Whether to remove all other members at startup and continue as a single-member cluster with
    /// this member's data.
    pub force_new_cluster: bool,
    /// The maximum number of applied entries between two checkpoints. Must be positive.
    pub checkpoint_entries: u32,
    /// Whether to run Raft's pre-vote phase before starting an election.
    pub pre_vote: bool,
    /// The interval of the [consistency check](crate::consistency). Zero disables it.
    pub consistency_check_interval: Duration,
    /// The maximum number of revisions per compaction step, rounded up to whole history pages. 0
    /// selects the default.
    pub compaction_batch: u32,
    /// The delay between two compaction steps, capped at 24 hours. With zero, the delay adapts to
    /// the duration of each step. A backlog or a lack of space shortens either.
    pub compaction_pause: Duration,
    /// Set this if the disk skips syncs. It disables WAL preallocation, which only speeds up syncs.
    pub no_sync: bool,
    /// Opens connections to peers, with or without TLS.
    pub dialler: Dialler,
    /// Whether the cluster may replace a frozen or partitioned leader before the election timeout.
    /// That happens only if this is set on the leader and on a majority of the voters besides it.
    pub fast_failover: bool,
    /// Whether to shorten the first election timeout once a quorum is connected. Two heartbeat
    /// intervals remain for an existing leader to make contact.
    pub initial_election_tick_advance: bool,
    /// Whether the member recovers from its peers, instead of stopping, if the leader knows of
    /// acknowledgements that the member's log lacks.
    pub recover_lost_entries: bool,
    /// Whether the member keeps its changes for an archiver, in its
    /// [journal](crate::Handle::journal).
    pub journal: bool,
    /// Leadership goes to a healthy voter with the highest priority.
    pub leader_priority: i32,
    /// Under a moderate load from many clients, the leader appends proposals at most once per this
    /// interval, which is capped at [`Self::WRITE_BATCH_INTERVAL_MAX`]. Zero disables that.
    pub write_batch_interval: Duration,
    /// What the settings say about the other members. With `None`, only the member list counts.
    pub deployment: Option<Deployment>,
}

impl Default for MemberConfig {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            heartbeat_interval: 100,
            election_timeout: 1000,
            max_request_bytes: 1_572_864,
            quota_backend_bytes: 0,
            catch_up_entries: 5000,
            slow_apply_threshold: Duration::from_millis(100),
            auto_compaction: AutoCompaction::default(),
            lease_checkpoint: false,
            strict_reconfig_check: true,
            max_learners: 1,
            promote_learners: false,
            read_replica: false,
            transfer_leadership_if_slow: true,
            force_new_cluster: false,
            checkpoint_entries: 10_000,
            pre_vote: true,
            consistency_check_interval: Duration::from_secs(60),
            compaction_batch: 0,
            compaction_pause: Duration::ZERO,
            no_sync: false,
            dialler: Dialler::default(),
            fast_failover: false,
            initial_election_tick_advance: false,
            recover_lost_entries: false,
            journal: false,
            leader_priority: 0,
            write_batch_interval: Duration::ZERO,
            deployment: None,
        }
    }
}

impl MemberConfig {
    /// The longest time for which the leader delays a proposal to batch it.
    pub const WRITE_BATCH_INTERVAL_MAX: Duration = event_loop::Config::WRITE_BATCH_INTERVAL_MAX;

    /// Returns the effective storage quota in bytes, or `None` if it is disabled.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(DEFAULT_QUOTA),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// Returns the timeout for writes and linearizable reads: 5 s plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        event_loop::Config::request_timeout(Duration::from_millis(self.election_timeout.into()))
    }

    pub(crate) fn event_loop(&self) -> event_loop::Config {
        let ms = |time: u32| Duration::from_millis(time.into());
        let mut base =
            event_loop::Config::new(ms(self.heartbeat_interval), ms(self.election_timeout));
        base.lessor.checkpoint_interval =
            self.lease_checkpoint.then_some(lessor::CHECKPOINT_INTERVAL);
        event_loop::Config {
            quota: self.quota(),
            peer_urls: self.peer_urls.clone(),
            auto_compaction: self.auto_compaction.retain(),
            compaction_pause: self.compaction_pause,
            checkpoint_entries: self.checkpoint_entries,
            max_learners: self.max_learners,
            promote_learners: self.promote_learners,
            read_replica: self.read_replica,
            leader_priority: self.leader_priority,
            transfer_leadership_if_slow: self.transfer_leadership_if_slow,
            fast_failover: self.fast_failover,
            initial_election_tick_advance: self.initial_election_tick_advance,
            recover_lost_entries: self.recover_lost_entries,
            journal: self.journal,
            max_request_bytes: self.max_request_bytes,
            write_batch_interval: self.write_batch_interval.min(Self::WRITE_BATCH_INTERVAL_MAX),
            ..base
        }
    }
}
