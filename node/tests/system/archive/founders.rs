//! Self-managed members that found their cluster from an archive.

use std::fs;

use super::*;

fn configure(store: &Store, size: usize) -> Cluster {
    let mut cluster = Cluster::configure(size, "http", &["--initial-cluster=", &store.flag()]);
    let urls: Vec<String> = cluster.members.iter().map(|it| it.peer_url()).collect();
    fs::write(store.path("secret"), "s3cret").unwrap();
    cluster.flags.extend([
        format!("--cluster-peers={}", urls.join(",")),
        format!("--cluster-size={size}"),
        format!("--cluster-secret-file={}", store.path("secret").display()),
        format!("--cluster-restore-from={}", store.url()),
    ]);
    cluster
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_same_flags_found_an_empty_cluster_and_restore_it_after_each_loss() {
    let store = Store::new();
    let mut cluster = configure(&store, 1);
    cluster.start_member(0);
    cluster.server(0).logs("cannot use the archive in --cluster-restore-from").await;
    cluster.kill(0);
    fs::create_dir(store.path("archive")).unwrap();
    let mut seen = 0;
    for (found, written) in [("", "first"), ("first", "second"), ("second", "third")] {
        cluster.start_member(0);
        assert_eq!(value(&mut cluster, 0).await, found);
        assert!(revision(&mut cluster, 0).await > seen);
        seen = set(&mut cluster, written).await;
        destroy(&mut cluster);
    }
    cluster.start_member_with(0, &["--cluster-restore-at=2"]);
    cluster.server(0).logs("choose one with --cluster-restore-timeline").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_seed_is_restored_again_only_if_the_newer_timeline_is_named() {
    let (store, mut source) = (Store::new(), Cluster::start(1));
    set(&mut source, "seed").await;
    let seed = store.path("seed.db");
    revctl(&source, &format!("snapshot save {}", seed.display())).unwrap();
    let mut cluster = configure(&store, 1);
    cluster.flags.push(format!("--cluster-restore-from={}", seed.display()));
    fs::create_dir(store.path("archive")).unwrap();
    cluster.start_member(0);
    assert_eq!(value(&mut cluster, 0).await, "seed");
    set(&mut cluster, "newer").await;
    archived(&mut cluster).await;
    destroy(&mut cluster);

    cluster.start_member(0);
    let line = cluster.server(0).logs("the state to restore is at revision 2, but").await;
    let timeline = line.split("in timeline ").nth(1).unwrap().split('.').next().unwrap();
    cluster.kill(0);
    cluster.start_member_with(0, &[&format!("--cluster-restore-timeline={timeline}")]);
    assert_eq!(value(&mut cluster, 0).await, "seed");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn three_founders_restore_a_revision_and_a_replacement_needs_no_archive() {
    let store = Store::new();
    let mut source = store.cluster(1, &[]).await;
    let wanted = set(&mut source, "wanted").await;
    set(&mut source, "mistake").await;
    destroy(&mut source);
    let mut cluster = configure(&store, 3);
    cluster.flags.push(format!("--cluster-restore-at={wanted}"));
    (0..3).for_each(|n| cluster.start_member(n));
    for n in 0..3 {
        assert_eq!(value(&mut cluster, n).await, "wanted");
    }
    assert!(set(&mut cluster, "later").await > RESTORED_REVISION_MIN);

    let n = (cluster.leader().await + 1) % 3;
    cluster.kill(n);
    fs::remove_dir_all(data(&cluster, n)).unwrap();
    cluster.start_member_with(n, &[&format!("--cluster-restore-from={}-missing", store.url())]);
    assert_eq!(value(&mut cluster, n).await, "later");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_cluster_that_started_empty_is_not_restored_in_place_of_its_predecessor() {
    let store = Store::new();
    for values in [&["first", "second"][..], &["by mistake"]] {
        let mut source = store.cluster(1, &[]).await;
        for value in values {
            set(&mut source, value).await;
        }
        destroy(&mut source);
    }
    let mut cluster = configure(&store, 1);
    cluster.start_member(0);
    cluster.server(0).logs("choose one with --cluster-restore-timeline").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn founders_with_archives_of_their_own_restore_the_newest_one() {
    let (store, newer) = (Store::new(), Store::new());
    for (store, values) in [(&store, &["old"][..]), (&newer, &["old", "new"])] {
        let mut source = store.cluster(1, &[]).await;
        for value in values {
            set(&mut source, value).await;
        }
        destroy(&mut source);
    }
    let mut cluster = configure(&store, 3);
    let source = format!("--cluster-restore-from={}", newer.url());
    cluster.start_member_with(1, &[&source, &newer.flag()]);
    cluster.start_member(0);
    cluster.start_member_with(2, &[&newer.flag()]);
    cluster.server(2).logs("--archive-url has a newer state").await;
    cluster.start_member(2);
    for n in 0..3 {
        assert_eq!(value(&mut cluster, n).await, "new");
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn founders_do_not_take_the_timeline_of_a_copy_for_their_own() {
    let store = Store::new();
    fs::create_dir_all(store.path("archive/monday")).unwrap();
    let (mut original, mut copy) = (configure(&store, 1), configure(&store, 1));
    original.start_member(0);
    original.server(0).logs("there is no backup directly in it, but it has monday").await;
    fs::remove_dir(store.path("archive/monday")).unwrap();
    set(&mut original, "original").await;
    archived(&mut original).await;
    original.members[0].server.take().unwrap().terminate();
    fs::rename(data(&original, 0), data(&copy, 0)).unwrap();
    copy.start_member(0);
    set(&mut copy, "copy").await;
    archived(&mut copy).await;
    original.start_member(0);
    original.server(0).logs("choose one with --cluster-restore-timeline").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_timeline_without_a_base_is_skipped_unless_it_has_writes() {
    let store = Store::new();
    fs::create_dir_all(store.path("archive")).unwrap();
    let mut cluster = configure(&store, 1);
    cluster.start_member(0);
    set(&mut cluster, "first").await;
    archived(&mut cluster).await;
    destroy(&mut cluster);
    let bases = || {
        let timelines = fs::read_dir(store.path("archive")).unwrap();
        timelines.map(|it| it.unwrap().path().join("bases")).filter(|it| it.exists())
    };
    let first = bases().next().unwrap();
    for writes in [false, true] {
        cluster.start_member(0);
        assert_eq!(value(&mut cluster, 0).await, "first");
        // Otherwise only the base might have the write.
        archived(&mut cluster).await;
        if writes {
            set(&mut cluster, "second").await;
            archived(&mut cluster).await;
        }
        destroy(&mut cluster);
        fs::remove_dir_all(bases().find(|it| *it != first).unwrap()).unwrap();
    }
    cluster.start_member(0);
    cluster.server(0).logs("choose one with --cluster-restore-timeline").await;
}
