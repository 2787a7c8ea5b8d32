//! The choices of a seed: the cluster, its settings, and the frequency of each fault.

use revd_raft::{Config, NodeId};
use revd_replica::{Retention, slow_disk};
use revd_sim::{Chance, Conditions, Time};

use crate::driver::{Driver, Pace};
use crate::event::{MS, SECOND};

/// The greatest number of members in a run, including those that were removed.
pub(crate) const MEMBERS_MAX: usize = 16;

/// The greatest number of keys in a run.
pub(crate) const KEYS_MAX: u64 = 100;

/// The nominal length of a tick.
pub(crate) const TICK: Time = 10 * MS;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// How long faults and calls continue before the cluster is healed.
    pub(crate) length: Time,
    /// The founding members, all of them voters.
    pub(crate) voters: u64,
    /// The settings of every member's consensus. Only the id differs.
    pub(crate) raft: Config,
    pub(crate) retention: Retention,
    pub(crate) segment_bytes: u64,
    pub(crate) pace: Pace,

    /// How many messages in a thousand are lost, and how many arrive twice.
    pub(crate) loss: u64,
    pub(crate) repeats: u64,
    /// The shortest and the longest delay of a message, and how many messages in a thousand are
    /// delayed by up to an outage more.
    pub(crate) delay: (Time, Time),
    pub(crate) stragglers: u64,
    /// True if links deliver messages in order.
    pub(crate) in_order: bool,
    /// True if members are on different continents: each answer takes over three heartbeats.
    is_far: bool,

    /// The longest time for a write to the log, and for any other job.
    pub(crate) write: Time,
    pub(crate) work: Time,
    /// The longest time for which a member collects inputs before its next turn.
    pub(crate) puts_off: Time,
    /// The tree's reserve on a full disk, in bytes.
    pub(crate) reserve_bytes: u64,
    /// True if the disks do not support direct writes, so that each write needs a sync.
    pub(crate) refuses_direct: bool,

    /// The speed of clocks differs by up to this many thousandths in either direction.
    pub(crate) skew: u64,
    /// The average time between two faults, and the longest duration of a fault.
    pub(crate) faults: Time,
    pub(crate) outage: Time,
    /// The frequency of each kind of fault.
    pub(crate) weights: Weights,
    /// The average time between two restarts of the member that is restarted regularly; 0 if there
    /// is no such member.
    pub(crate) restarts: Time,
    /// The average time between two steps of the operator, and how many of these steps in a
    /// thousand change members.
    pub(crate) operations: Time,
    pub(crate) changes: u64,

    pub(crate) clients: usize,
    pub(crate) watchers: usize,
    /// The longest pause of a client between two calls, and how long it waits for an answer.
    pub(crate) think: Time,
    pub(crate) patience: Time,
    /// The number of keys.
    pub(crate) keys: u64,
    /// How many calls in a thousand are compactions.
    pub(crate) compactions: u64,
    /// True if calls come from users, and clients change users, roles and permissions.
    pub(crate) has_users: bool,
    /// True if clients also use the v2 API.
    pub(crate) has_v2: bool,
    /// True if the cluster follows another one now and then.
    pub(crate) follows: bool,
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
    pub(crate) broken_connections: u64,
    pub(crate) rot: u64,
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
            // Each append that overtakes another one costs round trips. Over a long way this is a
            // fault, and ends with the others.
            healed: if self.is_far { 1 } else { MS },
        }
    }

    pub(crate) fn new(chance: &mut Chance, length: Time) -> Plan {
        let is_far = chance.permille(80);
        let raft = raft(chance, is_far);
        let election = u64::from(raft.election_ticks) * TICK;
        let lease_checkpoint = chance.pick(&[None, Some(2 * SECOND)]);
        let heartbeat = u64::from(raft.heartbeat_ticks) * TICK;
        let delay = match is_far {
            true => (election / 6, election / 6 + 5 * MS),
            false => chance.pick(&[(MS / 10, MS), (MS / 10, MS), (MS, 5 * MS), (MS, 30 * MS)]),
        };
        Plan {
            length,
            voters: chance.pick(&[3, 3, 3, 5, 5, 7]),
            retention: Retention {
                entries: chance.pick(&[5, 50, 1_000, 1_000_000]),
                // The log must hold what is written while a snapshot travels.
                bytes: if is_far { 1 << 30 } else { chance.pick(&[64 << 10, 1 << 30]) },
                upkeep_bytes: chance.pick(&[8 << 10, 64 << 10]),
                decode_again: chance.permille(300),
            },
            segment_bytes: chance.pick(&[64 << 10, 256 << 10, 1 << 20]),
            pace: Pace {
                checkpoint: chance.pick(&[20 * MS, 100 * MS, 100 * MS, 500 * MS]),
                scrub: chance.pick(&[SECOND, 10 * SECOND]),
                lessor: Driver::lessor_options(election, heartbeat, lease_checkpoint),
                // The limits are short, because faults are short.
                slow_disk: slow_disk::Options {
                    late: 50 * MS,
                    patience: 300 * MS,
                    rest: 2 * SECOND,
                },
            },
            loss: chance.pick(&[0, 0, 2, 10, 50]),
            repeats: chance.pick(&[0, 5, 30]),
            delay,
            stragglers: chance.pick(&[0, 2, 10]),
            in_order: chance.permille(500),
            is_far,
            write: chance.pick(&[MS / 2, 5 * MS, 30 * MS]),
            work: chance.pick(&[MS, 20 * MS, 300 * MS]),
            puts_off: chance.pick(&[MS / 5, 2 * MS]),
            reserve_bytes: chance.pick(&[16 << 10, 256 << 10, 256 << 10]),
            refuses_direct: chance.permille(300),
            skew: chance.pick(&[0, 5, 50]),
            faults: chance.pick(&[1, 2, 4, 8]) * SECOND,
            outage: chance.pick(&[SECOND / 2, 2 * SECOND, 5 * SECOND]),
            weights: Weights::new(chance),
            restarts: if chance.permille(80) { 200 * MS } else { 0 },
            operations: chance.pick(&[1, 3, 10]) * SECOND,
            changes: chance.pick(&[0, 500, 800]),
            clients: chance.pick(&[6, 10, 16]),
            watchers: chance.pick(&[3, 6]),
            think: chance.pick(&[50 * MS, 100 * MS, 200 * MS]),
            // A call at a follower takes four ways, one behind the other, and may wait as long.
            patience: (chance.pick(&[1, 3, 7]) * SECOND).max(10 * delay.0),
            keys: chance.pick(&[8, 30, KEYS_MAX]),
            compactions: chance.pick(&[0, 2, 10]),
            has_users: false,
            has_v2: false,
            follows: false,
            raft,
        }
    }
}

impl Weights {
    fn new(chance: &mut Chance) -> Weights {
        Weights {
            crashes: chance.pick(&[2, 10, 20]),
            power_cuts: chance.pick(&[0, 1, 3]),
            failed_writes: chance.pick(&[0, 5]),
            full_disks: chance.pick(&[0, 5]),
            slow_disks: chance.pick(&[0, 5]),
            cuts: chance.pick(&[0, 10, 20]),
            pauses: chance.pick(&[0, 10]),
            broken_connections: chance.pick(&[0, 5]),
            rot: chance.pick(&[0, 5]),
        }
    }
}

/// Settings with low limits, so that runs reach them.
fn raft(chance: &mut Chance, is_far: bool) -> Config {
    let mut config = Config::new(NodeId(1));
    config.election_ticks = chance.pick(&[20, 50, 100]);
    config.heartbeat_ticks = config.election_ticks / 10;
    config.max_append_bytes = chance.pick(&[500, 10_000, 1 << 20]);
    // Over a long way, a few appends at a time carry less than the clients write.
    config.max_inflight_appends = if is_far { 512 } else { chance.pick(&[2, 16, 512]) };
    config.max_committed_bytes = chance.pick(&[2_000, 1 << 20]);
    config.tail_bytes = chance.pick(&[1_000, 20_000, 1 << 20]);
    config
}
