//! Tests of the commands for keys: `get`, `put`, `del`, `compaction`, `txn` and `watch`.

use std::io::{Read, Write};
use std::process::{Output, Stdio};

use revd_requires::requires;

use crate::compare;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text};
use crate::terminal::{CTRL_C, CTRL_D, Terminal};

#[requires(newest_etcd)]
#[test]
fn keys_match_etcdctl() {
    compare::everywhere("keys.txt");
}

#[requires(newest_etcd)]
#[test]
fn transactions_match_etcdctl() {
    compare::everywhere("txn.txt");
}

#[requires(newest_etcd)]
#[test]
fn watches_match_etcdctl() {
    compare::everywhere("watch.txt");
}

#[requires(newest_etcd)]
#[test]
fn large_ranges_match_etcdctl() {
    for plan in [Plan::new(Kind::Revd, 1), Plan::new(Kind::Etcd, 1).secure()] {
        let server_flags = vec!["--max-txn-ops=1000".to_owned()];
        compare::with(&Plan { server_flags, ..plan }, "large-range.txt");
    }
}

fn with_input(cluster: &Deployment, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = cluster.command(REVCTL);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

/// Stores far more under `k` than the pipe, the client and the HTTP/2 window can hold. Returns the
/// output of `get`.
fn fill(cluster: &Deployment) -> Vec<u8> {
    let value = "v".repeat(1 << 20);
    let put = |key| {
        assert!(with_input(cluster, &["put", key], value.as_bytes()).status.success());
        format!("{key}\n{value}\n")
    };
    ["k1", "k2", "k3", "k4", "k5", "k6", "k7", "k8"].map(put).concat().into_bytes()
}

#[test]
fn a_slow_reader_does_not_time_out_a_get() {
    for kind in kinds() {
        let cluster = Plan::new(kind, 1).start();
        let expected = fill(&cluster);
        let mut get = cluster.command(REVCTL);
        get.args(["get", "k", "--prefix", "--command-timeout=2s"]).stdout(Stdio::piped());
        let mut get = get.spawn().unwrap();
        let mut printed = vec![0];
        get.stdout.as_mut().unwrap().read_exact(&mut printed).unwrap();
        // The pause is the subject of the test: it is longer than the timeout.
        std::thread::sleep(std::time::Duration::from_millis(2500));
        let rest = get.wait_with_output().unwrap();
        printed.extend(rest.stdout);
        assert!(rest.status.success() && printed == expected, "{kind:?}: {}", rest.status);
    }
}

#[test]
fn a_get_fails_if_the_server_dies_within_the_response() {
    let mut cluster = Plan::new(Kind::Etcd.or_revd(), 1).start();
    fill(&cluster);
    let mut get = cluster.command(REVCTL);
    get.args(["get", "k", "--prefix"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut get = get.spawn().unwrap();
    get.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    cluster.kill_member(0);
    let output = get.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
}

#[test]
fn a_closed_pipe_ends_get_and_watch_quietly() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    cluster.succeed(&["put", "k", "v"]);
    for arguments in [["get", "k", "--prefix"], ["watch", "k", "--rev=1"]] {
        let (_, closed) = std::io::pipe().unwrap();
        let output = cluster.command(REVCTL).args(arguments).stdout(closed).output().unwrap();
        assert_eq!((output.status.code(), text(&output.stderr)), (Some(141), String::new()));
    }
}

/// etcdctl crashes on this comparison.
#[test]
fn a_key_has_a_lease_that_a_transaction_can_compare() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let granted = cluster.succeed(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).unwrap();
    assert!(cluster.revctl(&["put", "k", "v", "--lease", lease]).status.success());
    for (operator, result) in [("=", "SUCCESS\n"), ("!=", "FAILURE\n")] {
        let input = format!("lease(\"k\") {operator} \"{lease}\"\n\n\n\n");
        assert_eq!(text(&with_input(&cluster, &["txn"], input.as_bytes()).stdout), result);
    }
    for format in [&["-w=json"][..], &["-w=fields"], &["-w=fields", "--hex"]] {
        let get = [&["get", "k"], format].concat();
        assert_eq!(text(&cluster.revctl(&get).stdout), cluster.succeed(&get));
    }
}

#[test]
fn escape_sequences_are_neutralised_on_a_terminal_and_exact_in_a_pipe() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let (key, value) = ("k\x1b[2J", "\x1b]0;title\x07\r\u{9b}");
    cluster.succeed(&["put", key, value]);
    assert_eq!(
        text(&cluster.revctl(&["get", "k", "--prefix"]).stdout),
        format!("{key}\n{value}\n")
    );
    for command in
        ["get k --prefix", "watch k --prefix --rev 1 -- false", "del k --prefix --prev-kv"]
    {
        let mut terminal = Terminal::revctl(&cluster, command);
        terminal.expect("k\\x1b[2J\r\n\\x1b]0;title\\x07\\x0d\\xc2\\x9b\r\n");
        terminal.exit_code();
        assert!(!terminal.screen().contains("\x1b]"), "{command}: {:?}", terminal.screen());
    }
}

#[test]
fn an_interactive_transaction_prompts_for_each_list() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for (last_keys, code, stored) in [(CTRL_C, 130, ""), (CTRL_D, 3, ""), ("\n", 0, "k\na b\n")] {
        let mut terminal = Terminal::revctl(&cluster, "txn -i");
        terminal.expect("compares:");
        terminal.type_in("version(\"k\") = \"0\"\n\n");
        terminal.expect("success requests");
        terminal.type_in("put k \"a b\"\n\n");
        terminal.expect("failure requests");
        terminal.type_in(last_keys);
        assert_eq!(terminal.exit_code(), code);
        assert_eq!(terminal.screen().contains("SUCCESS\r\n\r\nOK"), code == 0);
        assert_eq!(cluster.succeed(&["get", "k"]), stored);
    }
}

#[test]
fn an_interactive_watch_prints_changes_until_ctrl_c() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let mut terminal = Terminal::revctl(&cluster, "watch -i");
    terminal.type_in("nonsense\nwatch a\nwatch b --prefix\nprogress\n");
    terminal.expect("expected `watch");
    terminal.expect("progress notify: 1");
    cluster.succeed(&["put", "b1", "one"]);
    terminal.expect("PUT\r\nb1\r\none\r\n");
    cluster.succeed(&["put", "a", "two"]);
    terminal.expect("PUT\r\na\r\ntwo\r\n");
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 130);
}

#[test]
fn a_watch_survives_a_restart_of_the_server() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    cluster.succeed(&["put", "k", "before"]);
    let mut terminal = Terminal::revctl(&cluster, "watch k --rev 1");
    terminal.expect("before");
    cluster.kill_member(0);
    cluster.start_member(0);
    cluster.wait_for_member(0);
    cluster.succeed(&["put", "k", "after"]);
    terminal.expect("PUT\r\nk\r\nbefore\r\nPUT\r\nk\r\nafter\r\n");
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 130);
}
