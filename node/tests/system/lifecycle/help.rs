//! Tests that every subcommand has a `--help`, and that `--help` only prints the help and does not
//! run the command.

use super::member::succeeds;
use crate::support;
use crate::support::scratch;

const COMMANDS: [&str; 8] = [
    "follow",
    "restore",
    "force-new-cluster",
    "revert-to-etcd",
    "gateway",
    "grpc-proxy",
    "man",
    "completion",
];

/// Runs `revd` in an empty directory, which must stay empty.
fn help(line: &str) -> String {
    let dir = scratch();
    let mut command = support::revd();
    // With this invalid setting, a server that starts by mistake fails before it binds a port.
    command.env("ETCD_HEARTBEAT_INTERVAL", "0").current_dir(dir.path());
    let text = succeeds(command.args(line.split(' ')));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "{line}");
    text
}

#[test]
fn the_help_lists_every_command() {
    let text = help("--help");
    let list = text.split("Commands:\n").nth(1).unwrap().lines().take_while(|l| !l.is_empty());
    let listed: Vec<&str> = list.filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(listed, COMMANDS);
}

#[test]
fn every_command_has_a_help_of_its_own() {
    let with_arguments = [
        "follow http://127.0.0.1:1",
        "follow http://127.0.0.1:1 --name",
        "restore file --data-dir",
        "revert-to-etcd --data-dir",
        "gateway start",
        "grpc-proxy start",
    ];
    for line in COMMANDS.into_iter().chain(with_arguments) {
        let usage = format!("Usage: revd {}", line.split(' ').next().unwrap());
        for flag in ["--help", "-h"] {
            let text = help(&format!("{line} {flag}"));
            assert!(text.contains(&usage), "{line} {flag}: {text}");
        }
    }
}
