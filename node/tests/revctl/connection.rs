//! Tests of the global flags, the variables, the help, and the errors of connections and logins.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use revd_client::{Client, Connection, Options};
use revd_requires::requires;

use crate::compare;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text, wait_until};
use crate::support::certificates::Authority;
use crate::support::{self, free_port, scratch};
use crate::terminal::{CTRL_C, Terminal};

/// Runs revctl, and returns the exit code, standard output and standard error. Leading words of the
/// form `NAME=value` set the variable `ETCDCTL_NAME`, or remove it if the value is empty.
fn run(cluster: &Deployment, line: &str) -> (i32, String, String) {
    let mut command = cluster.command(REVCTL);
    let mut words = line.split(' ').peekable();
    while let Some(word) = words.next_if(|word| word.starts_with(char::is_uppercase)) {
        match word.split_once('=').unwrap() {
            (name, "") => command.env_remove(format!("ETCDCTL_{name}")),
            (name, value) => command.env(format!("ETCDCTL_{name}"), value),
        };
    }
    let output = command.args(words).output().unwrap();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

/// Checks that the error is one line that matches `pattern`, in which `…` is a wildcard.
#[track_caller]
fn fails(cluster: &Deployment, line: &str, code: i32, pattern: &str) {
    let (found, output, error) = run(cluster, line);
    let pattern = format!("Error: {pattern}\n");
    let rest = pattern.split('…').try_fold(&*error, |rest, part| Some(rest.split_once(part)?.1));
    assert!(rest == Some("") && error.lines().count() == 1, "{line}: {error}");
    assert_eq!((found, &*output), (code, ""), "{line}: {error}");
}

fn output_of(arguments: &[&str]) -> String {
    let output = support::command(REVCTL).env_clear().args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[requires(newest_etcd)]
#[test]
fn command_lines_and_variables_are_parsed_as_by_etcdctl() {
    compare::with(&Plan::new(Kind::Revd, 1), "command_line.txt");
}

#[requires(newest_etcd)]
#[test]
fn abbreviations_select_the_same_commands_as_in_etcdctl() {
    compare::with(&Plan::new(Kind::Revd, 1), "abbreviations.txt");
}

#[requires(newest_etcd)]
#[test]
fn tls_and_credentials_work_as_in_etcdctl() {
    for kind in kinds() {
        compare::with(&Plan::new(kind, 1).secure(), "credentials.txt");
    }
}

#[test]
fn tls_errors_name_the_cause_and_the_remedy() {
    let cluster = Plan::new(Kind::Revd, 1).secure().start();
    let plain = cluster.endpoints[0].replace("https", "http");
    Authority::new(cluster.dir(), "other").issue("stranger");
    for (variables, pattern) in [
        (&*format!("ENDPOINTS={plain}"), "…without TLS; use https:// in --endpoints…"),
        ("CACERT=other.pem", "…unknown CA; set --cacert to the CA that issued it"),
        ("CERT= KEY=", "…requires a client certificate; set --cert and --key"),
        ("CERT=stranger.crt KEY=stranger.key", "…rejected the client certificate…--cert and…"),
    ] {
        fails(&cluster, &format!("{variables} put a 1"), 2, pattern);
        fails(&cluster, &format!("{variables} USER= put a 1"), 1, pattern);
    }

    let ca = Authority::new(cluster.dir(), "unnamed-ca");
    let server = ca.issue_with("unnamed", |about| drop(about.subject_alt_names.remove(0)));
    let port = free_port();
    let mut plan = Plan::new(Kind::Revd, 1);
    plan.server_flags = vec![
        format!(
            "--listen-client-urls=http://127.0.0.1:{},https://127.0.0.1:{port}",
            plan.ports[0].0
        ),
        format!("--cert-file={}", server.cert),
        format!("--key-file={}", server.key),
    ];
    let cluster = plan.start();
    let line = format!("ENDPOINTS=127.0.0.1:{port} CACERT={} get a", ca.file);
    fails(&cluster, &line, 1, "the certificate of https://…is invalid (…); use one of its names…");
    let line = format!("ENDPOINTS=https://127.0.0.1:{} get a", plan.ports[0].0);
    fails(&cluster, &line, 1, "…does not respond to TLS; use http:// in --endpoints");
}

#[test]
fn authentication_errors_start_with_the_text_of_the_server() {
    for kind in kinds() {
        let cluster = Plan { has_users: true, ..Plan::new(kind, 1) }.start();
        cluster.succeed(&["user", "add", "ada:a:b"]);
        fails(&cluster, "USER= get a", 1, "etcdserver: user name is empty; …set --user");
        fails(&cluster, "USER=root:x get a", 2, "etcdserver: authentication failed…check --user…");
        fails(&cluster, "USER=ada:a:b get a", 1, "etcdserver: permission denied; set --user…");

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let token = runtime.block_on(async {
            let connection = Connection::open(Options::new(&cluster.endpoints)).await.unwrap();
            Client::new(connection).authenticate("root", "secret").await.unwrap().token
        });
        let line = format!("USER=root:wrong put a 1 --auth-jwt-token {token}");
        assert_eq!(run(&cluster, &line), (0, "OK\n".to_owned(), String::new()));
        // A new password invalidates the user's tokens.
        let mut change = cluster.client();
        std::fs::write(cluster.dir().join("new"), "changed\n").unwrap();
        change.stdin(std::fs::File::open(cluster.dir().join("new")).unwrap());
        let changed = change.args(["user", "passwd", "root", "--interactive=false"]).output();
        assert!(changed.unwrap().status.success());
        fails(&cluster, &line, 1, "etcdserver: invalid auth token; …renew --auth-jwt-token…");
    }
}

#[test]
fn errors_of_unavailable_members_name_the_cause_and_the_remedy() {
    let mut cluster = Plan::new(Kind::Revd, 2).start();
    fails(&cluster, "--max-request-bytes=5 put a 123", 1, "…raise --max-request-bytes of …");
    let pattern = "…raise --max-recv-bytes; the request to put \"a\" may have been applied";
    fails(&cluster, "--max-recv-bytes=5 put a 1", 1, pattern);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let line =
        format!("ENDPOINTS={} --command-timeout=200ms put a 1", silent.local_addr().unwrap());
    fails(
        &cluster,
        &line,
        1,
        "context deadline exceeded…raise --command-timeout and --dial-timeout",
    );

    cluster.kill_member(1);
    let line = format!("ENDPOINTS={} put a 1", cluster.endpoints[1]);
    fails(&cluster, &line, 1, "…is unreachable (…refused…); check…ETCDCTL_ENDPOINTS is its URL");
    let line = format!("ENDPOINTS={} --command-timeout=1s put a 1", cluster.endpoints[0]);
    wait_until("the member has no leader", || run(&cluster, &line).2.contains("no leader"));
    fails(&cluster, &line, 1, "etcdserver: no leader; the member is degraded or has no quorum…");
}

#[test]
fn a_learner_refers_to_the_voting_members() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    let mut plan = Plan::new(Kind::Revd, 2);
    plan.ports[0] = cluster.plan.ports[0];
    plan.server_flags.push("--initial-cluster-state=existing".to_owned());
    let (client, peer) = plan.ports[1];
    let peer = format!("--peer-urls=http://127.0.0.1:{peer}");
    cluster.succeed(&["member", "add", "m1", "--learner", &peer]);
    cluster.plan = plan;
    cluster.endpoints.push(format!("http://127.0.0.1:{client}"));
    cluster.members.push(None);
    cluster.start_member(1);
    let line = format!("ENDPOINTS={} put a 1", cluster.endpoints[1]);
    wait_until("the learner serves", || run(&cluster, &line).2.contains("learner"));
    fails(&cluster, &line, 1, "etcdserver: rpc not supported for learner; list a voting member…");
}

#[test]
fn a_command_waits_for_a_member_that_is_starting() {
    let mut cluster = Plan::new(Kind::Revd, 1).start();
    cluster.kill_member(0);
    let mut put = cluster.command(REVCTL);
    put.args(["put", "a", "1", "--debug", "--dial-timeout=1m", "--command-timeout=1m"]);
    let mut put = put.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The last setting is printed just before the first connection attempt.
    let mut lines = BufReader::new(put.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "ETCDCTL_DEBUG=true"));
    cluster.start_member(0);
    assert_eq!(text(&put.wait_with_output().unwrap().stdout), "OK\n");
    assert!(lines.any(|line| line.starts_with("connected to http://127.0.0.1:")));
}

#[test]
fn a_password_comes_from_a_file_or_a_terminal() {
    let mut cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, 1) }.start();
    cluster.variables.retain(|(name, _)| *name != "ETCDCTL_USER");
    let line = "--user root --password-file saved put a 1";
    fails(&cluster, line, 128, "cannot read --password-file saved: …");
    for saved in ["secret", "secret\n", "\u{feff}secret\r\n"] {
        std::fs::write(cluster.dir().join("saved"), saved).unwrap();
        assert_eq!(run(&cluster, line).1, "OK\n");
    }
    for flags in ["--user=root:secret", "--user=root --password=secret"] {
        fails(&cluster, &format!("PASSWORD_FILE=saved {flags} get a"), 128, "…another password…");
    }
    fails(&cluster, "USER=root PASSWORD_FILE=/dev/zero get a", 128, "…longer than 64 KiB");
    fails(&cluster, "USER=root PASSWORD_FILE=/dev/null get a", 128, "…the file is empty");

    let mut terminal = Terminal::revctl(&cluster, "--user root put a 1");
    terminal.expect("Password: ");
    terminal.expect_no_echo();
    terminal.type_in("secret\n");
    assert_eq!(terminal.exit_code(), 0);
    assert!(terminal.screen().contains("OK") && !terminal.screen().contains("secret"));

    let mut terminal = Terminal::revctl(&cluster, "--user root put a 1");
    terminal.expect("Password: ");
    terminal.expect_no_echo();
    terminal.type_in(CTRL_C);
    assert_eq!(terminal.exit_code(), 130);
}

#[test]
fn no_message_contains_a_password() {
    let mut cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, 1) }.start();
    cluster.variables.retain(|(name, _)| *name != "ETCDCTL_USER");
    let with_password = cluster.endpoints[0].replace("://", "://root:hunter2@");
    for line in [
        "--user root hunter2 get a",
        "--user root:hunter2 --password x get a",
        "--user:root:hunter2 get a",
        "get a --usr=root:hunter2",
        "get a -u root:hunter2",
        "get a -uroot:hunter2",
        "get a --pasword=hunter2",
        "get a --passwordhunter",
        "--pasword hunter2 get a",
        "version --password -- --hunter2",
        "--cacert --password hunter2 get a",
        "--cacert --user=root:hunter2 get a",
        "--dial-timeout --password=hunter2 get a",
        "--debug -w --auth-jwt-token=hunter2 get a",
        "ENDPOINTS= --endpoints --password=hunter2 get a",
        "--debug --user root:hunter2 --auth-jwt-token hunter2 get a",
        "DEBUG=true USER=root PASSWORD=hunter2 PASWORD=hunter2 get a",
        &format!("ENDPOINTS={with_password} --debug get a"),
    ] {
        let (code, output, error) = run(&cluster, line);
        assert!(code != 0 && error.contains("Error: "), "{line}: {error}");
        assert!(!output.contains("hunter") && !error.contains("hunter"), "{line}: {error}");
    }
    assert!(run(&cluster, "gte a").2.contains("'gte'"));
    assert!(run(&cluster, "get a --user root --pasword x").2.contains("'--pasword'"));
}

#[test]
fn ignored_variables_cause_warnings() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for variable in ["BOGUS", "API"] {
        let (code, _, warning) = run(&cluster, &format!("{variable}=x get a"));
        assert!(code == 0 && warning.contains(&format!("ETCDCTL_{variable} is ignored")));
    }
    assert_eq!(run(&cluster, "API=3 WATCH_KEY=a WATCH_RANGE_END=b get a").2, "");
    fails(&cluster, "HEX=1 --hex get a", 1, "both --hex and ETCDCTL_HEX are set; remove one…");
}

#[test]
fn the_help_lists_global_flags_only_at_the_top() {
    for arguments in [&[][..], &["--help"], &["help"], &["options"]] {
        assert!(output_of(arguments).contains("--dial-timeout <DURATION>"), "{arguments:?}");
    }
    let help = output_of(&["get", "--help"]);
    assert!(
        help.contains("Examples:\n  revctl get") && help.contains("'revctl options'"),
        "{help}"
    );
    assert!(!help.contains("--dial-timeout") && !help.contains("--prefix["), "{help}");

    let directory = scratch();
    let etcdctl = directory.path().join("etcdctl");
    std::os::unix::fs::symlink(REVCTL, &etcdctl).unwrap();
    let help = support::command(etcdctl).env_clear().args(["get", "--help"]).output().unwrap();
    let help = text(&help.stdout);
    assert!(help.contains("Usage: etcdctl get") && !help.contains("revctl"), "{help}");
}

#[test]
fn the_version_of_revctl_follows_that_of_etcdctl() {
    let own = env!("CARGO_PKG_VERSION");
    let expected = format!("etcdctl version: 3.7.0\nAPI version: 3.7\nrevctl version: {own}\n");
    assert_eq!(output_of(&["version"]), expected);
    assert_eq!(output_of(&["--version"]), expected);
}

#[requires(bash)]
#[test]
fn bash_completes_commands_and_flags() {
    let complete = |words: &str| {
        let script = format!(
            "source <('{REVCTL}' completion bash); COMP_WORDS=(revctl {words}); \
             COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); \
             _revctl revctl \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; echo ${{COMPREPLY[@]}}"
        );
        text(&Command::new("bash").args(["-c", &script]).output().unwrap().stdout)
    };
    assert_eq!(complete("vers"), "version\n");
    assert_eq!(complete("get --dial"), "--dial-timeout\n");
}

#[test]
fn each_command_has_a_man_page() {
    let directory = scratch();
    let pages = directory.path().join("man1");
    output_of(&["man", pages.to_str().unwrap()]);
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap();
    assert!(page("revctl.1").contains("dial\\-timeout"));
    assert!(page("revctl-get.1").contains("revctl get"));
    assert!(!page("revctl-get.1").contains("dial\\-timeout"));
}
