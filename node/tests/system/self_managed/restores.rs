//! Combines every way to restore with every way to bootstrap, on three members. Each combination
//! gives one cluster with the data, or an error that names the command to use.

use std::process::Command;

use revd_requires::requires;

use super::Pods;
use crate::support::cluster::{Cluster, put_with_retry};
use crate::support::etcds::Release;
use crate::support::{self, scratch};

/// What every error must name.
const COMMAND: &str = "`revd restore`";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    RevdSnapshot,
    RevdArchive,
    Revctl,
    Etcdutl,
}

/// The flags that the restore gets, apart from `--data-dir`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flags {
    None,
    /// The member's name and URL, and a list with only those.
    OwnMember,
    AllMembers,
    /// Those with which the member starts. Only `revd restore` takes them.
    Server,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bootstrap {
    InitialCluster,
    Existing,
    Discovery,
    SelfManaged,
}

/// A snapshot and an archive with the key `k`.
struct Backups(tempfile::TempDir);

impl Backups {
    async fn new() -> Self {
        let backups = Self(scratch());
        let mut source = Cluster::start_with(1, &[&format!("--archive-url={}", backups.archive())]);
        put_with_retry(&mut source.kv(0).await, "k", "v").await;
        let mut save = support::revctl();
        save.args(["snapshot", "save"])
            .arg(backups.snapshot())
            .args(["--endpoints", &source.client_urls()[0]]);
        assert!(save.output().unwrap().status.success());
        source.server(0).logs("wrote a base").await;
        source.members[0].server.take().unwrap().terminate();
        backups
    }

    fn snapshot(&self) -> String {
        self.0.path().join("backup.db").display().to_string()
    }

    fn archive(&self) -> String {
        format!("file://{}", self.0.path().join("archive").display())
    }

    /// The command as the manual gives it.
    fn command(&self, tool: Tool) -> Command {
        let (snapshot, archive) = (self.snapshot(), self.archive());
        let (mut command, arguments) = match tool {
            Tool::RevdSnapshot => (support::revd(), vec!["restore", &snapshot]),
            Tool::RevdArchive => (support::revd(), vec!["restore", &archive, "--at", "latest"]),
            Tool::Revctl => (
                support::command(env!("CARGO_BIN_EXE_revctl")),
                vec!["snapshot", "restore", &snapshot],
            ),
            Tool::Etcdutl => (
                support::command(Release::Newest.program("etcdutl")),
                vec!["snapshot", "restore", &snapshot],
            ),
        };
        command.args(arguments);
        command
    }

    /// Returns the standard error of a restore that fails.
    fn restore(&self, tool: Tool, flags: Flags, pods: &Pods, n: usize) -> Result<(), String> {
        let (mut command, member) = (self.command(tool), &pods.cluster.members[n]);
        command.arg("--data-dir").arg(&member.data_dir);
        let own = format!("--initial-cluster={}={}", member.name, member.peer_url());
        match flags {
            Flags::None => &mut command,
            Flags::OwnMember => command.args(member.identity_flags()).arg(own),
            Flags::AllMembers => command.args(member.identity_flags()),
            Flags::Server => command.args(member.identity_flags()).args(&pods.cluster.flags),
        };
        let output = command.output().unwrap();
        output.status.success().then_some(()).ok_or(String::from_utf8(output.stderr).unwrap())
    }
}

async fn check(backups: &Backups, tool: Tool, flags: Flags, bootstrap: Bootstrap) {
    println!("{tool:?} with {flags:?}, started by {bootstrap:?}");
    let mut pods = Pods::three(bootstrap == Bootstrap::SelfManaged);
    let more: &[&str] = match bootstrap {
        Bootstrap::Existing => &["--initial-cluster-state=existing"],
        // A member with data looks up no record.
        Bootstrap::Discovery => &["--initial-cluster=", "--discovery-srv=revd.invalid"],
        _ => &[],
    };
    pods.cluster.flags.extend(more.iter().map(|flag| (*flag).to_owned()));
    let restored = (0..3).try_for_each(|n| backups.restore(tool, flags, &pods, n));
    if (flags, bootstrap) == (Flags::Server, Bootstrap::Discovery) {
        return assert!(restored.unwrap_err().contains("list all members in --initial-cluster"));
    }
    restored.unwrap();
    pods.start(0..3);
    match (flags, bootstrap) {
        (Flags::AllMembers | Flags::Server, _) => {}
        (_, Bootstrap::SelfManaged) => {
            for n in 0..3 {
                pods.is_not_ready(n, COMMAND).await;
            }
            (1..3).for_each(|n| pods.wipe(n));
            pods.start(1..3);
        }
        _ => {
            for n in 0..3 {
                let (status, log) = pods.cluster.server(n).ended().await;
                assert!(
                    !status.success() && log.lines().last().unwrap().contains(COMMAND),
                    "{log}"
                );
            }
            return;
        }
    }
    pods.settle(3).await;
    pods.put("later").await;
    for n in 0..3 {
        pods.has(n, "k").await;
        pods.has(n, "later").await;
    }
}

async fn check_all(tool: Tool) {
    use Bootstrap::{Discovery, Existing, InitialCluster, SelfManaged};
    let (backups, is_revd) =
        (Backups::new().await, matches!(tool, Tool::RevdSnapshot | Tool::RevdArchive));
    let flags = [Flags::None, Flags::OwnMember, Flags::AllMembers];
    for flags in flags.into_iter().chain(is_revd.then_some(Flags::Server)) {
        let run = |bootstrap| check(&backups, tool, flags, bootstrap);
        tokio::join!(run(InitialCluster), run(Existing), run(Discovery), run(SelfManaged));
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn revd_restore_of_a_snapshot_gives_one_cluster_or_an_error() {
    check_all(Tool::RevdSnapshot).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn revd_restore_of_an_archive_gives_one_cluster_or_an_error() {
    check_all(Tool::RevdArchive).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn revctl_restore_gives_one_cluster_or_an_error() {
    check_all(Tool::Revctl).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn etcdutl_restore_gives_one_cluster_or_an_error() {
    check_all(Tool::Etcdutl).await;
}

#[tokio::test]
async fn a_restore_with_one_dns_name_for_all_members_names_the_flag_to_use() {
    let (backups, mut pods) = (Backups::new().await, Pods::new(3, 3));
    pods.cluster.flags[1] = "--cluster-peers=http://members.invalid:2380".to_owned();
    for tool in [Tool::RevdSnapshot, Tool::RevdArchive] {
        let error = backups.restore(tool, Flags::Server, &pods, 0).unwrap_err();
        assert!(error.contains("--cluster-restore-from") && !pods.data(0).exists(), "{error}");
    }
}
