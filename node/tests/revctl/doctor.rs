//! Tests of `revctl doctor`: healthy clusters, planted problems, missing access, and the bundle.
//!
//! Problems are planted on real servers. A slow disk, clock skew and lag are instead simulated by a
//! proxy that edits the HTTP responses of a real member.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use revd_client::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use revd_client::{Client, Connection, Options};
use revd_requires::requires;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::deployment::{Deployment, Kind, Plan, REVCTL, TIMEOUT, kinds, text, wait_until};
use crate::remedies::paste_all;
use crate::support::certificates::Authority;
use crate::support::etcds::{LONG_TIMEOUTS, Release, last_release};
use crate::support::{self, free_port, system};
use crate::terminal::Terminal;

/// For runs that have to wait until they time out.
const SHORT_TIMEOUTS: [&str; 2] = ["--dial-timeout=1s", "--command-timeout=1s"];

/// Runs `doctor`, and checks that its exit code matches its report.
fn examine_with(cluster: &Deployment, flags: [&str; 2]) -> Value {
    let output = cluster.revctl(&["doctor", "-w", "json", flags[0], flags[1]]);
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", text(&output.stderr)));
    let codes = json!({ "passed": 0, "skipped": 10, "warning": 11, "critical": 12 });
    assert_eq!(codes[report["result"].as_str().unwrap()], output.status.code().unwrap());
    report
}

fn examine(cluster: &Deployment) -> Value {
    examine_with(cluster, LONG_TIMEOUTS)
}

/// Whether the findings are exactly these. Each is given by a part of
/// `SEVERITY CHECK: PROBLEM: EVIDENCE`.
fn has_findings(report: &Value, expected: &[&str]) -> bool {
    let findings = report["findings"].as_array().unwrap();
    let matches = |(finding, part): (&Value, &&str)| {
        let [severity, check, problem, evidence, remedy] =
            ["severity", "check", "problem", "evidence", "remedy"]
                .map(|name| finding[name].as_str().unwrap());
        assert!(remedy.contains('`'), "no command in {finding}");
        format!("{severity} {check}: {problem}: {evidence}").contains(part)
    };
    findings.len() == expected.len() && findings.iter().zip(expected).all(matches)
}

#[track_caller]
fn assert_findings(report: &Value, expected: &[&str]) {
    assert!(has_findings(report, expected), "expected {expected:?} in {report:#}");
}

/// Repeats short examinations until the cluster has noticed a change.
#[track_caller]
fn await_findings(cluster: &Deployment, expected: &[&str]) -> Value {
    let deadline = std::time::Instant::now() + TIMEOUT;
    loop {
        let report = examine_with(cluster, SHORT_TIMEOUTS);
        if has_findings(&report, expected) {
            return report;
        }
        assert!(std::time::Instant::now() < deadline, "expected {expected:?} in {report:#}");
    }
}

#[track_caller]
fn assert_healthy(cluster: &Deployment) {
    let report = examine(cluster);
    assert_eq!(report["result"], "passed", "{report:#}");
}

#[track_caller]
fn assert_skipped(report: &Value, check: &str, reason: &str) {
    let is_it =
        |skip: &Value| skip["check"] == check && skip["reason"].as_str().unwrap().contains(reason);
    assert_eq!(report["checks"][check], "skipped", "{report:#}");
    assert!(report["skipped"].as_array().unwrap().iter().any(is_it), "{report:#}");
}

fn set(cluster: &mut Deployment, variable: &'static str, value: Option<&str>) {
    cluster.variables.retain(|(name, _)| *name != variable);
    cluster.variables.extend(value.map(|value| (variable, value.to_owned())));
}

fn restart(cluster: &mut Deployment, member: usize) {
    cluster.kill_member(member);
    cluster.start_member(member);
    cluster.wait_for_member(member);
}

/// For what etcdctl cannot do, or only slowly.
pub fn with_client<T>(cluster: &Deployment, work: impl AsyncFnOnce(Client<Connection>) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let connection = Connection::open(Options::new(&cluster.endpoints)).await.unwrap();
        work(Client::new(connection).with_call_timeout(TIMEOUT)).await
    })
}

/// Starts a cluster whose members run these programs.
fn start_programs(programs: &[&Path]) -> Deployment {
    let mut cluster = Plan::new(Kind::Etcd, 0).start();
    cluster.plan = Plan::new(Kind::Etcd, programs.len());
    for (n, program) in programs.iter().enumerate() {
        cluster.endpoints.push(format!("http://127.0.0.1:{}", cluster.plan.ports[n].0));
        cluster.members.push(None);
        cluster.start_program(n, program, &format!("m{n}"));
    }
    (0..programs.len()).for_each(|member| cluster.wait_for_member(member));
    let first = cluster.endpoints[0].clone();
    set(&mut cluster, "ETCDCTL_ENDPOINTS", Some(&first));
    cluster
}

/// Starts a proxy for a local port, and returns its URL. It passes gRPC through, and edits each
/// line of an HTTP/1 response.
fn proxy(port: u16, edit: fn(&str) -> String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay(client, port, edit));
        }
    });
    url
}

fn relay(mut client: TcpStream, port: u16, edit: fn(&str) -> String) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte)?;
        head.extend(byte);
    }
    if head.starts_with(b"GET ") {
        // An HTTP/1.0 response has no chunks, and ends with the connection.
        server.write_all(text(&head).replace("HTTP/1.1", "HTTP/1.0").as_bytes())?;
        let response = std::io::read_to_string(server)?;
        let lines = response.lines().filter(|it| !it.to_lowercase().starts_with("content-length"));
        return client
            .write_all(lines.map(|line| edit(line) + "\n").collect::<String>().as_bytes());
    }
    server.write_all(&head)?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    let _ = std::io::copy(&mut client, &mut server);
    server.shutdown(Shutdown::Both)
}

/// Makes the client reach the first member through a proxy.
fn edit_first_member(cluster: &mut Deployment, edit: fn(&str) -> String) {
    let mut endpoints = cluster.endpoints.clone();
    endpoints[0] = proxy(cluster.plan.ports[0].0, edit);
    set(cluster, "ETCDCTL_ENDPOINTS", Some(&endpoints.join(",")));
}

#[test]
fn a_single_member_on_loopback_is_healthy_and_is_not_written_to() {
    for kind in kinds() {
        let cluster = Plan::new(kind, 1).start();
        let index = || with_client(&cluster, async |it| it.status().await.unwrap().raft_index);
        // A new member also commits the cluster's version, at a time of its own.
        wait_until("an examination adds no Raft entry", || {
            let before = index();
            assert_healthy(&cluster);
            index() == before
        });
        // etcd cannot reload its configuration.
        let (passed, others) = if kind == Kind::Revd { (10, 5) } else { (9, 6) };
        let summary = format!(
            "No problems found. Members: 1 of 1 examined. \
             Checks: {passed} passed, 0 failed, 0 skipped, {others} not applicable.\n"
        );
        let output = cluster.revctl(&["doctor", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]]);
        assert_eq!(text(&output.stdout), summary);
        assert_eq!(cluster.revctl(&["doctor", "-w", "table"]).status.code(), Some(4));
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_loaded_cluster_is_healthy_until_members_fail() {
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 3).start();
        let first = cluster.endpoints[0].clone();
        set(&mut cluster, "ETCDCTL_ENDPOINTS", Some(&first));
        let is_done = AtomicBool::new(false);
        let reports = std::thread::scope(|scope| {
            scope.spawn(|| {
                with_client(&cluster, async |client| {
                    for n in (0..5000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                        client.put(format!("key{}", n % 50), "value").await.unwrap();
                    }
                });
            });
            let reports = [(); 3].map(|()| examine(&cluster));
            is_done.store(true, Ordering::Relaxed);
            reports
        });
        for report in reports {
            assert_eq!(report["result"], "passed", "{report:#}");
            assert_eq!(report["members"].as_array().unwrap().len(), 3);
        }

        let expected = ["warning members: m2 is unreachable", "2 of 3 voters work"];
        cluster.signal(2, Signal::STOP);
        // Its peers keep their connections, so it does not count as down.
        assert_skipped(&await_findings(&cluster, &expected[..1]), "disk", "does not respond");
        cluster.kill_member(2);
        await_findings(&cluster, &expected);
        cluster.kill_member(1);
        await_findings(&cluster, &["critical quorum", "m1 is unreachable", "m2 is unreachable"]);
        cluster.kill_member(0);
        let report = await_findings(&cluster, &["critical members"]);
        let checks = report["checks"].as_object().unwrap();
        assert!(checks.values().all(|it| it == "skipped" || it == "critical"), "{report:#}");
    }
}

#[test]
fn a_secure_cluster_is_healthy_and_missing_access_skips_checks() {
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 3).secure().start();
        assert_healthy(&cluster);
        cluster.succeed(&["user", "add", "ada:lovelace"]);
        for (user, reason) in [(Some("ada:lovelace"), "role root"), (None, "it needs")] {
            set(&mut cluster, "ETCDCTL_USER", user);
            let report = examine(&cluster);
            assert_findings(&report, &[]);
            assert_skipped(&report, "hashes", reason);
            assert_eq!(report["checks"]["quorum"], "passed");
        }
        let doctor = ["doctor", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]];
        let printed = text(&cluster.revctl(&doctor).stdout);
        assert!(printed.contains("is incomplete") && !printed.contains("No problems"), "{printed}");
        set(&mut cluster, "ETCDCTL_USER", Some("ada:wrong"));
        let rejected = cluster.revctl(&doctor);
        assert_eq!((rejected.status.code(), text(&rejected.stdout).as_str()), (Some(2), ""));
        assert!(text(&rejected.stderr).contains("invalid user ID or password"));
        // At etcd, the login needs a quorum too.
        set(&mut cluster, "ETCDCTL_USER", Some("root:secret"));
        (1..3).for_each(|member| cluster.kill_member(member));
        await_findings(&cluster, &["critical quorum", "is unreachable", "is unreachable"]);
    }
}

#[requires(newest_etcd, etcd)]
#[test]
fn etcd_3_4_is_healthy_also_when_it_is_fully_compacted() {
    let etcd = Release::Debian.program("etcd");
    let cluster = start_programs(&[&etcd, &etcd, &etcd]);
    cluster.succeed(&["put", "key", "value"]);
    assert_healthy(&cluster);
    cluster.succeed(&["compaction", "--physical", "2"]);
    assert_healthy(&cluster);
}

#[requires(newest_etcd, last_release)]
#[test]
fn mixed_versions_are_named() {
    let revd = Path::new(env!("CARGO_BIN_EXE_revd"));
    let cluster = start_programs(&[revd, revd, &last_release()]);
    let report = examine(&cluster);
    assert_findings(&report, &["warning versions"]);
    paste_all(&cluster, &report);
    assert_findings(
        &report,
        &[&format!("m2 runs revd {}", revd_server::internal::PREVIOUS_RELEASE)],
    );
}

#[test]
fn unstarted_members_and_other_clusters_are_named() {
    let (mut cluster, other) = (Plan::new(Kind::Revd, 1).start(), Plan::new(Kind::Revd, 1).start());
    let peer = format!("--peer-urls=http://127.0.0.1:{}", free_port());
    cluster.succeed(&["member", "add", "new", "--learner", &peer]);
    let endpoints = format!("{0},{0},{1}", cluster.endpoints[0], other.endpoints[0]);
    set(&mut cluster, "ETCDCTL_ENDPOINTS", Some(&endpoints));
    let report = examine(&cluster);
    assert_findings(&report, &["has never started", "belongs to another cluster"]);
    paste_all(&cluster, &report);
    assert_findings(&examine(&cluster), &["belongs to another cluster"]);
}

#[test]
fn another_cluster_that_denies_its_status_is_not_taken_for_a_diverged_member() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    let other = Plan { has_users: true, ..Plan::new(Kind::Revd, 1) }.start();
    for _ in 0..10 {
        cluster.succeed(&["put", "key", "value"]);
    }
    let endpoints = format!("{},{}", cluster.endpoints[0], other.endpoints[0]);
    set(&mut cluster, "ETCDCTL_ENDPOINTS", Some(&endpoints));
    let report = examine(&cluster);
    assert_findings(&report, &[]);
    assert!(report["skipped"].to_string().contains("not in the member list"), "{report:#}");
}

#[test]
fn growing_history_is_named_and_then_the_quota_and_the_alarms() {
    for kind in kinds() {
        let mut plan = Plan::new(kind, 1);
        plan.server_flags.push("--quota-backend-bytes=8000000".to_owned());
        let cluster = plan.start();
        // The reported size lags behind the writes, so it cannot tell when to stop.
        let fill = |puts: usize| {
            with_client(&cluster, async |client| {
                for _ in 0..puts {
                    if client.put("key", vec![b'x'; 100_000]).await.is_ok() {
                        // etcd checks its quota against committed batches. `hash` forces a commit.
                        client.hash().await.unwrap();
                    }
                }
            });
        };
        let history = "warning compaction: the history was never compacted";
        fill(25);
        await_findings(&cluster, &[history]);
        fill(40);
        await_findings(&cluster, &["quota: m0 has used", history]);
        fill(25);
        let findings = ["critical alarms: the NOSPACE", "quota: m0 has used", history];
        let mut report = await_findings(&cluster, &findings);

        // The first remedy ends the other findings too.
        report["findings"].as_array_mut().unwrap().truncate(1);
        paste_all(&cluster, &report);
        await_findings(&cluster, &[]);

        with_client(&cluster, async |client| {
            let id = client.status().await.unwrap().header.unwrap().member_id;
            client.alarm(AlarmAction::Activate, id, AlarmType::Corrupt).await.unwrap();
        });
        let report = examine(&cluster);
        assert_findings(&report, &["critical alarms: the CORRUPT"]);
        assert_findings(&report, &["raised for m0"]);
        paste_all(&cluster, &report);
        assert_findings(&examine(&cluster), &["critical alarms: the CORRUPT"]);
    }
}

#[test]
fn hashes_are_compared_after_a_compaction_and_a_restart() {
    let mut cluster = Plan::new(Kind::Revd, 2).start();
    cluster.succeed(&["put", "key", "old"]);
    cluster.succeed(&["put", "key", "new"]);
    cluster.succeed(&["compact", "3", "--physical"]);
    // After a kill, the member would repeat the compaction, and cache its hash again.
    cluster.wait_for_member(1);
    cluster.members[1].take().unwrap().stop(Signal::TERM).unwrap();
    restart(&mut cluster, 1);
    assert_eq!(examine(&cluster)["checks"]["hashes"], "passed");
}

/// Only with etcd, because revd detects a changed file by its checksums, and repairs it.
#[requires(newest_etcd)]
#[test]
fn a_diverged_member_is_named() {
    let mut cluster = Plan::new(Kind::Etcd, 3).start();
    cluster.succeed(&["put", "key", "original"]);
    cluster.wait_for_member(2);
    cluster.members[2].take().unwrap().stop(Signal::TERM).unwrap();
    let path = cluster.dir().join("m2/member/snap/db");
    let mut bytes = std::fs::read(&path).unwrap();
    while let Some(start) = bytes.windows(8).position(|window| window == b"original") {
        bytes[start] = b'O';
    }
    std::fs::write(&path, bytes).unwrap();
    restart(&mut cluster, 2);
    let report = examine(&cluster);
    assert_findings(&report, &["critical hashes: the data of m2 has diverged"]);
    cluster.kill_member(2);
    paste_all(&cluster, &report);
    std::fs::remove_dir_all(cluster.dir().join("m2")).unwrap();
    cluster.plan.server_flags.push("--initial-cluster-state=existing".to_owned());
    restart(&mut cluster, 2);
    await_findings(&cluster, &[]);
}

#[test]
fn an_expiring_certificate_is_named() {
    for (kind, days, severity) in
        [(Kind::Revd, 20, "warning"), (Kind::Etcd.or_revd(), 3, "critical")]
    {
        let mut cluster = Plan { has_tls: true, ..Plan::new(kind, 1) }.start();
        // These replace the deployment's files.
        let authority = Authority::new(cluster.dir(), "ca");
        let end = SystemTime::now() + Duration::from_secs((days * 24 + 12) * 3600);
        authority.issue_with("server", |about| about.not_after = end.into());
        authority.issue("client");
        restart(&mut cluster, 0);
        let expected = format!(
            "{severity} certificates: a certificate of m0 expires soon: {days} days left for https"
        );
        assert_findings(&examine(&cluster), &[&expected]);
    }
}

#[test]
fn a_slow_disk_clock_skew_and_lag_are_named_and_missing_metrics_skip_checks() {
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 3).start();
        edit_first_member(&mut cluster, str::to_owned);
        assert_healthy(&cluster);

        edit_first_member(&mut cluster, |line| {
            let last = "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}";
            if line.starts_with(last) { format!("{last} 1000") } else { line.to_owned() }
        });
        assert_findings(&examine(&cluster), &["warning disk: the disk of m0 is slow"]);

        edit_first_member(&mut cluster, |line| match line.to_lowercase().starts_with("date:") {
            true => (jiff::Timestamp::now() + Duration::from_secs(45))
                .strftime("Date: %a, %d %b %Y %H:%M:%S GMT")
                .to_string(),
            false => line.to_owned(),
        });
        assert_findings(&examine(&cluster), &["warning clocks: the clocks of the members differ"]);

        edit_first_member(&mut cluster, |line| line.replace("200 OK", "404 Not Found"));
        let report = examine(&cluster);
        assert_findings(&report, &[]);
        assert_skipped(&report, "disk", "/metrics responds with 404");
        assert_skipped(&report, "clocks", "/version responds with 404");
        assert_eq!(report["checks"]["hashes"], "passed");

        // Without credentials, the applied index comes from the metrics.
        cluster.succeed(&["user", "add", "root:secret"]);
        cluster.succeed(&["auth", "enable"]);
        edit_first_member(&mut cluster, |line| {
            let name = "etcd_server_proposals_applied_total";
            if line.starts_with(name) { format!("{name} 1") } else { line.to_owned() }
        });
        let report = await_findings(&cluster, &["lags behind: it has applied entry 1,"]);
        assert!(report.to_string().contains("endpoint status -w table --user root`"), "{report}");
    }
}

/// Reruns the current test in a network namespace of its own, which nothing else can reach. Returns
/// true in the child, which must run the test body.
fn has_own_network() -> bool {
    const MARK: &str = "REVD_TEST_OWN_NETWORK";
    if std::env::var_os(MARK).is_some() {
        system::run("ip", &["link", "set", "lo", "up"]);
        return true;
    }
    let mut command = support::command("unshare");
    command.arg("--net").arg(std::env::current_exe().unwrap()).env(MARK, "yes");
    let output = command
        .args(["--include-ignored", "--exact", std::thread::current().name().unwrap()])
        .output()
        .unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(printed.contains(" 1 passed;"), "{printed}");
    false
}

#[requires(newest_etcd, network_namespaces)]
#[test]
fn a_public_port_is_named_unless_it_needs_a_user_or_a_certificate() {
    if !has_own_network() {
        return;
    }
    for kind in kinds() {
        let start = |scheme: &str| {
            let mut plan = Plan { has_tls: scheme == "https", ..Plan::new(kind, 1) };
            let port = plan.ports[0].0;
            plan.server_flags.push(format!("--listen-client-urls={scheme}://0.0.0.0:{port}"));
            plan.start()
        };
        let mut cluster = start("http");
        assert_findings(&examine(&cluster), &["critical authentication: anyone who can reach"]);
        cluster.succeed(&["user", "add", "root:secret"]);
        cluster.succeed(&["auth", "enable"]);
        set(&mut cluster, "ETCDCTL_USER", Some("root:secret"));
        assert_healthy(&cluster);
        assert_healthy(&start("https"));
    }
}

#[test]
fn credentials_are_not_sent_to_a_member_url_without_tls() {
    let mut cluster = Plan::new(Kind::Revd, 3).secure().start();
    let plain = format!("http://127.0.0.1:{}", free_port());
    cluster.plan.server_flags.extend([
        format!("--listen-client-urls={},{plain}", cluster.endpoints[2]),
        format!("--advertise-client-urls={plain}"),
    ]);
    restart(&mut cluster, 2);
    let first = cluster.endpoints[0].clone();
    set(&mut cluster, "ETCDCTL_ENDPOINTS", Some(&first));
    wait_until("the URL is published", || cluster.succeed(&["member", "list"]).contains(&plain));
    // The member would have served root.
    let report = examine(&cluster);
    assert_skipped(&report, "hashes", &format!("credentials are not sent to {plain}"));
    assert_eq!(report["checks"]["disk"], "passed");
}

/// The name and content of each file in a `.tar.gz` file.
fn unpack(path: &Path) -> Vec<(String, String)> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(path).unwrap()));
    let files = archive.entries().unwrap().map(Result::unwrap);
    files.map(|file| (text(&file.path_bytes()), std::io::read_to_string(file).unwrap())).collect()
}

#[test]
fn the_bundle_is_private_and_has_no_secrets() {
    for kind in kinds() {
        let mut plan = Plan::new(kind, 1).secure();
        let flags = "--initial-cluster-token hush1 --discovery-password=hush2 --discovery-user=u \
                     --max-txn-ops=77";
        plan.server_flags.extend(flags.split(' ').map(str::to_owned));
        let mut cluster = plan.start();
        cluster.succeed(&["put", "hush3", "hush4"]);
        cluster.succeed(&["user", "add", "ada:hush5"]);
        cluster.succeed(&["user", "grant-role", "ada", "root"]);
        set(&mut cluster, "ETCDCTL_USER", Some("ada:hush5"));
        let arguments = ["doctor", "--bundle", "b.tar.gz", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]];
        assert_eq!(cluster.revctl(&arguments).status.code(), Some(0));
        let path = cluster.dir().join("b.tar.gz");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let files = unpack(&path);
        let names = "about.json report.json members.json 1-m0/status.json 1-m0/metrics.txt \
                     1-m0/version.json 1-m0/settings.json";
        let names = Vec::from_iter(names.split(' ').map(|name| format!("doctor/{name}")));
        let (found, content): (Vec<_>, String) = files.iter().cloned().unzip();
        assert_eq!(found, names);
        for part in ["--max-txn-ops=77", "etcd_server_has_leader 1", "raftIndex", "peerURLs"] {
            assert!(content.contains(part), "{part}");
        }
        // `aHVzaD` is how the secrets start in base64, and `$2` how a password hash does.
        for secret in ["hush", "aHVzaD", "$2", "PRIVATE KEY"] {
            assert!(!content.contains(secret), "{secret}");
        }

        let again = cluster.revctl(&arguments);
        assert_eq!(again.status.code(), Some(1));
        assert!(text(&again.stderr).contains("cannot write the bundle b.tar.gz"));
        assert_eq!(unpack(&path), files);

        let mut command = cluster.command(REVCTL);
        let url = cluster.endpoints[0].replace("://", "://ada:hush5@");
        // Credentials in a URL are ignored, and the report names the URL without them.
        command.args(["doctor", "-w", "json"]).args(LONG_TIMEOUTS);
        let output = command.env("ETCDCTL_ENDPOINTS", url).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(text(&output.stdout).contains(&cluster.endpoints[0]));
        assert!(!(text(&output.stdout) + &text(&output.stderr)).contains("hush"));
    }
}

#[test]
fn findings_have_colour_only_on_a_terminal() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    cluster.kill_member(0);
    let piped = text(&cluster.revctl(&["doctor"]).stdout);
    assert!(piped.starts_with("CRITICAL members: ") && !piped.contains('\x1b'), "{piped}");
    assert!(piped.contains("1 failed, 15 skipped (1 of them only in part"), "{piped}");
    let mut terminal = Terminal::revctl(&cluster, "doctor");
    assert_eq!(terminal.exit_code(), 12);
    terminal.expect("\x1b[31mCRITICAL\x1b[0m members");
}

#[test]
fn a_lagging_or_failing_archive_is_found() {
    fn with_archive<const LAG: u32, const FAILING: u32>(line: &str) -> String {
        match line.starts_with("etcd_server_has_leader ") {
            true => {
                format!("{line}\nrevd_archive_lag_seconds {LAG}\nrevd_archive_failing {FAILING}")
            }
            false => line.to_owned(),
        }
    }
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    edit_first_member(&mut cluster, with_archive::<60, 0>);
    assert_eq!(examine(&cluster)["checks"]["archive"], "passed");
    edit_first_member(&mut cluster, with_archive::<61, 0>);
    assert_findings(&examine(&cluster), &["warning archive: the archive lags behind m0"]);
    edit_first_member(&mut cluster, with_archive::<0, 1>);
    let report = examine(&cluster);
    assert_findings(&report, &["warning archive: archiving fails on m0"]);
    paste_all(&cluster, &report);
}

#[test]
fn a_member_that_makes_no_progress_is_named_with_the_cause() {
    fn with_hung_disk(line: &str) -> String {
        let degraded = "revd_member_degraded{cause=\"wal_write\"}";
        if line.starts_with(degraded) { format!("{degraded} 1") } else { line.to_owned() }
    }
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    edit_first_member(&mut cluster, with_hung_disk);
    let report = examine(&cluster);
    assert_findings(&report, &["warning lag: m0 makes no progress: its disk is slow"]);
    paste_all(&cluster, &report);
}

#[test]
fn a_quorum_that_needs_a_stalled_member_is_critical() {
    fn with_hung_disk(line: &str) -> String {
        let stalled = "revd_member_stalled{cause=\"wal_write\"}";
        if line.starts_with(stalled) { format!("{stalled} 1") } else { line.to_owned() }
    }
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    edit_first_member(&mut cluster, with_hung_disk);
    assert_findings(
        &examine(&cluster),
        &["critical quorum: the quorum waits for m0", "warning lag: m0 makes no progress"],
    );
}

#[test]
fn fast_failover_on_only_some_voters_is_found() {
    let mut cluster = Plan::new(Kind::Revd, 3).start();
    for (member, is_on) in [(0, true), (1, false)] {
        cluster.plan.server_flags.push(format!("--fast-failover={is_on}"));
        restart(&mut cluster, member);
    }
    await_findings(&cluster, &["warning fault-tolerance: fast failover is on for only some"]);
}
