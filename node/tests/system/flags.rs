//! Tests the output and exit code of the binary when it does not start a server. Scripts rely on
//! both.

mod effects;

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::certificates::Authority;
use crate::support::{self, free_port, scratch};

/// Runs the binary to completion in `dir`.
fn run(dir: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = support::revd();
    let child = command
        .current_dir(dir)
        .args(arguments)
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    ended(child, arguments)
}

/// Waits for the process to exit, with a timeout: a server that wrongly starts would run forever.
fn ended(mut child: std::process::Child, arguments: &[&str]) -> Output {
    let start = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if start.elapsed() > Duration::from_secs(20) {
            child.kill().unwrap();
            let output = child.wait_with_output().unwrap();
            panic!("{arguments:?} runs on:\n{}", String::from_utf8_lossy(&output.stderr));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Runs the binary with invalid settings, and returns the error in its only line of output.
fn rejected(dir: &Path, arguments: &[&str], environment: &[(&str, &str)]) -> String {
    let output = run(dir, arguments, environment);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {stderr}");
    assert_eq!(stderr.lines().count(), 1, "{arguments:?}: {stderr}");
    let line: serde_json::Value = serde_json::from_str(&stderr).unwrap();
    assert_eq!(line["level"], "warn");
    assert_eq!(line["msg"], "failed to verify flags");
    line["error"].as_str().unwrap().to_owned()
}

/// Runs the binary with valid settings that fail at startup, and returns the error in its last
/// line.
fn failed(dir: &Path, arguments: &[&str]) -> String {
    let output = run(dir, arguments, &[]);
    let stderr = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {stderr}");
    let last = stderr.lines().last().unwrap_or_default();
    let line: serde_json::Value = serde_json::from_str(last).unwrap();
    assert_eq!(
        (&line["level"], &line["msg"]),
        (&"fatal".into(), &"the server cannot start".into())
    );
    line["error"].as_str().unwrap().to_owned()
}

/// Flags for a member with free ports.
fn ports() -> Vec<String> {
    let (client, peer) = (free_port(), free_port());
    vec![
        format!("--listen-client-urls=http://127.0.0.1:{client}"),
        format!("--advertise-client-urls=http://127.0.0.1:{client}"),
        format!("--listen-peer-urls=http://127.0.0.1:{peer}"),
        format!("--initial-advertise-peer-urls=http://127.0.0.1:{peer}"),
        format!("--initial-cluster=default=http://127.0.0.1:{peer}"),
    ]
}

#[test]
fn version_names_revds_version_and_the_compatible_one_of_etcd() {
    let dir = scratch();
    let output = run(dir.path(), &["--version"], &[("ETCD_NAME", "x")]);
    assert_eq!(output.status.code(), Some(0));
    let stdout = text(&output.stdout);
    let lines: Vec<&str> = stdout.lines().collect();
    assert_eq!(lines[0], format!("revd {}", env!("CARGO_PKG_VERSION")));
    assert_eq!(lines[1], "etcd Version: 3.7.0");
    let names: Vec<&str> = lines[1..].iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(names, ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch"]);
}

#[test]
fn help_lists_the_flags() {
    let dir = scratch();
    let output = run(dir.path(), &["-h"], &[]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(text(&output.stderr), "");
    let stdout = text(&output.stdout);
    assert!(stdout.starts_with("revd is a"), "{stdout}");
    for flag in ["--name", "--data-dir", "--quota-backend-bytes", "--log-level", "--version"] {
        assert!(stdout.contains(flag), "{flag} is missing in\n{stdout}");
    }
}

#[test]
fn wrong_flags_and_values_exit_with_2_and_the_usage() {
    let dir = scratch();
    for arguments in [
        &["--bogus"][..],
        &["--heartbeat-interval=abc"],
        &["--listen-client-urls", "foo"],
        &["--initial-cluster-state", "old"],
        &["--log-level", "loud"],
        &["--name"],
    ] {
        let output = run(dir.path(), arguments, &[]);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {stderr}");
        assert!(stderr.contains(arguments[0].split('=').next().unwrap()), "{stderr}");
        assert!(stderr.contains("Usage: revd"), "{stderr}");
    }
}

#[test]
fn invalid_settings_exit_with_1_and_one_line() {
    let dir = scratch();
    let rejected = |arguments: &[&str]| rejected(dir.path(), arguments, &[]);
    assert!(rejected(&["--discovery-user=x"]).ends_with("--discovery-password is missing"));
    assert!(rejected(&["--cert-file=x"]).ends_with("--key-file is not: set both, or none"));
    assert!(rejected(&["foo"]).starts_with("'foo' is not a valid flag"));
    assert!(rejected(&["--listen-peer-urls=http://a.b:1"]).starts_with("expected IP in URL"));
    assert!(rejected(&["--election-timeout=499"]).contains("at least as 5 times"));
    assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none(), "nothing was made");
}

#[test]
fn invalid_environment_variables_exit_with_1_and_one_line() {
    let dir = scratch();
    let rejected = |variable: (&str, &str)| rejected(dir.path(), &["--name=y"], &[variable]);
    assert!(rejected(("ETCD_NAME", "x")).contains("ETCD_NAME is shadowed"));
    assert!(rejected(("ETCD_DISCOVERY_USER", "x")).ends_with("--discovery-password is missing"));
    assert!(rejected(("ETCD_MAX_TXN_OPS", "x")).starts_with("invalid value \"x\""));
}

#[test]
fn check_config_starts_nothing() {
    let dir = scratch();
    let output = run(dir.path(), &["--check-config", "--name=x", "--max-wals=9"], &[]);
    assert_eq!(output.status.code(), Some(0));
    let is_name = |line: &str| line.split_whitespace().eq(["name", "x", "--name"]);
    assert!(text(&output.stdout).lines().any(is_name), "{}", text(&output.stdout));
    assert!(text(&output.stderr).contains("some etcd options have no effect in revd"));
    assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none(), "nothing was made");
    assert!(
        rejected(dir.path(), &["--check-config", "--election-timeout=1"], &[]).contains("5 times")
    );
}

#[test]
fn a_protection_that_would_not_be_enforced_fails_the_start_and_the_check() {
    let dir = scratch();
    Authority::new(dir.path(), "ca").issue("server");
    let write = |name, text| std::fs::write(dir.path().join(name), text).unwrap();
    write("plain", "name: a");
    std::fs::create_dir_all(dir.path().join("used/member")).unwrap();
    write("nested", "client-transport-security:\n  client-cert-auht: true");
    write("password", "root-pasword-file: plain");
    let tls = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1 \
               --cert-file=server.crt --key-file=server.key";
    let peer = "--listen-peer-urls=https://127.0.0.1:2 --peer-auto-tls";
    let console = "--trusted-ca-file=ca.pem --listen-console-urls=http://127.0.0.1:3";
    for (line, part) in [
        ("--client-cert-auth --trusted-ca-file=ca.pem", "--listen-client-urls has no https URL"),
        ("--auto-tls", "--auto-tls has no effect"),
        ("--peer-client-cert-auth --peer-trusted-ca-file=ca.pem", "--listen-peer-urls has no"),
        (&format!("{tls} --client-cert-auth"), "--client-cert-auth needs --trusted-ca-file"),
        (&format!("{tls} --client-cert-allowed-hostname=a"), "needs --trusted-ca-file"),
        (&format!("{tls} --client-crl-file=crl"), "needs --trusted-ca-file"),
        (&format!("{tls} {console}"), "would bypass the client certificates"),
        (&format!("{peer} --peer-trusted-ca-file=ca.pem"), "accepts every peer"),
        ("--config-file=plain --client-cert-auth", "set client-cert-auth in the file"),
        ("--config-file=plain --root-password-file=plain", "set root-password-file in the file"),
        ("--config-file=plain --data-dir=used", "set data-dir in the file"),
        ("--config-file=nested", "this section has"),
        ("--config-file=password", "root-password-file"),
    ] {
        for line in [line, &format!("--check-config {line}")] {
            let error = rejected(dir.path(), &Vec::from_iter(line.split(' ')), &[]);
            assert!(error.contains(part), "{line}: {error}");
        }
    }
    let former = rejected(dir.path(), &[], &[("ETCD_PEER_CA_FILE", "ca.pem")]);
    assert!(former.contains("ETCD_PEER_TRUSTED_CA_FILE"), "{former}");
    let misspelled = rejected(dir.path(), &[], &[("ETCD_CLIENT_CERT_AUHT", "true")]);
    assert!(misspelled.contains("ETCD_CLIENT_CERT_AUTH"), "{misspelled}");
}

#[test]
fn an_invalid_initial_cluster_is_rejected() {
    let dir = scratch();
    let ports = ports();
    let failed = |cluster: &str| {
        let mut arguments: Vec<&str> = ports[..4].iter().map(String::as_str).collect();
        arguments.push(cluster);
        failed(dir.path(), &arguments)
    };
    let several = failed("--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2");
    assert!(several.starts_with("couldn't find local name \"default\""), "{several}");
    let nameless = failed("--initial-cluster=b=http://127.0.0.1:1");
    assert!(nameless.starts_with("couldn't find local name \"default\""), "{nameless}");
    let other = failed("--initial-cluster=default=http://127.0.0.1:1");
    assert!(other.contains("but missing from --initial-advertise-peer-urls"), "{other}");
    let malformed = failed("--initial-cluster=default");
    assert!(malformed.contains("\"name=url\""), "{malformed}");
}

#[test]
fn foreign_data_directories_are_rejected() {
    let dir = scratch();
    let failed = |path: &Path| {
        let data_dir = format!("--data-dir={}", path.display());
        let mut arguments = vec![data_dir.as_str()];
        let ports = ports();
        arguments.extend(ports.iter().map(String::as_str));
        failed(dir.path(), &arguments)
    };
    let etcd = dir.path().join("etcd");
    std::fs::create_dir_all(etcd.join("member/snap")).unwrap();
    assert!(failed(&etcd).contains("no etcd WAL found in"));
    let other = dir.path().join("other");
    std::fs::create_dir(&other).unwrap();
    std::fs::write(other.join("notes"), "").unwrap();
    std::fs::write(other.join("tree"), "").unwrap();
    assert!(failed(&other).contains("application's files (tree)"));
    assert!(failed(&other.join("notes")).starts_with("cannot write to data directory"));
    assert!(failed(&other.join("notes/x")).starts_with("cannot write to data directory"));
}

#[test]
fn ports_in_use_are_named() {
    let dir = scratch();
    let busy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", busy.local_addr().unwrap());
    for changed in [0, 2] {
        let mut ports = ports();
        let flag = ports[changed].split('=').next().unwrap().to_owned();
        ports[changed] = format!("{flag}={url}");
        let arguments: Vec<&str> = ports.iter().map(String::as_str).collect();
        let error = failed(dir.path(), &arguments);
        assert!(error.starts_with(&format!("cannot listen on {url}: Address already in use")));
    }
}

#[test]
fn a_command_of_revctl_is_pointed_out() {
    let output = run(scratch().path(), &["snapshot", "save", "a.db"], &[]);
    assert!(!output.status.success());
    assert!(text(&output.stderr).contains("see 'revctl snapshot --help'"), "{output:?}");
}
