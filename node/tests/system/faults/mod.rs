//! Clusters of real processes under faults: members are killed, frozen, cut off from each other,
//! restarted in turn, or run out of disk. Clients record what they see. Afterwards a single history
//! must explain all records: no acknowledged write is lost, and all answers are linearizable.
//!
//! `SEED` decides what the clients do. When the faults come depends on the machine.
//! `REVD_FAULT_ROUNDS` repeats the faults of each test.

mod clients;
mod cluster;
mod history;
mod locks;
mod network;

use std::time::{Duration, Instant};

use revd_requires::requires;

use clients::Clients;
use cluster::{Cluster, PATIENCE};
use locks::Workers;
use network::Network;

use crate::support;
use crate::support::disk::SmallDisk;
use crate::support::etcds::last_release;

/// How many writes must succeed under a fault, and after it, to show that the cluster goes on.
const SOME: u64 = 150;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

fn seed() -> u64 {
    let any = || std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64;
    let seed = variable("SEED").unwrap_or_else(any);
    println!("SEED={seed}");
    seed
}

fn rounds() -> u64 {
    variable("REVD_FAULT_ROUNDS").unwrap_or(1)
}

/// Another member than this one.
fn other(cluster: &Cluster, n: usize) -> usize {
    (n + 1) % cluster.size()
}

/// Kills and freezes a leader and a follower in turn. The cluster must take writes all the time.
async fn kill_and_freeze(size: usize, name: &str) {
    let mut cluster = Cluster::start(size, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    for _ in 0..rounds() {
        for leads in [true, false] {
            let leader = cluster.leader().await;
            let victim = if leads { leader } else { other(&cluster, leader) };
            cluster.kill(victim);
            clients.progress(SOME, &cluster).await;
            cluster.bring_up(victim);
            clients.progress(SOME, &cluster).await;

            let leader = cluster.leader().await;
            let victim = if leads { leader } else { other(&cluster, leader) };
            cluster.freeze(victim);
            clients.progress(SOME, &cluster).await;
            // For the woken member no time has passed, so it may still think that it leads.
            cluster.thaw(victim);
            clients.progress(SOME, &cluster).await;
        }
    }
    let tally = clients.check(&cluster, name).await;
    assert!(tally.acknowledged as u64 >= 9 * SOME * rounds(), "{tally:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_lose_nothing_when_killed_and_frozen() {
    kill_and_freeze(3, "3 members, killed and frozen").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_lose_nothing_when_killed_and_frozen() {
    kill_and_freeze(5, "5 members, killed and frozen").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_when_all_members_are_killed_at_once() {
    let mut cluster = Cluster::start(3, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    for _ in 0..4 * rounds() {
        clients.progress(2 * SOME, &cluster).await;
        cluster.kill_all();
        (0..cluster.size()).for_each(|n| cluster.bring_up(n));
    }
    clients.progress(SOME, &cluster).await;
    let tally = clients.check(&cluster, "3 members, all killed at once, 4 times").await;
    assert!(tally.acknowledged as u64 >= 9 * SOME, "{tally:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_works_while_its_members_restart_in_turn() {
    let mut cluster = Cluster::start(3, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    for n in (0..3).cycle().take(6 * rounds() as usize) {
        cluster.stop(n);
        clients.progress(SOME, &cluster).await;
        cluster.bring_up(n);
        clients.progress(SOME, &cluster).await;
    }
    clients.check(&cluster, "3 members, restarted in turn").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_has_one_owner_and_goes_on_while_members_and_owners_die() {
    const TURNS: usize = 25;
    let mut cluster = Cluster::start(3, None);
    cluster.leader().await;
    let workers = Workers::start(&cluster).await;
    workers.progress(TURNS).await;
    for _ in 0..rounds() {
        let leader = cluster.leader().await;
        for victim in [leader, other(&cluster, leader)] {
            cluster.kill(victim);
            workers.progress(TURNS).await;
            cluster.bring_up(victim);
            workers.progress(TURNS).await;
        }
    }
    println!("written under the lock: {} times", workers.check());
}

#[requires(last_release)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_the_last_release_become_members_of_this_one_under_load() {
    let mut cluster = Cluster::start_release(3, last_release());
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    for n in 0..3 {
        cluster.stop(n);
        clients.progress(SOME, &cluster).await;
        cluster.bring_up_to_date(n);
        clients.progress(SOME, &cluster).await;
        // The leader is of this release, and then, as long as there is one, of the last release.
        for leader in [n, (n + 1) % 3] {
            cluster.let_lead(leader).await;
            clients.progress(SOME, &cluster).await;
            for asked in 0..3 {
                let refused = cluster.remove_nobody(asked).await;
                assert_eq!(refused, "etcdserver: member not found", "m{asked} asks m{leader}");
            }
        }
        if n < 2 && !cluster.knows_v2(n + 1) {
            let refused = cluster.put_in_v2(n, "early").expect_err("others cannot read this");
            assert!(refused.contains("runs an earlier release of revd"), "{refused}");
        }
    }
    assert_eq!(cluster.put_in_v2(0, "late"), Ok(()), "all members can read it by now");
    let tally = clients.check(&cluster, "3 members of the last release, replaced in turn").await;
    assert!(tally.acknowledged as u64 >= 13 * SOME, "{tally:?}");
}

/// Cuts the network in ways that leave some majority connected, and waits until that goes on.
async fn cut_off(size: usize, name: &str) {
    let network = Network::new(size);
    let cluster = Cluster::start(size, Some(network));
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    let network = cluster.network.as_ref().expect("it has one");
    for _ in 0..rounds() {
        // Cuts off the leader alone, a follower alone, and the leader with as many others as the
        // cluster can spare.
        let leader = cluster.leader().await;
        let minority: Vec<usize> = (0..(size - 1) / 2).map(|n| (leader + n) % size).collect();
        for side in [vec![leader], vec![other(&cluster, leader)], minority] {
            network.split(&side);
            clients.progress(SOME, &cluster).await;
            network.heal();
            clients.progress(SOME, &cluster).await;
        }
        // The leader sends and receives nothing, so it must step down by itself. Then it receives,
        // but what it sends is lost.
        for hears in [false, true] {
            let leader = cluster.leader().await;
            for n in (0..size).filter(|n| *n != leader) {
                if hears { network.cut(leader, n) } else { network.cut(n, leader) }
            }
            clients.progress(SOME, &cluster).await;
            network.heal();
            clients.progress(SOME, &cluster).await;
        }
        // Two followers cannot reach each other. That must not matter to anybody.
        let leader = cluster.leader().await;
        let (one, two) = ((leader + 1) % size, (leader + 2) % size);
        network.cut(one, two);
        network.cut(two, one);
        clients.progress(SOME, &cluster).await;
        network.heal();
        // No member can reach another, so nothing is acknowledged that could be lost.
        (0..size).for_each(|n| network.split(&[n]));
        network.heal();
        clients.progress(SOME, &cluster).await;
    }
    clients.check(&cluster, name).await;
}

#[requires(ip, network_namespaces)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_lose_nothing_when_cut_off_from_each_other() {
    cut_off(3, "3 members, cut off").await;
}

#[requires(ip, network_namespaces)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_lose_nothing_when_cut_off_from_each_other() {
    cut_off(5, "5 members, cut off").await;
}

/// The system sends lost bytes again after ever longer pauses. A connection that is kept for that
/// stays silent long after the network is back.
#[requires(ip, network_namespaces)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_through_a_silent_network_are_given_up() {
    let network = Network::new(3);
    let cluster = Cluster::start(3, Some(network));
    cluster.leader().await;
    let network = cluster.network.as_ref().expect("it has one");
    let (before, start) = (cluster.broken_streams(), Instant::now());
    (0..3).for_each(|n| network.split(&[n]));
    while cluster.broken_streams() == before {
        assert!(start.elapsed() < PATIENCE, "nobody gives up; {}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    network.heal();
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    clients.check(&cluster, "3 members, silent").await;
}

#[requires(ext4, loop_devices)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_survives_the_full_disk_of_one_member() {
    let dir = support::scratch();
    let disk = SmallDisk::new(dir.path(), 300);
    let cluster = Cluster::start_on(3, None, Some(disk.data()));
    let clients = Clients::start(&cluster, seed());
    clients.progress(SOME, &cluster).await;
    for leads in [false, true] {
        cluster.let_lead(usize::from(!leads)).await;
        disk.fill();
        // The member that has no room raises the alarm. From then on, no member accepts growth.
        let written = clients.write_until_refused(&cluster).await;
        let start = Instant::now();
        while !cluster.has_space_alarm().await {
            assert!(start.elapsed() < cluster::PATIENCE, "no alarm; {}", cluster.logs());
        }
        let role = if leads { "the leader" } else { "a follower" };
        println!("full disk of {role}: refused after {written} large values, and alarm");
        disk.empty();
        let (start, before) = (Instant::now(), clients.acknowledged());
        while clients.acknowledged() < before + SOME {
            cluster.clear_space_alarm().await;
            assert!(start.elapsed() < cluster::PATIENCE, "no growth; {}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    clients.check(&cluster, "3 members, one with a full disk").await;
}
