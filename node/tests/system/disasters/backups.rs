//! `snapshot save` from a member that has lost its data or its quorum.

use super::*;

/// The names in the directory `backups` that contain `part`, oldest first.
fn backups(cluster: &Cluster, part: &str) -> Vec<String> {
    let entries = cluster.members[0].dir.join("backups").read_dir().unwrap();
    let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    let mut names = Vec::from_iter(names.filter(|name| name.contains(part)));
    names.sort();
    names
}

fn value_in(cluster: &Cluster, name: &str) -> String {
    let line = format!("get k --print-value-only --snapshot=backups/{name}");
    revctl(&cluster.members[0].dir, &line).unwrap().trim().to_owned()
}

/// Saves a snapshot that looks as if an earlier run with `--keep` had saved it, and `latest.db.gz`.
async fn save_good_backups(cluster: &mut Cluster) {
    set(cluster, 0, "good").await;
    std::fs::create_dir(cluster.members[0].dir.join("backups")).unwrap();
    for name in ["snapshot-20260101T000000Z.db", "latest.db.gz", "latest.db.gz"] {
        revctl_at(cluster, 0, &format!("snapshot save backups/{name}")).unwrap();
    }
    assert_eq!(backups(cluster, "").len(), 2);
}

#[tokio::test]
async fn the_backups_of_an_emptied_member_leave_the_good_ones() {
    let mut cluster = Cluster::start(1);
    save_good_backups(&mut cluster).await;
    destroy(&mut cluster);
    cluster.start_member(0);
    value(&mut cluster, 0).await;
    let error = revctl_at(&cluster, 0, "snapshot save backups --keep=1").unwrap_err();
    assert!(error.contains("the cluster may have lost writes"), "{error}");
    let warning = revctl_at(&cluster, 0, "snapshot save backups/latest.db.gz").unwrap();
    assert!(warning.contains("It is kept as backups/latest.kept.db.gz"), "{warning}");
    // They also stay once the revision has passed theirs.
    for _ in 0..3 {
        set(&mut cluster, 0, "new").await;
        revctl_at(&cluster, 0, "snapshot save backups --keep=1").unwrap();
    }
    let kept = backups(&cluster, ".kept.");
    assert_eq!(Vec::from_iter(kept.iter().map(|name| value_in(&cluster, name))), ["good"; 2]);
    assert_eq!(backups(&cluster, "").len(), 4);
}

#[tokio::test]
async fn backups_after_a_restore_succeed_and_leave_the_last_one_before_it() {
    let mut cluster = Cluster::start(1);
    set(&mut cluster, 0, "old").await;
    revctl_at(&cluster, 0, "snapshot save a.db").unwrap();
    save_good_backups(&mut cluster).await;
    restore(&mut cluster, "a.db", "");
    cluster.start_member(0);
    value(&mut cluster, 0).await;
    for target in ["backups --keep=1", "backups/latest.db.gz"].repeat(2) {
        revctl_at(&cluster, 0, &format!("snapshot save {target}")).unwrap();
    }
    let kept = backups(&cluster, ".kept.");
    assert_eq!(Vec::from_iter(kept.iter().map(|name| value_in(&cluster, name))), ["good"; 2]);
    assert_eq!(backups(&cluster, "").len(), 4);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_without_a_quorum_gives_a_snapshot_that_replaces_nothing() {
    let mut cluster = Cluster::start(2);
    save_good_backups(&mut cluster).await;
    cluster.kill(1);
    for target in ["backups/latest.db.gz", "backups --keep=1"] {
        let error = revctl_at(&cluster, 0, &format!("snapshot save {target}")).unwrap_err();
        assert!(error.contains("it has replaced no other snapshot"), "{error}");
    }
    assert_eq!((backups(&cluster, "").len(), backups(&cluster, ".unconfirmed.").len()), (4, 2));
    // A runbook for a lost quorum continues with the file that it has named.
    let warning = revctl_at(&cluster, 0, "snapshot save backups/rescue.db").unwrap();
    assert!(warning.contains("may lack acknowledged writes"), "{warning}");
    assert_eq!(value_in(&cluster, "rescue.db"), "good");
}
