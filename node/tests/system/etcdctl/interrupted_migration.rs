//! Fault injection for live migration: kills a revd or etcd member at a random moment of the
//! cutover. No acknowledged write may be lost or applied twice.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_client::Keys;
use revd_requires::requires;
use revd_sim::Chance;

use super::live_migration::{Seen, client, follow, start, watch};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;
use crate::support::writers::{Work, Writers};

const WRITERS: usize = 6;

/// The number of puts before the cutover, and again after it.
const PUTS: usize = 60;

/// The latest kill, in ms after the command starts. Most cutovers finish within this time.
const KILL_DELAY_MS_MAX: u64 = 250;

/// The process to kill.
#[derive(Clone, Copy, Debug)]
enum Victim {
    /// revd's leader, which runs the migration.
    Leader,
    /// A revd follower.
    Member,
    /// The etcd member that revd's leader replicates from.
    Source,
    /// The leader of etcd.
    SourceLeader,
}

/// Puts increasing numbers until it is stopped, without retrying. Returns the key, and the revision
/// of each put that was acknowledged.
async fn write(n: usize, urls: Vec<String>, work: Arc<Work>) -> (String, Vec<Option<i64>>) {
    let (client, key, mut tried) = (client(&urls).await, format!("w/{n}"), Vec::new());
    while work.is_running() {
        let revision = client.put(key.clone(), tried.len().to_string()).await.ok();
        revision.inspect(|_| work.record_put());
        tried.push(revision);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (key, tried)
}

/// Runs `revctl take-over` until it succeeds. Returns the output of each attempt.
async fn take_over_with_retry(urls: Vec<String>) -> Vec<String> {
    let (begun, mut printed) = (Instant::now(), Vec::new());
    loop {
        let endpoints = format!("--endpoints={}", urls.join(","));
        let run = move || {
            let mut command = crate::support::revctl();
            command.args(["take-over", &endpoints]).stdin(Stdio::null()).output().unwrap()
        };
        let output = tokio::task::spawn_blocking(run).await.unwrap();
        let text = [output.stdout, output.stderr].concat();
        printed.push(String::from_utf8(text).unwrap());
        if output.status.success() {
            return printed;
        }
        assert!(begun.elapsed() < WAIT_TIMEOUT, "{printed:#?}");
    }
}

/// Compares the attempted writes with the watch history, including their order.
fn check(written: &[(String, Vec<Option<i64>>)], seen: &[Seen]) {
    let mut found = BTreeMap::new();
    for (revision, key, value) in seen {
        let twice = found.insert((key, value.parse::<usize>().unwrap()), *revision);
        assert_eq!(twice, None, "put {value} of {key} was carried out twice");
    }
    for (key, tried) in written {
        for (value, acknowledged) in tried.iter().enumerate() {
            let there = found.remove(&(key, value));
            if acknowledged.is_some() {
                assert_eq!(there, *acknowledged, "put {value} of {key}");
            }
        }
        assert!(tried.iter().flatten().is_sorted(), "{key}: {tried:?}");
    }
    assert!(found.is_empty(), "no client wrote {found:?}");
}

async fn round(release: Release, victim: Victim, rng: &mut Chance) {
    let mut etcd = start(release.program("etcd"), &[]).await;
    let mut revd = follow(&etcd, &[]).await;
    let revd_urls = revd.client_urls();
    let writers = Writers::start(WRITERS, |n, work| write(n, revd_urls.clone(), work));
    writers.until(PUTS).await;

    let cluster = match victim {
        Victim::Leader | Victim::Member => &mut revd,
        Victim::Source | Victim::SourceLeader => &mut etcd,
    };
    let n = match victim {
        Victim::Leader | Victim::SourceLeader => cluster.leader().await,
        Victim::Member => (cluster.leader().await + 1) % 3,
        // The endpoints are tried in order.
        Victim::Source => 0,
    };
    let moment = Duration::from_millis(rng.below(KILL_DELAY_MS_MAX));
    let changed = tokio::spawn(take_over_with_retry(revd_urls.clone()));
    tokio::time::sleep(moment).await;
    cluster.kill(n);
    cluster.start_member(n);
    let printed = changed.await.unwrap();
    println!("{release:?}, {victim:?} after {moment:?}: {printed:?}");

    writers.until_more(PUTS).await;
    let written = writers.stop().await;
    let here = client(&revd_urls).await;
    here.put("w/last", "").await.unwrap();
    check(&written, &watch(revd_urls, 1).await);

    let last = client(&etcd.client_urls()).await.list(Keys::prefix("w/")).await.unwrap().revision;
    let (ours, theirs) = (revd.hashes(last).await, etcd.hashes(last).await);
    assert_eq!(ours, theirs, "the same history up to the change");
    assert_eq!(ours, [ours[0]; 3]);
}

/// A round takes at least 10 s.
#[requires(etcd, newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_lost_when_any_member_is_killed_during_cutover() {
    let number = |name| std::env::var(name).ok().map(|n| n.parse::<u64>().expect("a number"));
    let any = || std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_micros() as u64;
    let seed = number("SEED").unwrap_or_else(any);
    let rounds = number("REVD_CHANGE_ROUNDS").unwrap_or(4);
    println!("SEED={seed} rounds={rounds}");
    let mut rng = Chance::new(seed);
    let victims = [Victim::Leader, Victim::Source, Victim::Member, Victim::SourceLeader];
    let first = rng.below(4);
    for n in first..first + rounds {
        let release = rng.pick(&[Release::Debian, Release::Newest]);
        round(release, victims[n as usize % 4], &mut rng).await;
    }
}
