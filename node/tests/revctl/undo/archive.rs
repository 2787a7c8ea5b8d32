//! Archives that have stalled, have a gap, or are encrypted.

use std::fs;

use serde_json::Value;

use super::*;

fn timelines(cluster: &Deployment, url: &str) -> Value {
    let listed = run(cluster, &format!("archive list {url} -w json"));
    serde_json::from_str::<Value>(&listed).unwrap()["timelines"].take()
}

/// Removes the files that end at `revision`, which is the third field of their names.
fn remove_files(directory: &Path, revision: &str) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            remove_files(&entry.path(), revision);
        } else if entry.file_name().to_str().unwrap().split('-').nth(2) == Some(revision) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
}

/// Changes the first digit of the time, which is the fourth field of a name.
fn move_to_future(directory: &Path) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            move_to_future(&path);
        } else if let Some(time) = name.split('-').nth(3) {
            let future = name.replace(time, &format!("9{}", &time[1..]));
            fs::rename(&path, path.with_file_name(future)).unwrap();
        }
    }
}

#[test]
fn an_intact_archive_fails_the_check_once_it_exceeds_the_maximum_age() {
    let (archive, mut cluster) = start_archiving();
    let url = url(archive.path());
    cluster.kill_member(0);
    let age = || timelines(&cluster, &url)[0]["age_seconds"].as_f64().unwrap();
    wait_until("the archive is a second old", || age() > 1.0);
    for command in ["list", "verify"] {
        let line = |flags: &str| format!("archive {command} {url} {flags}");
        for flags in ["", "--max-age 24h"] {
            expect(&cluster, &line(flags), 0, "age: the newest restorable point is");
        }
        for flags in ["--max-age 1s", "--max-age 1s -w json"] {
            expect(&cluster, &line(flags), 1, "exceeds --max-age 1s");
        }
    }
    move_to_future(archive.path());
    expect(&cluster, &format!("archive list {url} --max-age 24h"), 1, "a time in the future");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_gap_is_reported_and_the_states_around_it_can_be_used() {
    let (archive, mut cluster) = start_archiving();
    let url = url(archive.path());
    let archived = |line: &str| format!("{line} --archive {url}");
    for revision in 2..=4 {
        run(&cluster, &format!("put a {revision}"));
        let end = || timelines(&cluster, &url)[0]["spans"][0]["last"]["revision"].take();
        wait_until("the revision has its own file", || end() == revision);
    }
    cluster.kill_member(0);
    remove_files(archive.path(), "3");
    expect(&cluster, &format!("archive verify {url}"), 1, "not restorable: the newest changes");
    expect(&cluster, &archived("history a"), 1, "use --to 2");
    expect(&cluster, &archived("history a --to 2"), 0, "1 change up to revision 2");
    cluster.start_member(0);
    cluster.wait_for_member(0);
    let cluster = &cluster;
    wait_until("there is a new base", || timelines(cluster, &url)[0]["gaps"][0].is_object());

    expect(cluster, &format!("archive list {url}"), 0, "gap: between revision 2 ");
    expect(cluster, &format!("archive verify {url}"), 1, "is corrupt or missing");
    expect(cluster, &archived("history a"), 0, "Revisions 3 to 4 are compacted or missing");
    assert_eq!(run(cluster, &archived("diff a --from 2")), "~ \"a\"  \"2\" -> \"4\"\n");
    for line in ["diff a --from 3", "undo a --to 3 --yes", "undo a --revisions 3..4 --yes"] {
        expect(cluster, &archived(line), 1, "nearest restorable points are revision 2 ");
    }
    assert_eq!(revision(cluster), 4);
    run(cluster, &archived("undo a --to 2 --yes"));
    assert_eq!(dump(cluster, ""), "a 2");
}

#[test]
fn an_encrypted_archive_is_listed_without_its_key_but_read_only_with_it() {
    let (archive, keys) = (scratch(), scratch());
    let url = url(archive.path());
    let [right, wrong] = ["1", "2"].map(|digit| {
        let path = keys.path().join(digit);
        fs::write(&path, digit.repeat(64)).unwrap();
        format!("--archive-key-file={}", path.display())
    });
    let cluster = &start_with(Kind::Revd, &["--archive-url", &url, &right]);
    let list = format!("archive list {url} --max-age 24h");
    wait_until("the archive has a base", || output(cluster, &list).status.success());
    make_mistake(cluster);
    let end = || timelines(cluster, &url)[0]["spans"][0]["last"]["revision"].take();
    wait_until("the archive has the mistake", || end() == 7);
    let mut last = String::new();
    for (line, expected) in [
        ("archive verify", "the newest state has 2 keys"),
        ("history a/x --archive", "\"old\""),
        ("diff a/ --from 4 --archive", MISTAKE_DIFF),
        ("undo a/ --to 4 --delete-created --yes --archive", "Changed 4 of 4 keys"),
    ] {
        for flag in ["", &wrong] {
            expect(cluster, &format!("{line} {url} {flag}"), 1, "cannot read the archive file");
        }
        last = expect(cluster, &format!("{line} {url} {right}"), 0, expected);
    }
    assert_eq!(dump(cluster, ""), BEFORE_MISTAKE);
    expect(cluster, &printed(&last, RESUME), 0, "Nothing to write");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn writes_lost_by_a_forced_recovery_return_and_later_ones_stay() {
    let (archive, mut plan) = (scratch(), crate::deployment::Plan::new(Kind::Revd, 3));
    let url = url(archive.path());
    plan.server_flags.push(format!("--archive-url={url}"));
    let mut cluster = plan.start();
    let put = |cluster: &Deployment, member: usize, pair: &str| {
        cluster.wait_for_member(member);
        let mut put = cluster.command(REVCTL);
        put.arg("put").args(pair.split(' ')).env("ETCDCTL_ENDPOINTS", &cluster.endpoints[member]);
        let put = put.output().unwrap();
        assert!(put.status.success(), "{put:?}");
    };
    let wait_for = |cluster: &Deployment, revision: i64| {
        let diff = format!("diff a --from {revision} --archive {url}");
        wait_until("the put is archived", || output(cluster, &diff).status.success());
    };
    put(&cluster, 0, "a old");
    wait_for(&cluster, 2);
    cluster.kill_member(0);
    put(&cluster, 1, "b lost");
    wait_for(&cluster, 3);
    (1..3).for_each(|member| cluster.kill_member(member));

    cluster.plan.server_flags = vec!["--force-new-cluster".to_owned()];
    cluster.variables = vec![("ETCDCTL_ENDPOINTS", cluster.endpoints[0].clone())];
    cluster.start_member(0);
    put(&cluster, 0, "a new");
    let log = fs::read_to_string(cluster.dir().join("m0.log")).unwrap();
    let line = log.lines().find(|line| line.contains("the new cluster lacks any write")).unwrap();
    let kept = serde_json::from_str::<Value>(line).unwrap()["revision"].take();
    let flags = format!("--archive {url} --skip-source-check --unchanged-since {kept}");
    expect(&cluster, &format!("undo '' --to latest --yes {flags}"), 1, "1 key could not be undone");
    assert_eq!(dump(&cluster, ""), "a new b lost");
}
