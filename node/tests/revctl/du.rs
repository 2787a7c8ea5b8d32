//! Tests of `revctl du`.

use revd_requires::requires;
use serde_json::{Value, json};

use crate::deployment::{Deployment, Kind, Plan, kinds, text};
use crate::terminal::Terminal;
use crate::transfer::{add_reader, fails, import, lines, older_etcd, succeeds};

fn du(cluster: &Deployment, arguments: &[&str]) -> Value {
    serde_json::from_str(&succeeds(cluster, &[&["du", "-w", "json"], arguments].concat())).unwrap()
}

fn numbers(entry: &Value) -> Value {
    json!([entry["keys"], entry["bytes"], entry["revisions"], entry["stored_bytes"]])
}

/// Writes revisions 2 to 10. Every key has four bytes.
fn write_history(cluster: &Deployment) {
    for (key, value) in [("/a/x", "1"), ("/a/x", "22"), ("/a/y", "333"), ("/b/z", "4444")] {
        cluster.succeed(&["put", key, value]);
    }
    cluster.succeed(&["put", "/a/x", "55555"]);
    cluster.succeed(&["del", "/b/z"]);
    cluster.succeed(&["put", "/c/g", &"v".repeat(96)]);
    cluster.succeed(&["del", "/c/g"]);
    cluster.succeed(&["put", "flat", ""]);
}

fn check_history(cluster: &Deployment) {
    assert_eq!(numbers(&du(cluster, &[])), json!([0, 0, 0, 0]));
    write_history(cluster);
    let all = du(cluster, &[]);
    assert_eq!(numbers(&all), json!([3, 20, 9, 147]));
    assert_eq!(all["children"][0]["prefix"], "/c/");
    assert_eq!(numbers(&all["children"][0]), json!([0, 0, 2, 104]));
    assert_eq!(numbers(&du(cluster, &["/a/"])), json!([2, 16, 4, 27]));
    assert_eq!(numbers(&du(cluster, &["/none/"])), json!([0, 0, 0, 0]));

    // This discards only the first value of /a/x.
    cluster.succeed(&["compaction", "5"]);
    let all = du(cluster, &[]);
    assert_eq!((numbers(&all), &all["history_from"]), (json!([3, 20, 8, 142]), &json!(5)));
    assert_eq!(numbers(&du(cluster, &["/b/"])), json!([0, 0, 2, 12]));
    cluster.succeed(&["compaction", "10"]);
    assert_eq!(numbers(&du(cluster, &[])), json!([3, 20, 3, 20]));
    assert_eq!(numbers(&du(cluster, &["--history=false"])), json!([3, 20, null, null]));
}

#[test]
fn stored_revisions_include_deleted_keys_and_exclude_compacted_ones() {
    for kind in kinds() {
        check_history(&Plan::new(kind, 1).start());
    }
}

#[requires(etcd, newest_etcd, older_etcds)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn stored_revisions_are_counted_on_older_etcds() {
    for minor in 4..=6 {
        check_history(&older_etcd(minor));
    }
}

#[test]
fn the_tree_shows_the_largest_entries_and_sums_up_the_others() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    write_history(&cluster);
    let expected = "     KEYS   BYTES  REVISIONS  STORED  SHARE         PREFIX
        3    20 B          9   147 B  ████████████  (all keys)
        0     0 B          2   104 B  ████████▌     ├─ /c/
        0     0 B          2   104 B  ████████▌     │  └─ g
        2    16 B          4    27 B  ██▎           ├─ /a/
        1     9 B          3    20 B  █▋            │  ├─ x
        1     7 B          1     7 B  ▋             │  └─ y
        1     4 B          3    16 B  █▎            └─ (2 more)
At revision 10, with the history from revision 1
";
    assert_eq!(succeeds(&cluster, &["du", "--top", "2"]), expected);
    assert_eq!(du(&cluster, &["--depth", "0"])["children"], Value::Null);
    assert_eq!(du(&cluster, &["--top", "1"])["others"]["entries"], 3);

    cluster.succeed(&["put", "s::t::u", "1"]);
    cluster.succeed(&["put", "s::\x1b[2J\n", ""]);
    let tree = du(&cluster, &["s", "--separator", "::", "--depth", "1"]);
    assert_eq!(tree["children"][0]["prefix"], "s::\x1b[2J\n");
    assert_eq!(tree["children"][1]["prefix"], "s::t::");
    assert!(succeeds(&cluster, &["du", "s::", "--hex"]).contains(r"\x74\x3a\x3a\x75"));
    let mut terminal = Terminal::revctl(&cluster, "du s::");
    assert_eq!(terminal.exit_code(), 0);
    for expected in ["Reading history", "Reading keys", "\x1b[36m", r#""\x1b[2J\n""#] {
        terminal.expect(expected);
    }

    fails(&cluster, &["du", "a", "b"], 128, "at most one prefix");
    fails(&cluster, &["du", "--separator", ""], 128, "--separator is empty");
    fails(&cluster, &["du", "--top", "0"], 1, "--top");
    fails(&cluster, &["du", "-w", "fields"], 4, "not supported");
}

#[test]
fn a_user_who_may_read_a_prefix_sees_its_history() {
    for kind in kinds() {
        let mut cluster = Plan::new(kind, 1).secure().start();
        write_history(&cluster);
        cluster.succeed(&["compaction", "5"]);
        add_reader(&mut cluster, "/a/");
        assert_eq!(numbers(&du(&cluster, &["/a/"])), json!([2, 16, 3, 22]));
        fails(&cluster, &["du"], 1, "may not read all keys with the prefix");
    }
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn a_long_history_is_read_from_etcd_only_on_request() {
    for kind in kinds() {
        let mut plan = Plan::new(kind, 1);
        // With this limit, every imported key makes a revision.
        plan.server_flags = vec!["--max-txn-ops=1".into(), "--unsafe-no-fsync".into()];
        let cluster = plan.start();
        import(&cluster, &lines(10_001, 0));
        let output = cluster.revctl(&["du", "--depth=0"]);
        assert_eq!(text(&output.stdout).contains("REVISIONS"), kind == Kind::Revd);
        assert_eq!(text(&output.stderr).contains("add --history"), kind == Kind::Etcd);
        assert_eq!(du(&cluster, &["--history"])["revisions"], 10_001);
    }
}
