//! Fault injection on clusters of real processes: members are killed, frozen, partitioned, or
//! restarted one by one. Clients record their operations. Afterwards no acknowledged write may be
//! lost, and the history must be linearizable. [`matrix`] has the faults that last.
//!
//! `SEED` determines what the clients do; the timing of the faults depends on the machine.
//! `REVD_FAULT_ROUNDS` repeats the faults of each test.

mod calls;
mod clients;
pub mod cluster;
mod history;
mod locks;
mod matrix;
mod network;

use std::time::{Duration, Instant};

use revd_requires::requires;

use crate::support::cluster::WAIT_TIMEOUT;
use clients::Clients;
use cluster::Cluster;
use locks::Workers;
use network::Network;

use crate::support::etcds::last_release;

/// The number of writes that must succeed during a fault, and after it, to show progress.
const PROGRESS_WRITES: u64 = 150;

pub fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

pub fn seed() -> u64 {
    let any = || std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64;
    let seed = variable("SEED").unwrap_or_else(any);
    println!("SEED={seed}");
    seed
}

fn rounds() -> u64 {
    variable("REVD_FAULT_ROUNDS").unwrap_or(1)
}

/// A member other than `n`.
fn other(cluster: &Cluster, n: usize) -> usize {
    (n + 1) % cluster.size()
}

/// Kills and freezes first a leader, then a follower. The cluster must keep accepting writes.
async fn kill_and_freeze(size: usize, name: &str) {
    let mut cluster = Cluster::start(size, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(PROGRESS_WRITES, &cluster).await;
    for _ in 0..rounds() {
        for leads in [true, false] {
            let leader = cluster.leader().await;
            let victim = if leads { leader } else { other(&cluster, leader) };
            cluster.kill(victim);
            clients.progress(PROGRESS_WRITES, &cluster).await;
            cluster.start_member(victim);
            clients.progress(PROGRESS_WRITES, &cluster).await;

            let leader = cluster.leader().await;
            let victim = if leads { leader } else { other(&cluster, leader) };
            cluster.freeze(victim);
            clients.progress(PROGRESS_WRITES, &cluster).await;
            // The resumed member may still consider itself the leader.
            cluster.thaw(victim);
            clients.progress(PROGRESS_WRITES, &cluster).await;
        }
    }
    let tally = clients.check(&cluster, name).await;
    assert!(tally.acknowledged as u64 >= 9 * PROGRESS_WRITES * rounds(), "{tally:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: cargo xtask full"]
async fn three_members_lose_nothing_when_killed_and_frozen() {
    kill_and_freeze(3, "3 members, killed and frozen").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: cargo xtask full"]
async fn five_members_lose_nothing_when_killed_and_frozen() {
    kill_and_freeze(5, "5 members, killed and frozen").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: cargo xtask full"]
async fn nothing_is_lost_when_all_members_are_killed_at_once() {
    let mut cluster = Cluster::start(3, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    for _ in 0..4 * rounds() {
        clients.progress(2 * PROGRESS_WRITES, &cluster).await;
        cluster.kill_all();
        (0..cluster.size()).for_each(|n| cluster.start_member(n));
    }
    clients.progress(PROGRESS_WRITES, &cluster).await;
    let tally = clients.check(&cluster, "3 members, all killed at once, 4 times").await;
    assert!(tally.acknowledged as u64 >= 9 * PROGRESS_WRITES, "{tally:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: cargo xtask full"]
async fn a_cluster_works_while_its_members_restart_in_turn() {
    let mut cluster = Cluster::start(3, None);
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(PROGRESS_WRITES, &cluster).await;
    for n in (0..3).cycle().take(6 * rounds() as usize) {
        cluster.stop(n);
        clients.progress(PROGRESS_WRITES, &cluster).await;
        cluster.start_member(n);
        clients.progress(PROGRESS_WRITES, &cluster).await;
    }
    clients.check(&cluster, "3 members, restarted in turn").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full tier: cargo xtask full"]
async fn a_lock_stays_exclusive_and_live_while_members_and_holders_die() {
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
            cluster.start_member(victim);
            workers.progress(TURNS).await;
        }
    }
    println!("written under the lock: {} times", workers.check());
}

#[requires(last_release)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_from_the_last_release_works_under_load() {
    let mut cluster = Cluster::start_release(3, last_release());
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(PROGRESS_WRITES, &cluster).await;
    for n in 0..3 {
        cluster.stop(n);
        clients.progress(PROGRESS_WRITES, &cluster).await;
        cluster.start_upgraded(n);
        clients.progress(PROGRESS_WRITES, &cluster).await;
        // The leader runs this release first, and then the last release while a member still has
        // it.
        for leader in [n, (n + 1) % 3] {
            cluster.let_lead(leader).await;
            clients.progress(PROGRESS_WRITES, &cluster).await;
            for asked in 0..3 {
                let rejected = cluster.remove_unknown_member(asked).await;
                assert_eq!(
                    rejected, "etcdserver: member not found",
                    "m{asked} forwards to m{leader}"
                );
            }
        }
    }
    let tally = clients.check(&cluster, "3 members of the last release, replaced in turn").await;
    assert!(tally.acknowledged as u64 >= 13 * PROGRESS_WRITES, "{tally:?}");
}

/// Creates partitions that leave a majority connected, and waits for progress in each.
async fn cut_off(size: usize, name: &str) {
    let network = Network::new(size);
    let cluster = Cluster::start(size, Some(network));
    cluster.leader().await;
    let clients = Clients::start(&cluster, seed());
    clients.progress(PROGRESS_WRITES, &cluster).await;
    let network = cluster.network.as_ref().expect("it has one");
    for _ in 0..rounds() {
        // Isolates the leader, then a follower, then the largest minority that includes the leader.
        let leader = cluster.leader().await;
        let minority: Vec<usize> = (0..(size - 1) / 2).map(|n| (leader + n) % size).collect();
        for side in [vec![leader], vec![other(&cluster, leader)], minority] {
            network.split(&side);
            clients.progress(PROGRESS_WRITES, &cluster).await;
            network.heal();
            clients.progress(PROGRESS_WRITES, &cluster).await;
        }
        // One-way partitions. First the leader can send but not receive, so it must step down by
        // itself. Then it can receive but not send.
        for hears in [false, true] {
            let leader = cluster.leader().await;
            for n in (0..size).filter(|n| *n != leader) {
                if hears { network.cut(leader, n) } else { network.cut(n, leader) }
            }
            clients.progress(PROGRESS_WRITES, &cluster).await;
            network.heal();
            clients.progress(PROGRESS_WRITES, &cluster).await;
        }
        // Two followers cannot reach each other, which must not affect clients.
        let leader = cluster.leader().await;
        let (one, two) = ((leader + 1) % size, (leader + 2) % size);
        network.cut(one, two);
        network.cut(two, one);
        clients.progress(PROGRESS_WRITES, &cluster).await;
        network.heal();
        // No member can reach another, so nothing is acknowledged that could be lost.
        (0..size).for_each(|n| network.split(&[n]));
        network.heal();
        clients.progress(PROGRESS_WRITES, &cluster).await;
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

/// TCP retransmits with exponential backoff. A member that kept such a connection would stay silent
/// long after the network has recovered.
#[requires(ip, network_namespaces)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_connections_through_a_silent_network_are_closed() {
    let network = Network::new(3);
    let cluster = Cluster::start(3, Some(network));
    cluster.leader().await;
    let network = cluster.network.as_ref().expect("it has one");
    let (before, start) = (cluster.broken_streams(), Instant::now());
    (0..3).for_each(|n| network.split(&[n]));
    while cluster.broken_streams() == before {
        assert!(start.elapsed() < WAIT_TIMEOUT, "no stream has closed; {}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    network.heal();
    let clients = Clients::start(&cluster, seed());
    clients.progress(PROGRESS_WRITES, &cluster).await;
    clients.check(&cluster, "3 members, silent").await;
}
