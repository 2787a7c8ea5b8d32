//! Tests leadership transfer and write latency with slow disks as the only fault.

use revd_replica::consensus::slow_disk;
use revd_sim::{Chance, Time};

use crate::event::{MS, SECOND};
use crate::plan::Plan;
use crate::world::World;

/// The duration of each phase: first with fast disks, then with slow ones.
const FAST: Time = 10 * SECOND;
const SLOW: Time = 60 * SECOND;

/// Three members on a good network. A write takes at most 5 ms, and at most 200 ms on a slow disk.
fn world(seed: u64, options: slow_disk::Options) -> World {
    let mut rng = Chance::new(seed);
    let mut plan = Plan::new(&mut rng, FAST + SLOW);
    plan.voters = 3;
    (plan.loss, plan.repeats, plan.stragglers, plan.skew) = (0, 0, 0, 0);
    (plan.delay, plan.in_order) = ((MS / 10, MS), true);
    (plan.write, plan.work, plan.batch_delay) = (5 * MS, MS, MS / 5);
    (plan.clients, plan.think, plan.call_timeout) = (10, 50 * MS, 7 * SECOND);
    (plan.faults, plan.operations) = (3_600 * SECOND, 3_600 * SECOND);
    plan.raft.election_ticks = 100;
    plan.raft.heartbeat_ticks = 10;
    plan.pace.slow_disk = options;
    World::planned(plan, rng, None).expect("a world begins")
}

const SENSITIVE: slow_disk::Options =
    slow_disk::Options { late: 50 * MS, patience: SECOND, rest: 10 * SECOND };

/// The result of a run with slow disks.
#[derive(Clone, Copy, Debug)]
struct Seen {
    leaders: u64,
    slow_disk_transfers: u64,
    /// True if the leader at the end has a slow disk.
    stays: bool,
    /// The number of committed entries that the last leader has not made durable.
    entries: u64,
    /// The median duration of a write in the second half of the phase, in microseconds.
    after: u64,
}

fn pass(world: &mut World, length: Time) {
    let end = world.time + length;
    while world.time < end {
        if let Err(violation) = world.next() {
            panic!("{violation:?}");
        }
    }
}

/// The median duration of the writes that were acknowledged since a time.
fn median(world: &World, since: Time) -> u64 {
    let writes = world.clients.writes.iter().filter(|(at, _)| *at >= since);
    let mut took: Vec<Time> = writes.map(|(_, took)| *took).collect();
    took.sort_unstable();
    took[took.len() / 2] / 1_000
}

/// Runs the cluster with some slow disks. `slow` has their members' indexes, relative to the
/// leader.
fn run(seed: u64, slow: &[usize], options: slow_disk::Options) -> Seen {
    let mut world = world(seed, options);
    pass(&mut world, FAST);
    let before = median(&world, FAST / 2);
    let leader = world.leader().expect("there is a leader by now");
    for idx in slow {
        world.members[(leader + idx) % 3].slow_until = Time::MAX;
    }
    world.totals.leaders = 0;
    pass(&mut world, SLOW);
    let since = world.time - SLOW / 2;
    let now = world.leader().expect("there is a leader");
    let status = world.members[now].driver().consensus.status();
    let seen = Seen {
        leaders: world.totals.leaders,
        slow_disk_transfers: world.totals.slow_disk_transfers,
        stays: now == leader,
        entries: status.commit.0.saturating_sub(status.persisted.0),
        after: median(&world, since),
    };
    println!("seed {seed}, slow {slow:?}: {before} µs before; {seen:?}");
    seen
}

#[test]
fn a_leader_with_a_slow_disk_transfers_leadership_once() {
    let mut sums = [[0; 2]; 2];
    for seed in 0..4 / revd_sim::sample(2) {
        let never = slow_disk::Options { patience: u64::MAX, ..SENSITIVE };
        let kept = run(seed, &[0], never);
        assert!(kept.stays && kept.slow_disk_transfers == 0, "seed {seed}: {kept:?}");
        let seen = run(seed, &[0], SENSITIVE);
        assert!(!seen.stays, "seed {seed}: {seen:?}");
        assert_eq!((seen.slow_disk_transfers, seen.leaders), (1, 1), "seed {seed}: {seen:?}");
        for (sum, seen) in sums.iter_mut().zip([kept, seen]) {
            sum[0] += seen.after;
            sum[1] += seen.entries;
        }
    }
    // In both cases, writes wait only for the two members with fast disks, though one case needs
    // one message less. But entries that the leader has not persisted stay in its memory.
    let [kept, handed] = sums;
    println!("sums of medians in microseconds and of entries: {handed:?}, without {kept:?}");
    assert!(handed[0] <= kept[0] + kept[0] / 10, "writes are slower after the transfer");
    assert!(handed[1] < kept[1], "the transfer did not reduce the entries in memory");
}

#[test]
fn leadership_stays_if_no_other_quorum_is_faster() {
    for seed in 0..2 / revd_sim::sample(2) {
        for slow in [&[0, 1, 2][..], &[0, 1], &[0, 2], &[1], &[1, 2]] {
            let seen = run(seed, slow, SENSITIVE);
            assert!(seen.stays, "seed {seed}, slow {slow:?}: {seen:?}");
            assert_eq!((seen.slow_disk_transfers, seen.leaders), (0, 0), "seed {seed}: {seen:?}");
        }
    }
}
