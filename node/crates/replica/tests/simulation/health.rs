//! Experiments with default timeouts, in which only one fault or a priority disturbs a cluster.

use revd_replica::health::Scope;
use revd_replica::{Bug, Command, Membership, with_bug};
use revd_sim::{Chance, Checked, Time};

use crate::event::{Event, MS, SECOND};
use crate::lasting::{Connection, Lasting};
use crate::member::id;
use crate::plan::Plan;
use crate::world::{World, member_record};

const ELECTION_TIMEOUT: Time = SECOND;

/// Members on a good network with fast disks, which have run for 6 s.
fn world(seed: u64, priorities: &[i32]) -> World {
    world_with(seed, priorities, MS / 10)
}

fn world_with(seed: u64, priorities: &[i32], delay: Time) -> World {
    world_adjusted(seed, priorities, delay, |_| {})
}

/// Applies `adjust` to the plan before any time has passed.
fn world_adjusted(seed: u64, priorities: &[i32], delay: Time, adjust: fn(&mut Plan)) -> World {
    let mut rng = Chance::new(seed);
    let mut plan = Plan::new(&mut rng, 0);
    plan.voters = priorities.len() as u64;
    plan.priorities = priorities.to_vec();
    (plan.loss, plan.repeats, plan.stragglers, plan.skew, plan.restarts) = (0, 0, 0, 0, 0);
    (plan.delay, plan.in_order) = ((delay, delay + MS), true);
    (plan.write, plan.work, plan.batch_delay) = (2 * MS, 2 * MS, MS / 5);
    (plan.clients, plan.think, plan.call_timeout) = (8, 150 * MS, 7 * SECOND);
    (plan.faults, plan.operations) = (3_600 * SECOND, 3_600 * SECOND);
    // The server's settings.
    plan.raft = revd_raft::Config::new(plan.raft.id);
    (plan.raft.election_ticks, plan.raft.short_reads, plan.raft.idle_tail_bytes) = (90, true, 0);
    (plan.watchers, plan.value_bits) = (1, 15);
    plan.raft.resigns_without_quorum = true;
    plan.retention = revd_replica::Retention::default();
    let deferral = plan.config.deferral;
    plan.config = crate::support::config();
    (plan.config.options.checkpoint_entries, plan.config.deferral) = (30, deferral);
    adjust(&mut plan);
    let mut world = World::planned(plan, rng, None).expect("a world begins");
    world.pass(6 * SECOND).unwrap();
    world.totals.leaders = 0;
    world
}

fn seeds() -> std::ops::Range<u64> {
    0..8 / revd_sim::sample(8)
}

fn term(world: &World) -> u64 {
    world.members[world.leader().unwrap()].process().consensus.status().term.0
}

fn is_unavailable(world: &World, idx: usize) -> bool {
    let fault =
        world.members[idx].process.as_ref().and_then(|it| it.host.monitor(|it, _| it.fault()));
    fault.is_some_and(|fault| fault.is_unavailable)
}

#[test]
fn no_fault_of_one_member_interrupts_the_others_for_long() {
    let mut too_long = Vec::new();
    for (seed, offset) in seeds().flat_map(|seed| [(seed, 0), (seed, 1)]) {
        for kind in 0..Lasting::all(0, 0).len() {
            let mut world = world(seed, &[0; 3]);
            let sick = (world.leader().unwrap() + offset) % 3;
            let fault = Lasting::all((sick + 2) % 3, ELECTION_TIMEOUT)[kind];
            let first_term = term(&world);
            world.begin_lasting(sick, fault);
            let longest = world.longest_interruption(10 * SECOND).unwrap();
            let (role, elections) = (["leader", "follower"][offset], world.totals.leaders);
            let line = format!(
                "seed {seed}, {role}, {fault:?}: {} ms, {elections} elections",
                longest / MS
            );
            println!("{line}");
            assert!(world.oracle.model.alarms.is_empty() && elections <= 2, "{line}");
            // Any election can end without a winner, and the next one then waits for a timeout.
            let failed_elections = term(&world) - first_term - elections;
            // TCP doubles its delay with each loss. The next test limits how often that counts.
            let retransmits = offset == 0 && matches!(fault, Lasting::PacketLoss(_));
            let limit = 2 * ELECTION_TIMEOUT * (1 + failed_elections.max(retransmits.into()));
            too_long.extend((longest > limit).then_some(line));
        }
    }
    assert!(too_long.is_empty(), "{too_long:#?}");
}

#[test]
fn a_leader_that_hangs_during_a_requested_transfer_is_replaced() {
    for seed in seeds() {
        let mut world = world(seed, &[0; 5]);
        let leader = world.leader().unwrap();
        let target = (leader + 1) % 5;
        world.begin_lasting(target, Lasting::Paused);
        world.pass(200 * MS).unwrap();
        let status = |world: &World| world.members[leader].process().consensus.status();
        // The entry that the leader never finishes to apply commits during the transfer.
        while status(&world).commit == status(&world).last.index {
            world.pass(MS / 10).unwrap();
        }
        world.members[leader].process_mut().transfer(id(target));
        world.drive_later(leader);
        world.begin_lasting(leader, Lasting::HungApply);
        world.continue_lasting(leader);
        world.pass(100 * MS).unwrap();
        assert!(world.members[leader].process().is_blocked(), "seed {seed}");
        assert_eq!(status(&world).transferring, Some(id(target)), "seed {seed}");
        let longest = world.longest_interruption(10 * SECOND).unwrap();
        assert!(longest <= 4 * ELECTION_TIMEOUT, "seed {seed}: {} ms", longest / MS);
    }
}

#[test]
fn packet_loss_at_the_leader_rarely_interrupts_the_others_for_two_election_timeouts() {
    let interruption = |seed| {
        let mut world = world(seed, &[0; 3]);
        world.begin_lasting(world.leader().unwrap(), Lasting::PacketLoss(200));
        world.longest_interruption(10 * SECOND).unwrap()
    };
    let mut times = Vec::from_iter((0..200 / revd_sim::sample(10)).map(interruption));
    times.sort_unstable();
    assert!(times[times.len() * 4 / 5] <= 2 * ELECTION_TIMEOUT, "{times:?}");
    assert!(times[times.len() - 1] <= 4 * ELECTION_TIMEOUT, "{times:?}");
}

#[test]
fn a_member_that_cannot_serve_is_unavailable_until_its_fault_ends() {
    for (seed, offset) in seeds().flat_map(|seed| [(seed, 0), (seed, 1)]) {
        for fault in [Lasting::HungDisk, Lasting::FullDisk, Lasting::SmallMtu] {
            let mut world = world(seed, &[0; 3]);
            let sick = (world.leader().unwrap() + offset) % 3;
            world.begin_lasting(sick, fault);
            let what = format!("seed {seed}: {fault:?} makes member {} unavailable", sick + 1);
            world.until(&what, 30 * SECOND, |world| is_unavailable(world, sick)).unwrap();
            assert!((0..3).all(|idx| idx == sick || !is_unavailable(&world, idx)), "{what}");
            world.end_faults();
            world.until(&what, 10 * SECOND, |world| !is_unavailable(world, sick)).unwrap();
        }
    }
}

#[test]
fn leadership_stays_if_no_other_quorum_is_faster() {
    for seed in seeds() {
        for slow in [&[0, 1, 2][..], &[0, 1], &[0, 2], &[1], &[1, 2]] {
            for time in [200 * MS, 500 * MS, 1_500 * MS] {
                let mut world = world(seed, &[0; 3]);
                let leader = world.leader().unwrap();
                for offset in slow {
                    world.begin_lasting((leader + offset) % 3, Lasting::SlowDisk(time));
                }
                let writes = world.totals.writes;
                world.pass(12 * SECOND).unwrap();
                let case = format!("seed {seed}, {slow:?} take {} ms", time / MS);
                assert_eq!((world.leader(), world.totals.leaders), (Some(leader), 0), "{case}");
                assert!(world.totals.writes > writes + 5, "{case}");
            }
        }
    }
}

#[test]
fn leadership_stays_if_all_members_are_far_apart() {
    for seed in seeds() {
        let mut world = world_with(seed, &[0; 5], 200 * MS);
        world.pass(20 * SECOND).unwrap();
        assert_eq!(world.totals.automatic_transfers, 0, "seed {seed}");
        assert!(world.totals.writes > 20, "seed {seed}");
    }
}

#[test]
fn a_transfer_between_distant_members_that_are_just_a_quorum_takes_one_election() {
    for seed in seeds() {
        let mut world = world_with(seed, &[0, 5, 0], 170 * MS);
        world.begin_lasting(1, Lasting::Down);
        let has_other_leader = |world: &World| world.leader().is_some_and(|it| it != 1);
        world.until("another member leads", 30 * SECOND, has_other_leader).unwrap();
        world.end_faults();
        world.pass(3 * SECOND).unwrap();
        let (before, other) = (term(&world), 2 - world.leader().unwrap());
        world.begin_lasting(other, Lasting::Down);
        world
            .until("the highest priority leads", 30 * SECOND, |it| it.leader() == Some(1))
            .unwrap();
        // Its first campaign after a restart is in the term that its clock gives.
        let first = world.members[1].started_unix_ms();
        assert_eq!(term(&world), first.max(before + 1), "seed {seed}");
    }
}

#[test]
fn leadership_follows_priority_among_the_healthy_members() {
    for seed in seeds() {
        let mut world = world(seed, &[-1, 5, 0]);
        let leads = |idx| move |world: &World| world.leader() == Some(idx);
        world.until("the highest priority leads", 5 * SECOND, leads(1)).unwrap();
        world.begin_lasting(1, Lasting::SlowDisk(SECOND));
        world.until("the second highest leads", 10 * SECOND, leads(2)).unwrap();
        world.totals.leaders = 0;
        world.pass(20 * SECOND).unwrap();
        assert_eq!(world.totals.leaders, 0, "seed {seed}: a slow member has taken over");
        world.end_faults();
        world.until("the highest priority leads again", 30 * SECOND, leads(1)).unwrap();
        world.begin_lasting(1, Lasting::Down);
        world.until("the second highest leads again", 5 * SECOND, leads(2)).unwrap();
    }
}

#[test]
fn priority_does_not_move_leadership_to_a_member_that_reaches_fewer_voters() {
    for seed in seeds() {
        let mut world = world(seed, &[0, 5, 0]);
        world.pass(5 * SECOND).unwrap();
        world.totals.leaders = 0;
        world.begin_lasting(1, Lasting::CutFrom(0));
        world.pass(40 * SECOND).unwrap();
        assert_eq!((world.leader(), world.totals.leaders), (Some(2), 1), "seed {seed}");
    }
}

/// Blocks the entries and reads that `from` sends to `to`, as a packet above the MTU does. Surveys
/// and heartbeats still pass.
fn block_appends(world: &mut World, from: usize, to: usize) {
    world.members[to].lasting = Some(Lasting::SmallMtu);
    world.streams.insert(((from, to), Connection::Appends), Time::MAX);
}

/// Members without clients, whose messages are all small.
fn quiet_world(seed: u64, voters: usize) -> World {
    let mut world = world(seed, &vec![0; voters]);
    world.clients.quiet = true;
    world.pass(2 * SECOND).unwrap();
    world
}

fn transfer(world: &mut World, to: usize) {
    let leader = world.leader().unwrap();
    world.members[leader].process_mut().transfer(id(to));
    world.until("the transfer ends", SECOND, |world| world.leader() == Some(to)).unwrap();
    world.pass(2 * SECOND).unwrap();
}

/// Blocks a follower's connection to the leader, and requires a new leader.
fn assert_leader_gives_way(world: &mut World, follower: usize, case: &str) {
    let leader = world.leader().unwrap();
    block_appends(world, follower, leader);
    let is_replaced = |world: &World| world.leader().is_some_and(|it| it != leader);
    world.until(case, 5 * SECOND, is_replaced).unwrap();
}

/// Gives a follower a fault for which no other leader would help.
fn cut_off_for_a_while(world: &mut World, follower: usize) {
    let leader = world.leader().unwrap();
    world.begin_lasting(follower, Lasting::SmallMtu);
    world.streams.insert(((follower, leader), Connection::Appends), Time::MAX);
    // The only other voter cannot take over meanwhile.
    let other = 3 - leader - follower;
    world.begin_lasting(other, Lasting::CutFrom(follower));
    world.until("it is cut off", 5 * SECOND, |world| is_unavailable(world, follower)).unwrap();
    world.members[follower].lasting = None;
    world.streams.clear();
    world.until("it serves", 5 * SECOND, |world| !is_unavailable(world, follower)).unwrap();
    // The link stays cut until the reports that the follower is cut off have expired.
    world.pass(SECOND).unwrap();
    world.end_faults();
    world.pass(2 * SECOND).unwrap();
    assert_eq!(world.leader(), Some(leader));
}

#[test]
fn a_fault_that_has_ended_does_not_count_against_a_follower_under_the_next_leader() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 3);
        let [follower, next] = [1, 2].map(|offset| (world.leader().unwrap() + offset) % 3);
        cut_off_for_a_while(&mut world, follower);
        world.pass(20 * SECOND).unwrap();
        transfer(&mut world, next);
        assert_leader_gives_way(&mut world, follower, &format!("seed {seed}: a new leader"));
    }
}

#[test]
fn a_leader_with_bad_links_gives_way_for_a_follower_with_bad_links() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 3);
        let [a, b, c] = [0, 1, 2].map(|offset| (world.leader().unwrap() + offset) % 3);
        // Each of `b` and `c` is cut off from two leaders in a row.
        for (follower, next) in [(b, c), (b, a), (c, b), (c, a)] {
            cut_off_for_a_while(&mut world, follower);
            transfer(&mut world, next);
        }
        let has_bad_links = |idx: usize| world.members[idx].report().has_bad_links;
        assert_eq!([a, b, c].map(has_bad_links), [false, true, true], "seed {seed}");
        transfer(&mut world, b);
        assert_leader_gives_way(&mut world, c, &format!("seed {seed}: a new leader"));
    }
}

#[test]
fn a_follower_with_bad_links_serves_again_when_its_backoff_ends() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 3);
        let [follower, next] = [1, 2].map(|offset| (world.leader().unwrap() + offset) % 3);
        cut_off_for_a_while(&mut world, follower);
        transfer(&mut world, next);
        // The leader loses the packets of only one connection.
        world.begin_lasting(next, Lasting::PacketLoss(0));
        world.streams.insert(((follower, next), Connection::Appends), Time::MAX);
        world.clients.quiet = false;
        (0..world.plan.clients).for_each(|client| world.client_later(client));
        let begun = world.time;
        world.check_steady().unwrap();
        assert!(world.time > begun + 60 * ELECTION_TIMEOUT, "seed {seed}: there was no backoff");
        assert_ne!(world.leader(), Some(next), "seed {seed}");
    }
}

#[test]
fn a_leader_gives_way_to_a_voter_that_reaches_fewer_voters_but_would_serve_more() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 5);
        let [leader, a, b, c, d] = [0, 1, 2, 3, 4].map(|it| (world.leader().unwrap() + it) % 5);
        world.begin_lasting(c, Lasting::CutFrom(d));
        block_appends(&mut world, a, leader);
        assert_leader_gives_way(&mut world, b, &format!("seed {seed}: a new leader"));
    }
}

/// Makes the leader give way because of its disk, and back off. Then ends that fault.
fn stall_leader(world: &mut World) {
    let leader = world.leader().unwrap();
    world.begin_lasting(leader, Lasting::SlowDisk(SECOND));
    // Without clients, nothing else would write to the disk.
    for id in 1..=20 {
        world.operator_call_at(leader, Command::LeaseRevoke { id: id << 40 });
        world.pass(SECOND / 2).unwrap();
        if world.leader().is_some_and(|it| it != leader) {
            world.members[leader].lasting = None;
            return world.pass(5 * SECOND).unwrap();
        }
    }
    panic!("the slow leader stays");
}

/// Returns the leader, a follower, and a follower that backs off for 64 election timeouts.
fn with_long_backoff(world: &mut World) -> [usize; 3] {
    let successor = (world.leader().unwrap() + 1) % 3;
    for _ in 0..3 {
        transfer(world, successor);
        stall_leader(world);
    }
    assert!(world.members[successor].report().is_backing_off);
    let leader = world.leader().unwrap();
    [leader, 3 - leader - successor, successor]
}

#[test]
fn a_voter_that_stays_cut_off_does_not_wait_for_the_backoff_of_the_only_successor() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 3);
        let [_, follower, _] = with_long_backoff(&mut world);
        assert_leader_gives_way(&mut world, follower, &format!("seed {seed}: a new leader"));
    }
}

#[test]
fn a_leader_overrides_a_backoff_at_growing_intervals() {
    for seed in seeds() {
        let mut world = quiet_world(seed, 3);
        let [leader, follower, successor] = with_long_backoff(&mut world);
        block_appends(&mut world, follower, leader);
        let mut overrides = 0;
        for _ in 0..45 {
            world.pass(SECOND).unwrap();
            if world.leader() == Some(successor) {
                overrides += 1;
                // The follower is never cut off from a second leader, so its links count as good.
                world.pass(SECOND).unwrap();
                transfer(&mut world, leader);
            }
        }
        // The second and the third come after 4 and 16 election timeouts, and the next after 64.
        assert_eq!(overrides, 3, "seed {seed}");
    }
}

#[test]
fn a_requested_transfer_overrides_all_priorities_for_a_minute() {
    for seed in seeds() {
        let mut world = world(seed, &[10, 5, -1]);
        let leads = |idx| move |world: &World| world.leader() == Some(idx);
        world.until("the highest priority leads", 5 * SECOND, leads(0)).unwrap();
        world.members[0].process_mut().transfer(id(2));
        world.until("the lowest priority leads", SECOND, leads(2)).unwrap();
        world.pass(55 * SECOND).unwrap();
        assert_eq!(world.leader(), Some(2), "seed {seed}");
        world.until("the highest priority leads again", 10 * SECOND, leads(0)).unwrap();
    }
}

#[test]
fn the_alarms_of_two_full_disks_end_when_one_has_space() {
    for seed in seeds() {
        let mut world = world(seed, &[0; 3]);
        world.plan.compactions = 0;
        (0..2).for_each(|idx| world.begin_lasting(idx, Lasting::FullDisk));
        let has_alarm = |world: &World| !world.oracle.model.alarms.is_empty();
        world.until("an alarm is raised", 300 * SECOND, has_alarm).unwrap();
        world.pass(3 * SECOND).unwrap();
        // The operator clears no alarm.
        world.clients.quiet = true;
        world.members[0].lasting = None;
        world.free_space(0);
        world.until("the alarms are cleared", 3 * SECOND, |world| !has_alarm(world)).unwrap();
    }
}

#[test]
fn a_member_whose_full_disk_hides_a_change_of_voters_knows_whether_it_is_needed() {
    for (seed, is_leader_new) in seeds().flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = world(seed, &[0; 3]);
        world.plan.compactions = 0;
        let leader = world.leader().unwrap();
        let (sick, old, new) = ((leader + 1) % 3, (leader + 2) % 3, 3);
        world.begin_lasting(sick, Lasting::FullDisk);
        let lags = |world: &World| {
            let applied = world.members[sick].process().machine.applied().index.0;
            applied + 200 < world.oracle.committed()
        };
        world.until("it applies no more entries", 300 * SECOND, lags).unwrap();
        let learner = revd_replica::Member { is_learner: true, ..member_record(new) };
        for (change, voters_and_learners) in [
            (Membership::Add(learner), (3, 1)),
            (Membership::Promote(id(new).0), (4, 0)),
            (Membership::Remove(id(old).0), (3, 0)),
        ] {
            let is_done = |world: &World| {
                let members = &world.oracle.model.configuration;
                (members.voters().len(), members.learners().len()) == voters_and_learners
                    && world.oracle.is_sealed()
            };
            world.require_call(Command::Membership(change), is_done).unwrap();
        }
        if is_leader_new {
            transfer(&mut world, new);
        }
        world.pass(10 * SECOND).unwrap();
        assert!(world.members[old].retired, "seed {seed}");
        assert!(!world.members[sick].process().consensus.configuration().contains(id(new)));
        assert_eq!(world.oracle.model.alarms_raised, 0, "seed {seed}");
        assert!(is_unavailable(&world, sick), "seed {seed}");
        world.begin_lasting(if is_leader_new { leader } else { new }, Lasting::Down);
        let is_needed = |world: &World| {
            let host = &world.members[sick].process().host;
            host.monitor(|monitor, now| monitor.scope(now)) == Scope::Cluster
        };
        world.until("it is needed", 3 * SECOND, is_needed).unwrap();
    }
}

/// It may become the leader, and a peer on an equally full disk has no room for a snapshot.
#[test]
fn a_follower_that_reclaims_space_keeps_the_entries_that_a_responsive_peer_lacks() {
    let mut checked = 0;
    for seed in 0..16 {
        // A defragmentation would remove entries too.
        let mut world = world_adjusted(seed, &[0; 5], MS / 10, |plan| plan.compactions = 0);
        let [full, behind] = [1, 2].map(|offset| (world.leader().unwrap() + offset) % 5);
        let status = |world: &World, idx: usize| world.members[idx].process().consensus.status();
        world.begin_lasting(behind, Lasting::SmallMtu);
        let lags = |it: &World| status(it, behind).commit.0 + 200 < status(it, full).applied.0;
        world.until("it lacks checkpointed entries", 60 * SECOND, lags).unwrap();
        world.begin_lasting(full, Lasting::FullDisk);
        world.until("it is short", 300 * SECOND, |it| is_unavailable(it, full)).unwrap();
        world.clients.quiet = true;
        world.pass(3 * SECOND).unwrap();
        // A member that cannot write its WAL gives up all entries that it keeps for others.
        if world.members[full].process().host.has_wal_stalled {
            continue;
        }
        checked += 1;
        let lacked = status(&world, behind).commit.next();
        let has_dropped = |it: &World| status(it, full).first > lacked;
        assert!(!has_dropped(&world), "seed {seed}");
        world.begin_lasting(behind, Lasting::Down);
        world.until("it drops them for a peer that is down", 2 * SECOND, has_dropped).unwrap();
    }
    assert!(checked >= 4, "only {checked} of 16 runs have kept a writable WAL");
}

#[test]
fn a_member_that_has_recovered_from_a_long_fault_counts_as_healthy() {
    for seed in seeds() {
        let mut world = world(seed, &[0; 3]);
        let leader = world.leader().unwrap();
        let recovered = (leader + 1) % 3;
        world.begin_lasting(recovered, Lasting::HungDisk);
        world.pass(40 * SECOND).unwrap();
        world.end_faults();
        let serves = |world: &World| !is_unavailable(world, recovered);
        world.until("it serves", 5 * SECOND, serves).unwrap();
        world.pass(SECOND).unwrap();
        world.begin_lasting(leader, Lasting::SmallMtu);
        let longest = world.longest_interruption(5 * SECOND).unwrap();
        assert!(longest <= 2 * ELECTION_TIMEOUT, "seed {seed}: {} ms", longest / MS);
    }
}

#[test]
fn a_member_whose_every_write_is_late_stays_unavailable() {
    for seed in seeds() {
        let mut world = world(seed, &[0; 3]);
        let sick = (world.leader().unwrap() + 1) % 3;
        world.begin_lasting(sick, Lasting::SlowDisk(3 * SECOND));
        world.until("it is unavailable", 5 * SECOND, |world| is_unavailable(world, sick)).unwrap();
        for _ in 0..200 {
            world.pass(50 * MS).unwrap();
            assert!(is_unavailable(&world, sick), "seed {seed}");
        }
    }
}

/// Replaces a leader without its knowledge, and revokes a lease at its successor at once. The
/// clients then try to renew the lease at both.
fn revoke_beside_a_deposed_leader(seed: u64) -> Checked {
    const LEASE: i64 = 1 << 40;
    let mut world = world(seed, &[0; 3]);
    let deposed = world.leader().unwrap();
    world.operator_call_at(deposed, Command::LeaseGrant { id: LEASE, ttl: 60 });
    world.pass(100 * MS)?;
    world.begin_lasting(deposed, Lasting::Isolated);
    for follower in [1, 2].map(|offset| world.members[(deposed + offset) % 3].life) {
        world.queue.push(world.time + 2 * MS, Event::LeaderLost(follower, id(deposed)));
    }
    while world.leader().is_none_or(|leader| leader == deposed) {
        world.next()?;
    }
    world.operator_call_at(world.leader().unwrap(), Command::LeaseRevoke { id: LEASE });
    world.pass(SECOND)
}

/// Random runs reach this sequence too rarely to find its planted bug.
#[test]
fn a_deposed_leader_does_not_renew_a_lease_that_its_successor_has_revoked() {
    let mut found = 0;
    for seed in 0..4 {
        let run = || revoke_beside_a_deposed_leader(seed);
        run().unwrap();
        let planted = with_bug(Bug::AcknowledgeRevokeEarly, run);
        found += u32::from(planted.is_err_and(|it| it.0.contains("after its revocation")));
    }
    assert!(found > 0, "no run finds the planted bug");
}
