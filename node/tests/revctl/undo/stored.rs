//! Snapshots and archives as the source, and the commands that examine an archive.

use std::fs;

use serde_json::Value;

use super::*;

#[test]
fn a_snapshot_replaces_the_compacted_history_of_its_own_cluster() {
    for (kind, form) in kinds().map(|kind| (kind, "")).chain([(Kind::Revd, "--own-form")]) {
        let mut cluster = start_with(kind, &[]);
        make_mistake(&cluster);
        run(&cluster, &format!("snapshot save s.db {form}; compaction 7"));
        run(&cluster, "undo a/ --revisions 5..7 --snapshot s.db --delete-created --yes");
        assert_eq!(dump(&cluster, ""), BEFORE_MISTAKE);
        cluster.kill_member(0);
        assert_eq!(run(&cluster, "diff a/ --from 4 --snapshot s.db"), MISTAKE_DIFF);
        assert_eq!(run(&cluster, "history a/ --prefix --from 5 --snapshot s.db"), MISTAKE_HISTORY);

        // It has the same cluster ID.
        let other = cluster.plan.start();
        run(&other, "put b other");
        let undo = format!("undo a/ --to 4 --yes --snapshot '{}/s.db'", cluster.dir().display());
        expect(&other, &undo, 1, "it has revision 4, but the cluster is at 2");
        run(&other, "put b 3; put b 4");
        expect(&other, &undo, 1, "not this cluster's history: they differ");
        expect(&other, &format!("{undo} --skip-source-check"), 0, "Changed 3 of 3 keys");
    }
}

#[test]
fn leased_keys_return_only_on_request_and_never_without_a_lease() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        with_client(cluster, async |client| {
            client.lease_grant(600, 1).await.unwrap();
            client.lease_grant(700, 2).await.unwrap();
        });
        run(cluster, "put a v --lease 1; put b v --lease 2; put c v --lease 2");
        run(cluster, "snapshot save s.db; del a; lease revoke 2");
        expect(cluster, "undo '' --to 4 --yes", 0, "3 keys skipped: with a lease");
        expect(cluster, "undo '' --to 4 --yes --include-leased", 1, "its TTL is unknown");
        for expected in ["Changed 2 of 2 keys", "Nothing to write"] {
            expect(cluster, "undo '' --to 4 --yes --include-leased --snapshot s.db", 0, expected);
        }
        with_client(cluster, async |client| {
            assert_eq!(client.get("a").await.unwrap().unwrap().lease, 1);
            let id = client.get("b").await.unwrap().unwrap().lease;
            let lease = client.lease_time_to_live(id, true).await.unwrap();
            assert_eq!((lease.granted_ttl, lease.keys.len()), (700, 2));
        });
    }
}

#[test]
fn an_archive_serves_its_cluster_and_a_restored_one_and_shows_corruption() {
    let (archive, mut cluster) = start_archiving();
    let url = url(archive.path());
    let json = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    make_mistake(&cluster);
    compact(&cluster);
    // This has to wait for the archive.
    run(&cluster, &format!("undo --revisions 5..7 --delete-created --yes --archive {url}"));
    assert_eq!(dump(&cluster, ""), BEFORE_MISTAKE);
    // That wait separates the times of revisions 7 and 8.
    let change =
        json(run(&cluster, &format!("history a/y --from 7 --to 7 -w json --archive {url}")));
    let time = change["time"].as_str().unwrap();
    expect(
        &cluster,
        &format!("history a/y --from {time} --to 7 --archive {url}"),
        0,
        "1 change up",
    );
    let undo = format!("undo a/ --to {time} --delete-created --yes --archive {url}");
    expect(&cluster, &undo, 0, "to revision 7, from the archive's timeline");
    assert_eq!(dump(&cluster, ""), AFTER_MISTAKE);

    cluster.kill_member(0);
    assert_eq!(run(&cluster, &format!("diff a/ --from 4 --to 7 --archive {url}")), MISTAKE_DIFF);
    let listed = json(run(&cluster, &format!("archive list {url} -w json")));
    let timeline = listed["timelines"][0]["name"].as_str().unwrap();
    assert_eq!(listed["timelines"][0]["spans"][0]["first"]["revision"], 1);

    fs::remove_dir_all(cluster.dir().join("m0")).unwrap();
    let peer = format!("http://127.0.0.1:{}", cluster.plan.ports[0].1);
    let member = format!("--initial-cluster m0={peer} --initial-advertise-peer-urls {peer}");
    run(&cluster, &format!("restore {url} --at 2 --name m0 --data-dir m0 {member}"));
    cluster.start_member(0);
    cluster.wait_for_member(0);
    run(&cluster, &format!("undo a/ --to 4 --yes --archive {url} --timeline {timeline}"));
    assert_eq!(dump(&cluster, ""), BEFORE_MISTAKE);

    let verify = format!("archive verify {url} --timeline {timeline}");
    expect(&cluster, &verify, 0, "verified: all files are intact");
    let bases = archive.path().join(timeline).join("bases");
    let base = fs::read_dir(&bases).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&base).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::remove_file(&base).unwrap();
    fs::write(&base, bytes).unwrap();
    expect(&cluster, &verify, 1, "is corrupt or missing");
    expect(&cluster, &format!("{verify} -w json"), 1, "\"passed\":false");
    fs::remove_dir_all(bases).unwrap();
    expect(&cluster, &verify, 1, "not restorable: the newest changes");
}

#[test]
fn a_key_that_has_moved_to_another_lease_returns_to_its_own() {
    let cluster = &start_with(Kind::Revd, &[]);
    with_client(cluster, async |client| {
        client.lease_grant(600, 1).await.unwrap();
        client.lease_grant(600, 2).await.unwrap();
    });
    run(cluster, "put a v --lease 1; put a v --lease 2");
    expect(cluster, "undo a --revisions 3 --yes", 0, "1 key skipped: with a lease");
    expect(cluster, "undo a --revisions 3 --yes --include-leased", 0, "Changed 1 of 1 key");
    run(cluster, "lease revoke 2");
    assert_eq!(dump(cluster, "a"), "a v");
}
