//! Tests of `get`, `export` and `du` on a snapshot, a stopped data directory, an archive, and a
//! member without a quorum. Each must print what the healthy cluster has printed.

use crate::deployment::{Kind, Plan, wait_until};
use crate::undo::{expect, output, run, start_archiving, url};

const WRITES: &str = "put a/1 one; put a/2 two; put b/x old; del a/1; put b/x new; put a/3 ''";

const READS: [&str; 10] = [
    "get b/x",
    "get a/ --prefix --rev 4",
    "get a/2 b/y --keys-only",
    "get a/3 --from-key --print-value-only",
    "get '' --prefix --limit 1 --min-mod-rev 4",
    "get missing",
    "export",
    "export a/ --rev 3",
    "du --history=false -w json",
    "du --history=false --rev 4",
];

#[test]
fn a_snapshot_a_data_directory_and_an_archive_are_read_like_the_cluster() {
    let (archive, mut cluster) = start_archiving();
    run(&cluster, WRITES);
    let archive = format!("--archive {}", url(archive.path()));
    let expected = READS.map(|line| run(&cluster, line));
    let counted = run(&cluster, "get a/ --prefix --limit 1 -w json");
    wait_until("the archive has the writes", || {
        output(&cluster, &format!("get a --rev 7 {archive}")).status.success()
    });
    let usage = run(&cluster, "snapshot save whole.db; compaction --physical 4; du");
    run(&cluster, "snapshot save compacted.db.zst");
    expect(&cluster, "du --data-dir m0", 1, "it is in use");
    cluster.members[0].take().unwrap().stop(rustix::process::Signal::TERM).unwrap();

    for source in ["--snapshot whole.db", &archive] {
        for (line, expected) in READS.iter().zip(&expected) {
            assert_eq!(run(&cluster, &format!("{line} {source}")), *expected, "{line} {source}");
        }
        let json = run(&cluster, &format!("get a/ --prefix --limit 1 -w json {source}"));
        assert_eq!(json.split_once("},").unwrap().1, counted.split_once("},").unwrap().1);
    }
    for source in ["--snapshot compacted.db.zst", "--data-dir m0"] {
        assert_eq!(run(&cluster, &format!("du {source}")), usage, "{source}");
        assert_eq!(run(&cluster, &format!("{} {source}", READS[1])), expected[1], "{source}");
        expect(&cluster, &format!("export --rev 3 {source}"), 1, "revision 3 was compacted");
    }
    expect(&cluster, "export --snapshot whole.db -o ./whole.db", 128, "would replace");
    expect(&cluster, "get a --snapshot whole.db --sort-by MODIFY", 128, "key order");
    expect(&cluster, "get a --snapshot whole.db --at '1m ago'", 1, "records no times");
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_restarted_member_without_a_quorum_is_read_with_a_password() {
    let mut cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, 3) }.start();
    run(&cluster, WRITES);
    run(&cluster, "user add ada:secret");
    let lines = ["get a/ --prefix", "export", "du"];
    let expected = lines.map(|line| run(&cluster, line));
    cluster.wait_for_member(0);
    cluster.members[0].take().unwrap().stop(rustix::process::Signal::TERM).unwrap();
    (1..3).for_each(|member| cluster.kill_member(member));
    cluster.start_member(0);
    cluster.variables = vec![("ETCDCTL_ENDPOINTS", cluster.endpoints[0].clone())];
    let root = "--user root:secret";
    wait_until("it serves", || {
        output(&cluster, &format!("endpoint status {root}")).status.success()
    });

    for (line, expected) in lines.iter().zip(expected) {
        assert_eq!(run(&cluster, &format!("{line} --consistency s {root}")), expected, "{line}");
    }
    run(&cluster, &format!("snapshot save survivor.db {root}; member list --consistency s {root}"));
    expect(&cluster, "get a/2 --consistency s --user root:wrong", 2, "invalid user ID or password");
    expect(&cluster, "get a/2 --consistency s --user ada:secret", 1, "permission denied");
    expect(&cluster, "get a/2 --command-timeout 1s", 1, "--consistency s");
}
