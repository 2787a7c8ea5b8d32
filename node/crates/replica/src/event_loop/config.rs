//! The settings of the event loop.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::consensus::{deferral, failover};
use crate::{Retain, lessor};

/// The default duration of one Raft tick.
pub const TICK: Duration = Duration::from_millis(10);

/// The limit for the requests that wait for an iteration, and for the writes that wait for a
/// leader.
pub const QUEUE_LEN_MAX: usize = 65_536;

/// The fields without a comment are those of `revd_member::MemberConfig`.
#[derive(Clone, Debug)]
pub struct Config {
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub request_timeout: Duration,
    pub quota: Option<u64>,
    pub max_request_bytes: u32,
    pub peer_urls: Vec<String>,
    pub auto_compaction: Option<Retain>,
    pub compaction_pause: Duration,
    pub checkpoint_entries: u32,
    pub max_learners: u32,
    pub promote_learners: bool,
    pub read_replica: bool,
    pub leader_priority: i32,
    pub transfer_leadership_if_slow: bool,
    pub fast_failover: bool,
    pub initial_election_tick_advance: bool,
    pub recover_lost_entries: bool,
    pub journal: bool,
    pub write_batch_interval: Duration,
    /// The lessor's settings.
    pub lessor: lessor::Options,

    // Only tests change the rest, so that a short run with little load reaches all code.
    /// The duration of one Raft tick.
    pub tick: Duration,
    /// The moderate load under which writes are batched, in proposals per second.
    pub batched_rates: RangeInclusive<f64>,
    /// The time before the first scrub.
    pub scrub_delay: Duration,
    /// Whether the previous run has found damage. The first scrub then runs without delays.
    pub was_damaged: bool,
    /// The time between the end of one scrub and the start of the next.
    pub scrub_interval: Duration,
    /// When Raft defers work.
    pub deferral: deferral::Options,
    /// When a follower suspects its leader.
    pub failover: failover::Options,
}

impl Config {
    /// The longest time for which the leader may delay a proposal.
    pub const WRITE_BATCH_INTERVAL_MAX: Duration = Duration::from_millis(250);

    /// Settings with these times, no quota, and no optional feature.
    pub fn new(heartbeat_interval: Duration, election_timeout: Duration) -> Self {
        let nanoseconds = |time: Duration| time.as_nanos() as u64;
        let request_timeout = Self::request_timeout(election_timeout);
        Self {
            heartbeat_interval,
            election_timeout,
            request_timeout,
            quota: None,
            max_request_bytes: 1_572_864,
            peer_urls: Vec::new(),
            auto_compaction: None,
            compaction_pause: Duration::ZERO,
            checkpoint_entries: u32::MAX,
            max_learners: u32::MAX,
            promote_learners: false,
            read_replica: false,
            leader_priority: 0,
            transfer_leadership_if_slow: true,
            fast_failover: false,
            initial_election_tick_advance: false,
            recover_lost_entries: false,
            journal: false,
            write_batch_interval: Duration::ZERO,
            lessor: lessor::Options {
                election_timeout: nanoseconds(election_timeout),
                longest_gap: nanoseconds(3 * heartbeat_interval),
                retry: nanoseconds(request_timeout),
                checkpoint_interval: None,
            },
            tick: TICK,
            batched_rates: 400.0..=4_000.0,
            scrub_delay: Duration::from_secs(60),
            was_damaged: false,
            scrub_interval: Duration::from_secs(86_400),
            deferral: deferral::Options::default(),
            failover: failover::Options::new(nanoseconds(election_timeout)),
        }
    }

    /// etcd's timeout for writes and linearizable reads.
    pub fn request_timeout(election_timeout: Duration) -> Duration {
        Duration::from_secs(5) + 2 * election_timeout
    }
}
