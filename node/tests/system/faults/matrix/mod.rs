//! The fault matrix: one member has a lasting fault, and the clients of the healthy majority must
//! be able to continue. Or it has a transient fault, and a client of its own.
//! `docs/internals/testing.md` describes the cases and the variables.

mod case;
mod disruption;
mod events;
mod injection;
mod interruption;
mod probes;
mod report;
mod runner;
mod scenario;

use std::time::{Duration, Instant};

use revd_requires::requires;

use case::Case;
use runner::Suite;

/// The cases of the full tier. They cover every role, every event and every way to inject a fault.
const SAMPLE: [&str; 8] = [
    "disk-hung.follower.transient-14s",
    "disk-hung.leader.transient-4s",
    "disk-hung.leader.restart",
    "disk-full.follower.compaction",
    "disk-failing.leader.alone",
    "cpu-throttled.learner.alone",
    "large-packets-dropped.leader.snapshot",
    "partial-partition.leader.membership",
];

#[requires(ip, nft, strace, ext4, fsfreeze, loop_devices, network_namespaces, bridge_filter)]
#[test]
fn the_healthy_majority_continues_in_a_sample_of_cases() {
    let cases = Vec::from_iter(SAMPLE.map(Case::named));
    runner::run(Suite::Sample, &cases);
}

#[requires(ip, nft, strace, ext4, fsfreeze, loop_devices, network_namespaces, bridge_filter)]
#[test]
#[ignore = "long tier: cargo xtask long faults"]
fn the_healthy_majority_continues_in_every_case() {
    runner::run(Suite::Revd, &Case::selected());
}

#[requires(
    newest_etcd,
    ip,
    nft,
    strace,
    ext4,
    fsfreeze,
    loop_devices,
    network_namespaces,
    bridge_filter
)]
#[test]
#[ignore = "long tier: cargo xtask long faults-etcd"]
fn etcd_is_measured_in_every_case() {
    runner::run(Suite::Etcd, &Case::selected());
}

#[test]
#[ignore = "long tier: cargo xtask long faults-chart"]
fn the_stored_results_make_a_table_and_a_chart() {
    report::write();
}

/// A call that hangs is retried after this time, as a client would retry it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Why an attempt has failed.
type Failure = Box<dyn std::error::Error>;

/// Repeats an attempt until it succeeds. After the timeout, the error names what was `expected`.
async fn retry<T>(
    expected: &str,
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, String> {
    let start = Instant::now();
    loop {
        let failure = match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt()).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => "no response".to_owned(),
        };
        if start.elapsed() >= timeout {
            return Err(format!("expected {expected} within {timeout:?}: {failure}"));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn ensure(condition: bool, otherwise: &str) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(otherwise.into()) }
}
