//! etcd's robustness checker: its traffic runs through etcd's Go client while a cluster has a
//! fault, and its model validates the history. The Go part is `tests/etcds/newest/robustness`.
//! `docs/internals/testing.md` lists the environment variables.

pub(crate) mod links;
mod plan;
mod round;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use revd_requires::requires;

use crate::faults::{seed, variable};
use plan::{Fault, LONG_CALL_TIMEOUT, Plan, Variant};

#[requires(newest_etcd)]
#[test]
fn a_history_of_etcds_traffic_is_valid_after_a_stall_a_partition_and_a_crash() {
    let rounds = [
        // This outlasts the server's request timeout of 7 s, and the calls outlast the fault. So
        // the leader ends proposed writes with an error, and the client decides whether to retry.
        (Fault::PauseFollowers, 9, Variant::Plain, "etcd-put"),
        (Fault::IsolateLeader, 3, Variant::TlsAndUsers, "kubernetes"),
        (Fault::IsolateReplica, 4, Variant::ReadReplicas, "kubernetes"),
        (Fault::KillLeader, 1, Variant::Proxy, "etcd-put-delete-lease"),
    ];
    let plans = rounds.map(|(fault, seconds, variant, traffic)| Plan {
        name: format!("{fault:?}"),
        fault,
        duration: Duration::from_secs(seconds),
        variant,
        traffic,
        call_timeout: LONG_CALL_TIMEOUT,
    });
    assert_eq!(count_failures(&plans, 2), 0, "rounds have failed");
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long robustness"]
fn a_history_of_etcds_traffic_is_valid_after_random_faults() {
    let (first, rounds) = (seed(), variable("REVD_ROBUSTNESS_ROUNDS").unwrap_or(200));
    let jobs = variable("REVD_ROBUSTNESS_JOBS").unwrap_or(4);
    assert!(rounds > 0 && jobs > 0, "the numbers of rounds and jobs must be positive");
    // A leader that lacks CPU time does not batch, so those rounds run one at a time.
    let (batching, others): (Vec<_>, Vec<_>) =
        (first..first + rounds).map(Plan::draw).partition(|it| it.variant == Variant::Batching);
    let failures = count_failures(&others, jobs) + count_failures(&batching, 1);
    println!("{failures} of {rounds} rounds failed");
    assert_eq!(failures, 0, "repeat one with its SEED and REVD_ROBUSTNESS_ROUNDS=1");
}

/// Runs all rounds, `jobs` at a time.
fn count_failures(plans: &[Plan], jobs: u64) -> usize {
    let (next, failures) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(plan) = plans.get(next.fetch_add(1, Ordering::Relaxed)) {
            failures.fetch_add(usize::from(!round::passes(plan)), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| (0..jobs).for_each(|_| _ = scope.spawn(work)));
    failures.into_inner()
}
