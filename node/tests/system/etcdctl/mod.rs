//! Runs the same `etcdctl` commands against revd and against etcd, and compares the output.
//!
//! The commands are in `etcdctl/scripts`. Each runs against both servers concurrently, and its exit
//! code, stdout and stderr are compared. `normalize.rs` masks what changes from run to run, and
//! `expected.rs` lists the expected differences.
//!
//! The scripts run with two releases of etcd and `etcdctl`: Debian's 3.4, and the newest one, which
//! revd matches. Other modules here test backups, migration and the v2 API.

mod backup;
mod expected;
mod interrupted_migration;
mod live_migration;
mod normalize;
mod offline_migration;
mod process;
mod report;
mod runner;
mod script;
mod side;
mod v2;

use revd_requires::requires;

use report::Report;
use runner::Runner;
use script::Script;

use crate::support::etcds::Release;

/// The scripts for single members. Their order matters, because revisions carry over.
const SCRIPTS: &[(&str, &str)] = &[
    ("put.txt", include_str!("scripts/put.txt")),
    ("ranges.txt", include_str!("scripts/ranges.txt")),
    ("txn.txt", include_str!("scripts/txn.txt")),
    ("watch.txt", include_str!("scripts/watch.txt")),
    ("cluster.txt", include_str!("scripts/cluster.txt")),
    ("compaction.txt", include_str!("scripts/compaction.txt")),
    ("lease.txt", include_str!("scripts/lease.txt")),
    ("restart.txt", include_str!("scripts/restart.txt")),
    ("session.txt", include_str!("scripts/session.txt")),
    ("auth.txt", include_str!("scripts/auth.txt")),
    ("tls.txt", include_str!("scripts/tls.txt")),
];

/// Further scripts for the newest `etcdctl`, on the same servers.
const NEWEST_SCRIPTS: &[(&str, &str)] = &[("newest.txt", include_str!("scripts/newest.txt"))];

/// The scripts for clusters of three.
const CLUSTER_SCRIPTS: &[(&str, &str)] = &[("members.txt", include_str!("scripts/members.txt"))];

/// Commands and flags that the scripts must have used.
const COMMANDS: &[&str] = &[
    "put",
    "put --ignore-lease",
    "put --ignore-value",
    "put --lease",
    "put --prev-kv",
    "get",
    "get --consistency",
    "get --from-key",
    "get --keys-only",
    "get --limit",
    "get --order",
    "get --prefix",
    "get --print-value-only",
    "get --rev",
    "get --sort-by",
    "get -w fields",
    "get -w json",
    "get -w protobuf",
    "get -w simple",
    "del",
    "del --from-key",
    "del --prefix",
    "del --prev-kv",
    "txn",
    "txn -i",
    "txn -w fields",
    "txn -w json",
    "watch",
    "watch --",
    "watch --prefix",
    "watch --prev-kv",
    "watch --rev",
    "watch -i",
    "watch -w fields",
    "watch -w json",
    "compaction",
    "compaction --physical",
    "lease grant",
    "lease keep-alive",
    "lease keep-alive --once",
    "lease list",
    "lease revoke",
    "lease timetolive",
    "lease timetolive --keys",
    "member list",
    "member list -w json",
    "member list -w table",
    "member add",
    "member add --learner",
    "member promote",
    "member remove",
    "member update",
    "move-leader",
    "endpoint hashkv",
    "endpoint health",
    "endpoint health --cluster",
    "endpoint status",
    "endpoint status --cluster",
    "endpoint status -w json",
    "endpoint status -w table",
    "alarm disarm",
    "alarm list",
    "defrag",
    "lock",
    "elect",
    "elect -l",
    "auth enable",
    "auth disable",
    "user add",
    "user add --no-password",
    "user delete",
    "user get",
    "user get --detail",
    "user list",
    "user passwd",
    "user grant-role",
    "user revoke-role",
    "role add",
    "role delete",
    "role get",
    "role list",
    "role grant-permission",
    "role grant-permission --prefix",
    "role grant-permission --from-key",
    "role revoke-permission",
    "get --cacert",
    "get --cert",
];

/// Commands and flags that only the newest `etcdctl` has.
const NEWEST_COMMANDS: &[&str] = &[
    "get --count-only",
    "get --max-create-rev",
    "get --max-mod-rev",
    "get --min-create-rev",
    "get --min-mod-rev",
    "get --stream",
    "del --range",
    "member list --consistency",
    "auth status",
    "downgrade cancel",
    "downgrade validate",
];

#[requires(etcd)]
#[test]
fn debians_etcdctl_prints_the_same_for_revd_and_etcd() {
    compare_with(Release::Debian);
}

#[requires(newest_etcd)]
#[test]
fn the_newest_etcdctl_prints_the_same_for_revd_and_etcd() {
    compare_with(Release::Newest);
}

fn compare_with(release: Release) {
    let (scripts, commands) = match release {
        Release::Debian => (SCRIPTS.to_vec(), COMMANDS.to_vec()),
        Release::Newest => {
            ([SCRIPTS, NEWEST_SCRIPTS].concat(), [COMMANDS, NEWEST_COMMANDS].concat())
        }
    };
    let mut report = Report::new(release);
    play(Runner::start(release), &scripts, release, &mut report);
    play(Runner::start_clusters(release), CLUSTER_SCRIPTS, release, &mut report);
    report.finish(&commands);
}

fn play(mut runner: Runner, scripts: &[(&str, &str)], release: Release, report: &mut Report) {
    for (name, text) in scripts {
        runner.play(&Script::parse(name, text, release), report);
    }
}
