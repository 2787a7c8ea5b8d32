//! Tests that passwords appear in no output, and that files with keys or hashes are private.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use revd::config::Config;

use crate::support::http::{Client, Request};
use crate::support::{self, Server, free_port, scratch};

const PASSWORD: &str = "s3cret";

/// `revd` with umask 0.
fn revd() -> Command {
    let mut command = support::command("sh");
    command.args(["-c", r#"umask 0; exec "$0" "$@""#, env!("CARGO_BIN_EXE_revd")]);
    command
}

/// Runs a command to completion, and checks that it prints `expected` and no password.
fn check_output(command: &mut Command, expected: &str) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains(expected) && !text.contains(PASSWORD), "{command:?}: {text}");
}

#[test]
fn no_password_of_a_flag_or_variable_is_printed() {
    for (line, expected) in [
        ("--discovery-user=u --discovery-password=s3cret", "***"),
        ("--discovery-user u --discovery-password s3cret", "***"),
        ("--discovery-pasword=s3cret", "--discovery-pasword"),
        ("---discovery-password=s3cret", "bad flag syntax"),
        ("--name --discovery-password s3cret", "not a valid flag"),
        ("--listen-client-urls=http://u:s3cret,s3cret@127.0.0.1:1", "u:***@"),
        ("--initial-cluster=default=http://u:s3cret/s3cret@127.0.0.1:1", "u:***@"),
        ("--follow u:s3cret@127.0.0.1:1", "u:***@"),
        ("--follow ftp://u:s3cret@127.0.0.1:1", "u:***@"),
        (
            "--discovery=http://u:s3cret@127.0.0.1:1/a --discovery-proxy=u:s3cret@127.0.0.1:2",
            "***@",
        ),
        ("--discovery-endpoints=u:s3cret@127.0.0.1:1 --discovery-token=t", "u:***@"),
        ("--log-outputs=syslog://u:s3cret@127.0.0.1:1", "u:***@"),
        ("--max-txn-ops=http://u:s3cret@127.0.0.1:1", "invalid value"),
    ] {
        let arguments = || ["--check-config"].into_iter().chain(line.split(' '));
        check_output(revd().args(arguments()), expected);
        if !line.starts_with("--log-outputs") {
            let debug = format!("{:?}", Config::read(line.split(' ').map(Into::into), []));
            assert!(!debug.contains(PASSWORD), "{debug}");
        }
    }
    let invalid = OsString::from_vec(b"s3cret\xff".to_vec());
    check_output(revd().arg("--discovery-password").arg(invalid), "UTF-8");
    for (name, value) in [
        ("ETCD_DISCOVERY_PASSWORD", "s3cret"),
        ("ETCD_ROOT_PASSWORD", "s3cret"),
        ("ETCD_USER", "root:s3cret"),
        ("ETCD_ENDPOINTS", "u:s3cret@127.0.0.1:1"),
        ("ETCD_LISTEN_PEER_URLS", "http://u:s3cret@127.0.0.1:1"),
    ] {
        let mut command = revd();
        if name == "ETCD_DISCOVERY_PASSWORD" {
            command.arg("--discovery-user=u");
        }
        check_output(command.arg("--check-config").env(name, value), name);
    }
}

#[test]
fn no_password_of_a_configuration_file_is_printed() {
    let dir = scratch();
    let path = dir.path().join("revd.yml");
    for (text, expected) in [
        ("discovery-user: u\ndiscovery-password: s3cret", "***"),
        ("discovery-password: [s3cret]", "***"),
        ("discovery-password: {s3cret}", "***"),
        ("discovery-password: *s3cret", "line 1"),
        ("{discovery-password:s3cret}", "discovery-password"),
        ("discovery-config: {client: {auth: 'u:s3cret'}}", "***"),
        ("discovery-config: [{client: {auth: {password: s3cret}}}]", "***"),
        ("listen-client-urls: [u:s3cret@127.0.0.1:1]", "u:***@"),
    ] {
        std::fs::write(&path, text).unwrap();
        check_output(revd().args(["--check-config", "--config-file"]).arg(&path), expected);
    }
}

#[test]
fn no_subcommand_prints_a_password() {
    let (dir, closed) = (scratch(), free_port());
    for (line, expected) in [
        ("gateway start --listen-addr=127.0.0.1:0 --endpoints=u:s3cret@AT", "u:***@"),
        ("grpc-proxy start --listen-addr=127.0.0.1:0 --endpoints http://u:s3cret@AT", "u:***@"),
        ("grpc-proxy start http://u:s3cret@AT", "u:***@"),
        ("restore a.db --discovery-user=u --discovery-password s3cret", "nothing was restored"),
        ("follow http://u:s3cret@AT --check-config", "u:***@"),
    ] {
        let line = line.replace("AT", &format!("127.0.0.1:{closed}"));
        check_output(revd().args(line.split(' ')).current_dir(dir.path()), expected);
    }
    for line in ["snapshot save a.db --user=root:s3cret", "take-over"] {
        let mut command = crate::support::command(env!("CARGO_BIN_EXE_revctl"));
        command.args(line.split(' ')).arg(format!("--endpoints=u:s3cret@127.0.0.1:{closed}"));
        check_output(command.current_dir(dir.path()), "Error");
    }
}

#[tokio::test]
async fn a_running_member_shows_no_password_in_its_log_or_debug_pages() {
    let (dir, mut command) = (scratch(), revd());
    command.env("ETCD_DISCOVERY_PASSWORD", PASSWORD);
    let flags = "--enable-pprof --log-level=debug --discovery-user=u --discovery-password s3cret \
                 --discovery-proxy=http://u:s3cret@127.0.0.1:1";
    let mut server = Server::start_with(command, dir.path(), &Vec::from_iter(flags.split(' ')));
    server.logs("serving client traffic").await;
    let mut texts = vec![std::fs::read(&server.log).unwrap()];
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        let request = Request { method: "GET".into(), body: None, ..Request::post(path, "") };
        texts.push(Client::new(&server.client_url).send(&request).await.unwrap().1);
    }
    for text in texts {
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains("--discovery-password") && !text.contains(PASSWORD), "{text}");
    }
}

/// Checks the modes of everything at and below `path`. Returns the number of files.
fn check_private(path: &Path) -> usize {
    let mode = path.metadata().unwrap().permissions().mode() & 0o777;
    if path.is_dir() {
        assert_eq!(mode, 0o700, "{path:?}");
        return path.read_dir().unwrap().map(|entry| check_private(&entry.unwrap().path())).sum();
    }
    assert_eq!(mode, if path.ends_with("cert.pem") { 0o644 } else { 0o600 }, "{path:?}");
    1
}

#[tokio::test]
async fn data_snapshots_and_restored_members_are_private_under_any_umask() {
    let dir = scratch();
    let metrics =
        format!("--listen-metrics-urls=https://127.0.0.1:{}", crate::support::free_port());
    let mut server = Server::start_with(revd(), dir.path(), &["--auto-tls", &metrics]);
    server.logs("serving client traffic").await;
    let run = |line: String| {
        let mut revctl = crate::support::command(env!("CARGO_BIN_EXE_revctl"));
        let output = revctl.args(line.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    for (name, flag) in [("etcd", ""), ("own", " --own-form")] {
        // A readable partial file of an interrupted run must not pass on its mode.
        let partial = dir.path().join(format!("{name}.db.part"));
        std::fs::write(&partial, "").unwrap();
        std::fs::set_permissions(&partial, PermissionsExt::from_mode(0o666)).unwrap();
        run(format!("snapshot save {name}.db --endpoints={}{flag}", server.client_url));
        run(format!("restore {name}.db --data-dir={name}"));
        assert_eq!(check_private(&dir.path().join(format!("{name}.db"))), 1);
        assert!(check_private(&dir.path().join(name)) > 1);
    }
    server.terminate();
    assert!(dir.path().join("data/fixtures/client/key.pem").exists());
    assert!(check_private(&dir.path().join("data")) > 3);
}
