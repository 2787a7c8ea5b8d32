//! Runs each subcommand at a tiny size, against the `revd` that the tests were built with.

use std::path::Path;
use std::process::Command;

use revd_requires::requires;

const LOADTEST: &str = env!("CARGO_BIN_EXE_loadtest");

/// Checks that the table has a positive number in the row whose name contains `figure`.
fn reports(line: &str, figure: &str) {
    let mut command = Command::new(LOADTEST);
    command.current_dir(Path::new(LOADTEST).with_file_name("")).args(line.split(' '));
    let output = command.args(["--dir", env!("CARGO_TARGET_TMPDIR")]).output().expect("it runs");
    let table = String::from_utf8_lossy(&output.stdout);
    let cell = table.lines().find(|row| row.contains(figure)).and_then(|row| row.split('|').nth(2));
    let value = cell.and_then(|cell| cell.trim().replace(',', "").parse::<f64>().ok());
    assert!(output.status.success() && value > Some(0.0), "{line}: {output:?}");
}

fn compares(line: &str, figure: &str) {
    reports(&format!("{line} --revd ./revd --etcd none"), figure);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn loads_on_one_member_report_their_figures() {
    compares("single --rounds 1 --seconds 1 --starts 1 --clients 1", "JSON 1×1: calls/s");
    compares("crowd --clients 20 --starts 1", "full recovery");
    compares("fairness --rounds 1 --seconds 1 --rate 10", "get beside lists: p99");
    compares("restart --keys 500 --starts 1", "RangeStream: response");
    compares("scale --keys 100 --rounds 1 --seconds 1 --clients 1", "Txn, 100 keys: calls/s");
    compares("watches --rounds 1 --seconds 1 --rate 5 --only fan-out", "events/s");
    compares("leases --leases 100 --ending 0 --idle 1", "renew: calls/s");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn herds_report_their_figures() {
    let herds = "resume large-resume kubernetes proxy deletion expiry stalled scans revocation";
    for herd in herds.split(' ') {
        compares(&format!("herds --scale 0.01 --only {herd}"), &format!("{herd}: slowest renewal"));
    }
    compares("herds --only headers", "events received");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn loads_on_a_cluster_report_their_figures() {
    compares("clusters --rounds 1 --seconds 1 --rows 10×100 --failovers 1 --keys 0", "frozen");
    let sustained = "--rounds 1 --seconds 1 --rows 10×100 --compact-every 1 --failovers 0 --keys 0";
    compares(&format!("clusters {sustained}"), "database in use");
    compares("everyday --rounds 1 --seconds 1 --separate-http kube --nodes 50", "writes: p50");
    compares("everyday --rounds 1 --seconds 1 puts --rate 50 --settle 100ms", "puts: p50");
    compares("everyday --tls failover --times 1 --calm 1s", "from SIGSTOP");
}

#[requires(cgroups)]
#[test]
fn loads_within_limits_report_their_figures() {
    compares("large --keys 200 --starts 1 --seconds 1", "gets: calls/s");
    compares("exhaustion --clients 32 --only watchers,connections", "stalled watchers survived");
    compares("degraded --rounds 1 --seconds 1 --only throttled-cpu", "throttled-cpu: p50");
}

#[requires(newest_etcd, time)]
#[test]
fn operations_report_their_figures() {
    let compaction = "compaction --server ./revd --records 2000 --keys 100 --rate 50 --seconds 1";
    reports(compaction, "compaction, s");
    let etcd = "--revd ./revd --etcd ../newest-etcd/etcd";
    reports(&format!("migration {etcd} --records 100 --seconds 1 --rounds 1"), "after it: s");
    let sizes = "--keys 100 --changes 100 --deleted 100 --rate 50 --rounds 1";
    reports(&format!("recovery --revd ./revd --revctl ./revctl {sizes}"), "undo /app/");
    let tools = "--revctl ./revctl --etcdctl ../newest-etcd/etcdctl";
    compares(&format!("ctl {tools} --keys 100 --runs 1"), "-w json: ms");
}
