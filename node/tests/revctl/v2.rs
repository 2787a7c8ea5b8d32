//! Tests of the v2 commands. The reference is Debian's etcdctl 3.4, because later ones lack them.

use std::path::PathBuf;

use revd_requires::requires;

use crate::compare::with_tools;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text};

fn debian_tool(_name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    std::env::split_paths(&path).map(|dir| dir.join("etcdctl")).find(|file| file.exists()).unwrap()
}

fn plan(kind: Kind, members: usize) -> Plan {
    // The strict check rejects a new member during the first seconds of a cluster.
    let flags = ["--enable-v2", "--strict-reconfig-check=false"];
    Plan { server_flags: flags.map(String::from).into(), ..Plan::new(kind, members) }
}

/// Returns the exit code, and the standard output followed by the standard error.
fn v2(cluster: &Deployment, line: &str) -> (i32, String) {
    let mut revctl = cluster.command(REVCTL);
    revctl.env("ETCDCTL_API", "2").arg("--total-timeout=30s").args(line.split(' '));
    let output = revctl.output().unwrap();
    (output.status.code().unwrap(), text(&[output.stdout, output.stderr].concat()))
}

#[requires(etcd, newest_etcd)]
#[test]
fn key_commands_match_etcdctl() {
    with_tools(debian_tool, &Plan { has_tls: true, ..plan(Kind::Revd, 1) }, "v2-keys.txt");
    with_tools(debian_tool, &plan(Kind::DebianEtcd, 1), "v2-keys.txt");
}

#[requires(etcd, newest_etcd)]
#[test]
fn member_commands_match_etcdctl() {
    for kind in [Kind::Revd, Kind::DebianEtcd] {
        with_tools(debian_tool, &plan(kind, 3), "v2-members.txt");
    }
}

#[requires(etcd, newest_etcd)]
#[test]
fn a_server_without_the_v2_api_is_named_as_the_cause() {
    with_tools(debian_tool, &Plan::new(Kind::Revd, 1), "v2-disabled.txt");
    for kind in kinds() {
        let cluster = Plan::new(kind, 1).start();
        for line in ["get k", "set k v", "member list"] {
            let (_, error) = v2(&cluster, line);
            assert!(error.contains("does not serve the v2 API"), "{line}: {error}");
        }
    }
}

#[test]
fn a_user_authenticates() {
    let cluster = Plan { has_users: true, ..plan(Kind::Revd, 1) }.start();
    assert_eq!(v2(&cluster, "-u root:secret set k v"), (0, "v\n".to_owned()));
    for line in ["get k", "-u root:wrong get k"] {
        let (code, error) = v2(&cluster, line);
        assert!(code == 4 && error.contains("110: ") && error.contains("--username"), "{error}");
    }
}

#[test]
fn a_stopped_member_is_skipped_and_reported() {
    let mut cluster = plan(Kind::Revd, 3).start();
    assert_eq!(v2(&cluster, "set k v").0, 0);
    cluster.kill_member(0);
    crate::deployment::wait_until("the others report the stopped member", || {
        let (code, report) = v2(&cluster, "cluster-health");
        assert!(code == 5 && report.contains("] are all unreachable\n"), "{report}");
        report.ends_with("cluster is degraded\n")
    });
    assert_eq!(v2(&cluster, "--no-sync get k"), (0, "v\n".to_owned()));
}
