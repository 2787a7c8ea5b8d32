//! The restore scenario: migrates with `revd restore` from an etcd snapshot.

use std::path::Path;
use std::time::Duration;

use super::group::{Group, Start, eventually, revd, run_for, step, wait_for_http};
use super::history::Source;
use super::workload::put;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::scratch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The command is killed and repeated, also after it has succeeded.
    Interrupted,
    /// The directories belong to a cluster with other data.
    UsedDirectory,
    /// The snapshot file is truncated.
    TruncatedFile,
    /// One member is restored from an older snapshot.
    OlderSnapshot,
    /// One member is restored, and the others start empty.
    OnlyOneRestored,
    SmallQuota,
}

/// Migrates, and returns the error that the operator saw. Without one, all members have etcd's
/// data.
pub async fn migrate(source: &mut Source, mistake: Option<Mistake>) -> Option<String> {
    let dir = scratch();
    let [snapshot, older] = ["snapshot.db", "older.db"].map(|name| dir.path().join(name));
    if mistake == Some(Mistake::OlderSnapshot) {
        source.group.save_snapshot(&older).await;
        source.write(20).await;
    }
    let expected = source.state().await;
    source.group.save_snapshot(&snapshot).await;
    source.group.kill_all();

    let is_mixed = matches!(mistake, Some(Mistake::OlderSnapshot | Mistake::OnlyOneRestored));
    let mut group = Group::new(revd(), if is_mixed { 3 } else { source.rng.pick(&[1, 3]) });
    step(format!("{} members are restored", group.members.len()));
    match mistake {
        None | Some(Mistake::OlderSnapshot | Mistake::OnlyOneRestored | Mistake::Interrupted) => {}
        Some(Mistake::UsedDirectory) => write_other_data(&mut group).await,
        Some(Mistake::TruncatedFile) => {
            let file = std::fs::File::options().write(true).open(&snapshot).unwrap();
            file.set_len(source.rng.below(file.metadata().unwrap().len())).unwrap();
        }
        Some(Mistake::SmallQuota) => group.flags.push("--quota-backend-bytes=4096".to_owned()),
    }
    for n in 0..group.members.len() {
        match (mistake, n) {
            (Some(Mistake::OlderSnapshot), 0) => _ = restore(&group, n, &older).await.unwrap(),
            (Some(Mistake::OnlyOneRestored), 1..) => {}
            (Some(Mistake::Interrupted), _) => {
                let limit = Duration::from_millis(source.rng.below(80));
                restore_repeatedly(&group, n, &snapshot, limit).await;
            }
            _ => {
                if let Err(message) = restore(&group, n, &snapshot).await {
                    let remedies = ["--data-dir", "truncated", "another copy"];
                    assert!(remedies.iter().any(|it| message.contains(it)), "{message}");
                    return Some(message);
                }
            }
        }
    }
    let is_only_one = mistake == Some(Mistake::OnlyOneRestored);
    if is_only_one {
        // Empty members that never reach the restored one would form a valid new cluster.
        group.start(0, &[]);
        wait_for_http(&group.members[0].peer_url(), "/members").await;
    }
    group.start_rest();
    let mut error = None;
    // If the empty members fail, the restored one keeps waiting for a quorum.
    for member in &mut group.members[usize::from(is_only_one)..] {
        match member.started().await {
            Start::Serves => expected.assert_at(member, false).await,
            Start::Failed(message) => error = Some(message),
        }
    }
    if error.is_none() && mistake != Some(Mistake::SmallQuota) {
        expected.assert_writable(&group).await;
    }
    error
}

async fn restore(group: &Group, n: usize, snapshot: &Path) -> Result<String, String> {
    run_for(WAIT_TIMEOUT, &mut group.restore_command(n, &revd(), snapshot)).await
}

async fn restore_repeatedly(group: &Group, n: usize, snapshot: &Path, first_limit: Duration) {
    for limit in [first_limit, WAIT_TIMEOUT, WAIT_TIMEOUT] {
        let result = run_for(limit, &mut group.restore_command(n, &revd(), snapshot)).await;
        if let Some(message) = result.err().filter(|_| limit == WAIT_TIMEOUT) {
            assert!(message.contains("has a member already"), "{message}");
        }
    }
}

/// Leaves the directories of a stopped cluster that has a key.
pub async fn write_other_data(group: &mut Group) {
    group.serve().await;
    let connection = group.connect_to_leader().await;
    eventually("a put", async || put(&connection, "other data").await).await;
    group.wait_for_running().await;
    group.kill_all();
}
