//! Tests of the commands that revctl shares with revd.

use std::os::unix::process::ExitStatusExt;
use std::process::Output;

use revd_launcher::{Member, Process};
use revd_requires::requires;
use rustix::process::Signal;

use crate::deployment::{Deployment, Kind, Plan, REVCTL, text, wait_until};
use crate::support::free_port;

#[track_caller]
fn assert_ends(output: &Output, code: i32, expected: &str) {
    let stream = if code == 0 { &output.stdout } else { &output.stderr };
    assert!(output.status.code() == Some(code) && text(stream).contains(expected), "{output:?}");
}

/// Starts `revctl follow`, and returns the process and its client URL.
fn follow(source: &Deployment) -> (Process, String) {
    std::fs::write(source.dir().join("password"), "secret \n").unwrap();
    let mut command = source.command(REVCTL);
    command.args(["follow", &source.endpoints[0]]);
    let mut member: Member = Member::new("new", (free_port(), free_port()), source.dir());
    member.start(command, &["--follow-user=root", "--follow-password-file=password"]).unwrap();
    (member.server.take().unwrap(), member.client_url())
}

#[requires(newest_etcd)]
#[test]
fn a_live_migration_from_etcd_needs_only_revctl() {
    let mut cluster = Plan { has_users: true, ..Plan::new(Kind::Etcd, 1) }.start();
    cluster.succeed(&["put", "k", "v"]);
    assert_ends(&cluster.revctl(&["follow-status"]), 1, "is etcd: set --endpoints");
    assert_ends(&cluster.revctl(&["rotate-token-keys"]), 1, "cannot rotate token keys");

    // The first endpoint is down, as a member may be.
    let (mut member, url) = follow(&cluster);
    cluster.variables[0].1 = format!("http://127.0.0.1:{},{url}", free_port());
    wait_until("the copy is verified", || {
        let output = cluster.revctl(&["follow-status", "--wait"]);
        output.status.success() && text(&output.stdout).contains("in-sync")
    });
    wait_until("the preflight checks pass", || {
        text(&cluster.revctl(&["take-over", "--dry-run"]).stdout).starts_with("Ready for cutover")
    });
    let mut stranger = cluster.command(REVCTL);
    let rejected = stranger.arg("take-over").env("ETCDCTL_USER", "root:wrong").output().unwrap();
    assert_ends(&rejected, 2, "password");
    assert_ends(&cluster.revctl(&["take-over", "--force", "--source-gone"]), 1, "--force");
    assert_ends(&cluster.revctl(&["take-over", "--force"]), 0, "Cutover completed at revision 2.");

    cluster.kill_member(0);
    cluster.variables[0].1 = url;
    assert_ends(&cluster.revctl(&["follow-status"]), 0, "Cutover is complete");
    assert_ends(&cluster.revctl(&["rotate-token-keys"]), 0, "were rotated");
    cluster.succeed(&["put", "l", "w"]);
    assert_eq!(cluster.succeed(&["get", "k", "m"]), "k\nv\nl\nw\n");

    assert_eq!(member.stop(Signal::TERM).unwrap().signal(), Some(Signal::TERM.as_raw()));
    let log = member.read_log();
    assert!(log.contains("received signal; shutting down"), "{log}");
}

#[test]
fn commands_have_the_output_and_the_exit_code_of_revds() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    assert_ends(&cluster.revctl(&["follow-status"]), 0, "not in a live migration");
    assert_ends(&cluster.revctl(&["follow-status", "--wait"]), 1, "not in a live migration");
    assert_ends(&cluster.revctl(&["take-over"]), 1, "no live migration is in progress");
    for line in [
        &["restore"][..],
        &["restore", "missing.db", "--data-dir=unused"],
        &["restore", "missing.db", "--help"],
        &["revert-to-etcd", "--data-dir", "missing"],
        &["revert-to-etcd", "-unknown"],
    ] {
        let mut revctl = cluster.command(REVCTL);
        let actual = revctl.env_remove("ETCDCTL_ENDPOINTS").args(line).output().unwrap();
        let expected = cluster.command(env!("CARGO_BIN_EXE_revd")).args(line).output().unwrap();
        assert_eq!(actual.status, expected.status, "{line:?}: {actual:?}");
        assert_eq!(text(&actual.stdout), text(&expected.stdout), "{line:?}");
    }
    cluster.succeed(&["snapshot", "save", "backup.db"]);
    assert_ends(&cluster.revctl(&["restore", "backup.db", "--data-dir", "restored"]), 0, "");
    assert!(cluster.dir().join("restored/member").exists());
}
