//! The settings of the event loop.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::MemberOptions;
use crate::consensus::{deferral, failover};
use crate::{Retain, lessor};

/// The default duration of one Raft tick.
pub const TICK: Duration = Duration::from_millis(10);

/// The limit for the requests that wait for an iteration, and for the writes that wait for a
/// leader.
pub const QUEUE_LEN_MAX: usize = 65_536;

/// What the event loop needs of the settings that can change while it runs.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub quota: Option<u64>,
    pub auto_compaction: Option<Retain>,
    pub compaction_pause: Duration,
    pub max_learners: u32,
}

/// The settings of the event loop.
#[derive(Clone, Debug)]
pub struct Config {
    pub options: MemberOptions,
    pub limits: Limits,
    /// The URLs that this member advertises to its peers.
    pub peer_urls: Vec<String>,
    /// Whether the members manage the membership. One that has lost entries then recovers from its
    /// peers, instead of stopping.
    pub is_self_managed: bool,
    /// Whether the member keeps its changes for an archiver.
    pub journal: bool,
    pub request_timeout: Duration,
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
    /// The settings for a member with these options, and no limits.
    pub fn new(options: MemberOptions) -> Self {
        let nanoseconds = |time: Duration| time.as_nanos() as u64;
        let MemberOptions { heartbeat_interval, election_timeout, .. } = options;
        let request_timeout = options.request_timeout();
        Self {
            limits: Limits {
                quota: None,
                auto_compaction: None,
                compaction_pause: Duration::ZERO,
                max_learners: u32::MAX,
            },
            peer_urls: Vec::new(),
            is_self_managed: false,
            journal: false,
            request_timeout,
            lessor: lessor::Options {
                election_timeout: nanoseconds(election_timeout),
                longest_gap: nanoseconds(3 * heartbeat_interval),
                retry: nanoseconds(request_timeout),
                checkpoint_interval: options
                    .lease_checkpoint
                    .then_some(lessor::CHECKPOINT_INTERVAL),
            },
            tick: TICK,
            batched_rates: 400.0..=4_000.0,
            scrub_delay: Duration::from_secs(60),
            was_damaged: false,
            scrub_interval: Duration::from_secs(86_400),
            deferral: deferral::Options::default(),
            failover: failover::Options::new(nanoseconds(election_timeout)),
            options,
        }
    }

    /// A learner that is down must not keep a self-managed cluster from adding others.
    pub(super) fn max_learners(&self) -> usize {
        let least = if self.is_self_managed { crate::self_managed::SIZE_MAX } else { 0 };
        self.limits.max_learners.max(least) as usize
    }
}
