//! The parameters of one simulation run, derived from its random seed: the cluster, its settings,
//! and the frequency of each fault.

use std::time::Duration;

use revd_raft::{Config, NodeId};
use revd_replica::consensus::{deferral, failover};
use revd_replica::{Retain, Retention, event_loop};
use revd_sim::{Chance, Conditions, Time};

use crate::event::{MS, SECOND};

/// The maximum number of members in a run, including removed ones.
pub(crate) const MEMBERS_MAX: usize = 16;

/// The maximum number of keys in a run.
pub(crate) const KEYS_MAX: u64 = 100;

/// The nominal length of a tick.
pub(crate) const TICK: Time = 10 * MS;

/// The longest time for a WAL write or a job, once faults have ended.
pub(crate) const HEALED_JOB_TIME: Time = MS;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// How long faults and calls continue before the cluster is healed.
    pub(crate) length: Time,
    /// The number of initial members, all of them voters.
    pub(crate) voters: u64,
    /// Every member's Raft configuration. Only the id differs.
    pub(crate) raft: Config,
    pub(crate) retention: Retention,
    pub(crate) segment_bytes: u64,
    pub(crate) config: event_loop::Config,
    /// The leader priorities of the first members. The others have 0.
    pub(crate) priorities: Vec<i32>,
    /// True if each job queue runs its jobs in order, as the server's do. A host may also run
    /// them in any order.
    pub(crate) keeps_job_order: bool,

    /// The message loss and duplication rates, per thousand.
    pub(crate) loss: u64,
    pub(crate) repeats: u64,
    /// The minimum and maximum message delay, and the rate per thousand of messages that are
    /// additionally delayed by up to one outage.
    pub(crate) delay: (Time, Time),
    pub(crate) stragglers: u64,
    /// True if links deliver messages in order.
    pub(crate) in_order: bool,
    /// True if members are on different continents: a round trip takes over three heartbeats.
    is_far: bool,

    /// The longest time for a write to the log, and for any other job.
    pub(crate) write: Time,
    pub(crate) work: Time,
    /// The longest time for which a member collects inputs before it runs its loop.
    pub(crate) batch_delay: Time,
    /// The tree's reserve on a full disk, in bytes.
    pub(crate) reserve_bytes: u64,
    /// True if the disks do not support direct writes, so that each write needs a sync.
    pub(crate) refuses_direct: bool,

    /// The speed of clocks differs by up to this many thousandths in either direction.
    pub(crate) skew: u64,
    /// How far each member's wall clock is ahead of the previous member's.
    pub(crate) wall_clock_step: Time,
    /// True if every start sets a member's wall clock back to 0, until it is synchronized again.
    pub(crate) resets_wall_clocks: bool,
    /// The average time between two faults, and the longest duration of a fault.
    pub(crate) faults: Time,
    pub(crate) outage: Time,
    /// The frequency of each kind of fault.
    pub(crate) weights: Weights,
    /// The average time between two restarts of the member that is restarted regularly; 0 if there
    /// is no such member.
    pub(crate) restarts: Time,
    /// The average time between two operator steps, and the rate per thousand of steps that change
    /// the membership.
    pub(crate) operations: Time,
    pub(crate) changes: u64,

    pub(crate) clients: usize,
    pub(crate) watchers: usize,
    /// A client's maximum think time between two calls, and its call timeout.
    pub(crate) think: Time,
    pub(crate) call_timeout: Time,
    /// The number of keys.
    pub(crate) keys: u64,
    /// The size limit of a value is 2 to the power of this.
    pub(crate) value_bits: u64,
    /// The rate of compactions, per thousand calls.
    pub(crate) compactions: u64,
    /// True if calls come from users, and clients change users, roles and permissions.
    pub(crate) has_users: bool,
    /// True if clients also use the v2 API.
    pub(crate) has_v2: bool,
    /// True if clients set quotas by prefix.
    pub(crate) has_quotas: bool,
    /// True if the run includes live migrations.
    pub(crate) has_migration: bool,
}

/// The relative frequency of each kind of fault.
#[derive(Clone, Debug)]
pub(crate) struct Weights {
    pub(crate) crashes: u64,
    pub(crate) power_cuts: u64,
    pub(crate) failed_writes: u64,
    pub(crate) full_disks: u64,
    pub(crate) slow_disks: u64,
    pub(crate) cuts: u64,
    pub(crate) pauses: u64,
    pub(crate) long_applies: u64,
    pub(crate) broken_connections: u64,
    pub(crate) corruption: u64,
}

impl Plan {
    /// The conditions of the network.
    pub(crate) fn conditions(&self) -> Conditions {
        Conditions {
            loss: self.loss,
            repeats: self.repeats,
            delay: self.delay,
            stragglers: (self.stragglers, self.outage),
            in_order: self.in_order,
            // Each reordered append causes extra round trips. At high latency this counts as a
            // fault, and stops with the others.
            healed: if self.is_far { 1 } else { MS },
        }
    }

    /// The longest time per append to a member that is far behind, once faults have ended. The
    /// leader runs for one tick in each `period`.
    pub(crate) fn append_time(&self, period: Time) -> Time {
        let job = HEALED_JOB_TIME + self.batch_delay;
        let message = self.delay.0 + self.conditions().healed + self.batch_delay;
        // The leader reads the entries of one append at a time from its WAL.
        let fetch = job * period / TICK;
        // The entries are committed, so the member may defer their write and its acknowledgement.
        let deferral = self.config.deferral;
        let deferred =
            if deferral.entries_per_second < u64::MAX { deferral.persist_delay } else { 0 };
        let round_trip = job + message + deferred + job + message + (period - TICK);
        fetch.max(round_trip / self.raft.max_inflight_appends as u64)
    }

    pub(crate) fn new(rng: &mut Chance, length: Time) -> Plan {
        let is_far = rng.permille(80);
        let raft = raft(rng, is_far);
        let election = u64::from(raft.election_ticks) * TICK;
        let heartbeat = u64::from(raft.heartbeat_ticks) * TICK;
        let delay = match is_far {
            true => (election / 6, election / 6 + 5 * MS),
            false => rng.pick(&[(MS / 10, MS), (MS / 10, MS), (MS, 5 * MS), (MS, 30 * MS)]),
        };
        Plan {
            length,
            voters: rng.pick(&[3, 3, 3, 5, 5, 7]),
            retention: Retention {
                entries: rng.pick(&[5, 50, 1_000, 1_000_000]),
                // The log must hold what is written while a snapshot is being sent.
                bytes: if is_far { 1 << 30 } else { rng.pick(&[64 << 10, 1 << 30]) },
                upkeep_bytes: rng.pick(&[8 << 10, 64 << 10]),
                decode_again: rng.permille(300),
            },
            segment_bytes: rng.pick(&[64 << 10, 256 << 10, 1 << 20]),
            config: event_loop(rng, heartbeat, election),
            priorities: if rng.permille(250) { vec![-1, 0, 2, 0, 2] } else { Vec::new() },
            keeps_job_order: rng.permille(500),
            loss: rng.pick(&[0, 0, 2, 10, 50]),
            repeats: rng.pick(&[0, 5, 30]),
            delay,
            stragglers: rng.pick(&[0, 2, 10]),
            in_order: rng.permille(500),
            is_far,
            write: rng.pick(&[MS / 2, 5 * MS, 30 * MS]),
            work: rng.pick(&[MS, 20 * MS, 300 * MS]),
            batch_delay: rng.pick(&[MS / 5, 2 * MS]),
            reserve_bytes: rng.pick(&[16 << 10, 256 << 10, 256 << 10]),
            refuses_direct: rng.permille(300),
            skew: rng.pick(&[0, 5, 50]),
            wall_clock_step: 20 * MS,
            resets_wall_clocks: false,
            faults: rng.pick(&[1, 2, 4, 8]) * SECOND,
            outage: rng.pick(&[SECOND / 2, 2 * SECOND, 5 * SECOND]),
            weights: Weights::new(rng),
            restarts: if rng.permille(80) { 200 * MS } else { 0 },
            operations: rng.pick(&[1, 3, 10]) * SECOND,
            changes: rng.pick(&[0, 500, 800]),
            clients: rng.pick(&[6, 10, 16]),
            watchers: rng.pick(&[3, 6]),
            think: rng.pick(&[50 * MS, 100 * MS, 200 * MS]),
            // A call at a follower takes four sequential hops, and may wait as long again.
            call_timeout: (rng.pick(&[1, 3, 7]) * SECOND).max(10 * delay.0),
            keys: rng.pick(&[8, 30, KEYS_MAX]),
            value_bits: rng.pick(&[13, 15, 15, 15, 17, 20]),
            compactions: rng.pick(&[0, 2, 10]),
            has_users: false,
            has_v2: false,
            has_quotas: false,
            has_migration: false,
            raft,
        }
    }
}

impl Weights {
    fn new(rng: &mut Chance) -> Weights {
        Weights {
            crashes: rng.pick(&[2, 10, 20]),
            power_cuts: rng.pick(&[0, 1, 3]),
            failed_writes: rng.pick(&[0, 5]),
            full_disks: rng.pick(&[0, 5]),
            slow_disks: rng.pick(&[0, 5]),
            cuts: rng.pick(&[0, 10, 20]),
            long_applies: rng.pick(&[0, 10]),
            pauses: rng.pick(&[0, 10]),
            broken_connections: rng.pick(&[0, 5]),
            corruption: rng.pick(&[0, 5]),
        }
    }
}

/// Settings with low limits, so that runs reach them.
fn raft(rng: &mut Chance, is_far: bool) -> Config {
    let mut config = Config::new(NodeId(1));
    config.election_ticks = rng.pick(&[20, 50, 100]);
    config.heartbeat_ticks = config.election_ticks / 10;
    config.max_append_bytes = rng.pick(&[500, 10_000, 1 << 20]);
    // At high latency, a few appends in flight carry less than the clients write.
    config.max_inflight_appends = if is_far { 512 } else { rng.pick(&[2, 16, 512]) };
    config.max_committed_bytes = rng.pick(&[2_000, 1 << 20]);
    config.tail_bytes = rng.pick(&[1_000, 20_000, 1 << 20]);
    config.idle_tail_bytes = rng.pick(&[0, 5_000, usize::MAX]);
    config.short_reads = rng.permille(800);
    config.resigns_without_quorum = rng.permille(800);
    config
}

/// A quota in bytes that is small enough for runs to reach it.
pub(crate) fn quota(rng: &mut Chance) -> u64 {
    rng.between(100 << 10, 200 << 10)
}

fn event_loop(rng: &mut Chance, heartbeat: Time, election: Time) -> event_loop::Config {
    let (ms, ns) = (Duration::from_millis, Duration::from_nanos);
    let mut base = crate::support::config_of(ns(heartbeat), ns(election));
    base.lessor.checkpoint_interval = rng.pick(&[None, Some(2 * SECOND)]);
    let scrub = ms(rng.pick(&[1_000, 10_000]));
    base.request_timeout = rng.pick(&[base.request_timeout, 2 * ns(election)]);
    base.limits.quota = rng.permille(150).then(|| quota(rng));
    base.limits.auto_compaction = rng.permille(150).then_some(Retain::Period(5 * SECOND));
    let options = &mut base.options;
    options.checkpoint_entries = rng.pick(&[2, 8, 8, 100]);
    options.promote_learners = rng.permille(150);
    options.fast_failover = Some(rng.permille(500));
    options.initial_election_tick_advance = rng.permille(500);
    options.write_batch_interval = ms(rng.pick(&[0, 4, 20]));
    event_loop::Config {
        batched_rates: 10.0..=4_000.0,
        scrub_delay: scrub,
        scrub_interval: scrub,
        deferral: deferral_options(rng),
        failover: failover_options(rng, election),
        ..base
    }
}

/// Deferral at any load, at about the load of a run, or never.
fn deferral_options(rng: &mut Chance) -> deferral::Options {
    deferral::Options {
        entries_per_second: rng.pick(&[0, 50, u64::MAX]),
        ..deferral::Options::default()
    }
}

/// A detector that forgets quickly, so that it is often wrong.
fn failover_options(rng: &mut Chance, election_timeout: Time) -> failover::Options {
    let mut options = failover::Options::new(election_timeout);
    options.margin = rng.pick(&[30 * MS, options.margin]);
    options.delay_memory = rng.pick(&[0, SECOND]);
    options.election_memory = rng.pick(&[0, 5 * SECOND]);
    options
}
