//! Tests of `revctl top`, `disconnect`, `quota` and `limit`, and of what they make a cluster do.

use std::io::{BufRead, BufReader};
use std::process::{Output, Stdio};

use revd_launcher::OwnedChild;
use revd_requires::requires;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::deployment::{Deployment, Kind, Plan, REVCTL, text, wait_until};
use crate::support::etcds::{Release, last_release};
use crate::transfer::{fails, succeeds};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(cluster: &Deployment, line: &str) -> String {
    succeeds(cluster, &words(line))
}

fn json(cluster: &Deployment, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("{line} -w json"))).unwrap()
}

/// A cluster with the users `ada` and `bob`, each of whom may use the prefix of that name.
fn with_teams(members: usize) -> Deployment {
    let cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, members) }.start();
    for team in ["ada", "bob"] {
        run(&cluster, &format!("user add {team}:secret"));
        run(&cluster, &format!("role add {team}"));
        run(&cluster, &format!("role grant-permission {team} readwrite {team}/ --prefix"));
        run(&cluster, &format!("user grant-role {team} {team}"));
    }
    cluster
}

fn command(cluster: &Deployment, user: &str, member: usize, line: &str) -> std::process::Command {
    let mut command = cluster.command(REVCTL);
    command.args(words(line)).env("ETCDCTL_USER", format!("{user}:secret"));
    command.env("ETCDCTL_ENDPOINTS", &cluster.endpoints[member]);
    command
}

/// The error of a user's command at the first member; empty if it succeeds.
fn error_of(cluster: &Deployment, user: &str, line: &str) -> String {
    let Output { status, stderr, .. } = command(cluster, user, 0, line).output().unwrap();
    assert_eq!(status.success(), stderr.is_empty(), "{line}: {}", text(&stderr));
    text(&stderr)
}

/// Starts a watch of `ada/key` from its first revision, and waits for that event.
fn watch(cluster: &Deployment, member: usize) -> OwnedChild {
    let mut watch = command(cluster, "ada", member, "watch ada/key --rev 1");
    let mut child = OwnedChild(watch.stdout(Stdio::piped()).spawn().unwrap());
    let mut first = String::new();
    BufReader::new(child.0.stdout.as_mut().unwrap()).read_line(&mut first).unwrap();
    assert_eq!(first, "PUT\n");
    child
}

fn client(cluster: &Deployment, user: &str) -> Value {
    let top = json(cluster, "top");
    top["clients"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["user"] == user)
        .cloned()
        .unwrap_or_default()
}

fn log(cluster: &Deployment, member: usize) -> String {
    std::fs::read_to_string(cluster.dir().join(format!("m{member}.log"))).unwrap()
}

#[test]
fn top_adds_up_all_members_and_root_ends_what_a_user_holds() {
    let mut cluster = with_teams(3);
    for line in ["put ada/key 1", "lease grant 600", "lease grant 600"] {
        assert_eq!(error_of(&cluster, "ada", line), "");
    }
    assert_eq!(error_of(&cluster, "bob", "lease grant 600"), "");
    let watches = [0, 1, 2].map(|member| watch(&cluster, member));
    let ada = client(&cluster, "ada");
    assert_eq!(json!([ada["watchers"], ada["leases"], ada["connections"]]), json!([3, 2, 3]));
    assert_eq!(json(&cluster, "top --by address")["clients"][0]["address"], "127.0.0.1");
    assert!(error_of(&cluster, "ada", "top").contains("permission denied"));
    assert_eq!(run(&cluster, "disconnect user ada"), "Closed 3 connections.\n");
    fails(&cluster, &words("disconnect address nowhere"), 1, "an IP address such as");
    drop(watches);

    cluster.kill_member(2);
    cluster.start_member(2);
    cluster.wait_for_member(2);
    let listed = command(&cluster, "root", 2, "lease list --owner ada").output().unwrap();
    assert!(text(&listed.stdout).starts_with("found 2 leases"), "owners outlast a restart");
    assert_eq!(run(&cluster, "lease revoke --owner ada"), "2 leases revoked\n");
    assert!(run(&cluster, "lease list").starts_with("found 1 leases"));

    cluster.kill_member(2);
    assert!(json(&cluster, "top")["errors"][0].as_str().unwrap().contains("(m2) is unreachable"));
}

#[test]
fn top_finds_the_busiest_prefix_without_authentication() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    std::thread::scope(|scope| {
        let top = scope.spawn(|| {
            wait_until("top sees a put", || run(&cluster, "top").contains("  /jobs/queue/\n"));
        });
        while !top.is_finished() {
            run(&cluster, "put /jobs/queue/a/1 value");
        }
    });
}

#[test]
fn a_users_limits_affect_only_that_user_and_never_its_deletions() {
    let cluster = with_teams(1);
    fails(&cluster, &words("limit set eve --leases 1"), 1, "there is no user \"eve\"");
    assert_eq!(error_of(&cluster, "ada", "put ada/key 1"), "");
    run(&cluster, "limit set ada --leases 1 --watchers 1 --report-only");
    assert_eq!([0, 1].map(|_| error_of(&cluster, "ada", "lease grant 600")), ["", ""]);
    assert!(log(&cluster, 0).contains(r#""limit":"1 leases","enforced":false"#));
    run(&cluster, "limit set ada --report-only=false");
    assert!(error_of(&cluster, "ada", "lease grant 600").contains("its limit of 1 leases"));
    assert_eq!(error_of(&cluster, "bob", "lease grant 600"), "");

    let _watch = watch(&cluster, 0);
    assert!(error_of(&cluster, "ada", "watch ada/key").contains("its limit of 1 watchers"));
    run(&cluster, "limit set ada --connections 1");
    assert!(error_of(&cluster, "ada", "get ada/key").contains("its limit of 1 connections"));
    assert_eq!(error_of(&cluster, "ada", "del ada/absent"), "");

    run(&cluster, "limit set ada --connections none --work-rate 1");
    // This leaves a debt of 100 s.
    assert_eq!(error_of(&cluster, "ada", &format!("put ada/big {}", "v".repeat(100 << 10))), "");
    let delayed = error_of(&cluster, "ada", "put ada/late 1 --command-timeout 3s");
    assert!(delayed.contains("not executed") && !delayed.contains("may have been"), "{delayed}");
    assert_eq!(error_of(&cluster, "ada", "del ada/big"), "");
    assert_eq!(error_of(&cluster, "bob", "put bob/key 1"), "");
    let mut waiting = command(&cluster, "ada", 0, "get ada/late --command-timeout 90s");
    let waiting = waiting.stdout(Stdio::piped()).spawn().unwrap();
    run(&cluster, "limit remove ada");
    let Output { status, stdout, .. } = waiting.wait_with_output().unwrap();
    assert!(status.success() && stdout.is_empty());
}

#[test]
fn a_quota_rejects_growth_without_an_alarm_and_a_write_rate_delays_puts() {
    let cluster = with_teams(1);
    run(&cluster, "quota set ada/ --keys 2 --bytes 1kB");
    for line in ["put ada/1 v", "put ada/2 v", "put ada/2 longer"] {
        assert_eq!(error_of(&cluster, "ada", line), "");
    }
    let rejected = error_of(&cluster, "ada", "put ada/3 v");
    assert!(
        rejected.contains(r#"prefix "ada/", which uses 17 of 1000 bytes and 2 of 2 keys"#),
        "{rejected}"
    );
    assert_eq!(
        (error_of(&cluster, "bob", "put bob/3 v"), run(&cluster, "alarm list")),
        Default::default()
    );

    let doctor = command(&cluster, "root", 0, "doctor").output().unwrap();
    assert!(text(&doctor.stdout).contains("a prefix has used 100% of its quota"));

    run(&cluster, "quota set bob/ --write-rate 100/s --bytes 20kB");
    let too_large = format!("put bob/key {}", "v".repeat(50_000));
    assert!(error_of(&cluster, "bob", &too_large).contains("would exceed the quota"));
    let large = format!("put bob/key {}", "v".repeat(10_000));
    assert!(error_of(&cluster, "ada", &large).contains("permission denied"));
    assert_eq!(error_of(&cluster, "bob", &large), "", "denied and rejected puts leave no debt");
    let delayed = error_of(&cluster, "bob", "put bob/key v --command-timeout 3s");
    assert!(delayed.contains(r#"prefix "bob/" has reached its rate"#), "{delayed}");
    assert_eq!(error_of(&cluster, "bob", "del bob/key"), "");

    fails(&cluster, &words("quota cluster 8"), 1, "would stop all writes");
    fails(&cluster, &words("quota remove ada"), 1, "ada has no quota");
    fails(&cluster, &["quota", "set", "", "--keys", "1"], 1, "the prefix is empty");
    run(&cluster, "quota cluster 5GB");
    assert_eq!(json(&cluster, "endpoint status")[0]["Status"]["dbSizeQuota"], 5_000_000_000_u64);
}

/// Sets one limit of each kind, and returns how they are listed.
fn set_all_kinds(cluster: &Deployment) -> Value {
    for line in [
        "user add ada:secret",
        "put a/1 v",
        "quota set a/ --keys 1",
        "quota cluster 1GB",
        "limit set ada --leases 7",
    ] {
        run(cluster, line);
    }
    listed(cluster)
}

fn listed(cluster: &Deployment) -> Value {
    let quotas = json(cluster, "quota list");
    json!([quotas["quotas"], quotas["cluster"]["bytes"], json(cluster, "limit list")])
}

/// Replaces the only member by one that `program` runs on a restored snapshot.
fn restore(
    cluster: &mut Deployment,
    tool: &std::path::Path,
    program: &std::path::Path,
    file: &str,
) {
    let (url, dir) = (format!("http://127.0.0.1:{}", cluster.plan.ports[0].1), format!("{file}.d"));
    let line = format!(
        "snapshot restore {file} --data-dir {dir} --name m0 --initial-cluster m0={url} \
         --initial-advertise-peer-urls {url}"
    );
    let restored = cluster.command(tool).args(words(&line)).output().unwrap();
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    cluster.kill_member(0);
    cluster.start_program(0, program, &dir);
    cluster.wait_for_member(0);
}

#[test]
fn backups_of_both_formats_have_the_quotas_and_limits() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    let expected = set_all_kinds(&cluster);
    run(&cluster, "snapshot save etcd.db");
    run(&cluster, "snapshot save --own-form own.db");
    for file in ["etcd.db", "own.db"] {
        restore(&mut cluster, REVCTL.as_ref(), env!("CARGO_BIN_EXE_revd").as_ref(), file);
        assert_eq!(listed(&cluster), expected, "{file}");
        fails(&cluster, &words("put a/2 v"), 1, "quota of the prefix");
    }
}

#[requires(newest_etcd)]
#[test]
fn etcd_restores_a_backup_that_has_quotas() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    set_all_kinds(&cluster);
    run(&cluster, "snapshot save etcd.db");
    restore(
        &mut cluster,
        &Release::Newest.program("etcdutl"),
        &Release::Newest.program("etcd"),
        "etcd.db",
    );
    assert_eq!(run(&cluster, "get a/1"), "a/1\nv\n");
    fails(&cluster, &words("quota list"), 1, "the server is etcd");
}

#[requires(last_release)]
#[test]
fn the_last_release_never_runs_beside_a_quota() {
    let mut cluster = Plan::new(Kind::Revd, 3).start();
    let restart = |cluster: &mut Deployment, program: &std::path::Path| {
        cluster.members[2].as_mut().unwrap().stop(Signal::TERM).unwrap();
        cluster.start_program(2, program, "m2");
    };
    restart(&mut cluster, &last_release());
    cluster.wait_for_member(2);
    cluster.variables[0].1 = cluster.endpoints[0].clone();
    fails(&cluster, &words("quota set a/ --keys 1"), 1, "runs an earlier release");
    restart(&mut cluster, env!("CARGO_BIN_EXE_revd").as_ref());
    cluster.wait_for_member(2);
    set_all_kinds(&cluster);
    cluster.wait_for_member(2);

    restart(&mut cluster, &last_release());
    wait_until("it exits", || !cluster.members[2].as_mut().unwrap().is_alive());
    assert!(log(&cluster, 2).contains("checkpoint metadata has format 2"), "{}", log(&cluster, 2));

    // The documented step.
    cluster.start_member(2);
    run(&cluster, "quota clear");
    cluster.wait_for_member(2);
    restart(&mut cluster, &last_release());
    run(&cluster, "put a/2 v");
    cluster.wait_for_member(2);
}
