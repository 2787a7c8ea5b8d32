//! Tests of `--config-file`.

use super::*;

#[test]
fn a_file_overrides_all_flags_and_variables() {
    let text = "\
# a comment
name: a
data-dir: /d
listen-client-urls: http://127.0.0.1:1,http://127.0.0.1:11
listen-peer-urls: http://127.0.0.1:2
listen-metrics-urls: http://127.0.0.1:3
listen-console-urls: http://127.0.0.1:4
console-allow-writes: true
initial-cluster: 'a=http://localhost:2380'
initial-cluster-state: existing
heartbeat-interval: 12
election-timeout: 60
quota-backend-bytes: -1
auto-compaction-retention: \"5m\"
log-level: debug
warning-apply-duration: 5000000
experimental-enable-lease-checkpoint: true
";
    let config = read_file(text).unwrap().config;
    let urls = |text: &str| Urls::parse(text).unwrap();
    let mut expected = read(&[]);
    expected.server.name = "a".into();
    expected.server.data_dir = "/d".into();
    expected.server.listen_client_urls = urls("http://127.0.0.1:1,http://127.0.0.1:11");
    expected.server.advertise_client_urls = expected.server.listen_client_urls.clone();
    expected.server.listen_peer_urls = urls("http://127.0.0.1:2");
    expected.server.listen_console_urls = urls("http://127.0.0.1:4");
    expected.server.console_allow_writes = true;
    expected.server.listen_metrics_urls = urls("http://127.0.0.1:3");
    expected.server.initial_cluster = "a=http://localhost:2380".into();
    expected.server.is_initial_cluster_set = true;
    expected.server.initial_cluster_state = ClusterState::Existing;
    expected.server.member.heartbeat_interval = Duration::from_millis(12);
    expected.server.member.election_timeout = Duration::from_millis(60);
    expected.server.member.fast_failover = Some(false);
    expected.server.reloadable.quota_backend_bytes = -1;
    expected.server.member.warning_apply = Duration::from_millis(5);
    expected.server.reloadable.auto_compaction =
        AutoCompaction::new(CompactionMode::Periodic, "5m").unwrap();
    expected.log = log::Settings { level: log::Level::Debug, ..log::Settings::default() };
    expected.server.member.lease_checkpoint = true;
    assert_eq!(config, expected);
    let json = read_file("{\"name\": \"a\", \"max-txn-ops\": 7}").unwrap().config;
    assert_eq!((json.server.name.as_str(), json.server.reloadable.max_txn_ops), ("a", 7));
    let empty = read_file("").unwrap();
    assert_eq!(empty.config, Config::default());
    assert!(empty.notices.iter().any(|notice| matches!(notice, Notice::EmptyFile(_))));
    let ignored = ["--name", "--pre-vote", "ETCD_MAX_WALS", "ETCD_NAME"].map(String::from);
    assert!(empty.notices.contains(&Notice::NotCounted(ignored.into())), "{:?}", empty.notices);
}

#[test]
fn empty_values_are_accepted_and_unknown_keys_cause_a_warning() {
    let text = "\
wal-dir:
snapshot-count: 10000
listen-metrics-urls: ''
enable-pprof: false
log-outputs: []
client-transport-security:
  cert-file:
  client-cert-auth: false
discovery-config: {client: {secure: {}}}
proxy: 'off'
no-such-key: 1
socket-options:
---
";
    let parsed = read_file(text).unwrap();
    assert_eq!(parsed.config, Config::default());
    assert!(
        parsed.notices.contains(&Notice::UnknownKey { key: "no-such-key".into(), meant: None })
    );
}

#[test]
fn unambiguous_spellings_of_keys_and_values_are_accepted() {
    let text = "\
Name: 17
MAX_TXN_OPS: '1_000'
quota-backend-bytes: 8GB
election-timeout: 5s
heartbeat_interval: 500.0
watch-progress-notify-interval: '5000000000'
compaction-sleep-interval: 200ms
grpc-keepalive-timeout: \"30s\"
listen-metrics-urls: [http://127.0.0.1:3, http://127.0.0.1:4]
log-level: WARN
strict-reconfig-check: 'no'
auto-compaction-retention: 8
socket-options:\r
  reuse-port: yes\r
";
    let config = read_file(text).unwrap().config;
    assert_eq!((config.server.name.as_str(), config.server.reloadable.max_txn_ops), ("17", 1000));
    assert_eq!(config.server.reloadable.quota_backend_bytes, 8_000_000_000);
    assert_eq!(
        (config.server.member.heartbeat_interval, config.server.member.election_timeout),
        (Duration::from_millis(500), Duration::from_millis(5000))
    );
    assert_eq!(config.server.watch_progress_interval, Duration::from_secs(5));
    assert_eq!(config.server.reloadable.compaction_pause, Duration::from_millis(200));
    assert_eq!(config.server.keepalive_timeout, Duration::from_secs(30));
    assert_eq!(config.server.listen_metrics_urls.len(), 2);
    assert_eq!(config.log.level, log::Level::Warn);
    assert!(!config.server.member.strict_reconfig_check && config.server.reuse_port);
    assert_eq!(config.server.reloadable.auto_compaction.retention, "8");
    let tiny = read_file("warning-apply-duration: 5").unwrap();
    assert_eq!(tiny.config.server.member.warning_apply, Duration::from_nanos(5));
    assert!(tiny.notices.contains(&Notice::Nanoseconds("warning-apply-duration: 5".into())));
}

#[test]
fn file_errors_are_one_line_and_name_the_file_and_the_key() {
    for (text, expected) in [
        (
            "name: 1.10",
            ", line 1: name: YAML reads this value as 1.1; put it in quotes to keep its spelling",
        ),
        ("\nheartbeat-interval: abc", ", line 2: heartbeat-interval: found \"abc\"; expected"),
        ("heartbeat-interval: 1.5", "found 1.5; expected milliseconds or a duration with a unit"),
        ("heartbeat-interval: -1", "found -1; expected milliseconds"),
        ("experimental-enable-lease-checkpoint: maybe", "found \"maybe\"; expected true or"),
        ("warning-apply-duration: soon", "expected a duration with units (ms, s, m, h, d), such"),
        ("listen-peer-urls: foo", "found \"foo\"; URL scheme must be"),
        ("initial-cluster-state: old", "found \"old\"; expected new or existing"),
        ("discovery-config: 1", "discovery-config: expected a section with nested keys, found 1"),
        ("election-timeout: 499", "at least as 5 times"),
        ("name: a\nNAME: b", "NAME (line 2)=b contradict"),
        ("discovery-config: {client: {auth: {username: x}}}", "--discovery-password is missing"),
        ("ETCD_NAME=a\nETCD_DATA_DIR=/d", "it looks like an environment file"),
        ("- name", "it is not a YAML mapping"),
        ("socket-options:\n\treuse-port: true", "tabs"),
        ("socket-options:\n\u{a0}reuse-port: true", "line 2 has a non-breaking space"),
        ("name: [", "cannot read configuration file /"),
        ("name: a\n---\nlog-level: warn", "several YAML documents"),
    ] {
        let found = file_rejection(text);
        assert!(found.contains(expected), "{text}: {found}");
    }
    let missing = rejection(&["--config-file=/no/such/file"]);
    assert!(missing.starts_with("cannot read configuration file /no/such/file: No such"));
}

#[test]
fn the_last_of_two_equal_keys_wins() {
    let parsed = read_file("name: a\nmax-learners: 2\nname: b").unwrap();
    assert_eq!(parsed.config.server.name, "b");
}
