//! The cluster's own history as the source.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use revd_requires::requires;

use super::*;
use crate::deployment::Plan;
use crate::terminal::{CTRL_C, Terminal};
use crate::transfer::{import, lines};

#[test]
fn a_mistake_is_found_and_undone_and_so_is_the_undo() {
    for kind in [Kind::Revd, Kind::Etcd, Kind::DebianEtcd].into_iter().filter(|it| it.is_tested()) {
        let cluster = &start_with(kind, &[]);
        make_mistake(cluster);
        assert_eq!(run(cluster, "put b other; history --prefix a/ --from 5"), MISTAKE_HISTORY);
        assert_eq!(run(cluster, "history a/1 --to 4 --keys-only"), "2  create  \"a/1\"\n");
        assert_eq!(run(cluster, "diff a/ --from 4"), MISTAKE_DIFF);
        expect(cluster, "undo a/ --to 4 --dry-run", 0, "2 keys to create\n1 key to overwrite");
        expect(cluster, "undo a/ --to 4", 1, "add --yes");
        expect(cluster, "undo a/ --to '1m ago' --yes", 1, "records no times");
        expect(cluster, "undo a/ --to 99 --yes", 1, "there is no revision 99");
        expect(cluster, "undo a/ --revisions 7..5 --yes", 128, "not a list of revisions");
        assert_eq!(revision(cluster), 8);

        let undone = expect(cluster, "undo a/ --to 4 --yes", 0, "1 key skipped: created since");
        assert_eq!(dump(cluster, ""), format!("{BEFORE_MISTAKE} a/y added b other"));
        expect(cluster, "undo a/ --to 4 --yes", 0, "Nothing to write");
        assert_eq!(revision(cluster), 9, "a small plan is one transaction");
        run(cluster, &printed(&undone, REVERSE));
        assert_eq!(dump(cluster, "a/"), AFTER_MISTAKE);
        run(cluster, "undo a/ --to 4 --yes --delete-created");
        assert_eq!(dump(cluster, "a/"), BEFORE_MISTAKE);

        compact(cluster);
        expect(cluster, "undo a/ --to 4 --yes", 1, "revision 4 was compacted");
        expect(cluster, "history a/x", 0, "11  update  \"a/x\"  \"old\"\nRevisions 2 to 11 are");
    }
}

#[test]
fn only_the_named_revisions_are_taken_back() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        run(cluster, "put a 1; put b 1; put c 1; put d 1; put e 1");
        run(cluster, "del a e; put b between; put e 2; put c later; put d later; del d");
        for expected in ["Changed 2 of 2 keys", "Nothing to write"] {
            let output = expect(cluster, "undo --revisions 7,9 --yes", 1, expected);
            assert!(output.contains("3 keys in conflict"), "{output}");
            assert_eq!(dump(cluster, ""), "a 1 b between c later e 1");
        }
    }
}

#[test]
fn a_change_between_two_named_changes_of_a_key_is_a_conflict() {
    let cluster = &start_with(Kind::Revd, &[]);
    run(
        cluster,
        "put a 2; put b 3; put c 4; put c 5; put a 6; put a 7; put a 8; put b 9; put b 10",
    );
    run(cluster, "put c 11");
    expect(cluster, "undo --revisions 5,6,8,10,11 --yes", 1, "conflict         \"a\"");
    assert_eq!(dump(cluster, ""), "a 8 b 9 c 4");
}

#[test]
fn the_prefix_flag_is_accepted_and_a_selection_without_keys_gets_a_hint() {
    let cluster = &start_with(Kind::Revd, &[]);
    make_mistake(cluster);
    for line in ["undo b/ --to 4", "undo b/ --revisions 5 -w json", "diff b/ --from 4"] {
        expect(cluster, line, 0, "no key has this prefix");
    }
    expect(cluster, "undo a/x --revisions 5", 0, "these revisions changed no key");
    expect(cluster, "history a/", 0, "add --prefix");
    expect(cluster, "history b/ --prefix", 0, "check the prefix");
    for line in ["undo a/ --to 7", "undo a/ --revisions 5 --dry-run", "diff a/ --from 7"] {
        assert!(!expect(cluster, line, 0, "").contains("Warning"), "{line}");
    }

    expect(cluster, "undo a/ --prefix=false --to 4 --yes", 1, "--prefix");
    assert!(!output(cluster, "undo --prefix --revisions 5 --yes").status.success());
    assert_eq!(run(cluster, "diff --prefix a/ --from 4"), MISTAKE_DIFF);
    run(cluster, "undo a/ --prefix --to 4 --delete-created --yes");
    assert_eq!(dump(cluster, ""), BEFORE_MISTAKE);
}

#[test]
fn changes_after_the_plan_survive_the_undo_and_the_printed_commands() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        make_mistake(cluster);
        let ask = || {
            let terminal = Terminal::revctl(cluster, "undo a/ --to 4");
            terminal.expect("Change 3 keys? [y/N]");
            terminal
        };
        for (reply, code) in [("\n", 1), (CTRL_C, 5)] {
            let mut terminal = ask();
            terminal.type_in(reply);
            assert_eq!((terminal.exit_code(), revision(cluster)), (code, 7));
        }
        let mut terminal = ask();
        run(cluster, "put a/1 theirs; del a/x");
        terminal.type_in("y\n");
        assert_eq!(terminal.exit_code(), 1);
        terminal.expect("2 keys in conflict");
        expect(cluster, &printed(&terminal.screen(), RESUME), 1, "2 keys in conflict");
        assert_eq!(dump(cluster, "a/"), "a/1 theirs a/2 two a/y added");
        run(cluster, &printed(&terminal.screen(), REVERSE));
        assert_eq!(dump(cluster, "a/"), "a/1 theirs a/y added");
    }
}

/// Another client creates keys in the same prefix meanwhile.
fn check_undo_under_load(kind: Kind, members: usize, prefix: &str, keys: usize) {
    let mut cluster = Plan::new(kind, members).start();
    let directory = cluster.dir().display().to_string();
    cluster.variables.extend([("TMPDIR", directory), ("ETCDCTL_COMMAND_TIMEOUT", "60s".into())]);
    let cluster = &cluster;
    let line = |n: usize| format!("{{\"key\":\"{prefix}k/{n:06}\",\"value\":\"{n:0256}\"}}\n");
    let content: String = (0..keys).map(line).collect();
    import(cluster, &content);
    let undo = format!("undo {prefix} --to {} --yes", revision(cluster));
    run(cluster, &format!("del --prefix {prefix}"));
    let is_done = AtomicBool::new(false);
    let (undone, puts) = std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            with_client(cluster, async |client| {
                let mut puts = 0_usize;
                while !is_done.load(Ordering::Relaxed) {
                    client.put(format!("{prefix}load/k/{puts:06}"), "v").await.unwrap();
                    puts += 1;
                }
                puts
            })
        });
        let started = Instant::now();
        let undone = output(cluster, &undo);
        eprintln!("{kind:?}: {keys} keys in {prefix} undone in {:.2?}", started.elapsed());
        is_done.store(true, Ordering::Relaxed);
        (undone, load.join().unwrap())
    });
    assert!(undone.status.success() && puts > 0, "{}", text(&undone.stderr));
    assert!(text(&undone.stdout).lines().count() < 40);
    let load = lines(puts, 1).replace("k/", &format!("{prefix}load/k/"));
    assert!(run(cluster, "export") == content + &load);
    run(cluster, &printed(&text(&undone.stdout), REVERSE));
    assert!(run(cluster, "export") == load);
}

#[test]
fn an_undo_under_write_load_is_exact_and_reversible() {
    check_undo_under_load(Kind::Revd, 1, "/app/", 5000);
    check_undo_under_load(Kind::Etcd.or_revd(), 1, "/registry/pods/", 600);
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn the_deletion_of_100_000_keys_is_undone_under_write_load() {
    for prefix in ["/app/", "/registry/pods/"] {
        check_undo_under_load(Kind::Revd, 3, prefix, 100_000);
    }
}
