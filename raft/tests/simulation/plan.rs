//! The parameters of a run, derived from its seed: cluster size, Raft settings and fault rates.

use revd_raft::*;
use revd_sim::{Chance, Conditions, Time};

use crate::event::TICK;

/// The maximum number of members in a run, including stopped ones.
pub(crate) const MEMBERS_MAX: usize = 24;

/// The maximum number of members that run at the same time.
pub(crate) const RUNNING_MAX: usize = 9;

/// The maximum number of voters.
pub(crate) const VOTERS_MAX: usize = 7;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The number of delivered messages, completed persists and requests before the faults stop.
    pub(crate) steps: u64,
    /// How many voters the cluster starts with. The learners have the ids after them.
    pub(crate) voters: u64,
    pub(crate) learners: u64,
    /// The position at which the cluster is bootstrapped. If it is 0, members that join later are
    /// given the initial configuration. Otherwise they start with an empty one and need a snapshot.
    pub(crate) initial: Position,
    /// The settings of all members, without the id.
    pub(crate) config: Config,

    /// Messages lost, and messages duplicated, per 1,000.
    pub(crate) loss: u64,
    pub(crate) repeats: u64,
    /// The minimum and maximum message delay, and how many messages per 1,000 are delayed further,
    /// by up to the duration of a fault.
    pub(crate) delay: (Time, Time),
    pub(crate) stragglers: u64,
    /// Whether links deliver messages in order.
    pub(crate) in_order: bool,

    /// The maximum duration of a disk write, a fetch and an apply.
    pub(crate) write: Time,
    pub(crate) fetch: Time,
    pub(crate) apply: Time,
    /// Inputs per 1,000 after which the driver waits for more before it takes the output.
    pub(crate) take_delay: u64,

    /// The maximum clock drift, in parts per 1,000.
    pub(crate) skew: u64,
    /// The mean interval between rounds of requests, between faults, and between maintenance
    /// rounds.
    pub(crate) calls: Time,
    pub(crate) faults: Time,
    pub(crate) maintain: Time,
    /// The longest duration of a fault.
    pub(crate) outage: Time,
    /// The weight of each kind of fault.
    pub(crate) crashes: u64,
    pub(crate) power_cuts: u64,
    pub(crate) cuts: u64,
    pub(crate) pauses: u64,
    pub(crate) slow_disks: u64,
    /// The interval between restarts of the crash-looping member, or 0 if there is none. It reuses
    /// its read ids after each restart, while its peers still remember the old ones.
    pub(crate) crash_loop: Time,
    /// Crashes per 1,000 that corrupt the log. The rate is lower in runs with frequent
    /// configuration changes. Those may legitimately stall, because members that do not know of a
    /// change yet may need votes from members with corrupt logs.
    pub(crate) damage: u64,
    /// Requests per 1,000 that change the configuration, transfer leadership, or read.
    pub(crate) changes: u64,
    pub(crate) transfers: u64,
    pub(crate) reads: u64,
    /// Ticks per 1,000 at which a member suspects its leader.
    pub(crate) suspicions: u64,
    /// Whether drivers enable deferral for some of their ticks.
    pub(crate) defers: bool,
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
            healed: 20,
        }
    }

    pub(crate) fn new(chance: &mut Chance, steps: u64) -> Plan {
        let voters = chance.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7]);
        let config = config(chance);
        let election = u64::from(config.election_ticks) * TICK;
        let changes = chance.pick(&[0, 0, 5, 20, 60]);
        let damage = chance.pick(&[0, 200, 600]);
        let crash_loop = chance.pick(&[0, 0, 0, 0, 0, 0, 0, 4, 10]) * TICK;
        let damage = if crash_loop > 0 { 0 } else { damage };
        let delay = chance.pick(&[(5, 40), (20, 200), (50, 900), (200, 3_000)]);
        Plan {
            steps,
            voters,
            learners: chance.pick(&[0, 0, 0, 1, 2]),
            initial: chance.pick(&[Position::default(), Position::new(Index(3), Term(1))]),
            config,
            loss: chance.pick(&[0, 0, 5, 30, 120]),
            repeats: chance.pick(&[0, 5, 50]),
            delay,
            stragglers: chance.pick(&[0, 5, 50]),
            in_order: chance.permille(400),
            write: chance.pick(&[10, 100, 1_000, election / 2]),
            fetch: chance.pick(&[10, 300, 3_000]),
            apply: chance.pick(&[1, 50, 1_000]),
            take_delay: chance.pick(&[0, 100, 600]),
            skew: chance.pick(&[0, 200, 500]),
            calls: chance.pick(&[50, 150, 500]),
            faults: chance.pick(&[1, 3, 6, 12]) * election,
            maintain: chance.pick(&[2, 10, 60]) * TICK,
            outage: chance.pick(&[2, 6, 15]) * election,
            crashes: chance.pick(&[0, 5, 10, 20]),
            power_cuts: chance.pick(&[0, 1, 5]),
            cuts: chance.pick(&[0, 10, 20, 50]),
            pauses: chance.pick(&[0, 5, 20]),
            slow_disks: chance.pick(&[0, 5, 20]),
            crash_loop,
            damage: if changes == 0 { damage } else { damage / 20 },
            changes,
            transfers: chance.pick(&[0, 2, 20]),
            reads: chance.pick(&[100, 250, 400]),
            suspicions: chance.pick(&[0, 0, 10, 200]),
            defers: chance.permille(400),
        }
    }
}

/// Settings so small that a run reaches every limit.
fn config(chance: &mut Chance) -> Config {
    let mut config = Config::new(NodeId(1));
    config.heartbeat_ticks = chance.between(1, 3) as u32;
    config.election_ticks = config.heartbeat_ticks * chance.between(3, 7) as u32;
    config.pre_vote = chance.permille(850);
    config.check_quorum = chance.permille(600);
    config.max_append_bytes = chance.size(100, 3_000);
    config.max_inflight_appends = chance.size(1, 12);
    config.max_inflight_bytes = chance.size(200, 8_000);
    config.max_uncommitted_bytes = chance.size(400, 12_000);
    config.max_committed_bytes = chance.size(200, 6_000);
    config.tail_bytes = chance.pick(&[1, 1_000, 4_000, 40_000]);
    config.idle_tail_bytes = chance.pick(&[0, 500, usize::MAX]);
    config.short_reads = chance.permille(700);
    config.max_reads = chance.size(2, 64);
    config
}
