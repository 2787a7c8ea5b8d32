//! Tests of `check` and `bench`.

use revd_requires::requires;
use serde_json::Value;

use crate::compare;
use crate::concurrency::{Job, assert_is_empty, count};
use crate::deployment::{Deployment, Kind, Plan, REVCTL, text, wait_until};
use crate::terminal::{CTRL_C, Terminal};

/// Returns the exit code and the JSON report.
fn bench(cluster: &Deployment, arguments: &str) -> (i32, Value) {
    let arguments: Vec<_> =
        ["-w", "json", "bench"].into_iter().chain(arguments.split(' ')).collect();
    let output = cluster.revctl(&arguments);
    let report = serde_json::from_slice(&output.stdout);
    (output.status.code().unwrap(), report.unwrap_or_else(|_| panic!("{}", text(&output.stderr))))
}

fn revision(cluster: &Deployment) -> i64 {
    let response: Value =
        serde_json::from_str(&cluster.succeed(&["get", "a", "-w", "json"])).unwrap();
    response["header"]["revision"].as_i64().unwrap()
}

#[test]
fn each_workload_sends_its_requests_and_removes_only_its_own_keys() {
    // The number of revisions includes the deletion of the keys.
    let workloads = [
        ("put --key-size 100 --value-size 0", 41),
        ("range --keys 10", 11),
        ("range --keys 10 --limit 10", 11),
        ("range --keys 10 --limit 3 --consistency s", 11),
        ("txn --puts 7 --keys 9", 41),
        ("watch --watchers 3", 41),
        ("lease", 80),
    ];
    for plan in [Plan::new(Kind::Revd, 1).secure(), Plan::new(Kind::Etcd.or_revd(), 1)] {
        let cluster = plan.start();
        cluster.succeed(&["put", "/revctl-bench/other", "value"]);
        for (workload, revisions) in workloads {
            let before = revision(&cluster);
            let arguments = format!("{workload} --total 40 --clients 5 --connections 2");
            let (code, report) = bench(&cluster, &arguments);
            assert!(code == 0 && report["succeeded"] == 40 && report["failed"] == 0, "{report}");
            assert_eq!(revision(&cluster) - before, revisions, "{workload}");
            let buckets = report["histogram"].as_array().unwrap().iter();
            assert_eq!(buckets.map(|bucket| bucket["count"].as_u64().unwrap()).sum::<u64>(), 40);
            let latencies =
                ["min", "p50", "p99", "max"].map(|it| report["latency_us"][it].as_u64());
            assert!(latencies[0] > Some(0) && latencies.is_sorted(), "{report}");
        }
        assert_eq!(cluster.succeed(&["del", "/revctl-bench/other"]), "1\n");
        assert_is_empty(&cluster);
    }
}

#[test]
fn the_rate_and_the_duration_limit_the_requests() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let (code, report) = bench(&cluster, "put --rate 20 --duration 500ms");
    assert!(code == 0 && report["succeeded"].as_u64().unwrap() <= 10, "{report}");
    let (_, report) = bench(&cluster, "put --rate 20 --total 5");
    assert!(report["succeeded"] == 5 && report["per_second"].as_f64().unwrap() <= 20.0, "{report}");
}

#[test]
fn failed_requests_are_counted_by_cause_and_leave_nothing_behind() {
    let mut plan = Plan::new(Kind::Revd, 1);
    plan.server_flags.push("--max-request-bytes=2000".to_owned());
    let cluster = plan.start();
    for workload in ["put", "lease"] {
        let (code, report) = bench(&cluster, &format!("{workload} --total 20 --value-size 3000"));
        assert!(code == 1 && report["succeeded"] == 0 && report["failed"] == 20, "{report}");
        assert_eq!(report["errors"]["etcdserver: request is too large"], 20, "{report}");
        assert_is_empty(&cluster);
    }
}

#[test]
fn bad_flags_are_rejected_before_anything_is_written() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for (arguments, code) in [
        ("put --clients 0", 1),
        ("put --rate 0", 1),
        ("put --key-size 3", 1),
        ("put --total 1 --duration 1s", 1),
        ("put -w table", 4),
        ("put --duration 0", 128),
        ("put --connections 17", 128),
        ("range --limit 1001", 128),
        ("txn --keys 3", 128),
        ("watch --watchers 100000", 128),
    ] {
        let output = cluster.revctl(&format!("bench {arguments}").split(' ').collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(code), "{arguments}: {}", text(&output.stderr));
    }
    assert_eq!(revision(&cluster), 1);
}

#[test]
fn ctrl_c_ends_the_progress_bar_reports_the_partial_run_and_cleans_up() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for workload in ["put", "lease"] {
        let before = revision(&cluster);
        let arguments = format!("bench {workload} --total 9000 --rate 50");
        let mut terminal = Terminal::revctl(&cluster, &arguments);
        terminal.expect("/9,000");
        wait_until("it writes", || revision(&cluster) > before);
        terminal.type_in(CTRL_C);
        assert_eq!(terminal.exit_code(), 5);
        for line in [" 0 failed", "Throughput:", "p99.9", "Histogram:", "interrupted"] {
            assert!(terminal.screen().contains(line), "{}", terminal.screen());
        }
        assert_is_empty(&cluster);
    }
}

#[test]
fn an_interrupted_check_cleans_up_and_has_no_verdict() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let mut check = Job::start(&cluster, REVCTL, &["check", "perf"]);
    wait_until("it writes", || count(&cluster, "/etcdctl-check-perf/") > 0);
    check.terminate();
    assert_eq!((check.exit_code(), &*check.output()), (Some(5), "Error: interrupted\n"));
    assert_is_empty(&cluster);
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn check_datascale_matches_etcdctl() {
    compare::with(&Plan::new(Kind::Etcd, 1), "datascale.txt");
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn check_perf_gives_a_verdict_that_agrees_with_its_lines() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let output = cluster.revctl(&["check", "perf"]);
    let stdout = text(&output.stdout);
    println!("{stdout}");
    // The verdict itself depends on the machine.
    let [throughput, slowest, deviation, verdict] = stdout.lines().collect::<Vec<_>>()[..] else {
        panic!("{stdout}{}", text(&output.stderr));
    };
    assert!(throughput.ends_with(" writes/s") && slowest.contains("Slowest request took"));
    assert!(deviation.contains("Stddev"));
    let has_passed = [throughput, slowest, deviation].iter().all(|it| it.starts_with("PASS: "));
    let expected = if has_passed { ("PASS", Some(0)) } else { ("FAIL", Some(1)) };
    assert_eq!((verdict, output.status.code()), expected);
    assert!((3..=9002).contains(&revision(&cluster)));
    assert_is_empty(&cluster);
}

#[test]
fn more_keys_than_one_deletion_takes_are_removed() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let (code, _) = bench(&cluster, "txn --puts 100 --keys 25000 --total 250 --value-size 1");
    assert_eq!((code, revision(&cluster)), (0, 1 + 250 + 3));
    assert_is_empty(&cluster);
}
