//! Tests of the commands for members, endpoints, alarms, maintenance, users and roles.

use std::net::TcpListener;

use revd_launcher::Process;
use revd_requires::requires;

use crate::compare;
use crate::deployment::{Deployment, Kind, Plan, REVCTL, kinds, text, wait_until};
use crate::support;
use crate::support::free_port;
use crate::terminal::{CTRL_C, CTRL_D, Terminal};

#[requires(newest_etcd)]
#[test]
fn bad_arguments_fail_as_with_etcdctl() {
    compare::with(&Plan::new(Kind::Revd, 1), "cluster-arguments.txt");
}

#[requires(newest_etcd)]
#[test]
fn members_and_maintenance_match_etcdctl() {
    compare::everywhere("members.txt");
}

#[requires(newest_etcd)]
#[test]
fn users_and_roles_match_etcdctl() {
    compare::everywhere("users-and-roles.txt");
}

#[requires(newest_etcd)]
#[test]
fn alarms_match_etcdctl() {
    for kind in kinds() {
        compare::with(&Plan::new(kind, 1), "alarms.txt");
    }
}

#[requires(newest_etcd)]
#[test]
fn authentication_matches_etcdctl() {
    for kind in kinds() {
        compare::with(&Plan::new(kind, 1), "authentication.txt");
    }
}

#[requires(newest_etcd)]
#[test]
fn three_members_match_etcdctl() {
    for kind in kinds() {
        // The check rejects membership changes during the first seconds of a cluster.
        let server_flags = vec!["--strict-reconfig-check=false".to_owned()];
        compare::with(&Plan { server_flags, ..Plan::new(kind, 3) }, "three-members.txt");
    }
}

/// Sizes and indexes differ between clusters, so both tools read the same one.
#[requires(newest_etcd)]
#[test]
fn the_status_of_an_idle_member_matches_etcdctl() {
    for kind in kinds() {
        let cluster = Plan::new(kind, 1).start();
        for format in ["simple", "table", "json", "fields"] {
            let arguments = ["endpoint", "status", "--hex", "-w", format];
            wait_until("the status is stable", || {
                let expected = cluster.succeed(&arguments);
                let actual = text(&cluster.revctl(&arguments).stdout);
                let is_stable = cluster.succeed(&arguments) == expected;
                assert!(!is_stable || actual == expected, "{actual}\n{expected}");
                is_stable
            });
        }
    }
}

#[test]
fn a_learner_starts_with_the_printed_variables_and_is_promoted() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    let [peer, client] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let added = cluster.revctl(&["member", "add", "m1", "--learner", "--peer-urls", &peer]);
    let added = text(&added.stdout);
    let variables = added.lines().filter_map(|line| line.split_once('='));
    let mut learner = cluster.command(env!("CARGO_BIN_EXE_revd"));
    learner.envs(variables.map(|(name, value)| (name, value.trim_matches('"'))));
    learner.args(["--listen-peer-urls", &peer, "--listen-client-urls", &client]);
    learner.args(["--advertise-client-urls", &client]);
    let _learner = Process::spawn(&mut learner, &cluster.dir().join("m1.log")).unwrap();

    let doctor = || cluster.revctl(&["doctor"]);
    wait_until("doctor passes a cluster with a learner", || doctor().status.success());

    let id = added.split_whitespace().nth(1).unwrap();
    let mut promoted = String::new();
    wait_until("the learner is promoted", || {
        promoted = text(&cluster.revctl(&["member", "promote", id]).stdout);
        !promoted.is_empty()
    });
    let sentence = added.lines().next().unwrap().replace("added as learner to", "promoted in");
    assert_eq!(promoted, sentence + "\n");
    assert!(!cluster.succeed(&["member", "list"]).contains("true"));
}

/// No endpoint responds and no timeout expires, so only concurrent queries reach all of them.
#[test]
fn endpoints_are_queried_concurrently() {
    for command in ["health", "status", "hashkv"] {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let endpoints = listeners.each_ref().map(|it| it.local_addr().unwrap().to_string());
        let mut revctl = support::command(REVCTL);
        revctl.args(["endpoint", command, "--dial-timeout=1h", "--command-timeout=1h"]);
        let mut revctl = revctl.env("ETCDCTL_ENDPOINTS", endpoints.join(",")).spawn().unwrap();
        let mut connections = Vec::new();
        for listener in &listeners {
            listener.set_nonblocking(true).unwrap();
            wait_until("revctl connects", || {
                listener.accept().map(|connection| connections.push(connection)).is_ok()
            });
        }
        revctl.kill().unwrap();
        revctl.wait().unwrap();
    }
}

#[test]
fn a_dead_endpoint_does_not_hide_the_others() {
    let cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, 1) }.start();
    let (dead, live) = (format!("http://127.0.0.1:{}", free_port()), &cluster.endpoints[0]);
    let run = |arguments: [&str; 2]| {
        let mut revctl = cluster.command(REVCTL);
        revctl.args(arguments).env("ETCDCTL_ENDPOINTS", format!("{dead},{live}")).output().unwrap()
    };
    let output = run(["endpoint", "status"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stdout).starts_with(live), "{output:?}");
    assert!(text(&output.stderr).contains(&dead), "{output:?}");

    let output = run(["move-leader", text(&output.stdout).split(", ").nth(1).unwrap()]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn errors_name_the_remedy() {
    let cluster = Plan::new(Kind::Revd, 1).start();
    for (line, remedy) in [
        ("defrag --data-dir m0", "etcdutl defrag --data-dir m0"),
        ("member add m1 http://127.0.0.1:1", "--peer-urls=http://127.0.0.1:1"),
        ("member remove m0", "revctl member list"),
        ("auth enable", "revctl user add root"),
    ] {
        let errors = text(&cluster.revctl(&line.split(' ').collect::<Vec<_>>()).stderr);
        assert!(errors.contains(remedy), "{line}: {errors}");
    }
}

/// Runs `revctl user COMMAND ana` on a terminal, and types an answer at each prompt.
fn answer_prompts(cluster: &Deployment, command: &str, answers: &[&str]) -> (i32, String) {
    let mut terminal = Terminal::revctl(cluster, &format!("user {command} ana"));
    let prompts = ["Password of ana: ", "Type password of ana again for confirmation: "];
    for (prompt, answer) in prompts.iter().zip(answers) {
        terminal.expect(prompt);
        terminal.expect_no_echo();
        terminal.type_in(answer);
    }
    (terminal.exit_code(), terminal.screen())
}

#[test]
fn passwords_are_read_from_a_terminal_without_echo() {
    let cluster = Plan { has_users: true, ..Plan::new(Kind::Revd, 1) }.start();
    let can_log_in = |password: &str| {
        let mut client = cluster.client();
        client.args(["user", "get", "ana"]).env("ETCDCTL_USER", format!("ana:{password}"));
        client.output().unwrap().status.success()
    };
    let (code, screen) = answer_prompts(&cluster, "add", &["hunter 2\r", "hunter 3\x7f2\r"]);
    let expected = "Password of ana: \r\nType password of ana again for confirmation: \r\n\
                    User ana created\r\n";
    assert_eq!((code, &*screen), (0, expected));

    for (answers, expected) in [
        (&["hunter3\r", "hunter4\r"][..], 128),
        (&["\r"], 128),
        (&[CTRL_D], 128),
        (&["hunter3\r", CTRL_C], 130),
    ] {
        let (code, screen) = answer_prompts(&cluster, "passwd", answers);
        assert!(code == expected && !screen.contains("hunter"), "{answers:?}: {code}, {screen}");
    }
    assert!(can_log_in("hunter 2"));
    assert_eq!(answer_prompts(&cluster, "passwd", &["hunter5\r"; 2]).0, 0);
    assert!(can_log_in("hunter5"));
}
